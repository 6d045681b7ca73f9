//! Inspects the data directory and makes the plan. Every refusal comes before any file changes.
//!
//! The plan and the checks that depend on flags need the members and the cluster version as of the
//! commit index, so those are replayed here, in memory.

use super::error::{Result, StartError};
use super::{advice, open::options, upgrade};
use crate::node::join::Ask;
use rusd_base::clock::{Clock as _, SystemClock};
use rusd_base::ids::MemberId;
use rusd_base::{pinned_path, release};
use rusd_cluster::members::Rejected;
use rusd_cluster::{state::Cluster, v2::Time, version};
use rusd_config::settings::{Config, V2Deprecation};
use rusd_mvcc::backend::{Backend as _, Batch, Bucket, MemBackend};
use rusd_pb::raftpb::Entry;
use rusd_raft::driver::Change;
use rusd_state::apply::{self, Machine, Payload, payload};
use rusd_state::replica::{Recovery, ReplicatedState};
use rusd_storage::datadir::DataDir;
use rusd_storage::import::{self, ImportError};
use rusd_storage::recovery::{self, Facts, Outcome, Plan, Refusal};
use rusd_storage::wal::{self, Inspected, WalError};
use std::fs::File;
use std::path::Path;
use std::sync::Arc;

/// The buckets that say who the members are and which version the cluster has.
const CLUSTER_BUCKETS: [(&str, Bucket); 4] = [
    ("members", Bucket::Members),
    ("members_removed", Bucket::MembersRemoved),
    ("cluster", Bucket::Cluster),
    ("meta", Bucket::Meta),
];

/// A start that may go ahead.
pub(super) struct Preflight {
    pub wal: Inspected,
    pub facts: Facts,
    pub plan: Plan,
    /// The members and the v2 tree as of the commit index. The machine has no keys.
    pub state: ReplicatedState,
    /// The replay that has led there.
    pub recovery: Recovery,
}

/// Reads and locks the log, without changing it.
pub(super) fn read_wal(config: &Config, dir: &Path) -> Result<Inspected> {
    let mut found = wal::read(dir, &mut |_, _| {})?;
    // The WAL is shorter than its sync note says, but no member is left that counts on the rest.
    if let Some(broken) = found.broken.take_if(|_| config.force_new_cluster) {
        tracing::warn!(error = %broken, "the new cluster begins with what is left of the log");
    }
    Ok(found)
}

/// Reads the WAL, and the facts about the files beside it.
pub(super) fn inspect(config: &Config, dir: &DataDir, wal: &Path) -> Result<(Inspected, Facts)> {
    let (wal, has_v2) = (read_wal(config, wal)?, release::minor().has_v2);
    let facts = recovery::inspect(&wal, (&dir.snap(), &dir.engine()), dir.database(), has_v2);
    Ok((wal, facts.map_err(Refusal::Other)?))
}

/// Plans the start, and logs the plan.
pub(super) fn plan(
    config: &Config,
    dir: &DataDir,
    (wal, mut facts): (Inspected, Facts),
    damage: &Option<String>,
    ask: &dyn Ask,
) -> Result<Preflight> {
    (facts.force_new_cluster, facts.damage) = (config.force_new_cluster, damage.clone());
    if let Some((_, reason)) = facts.outvoted.as_ref().filter(|_| config.force_new_cluster) {
        tracing::warn!(reason, "the new cluster begins with a store that was outvoted");
    }
    let plan = match recovery::make_plan(&mut facts) {
        Err(Refusal::TruncatedWal(short)) => {
            Err(Refusal::Other(advice::short_log(config, dir, &facts.wal_dir, &short)))?
        }
        plan => plan?,
    };
    check_v2_keys(config.v2_deprecation, &facts.snapshot.cluster).map_err(StartError::Flags)?;

    let received = plan.uses_received.then(|| facts.open_received()).transpose()?;
    let database = received.as_ref().or(dir.database());
    if let Some(file) = database.filter(|_| plan.verifies_database) {
        let damaged = |error| Refusal::Other(format!("{}: {error}", dir.snap_db().display()));
        import::verify(file).map_err(damaged)?;
    }
    let (recovery, state) = replay_cluster(config, &wal, &facts, &plan, database)?;
    let (own, members) = (MemberId(wal.metadata.node_id), state.cluster.members());
    admit(config, &state).map_err(StartError::Flags)?;
    upgrade::refuse_skip(own, members, &facts.log.tail, ask).map_err(StartError::Flags)?;

    facts.add_members(members, dir.database());
    let mut plan = recovery::make_plan(&mut facts)?;
    if let Outcome::WithoutStore(reason) = &mut plan.outcome {
        // The member reports it for as long as it has no store.
        *reason = pinned_path::resolve(reason).into_owned();
    }
    tracing::info!(reason = plan.outcome.reason(), "planned the recovery");
    if let Some(reason) = &plan.ignored_note {
        tracing::warn!(reason, "ignoring the WAL's sync note; the newest writes may be missing");
    }
    Ok(Preflight { wal, facts, plan, state, recovery })
}

/// Refuses a cluster that this release, with these flags, must not be a member of.
pub(super) fn admit(
    config: &Config,
    ReplicatedState { machine, cluster }: &ReplicatedState,
) -> Result<(), String> {
    let stage = config.v2_deprecation;
    let is_checked = !release::minor().has_v2 && stage != V2Deprecation::WriteOnlySkipCheck;
    if is_checked && cluster.has_v2_keys() {
        let stage = stage.as_str();
        return Err(format!("detected disallowed v2 WAL for stage --v2-deprecation={stage}"));
    }
    version::admit(cluster.members().version(), machine.downgrade())?;
    // A new cluster begins without the learners.
    let is_limited = release::minor().has_max_learners && !config.force_new_cluster;
    if is_limited && cluster.members().learners() > config.max_learners {
        // etcd v3.6.17 `membership/cluster.go` ValidateMaxLearnerConfig.
        return Err(format!("membership: {}", Rejected::TooManyLearners));
    }
    Ok(())
}

/// Whether a snapshot may hold keys of the v2 API (etcd v3.5.17 `server.go`
/// assertNoV2StoreContent).
pub(crate) fn check_v2_keys(stage: V2Deprecation, cluster: &Cluster) -> Result<(), String> {
    if !cluster.has_v2_keys() {
        return Ok(());
    }
    if !matches!(stage, V2Deprecation::NotYet | V2Deprecation::WriteOnlySkipCheck) {
        let stage = stage.as_str();
        return Err(format!(
            "detected disallowed custom content in v2store for stage --v2-deprecation={stage}"
        ));
    }
    tracing::warn!("detected custom v2store content: there are keys of the v2 API");
    Ok(())
}

/// Applies the committed entries that concern members, versions or the v2 tree.
fn replay_cluster(
    config: &Config,
    wal: &Inspected,
    Facts { log, snapshot, .. }: &Facts,
    plan: &Plan,
    database: Option<&File>,
) -> Result<(Recovery, ReplicatedState)> {
    let backend = MemBackend::default();
    // A damaged store has no rows to give.
    let rows = database.and_then(|file| cluster_rows(file).ok()).unwrap_or_default();
    let recorded_index = rows.consistent_index;
    backend.submit(rows);
    let machine = Machine::open(Arc::new(backend), options(config))?;
    let mut state = ReplicatedState { machine, cluster: snapshot.cluster.clone() };
    let mut recovery = Recovery::new(log.clone(), (snapshot.index, snapshot.term))?;
    let reached = if plan.outcome.is_database_ahead() { 0 } else { plan.database.0 };
    recovery.reach(reached.max(snapshot.index))?;
    let (from, commit) = recovery.ahead().into_inner();
    let now = Time::of_day(SystemClock.unix());
    wal.reader().for_each(from, commit, &mut |entry| {
        let replayed = concerns_cluster(&entry).then(|| recovery.replay(&mut state, &entry, now));
        replayed.transpose().map(drop).map_err(|error| WalError::Stopped(error.to_string()))
    })?;
    let (has_store, index) =
        (!matches!(plan.outcome, Outcome::WithoutStore(_)), recovery.newest_limited_change());
    if !has_store && release::minor().has_max_learners && index > recorded_index {
        Err(Refusal::Other(format!(
            "only the store recorded whether entry {index} added a learner, which depends on \
             --max-learners: remove this member and add it again"
        )))?;
    }
    Ok((recovery, state))
}

/// The database's rows about the cluster, at its position.
fn cluster_rows(database: &File) -> Result<Batch, ImportError> {
    let (consistent_index, term) = import::position(database)?;
    let mut ops = Vec::new();
    for (name, bucket) in CLUSTER_BUCKETS {
        let rows = import::rows(database, name.as_bytes())?.into_iter();
        // The other rows of `meta` describe keys.
        let rows = rows.filter(|(key, _)| bucket != Bucket::Meta || key == apply::CONF_STATE);
        ops.extend(rows.map(|(key, value)| (bucket, key, Some(value))));
    }
    Ok(Batch { ops, consistent_index, term, ..Batch::default() })
}

fn concerns_cluster(entry: &Entry) -> bool {
    if Change::of(entry).is_some() {
        return true;
    }
    !apply::is_key_value_write(entry)
        && match payload(entry) {
            Ok(Payload::Empty) => false,
            Ok(Payload::V3(request)) => {
                request.cluster_version_set.is_some()
                    || request.cluster_member_attr_set.is_some()
                    || request.downgrade_info_set.is_some()
            }
            // An unreadable entry is reported when it is applied.
            Ok(Payload::V2(_)) | Err(_) => true,
        }
}
