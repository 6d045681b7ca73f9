//! A running member: the server's own actor states, connected by their own handles. Only the
//! runtime (`tasks.rs`) and the I/O (`ports.rs`, `store.rs`, `repair.rs`) are simulated.

mod access;
mod checkpointer;
mod follower_reads;
mod leases;
mod log_writer;
mod ports;
mod repair;
mod start;
mod store;
mod tasks;

pub use self::ports::{Conditions, Ports, SAVE_FAILED};
pub use self::start::{Facts, Kept, found};
pub use self::store::{Applied, HASHED, News, PeerCall};
pub use self::tasks::{THREADS, Task, Thread};

use self::tasks::Runtime;
use crate::bug::Bug;
use crate::disk::{Disk, State};
use rusd::simulation::{self as server, RaftIo as _, ToRaft, WalSynced};
use rusd_base::backpressure::{StreamBuffer, WatchPool};
use rusd_base::clock::Clock as _;
use rusd_base::ids::MemberId;
use rusd_cluster::lifecycle::State::Starting;
use rusd_cluster::members::{Members, publish_request};
use rusd_cluster::space::{DiskState, QuorumReport};
use rusd_mvcc::watch::StreamId;
use rusd_pb::raftpb::{HardState, MessageType};
use rusd_raft::{driver::NodeStatus, effect::WalWrite};
use rusd_testkit::mix;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Instant;

/// etcd's default: ten ticks of 100 ms without a leader before an election.
const ELECTION_TICKS: usize = 10;
/// How late a timer fires at most, in microseconds.
const TIMER_LATE_MAX: u64 = 2_000;
/// Ticks after which a member that the cluster does not know by name publishes it again.
const PUBLISH_TICKS: u64 = 7;
/// The bounds of the feed and of a watch stream: small, so that both overflow.
const FEED_BYTES_MAX: usize = 2_048;
const STREAM_RESPONSES_MAX: usize = 4;

/// See the module.
pub struct Process {
    pub runtime: Arc<Runtime>,
    pub ports: Ports,
    pub handle: server::RaftHandle,
    pub lessor: server::Lessor,
    pub raft: server::RaftState<Disk>,
    pub store: server::StoreState<State>,
    leases: server::LeaseState,
    /// As the supervisor does after a panic.
    new_leases: Box<dyn Fn() -> server::LeaseState>,
    /// The queue that LeaseKeeper has in place of Raft's, so that its proposals can be lost.
    lease_requests: server::RequestReceiver,
    /// With [`Bug::LostRevokesStayInFlight`], each revoke that was proposed: its term and lease.
    revoking: BTreeSet<(u64, i64)>,
    watches: server::WatchState,
    disks: server::ClusterDisks,
    checkpointer: checkpointer::Checkpointer,
    /// Since when each reachable peer has been so.
    connected: BTreeMap<u64, Instant>,
    pub lifecycle: server::Publisher<server::PublishedLifecycle>,
    facts: Facts,
    ticks: u64,
    restarts: u64,
    has_progress_timer: bool,
    /// The entry that it has applied in another way than it should, and whether it still shows.
    pub planted: Option<u64>,
    is_wrong: bool,
}

impl Process {
    /// Runs a task that has a [`Task::thread`]. After an error the member exits.
    pub fn run(&mut self, mut task: Task) -> Result<News, String> {
        let (mut news, bug) = (News::default(), self.facts.bug);
        let thread = task.thread();
        if thread == Some(Thread::Raft) {
            self.seed_election_timeout();
        }
        if let Task::Raft(ToRaft::Step { message, .. }) = &mut task {
            if !self.plant_read_bugs(message) {
                return Ok(news);
            }
            let is_request = message.get_msg_type() == MessageType::MsgReadIndex;
            ensure!(!is_request || message.term == 0, "peers refuse a read request with a term");
        }
        let (raft, ports, mut wants_flush) = (&mut self.raft, &mut self.ports, false);
        match task {
            Task::Raft(ToRaft::Changed(changes)) if bug == Some(Bug::MembersNotSecured) => {
                ports.after_sync(WalSynced::Changes(changes));
            }
            Task::Leases(server::ToLeaseKeeper::Restored)
                if bug == Some(Bug::LeasesNotRestored) => {}
            Task::Feed(server::Fed::Skipped(_)) if bug == Some(Bug::SkipNotReported) => {}

            Task::Raft(message) => {
                if let ToRaft::Step { message, .. } = &message {
                    // The transport responds to whoever dials.
                    ports.remotes.extend(Some(message.from).filter(|id| !ports.peers.contains(id)));
                }
                if let (ToRaft::Flush, Some(Bug::CommitBeforeEntries)) = (&message, bug) {
                    let commit = raft.raft.driver.status().committed;
                    let state = HardState { commit, ..ports.disk.read().hard_state };
                    ports.append(WalWrite { hard_state: Some(state), ..WalWrite::default() })?;
                }
                wants_flush = raft.handle(message, ports)?;
            }
            Task::Synced(event) => wants_flush = raft.synced(event, ports)?,
            Task::RaftTimer => self.on_raft_timer()?,
            Task::Store(message) => match *message {
                server::ToStore::Work(work) => self.apply(work, &mut news)?,
                server::ToStore::Watch { epoch, hub } => self.store.set_feed(epoch, hub),
                _ => unreachable!("no simulated actor sends this"),
            },
            Task::SnapshotOpened(index) => self.install_snapshot(index, &mut news)?,
            Task::StoreOpened(copy, catch_up) => self.install_copy(*copy, &catch_up, &mut news)?,
            Task::StoreEvent(event) => _ = self.handle_store(event)?,
            Task::Leases(message) => self.leases.receive(message),
            Task::LeaseTimer(restarts) if restarts == self.restarts => self.on_lease_timer(),
            Task::LeaseTimer(_) => {}
            Task::Watch(request) => self.watches.request(request, false, self.runtime.now()),
            Task::WatchEagerly(request) => self.watches.request(request, true, self.runtime.now()),
            Task::ProgressTimer => self.has_progress_timer = false,
            Task::Feed(fed) => self.watches.feed(fed),
            Task::HistoryScanned(outcome) => self.watches.finish_scan(Some(outcome)),
            Task::DiskNotice(peer, is_full) => {
                self.disks.notified(MemberId(peer), is_full, self.runtime.now());
                self.publish_disks();
            }
            Task::NoticeResponse(peer, report) => {
                let is_ignored = self.facts.bug == Some(Bug::LackOfQuorumIgnored);
                let report = if is_ignored { QuorumReport::Unknown } else { report };
                self.disks.responded(MemberId(peer), report, self.runtime.now());
                self.publish_disks();
            }
            Task::Send(_) | Task::SendSnapshot(..) | Task::Exit => {
                unreachable!("no simulated thread gets this")
            }
        }
        if wants_flush {
            self.handle.send(ToRaft::Flush);
        }
        if thread == Some(Thread::LeaseKeeper) && bug != Some(Bug::RevokesByAnyone) {
            self.pass_on_lease_proposals();
        }
        if thread == Some(Thread::WatchHub) {
            self.follow_up_watches();
        }
        Ok(news)
    }

    /// The raft crate draws its election timeouts itself; here they follow from the seed.
    fn seed_election_timeout(&mut self) {
        let (term, Facts { id, seed, plan, .. }) = (self.status().term, self.facts);
        let own = if plan.ties && term % 2 == 1 { 0 } else { mix(id) ^ (self.ticks / 16) };
        let drawn = mix(seed ^ own ^ mix(term << 20)) % ELECTION_TICKS as u64;
        self.raft.raft.driver.set_election_timeout(ELECTION_TICKS + drawn as usize);
    }

    fn on_raft_timer(&mut self) -> Result<(), String> {
        self.raft.on_timer(&mut self.ports)?;
        let late = self.ports.chance.below(TIMER_LATE_MAX);
        self.runtime.post_after(self.raft.until_tick().as_micros() as u64 + late, Task::RaftTimer);
        self.ticks += 1;
        match self.members().get(MemberId(self.facts.id)) {
            Some(own) if own.is_started() => self.lifecycle.report_started(),
            Some(own) if self.ticks % PUBLISH_TICKS == 1 => {
                let id = MemberId(self.facts.id);
                self.handle.submit_v2(publish_request(id, &own.peer_urls[0], &[]));
            }
            _ => {}
        }
        Ok(())
    }

    fn follow_up_watches(&mut self) {
        let new_feed = || server::feed(self.runtime.mailbox(Task::Feed), FEED_BYTES_MAX);
        if let Some(scan) = self.watches.follow_up(new_feed) {
            let outcome = scan.read(&self.watches.reader).expect("rows in memory can be read");
            self.runtime.post(Task::HistoryScanned(outcome));
        }
        let now = self.runtime.now();
        if let Some(due) = self.watches.notify_progress(|| now)
            && !std::mem::replace(&mut self.has_progress_timer, true)
        {
            self.runtime.post_after((due - now).as_micros() as u64, Task::ProgressTimer);
        }
    }

    pub fn open_watch_stream(&self, id: StreamId) -> server::Watching {
        let [hub, eager] = [Task::Watch, Task::WatchEagerly].map(|task| {
            let mailbox = self.runtime.mailbox(task);
            Arc::new(move |request| mailbox.send(request))
        });
        let buffer = StreamBuffer::new(STREAM_RESPONSES_MAX, WatchPool::new(usize::MAX));
        server::watch_stream(id, hub, eager, buffer)
    }

    /// As if LeaseKeeper and WatchHub had panicked.
    pub fn restart_derived_actors(&mut self) -> Result<(), String> {
        let panicked = std::mem::replace(&mut self.leases, (self.new_leases)());
        if self.facts.bug != Some(Bug::RevokesForgotten) {
            self.leases.inherit(&panicked);
        }
        self.restarts += 1;
        self.runtime.post(Task::LeaseTimer(self.restarts));
        self.watches.recover();
        self.follow_up_watches();
        Ok(())
    }

    /// DiskKeeper's periodic check. Returns whether peers are to be notified.
    pub fn check_disk(&mut self, own: DiskState, reachable: &[u64]) -> bool {
        let now = self.runtime.now();
        let since = |id: &u64| (*id, self.connected.get(id).copied().unwrap_or(now));
        self.connected = reachable.iter().map(since).collect();
        let is_repeat = own != DiskState::HasSpace && self.state().is_disk_full();
        let is_due = self.disks.measured(own, now);
        self.publish_disks();
        is_due && !(is_repeat && self.facts.bug == Some(Bug::FullNoticeSentOnce))
    }

    fn publish_disks(&mut self) {
        self.disks.publish(self.runtime.now(), |peer| self.connected.get(&peer.0).copied());
    }

    pub fn state(&self) -> &server::NodeState {
        self.handle.state()
    }

    /// Raft's own view, which may be ahead of the published one.
    pub fn status(&self) -> NodeStatus {
        self.raft.raft.driver.status()
    }

    pub fn applied(&self) -> u64 {
        self.state().store.applied_index()
    }

    pub fn members(&self) -> &Members {
        self.store.replica.state.cluster.members()
    }

    /// Whether clients may call it: its name is published, it has no fault, and it votes.
    pub fn serves(&self) -> bool {
        let state = self.state();
        let is_up = !state.lifecycle.get().is(Starting) && state.require_active().is_ok();
        is_up && self.may_be_read() && !self.status().is_learner
    }
}
