//! The files of a store that was given up, kept in `member/aside` for inspection.

use super::datadir::DataDir;
use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

pub use super::markers::Outvoted;

/// Levels of directories in an engine: more than fjall has.
const DEPTH_MAX: usize = 8;

/// Keeps database file and engine in the place of those that were kept before; where that is. They
/// get second names, so that a crash finds the directory as it was.
pub fn keep(dir: &DataDir, reason: &str) -> io::Result<PathBuf> {
    let aside = dir.member().join("aside");
    unless_missing(fs::remove_dir_all(&aside))?;
    fs::create_dir(&aside)?;
    fs::write(aside.join("REASON"), format!("{reason}\n"))?;
    link(&dir.snap_db(), &aside.join("db"), 0)?;
    link(&dir.engine(), &aside.join("engine"), DEPTH_MAX)?;
    Ok(aside)
}

/// Tables may go meanwhile, and a missing file may be the very damage.
fn link(from: &Path, to: &Path, depth: usize) -> io::Result<()> {
    if depth == 0 || !from.is_dir() {
        return unless_missing(fs::hard_link(from, to));
    }
    fs::create_dir(to)?;
    for entry in fs::read_dir(from)? {
        let name = entry?.file_name();
        link(&from.join(&name), &to.join(&name), depth - 1)?;
    }
    Ok(())
}

pub(super) fn unless_missing(done: io::Result<()>) -> io::Result<()> {
    done.or_else(|error| if error.kind() == ErrorKind::NotFound { Ok(()) } else { Err(error) })
}
