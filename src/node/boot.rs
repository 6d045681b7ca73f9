//! From a data directory (or none) to a recovered member.
//!
//! 1. Lock the directory. If there is no WAL, create one, with the members that the flags, DNS or a
//!    discovery service name, or ask the cluster that is joined.
//! 2. Inspect the files and make a plan (`boot/preflight.rs`). This changes no file.
//! 3. Carry the plan out (`rusd_storage::recovery`) and replay the committed entries: members and
//!    v2 tree take all after the newest snapshot, the store those that its engine lacks. Only then
//!    open the WAL for writing.

mod advice;
mod install;
mod preflight;
mod promotions;
mod survivor;
mod upgrade;

pub use self::install::installer;

use self::preflight::Preflight;
use self::promotions::Promotions;
use crate::node::discovery;
use crate::node::join::{self, Ask};
use crate::node::resolve;
use crate::node::settings;
use crate::node::standalone;
use rusd_base::clock::{Clock as _, SystemClock};
use rusd_base::ids::{ClusterId, MemberId};
use rusd_base::memory_limit::Parts;
use rusd_base::{pinned_path, release};
use rusd_cluster::members::Member;
use rusd_cluster::state::Cluster;
use rusd_cluster::v2::Time;
use rusd_cluster::{identity, version};
use rusd_config::settings::{ClusterState, Config, V2Deprecation};
use rusd_obs::log::{self, known};
use rusd_pb::etcdserverpb::InternalRaftRequest;
use rusd_pb::membershippb::ClusterVersionSetRequest;
use rusd_pb::raftpb::Entry;
use rusd_raft::bootstrap::bootstrap;
use rusd_raft::log::LogStart;
use rusd_state::apply::{Machine, Options};
use rusd_state::replica::{EntryContent, Recovery, ReplicatedState};
use rusd_storage::checkpoint::{self, Checkpoint, Way};
use rusd_storage::datadir::DataDir;
use rusd_storage::engine::Engine;
use rusd_storage::import;
use rusd_storage::markers::{LostEntryMarker, WaitingMarker};
use rusd_storage::recovery::execute::{self, Result};
use rusd_storage::recovery::{Facts, Outcome, Plan, find_damage};
use rusd_storage::wal::{self, Inspected, Metadata, Wal, WalError, WalReader};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

/// How long names may take to be known at a first start; in a new deployment DNS may lag behind.
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(30);

/// A recovered member.
pub struct Booted {
    pub member: MemberId,
    pub cluster_id: ClusterId,
    pub wal: Wal,
    pub log: LogStart,
    pub state: ReplicatedState,
    pub engine: Arc<Engine>,
    /// The members as told to one that joins, until its own log tells it.
    pub remotes: Vec<Member>,
    pub applied: u64,
    pub applied_term: u64,
    /// Whether there was a log before this start.
    pub existed: bool,
    /// Index of the newest snapshot that it was recovered from, 0 without one.
    pub snapshot_index: u64,
    /// Index of the newest entry of the v2 store behind that; 0: none.
    pub newest_v2: u64,
    /// See [`Recovery::newest_limited_change`].
    pub newest_limited_change: u64,
    /// See [`Recovery::version_fell_at`].
    pub version_fell_at: u64,
    /// The cluster version is from the database, and no entry has set it.
    pub has_restored_version: bool,
    /// Holds etcd's lock.
    pub checkpoint: Checkpoint,
    /// Held for its own.
    pub dir: DataDir,
}

/// Recovers, starts a new cluster, or joins one.
pub fn boot(config: &Config, ask: &dyn Ask) -> Result<Booted, String> {
    refuse_proxy(config)?;
    // Damage in a file that rusd wrote last shows only when the store is opened.
    let booted = recover(config, ask, None).or_else(|refusal| {
        let member = config.data_dir.join("member");
        let has_wal = Wal::exists(config.wal_dir.as_ref().unwrap_or(&member.join("wal")));
        let may_retry = has_wal && !config.force_new_cluster;
        let Some(damage) = may_retry.then(|| find_damage(&member.join("snap"))).flatten() else {
            return Err(refusal.to_string());
        };
        recover(config, ask, Some(&damage)).map_err(|_| {
            format!("{refusal}. Restore a backup, or save what is intact with rusd salvage")
        })
    });
    booted.map_err(|error| pinned_path::resolve(&error).into_owned())
}

/// One attempt. `damage` describes the database file, if it is known to be damaged.
fn recover(config: &Config, ask: &dyn Ask, damage: Option<&str>) -> Result<Booted> {
    let mut dir = DataDir::open(&config.data_dir)?;
    if dir.database().is_some_and(import::is_blank) {
        dir.forget_database();
    }
    let mut remotes = Vec::new();
    let wal_dir = config.wal_dir.clone().unwrap_or_else(|| dir.wal());
    let existed = Wal::exists(&wal_dir);
    log::write_note(&settings::line(config, existed), &config.log);
    if !existed {
        if dir.database().is_some() {
            return Err(without_log(&dir, &wal_dir).into());
        }
        if config.force_new_cluster {
            survivor::check_empty(&dir)?;
        }
        let settled = discovery::settle(config)?;
        remotes = start_new(&settled, &wal_dir, ask)?;
    } else if !(config.discovery.is_empty() && config.discovery_config.endpoints.is_empty()) {
        tracing::warn!(
            "wal-dir" = %pinned_path::resolve(&wal_dir.to_string_lossy()),
            "discovery token is ignored since cluster already initialized; valid logs are found"
        );
    }
    let wal_dir =
        pinned_path::pin(&wal_dir).map_err(|error| format!("{}: {error}", wal_dir.display()))?;
    let check = |dir: &_| preflight::check(config, dir, read_log(config, &wal_dir)?, damage, ask);
    let mut checked = check(&dir)?;
    if existed && config.force_new_cluster {
        survivor::check(&dir, &checked)?;
    }
    if checked.plan.outcome == Outcome::RestartWal {
        let Preflight { wal, facts, plan, state, .. } = checked;
        execute::restart_wal(open_log(config, wal)?, &facts, &plan, &state)?;
        checked = check(&dir)?;
    }
    let Preflight { wal: found, facts, plan, state, recovery } = checked;
    let metadata = found.metadata;
    let (member, cluster_id) = (MemberId(metadata.node_id), ClusterId(metadata.cluster_id));
    found.lend_space(&dir.member())?;
    let (engine, (mut state, mut recovery)) = match &plan.outcome {
        Outcome::WithoutStore(reason) => {
            let commit = recovery.hard_state().commit;
            let position = (commit, recovery.term_at(commit));
            let (engine, machine) =
                execute::open_stand_in(&dir, metadata, options(config), position, reason)?;
            (engine, (ReplicatedState { machine, ..state }, recovery))
        }
        _ => execute::open_store(&mut dir, (&facts, &plan), options(config), |machine| {
            replay(config, found.reader(), &facts, &plan, machine)
        })?,
    };

    dir.claim();
    WaitingMarker::of(&dir.member()).discard();
    checkpoint::remove_temporary(&dir.snap())?;
    let mut wal = open_log(config, found)?;
    if existed && config.force_new_cluster {
        wal = leave_alone(config, wal, &wal_dir, member, &mut recovery, &state.cluster)?;
        feed(&wal.reader(), &mut recovery, &mut state)?;
        // Nobody is left whom the member has promised anything.
        LostEntryMarker::of(dir.member()).set(None)?;
    }
    let has_restored_version = adopt_restored_version(&mut state);
    state.machine.flush_position();
    let hard_state = recovery.hard_state();
    let commit = hard_state.commit;
    if hard_state != recovery.log().hard_state {
        // What the database or the engine holds was committed; the log is to say so.
        wal.save(Some(&hard_state), &[], true)?;
    }
    let checkpoint = match plan.outcome {
        Outcome::WithoutStore(_) => Checkpoint::none(&dir.snap()),
        _ => {
            let mut checkpoint = execute::open_checkpoint(&mut dir, &engine)?;
            defragment_if_worth_it(config, &engine, &mut state.machine, &mut checkpoint);
            checkpoint
        }
    };
    let applied_term = match plan.outcome.is_database_ahead() {
        true => recovery.term_at(commit),
        false => state.machine.position().1,
    };
    tracing::info!(
        "local-member-id" = %member,
        "cluster-id" = %cluster_id,
        "snapshot-index" = facts.snapshot.index,
        "commit-index" = commit,
        revision = state.machine.revision(),
        "recovered the member from its log"
    );
    Ok(Booted {
        member,
        cluster_id,
        wal,
        engine,
        remotes,
        applied: commit,
        applied_term,
        existed,
        snapshot_index: facts.snapshot.index,
        newest_v2: recovery.newest_v2(),
        newest_limited_change: recovery.newest_limited_change(),
        version_fell_at: recovery.version_fell_at(),
        has_restored_version,
        log: recovery.finish(&state, catchup_entries(config)),
        state,
        checkpoint,
        dir,
    })
}

/// Brings the store, the members and the v2 tree up to the commit index.
fn replay(
    config: &Config,
    wal: &WalReader,
    Facts { log, snapshot, .. }: &Facts,
    plan: &Plan,
    machine: Machine,
) -> Result<(ReplicatedState, Recovery)> {
    let mut state = ReplicatedState { machine, cluster: snapshot.cluster.clone() };
    let mut recovery = Recovery::new(log.clone(), (snapshot.index, snapshot.term))?;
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
    feed(wal, &mut recovery, &mut state)?;
    // The engine may have had entries that the log did not know to be committed.
    preflight::admit(config, &state)?;
    Ok((state, recovery))
}

fn options(config: &Config) -> Options {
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

/// Takes the cluster version from the database if no entry has set one, as after a restore. An etcd
/// 3.6 or 3.7 does so (v3.7.4 `membership/cluster.go` UnsafeLoad), and as leader proposes none.
/// Returns whether it did.
fn adopt_restored_version(state: &mut ReplicatedState) -> bool {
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

/// With `--experimental-bootstrap-defrag-threshold-megabytes` (etcd v3.5.17 `server.go`
/// maybeDefragBackend).
fn defragment_if_worth_it(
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

/// Entries before the snapshot that others may get. What a member of 3.5 has written to the v2
/// store is the end of those of newer versions, so that there are none if that may be among them;
/// an etcd has none after any start.
fn catchup_entries(config: &Config) -> u64 {
    match release::minor().has_v2 {
        true => config.snapshot_catchup_entries,
        false => 0,
    }
}

/// Who starts a v2 proxy must not get an empty store instead. As in etcd, a directory that is a
/// member's already says what the process is.
pub(super) fn refuse_proxy(config: &Config) -> Result<(), String> {
    let dir = config.data_dir.display();
    if config.data_dir.is_file() {
        return Err(format!("readdirent {dir}: not a directory"));
    }
    let is_member = config.data_dir.join("member").exists();
    match (is_member, config.data_dir.join("proxy").exists()) {
        (true, true) => Err(format!("{dir} has the data of a member and of a v2 proxy")),
        (false, true) => Err(format!("{dir} belongs to a v2 proxy, which this server cannot be")),
        (false, false) if config.proxy != "off" => {
            Err(format!("--proxy={}: this server cannot be a v2 proxy", config.proxy))
        }
        _ => Ok(()),
    }
}

/// Why a database that has no log is not started from.
fn without_log(dir: &DataDir, wal_dir: &Path) -> String {
    let (db, own) = (dir.snap_db(), dir.wal());
    let text = format!("{} has no log beside it in {}", db.display(), wal_dir.display());
    // As after a restore without --wal-dir.
    match Wal::exists(&own) {
        true => {
            format!("{text}, but one in {}: move that there, or leave out --wal-dir", own.display())
        }
        false => text,
    }
}

/// Reads and locks the log, without changing it.
fn read_log(config: &Config, dir: &Path) -> Result<Inspected> {
    let mut found = wal::read(dir, &mut |_, _| {})?;
    // Nobody is left whom the member has promised anything.
    if let Some(broken) = found.broken.take_if(|_| config.force_new_cluster) {
        tracing::warn!(error = %broken, "the new cluster begins with what is left of the log");
    }
    Ok(found)
}

/// Opens the log for appending, and starts its sync note anew.
fn open_log(config: &Config, found: Inspected) -> Result<Wal> {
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

/// Has members, tree and store take part in the committed entries that they lack.
fn feed(log: &WalReader, recovery: &mut Recovery, state: &mut ReplicatedState) -> Result<()> {
    let ahead = recovery.ahead();
    if !ahead.is_empty() {
        let promotions = Promotions::find(&state.machine, state.cluster.members());
        let mut visit = |entry: Entry| {
            let done = recovery.replay(state, &entry, Time::of_day(SystemClock.unix()));
            let done = done.map_err(|error| WalError::Stopped(error.to_string()))?;
            if let EntryContent::Change(changed) = &done.content
                && let Err(rejected) = &changed.outcome
            {
                tracing::warn!(error = %rejected, index = entry.index, "rejected a conf change");
            }
            promotions.fed(entry.index, &done);
            Ok(())
        };
        let (from, commit) = ahead.into_inner();
        log.for_each(from, commit, &mut visit)?;
    }
    let mended = recovery.mend(state)?;
    if mended > 0 {
        tracing::info!(rows = mended, "wrote membership rows that the engine lacked");
    }
    Ok(())
}

/// With `--force-new-cluster`: makes this member the only one of its cluster, in the log. That goes
/// on behind what was fed, and is opened again.
fn leave_alone(
    config: &Config,
    mut wal: Wal,
    wal_dir: &Path,
    own: MemberId,
    recovery: &mut Recovery,
    cluster: &Cluster,
) -> Result<Wal> {
    let mut peer_urls: Vec<String> =
        config.initial_advertise_peer_urls.iter().map(ToString::to_string).collect();
    peer_urls.sort();
    let (members, state) = (cluster.members(), recovery.hard_state());
    let (commit, last) = (state.commit, recovery.log().last_index);
    let (state, entries) = standalone::entries(members, own, &peer_urls, state, last)?;
    tracing::warn!(
        "local-member-id" = %own,
        "commit-index" = commit,
        "discarded-entries" = last.saturating_sub(commit),
        "removed-members" = members.iter().filter(|member| member.id != own.0).count(),
        "forcing restart member: it is the only one of its cluster from now on"
    );
    wal.save(Some(&state), &entries, true)?;
    drop(wal);
    let found = read_log(config, wal_dir)?;
    recovery.rewritten(found.summary()?);
    open_log(config, found)
}

/// Whether a snapshot may hold keys of the v2 API (etcd v3.5.17 `server.go`
/// assertNoV2StoreContent).
pub(super) fn check_v2_keys(stage: V2Deprecation, cluster: &Cluster) -> Result<(), String> {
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

/// Begins a log; the members of the cluster that it joins, if it does.
fn start_new(config: &Config, wal_dir: &Path, ask: &dyn Ask) -> Result<Vec<Member>> {
    config.check_bootstrap(|a, b| resolve::equal(a, b, RESOLVE_TIMEOUT))?;
    if config.initial_cluster_state == ClusterState::Existing {
        let found = join::existing(config, ask)?;
        let metadata = Metadata { node_id: found.own.0, cluster_id: found.cluster.0 };
        Wal::create(wal_dir, metadata)?;
        tracing::info!(
            "local-member-id" = %found.own,
            "cluster-id" = %found.cluster,
            "starting local member of an existing cluster"
        );
        return Ok(found.members);
    }
    let token = &config.initial_cluster_token;
    let members: Vec<Member> = config
        .initial_cluster
        .iter()
        .map(|(name, urls)| {
            let mut peer_urls: Vec<String> = urls.iter().map(ToString::to_string).collect();
            peer_urls.sort();
            let id = identity::member_id(&peer_urls, token).0;
            Member { id, peer_urls, name: name.clone(), ..Member::default() }
        })
        .collect();
    let ids: Vec<MemberId> = members.iter().map(|member| MemberId(member.id)).collect();
    let Some(own) = members.iter().find(|member| member.name == config.name) else {
        let name = &config.name;
        return Err(format!("couldn't find local name {name:?} in the initial cluster").into());
    };
    join::not_bootstrapped(config, MemberId(own.id), ask)?;
    let metadata = Metadata { node_id: own.id, cluster_id: identity::cluster_id(&ids).0 };
    let (hard_state, entries) = bootstrap(&members);
    let mut wal = Wal::create(wal_dir, metadata)?;
    wal.save(Some(&hard_state), &entries, true)?;
    tracing::info!(
        "local-member-id" = %MemberId(own.id),
        "cluster-id" = %ClusterId(metadata.cluster_id),
        "starting local member of a new cluster"
    );
    Ok(Vec::new())
}

#[cfg(test)]
mod tests;
