//! What the control groups of the process allow it, in either version of control groups.

use std::path::{Path, PathBuf};

/// Where a process's groups are told, and where their settings are.
const PLACES: (&str, &str) = ("/proc/self/cgroup", "/sys/fs/cgroup");

/// The lowest limit of a kind for the process's group and those around it. `file` has it in version
/// 2, `old` in version 1, below the controller's name.
pub fn limit(controller: &str, file: &str, old: &str) -> Option<u64> {
    limit_in(PLACES.0, PLACES.1, controller, (file, old))
}

/// The bytes of memory that the process may use before the kernel throttles it (`memory.high`) or
/// kills it (`memory.max`).
pub fn memory_limit() -> Option<u64> {
    memory_limit_in(PLACES.0, PLACES.1)
}

fn memory_limit_in(groups: &str, root: &str) -> Option<u64> {
    let limit = |file| limit_in(groups, root, "memory", (file, "memory.limit_in_bytes"));
    ["memory.max", "memory.high"].into_iter().filter_map(limit).min()
}

fn limit_in(groups: &str, root: &str, controller: &str, (file, old): (&str, &str)) -> Option<u64> {
    let groups = std::fs::read_to_string(groups).ok()?;
    let places = groups.lines().filter_map(|line| {
        // Number, controllers, path; version 2 has the number 0 and names no controllers.
        let mut parts = line.splitn(3, ':').skip(1);
        let (controllers, path) = (parts.next()?, parts.next()?.trim_start_matches('/'));
        let (below, file) = match controllers {
            "" => (PathBuf::from(root), file),
            _ if controllers.split(',').any(|name| name == controller) => {
                (Path::new(root).join(controller), old)
            }
            _ => return None,
        };
        Some((below, path, file))
    });
    // A container may see its own group as the root.
    let limits = places.flat_map(|(below, path, file)| {
        Path::new(path).ancestors().map(move |group| below.join(group).join(file))
    });
    limits.filter_map(|path| std::fs::read_to_string(path).ok()?.trim().parse().ok()).min()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lowest_limit_of_the_groups_counts() {
        let root = tempfile::tempdir().unwrap();
        let groups = root.path().join("cgroup");
        let set = |group: &str, file: &str, text: &str| {
            std::fs::create_dir_all(root.path().join(group)).unwrap();
            std::fs::write(root.path().join(group).join(file), text).unwrap();
        };
        let found = |text: &str| {
            std::fs::write(&groups, text).unwrap();
            let (groups, root) = (groups.to_str().unwrap(), root.path().to_str().unwrap());
            memory_limit_in(groups, root)
        };
        assert_eq!(found("0::/a/b\n"), None);
        set("a/b", "memory.max", "max\n");
        set("a", "memory.max", "300\n");
        set("memory", "memory.limit_in_bytes", "100\n");
        assert_eq!(found("0::/a/b\n"), Some(300));
        set("a/b", "memory.high", "200\n");
        assert_eq!(found("0::/a/b\n"), Some(200));
        assert_eq!(found("7:cpu,memory:/docker/x\n3:cpuacct:/a\n"), Some(100));
    }
}
