//! What a start makes of a disk.

use super::ports::{CATCHUP_ENTRIES, Ports};
use super::store::{Applied, NOON};
use super::tasks::{Runtime, Task};
use super::{ELECTION_TICKS, Process};
use crate::bug::Bug;
use crate::disk::{Disk, Engine};
use crate::plan::Plan;
use rusd::simulation as server;
use rusd_base::ids::{ClusterId, MemberId};
use rusd_base::limits::LEASE_REVOKES_IN_FLIGHT_MAX;
use rusd_cluster::members::{Member, Members};
use rusd_cluster::state::Cluster;
use rusd_cluster::v2::Time;
use rusd_mvcc::backend::BackendError;
use rusd_pb::raftpb::Entry;
use rusd_raft::bootstrap::bootstrap;
use rusd_raft::driver::{Change, Driver, Settings};
use rusd_raft::node::{Acknowledged, InFlightLimits};
use rusd_state::apply::{Machine, Options};
use rusd_state::repair::Repair;
use rusd_state::replica::{EntryContent, LossCause, Recovery, ReplicatedState};
use rusd_testkit::{TestRng, mix};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Between two checkpoints of a lease, in the seeds that have them.
const LEASE_CHECKPOINT_INTERVAL: Duration = Duration::from_secs(1);

/// Rows that one step of a compaction scans: few, so that crashes come between.
const COMPACT_ROWS: usize = 7;

/// Limits that the simulation's light load reaches, for the seeds with [`Plan::tight_limits`].
const TIGHT_LIMITS: InFlightLimits =
    InFlightLimits { requests: 8, backlog_bytes: 4_096, forwarded_bytes: 1_024, snapshots: 1 };
const TIGHT_REVOKES_IN_FLIGHT: usize = 2;

/// What a member's last life has left, besides its log and its rows.
#[derive(Clone, Copy, Default)]
pub struct Kept {
    /// The marker of a log that has lost entries.
    pub lost_entry: Option<Acknowledged>,
    /// Its store cannot be read.
    pub damaged: bool,
    /// That is because it has diverged.
    pub is_marked: bool,
    /// What its store had applied; 0 if it had none.
    pub applied: u64,
}

/// What a member is told of its world at a start.
#[derive(Clone, Copy)]
pub struct Facts {
    pub id: u64,
    pub seed: u64,
    /// Counts its starts: what it draws is never the same twice.
    pub incarnation: u64,
    pub plan: Plan,
    pub kept: Kept,
    pub bug: Option<Bug>,
}

impl Facts {
    pub(super) fn revokes_in_flight_max(&self) -> usize {
        if self.plan.tight_limits { TIGHT_REVOKES_IN_FLIGHT } else { LEASE_REVOKES_IN_FLIGHT_MAX }
    }
}

/// Writes what the disk of each of `count` founders begins with. They publish their names later.
pub fn found(disk: &Disk, count: u64) {
    let founder =
        |id| Member { id, peer_urls: vec![format!("http://host-{id}:2380")], ..Member::default() };
    let (hard_state, entries) = bootstrap(&Vec::from_iter((1..=count).map(founder)));
    disk.save(Some(&hard_state), &entries, Some(0));
}

impl Process {
    /// Recovers from what a crash has left, as a start does. What it applies anew comes too.
    pub fn start(
        disk: &Disk,
        engine: &Arc<Engine>,
        facts: Facts,
        remotes: BTreeSet<u64>,
        clocks: (Instant, Duration),
    ) -> Result<(Process, Vec<Applied>), String> {
        let (id, snapshot) = (facts.id, disk.snapshot());
        let mut engine = Arc::clone(engine);
        let mut machine = open(&engine)?;
        if facts.kept.damaged {
            engine = Arc::default();
            machine = open(&engine)?;
        } else if let Some(state) = snapshot.as_ref().filter(|it| it.index > machine.position().0) {
            engine = Arc::new(state.engine.copy(None));
            machine = open(&engine)?;
        }
        let at = match &snapshot {
            _ if facts.bug == Some(Bug::OnePosition) => machine.position(),
            Some(state) => (state.index, state.term),
            None => (0, 0),
        };
        let log = disk.read();
        let entries = log.tail.clone();
        let of_member = |gap| format!("member {id}: {gap}");
        let mut recovery = Recovery::new(log, at).map_err(of_member)?;
        recovery.reach(machine.position().0.max(at.0)).map_err(of_member)?;
        let commit = recovery.hard_state().commit;
        let term = recovery.term_at(commit);
        if facts.kept.damaged {
            machine.skip(commit, term);
        }
        let cluster = snapshot.map_or_else(Cluster::default, |state| state.cluster);
        let mut state = ReplicatedState { machine, cluster };
        let ahead = recovery.ahead();
        let replayed = entries.iter().filter(|entry| ahead.contains(&entry.index));
        let with_other_flags = match facts.kept.damaged {
            true => None,
            false => replay_with_other_flags(&engine, &state.cluster, replayed, facts)?,
        };
        let mut done = Vec::new();
        for entry in entries.iter().filter(|entry| ahead.contains(&entry.index)) {
            let anew = entry.index > state.machine.position().0;
            let one =
                recovery.replay(&mut state, entry, NOON).map_err(|error| error.to_string())?;
            if anew {
                done.push(Applied::new(entry, &one));
            } else if facts.kept.damaged {
                done.push(Applied { is_void: true, ..Applied::new(entry, &one) });
            } else if let (Some(Bug::AppliedTwice), EntryContent::V3(request)) =
                (facts.bug, &one.content)
            {
                // As if the store had not said how far it is.
                let next = state.machine.position().0 + 1;
                state.machine.apply(next, entry.term, request);
            }
        }
        let members = state.cluster.members();
        let other = with_other_flags.as_ref().unwrap_or(members);
        ensure!(other == members, "other flags: {id} restarts with {other:?}, not {members:?}");
        recovery.mend(&mut state).map_err(|error| error.to_string())?;
        let start = recovery.finish(&state, CATCHUP_ENTRIES);
        let logger = slog::Logger::root(slog::Discard, slog::o!());
        let (member, election_ticks) = (MemberId(id), ELECTION_TICKS);
        let settings = Settings { member, election_ticks, pre_vote: true, applied: commit };
        let mut driver =
            Driver::new(settings, start, disk.clone(), &logger).map_err(|e| e.to_string())?;
        // A third of all starts respond as etcd does.
        if (facts.seed + facts.incarnation + id).is_multiple_of(3) {
            driver.ack_commits();
            driver.confirm_reads_by_heartbeats();
        }
        let publishers = server::Publishers::new(member, ClusterId(1));
        publishers.store.publish_recovered(&state, commit, term);
        publishers.store.publish_outdated(at.0);
        let mut process =
            Process::connect(driver, state, publishers, (disk, engine), facts, clocks);
        (process.ports.snapped, process.ports.remotes) = (at.0, remotes);
        Ok((process, done))
    }

    /// Makes the actors' states and connects them, as `src/node/start.rs` does.
    fn connect(
        driver: Driver<Disk>,
        state: ReplicatedState,
        publishers: server::Publishers,
        (disk, engine): (&Disk, Arc<Engine>),
        facts: Facts,
        clocks: (Instant, Duration),
    ) -> Process {
        let runtime = Runtime::new(clocks, facts.bug == Some(Bug::SuspensionNotNoticed));
        let ((now, _), timing) = (clocks, server::RaftTiming::DEFAULT);
        // Far apart for each start, so that no ID is drawn twice.
        let ids =
            server::Ids::new(MemberId(facts.id), Duration::from_secs(facts.incarnation * 999));
        let new_handle = || {
            let ((queue, requests), state) =
                (server::RequestQueue::new(), publishers.raft.reader());
            (server::RaftHandle::new(queue, ids.clone(), state, runtime.clone(), timing), requests)
        };
        let ((raft, requests), (proposer, lease_requests)) = (new_handle(), new_handle());
        raft.attach(runtime.mailbox(Task::Raft));
        let store = server::StoreHandle::new(runtime.mailbox(|it| Task::Store(Box::new(it))));
        let keeper = server::LeaseHandle::new(runtime.mailbox(Task::Leases));
        let lessor = server::Lessor {
            keeper: keeper.clone(),
            leases: state.machine.lease_reader(),
            renewals: Arc::default(),
            raft: raft.clone(),
        };
        let terms = server::Terms {
            extension: timing.election_timeout,
            checkpoint_interval: facts.plan.lease_checkpoints.then_some(LEASE_CHECKPOINT_INTERVAL),
        };
        let (leases, renewals) = (lessor.leases.clone(), lessor.renewals.clone());
        let new_leases = move || {
            let state = server::LeaseState::new(&leases, terms, renewals.clone(), proposer.clone());
            state.with_revokes_in_flight_max(facts.revokes_in_flight_max())
        };
        let pool = rusd_base::backpressure::WatchPool::new(usize::MAX);
        let watches = server::WatchState::new(state.machine.reader(), store.clone(), pool);
        let (handle, leases, tokens) = (raft.clone(), keeper.clone(), server::Mailbox::new(drop));
        let raft_links =
            server::RaftLinks { requests, handle, state: publishers.raft, store, leases };
        let store_links = server::StoreLinks {
            state: publishers.store,
            raft: raft.clone(),
            leases: keeper,
            tokens,
        };
        let marker = facts.kept.is_marked.then_some(LossCause::Outvoted);
        let repair = Repair::new(MemberId(facts.id), false, marker, None);
        let compaction = server::Compaction::new(COMPACT_ROWS, Duration::ZERO, now);
        let peers = state.cluster.members().iter().map(|member| member.id);
        let mut raft_state = server::RaftState::new(driver, facts.kept.lost_entry, raft_links);
        if facts.plan.tight_limits {
            raft_state.raft.set_limits(TIGHT_LIMITS);
        }
        Process {
            ports: Ports {
                conditions: Default::default(),
                lost_entry: facts.kept.lost_entry,
                peers: peers.filter(|id| *id != facts.id).collect(),
                remotes: BTreeSet::new(),
                engine,
                is_marked: facts.kept.is_marked,
                calls: Vec::new(),
                snapped: 0,
                disk: disk.clone(),
                writer: Default::default(),
                runtime: runtime.clone(),
                raft: raft.clone(),
                read_context: None,
                heartbeat_context: Default::default(),
                chance: TestRng::new(mix(facts.seed ^ mix(facts.id ^ facts.incarnation << 32))),
                bug: facts.bug,
            },
            leases: new_leases(),
            new_leases: Box::new(new_leases),
            watches,
            disks: server::ClusterDisks::new(Arc::new(publishers.disk), now),
            checkpointer: super::checkpointer::Checkpointer::new(now),
            raft: raft_state,
            store: server::StoreState::new(state, store_links, repair, compaction),
            lifecycle: publishers.lifecycle,
            handle: raft,
            connected: Default::default(),
            ticks: 0,
            restarts: 0,
            has_progress_timer: false,
            planted: None,
            is_wrong: false,
            runtime,
            lessor,
            lease_requests,
            revoking: BTreeSet::new(),
            facts,
        }
    }

    /// Starts the actors. A compaction that a crash has interrupted goes on.
    pub fn begin(&mut self) -> Result<(), String> {
        if self.facts.kept.damaged {
            self.store.replica.state.machine.mark_damaged(BackendError("it is damaged".to_owned()));
            self.check_store()?;
        }
        self.store.resume_compaction(&mut self.ports);
        self.runtime.post(Task::RaftTimer);
        self.runtime.post(Task::LeaseTimer(0));
        self.raft.start(&mut self.ports)
    }
}

/// The members after a start on a copy of the store, with other values for every flag that apply
/// reads, and another time of day. `None` if a membership change is among the entries that the
/// member never applied: that one may depend on the flags.
fn replay_with_other_flags<'a>(
    engine: &Engine,
    cluster: &Cluster,
    entries: impl Iterator<Item = &'a Entry> + Clone,
    facts: Facts,
) -> Result<Option<Members>, String> {
    let last_change = entries.clone().filter(|entry| Change::of(entry).is_some()).last();
    if last_change.is_none_or(|change| change.index > facts.kept.applied) {
        return Ok(None);
    }
    let mut chance = TestRng::new(mix(facts.seed ^ facts.incarnation));
    let options = Options {
        learners_max: [0, 2, 9][chance.below(3) as usize],
        patch: chance.below(37) as u32,
        min_ttl: chance.between(1, 9) as i64,
        quota_bytes: chance.below(100_000) as i64,
        persist_checkpoints: chance.one_in(2),
        ..Options::default()
    };
    let machine = Machine::open(Arc::new(engine.copy(None)), options).map_err(|e| e.to_string())?;
    let mut state = ReplicatedState { machine, cluster: cluster.clone() };
    for entry in entries {
        state.apply_entry(entry, Time(chance.below(1 << 60) as i64)).map_err(|e| e.to_string())?;
    }
    Ok(Some(state.cluster.members().clone()))
}

pub(super) fn open(engine: &Arc<Engine>) -> Result<Machine, String> {
    let backend = Arc::<Engine>::clone(engine);
    Machine::open(backend, Options::default()).map_err(|error| error.to_string())
}
