//! The engine and the machine on it: opened, filled from etcd's database file where that is to
//! count.

use rusd_base::memory_limit::Parts;
use rusd_bbolt::Pins;
use rusd_config::settings::Config;
use rusd_mvcc::backend::Backend as _;
use rusd_obs::log::known;
use rusd_obs::metrics::metrics;
use rusd_raft::log::LogSummary;
use rusd_state::apply::{Machine, Options};
use rusd_storage::checkpoint::{self, Checkpoint, CheckpointError, Way};
use rusd_storage::datadir::DataDir;
use rusd_storage::engine::{Engine, LastLevel, OpenKind, Opened};
use rusd_storage::import::{self, Trust};
use rusd_storage::wal::Metadata;
use std::fs::File;
use std::path::Path;
use std::sync::Arc;

/// Why an engine is rebuilt that is ahead of the log, as in a copy of a running member.
const STALE: &str = "it has applied entries that the WAL does not have";

pub(super) fn options(config: &Config) -> Options {
    Options {
        min_ttl: min_lease_ttl(config.election_timeout_ms),
        quota_bytes: config.quota_backend_bytes,
        persist_checkpoints: config.experimental_enable_lease_checkpoint_persist,
        learners_max: config.max_learners,
        memory: Parts::of(config.memory_limit),
        ..Options::default()
    }
}

/// Leases live at least one and a half elections, in whole seconds
/// (etcd v3.5.17 `server.go` NewServer minTTL).
fn min_lease_ttl(election_timeout_ms: u64) -> i64 {
    let millis = (3 * election_timeout_ms).div_ceil(2);
    i64::try_from(millis.div_ceil(1000)).unwrap_or(i64::MAX)
}

/// What an engine must fit.
#[derive(Clone, Copy)]
pub(super) struct EngineSource<'a> {
    pub log: &'a LogSummary,
    /// The log has every entry after this one.
    pub required_index: u64,
    /// Whether the database file has been read through.
    pub trust: Trust,
}

impl EngineSource<'_> {
    /// Whether the log has the entry that an engine has applied last, or begins after it.
    fn has_entry(&self, (index, term): (u64, u64)) -> bool {
        index < self.log.first_index || self.log.term(index) == Some(term)
    }
}

/// Opens the engine and the machine on it; damage found on the way means a rebuild from etcd's
/// database file, if there is one, and the log.
pub(super) fn open_machine(
    config: &Config,
    dir: &mut DataDir,
    metadata: Metadata,
    source: EngineSource<'_>,
) -> Result<(Arc<Engine>, Machine), String> {
    let mut damage = String::new();
    for _ in 0..2 {
        let (engine, options) = (Arc::new(open_engine(dir, metadata, source)?), options(config));
        engine.set_memtables_max(options.memory.memtables);
        match Machine::open(engine.clone(), options) {
            Ok(machine) if machine.position().0 < source.required_index => {
                return Err(format!("{}: the engine is older than the log", known::NO_DATABASE));
            }
            Ok(machine) => {
                metrics().start_used_saved_index.set(machine.reader().has_saved_index().into());
                return Ok((engine, machine));
            }
            Err(error) => {
                tracing::warn!(%error, "the engine is damaged: rebuilding it");
                damage = error.to_string();
                engine.give_up(&damage).map_err(|error| error.to_string())?;
                drop(engine);
            }
        }
    }
    Err(format!("the engine is damaged right after it was rebuilt: {damage}"))
}

/// Opens or makes an engine. What follows if it fails is for the machine's owner to say.
pub(super) fn open_at(path: &Path, metadata: Metadata) -> Result<Opened, String> {
    Engine::open(path, metadata, Box::new(report_damage)).map_err(|error| error.to_string())
}

fn report_damage(_: &str) {
    metrics().store_damaged.set(1);
}

/// Opens the engine on etcd's database file, its last level. Where the file is not the one that the
/// engine was with, or is ahead of it, the engine is made again from the file: whoever changed that
/// meant it, and after a kill the log has the rest.
fn open_engine(
    dir: &mut DataDir,
    metadata: Metadata,
    source: EngineSource<'_>,
) -> Result<Engine, String> {
    let (path, released) = (dir.engine(), source.required_index);
    let Opened { engine, kind } = open_at(&path, metadata)?;
    let rebuild = |engine: Engine, reason: &str, keeps_index: bool| {
        if kind != OpenKind::Existing {
            return Ok(engine);
        }
        engine.give_up(reason).map_err(|error| error.to_string())?;
        drop(engine);
        let open = if keeps_index { Engine::reopen_keeping_index } else { Engine::open };
        let opened = open(&path, metadata, Box::new(report_damage));
        opened.map(|opened| opened.engine).map_err(|error| error.to_string())
    };
    let afresh = |engine, reason: &str| rebuild(engine, reason, false);
    let db = dir.snap_db();
    let Some(database) = dir.database() else {
        return match (engine.lacks(None), source.has_entry(engine.position())) {
            (true, _) => {
                afresh(engine, &format!("{} is gone, and had its revisions", db.display()))
            }
            (_, false) => afresh(engine, STALE),
            (false, true) => Ok(engine),
        };
    };
    let named = |error: &dyn std::fmt::Display| format!("{}: {error}", db.display());
    let trust = trust(database, &engine).map_err(|error| named(&error))?;
    let last_level = || {
        let file = database.try_clone().map_err(|error| named(&error))?;
        LastLevel::of(&db, Arc::new(file), &Pins::default()).map_err(|error| named(&error))
    };
    let reached = import::consistent_index(database).map_err(|error| named(&error))?;
    let ours = engine.position().0;
    let is_stale = ours > reached && !source.has_entry(engine.position());
    if trust == Trust::Known && !is_stale {
        if reached < released && ours >= released && !engine.lacks(None) {
            // The log does not go on from the file, but does from the engine.
            dir.forget_database();
            return Ok(engine);
        }
        if !engine.has_all_revisions() && ours >= reached.max(released) {
            let last_level = last_level()?;
            if !engine.lacks(Some(&last_level)) {
                engine.rest_on(last_level).map_err(|error| error.to_string())?;
                return Ok(engine);
            }
        }
    }
    let reason = match trust {
        Trust::Known if is_stale => STALE,
        Trust::Known => "etcd's database file is further than it",
        _ => "etcd's database file is not the one that rusd imported or wrote last",
    };
    // The usual case after a quiet spell or a clean stop: the newest rows reached the file, and
    // never went from memory to the engine's tables.
    let keeps_index = trust == Trust::Known && reached > ours;
    let trust = if source.trust == Trust::Verified { Trust::Verified } else { trust };
    let engine = rebuild(engine, reason, keeps_index)?;
    import::import(&db, database, trust, &engine).map_err(|error| named(&error))?;
    Ok(engine)
}

/// Whether the file is the one that the engine was with. One that no transaction has changed since,
/// but that has another size or time, was copied or damaged: it is looked through.
fn trust(database: &File, engine: &Engine) -> Result<Trust, CheckpointError> {
    let known = checkpoint::is_known(database, engine)?;
    Ok(if known { Trust::Known } else { Trust::Unknown })
}

/// The checkpoint as it is; a member has one from its first start on.
pub(super) fn open_checkpoint(dir: &mut DataDir, engine: &Engine) -> Result<Checkpoint, String> {
    let snap = dir.snap();
    if let Some(file) = dir.take_database() {
        return Checkpoint::of(&snap, file, engine).map_err(|error| error.to_string());
    }
    let mut checkpoint = Checkpoint::none(&snap);
    let written = checkpoint
        .prepare(engine, Way::Replace, 0, &mut || true)
        .and_then(|prepared| checkpoint.publish(prepared, engine));
    match written {
        Ok(()) => dir.release_forgotten_database(),
        Err(error) => {
            tracing::error!(%error, "failed to write the first checkpoint; it is tried again");
        }
    }
    Ok(checkpoint)
}

/// With `--experimental-bootstrap-defrag-threshold-megabytes` (etcd v3.5.17 `server.go`
/// maybeDefragBackend).
pub(super) fn defragment_if_worth_it(
    config: &Config,
    engine: &Engine,
    machine: &mut Machine,
    checkpoint: &mut Checkpoint,
) {
    let threshold = config.experimental_bootstrap_defrag_threshold_megabytes;
    if threshold == 0 {
        return;
    }
    let threshold = threshold.saturating_mul(1024 * 1024);
    let reader = machine.reader();
    let (size, in_use) = (reader.size_bytes(), reader.size_in_use_bytes());
    if size.saturating_sub(in_use) < threshold {
        tracing::info!(
            "current-db-size-bytes" = size,
            "current-db-size-in-use-bytes" = in_use,
            "experimental-bootstrap-defrag-threshold-bytes" = threshold,
            "{}",
            known::DEFRAGMENTATION_SKIPPED
        );
        return;
    }
    tracing::info!("current-db-size-bytes" = size, "defragmenting");
    let written = checkpoint
        .prepare(engine, Way::Replace, 0, &mut || true)
        .and_then(|prepared| checkpoint.publish(prepared, engine));
    if let Err(error) = written {
        tracing::warn!(%error, "failed to defragment");
        return;
    }
    machine.shrink();
    if let Err(error) = engine.sync() {
        tracing::warn!(%error, "failed to write the new size");
    }
    let size = machine.reader().size_bytes();
    tracing::info!("current-db-size-bytes" = size, "finished defragmenting directory");
}
