//! The members' threads, which run their tasks, and the messages between members.

use super::lifecycle::LOG_BEHIND;
use super::{Event, Node, World};
use crate::bug::Bug;
use crate::disk::State;
use crate::invariants::Check;
use crate::member::{Conditions, Process, SAVE_FAILED, Task, Thread};
use rusd::simulation::{ToRaft, WalSynced};
use rusd_base::ids::MemberId;
use rusd_cluster::members::PeerChange;
use rusd_pb::raftpb::{Message, MessageType};
use tokio::sync::oneshot;

/// What a save takes at most, in microseconds: usually, on a slow disk, and when it hangs.
const SAVE_MAX: u64 = 3_000;
const SAVE_MAX_SLOW: u64 = 900_000;
const SAVE_MAX_STALLED: u64 = 4_000_000;
/// How long a task waits for its thread at most: Raft's, and the others.
const RAFT_WAKE_MAX: u64 = 100;
const WAKE_MAX: u64 = 2_000;
/// How late Raft flushes at most in the seeds where messages gather.
const FLUSH_LATE_MAX: u64 = 20_000;
/// One in so many requests for a vote is the last that others hear of a candidate.
const CANDIDATES_PER_CUT: u64 = 8;
/// Of so many members that come to lead one loses power at once.
const LEADERS_PER_CRASH: u64 = 8;
/// Of so many votes one is followed by a crash.
const VOTES_PER_CRASH: u64 = 4;
/// The same for messages that bring a member entries that are committed already.
const CATCHUPS_PER_CRASH: u64 = 8;
/// How often a disturbed read index arrives, on average.
const READ_INDEX_COPIES: u64 = 8;
/// In the seeds that have it, one in so many requests for a read index splits the network.
const READS_PER_SPLIT: u64 = 20;

/// The task that gives Raft a peer's message. A rejection is as good as a lost message.
pub(super) fn step(message: Message) -> Task {
    Task::Raft(ToRaft::Step { message, done: oneshot::channel().0 })
}

impl World {
    /// Queues a task of a running member for its thread, or carries out one that leaves it.
    pub(super) fn post(&mut self, id: u64, task: Task) {
        let incarnation = self.nodes[&id].incarnation;
        match (task.thread(), task) {
            (Some(thread), task) => {
                self.node(id).threads[thread as usize].0.push_back(task);
                let longest = if thread == Thread::Raft { RAFT_WAKE_MAX } else { WAKE_MAX };
                let delay = self.chance.between(20, longest);
                self.after(delay, Event::Run(id, incarnation, thread));
            }
            (None, Task::Send(mut message)) => {
                if !self.plant_hung_write_bugs(&mut message) {
                    return;
                }
                if self.has_faults() {
                    self.disturb_election(&message);
                }
                for delay in self.net.arrivals(id, message.to, &mut self.chance) {
                    self.after(delay, Event::Deliver(message.clone()));
                }
            }
            (None, Task::SendSnapshot(message, state)) => {
                match self.net.arrivals(id, message.to, &mut self.chance).first() {
                    Some(it) => self.after(it * 3, Event::Receive(message, state, incarnation)),
                    None => self.report_snapshot(&message, incarnation, false),
                }
            }
            (None, _) => self.leave(id),
        }
    }

    pub(super) fn post_after(&mut self, delay: u64, id: u64, task: Task) {
        let Some(node) = self.nodes.get(&id) else { return };
        self.after(delay, Event::Post(id, node.incarnation, Box::new(task)));
    }

    pub(super) fn run_next(&mut self, id: u64, thread: Thread) -> Check {
        let (now, node) = (self.now, self.node(id));
        let (tasks, blocked_until) = &mut node.threads[thread as usize];
        let (wait, incarnation) =
            (node.paused_until.max(*blocked_until).saturating_sub(now), node.incarnation);
        if wait > 0 {
            self.after(wait, Event::Run(id, incarnation, thread));
            return Ok(());
        }
        let task = tasks.pop_front().expect("one for each event");
        self.run_task(id, task)
    }

    pub(super) fn run_task(&mut self, id: u64, task: Task) -> Check {
        let removal = Ok(PeerChange::Remove(MemberId(id)));
        if let Task::Synced(WalSynced::Changes(changes)) = &task
            && changes.iter().any(|change| change.changed.outcome == removal)
        {
            self.checks.members.leaves(id, self.now);
            if self.bug == Some(Bug::MembersNotSecured) && !self.safe {
                // The worst moment for a power cut, which chance finds once in thousands of seeds.
                self.ids().into_iter().for_each(|member| self.after(1, Event::Crash(member)));
            }
        }
        let is_exchange = matches!(task, Task::StoreOpened(..));
        let news = self.with(id, |process| process.run(task))?;
        if is_exchange && news.installed.is_some() {
            self.count("exchanged");
        }
        self.heard(id, news)?;
        self.poll_calls(id)
    }

    /// Has a member do something, if it runs, and schedules what comes of it.
    pub(super) fn with<T: Default>(
        &mut self,
        id: u64,
        work: impl FnOnce(&mut Process) -> Result<T, String>,
    ) -> Result<T, String> {
        if self.process(id).is_none() {
            return Ok(T::default());
        }
        let (now, clocks, conditions) = (self.now, self.clocks(id), self.conditions(id));
        let node = self.node(id);
        let process = node.process.as_mut().expect("just seen");
        process.runtime.set_clocks(clocks);
        process.ports.conditions = conditions;
        let (before, last_entry) = (process.status(), process.raft.raft.driver.last_entry());
        let result = work(process);
        let (after, (blocked, tasks)) = (process.status(), process.runtime.finish());
        if blocked > 0 {
            // Only Raft waits for the disk. What it has posted meanwhile comes first.
            node.threads[Thread::Raft as usize].1 = now + blocked + 1;
        }
        self.checks.read_indexes.committed(after.committed);
        for (mut delay, task) in tasks {
            if let Task::Send(message) = &task {
                self.checks.read_indexes.sent(id, message)?;
            }
            if self.plan.gathers && matches!(task, Task::Raft(ToRaft::Flush)) {
                delay += self.chance.below(FLUSH_LATE_MAX);
            }
            if delay == 0 { self.post(id, task) } else { self.post_after(delay, id, task) }
        }
        let is_behind = result.as_ref().is_err_and(|error| error.contains(LOG_BEHIND));
        match result {
            Err(error) if error == SAVE_FAILED => self.crash(id),
            Err(_) if is_behind && self.plan.lifecycle => self.exit_behind(id)?,
            Err(_) if is_behind && self.bug == Some(Bug::WithoutSelfJoin) => self.crash(id),
            Ok(_) if after.is_leader && (!before.is_leader || before.term != after.term) => {
                return self.elected(id, after.term, last_entry).and(result);
            }
            result => return result,
        }
        Ok(T::default())
    }

    fn conditions(&mut self, id: u64) -> Conditions {
        let (now, node) = (self.now, &self.nodes[&id]);
        let longest = match self.chance.below(20) {
            0 if node.slow_disk => SAVE_MAX_STALLED,
            1..=6 if node.slow_disk => SAVE_MAX_SLOW,
            _ => SAVE_MAX,
        };
        Conditions {
            now,
            save_takes: node.save_delay + self.chance.between(50, longest),
            hung_until: node.hung_until,
            save_fails: now < node.saves_fail_until,
            drops_proposals: self.drops_proposals(id),
            is_exhausted: node.is_exhausted && now < node.out_of_space_until,
        }
    }

    fn elected(&mut self, id: u64, term: u64, last_entry: (u64, u64)) -> Check {
        self.say(|| format!("{id} leads in term {term}"));
        self.checks.members.leads(id)?;
        if self.has_faults() && self.chance.one_in(LEADERS_PER_CRASH) {
            let pause = self.chance.between(20, 5_000);
            self.after(pause, Event::Crash(id));
        }
        let committed = self.checks.log.newest_before(term);
        self.checks.elections.leads(id, term, last_entry, committed)
    }

    pub(super) fn deliver(&mut self, message: Message) {
        let to = message.to;
        self.note(u64::from(message.msg_type as u32) ^ message.index << 8);
        if message.get_msg_type() == MessageType::MsgPropose && self.drops_proposals(to) {
            return;
        }
        if self.process(to).is_some() && !self.is_removed(message.from, to) {
            if self.has_faults() {
                self.disturb_catching_up(&message);
                self.disturb_reads(&message);
                self.split_reader_off(&message);
            }
            self.post(to, step(message));
        }
    }

    /// Changes a leader's message as the bug would. Returns whether it is sent.
    fn plant_hung_write_bugs(&self, message: &mut Message) -> bool {
        match (self.bug, message.get_msg_type()) {
            (Some(Bug::HungFollowerResponds), MessageType::MsgHeartbeat) => message.reject = true,
            (Some(Bug::HungLeaderStays), MessageType::MsgTimeoutNow) => {
                let committed = self.process(message.from).map_or(0, |it| it.status().committed);
                let synced = self.nodes[&message.from].disk.synced_index(self.now);
                return message.context.is_empty() || committed > synced;
            }
            _ => {}
        }
        true
    }

    /// The worst moment for a vote to be forgotten: who has given it loses power, and nobody else
    /// hears of whom it has made the leader.
    fn disturb_election(&mut self, message: &Message) {
        let (from, to, ids) = (message.from, message.to, self.ids());
        match message.get_msg_type() {
            MessageType::MsgRequestVote if self.chance.one_in(CANDIDATES_PER_CUT) => {
                self.net.mute(from, &ids, Some(to));
            }
            MessageType::MsgRequestVoteResponse if self.chance.one_in(VOTES_PER_CRASH) => {
                let pause = self.chance.between(20, 500);
                self.after(pause, Event::Crash(from));
                self.net.mute(to, &ids, None);
            }
            _ => {}
        }
    }

    /// The worst network for a read context that is used again: old read indexes keep arriving at
    /// a member whose store lags.
    fn disturb_reads(&mut self, message: &Message) {
        if self.bug == Some(Bug::ReadContextReused)
            && message.get_msg_type() == MessageType::MsgReadIndexResp
            && !self.chance.one_in(READ_INDEX_COPIES)
        {
            let (now, delay) = (self.now, self.chance.between(20, FLUSH_LATE_MAX));
            let store = &mut self.node(message.to).threads[Thread::Store as usize];
            store.1 = store.1.max(now + delay);
            self.after(delay, Event::Deliver(message.clone()));
        }
    }

    /// The worst network for a read that needs no heartbeats: the leader transfers its leadership,
    /// and neither it nor the peer that reads hears of the election.
    fn split_reader_off(&mut self, request: &Message) {
        if !self.plan.splits_readers
            || request.get_msg_type() != MessageType::MsgReadIndex
            || !self.chance.one_in(READS_PER_SPLIT)
        {
            return;
        }
        let (pair, ids) = ([request.to, request.from], self.ids());
        let others = Vec::from_iter(ids.iter().copied().filter(|id| !pair.contains(id)));
        if let Some(successor) = self.any_of(&others) {
            self.net.deafen(pair, &ids);
            self.after(1, Event::Transfer(request.to, successor));
        }
    }

    /// The worst moment for a log to be written in the wrong order.
    fn disturb_catching_up(&mut self, message: &Message) {
        let to = message.to;
        let brings = |node: &Node| node.disk.synced_index(self.now) < message.commit;
        if self.plan.gathers
            && message.get_msg_type() == MessageType::MsgAppend
            && self.nodes.get(&to).is_some_and(brings)
            && self.chance.one_in(CATCHUPS_PER_CRASH)
        {
            let pause = self.chance.between(20, FLUSH_LATE_MAX);
            self.after(pause, Event::Crash(to));
        }
    }

    /// A snapshot reaches its member: the database goes to the disk, then raft gets the message.
    pub(super) fn receive(&mut self, message: Message, state: State, sender: u64) {
        let to = message.to;
        let is_delivered = self.process(to).is_some() && !self.is_removed(message.from, to);
        self.report_snapshot(&message, sender, is_delivered);
        if is_delivered {
            self.nodes[&to].disk.received(state);
            self.post(to, step(message));
        }
    }

    fn report_snapshot(&mut self, message: &Message, sender: u64, delivered: bool) {
        let status = Task::Raft(ToRaft::SnapStatus { to: MemberId(message.to), delivered });
        let late = self.chance.between(100, 50_000);
        self.after(late, Event::Post(message.from, sender, Box::new(status)));
    }
}
