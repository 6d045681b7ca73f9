//! The world: members, clients, disks and the network on one thread, with time as a number. One
//! seed decides everything.

mod calls;
mod faults;
mod history;
mod lifecycle;
mod liveness;
mod lost_proposals;
mod members;
mod quorum;
mod repair;
mod self_join;
mod self_join_mistakes;
mod tasks;
mod watchers;
mod wipes;

use self::calls::Response;
use self::liveness::{LastingFault, LivenessPhase};
use self::self_join::{Host, JoinStep};
use crate::bug::Bug;
use crate::clients::{CLIENTS, Clients};
use crate::clock::Clock;
use crate::disk::{Disk, Engine, State};
use crate::invariants::{Check, Invariants};
use crate::member::{Kept, Process, THREADS, Task, Thread, found};
use crate::net::Net;
use crate::plan::Plan;
use rusd::simulation::{ToRaft, Watching};
use rusd_pb::raftpb::{ConfState, Message};
use rusd_testkit::{TestRng, mix};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// A tick of raft, in microseconds.
const TICK: u64 = 100_000;
/// The election timeout, in microseconds.
const ELECTION_TIMEOUT: u64 = 10 * TICK;
/// One in so many ticks tells a member that its leader has ended, which has not.
const FALSE_REFUSAL_EVERY: u64 = 50;
/// Time in which everything may go wrong.
const UNSAFE_PHASE: u64 = 25_000_000;
/// Time after that in which the seeds with [`Plan::calm_end`] get a leader.
const CALM_PHASE: u64 = 5_000_000;
/// Time in which everybody must have caught up once nothing goes wrong any more.
const SAFE_PHASE: u64 = 30_000_000;
/// Watchers of all keys.
const WATCHERS: u64 = 4;
/// A member whose process is started again at once is back in this time.
const QUICK_START_MAX: u64 = 2_000;

enum Event {
    /// Time for what a member's transport, DiskKeeper and StoreActor do periodically.
    Tick(u64),
    Deliver(Message),
    /// A snapshot with its state, and the sender's incarnation.
    Receive(Message, Box<State>, u64),
    /// A task is due, if the member is still in this incarnation.
    Post(u64, u64, Box<Task>),
    /// The same for the next task of a thread.
    Run(u64, u64, Thread),
    Client(u64),
    Timeout(u64),
    Fault,
    LoseProposals,
    /// The first member transfers its leadership, if it leads, to the second.
    Transfer(u64, u64),
    /// A member gets a fault that lasts until this time.
    Break(u64, LastingFault, u64),
    /// Time to call the members of the healed quorum.
    Probe,
    /// It loses power for a moment.
    Crash(u64),
    Start(u64),
    /// Its machine is no longer suspended.
    WakeUp(u64),
    /// Somebody wants a change of members.
    Operate,
    Watch(u64),
    /// A host loses its volume.
    Wipe(u64),
    /// A process starts on a host's empty volume.
    StartHost(u64),
    /// The next step of the process with this nonce on a host.
    Join(u64, u64, JoinStep),
}

#[derive(Default)]
struct Node {
    disk: Disk,
    engine: Arc<Engine>,
    process: Option<Process>,
    incarnation: u64,
    /// For each thread, its tasks, and until when it is blocked.
    threads: [(VecDeque<Task>, u64); THREADS],
    /// All of it stands still until then.
    paused_until: u64,
    slow_disk: bool,
    /// Microseconds that every save takes in addition.
    save_delay: u64,
    kept: Kept,
    /// No save succeeds until then.
    saves_fail_until: u64,
    /// No save ends until then.
    hung_until: u64,
    /// It is not started until then.
    down_until: u64,
    /// Until then its Raft gets no proposal of a peer, or of its LeaseKeeper.
    drops_proposals_until: u64,
    /// Its disk has no free space until then, beyond what its log has reserved.
    out_of_space_until: u64,
    /// Meanwhile, that reserve is used up too.
    is_exhausted: bool,
    clock: Clock,
    /// It has begun a log; until then it has to ask others who the members are.
    joined: bool,
    /// The marker of a member that `--self-join` has created.
    is_joining: bool,
    /// It was removed or wiped, and has ended for good.
    gone: bool,
    /// When one that was removed, and is still needed, asks again whether it may go.
    asks_again_at: u64,
}

impl Node {
    fn heal_disk(&mut self) {
        (self.slow_disk, self.save_delay) = (false, 0);
        (self.saves_fail_until, self.out_of_space_until) = (0, 0);
    }
}

/// How often each kind of thing has happened, and for how many ticks members were in each state.
pub type Counts = BTreeMap<&'static str, usize>;

/// What a run came to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Report {
    /// A hash of everything that happened, in order.
    pub trace: u64,
    pub counts: Counts,
    pub violation: Option<String>,
}

/// See the module.
pub struct World {
    seed: u64,
    plan: Plan,
    bug: Option<Bug>,
    chance: TestRng,
    start: Instant,
    now: u64,
    /// By time and sequence number.
    events: BTreeMap<(u64, u64), Box<Event>>,
    sequence: u64,
    nodes: BTreeMap<u64, Node>,
    /// Only in the seeds with wipes.
    hosts: BTreeMap<u64, Host>,
    net: Net,
    clients: Clients,
    checks: Invariants,
    /// By operation: the member that was called, and its response.
    calls: BTreeMap<u64, (u64, Response)>,
    /// By watcher: its member, that member's incarnation, and its stream.
    watchers: BTreeMap<u64, (u64, u64, Watching)>,
    streams: u64,
    trace: u64,
    counts: Counts,
    /// Changes of members that were asked for, and the newest id of one.
    changes: u64,
    newest_member: u64,
    /// No further log is to be rolled back.
    rolled_back: bool,
    /// Who has applied which entry in another way, and when.
    planted: Option<(u64, u64, u64)>,
    /// Alarms stay until then.
    alarms_until: u64,
    /// No further member or link gets a random fault.
    is_calm: bool,
    /// The random phase is over.
    safe: bool,
    liveness: Option<LivenessPhase>,
    /// Tells what happens.
    loud: bool,
}

/// Runs a seed to its end, or to a violation.
pub fn run(seed: u64, bug: Option<Bug>) -> Report {
    play(seed, bug, false)
}

/// The same. If `loud`, it tells what happens.
pub fn play(seed: u64, bug: Option<Bug>, loud: bool) -> Report {
    let mut world = World { loud, ..World::new(seed, bug) };
    // The handles make timeouts, which need a runtime. Nothing drives it, so none ever fires.
    let tokio = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
    let _context = tokio.enter();
    let violation = world.run().err();
    let World { trace, mut counts, checks, .. } = world;
    counts.extend([
        ("terms", checks.elections.leaders.len()),
        ("writes", checks.writes.count),
        ("reads", checks.reads.count),
        ("events", checks.watches.count),
        ("expired", checks.leases.expired),
        ("configurations", checks.members.all.len()),
        ("removed", checks.members.left.len()),
        ("permitted", checks.permissions.checked),
        ("refused", checks.permissions.refused),
    ]);
    Report { trace, counts, violation }
}

impl World {
    fn new(seed: u64, bug: Option<Bug>) -> World {
        let mut plan = Plan::of(seed);
        plan.starts_empty &= bug != Some(Bug::WithoutSelfJoin);
        let founder = |id| {
            let disk = Disk::default();
            found(&disk, plan.founders);
            (id, Node { disk, joined: true, ..Node::default() })
        };
        World {
            seed,
            plan,
            bug,
            clients: Clients::new(mix(seed), plan.users),
            chance: TestRng::new(seed),
            start: Instant::now(),
            now: 0,
            events: BTreeMap::new(),
            sequence: 0,
            nodes: (1..=plan.founders).map(founder).collect(),
            hosts: BTreeMap::new(),
            net: Net::default(),
            checks: Invariants::default(),
            calls: BTreeMap::new(),
            watchers: BTreeMap::new(),
            streams: 0,
            trace: 0,
            counts: Counts::new(),
            changes: 0,
            newest_member: plan.founders,
            rolled_back: false,
            planted: None,
            alarms_until: 0,
            is_calm: false,
            safe: false,
            liveness: None,
            loud: false,
        }
    }

    fn after(&mut self, delay: u64, event: Event) {
        self.sequence += 1;
        self.events.insert((self.now + delay, self.sequence), Box::new(event));
    }

    /// For whoever looks at one seed.
    fn say(&self, what: impl FnOnce() -> String) {
        if self.loud {
            crate::eprint(&format!("{:>9} µs: {}", self.now, what()));
        }
    }

    fn count(&mut self, what: &'static str) {
        *self.counts.entry(what).or_default() += 1;
    }

    fn note(&mut self, what: u64) {
        self.trace = mix(self.trace.rotate_left(7) ^ what);
    }

    fn run(&mut self) -> Check {
        if self.plan.wipes {
            self.create_hosts();
        }
        for id in self.ids() {
            let first = self.chance.below(if self.plan.ties { TICK / 10 } else { TICK });
            self.after(first, Event::Start(id));
            self.after(first, Event::Tick(id));
        }
        for client in 0..CLIENTS {
            self.after(1_000 + client * 777, Event::Client(client));
        }
        for watcher in 0..WATCHERS {
            self.after(2_000, Event::Watch(watcher));
        }
        self.after(500_000, Event::Fault);
        if self.plan.churn && self.has_faults() {
            self.after(600_000, Event::Operate);
        }
        if self.plan.lost_proposals && self.has_faults() {
            self.after(700_000, Event::LoseProposals);
        }
        self.until(UNSAFE_PHASE)?;
        self.is_calm = true;
        if self.plan.calm_end {
            self.heal_network_and_disks()?;
            self.keep_disks_full()?;
            self.until(self.now.max(UNSAFE_PHASE + CALM_PHASE))?;
        }
        self.safe = true;
        if !self.bug.is_some_and(Bug::plants_difference) {
            self.liveness_phase()?;
        }
        self.heal()?;
        self.until(self.now + SAFE_PHASE)?;
        if self.plan.wipes && self.is_quorum_lost() {
            self.count("quorum lost");
            return Ok(());
        }
        self.check_hosts()?;
        self.end()
    }

    fn until(&mut self, end: u64) -> Check {
        while let Some(next) = self.events.first_entry().filter(|next| next.key().0 <= end) {
            let ((at, number), event) = next.remove_entry();
            self.now = at;
            self.note(at ^ number << 40);
            self.happen(*event)?;
        }
        self.now = end;
        Ok(())
    }

    fn happen(&mut self, event: Event) -> Check {
        match event {
            Event::Tick(id) if self.nodes[&id].gone => {}
            Event::Tick(id) => self.tick(id)?,
            Event::Deliver(message) => self.deliver(message),
            Event::Receive(message, state, sender) => self.receive(message, *state, sender),
            Event::Post(id, life, _) | Event::Run(id, life, _) if !self.is_in(id, life) => {}
            Event::Post(id, _, task) => self.post(id, *task),
            Event::Run(id, _, thread) => self.run_next(id, thread)?,
            Event::Client(client) => self.client(client)?,
            Event::Timeout(op) => self.finish(op, None),
            Event::Fault => self.fault()?,
            Event::Transfer(from, to) => self.transfer(from, to)?,
            Event::LoseProposals => self.lose_proposals()?,
            Event::Break(id, fault, end) => self.begin_lasting_fault(id, fault, end),
            Event::Probe => self.probe_quorum()?,
            Event::Crash(id) => self.crash_for(id, QUICK_START_MAX),
            Event::Start(id) => self.start(id)?,
            Event::WakeUp(id) => self.renew_at_wake_up(id)?,
            Event::Operate => self.operate()?,
            Event::Watch(watcher) => self.watch(watcher)?,
            Event::Wipe(host) => self.wipe(host),
            Event::StartHost(host) => self.start_host(host),
            Event::Join(host, nonce, step) => self.join_step(host, nonce, step)?,
        }
        Ok(())
    }

    fn tick(&mut self, id: u64) -> Check {
        let late = self.chance.below(2_000);
        self.after(TICK + late, Event::Tick(id));
        self.dial(id);
        let Some(process) = self.process(id).filter(|_| self.is_awake(id)) else { return Ok(()) };
        let leader = process.status().leader;
        if self.refuses(leader.0, id) {
            self.post(id, Task::Raft(ToRaft::Refused(leader)));
        }
        self.disarm_alarms(id)?;
        self.check_disk(id)?;
        self.read_index_at_learner(id)?;
        if self.plan.snapshots {
            self.with(id, Process::run_checkpointer)?;
        }
        self.finish_join(id)?;
        self.check_store(id)
    }

    /// Whether a member finds nobody listening where another should be. Now and then it errs,
    /// which is a fault of the link, and so not between the members of a healed quorum.
    fn refuses(&self, other: u64, id: u64) -> bool {
        let is_down = self.nodes.get(&other).is_some_and(|node| node.process.is_none());
        let is_healed = self.liveness.as_ref().is_some_and(|it| it.has_healed_link(id, other));
        is_down || (!is_healed && (self.now / TICK + id).is_multiple_of(FALSE_REFUSAL_EVERY))
    }

    fn process(&self, id: u64) -> Option<&Process> {
        self.nodes.get(&id)?.process.as_ref()
    }

    fn ids(&self) -> Vec<u64> {
        self.nodes.keys().copied().collect()
    }

    /// Whether random faults occur now: not at the end, nor beside a planted difference.
    fn has_faults(&self) -> bool {
        !self.is_calm && !self.bug.is_some_and(Bug::plants_difference)
    }

    fn node(&mut self, id: u64) -> &mut Node {
        self.nodes.get_mut(&id).expect("an ID of ours")
    }

    /// Whether a member runs, and has not been restarted since.
    fn is_in(&self, id: u64, incarnation: u64) -> bool {
        self.process(id).is_some() && self.nodes[&id].incarnation == incarnation
    }

    /// Whether a member runs, and is not paused.
    fn is_awake(&self, id: u64) -> bool {
        self.process(id).is_some() && self.nodes[&id].paused_until <= self.now
    }

    /// What a member's monotonic clock shows, and for how long its machine has been suspended.
    fn clocks(&self, id: u64) -> (Instant, Duration) {
        let clock = &self.nodes[&id].clock;
        let suspended = Duration::from_micros(clock.suspended(self.now));
        (self.start + Duration::from_micros(clock.at(self.now)), suspended)
    }

    /// Whether clients call a member. In the end they avoid one that was removed without knowing.
    fn serves(&self, id: u64) -> bool {
        self.process(id).is_some_and(Process::serves)
            && (!self.safe || self.checks.members.is_one(id))
    }

    /// The members that would take a call now.
    fn serving(&self) -> Vec<u64> {
        self.nodes.keys().copied().filter(|id| self.serves(*id) && self.is_awake(*id)).collect()
    }

    fn any_of(&mut self, ids: &[u64]) -> Option<u64> {
        (!ids.is_empty()).then(|| ids[self.chance.below(ids.len() as u64) as usize])
    }

    /// Everybody has caught up, and nothing is missing.
    fn end(&mut self) -> Check {
        let newest = self.checks.log.newest_before(u64::MAX).0;
        let ConfState { voters, learners, .. } = self.checks.members.newest().1;
        let members: BTreeSet<u64> = voters.into_iter().chain(learners).collect();
        self.checks.leases.end()?;
        let mut hashes = BTreeSet::new();
        for (id, node) in &mut self.nodes {
            if !members.contains(id) {
                // One whose members have all gone is told by nobody.
                let mut peers = node.process.iter().flat_map(|process| &process.ports.peers);
                ensure!(!peers.any(|it| members.contains(it)), "liveness: {id} goes on removed");
                continue;
            }
            let process = node.process.as_mut().ok_or_else(|| format!("liveness: {id} is down"))?;
            let (applied, status) = (process.applied(), process.status());
            ensure!(applied == newest, "liveness: {id} has {applied} of {newest}; {status:?}");
            let others = process.members().iter().map(|it| it.id).filter(|other| other != id);
            ensure!(process.ports.peers == others.collect(), "liveness: {id} dials others");
            ensure!(process.has_store(), "liveness: {id} has no store");
            ensure!(process.lessor.leases.granted().is_empty(), "leases: {id} still has some");
            hashes.insert(process.hash());
        }
        let is_repaired = self.planted.is_none() || self.counts.contains_key("installed");
        ensure!(is_repaired, "agreement: the store that is wrong was not replaced");
        ensure!(hashes.len() <= 1, "machine: rows differ in the end");
        ensure!(self.clients.answered_at_rest, "liveness: nobody was answered after the faults");
        self.checks.watches.end(WATCHERS)
    }
}
