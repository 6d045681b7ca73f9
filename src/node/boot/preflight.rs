//! Everything for which a start can be refused, checked before it changes any file.
//!
//! Beside `storage/startup.rs` there are the checks that depend on flags. They need the members and
//! the cluster version as of the commit index, so those are replayed here, in memory.

use super::engine::options;
use super::{advice, check_v2_keys, upgrade};
use crate::node::join::Ask;
use rusd_base::clock::{Clock as _, SystemClock};
use rusd_base::ids::MemberId;
use rusd_base::release;
use rusd_cluster::members::{Members, Rejected};
use rusd_cluster::v2::Time;
use rusd_cluster::version;
use rusd_config::settings::{Config, V2Deprecation};
use rusd_mvcc::backend::{Backend as _, Batch, Bucket, MemBackend};
use rusd_obs::log::known;
use rusd_pb::raftpb::Entry;
use rusd_raft::driver::Change;
use rusd_raft::log::LogSummary;
use rusd_state::apply::{self, Machine, Payload, payload};
use rusd_state::replica::{Agreed, Gap, Recovery};
use rusd_storage::datadir::DataDir;
use rusd_storage::import::{self, ImportError, Trust};
use rusd_storage::startup::{self, StartError, StartPlan, StoreFiles};
use rusd_storage::wal::{Inspected, WalError};
use rusd_storage::{checkpoint, pairing};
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
    pub log: LogSummary,
    pub plan: StartPlan,
    /// Whether the database file has been read through.
    pub trust: Trust,
    /// The members and the v2 tree as of the commit index. The machine has no keys.
    pub state: Agreed,
    /// The replay that has led there.
    pub recovery: Recovery,
}

/// Checks the directory with this WAL, which lies in `wal_dir`.
pub(super) fn check(
    config: &Config,
    dir: &DataDir,
    (wal_dir, wal): (&Path, &Inspected),
    is_given_up: bool,
    ask: &dyn Ask,
) -> Result<Preflight, String> {
    let log = wal.summary().map_err(|error| error.to_string())?;
    let (snap_dir, engine_dir, path) = (dir.snap(), dir.engine(), dir.snap_db());
    if let Some(database) = dir.database().filter(|_| wal.broken.is_none()) {
        pairing::check((wal_dir, &log), (&path, database), &dir.wal())?;
    }
    let files = StoreFiles {
        snap_dir: &snap_dir,
        database: dir.database(),
        engine_dir: &engine_dir,
        needs_snap_file: release::minor().has_v2,
        is_given_up,
    };
    let plan = startup::plan(wal, &log, files).map_err(|error| match error {
        StartError::TruncatedLog(broken) => advice::short_log(config, dir, wal_dir, &broken),
        StartError::Other(reason) => reason,
    })?;
    check_v2_keys(config.v2_deprecation, &plan.beginning.cluster)?;

    let database = plan.received.as_ref().or(dir.database());
    let mut trust = Trust::Known;
    if let Some(file) = database.filter(|_| !is_given_up)
        && !checkpoint::is_known_to(&engine_dir, file)
    {
        import::verify(file).map_err(|error| format!("{}: {error}", path.display()))?;
        trust = Trust::Verified;
    }
    let (recovery, state) = replay_cluster(config, wal, &log, &plan, database, is_given_up)?;
    let own = MemberId(wal.metadata.node_id);
    admit(config, &state)?;
    upgrade::refuse_skip(own, state.cluster.members(), &log.tail, ask)?;
    if let Some(database) = database.filter(|_| plan.is_database_ahead) {
        let (last, commit) = (log.last_index, log.hard_state.commit);
        let gap = Gap::BehindLog { log: last, commit, reached: plan.database.0 };
        check_database_ahead(config, gap, own, state.cluster.members(), database)?;
    }
    Ok(Preflight { log, plan, trust, state, recovery })
}

/// Refuses a cluster that this release, with these flags, must not be a member of.
pub(super) fn admit(config: &Config, Agreed { machine, cluster }: &Agreed) -> Result<(), String> {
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

/// Refuses a database that is ahead of the log where neither can be brought up to the other.
/// `members` are those of the log.
fn check_database_ahead(
    config: &Config,
    gap: Gap,
    own: MemberId,
    members: &Members,
    database: &File,
) -> Result<(), String> {
    let advice = "To go on from the database: etcdutl snapshot restore --skip-hash-check";
    if config.force_new_cluster {
        return Err(format!("{}: {gap}. {advice}", known::AHEAD_OF_LOG));
    }
    let in_database = import::members(database).map_err(|error| error.to_string())?;
    let has_other_voter = in_database.values().any(|other| other.id != own.0 && !other.is_learner);
    // It would elect itself, beside the voters that have joined since.
    if members.conf_state().voters == [own.0] && has_other_voter {
        return Err(format!("{gap}, and the database has voters that the log lacks. {advice}"));
    }
    Ok(())
}

/// Applies the committed entries that concern members, versions or the v2 tree.
fn replay_cluster(
    config: &Config,
    wal: &Inspected,
    log: &LogSummary,
    plan: &StartPlan,
    database: Option<&File>,
    is_given_up: bool,
) -> Result<(Recovery, Agreed), String> {
    let backend = MemBackend::default();
    // A damaged store has no rows to give.
    let rows = database.and_then(|file| cluster_rows(file).ok()).unwrap_or_default();
    let recorded_index = rows.consistent_index;
    backend.submit(rows);
    let machine = Machine::open(Arc::new(backend), options(config)).map_err(|e| e.to_string())?;
    let mut state = Agreed { machine, cluster: plan.beginning.cluster.clone() };
    let snapshot = (plan.beginning.index, plan.beginning.term);
    let mut recovery = Recovery::new(log.clone(), snapshot).map_err(|gap| gap.to_string())?;
    let reached = if plan.is_database_ahead { 0 } else { plan.database.0 };
    recovery.reach(reached.max(snapshot.0)).map_err(|gap| gap.to_string())?;
    let (from, commit) = recovery.ahead().into_inner();
    let now = Time::of_day(SystemClock.unix());
    let mut visit = |entry: Entry| match concerns_cluster(&entry) {
        true => recovery.feed(&mut state, &entry, now).map(drop).map_err(WalError::Stopped),
        false => Ok(()),
    };
    if from <= commit {
        wal.reader().for_each(from, commit, &mut visit).map_err(|error| error.to_string())?;
    }
    if is_given_up && release::minor().has_max_learners {
        let index = recovery.newest_limited_change();
        if index > recorded_index {
            return Err(format!(
                "only the store recorded whether entry {index} added a learner, which depends on \
                 --max-learners: remove this member and add it again"
            ));
        }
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
