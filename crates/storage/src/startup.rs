//! Decides whether a member can start from the files of a data directory, and from which of them.
//! It only reads. A start and `rusd check` both use it, so they agree.
//!
//! The rule: where etcd would start and serve the right data, so does rusd. The engine is a cache
//! and has no say, unless it has what the database file lacks.

use super::datadir::LOCK_FILE;
use super::engine::Engine;
use super::file_times::FileTimes;
use super::initial_state::Beginning;
use super::wal::Inspected;
use super::wal::sync_watermark::Broken;
use super::{checkpoint, import, ownership};
use rusd_cluster::version::{CLUSTER_VERSION, Version};
use rusd_mvcc::backend::Backend as _;
use rusd_obs::log::known;
use rusd_raft::log::LogSummary;
use rusd_state::replica::Gap;
use std::fs::File;
use std::path::Path;

/// The first cluster version whose members keep the database's row `term` up to date.
const FIRST_WITH_TERM: Version = Version { major: 3, minor: 5 };

/// The files beside the WAL.
#[derive(Clone, Copy)]
pub struct StoreFiles<'a> {
    /// `member/snap`.
    pub snap_dir: &'a Path,
    /// `member/snap/db`, unless it is missing or blank.
    pub database: Option<&'a File>,
    pub engine_dir: &'a Path,
    /// The member serves the v2 API, as 3.5 does, whose keys only a `.snap` file has.
    pub needs_snap_file: bool,
    /// The store is known to be wrong or damaged, and will be replaced by another member's.
    pub is_given_up: bool,
}

/// Why a member cannot start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The WAL has lost records that were synced.
    #[error("{0}")]
    TruncatedLog(Box<Broken>),
    #[error("{0}")]
    Other(String),
}

/// How a member starts.
pub struct StartPlan {
    pub beginning: Beginning,
    /// The database that came with the newest snapshot, if it has yet to replace `db`.
    pub received: Option<File>,
    /// Index and term of the last entry that the database has; zeros without one.
    pub database: (u64, u64),
    /// The WAL lacks that entry, or has another in its place.
    pub is_database_ahead: bool,
    /// The store must have all entries up to here, since the WAL cannot bring them back.
    pub required_index: u64,
    /// Why the sync note is ignored although the WAL ends before it.
    pub ignored_note: Option<String>,
}

/// Decides for a WAL that has been read, with its summary.
pub fn plan(
    wal: &Inspected,
    log: &LogSummary,
    files: StoreFiles<'_>,
) -> Result<StartPlan, StartError> {
    let ignored_note = match (&wal.broken, &wal.ignored_note) {
        (Some(broken), _) if is_restored_backup(broken, files) => {
            Some(format!("{broken}; the WAL and the database have both been overwritten since"))
        }
        (Some(broken), _) => return Err(StartError::TruncatedLog(Box::new(broken.clone()))),
        (None, Some(short)) => Some(format!("{short}; the note was copied or overwritten")),
        (None, None) => None,
    };
    let plan = plan_store(wal, log, files).map_err(StartError::Other)?;
    Ok(StartPlan { ignored_note, ..plan })
}

/// Whether a backup without a sync note was copied over the directory: an etcd's, or one that
/// leaves out `*.tmp`. Damage to the WAL alone must not look like that, although the member's last
/// checkpoint is later than the note, too.
fn is_restored_backup(broken: &Broken, files: StoreFiles<'_>) -> bool {
    let (Some(noted_at), Some(database)) = (broken.overwritten_after, files.database) else {
        return false;
    };
    let times = |path: &Path| Some(FileTimes::of(&std::fs::metadata(path).ok()?));
    // As `cp -a`, `rsync -a` and `tar` leave a file. No write can.
    let is_set_back = |file: FileTimes| file.changed > noted_at && file.modified <= noted_at;
    let Ok(found) = database.metadata().map(|found| FileTimes::of(&found)) else { return false };
    let keeps_times = is_set_back(found) && times(&broken.file).is_some_and(is_set_back);
    // A member never writes to its lock file, but a copy without times does.
    let lock_file = times(&files.engine_dir.with_file_name(LOCK_FILE));
    let is_copied = keeps_times || lock_file.is_some_and(|file| file.modified > noted_at);
    found.changed > noted_at
        && (is_copied || !checkpoint::is_known_to(files.engine_dir, database))
        && import::consistent_index(database).is_ok_and(|index| index <= broken.found.index)
}

fn plan_store(
    wal: &Inspected,
    log: &LogSummary,
    files: StoreFiles<'_>,
) -> Result<StartPlan, String> {
    let (commit, last) = (log.hard_state.commit, log.last_index);
    let beginning =
        Beginning::find(files.snap_dir, files.database.filter(|_| !files.needs_snap_file), log)?;
    if beginning.index + 1 < log.first_index {
        let gap = Gap::BeforeLog { log: log.first_index, snapshot: beginning.index };
        return Err(format!("{gap} in {}", files.snap_dir.display()));
    }
    if commit.max(beginning.index) > last {
        let gap = Gap::BehindLog { log: last, commit, reached: beginning.index };
        return Err(format!("{gap} ({} at offset {})", wal.end.0.display(), wal.end.1));
    }
    // The keys of a restored cluster are in no entry. Only its first snapshot is of term 1.
    let restored = log.committed_snapshots().filter(|(_, term)| *term <= 1).map(|(index, _)| index);
    let required_index = restored.fold(beginning.index, u64::max);

    // A member may stop between recording a leader's snapshot and renaming its database (etcd
    // v3.5.17 `server/etcdserver/backend.go` recoverSnapshotBackend).
    let path = files.snap_dir.join("db");
    let position = |file: Option<&File>| file.map_or(Ok((0, 0)), import::position);
    let is_older = position(files.database).unwrap_or_default().0 < beginning.index;
    let received = files.snap_dir.join(format!("{:016x}.snap.db", beginning.index));
    let received = is_older.then(|| File::open(received).ok()).flatten();
    let file = received.as_ref().or(files.database);
    let database = match position(file) {
        _ if files.is_given_up => (0, 0),
        Ok(position) => position,
        Err(error) => return Err(format!("{}: {error}", path.display())),
    };
    let (index, term) = database;
    if index < required_index && !files.is_given_up && !engine_has(files, wal, required_index) {
        return Err(format!(
            "{}: the log has a snapshot at index {required_index}, but {} is at {index}, and there \
             is no {required_index:016x}.snap.db that came with it: the database is an older one",
            known::NO_DATABASE,
            path.display()
        ));
    }
    let is_other_entry = index > commit && log.term(index) != Some(term) && has_term(file, term);
    let is_database_ahead = index > last || is_other_entry;
    let own = wal.metadata.node_id;
    let names_this_member = |file| import::members(file).is_ok_and(|all| all.contains_key(&own));
    if is_database_ahead && !file.is_some_and(names_this_member) {
        return Err(format!(
            "{} has applied entry {index}, which the log lacks, and does not list member {own:x}: \
             it is another cluster's, or a backup. Restore a backup with etcdutl snapshot restore",
            path.display()
        ));
    }
    let ignored_note = None;
    Ok(StartPlan { beginning, received, database, is_database_ahead, required_index, ignored_note })
}

/// Whether the database's `term` can be trusted: etcd 3.4 leaves it as it finds it.
fn has_term(database: Option<&File>, term: u64) -> bool {
    let rows = database.and_then(|file| import::rows(file, b"cluster").ok()).unwrap_or_default();
    let version = rows.iter().find(|(key, _)| key == CLUSTER_VERSION);
    let version = version.and_then(|(_, text)| Version::parse(std::str::from_utf8(text).ok()?));
    term > 0 && version.is_none_or(|version| version >= FIRST_WITH_TERM)
}

/// Whether the engine alone has all entries up to `index`, as it can in format 1.
fn engine_has(files: StoreFiles<'_>, wal: &Inspected, index: u64) -> bool {
    let is_current =
        files.database.is_none_or(|file| checkpoint::is_known_to(files.engine_dir, file));
    is_current
        && ownership::is_accessible(files.engine_dir)
        && Engine::inspect(files.engine_dir, wal.metadata)
            .is_ok_and(|found| found.is_ok_and(|e| e.position().0 >= index && !e.lacks(None)))
}
