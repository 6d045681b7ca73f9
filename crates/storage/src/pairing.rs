//! Whether a log and a database belong together. They may lie in two places, of which a restore, a
//! mount or a changed flag can bring back one alone; the log applied to another's database would
//! undo what was restored.

use super::import;
use super::snap;
use super::wal::{self, Inspected, Wal};
use rusd_raft::log::LogSummary;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;

/// The term that a restored directory begins with.
const RESTORED_TERM: u64 = 1;
/// Bytes of two files that are compared at a time.
const COMPARED_BYTES: usize = 1 << 20;

/// Refuses a log that is not the database's, and says what to do. `own` is the place for a log in
/// the data directory, which counts if it is not the one in use.
pub fn check(
    (log_dir, log): (&Path, &LogSummary),
    (path, database): (&Path, &File),
    own: &Path,
) -> Result<(), String> {
    // One that cannot be read is told of by who needs it.
    let Ok(index) = import::consistent_index(database) else { return Ok(()) };
    let has_own = !same_place(log_dir, own) && Wal::exists(own);
    let is_restored = path.parent().is_some_and(|dir| is_restored(dir, index, log));
    let is_another = is_restored || has_own && is_ahead(own, index, log_dir);
    if !is_another {
        return Ok(());
    }
    let (log, database) = (log_dir.display(), path.display());
    let ways = match has_own {
        true => format!("put the files of {} in the place of those there", own.display()),
        false => "move those there away and restore again with --wal-dir".to_owned(),
    };
    Err(format!(
        "the log in {log} does not belong to {database}, as after a restore without --wal-dir. \
         Nothing was changed. To go on from this database, {ways}; to go on from the log, put back \
         the data directory that it was with"
    ))
}

/// Whether nobody has run on a directory since `etcdutl snapshot restore` made it, and the log is
/// not the one that was made with it. What a restore leaves is a snapshot behind the entries that
/// add the members, in term 1, which its log records (etcdutl v3.5.17 `snapshot/v3_snapshot.go`
/// saveWALAndSnap).
fn is_restored(snap_dir: &Path, index: u64, log: &LogSummary) -> bool {
    let made = snap::read(snap_dir, (index, RESTORED_TERM));
    made.is_some_and(|snap| {
        snap.conf_state.voters.len() as u64 == index
            && !log.snapshots.contains(&(index, RESTORED_TERM))
    })
}

/// Whether another log has what the database has reached, and the one in use does not continue it.
fn is_ahead(own: &Path, index: u64, log_dir: &Path) -> bool {
    match wal::inspect(own, &mut |_, _| {}) {
        Ok(other) if other.hard_state.commit >= index => {
            !begins_with(log_dir, &other).unwrap_or(false)
        }
        // Who has moved a log to another disk may have left a copy.
        Ok(_) => false,
        Err(error) => {
            tracing::warn!(path = %own.display(), %error, "passed over a log that is not in use");
            false
        }
    }
}

fn same_place(a: &Path, b: &Path) -> bool {
    a == b
        || std::fs::canonicalize(a)
            .ok()
            .is_some_and(|a| std::fs::canonicalize(b).is_ok_and(|b| a == b))
}

/// Whether the log in `dir` has all that the other one has in its last segment.
fn begins_with(dir: &Path, other: &Inspected) -> io::Result<bool> {
    let (path, end) = &other.end;
    let Some(name) = path.file_name() else { return Ok(false) };
    let (ours, theirs) = (File::open(dir.join(name))?, File::open(path)?);
    let (mut a, mut b) = (vec![0; COMPARED_BYTES], vec![0; COMPARED_BYTES]);
    let mut at = 0;
    while at < *end {
        let size = usize::try_from(end - at).unwrap_or(usize::MAX).min(COMPARED_BYTES);
        ours.read_exact_at(&mut a[..size], at)?;
        theirs.read_exact_at(&mut b[..size], at)?;
        if a[..size] != b[..size] {
            return Ok(false);
        }
        at += size as u64;
    }
    Ok(true)
}
