//! Opens the store, the WAL and the database file as the plan says.

use super::error::Result;
use super::preflight::Preflight;
use rusd_base::memory_limit::Parts;
use rusd_config::settings::Config;
use rusd_obs::log::known;
use rusd_state::apply::{Machine, Options};
use rusd_storage::checkpoint::{self, Checkpoint, Way};
use rusd_storage::datadir::DataDir;
use rusd_storage::engine::Engine;
use rusd_storage::markers::WaitingMarker;
use rusd_storage::recovery::{Facts, Outcome, execute};
use rusd_storage::wal::{Inspected, Wal};
use std::sync::Arc;

pub(super) fn store(
    config: &Config,
    dir: &mut DataDir,
    Preflight { wal, facts, plan, recovery, .. }: &Preflight,
) -> Result<(Arc<Engine>, Machine)> {
    wal.lend_space(&dir.member())?;
    let Outcome::WithoutStore(reason) = &plan.outcome else {
        return Ok(execute::open_store(dir, facts, plan, options(config))?);
    };
    let commit = recovery.hard_state().commit;
    let position = (commit, recovery.term_at(commit));
    Ok(execute::open_stand_in(dir, facts.identity, options(config), position, reason)?)
}

/// Marks the directory as a running member's, and clears away what a crash has left.
pub(super) fn claim_directory(dir: &mut DataDir, facts: &Facts) -> Result<()> {
    dir.claim();
    WaitingMarker::of(&dir.member()).discard();
    rusd_storage::snap::rename_damaged(&dir.snap(), (facts.snapshot.index, facts.snapshot.term));
    Ok(checkpoint::remove_temporary(&dir.snap())?)
}

/// Opens the WAL for appending, and starts its sync note anew.
pub(super) fn wal(config: &Config, found: Inspected) -> Result<Wal> {
    let repaired_at = found.torn.then_some(found.end.1);
    let mut wal = Wal::resume(found)?;
    wal.begin_promising();
    if let Some(offset) = repaired_at {
        tracing::warn!(offset, "repaired the torn tail of the WAL");
    }
    if config.unsafe_no_fsync {
        tracing::warn!("writing without fsync: a crash of the machine loses acknowledged writes");
        wal.stop_syncing();
    }
    Ok(wal)
}

/// Opens the database file for checkpoints, and defragments it if the flags ask for that (etcd
/// v3.5.17 `server.go` maybeDefragBackend).
pub(super) fn database(
    config: &Config,
    dir: &mut DataDir,
    engine: &Engine,
    machine: &mut Machine,
) -> Result<Checkpoint> {
    let mut checkpoint = execute::open_checkpoint(dir, engine)?;
    let megabytes = config.experimental_bootstrap_defrag_threshold_megabytes;
    let threshold = megabytes.saturating_mul(1024 * 1024);
    let (size, in_use) = (machine.reader().size_bytes(), machine.reader().size_in_use_bytes());
    if size.saturating_sub(in_use) < threshold {
        tracing::info!(
            "current-db-size-bytes" = size,
            "current-db-size-in-use-bytes" = in_use,
            "experimental-bootstrap-defrag-threshold-bytes" = threshold,
            "{}",
            known::DEFRAGMENTATION_SKIPPED
        );
    } else if threshold > 0 {
        tracing::info!("current-db-size-bytes" = size, "defragmenting");
        let prepared = checkpoint.prepare(engine, Way::Replace, 0, &mut || true);
        if let Err(error) = prepared.and_then(|prepared| checkpoint.publish(prepared, engine)) {
            tracing::warn!(%error, "failed to defragment");
            return Ok(checkpoint);
        }
        machine.shrink();
        if let Err(error) = engine.sync() {
            tracing::warn!(%error, "failed to write the new size");
        }
        let size = machine.reader().size_bytes();
        tracing::info!("current-db-size-bytes" = size, "finished defragmenting directory");
    }
    Ok(checkpoint)
}

pub(crate) fn options(config: &Config) -> Options {
    // Leases live at least one and a half election timeouts: rounded down to whole ticks, then up
    // to whole seconds (etcd v3.5.17 `server.go` NewServer minTTL).
    let ticks = 3 * config.election_ticks() as u64 / 2;
    let min_ttl = (ticks * config.heartbeat_interval_ms).div_ceil(1000);
    Options {
        min_ttl: i64::try_from(min_ttl).unwrap_or(i64::MAX),
        quota_bytes: config.quota_backend_bytes,
        persist_checkpoints: config.experimental_enable_lease_checkpoint_persist,
        learners_max: config.max_learners,
        memory: Parts::of(config.memory_limit),
        ..Options::default()
    }
}
