//! An offline check of a data directory: the log, etcd's `.snap` files, its database file and the
//! engine, each by itself and against each other.
//!
//! Nothing is changed but what opening fjall changes: it has no way to be read only. Memory is
//! bounded by a page of the database file, a bit for each of its pages, and the caches that a
//! member has too; a log costs a few words for each 32 KiB.

mod database;
mod layout;
mod rows;
mod snapshot_file;
#[cfg(test)]
mod tests;

pub use layout::require_data_dir;
pub use snapshot_file::check_snapshot;

use super::datadir::{LOCK_FILE, newest_engine};
use super::engine::{Engine, EngineError};
use super::markers::Outvoted;
use super::recovery::facts::EngineFacts;
use super::recovery::plan::{EnginePlan, plan_engine};
use super::recovery::{self, Refusal};
use super::snap::{self, Snap};
use super::wal::{Inspected, Metadata, WalError, inspect};
use super::{files, import, ownership};
use Verdict::{Damaged, Repairable, Sound};
use database::Database;
use rusd_raft::log::LogSummary;
use rustix::fs::FlockOperation;
use std::fs::File;
use std::path::{Path, PathBuf};

/// What was found, from good to bad.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Verdict {
    /// As it should be.
    Sound,
    /// A start puts it right, and loses nothing that was acknowledged.
    Repairable,
    /// A start is refused, or would lose something.
    Damaged,
}

/// A line of the report.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    pub verdict: Verdict,
    /// The file or directory.
    pub path: PathBuf,
    pub text: String,
}

/// Why there is no verdict.
#[derive(Debug, thiserror::Error)]
pub enum CheckError {
    /// A member, or a tool, uses the directory.
    #[error("{0} is in use by another process; a check needs the directory for itself")]
    Locked(PathBuf),
    /// The system refused.
    #[error("{path}: {source}")]
    Io { path: PathBuf, source: std::io::Error },
}

fn io(path: &Path) -> impl FnOnce(std::io::Error) -> CheckError + '_ {
    move |source| CheckError::Io { path: path.to_owned(), source }
}

/// An error that is not the system's.
fn other(path: &Path, error: impl std::fmt::Display) -> CheckError {
    io(path)(std::io::Error::other(error.to_string()))
}

type Result<T> = std::result::Result<T, CheckError>;

/// Where findings and progress go.
pub trait Report {
    /// Something was looked at.
    fn finding(&mut self, finding: Finding);
    /// So much of so much of a part has been read, in units of its own.
    fn progress(&mut self, part: &str, done: u64, total: u64);
}

struct Check<'a> {
    report: &'a mut dyn Report,
    verdict: Verdict,
}

impl Check<'_> {
    fn find(&mut self, verdict: Verdict, path: &Path, text: impl Into<String>) {
        self.verdict = self.verdict.max(verdict);
        let (path, text) = (path.to_owned(), text.into());
        self.report.finding(Finding { verdict, path, text });
    }
}

/// Checks a directory whose log is in `wal` (`member/wal` if it is not elsewhere).
pub fn check(root: &Path, wal: Option<&Path>, report: &mut dyn Report) -> Result<Verdict> {
    require_data_dir(root, wal)?;
    let mut check = Check { report, verdict: Sound };
    let member = root.join("member");
    // One that another user has left does not stop a start; the other locks are taken below.
    let lock_file = member.join(LOCK_FILE);
    let _lock = ownership::is_accessible(&lock_file).then(|| lock(&lock_file)).transpose()?;
    let database_path = member.join("snap/db");
    let database_file = lock(&database_path)?;
    let wal = wal.map_or_else(|| member.join("wal"), Path::to_owned);
    let Some(log) = check_log(&mut check, &wal)? else { return Ok(check.verdict) };
    let (snap_dir, engine_dir) = (member.join("snap"), newest_engine(&member));
    let database_file = database_file.filter(|file| !import::is_blank(file));
    let summary = log.summary().map_err(|error| other(&wal, error))?;
    check_start(&mut check, &member, &log, (&snap_dir, &engine_dir), database_file.as_ref());
    check_snapshots(&mut check, &snap_dir, &summary)?;
    let database = match &database_file {
        Some(file) => database::check(&mut check, &database_path, file, &summary)?,
        None => None,
    };
    check_engine(&mut check, &engine_dir, (log.metadata, &summary), database.as_ref())?;
    let outvoted = Outvoted::of(member);
    if let Some(reason) = outvoted.read() {
        check.find(Damaged, &outvoted.path(), format!("the store is wrong: {reason}"));
    }
    Ok(check.verdict)
}

/// Takes the lock that a member takes, on a file that is there.
fn lock(path: &Path) -> Result<Option<File>> {
    let opened = files::if_found(files::read_write().open(path));
    let Some(file) = opened.map_err(io(path))? else { return Ok(None) };
    match rustix::fs::flock(&file, FlockOperation::NonBlockingLockExclusive) {
        Ok(()) => Ok(Some(file)),
        Err(rustix::io::Errno::AGAIN) => Err(CheckError::Locked(path.to_owned())),
        Err(errno) => Err(io(path)(errno.into())),
    }
}

fn check_log(check: &mut Check<'_>, dir: &Path) -> Result<Option<Inspected>> {
    let progress = &mut |done, total| check.report.progress("log", done, total);
    let (path, text) = match inspect(dir, progress) {
        Ok(log) => return Ok(Some(report_log(check, dir, log))),
        Err(WalError::Locked(path)) => return Err(CheckError::Locked(path)),
        Err(WalError::Io { path, source }) => return Err(CheckError::Io { path, source }),
        Err(WalError::Corrupt { file, offset, reason }) => {
            (file, format!("damaged at offset {offset}: {reason}"))
        }
        Err(error @ WalError::Missing(_)) => {
            (dir.into(), format!("{error}; if the member runs with --wal-dir, give that flag too"))
        }
        Err(error) => (dir.into(), error.to_string()),
    };
    check.find(Damaged, &path, text);
    Ok(None)
}

fn report_log(check: &mut Check<'_>, dir: &Path, log: Inspected) -> Inspected {
    let ((first, last), commit) = (log.bounds, log.hard_state.commit);
    let (file, offset) = &log.end;
    if log.torn {
        let text = format!("ends at offset {offset} in a write that never finished");
        check.find(Repairable, file, text);
    }
    if log.dirty {
        check.find(Repairable, file, format!("has bytes behind its end at offset {offset}"));
    }
    let (segments, metadata) = (log.segments, log.metadata);
    let text = format!(
        "{segments} segments, entries {first} to {last}, commit index {commit}, member {:x} of \
         cluster {:x}",
        metadata.node_id, metadata.cluster_id
    );
    check.find(Sound, dir, text);
    log
}

/// Reports the plan of a start.
fn check_start(
    check: &mut Check<'_>,
    member: &Path,
    wal: &Inspected,
    (snap_dir, engine_dir): (&Path, &Path),
    database: Option<&File>,
) {
    // Only 3.6 and later write a storage version.
    let is_v3_5 = !database.is_some_and(|db| matches!(import::storage_version(db), Ok(Some(_))));
    let planned = recovery::inspect(wal, (snap_dir, engine_dir), database, is_v3_5)
        .map_err(Refusal::Other)
        .and_then(|mut facts| Ok((recovery::make_plan(&mut facts)?, facts)));
    let (plan, facts) = match planned {
        Ok(planned) => planned,
        Err(error) => {
            let place = if matches!(error, Refusal::TruncatedWal(_)) { &wal.end.0 } else { member };
            return check.find(Damaged, place, format!("a start is refused: {error}"));
        }
    };
    let (path, snapshot, index) = (facts.database_path(), facts.snapshot.index, plan.database.0);
    if let Some(reason) = plan.ignored_note {
        check.find(Repairable, &wal.end.0, format!("{reason}, so a start ignores it"));
    }
    if plan.uses_received {
        let text = format!("is before snapshot {snapshot}, whose database lies beside it");
        check.find(Repairable, &path, text);
    }
    if plan.outcome.is_database_ahead() {
        let text =
            format!("has applied entry {index}, which the log lacks; a start goes on from it");
        check.find(Repairable, &path, text);
    }
}

/// Checks each of etcd's snapshot files.
fn check_snapshots(check: &mut Check<'_>, dir: &Path, log: &LogSummary) -> Result<()> {
    let recorded: Vec<(u64, u64)> = log.committed_snapshots().collect();
    let (mut newest, mut damaged) = (0, Vec::new());
    let newest_recorded = recorded.iter().map(|(index, _)| *index).max().unwrap_or(0);
    for path in snap::paths(dir).map_err(|error| other(dir, error))? {
        let bytes = std::fs::read(&path).map_err(|error| error.to_string());
        let snap = match bytes.and_then(|bytes| snap::parse(bytes.into())) {
            Ok(snap) => snap,
            Err(reason) => {
                damaged.push((path, reason));
                continue;
            }
        };
        let Snap { index, term, .. } = snap;
        let is_recorded = recorded.contains(&(index, term));
        let mut find = |verdict, text: String| check.find(verdict, &path, text);
        match snap::count_members(&snap) {
            // Its checksum is right, so a start does not pass it over.
            Err(reason) if is_recorded && index == newest_recorded => find(Damaged, reason),
            Err(reason) => damaged.push((path, reason)),
            // A start passes over one that the log has not recorded. A copy of a running member can
            // have such a file, of an entry that the log has since got in another term.
            Ok(_) if is_recorded && log.term(index).is_some_and(|logged| logged != term) => {
                find(Damaged, format!("is of entry {index} in term {term}, the log's is another"));
            }
            Ok(members) if is_recorded => {
                newest = newest.max(index);
                find(Sound, format!("index {index}, term {term}, {members} members"));
            }
            Ok(_) => find(Sound, format!("index {index}, term {term}: the log does not have it")),
        }
    }
    // A start passes over a damaged one, as etcd does. It is refused if it needs it.
    let verdict = if newest + 1 < log.first_index { Damaged } else { Repairable };
    damaged.into_iter().for_each(|(path, reason)| check.find(verdict, &path, reason));
    Ok(())
}

fn check_engine(
    check: &mut Check<'_>,
    dir: &Path,
    (identity, log): (Metadata, &LogSummary),
    database: Option<&Database<'_>>,
) -> Result<()> {
    if !dir.exists() {
        check.find(Sound, dir, "none: the next start makes it");
        return Ok(());
    }
    let inspected = match ownership::is_accessible(dir) {
        true => Engine::inspect(dir, identity),
        false => Ok(Err("has another user's files".to_owned())),
    };
    let engine = match inspected {
        Ok(Ok(engine)) => engine,
        Ok(Err(reason)) => {
            check.find(Repairable, dir, format!("{reason}; the next start makes it again"));
            return Ok(());
        }
        Err(EngineError::Locked(path)) => return Err(CheckError::Locked(path)),
        Err(EngineError::Io { path, source }) => return Err(CheckError::Io { path, source }),
        Err(error) => return Err(other(dir, error)),
    };
    let facts = EngineFacts::read(&engine, database.map(|database| *database.db.source()));
    let facts = facts.map_err(|error| other(dir, error))?;
    // A store that lacks a required index has been reported as a refusal.
    let (plan, index, term) = (plan_engine(&facts, log, 0), facts.index, facts.term);
    if plan == EnginePlan::AheadOfWal {
        let text = format!(
            "has applied entry {index} in term {term}, which the log does not have; the next start \
             makes it again"
        );
        check.find(Repairable, dir, text);
        return Ok(());
    }
    let revision = engine.revision();
    let text = format!("every row reads, up to entry {index} and revision {revision}");
    check.find(Sound, dir, text);
    let cause = match (plan, database) {
        (EnginePlan::OtherDatabase, _) => {
            "was made from another state of the database file; the next start makes it again"
        }
        (EnginePlan::DatabaseGone, _) if log.first_index <= 1 => {
            "had its older revisions in the database file, which is gone; the next start makes it \
             again from the log"
        }
        (_, Some(database)) => return rows::compare(check, dir, &engine, database),
        (_, None) => return Ok(()),
    };
    check.find(Repairable, dir, cause);
    Ok(())
}
