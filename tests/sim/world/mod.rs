//! The world: members, clients, disks and the network on one thread, with time as a number. One
//! seed decides everything.

mod calls;
mod deeds;
mod faults;
mod healing;
mod history;
mod lifecycle;
mod members;
mod watchers;

use crate::bug::Bug;
use crate::clients::{CLIENTS, Clients};
use crate::clock::Clock;
use crate::disk::{Disk, Engine, State};
use crate::invariants::{Check, Invariants};
use crate::member::{Deed, Env, Life, found};
use crate::net::Net;
use crate::plan::Plan;
use rusd_mvcc::watch::StreamId;
use rusd_pb::raftpb::{ConfState, Message};
use rusd_raft::node::Acknowledged;
use rusd_testkit::{TestRng, mix};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// A tick of raft, in microseconds.
const TICK: u64 = 100_000;
/// One in so many ticks tells a member that its leader has ended, which has not.
const FALSE_REFUSAL_EVERY: u64 = 50;
/// Time in which everything may go wrong.
const UNSAFE_PHASE: u64 = 25_000_000;
/// Time in which everybody must have caught up once nothing goes wrong any more.
const SAFE_PHASE: u64 = 30_000_000;
/// Watchers of all keys.
const WATCHERS: u64 = 4;
/// A member whose process is started again at once is back in this time.
const QUICK_START_MAX: u64 = 2_000;
/// What an ordinary save takes at most.
const SAVE_MAX: u64 = 3_000;
/// What one takes at most on a bad day.
const SAVE_MAX_SLOW: u64 = 900_000;
/// What one takes at most that hangs.
const SAVE_MAX_STALLED: u64 = 4_000_000;
enum Event {
    Tick(u64),
    Deliver(Message),
    /// A snapshot with its state, and the sender's life.
    Receive(Message, Box<State>, u64),
    /// A deed of a member's life, if it still lives it.
    Do(u64, u64, Deed),
    Client(u64),
    Timeout(u64),
    Fault,
    /// It loses power for a moment.
    Crash(u64),
    Start(u64),
    /// A removed member ends, if it still lives this life.
    Leave(u64, u64),
    /// Somebody wants a change of members.
    Operate,
    Watch(u64),
}

#[derive(Default)]
struct Node {
    disk: Disk,
    engine: Arc<Engine>,
    life: Option<Life>,
    incarnation: u64,
    /// Raft's part of it waits for the disk until then.
    busy_until: u64,
    /// Its store is behind until then.
    behind_until: u64,
    /// All of it stands still until then.
    paused_until: u64,
    next_save_fails: bool,
    /// On their way to the store, which takes them in order, and from there back to raft.
    to_store: VecDeque<Deed>,
    to_raft: VecDeque<Deed>,
    /// On their way from the thread that writes the log to raft.
    from_disk: VecDeque<Deed>,
    slow_disk: bool,
    /// Its store cannot be read.
    damaged: bool,
    /// What its store had applied at the end of its last life; 0 if it had none.
    applied_before: u64,
    /// No save succeeds until then.
    disk_full_until: u64,
    /// Its disk has no free space until then, beyond what its log has reserved.
    out_of_space_until: u64,
    /// The marker of a log that has lost entries.
    lost_entry: Option<Acknowledged>,
    clock: Clock,
    /// It has begun a log; until then it has to ask others who the members are.
    joined: bool,
    /// It was removed, and has ended for good.
    gone: bool,
    /// When one that was removed, and is still needed, asks again whether it may go.
    asks_again_at: u64,
}

impl Node {
    /// What the event says: for a mailbox only that its next message is due, so that none overtakes
    /// another.
    fn post(&mut self, deed: Deed) -> Deed {
        match deed {
            Deed::Tell(_) => {
                self.to_store.push_back(deed);
                Deed::NextToStore
            }
            Deed::Changed(_) => {
                self.to_raft.push_back(deed);
                Deed::NextToRaft
            }
            Deed::Secured(_) | Deed::Saved(_) => {
                self.from_disk.push_back(deed);
                Deed::NextFromDisk
            }
            other => other,
        }
    }

    fn take(&mut self, deed: Deed) -> Deed {
        match deed {
            Deed::NextToStore => self.to_store.pop_front().expect("one for each event"),
            Deed::NextToRaft => self.to_raft.pop_front().expect("one for each event"),
            Deed::NextFromDisk => self.from_disk.pop_front().expect("one for each event"),
            other => other,
        }
    }
}

/// What a run came to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Report {
    /// Over everything that happened, in order.
    pub trace: u64,
    pub steps: u64,
    pub entries: u64,
    pub terms: usize,
    pub writes: usize,
    pub reads: usize,
    pub events: usize,
    pub expired: usize,
    pub crashes: u64,
    pub installed: u64,
    /// Stores that were exchanged, and starts that were refused for a log that was cut.
    pub damage: (u64, u64),
    /// Configurations that there were, and members that have applied their own removal.
    pub members: (usize, usize),
    /// What was done, and refused, while authentication was on.
    pub permissions: (usize, usize),
    /// The states of the lifecycle that members were in.
    pub states: BTreeSet<&'static str>,
    /// What was violated, if anything.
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
    queue: BinaryHeap<Reverse<(u64, u64)>>,
    events: BTreeMap<u64, Event>,
    sequence: u64,
    nodes: BTreeMap<u64, Node>,
    net: Net,
    clients: Clients,
    checks: Invariants,
    /// By watcher: where it is attached.
    watchers: BTreeMap<u64, (u64, u64, StreamId)>,
    streams: u64,
    trace: u64,
    steps: u64,
    crashes: u64,
    installed: u64,
    /// Changes of members that were asked for, and the newest id of one.
    changes: u64,
    newest_member: u64,
    exchanged: u64,
    cut_logs: u64,
    states: BTreeSet<&'static str>,
    /// No further log is to be rolled back.
    rolled_back: bool,
    /// Who has applied which entry in another way, and when.
    planted: Option<(u64, u64, u64)>,
    safe: bool,
    /// Tells what happens.
    loud: bool,
}

/// Runs a seed to its end, or to a violation.
pub fn run(seed: u64, bug: Option<Bug>) -> Report {
    play(World::new(seed, bug))
}

/// The same, and tells what happens.
pub fn narrate(seed: u64, bug: Option<Bug>) -> Report {
    play(World { loud: true, ..World::new(seed, bug) })
}

fn play(mut world: World) -> Report {
    let violation = world.run().err();
    Report {
        trace: world.trace,
        steps: world.steps,
        entries: world.checks.log.newest().0,
        terms: world.checks.elections.count(),
        writes: world.checks.writes.count(),
        reads: world.checks.reads.count,
        events: world.checks.watches.count,
        expired: world.checks.leases.expired,
        crashes: world.crashes,
        installed: world.installed,
        damage: (world.exchanged, world.cut_logs),
        members: world.checks.members.count(),
        permissions: world.checks.permissions.count(),
        states: world.states,
        violation,
    }
}

impl World {
    fn new(seed: u64, bug: Option<Bug>) -> World {
        let plan = Plan::of(seed);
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
            queue: BinaryHeap::new(),
            events: BTreeMap::new(),
            sequence: 0,
            nodes: (1..=plan.founders).map(founder).collect(),
            net: Net::default(),
            checks: Invariants::default(),
            watchers: BTreeMap::new(),
            streams: 0,
            trace: 0,
            steps: 0,
            crashes: 0,
            installed: 0,
            changes: 0,
            newest_member: plan.founders,
            exchanged: 0,
            cut_logs: 0,
            states: BTreeSet::new(),
            rolled_back: false,
            planted: None,
            safe: false,
            loud: false,
        }
    }

    fn after(&mut self, delay: u64, event: Event) {
        self.sequence += 1;
        self.queue.push(Reverse((self.now + delay, self.sequence)));
        self.events.insert(self.sequence, event);
    }

    /// For whoever looks at one seed.
    fn say(&self, what: impl FnOnce() -> String) {
        if self.loud {
            crate::eprint(&format!("{:>9} µs: {}", self.now, what()));
        }
    }

    fn note(&mut self, what: u64) {
        self.trace = mix(self.trace.rotate_left(7) ^ what);
    }

    fn run(&mut self) -> Check {
        let ids: Vec<u64> = self.nodes.keys().copied().collect();
        for id in ids {
            self.start(id)?;
            let first = self.chance.below(if self.plan.ties { TICK / 10 } else { TICK });
            self.after(first, Event::Tick(id));
        }
        for client in 0..CLIENTS {
            self.after(1_000 + client * 777, Event::Client(client));
        }
        for watcher in 0..WATCHERS {
            self.after(2_000, Event::Watch(watcher));
        }
        self.after(500_000, Event::Fault);
        if self.plan.churn && !self.is_calm() {
            self.after(600_000, Event::Operate);
        }
        self.until(UNSAFE_PHASE)?;
        self.heal()?;
        self.until(UNSAFE_PHASE + SAFE_PHASE)?;
        self.end()
    }

    fn until(&mut self, end: u64) -> Check {
        while let Some(Reverse((at, number))) = self.queue.pop() {
            let event = self.events.remove(&number).expect("every number has its event");
            if at > end {
                self.queue.push(Reverse((at, number)));
                self.events.insert(number, event);
                break;
            }
            self.now = at;
            self.steps += 1;
            self.note(at ^ number << 40);
            self.happen(event)?;
        }
        self.now = end;
        Ok(())
    }

    fn happen(&mut self, event: Event) -> Check {
        match event {
            Event::Tick(id) if self.nodes[&id].gone => Ok(()),
            Event::Tick(id) => {
                let late = self.chance.below(2_000);
                self.after(TICK + late, Event::Tick(id));
                self.dial(id);
                self.look_after_store(id)?;
                if self.nodes[&id].paused_until <= self.now {
                    self.with(id, |life, env| {
                        life.revoke_expired(env);
                        Ok(())
                    })?;
                }
                if self.is_free(id) {
                    self.follow_lifecycle(id);
                    let leader = self.life(id).map_or(0, |life| life.standing().leader.0);
                    let refuses = self.refuses(leader, id);
                    self.with(id, |life, env| {
                        if refuses {
                            life.refused_by(leader);
                        }
                        life.tick(env)
                    })?;
                }
                Ok(())
            }
            Event::Deliver(message) => {
                let to = message.to;
                if let Some(wait) = self.wait_of(to).filter(|wait| *wait > 0) {
                    self.after(wait, Event::Deliver(message));
                    return Ok(());
                }
                self.note(u64::from(message.msg_type as u32) ^ message.index << 8);
                if self.is_removed(message.from, to) {
                    return Ok(());
                }
                if !self.safe && !self.is_calm() {
                    self.disturb_catching_up(&message);
                }
                self.with(to, |life, env| life.step(message, env))
            }
            Event::Receive(message, state, sender) => self.receive(message, state, sender),
            Event::Do(id, incarnation, deed) => self.deed(id, incarnation, deed),
            Event::Client(client) => self.client(client),
            Event::Timeout(op) => {
                self.finish(op, None);
                Ok(())
            }
            Event::Fault => self.fault(),
            Event::Crash(id) => {
                self.crash_for(id, QUICK_START_MAX);
                Ok(())
            }
            Event::Start(id) => self.start(id),
            Event::Leave(id, incarnation) => {
                self.leave(id, incarnation);
                Ok(())
            }
            Event::Operate => self.operate(),
            Event::Watch(watcher) => {
                self.attach(watcher);
                Ok(())
            }
        }
    }

    /// Whether a member finds nobody listening where another should be. Now and then it errs.
    fn refuses(&self, other: u64, id: u64) -> bool {
        let is_down = self.nodes.get(&other).is_some_and(|node| node.life.is_none());
        is_down || (self.now / TICK + id).is_multiple_of(FALSE_REFUSAL_EVERY)
    }

    /// Whether a member lives and has nothing else to do.
    fn is_free(&self, id: u64) -> bool {
        self.wait_of(id) == Some(0)
    }

    /// How long a member that lives is still busy.
    fn wait_of(&self, id: u64) -> Option<u64> {
        let node = self.nodes.get(&id).filter(|node| node.life.is_some())?;
        Some(node.busy_until.max(node.paused_until).saturating_sub(self.now))
    }

    /// Has a member do something, and sees to what comes of it.
    fn with(&mut self, id: u64, work: impl FnOnce(&mut Life, &mut Env<'_>) -> Check) -> Check {
        self.with_result(id, work).map(|_| ())
    }

    fn with_result<T: Default>(
        &mut self,
        id: u64,
        work: impl FnOnce(&mut Life, &mut Env<'_>) -> Result<T, String>,
    ) -> Result<T, String> {
        let Some(node) = self.nodes.get_mut(&id) else { return Ok(T::default()) };
        let Some(life) = node.life.as_mut() else { return Ok(T::default()) };
        let longest = match self.chance.below(20) {
            0 if node.slow_disk => SAVE_MAX_STALLED,
            1..=6 if node.slow_disk => SAVE_MAX_SLOW,
            _ => SAVE_MAX,
        };
        let save_takes = self.chance.between(50, longest);
        let full = self.now < node.disk_full_until;
        let mut env = Env {
            now: self.start + Duration::from_micros(node.clock.at(self.now)),
            micros: self.now,
            chance: &mut self.chance,
            bug: self.bug,
            save_takes,
            save_fails: full || std::mem::take(&mut node.next_save_fails),
            took: 0,
            deeds: Vec::new(),
        };
        let done = work(life, &mut env);
        let (took, deeds) = (env.took, env.deeds);
        node.busy_until = node.busy_until.max(self.now + took);
        let incarnation = node.incarnation;
        for (delay, deed) in deeds {
            // What has to do with the store comes a little later: it is another thread.
            let more = match deed {
                Deed::Send(_) | Deed::Leads { .. } | Deed::SendState(..) => 0,
                _ => self.chance.between(20, 2_000),
            };
            let node = self.nodes.get_mut(&id).expect("it has just worked");
            let deed = node.post(deed);
            self.after(delay + more, Event::Do(id, incarnation, deed));
        }
        match done {
            Ok(value) => Ok(value),
            Err(error) if error == SAVE_FAILED => {
                self.crash(id);
                Ok(T::default())
            }
            Err(error) if self.plan.lifecycle && error.contains(lifecycle::LOG_BEHIND) => {
                self.exit_behind(id).map(|()| T::default())
            }
            Err(error) => Err(error),
        }
    }

    fn life(&self, id: u64) -> Option<&Life> {
        self.nodes.get(&id)?.life.as_ref()
    }

    /// Members that clients can talk to.
    fn serving(&self) -> Vec<u64> {
        let lives = self.nodes.iter().filter_map(|(id, node)| Some((*id, node.life.as_ref()?)));
        // In the end nobody goes to one that was removed and has not been told.
        let known = |id: u64| !self.safe || self.checks.members.is_one(id);
        lives.filter(|(id, life)| life.serves() && known(*id)).map(|(id, _)| id).collect()
    }

    /// The same, if their raft does not wait for its disk.
    fn free_to_serve(&self) -> Vec<u64> {
        self.serving().into_iter().filter(|id| self.is_free(*id)).collect()
    }

    /// Everybody has caught up, and nothing is missing.
    fn end(&mut self) -> Check {
        let newest = self.checks.log.newest().0;
        let ConfState { voters, learners, .. } = self.checks.members.newest().1;
        let members: BTreeSet<u64> = voters.into_iter().chain(learners).collect();
        let mut hashes = BTreeSet::new();
        for (id, node) in &mut self.nodes {
            if !members.contains(id) {
                // One whose members have all gone is told by nobody.
                let told = |peer: &u64| members.contains(peer);
                if node.life.as_ref().is_some_and(|life| life.peers().iter().any(told)) {
                    return Err(format!("liveness: {id} was removed and goes on"));
                }
                continue;
            }
            let life = node.life.as_mut().ok_or_else(|| format!("liveness: {id} is down"))?;
            if life.applied != newest {
                return Err(format!(
                    "liveness: {id} has applied {}, the log has {newest}; {:?}",
                    life.applied,
                    life.standing()
                ));
            }
            if !life.has_store() {
                return Err(format!("liveness: {id} has no store"));
            }
            hashes.insert(life.hash());
            if life.leases() != self.checks.leases.there() {
                return Err(format!("leases: {id} has others than the log says"));
            }
        }
        if self.planted.is_some() && self.exchanged + self.installed == 0 {
            return Err("agreement: the store that is wrong was not exchanged".to_owned());
        }
        if hashes.len() > 1 {
            return Err("machine: rows differ in the end".to_owned());
        }
        if !self.clients.answered_at_rest {
            return Err("liveness: nobody was answered after the faults".to_owned());
        }
        self.checks.writes.end(newest)?;
        self.checks.watches.end(WATCHERS)
    }
}

/// What a save says that a fault makes fail.
pub const SAVE_FAILED: &str = "the disk does not take it";
