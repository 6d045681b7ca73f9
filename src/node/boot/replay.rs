//! Applies the WAL's committed entries: all after the newest snapshot to the members and the v2
//! tree, and to the store those that its engine lacks.

use super::error::{Result, StartError};
use super::preflight::{self, Preflight};
use super::{open, promotions::Promotions};
use crate::node::standalone;
use rusd_base::clock::{Clock as _, SystemClock};
use rusd_base::ids::MemberId;
use rusd_base::release;
use rusd_cluster::v2::Time;
use rusd_cluster::version;
use rusd_config::settings::Config;
use rusd_pb::etcdserverpb::InternalRaftRequest;
use rusd_pb::membershippb::ClusterVersionSetRequest;
use rusd_state::apply::Machine;
use rusd_state::replica::{EntryContent, Recovery, ReplicatedState};
use rusd_storage::recovery::{Facts, Outcome};
use rusd_storage::wal::{Wal, WalError, WalReader};

/// Puts `store` into the state of `start`, and brings it up to the commit index.
pub(super) fn committed(
    config: &Config,
    mut start: Preflight,
    store: Machine,
) -> Result<Preflight> {
    let Preflight { wal, facts: Facts { log, snapshot, .. }, plan, state, recovery } = &mut start;
    state.machine = store;
    if let Outcome::WithoutStore(_) = plan.outcome {
        // The plan has replayed the rest.
        return Ok(start);
    }
    state.cluster = snapshot.cluster.clone();
    *recovery = Recovery::new(log.clone(), (snapshot.index, snapshot.term))?;
    if plan.outcome.is_database_ahead() {
        tracing::warn!(
            "consistent-index" = plan.database.0,
            "last-index" = log.last_index,
            "the database is ahead of the WAL: catching up from the leader"
        );
    } else {
        // What the database or the engine has was committed.
        recovery.reach(state.machine.position().0.max(plan.database.0))?;
    }
    if config.force_new_cluster {
        recovery.reach(standalone::kept(recovery.hard_state().commit, &log.tail))?;
    }
    apply(wal.reader(), recovery, state)?;
    // The engine may have had entries that the log did not know to be committed.
    preflight::admit(config, state).map_err(StartError::Flags)?;
    Ok(start)
}

fn apply(log: &WalReader, recovery: &mut Recovery, state: &mut ReplicatedState) -> Result<()> {
    let (from, commit) = recovery.ahead().into_inner();
    if from <= commit {
        let promotions = Promotions::find(&state.machine, state.cluster.members());
        log.for_each(from, commit, &mut |entry| {
            let done = recovery.replay(state, &entry, Time::of_day(SystemClock.unix()));
            let done = done.map_err(|error| WalError::Stopped(error.to_string()))?;
            if let EntryContent::Change(changed) = &done.content
                && let Err(rejected) = &changed.outcome
            {
                tracing::warn!(error = %rejected, index = entry.index, "rejected a conf change");
            }
            promotions.fed(entry.index, &done);
            Ok(())
        })?;
    }
    let mended = recovery.mend(state)?;
    if mended > 0 {
        tracing::info!(rows = mended, "wrote membership rows that the engine lacked");
    }
    Ok(())
}

/// Logs and applies the entries that remove all other members. Returns the WAL, opened again.
pub(super) fn force_new_cluster(
    config: &Config,
    facts: &Facts,
    mut wal: Wal,
    recovery: &mut Recovery,
    state: &mut ReplicatedState,
) -> Result<Wal> {
    let (own, members) = (MemberId(facts.identity.node_id), state.cluster.members());
    let urls = Vec::from_iter(config.initial_advertise_peer_urls.iter().map(ToString::to_string));
    let (before, last) = (recovery.hard_state(), recovery.log().last_index);
    let (hard_state, entries) =
        standalone::entries(members, own, &urls, before, last).map_err(StartError::Flags)?;
    tracing::warn!(
        "local-member-id" = %own,
        "commit-index" = before.commit,
        "discarded-entries" = last.saturating_sub(before.commit),
        "removed-members" = members.iter().filter(|member| member.id != own.0).count(),
        "forcing restart member: it is the only one of its cluster from now on"
    );
    wal.save(Some(&hard_state), &entries, true)?;
    drop(wal);
    let found = preflight::read_wal(config, &facts.wal_dir)?;
    recovery.rewritten(found.summary()?);
    let wal = open::wal(config, found)?;
    apply(&wal.reader(), recovery, state)?;
    Ok(wal)
}

/// Takes the cluster version from the database if no entry has set one, as after a restore. An etcd
/// 3.6 or 3.7 does so (v3.7.4 `membership/cluster.go` UnsafeLoad), and as leader proposes none.
/// Returns whether it did.
pub(super) fn adopt_restored_version(state: &mut ReplicatedState) -> bool {
    if !release::minor().reads_version_from_database || state.cluster.members().version().is_some()
    {
        return false;
    }
    let fits = |ver: &String| {
        version::admit(Some(ver), state.machine.downgrade()).is_ok()
            && version::skipped(ver).is_none()
    };
    let Some(ver) = state.machine.cluster_version().filter(fits) else { return false };
    let cluster_version_set = Some(ClusterVersionSetRequest { ver });
    state.cluster.apply_v3(&InternalRaftRequest { cluster_version_set, ..Default::default() })
}
