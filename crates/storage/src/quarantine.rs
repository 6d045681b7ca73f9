//! The files of stores that were given up, kept for inspection: the newest in `member/aside`, and
//! earlier ones in `member/aside-1`, `member/aside-2` and so on.
//!
//! A store may have writes that no other has. So one is deleted only after it was marked as
//! redundant, and then only for space or beyond [`REDUNDANT_MAX`].

use super::checkpoint::superseded;
use super::datadir::DataDir;
use super::files::{self, unless_missing};
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

pub use super::markers::Outvoted;

/// Levels of directories in an engine: more than fjall has.
const DEPTH_MAX: usize = 8;

/// Redundant stores that are kept beside a new one.
const REDUNDANT_MAX: usize = 2;
const NEWEST: &str = "aside";
/// The empty file that marks a store as redundant.
const REDUNDANT: &str = "REDUNDANT";

/// The numbers of the earlier stores in `member`, the oldest first.
fn earlier(member: &Path) -> Vec<u64> {
    let number = |name: &str| name.strip_prefix(NEWEST)?.strip_prefix('-')?.parse().ok();
    let files = fs::read_dir(member).into_iter().flatten().flatten();
    let mut numbers: Vec<u64> =
        files.filter_map(|file| number(file.file_name().to_str()?)).collect();
    numbers.sort_unstable();
    numbers
}

fn numbered(member: &Path, number: u64) -> PathBuf {
    member.join(format!("{NEWEST}-{number}"))
}

/// Marks the newest store as redundant: one of the same history has replaced it.
pub fn mark_redundant(member: &Path) -> io::Result<()> {
    unless_missing(fs::write(member.join(NEWEST).join(REDUNDANT), ""))
}

/// Deletes the redundant stores, except for the newest `kept`.
pub fn remove_redundant(member: &Path, kept: usize) -> io::Result<()> {
    let all = earlier(member).into_iter().map(|number| numbered(member, number));
    let all = all.chain([member.join(NEWEST)]);
    let redundant: Vec<PathBuf> = all.filter(|store| store.join(REDUNDANT).exists()).collect();
    for store in &redundant[..redundant.len().saturating_sub(kept)] {
        fs::remove_dir_all(store)?;
        tracing::warn!(path = %store.display(), "deleted a store that an earlier repair replaced");
    }
    Ok(())
}

/// Keeps the database file and the engine, and returns where. They get second names, so that a
/// crash finds the directory as it was.
pub fn keep(dir: &DataDir, reason: &str) -> io::Result<PathBuf> {
    let member = dir.member();
    remove_redundant(&member, REDUNDANT_MAX)?;
    let aside = member.join(NEWEST);
    let next = earlier(&member).last().map_or(1, |last| last.saturating_add(1));
    unless_missing(fs::rename(&aside, numbered(&member, next)))?;
    fs::create_dir(&aside)?;
    fs::write(aside.join("REASON"), format!("{reason}\n"))?;
    keep_database(&dir.snap_db(), &aside.join("db"))?;
    link(&dir.engine(), &aside.join("engine"), DEPTH_MAX)?;
    Ok(aside)
}

/// A file that a tool waits for is made invalid when it is replaced, so it is copied if it fits.
fn keep_database(from: &Path, to: &Path) -> io::Result<()> {
    if fs::File::open(from).is_ok_and(|file| superseded::has_waiting_writer(&file)) {
        if fs::copy(from, to).and_then(|_| files::sync(to)).is_ok() {
            return Ok(());
        }
        unless_missing(fs::remove_file(to))?;
    }
    link(from, to, 0)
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
