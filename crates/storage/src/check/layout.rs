//! Tells a wrong path from a data directory, so that a typo is not reported as corruption.

use super::{Result, io, other};
use crate::wal::Wal;
use std::path::Path;

/// Entries of a directory that are searched for a data directory to suggest.
const SUGGESTION_ENTRIES_MAX: usize = 1000;

/// Fails unless `root` holds a member's files and `wal`, if given, a WAL. The error suggests the
/// data directory above or below `root`, if there is one.
pub fn require_data_dir(root: &Path, wal: Option<&Path>) -> Result<()> {
    if !root.exists() && root.to_string_lossy().contains(':') {
        return Err(other(root, "no such file or directory; name a cluster with --endpoints"));
    }
    let entries = std::fs::read_dir(root).map_err(io(root))?;
    let has_log = wal.is_some_and(Wal::exists) && root.join("member").is_dir();
    if !is_data_dir(root).map_err(io(&root.join("member")))? && !has_log {
        let below = entries.take(SUGGESTION_ENTRIES_MAX).flatten().map(|entry| entry.path());
        let absolute = root.canonicalize().map_err(io(root))?;
        let mut nearby = absolute.ancestors().map(Path::to_owned).chain(below);
        let hint = match nearby.find(|path| is_data_dir(path).unwrap_or(false)) {
            Some(path) => format!("did you mean {}?", path.display()),
            None => "it has neither member/snap nor member/wal".to_owned(),
        };
        return Err(other(root, format!("not a data directory; {hint}")));
    }
    match wal {
        Some(wal) if !Wal::exists(wal) => {
            std::fs::read_dir(wal).map_err(io(wal))?;
            Err(other(wal, "not a WAL directory; it has no .wal file"))
        }
        _ => Ok(()),
    }
}

fn is_data_dir(path: &Path) -> std::io::Result<bool> {
    Ok(path.join("member/snap").try_exists()? || path.join("member/wal").try_exists()?)
}
