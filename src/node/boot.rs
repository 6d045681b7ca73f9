//! A member's start: from a data directory, or none, to its recovered state. [`start`] has the
//! steps, which are in `boot/`.

mod advice;
mod bootstrap;
mod error;
mod open;
mod preflight;
mod promotions;
mod replay;
mod survivor;
mod upgrade;

pub(super) use self::{bootstrap::refuse_proxy, open::options, preflight::check_v2_keys};

use self::error::{Result, StartError};
use crate::node::join::Ask;
use rusd_base::ids::{ClusterId, MemberId};
use rusd_cluster::members::Member;
use rusd_config::settings::Config;
use rusd_state::replica::{Recovery, ReplicatedState};
use rusd_storage::checkpoint::Checkpoint;
use rusd_storage::datadir::DataDir;
use rusd_storage::engine::Engine;
use rusd_storage::recovery::{Outcome, execute, find_damage};
use rusd_storage::wal::Wal;
use std::sync::Arc;

/// A recovered member.
pub struct Booted {
    pub member: MemberId,
    pub cluster_id: ClusterId,
    pub wal: Wal,
    /// The replay, which has reached the commit index.
    pub recovery: Recovery,
    pub state: ReplicatedState,
    pub engine: Arc<Engine>,
    /// The peers that a joining member was told of; empty for a founder. `None` after a restart.
    pub remotes: Option<Vec<Member>>,
    pub applied_term: u64,
    /// Index of the newest snapshot that it was recovered from, 0 without one.
    pub snapshot_index: u64,
    /// The cluster version is from the database, and no entry has set it.
    pub has_restored_version: bool,
    /// Holds the lock that etcd takes.
    pub checkpoint: Checkpoint,
    pub dir: DataDir,
}

/// Recovers a member, founds a cluster, or joins one. Paths in an error may be pinned.
pub(super) fn boot(config: &Config, ask: &dyn Ask) -> Result<Booted> {
    refuse_proxy(config).map_err(StartError::Flags)?;
    start(config, ask, None).or_else(|error| {
        // Damage in a file that rusd wrote last shows only when the store is opened. Knowing of it,
        // the plan may be to start without the store, and repair that.
        let member = config.data_dir.join("member");
        let has_wal = Wal::exists(config.wal_dir.as_ref().unwrap_or(&member.join("wal")));
        let may_retry = has_wal && !config.force_new_cluster;
        match may_retry.then(|| find_damage(&member.join("snap"))).flatten() {
            None => Err(error),
            damage => start(config, ask, damage).map_err(|second| {
                tracing::warn!(error = %second, "failed to start without the damaged database");
                StartError::Damaged(error.into())
            }),
        }
    })
}

/// One attempt. `damage` describes the database file, if it is known to be damaged.
fn start(config: &Config, ask: &dyn Ask, damage: Option<String>) -> Result<Booted> {
    let mut dir = DataDir::open(&config.data_dir)?;
    let (wal_dir, remotes) = bootstrap::found_or_join(config, &mut dir, ask)?;

    let inspected = preflight::inspect(config, &dir, &wal_dir)?;
    let mut planned = preflight::plan(config, &dir, inspected, &damage, ask)?;
    if remotes.is_none() && config.force_new_cluster {
        survivor::check(&dir, &planned).map_err(StartError::Flags)?;
    }
    if planned.plan.outcome == Outcome::RestartWal {
        let wal = open::wal(config, planned.wal)?;
        execute::restart_wal(wal, &planned.facts, &planned.plan, &planned.state)?;
        let inspected = preflight::inspect(config, &dir, &wal_dir)?;
        planned = preflight::plan(config, &dir, inspected, &damage, ask)?;
    }

    // A start that fails leaves no engine that it has created.
    let new_engine = Some(dir.engine()).filter(|path| !path.exists());
    let (engine, replayed) = open::store(config, &mut dir, &planned)
        .and_then(|(engine, machine)| Ok((engine, replay::committed(config, planned, machine)?)))
        .inspect_err(|_| drop(new_engine.map(std::fs::remove_dir_all)))?;
    resume(config, dir, replayed, engine, remotes)
}

/// The last step of a start that is accepted: opens the WAL and the database file for writing.
fn resume(
    config: &Config,
    mut dir: DataDir,
    preflight::Preflight { wal, facts, plan, mut state, mut recovery }: preflight::Preflight,
    engine: Arc<Engine>,
    remotes: Option<Vec<Member>>,
) -> Result<Booted> {
    let (member, cluster_id) = (MemberId(wal.metadata.node_id), ClusterId(wal.metadata.cluster_id));
    open::claim_directory(&mut dir, &facts)?;
    let mut wal = open::wal(config, wal)?;
    if remotes.is_none() && config.force_new_cluster {
        wal = replay::force_new_cluster(config, &facts, wal, &mut recovery, &mut state)?;
        // No member is left that counts on entries which this one has lost.
        rusd_storage::markers::LostEntryMarker::of(dir.member()).set(None)?;
    }
    let has_restored_version = replay::adopt_restored_version(&mut state);
    state.machine.flush_position();
    let hard_state = recovery.hard_state();
    if hard_state != recovery.log().hard_state {
        // What the database or the engine holds was committed; the WAL is to say so.
        wal.save(Some(&hard_state), &[], true)?;
    }
    let checkpoint = match plan.outcome {
        Outcome::WithoutStore(_) => Checkpoint::none(&dir.snap()),
        _ => open::database(config, &mut dir, &engine, &mut state.machine)?,
    };
    let applied_term = match plan.outcome.is_database_ahead() {
        true => recovery.term_at(hard_state.commit),
        false => state.machine.position().1,
    };
    tracing::info!(
        "local-member-id" = %member,
        "cluster-id" = %cluster_id,
        "snapshot-index" = facts.snapshot.index,
        "commit-index" = hard_state.commit,
        revision = state.machine.revision(),
        "recovered the member from its log"
    );
    Ok(Booted {
        member,
        cluster_id,
        wal,
        recovery,
        state,
        engine,
        remotes,
        applied_term,
        snapshot_index: facts.snapshot.index,
        has_restored_version,
        checkpoint,
        dir,
    })
}

#[cfg(test)]
mod tests;
