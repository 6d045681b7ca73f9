//! Decides which store wins. Nothing here reads a file or a clock.
//!
//! The rule: where etcd would start and serve the right data, so does rusd. The engine is a cache
//! and has no say, unless it has what the database file lacks.

use super::facts::{DatabaseFacts, EngineFacts, Facts, RESTORED_TERM};
use crate::wal::sync_watermark::Broken;
use rusd_obs::log::known;
use rusd_raft::log::LogSummary;
use rusd_state::replica::Gap;

/// How a member starts.
#[derive(Debug)]
pub struct Plan {
    pub outcome: Outcome,
    /// The database that came with the newest snapshot counts, not `member/snap/db`.
    pub uses_received: bool,
    /// Index and term of the last entry in that database; zeros if none is used.
    pub database: (u64, u64),
    /// Another program may have written the database, so all its pages must be verified.
    pub verifies_database: bool,
    /// The store must have all entries up to here, since the WAL cannot bring them back.
    pub required_index: u64,
    /// Why the sync note is ignored although the WAL ends before it.
    pub ignored_note: Option<String>,
}

#[derive(Debug, PartialEq, Eq)]
pub enum Outcome {
    FromWal,
    FromDatabase,
    FromEngine,
    CatchUp,
    RestartWal,
    /// The member votes, and gets a peer's store or repairs its own, as a running member would.
    WithoutStore(String),
}

impl Outcome {
    pub fn reason(&self) -> &str {
        match self {
            Outcome::FromWal => "there is no database file, and the WAL has every entry",
            Outcome::FromDatabase => "the WAL continues the database file",
            Outcome::FromEngine => "the database file is missing or old, but the engine is whole",
            Outcome::CatchUp => "the database file has entries that only a leader can log again",
            Outcome::RestartWal => "the database file has entries that no other voter has",
            Outcome::WithoutStore(reason) => reason,
        }
    }

    /// Whether the WAL lacks the database's last entry, or has another in its place.
    pub fn is_database_ahead(&self) -> bool {
        matches!(self, Outcome::CatchUp | Outcome::RestartWal)
    }
}

/// Why a member cannot start.
#[derive(Debug, thiserror::Error)]
pub enum Refusal {
    /// The WAL has lost records that were synced.
    #[error("{0}")]
    TruncatedWal(Box<Broken>),
    #[error("{}: {}", known::NO_DATABASE, .0)]
    OldDatabase(String),
    #[error("{0}")]
    Other(String),
}

/// Decides whether the member starts, and from which store.
pub fn plan(facts: &Facts) -> Result<Plan, Refusal> {
    let ignored_note = check_sync_note(facts)?;
    check_pairing(facts).and_then(|()| check_log_bounds(facts)).map_err(Refusal::Other)?;
    // The keys of a restored cluster are in no entry.
    let restored = facts.log.committed_snapshots().filter(|(_, term)| *term <= RESTORED_TERM);
    let required_index = restored.map(|(index, _)| index).fold(facts.snapshot.index, u64::max);
    // A member may stop between recording a leader's snapshot and renaming its database (etcd
    // v3.5.17 `server/etcdserver/backend.go` recoverSnapshotBackend).
    let is_older = facts.database.as_ref().map_or(0, |db| db.index) < facts.snapshot.index;
    let received = facts.received.as_ref().filter(|_| is_older);
    let (outcome, database) = match unusable_store(facts, required_index)? {
        Some(reason) => (Outcome::WithoutStore(reason), None),
        None => {
            let database = received.or(facts.database.as_ref());
            (choose_store(facts, database, required_index)?, database)
        }
    };
    Ok(Plan {
        outcome,
        uses_received: received.is_some(),
        database: database.map_or((0, 0), |db| (db.index, db.term)),
        verifies_database: database.is_some_and(|db| !db.is_known),
        required_index,
        ignored_note,
    })
}

/// Refuses a WAL that has lost synced records. Returns why the note is ignored, if it is.
fn check_sync_note(facts: &Facts) -> Result<Option<String>, Refusal> {
    let Some(short) = &facts.truncated else {
        let copied = facts.copied_note.as_ref();
        return Ok(copied.map(|short| format!("{short}; the note was copied or overwritten")));
    };
    // A backup without a note was restored: an etcd's, or one that leaves out `*.tmp`.
    if facts.database.as_ref().is_some_and(|db| db.is_overwritten && db.index <= short.found.index)
    {
        let reason = "the WAL and the database have both been overwritten since";
        return Ok(Some(format!("{short}; {reason}")));
    }
    Err(Refusal::TruncatedWal(Box::new(short.clone())))
}

/// Refuses a WAL that is not the database's. A restore, a mount or a changed flag can bring back
/// one of the two alone, and replaying the WAL would then undo the restore.
pub(crate) fn check_pairing(facts: &Facts) -> Result<(), String> {
    let is_checked = |db: &&DatabaseFacts| db.error.is_none() && facts.truncated.is_none();
    let Some(db) = facts.database.as_ref().filter(is_checked) else { return Ok(()) };
    let lacks_restore =
        db.is_just_restored && !facts.log.snapshots.contains(&(db.index, RESTORED_TERM));
    let unused = facts.unused_wal.as_ref();
    if !lacks_restore && unused.and_then(|wal| wal.diverging_commit) < Some(db.index) {
        return Ok(());
    }
    let advice = match unused {
        Some(wal) => format!("put the files of {} in the place of those there", wal.dir.display()),
        None => "move those there away and restore again with --wal-dir".to_owned(),
    };
    Err(format!(
        "the log in {} does not belong to {}, as after a restore without --wal-dir. Nothing was \
         changed. To go on from this database, {advice}; to go on from the log, put back the data \
         directory that it was with",
        facts.wal_dir.display(),
        facts.database_path().display()
    ))
}

/// Refuses a WAL that does not reach from the snapshot to its own commit index.
fn check_log_bounds(facts: &Facts) -> Result<(), String> {
    let (log, snapshot) = (&facts.log, facts.snapshot.index);
    if snapshot + 1 < log.first_index {
        let gap = Gap::BeforeLog { log: log.first_index, snapshot };
        return Err(format!("{gap} in {}", facts.snap_dir.display()));
    }
    if log.hard_state.commit.max(snapshot) > log.last_index {
        let (gap, (segment, offset)) = (gap_after(log, snapshot), &facts.log_end);
        return Err(format!("{gap} ({} at offset {offset})", segment.display()));
    }
    Ok(())
}

fn gap_after(log: &LogSummary, reached: u64) -> Gap {
    Gap::BehindLog { log: log.last_index, commit: log.hard_state.commit, reached }
}

/// Returns why the store is outvoted or damaged. Refuses if neither a peer nor a repair can help.
fn unusable_store(facts: &Facts, required_index: u64) -> Result<Option<String>, Refusal> {
    let is_old = |db: &DatabaseFacts| db.error.is_none() && db.index < required_index;
    let (reason, is_repairable) = match (&facts.outvoted, &facts.damage) {
        // The operator has chosen this store.
        _ if facts.force_new_cluster => return Ok(None),
        (Some((marker, text)), _) => {
            (format!("{} says that the store is wrong: {text}", marker.display()), false)
        }
        (None, Some(damage)) => {
            (damage.clone(), facts.is_repairable && !facts.database.as_ref().is_some_and(is_old))
        }
        (None, None) => return Ok(None),
    };
    if facts.is_alone && !is_repairable { Err(Refusal::Other(reason)) } else { Ok(Some(reason)) }
}

fn choose_store(
    facts: &Facts,
    database: Option<&DatabaseFacts>,
    required_index: u64,
) -> Result<Outcome, Refusal> {
    let (log, path) = (&facts.log, facts.database_path());
    let (index, path) = (database.map_or(0, |db| db.index), path.display());
    if let Some(error) = database.and_then(|db| db.error.as_ref()) {
        return Err(Refusal::Other(format!("{path}: {error}")));
    }
    if index < required_index && facts.engine_index >= required_index {
        return Ok(Outcome::FromEngine);
    }
    if index < required_index {
        return Err(Refusal::OldDatabase(format!(
            "the log has a snapshot at index {required_index}, but {path} is at {index}, and there \
             is no {required_index:016x}.snap.db that came with it: the database is an older one"
        )));
    }
    let Some(db) = database else { return Ok(Outcome::FromWal) };
    let is_replaced = index > log.hard_state.commit && log.term(index) != Some(db.term);
    if index <= log.last_index && !(is_replaced && db.has_term) {
        return Ok(Outcome::FromDatabase);
    }

    let gap = gap_after(log, index);
    let advice = "To go on from the database: etcdutl snapshot restore --skip-hash-check";
    let refusal = if !db.lists_this_member {
        format!(
            "{path} has applied entry {index}, which the log lacks, and does not list member {:x}: \
             it is another cluster's, or a backup. Restore a backup with etcdutl snapshot restore",
            facts.identity.node_id
        )
    } else if facts.force_new_cluster {
        format!("{}: {gap}. {advice}", known::AHEAD_OF_LOG)
    } else if facts.is_only_voter && db.lists_other_voter {
        // It would elect itself, beside the voters that have joined since.
        format!("{gap}, and the database has voters that the log lacks. {advice}")
    } else {
        return Ok(if facts.is_only_voter { Outcome::RestartWal } else { Outcome::CatchUp });
    };
    Err(Refusal::Other(refusal))
}

/// What happens to the engine. All but the first four rebuild it from the database file, if there
/// is one; the WAL has the rest.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EnginePlan {
    Keep,
    KeepWithoutDatabase,
    Fill,
    /// The usual case after a clean stop: the newest rows reached the file, but not the tables.
    /// They are read from there (`advance.rs`).
    BehindDatabase,
    MisfitsDatabase,
    OtherDatabase,
    DatabaseGone,
    /// As in a copy of a running member.
    AheadOfWal,
}

impl EnginePlan {
    pub fn reason(self) -> &'static str {
        match self {
            Self::Keep => "it continues the database file",
            Self::KeepWithoutDatabase => "it has all revisions itself",
            Self::Fill => "it is new",
            Self::BehindDatabase | Self::MisfitsDatabase => {
                "etcd's database file is further than it"
            }
            Self::OtherDatabase => {
                "etcd's database file is not the one that rusd imported or wrote last"
            }
            Self::DatabaseGone => "etcd's database file is gone, and had its revisions",
            Self::AheadOfWal => "it has applied entries that the WAL does not have",
        }
    }
}

/// Decides for the engine. This follows [`plan`], since a refused start must not open the engine.
pub fn plan_engine(engine: &EngineFacts, log: &LogSummary, required_index: u64) -> EnginePlan {
    let is_in_wal = engine.index < log.first_index || log.term(engine.index) == Some(engine.term);
    let is_sufficient = engine.index >= required_index;
    match engine.database_index {
        _ if engine.is_new => EnginePlan::Fill,
        None if !engine.is_self_contained => EnginePlan::DatabaseGone,
        None if !is_in_wal => EnginePlan::AheadOfWal,
        None => EnginePlan::KeepWithoutDatabase,
        // Whoever changed the file meant it.
        Some(_) if !engine.knows_database => EnginePlan::OtherDatabase,
        Some(file) if file > engine.index && engine.misfits_database => EnginePlan::MisfitsDatabase,
        Some(file) if file > engine.index => EnginePlan::BehindDatabase,
        Some(file) if file < engine.index && !is_in_wal => EnginePlan::AheadOfWal,
        // The WAL does not continue the file, but it continues the engine.
        Some(file) if file < required_index && is_sufficient && engine.is_self_contained => {
            EnginePlan::KeepWithoutDatabase
        }
        Some(_) if is_sufficient && !engine.misfits_database => EnginePlan::Keep,
        Some(_) => EnginePlan::MisfitsDatabase,
    }
}
