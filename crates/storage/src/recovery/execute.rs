//! Carries out a [`Plan`].

use super::advance::advance;
use super::facts::{EngineFacts, Facts};
use super::plan::{EnginePlan, Plan, plan_engine};
use crate::checkpoint::{Checkpoint, Way};
use crate::datadir::DataDir;
use crate::engine::{Engine, EngineError, LastLevel, OpenKind, Opened};
use crate::import::{self, Trust};
use crate::markers::Outvoted;
use crate::snap::{self, Snap};
use crate::wal::{Metadata, Wal};
use rusd_bbolt::Pins;
use rusd_cluster::members::add_change;
use rusd_mvcc::backend::BackendError;
use rusd_obs::log::known;
use rusd_obs::metrics::metrics;
use rusd_pb::raftpb::HardState;
use rusd_state::apply::{Machine, Options};
use rusd_state::replica::ReplicatedState;
use std::path::Path;
use std::sync::Arc;

pub type Result<T, E = Box<dyn std::error::Error + Send + Sync>> = std::result::Result<T, E>;

/// Opens the engine and the state machine. If that finds damage, the engine is rebuilt once.
pub fn open_store(
    dir: &mut DataDir,
    facts: &Facts,
    plan: &Plan,
    options: Options,
) -> Result<(Arc<Engine>, Machine)> {
    if plan.uses_received {
        dir.install_received(facts.snapshot.index)?;
        tracing::warn!(
            "snapshot-index" = facts.snapshot.index,
            "put the database that came with the snapshot into its place"
        );
    }
    dir.abandon_inaccessible_engine()?;
    dir.remove_old_engines()?;
    let mut was_rebuilt = false;
    let (engine, machine) = loop {
        let engine = Arc::new(recover_engine(dir, facts, plan)?);
        engine.set_memtables_max(options.memory.memtables);
        let error = match Machine::open(engine.clone(), options) {
            Ok(machine) => break (engine, machine),
            Err(error) => error,
        };
        tracing::warn!(%error, "the engine is damaged: rebuilding it");
        engine.give_up(&error.to_string())?;
        if std::mem::replace(&mut was_rebuilt, true) {
            Err(format!("the engine is damaged right after it was rebuilt: {error}"))?;
        }
    };
    if machine.position().0 < plan.required_index {
        Err(format!("{}: the engine is older than the log", known::NO_DATABASE))?;
    }
    metrics().start_used_saved_index.set(machine.reader().has_saved_index().into());
    Ok((engine, machine))
}

fn recover_engine(dir: &mut DataDir, facts: &Facts, plan: &Plan) -> Result<Engine> {
    let (engine_dir, path) = (dir.engine(), dir.snap_db());
    let named = |error: &dyn std::fmt::Display| format!("{}: {error}", path.display());
    let Opened { mut engine, kind } = open_engine(&engine_dir, facts.identity)?;
    let found = EngineFacts::read(&engine, dir.database()).map_err(|error| named(&error))?;
    let found = EngineFacts { is_new: kind != OpenKind::Existing, ..found };
    let engine_plan = plan_engine(&found, &facts.log, plan.required_index);
    tracing::info!(plan = ?engine_plan, reason = engine_plan.reason(), "recovering the engine");
    if let (EnginePlan::BehindDatabase, Some(file)) = (engine_plan, dir.database()) {
        match advance(&engine, &path, file) {
            Ok(()) => return Ok(engine),
            Err(reason) => tracing::info!(%reason, "the engine cannot be advanced: rebuilding it"),
        }
    }
    match engine_plan {
        EnginePlan::Keep | EnginePlan::Fill => {}
        EnginePlan::KeepWithoutDatabase => dir.forget_database(),
        _ => {
            engine.give_up(engine_plan.reason())?;
            drop(engine);
            let keeps_index = engine_plan == EnginePlan::BehindDatabase;
            let open = if keeps_index { Engine::reopen_keeping_index } else { Engine::open };
            engine = open(&engine_dir, facts.identity, Box::new(report_damage))?.engine;
        }
    }
    let Some(file) = dir.database() else { return Ok(engine) };
    if engine_plan == EnginePlan::Keep {
        let last_level = LastLevel::of(&path, Arc::new(file.try_clone()?), &Pins::default());
        engine.set_last_level(last_level.map_err(|error| named(&error))?)?;
    } else {
        let trust = if found.knows_database { Trust::Known } else { Trust::Unknown };
        let trust = if plan.verifies_database { Trust::Verified } else { trust };
        import::import(&path, file, trust, &engine).map_err(|error| named(&error))?;
    }
    Ok(engine)
}

/// Opens or creates an engine whose failures show in the metrics.
pub fn open_engine(path: &Path, identity: Metadata) -> Result<Opened, EngineError> {
    Engine::open(path, identity, Box::new(report_damage))
}

fn report_damage(_: &str) {
    metrics().store_damaged.set(1);
}

/// Opens an empty store at this entry that fails all calls with `reason`. It stands in for the real
/// one, whose files stay as they are until it is replaced or repaired.
pub fn open_stand_in(
    dir: &DataDir,
    identity: Metadata,
    options: Options,
    (index, term): (u64, u64),
    reason: &str,
) -> Result<(Arc<Engine>, Machine)> {
    dir.remove_old_engines()?;
    let engine = Arc::new(open_engine(&dir.stand_in_engine(), identity)?.engine);
    let mut machine = Machine::open(engine.clone(), options)?;
    machine.skip(index, term);
    machine.flush_position();
    machine.mark_damaged(BackendError(reason.to_owned()));
    Ok((engine, machine))
}

/// Has the WAL of an only voter begin after its database, as if a leader had sent that with a
/// snapshot. Otherwise the store would skip new entries in the place of the missing ones.
pub fn restart_wal(
    mut wal: Wal,
    facts: &Facts,
    plan: &Plan,
    state: &ReplicatedState,
) -> Result<()> {
    let (before, mut cluster) = (facts.log.hard_state, state.cluster.clone());
    for learner in state.machine.members().unwrap_or_default().values() {
        // Rejected for all but those that the missing entries have added.
        let _ = cluster.change_within(&add_change(learner), usize::MAX);
    }
    let (index, term) = match plan.database {
        (index, 0) => (index, before.term),
        position => position,
    };
    tracing::warn!(
        "consistent-index" = index,
        "last-index" = facts.log.last_index,
        "the database is ahead of the WAL: the log restarts after it"
    );
    let (conf_state, tree) = (cluster.members().conf_state(), cluster.tree().image().json().into());
    let snapshot = Snap { index, term, conf_state, tree };
    snap::save(&facts.snap_dir, &snapshot)?;
    let hard_state = HardState { term: term.max(before.term), commit: index, ..before };
    wal.install_snapshot(index, term, &snapshot.conf_state)?;
    wal.save(Some(&hard_state), &[], true)?;
    Ok(())
}

/// Hands the recovered store's database file to a [`Checkpoint`], or writes the first one.
pub fn open_checkpoint(dir: &mut DataDir, engine: &Engine) -> Result<Checkpoint> {
    let marker = Outvoted::of(dir.member());
    if marker.path().exists() {
        let path = marker.path().display().to_string();
        tracing::warn!(%path, "removing a marker that does not apply to this store");
        marker.remove().map_err(|error| format!("{path}: {error}"))?;
    }
    if let Some(file) = dir.take_database() {
        return Ok(Checkpoint::of(&dir.snap(), file, engine)?);
    }
    let mut checkpoint = Checkpoint::none(&dir.snap());
    let prepared = checkpoint.prepare(engine, Way::Replace, 0, &mut || true);
    match prepared.and_then(|prepared| checkpoint.publish(prepared, engine)) {
        Ok(()) => dir.release_forgotten_database(),
        Err(error) => {
            tracing::error!(%error, "failed to write the first checkpoint; it is tried again");
        }
    }
    Ok(checkpoint)
}
