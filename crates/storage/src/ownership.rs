//! Files that root creates in another user's data directory.

use rustix::fs::{Access, access};
use std::fs::File;
use std::os::unix::fs::{MetadataExt as _, fchown};
use std::path::Path;

/// Levels of directories that are checked: more than an engine has.
const DEPTH_MAX: usize = 8;

/// Gives a new file at `path` the owner of its directory, if this process is root's. Otherwise a
/// member that root has run once by hand leaves private files that its service cannot open.
pub fn inherit(file: &File, path: &Path) {
    if rustix::process::geteuid().is_root()
        && let Some(Ok(dir)) = path.parent().map(std::fs::metadata)
        && dir.uid() != 0
    {
        // Without the capability the file stays root's, as etcd's would.
        let _ = fchown(file, Some(dir.uid()), Some(dir.gid()));
    }
}

/// Whether this user may read and write `path` and everything below it.
pub fn is_accessible(path: &Path) -> bool {
    is_accessible_within(path, DEPTH_MAX)
}

fn is_accessible_within(path: &Path, depth: usize) -> bool {
    if access(path, Access::READ_OK | Access::WRITE_OK) == Err(rustix::io::Errno::ACCESS) {
        return false;
    }
    let mut entries = std::fs::read_dir(path).into_iter().flatten().flatten();
    depth == 0 || entries.all(|entry| is_accessible_within(&entry.path(), depth - 1))
}
