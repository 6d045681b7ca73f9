//! Paths that stay with a directory when it is moved or replaced.
//!
//! An operator may move a running member's data aside and restore a backup in its place. The member
//! must go on in the directory that it has locked, and so must fjall, which knows only paths. A
//! pinned path leads through a descriptor of the directory: `/proc/self/fd/N`.

use std::borrow::Cow;
use std::fs::File;
use std::io;
use std::os::fd::{AsRawFd as _, IntoRawFd as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

const DESCRIPTORS: &str = "/proc/self/fd/";

/// Returns a path that names this directory for the rest of the process, wherever it is moved.
/// Without `/proc` that is `dir` itself.
pub fn pin(dir: &Path) -> io::Result<PathBuf> {
    let file = File::open(dir)?;
    let pinned = PathBuf::from(format!("{DESCRIPTORS}{}", file.as_raw_fd()));
    let identity = |found: std::fs::Metadata| (found.dev(), found.ino());
    if std::fs::metadata(pinned.join(".")).map(identity).ok() != Some(identity(file.metadata()?)) {
        tracing::warn!(dir = %dir.display(), "no /proc: do not move the directory while in use");
        return Ok(dir.to_owned());
    }
    // Never closed: a path that outlived it would lead into whatever gets its number next.
    let _ = file.into_raw_fd();
    Ok(pinned)
}

/// Replaces the pinned paths in a message by the places where their directories are now.
pub fn resolve(text: &str) -> Cow<'_, str> {
    let Some((head, rest)) = text.split_once(DESCRIPTORS) else { return Cow::Borrowed(text) };
    let mut resolved = head.to_owned();
    for part in rest.split(DESCRIPTORS) {
        let (number, tail) = part.split_at(part.bytes().take_while(u8::is_ascii_digit).count());
        let pinned = PathBuf::from(format!("{DESCRIPTORS}{number}"));
        let place = std::fs::read_link(&pinned).unwrap_or(pinned);
        resolved.push_str(&place.to_string_lossy());
        resolved.push_str(tail);
    }
    Cow::Owned(resolved)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pinned_path_follows_its_directory() {
        let tmp = tempfile::tempdir().unwrap();
        let root = tmp.path().canonicalize().unwrap();
        let (data, moved) = (root.join("data"), root.join("moved"));
        std::fs::create_dir(&data).unwrap();
        let file = pin(&data).unwrap().join("file");
        std::fs::rename(&data, &moved).unwrap();
        std::fs::create_dir(&data).unwrap();
        std::fs::write(&file, "").unwrap();
        assert!(moved.join("file").exists() && !data.join("file").exists());
        let message = |path: &Path| format!("{0}: failed, see {0}", path.display());
        assert_eq!(resolve(&message(&file)), message(&moved.join("file")));
        assert_eq!(resolve("/proc/self/fd/ and nothing"), "/proc/self/fd/ and nothing");
    }
}
