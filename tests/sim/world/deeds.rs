//! What members have their surroundings do.

use super::{Event, Node, World};
use crate::bug::Bug;
use crate::disk::State;
use crate::invariants::Check;
use crate::member::{Deed, Life, TURN_LATE_MAX};
use rusd_base::ids::MemberId;
use rusd_cluster::members::PeerChange;
use rusd_pb::raftpb::{Message, MessageType};

/// One in so many requests for a vote is the last that others hear of a candidate.
const CANDIDATES_PER_CUT: u64 = 8;
/// Of so many members that come to lead one loses power at once.
const LEADERS_PER_CRASH: u64 = 8;
/// Of so many votes one is followed by a crash.
const VOTES_PER_CRASH: u64 = 4;
/// The same for messages that bring a member entries that are committed already.
const CATCHUPS_PER_CRASH: u64 = 8;

impl World {
    pub(super) fn deed(&mut self, id: u64, incarnation: u64, deed: Deed) -> Check {
        let alive = self
            .nodes
            .get(&id)
            .is_some_and(|node| node.incarnation == incarnation && node.life.is_some());
        if !alive {
            return Ok(());
        }
        // What was sent is sent. A paused member does nothing; one that waits for its disk goes on
        // with what is not raft's.
        let node = &self.nodes[&id];
        let free_at = match deed {
            Deed::Send(_) | Deed::Leads { .. } | Deed::SendState(..) => 0,
            Deed::NextToRaft
            | Deed::NextFromDisk
            | Deed::Turn
            | Deed::Propose(_)
            | Deed::ProposeAsLeader(..)
            | Deed::SnapStatus { .. } => node.paused_until.max(node.busy_until),
            Deed::NextToStore => node.paused_until.max(node.behind_until),
            _ => node.paused_until,
        };
        if free_at > self.now {
            self.after(free_at - self.now, Event::Do(id, incarnation, deed));
            return Ok(());
        }
        match self.nodes.get_mut(&id).expect("just seen").take(deed) {
            Deed::NextToStore | Deed::NextToRaft | Deed::NextFromDisk => {
                unreachable!("taken out of its mailbox")
            }
            Deed::Turn => self.with(id, Life::turn),
            Deed::Saved(number) => self.with(id, |life, env| life.saved(number, env)),
            Deed::Send(message) => {
                if !self.safe && !self.is_calm() {
                    self.disturb_election(&message);
                }
                for delay in self.net.arrivals(message.from, message.to, &mut self.chance) {
                    self.after(delay, Event::Deliver(message.clone()));
                }
                Ok(())
            }
            Deed::Leads { term, last } => {
                self.say(|| format!("{id} leads in term {term}"));
                self.checks.members.leads(id)?;
                if !self.safe && !self.is_calm() && self.chance.one_in(LEADERS_PER_CRASH) {
                    let pause = self.chance.between(20, 3_000);
                    self.after(pause, Event::Crash(id));
                }
                let committed = self.checks.log.newest_before(term);
                self.checks.elections.leads(id, term, last, committed)
            }
            Deed::Tell(told) => {
                let news = self.with_result(id, |life, env| life.take(told, env))?;
                self.heard(id, news)
            }
            Deed::Open(index) => {
                let news = self.with_result(id, |life, env| life.opened(index, env))?;
                self.heard(id, news)
            }
            Deed::Exchange(state, catch_up) => {
                let news =
                    self.with_result(id, |life, env| life.exchanged(*state, &catch_up, env))?;
                self.exchanged += u64::from(news.installed.is_some());
                self.heard(id, news)
            }
            Deed::Changed(changes) => self.with(id, |life, env| life.changed(changes, env)),
            Deed::Secured(changes) => {
                let own = Ok(PeerChange::Remove(MemberId(id)));
                if changes.iter().any(|change| change.changed.outcome == own) {
                    self.checks.members.leaves(id, self.now);
                }
                self.with(id, |life, env| life.secured(changes, env))
            }
            Deed::Leave => {
                self.leave(id, incarnation);
                Ok(())
            }
            Deed::Read { op, index } => {
                let index = if self.bug == Some(Bug::ReadNotAwaited) { 0 } else { index };
                self.with(id, |life, _| {
                    life.wait(op, index);
                    Ok(())
                })?;
                self.serve_reads(id)
            }
            Deed::ReadFailed { op } => {
                self.finish(op, None);
                Ok(())
            }
            Deed::PassRead(outcome) => {
                let told = self.with_result(id, |life, env| Ok(life.pass_read(outcome, env)))?;
                self.told(told)
            }
            Deed::Drained(stream) => self.with(id, |life, env| {
                life.drained(stream, env);
                Ok(())
            }),
            Deed::Ended { stream, compacted } => {
                if let Some(watcher) = self.watcher_of(stream) {
                    self.checks.watches.skip(watcher, compacted);
                    self.attach(watcher);
                }
                Ok(())
            }
            Deed::Compact => self.with(id, |life, env| {
                life.compact(env);
                Ok(())
            }),
            Deed::Looked(looked) => self.with(id, |life, env| life.looked(looked, env)),
            Deed::Propose(data) => self.with(id, |life, env| life.propose(data, env)),
            Deed::ProposeAsLeader(term, payloads) => {
                self.with(id, |life, env| life.propose_as_leader(term, payloads, env))
            }
            Deed::SendState(message, state) => {
                let (from, to) = (message.from, message.to);
                match self.net.arrivals(from, to, &mut self.chance).first() {
                    Some(delay) => {
                        self.after(delay * 3, Event::Receive(message, state, incarnation));
                    }
                    None => self.tell_status(from, incarnation, to, false),
                }
                Ok(())
            }
            Deed::SnapStatus { to, delivered } => {
                self.with(id, |life, env| life.snap_status(to, delivered, env))
            }
        }
    }

    /// The worst moment for a vote to be forgotten: who has given it loses power, and nobody else
    /// hears of whom it has made the leader.
    fn disturb_election(&mut self, message: &Message) {
        let (from, to) = (message.from, message.to);
        let ids: Vec<u64> = self.nodes.keys().copied().collect();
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

    /// The worst moment for a log to be written in the wrong order.
    pub(super) fn disturb_catching_up(&mut self, message: &Message) {
        let to = message.to;
        let brings = |node: &Node| node.disk.synced_index(self.now) < message.commit;
        if self.plan.gathers
            && message.get_msg_type() == MessageType::MsgAppend
            && self.nodes.get(&to).is_some_and(brings)
            && self.chance.one_in(CATCHUPS_PER_CRASH)
        {
            let pause = self.chance.between(20, TURN_LATE_MAX);
            self.after(pause, Event::Crash(to));
        }
    }

    /// A snapshot reaches its member: the database goes to the disk, then raft gets the message.
    pub(super) fn receive(&mut self, message: Message, state: Box<State>, sender: u64) -> Check {
        let (from, to) = (message.from, message.to);
        let Some(wait) = self.wait_of(to) else {
            self.tell_status(from, sender, to, false);
            return Ok(());
        };
        if wait > 0 {
            self.after(wait, Event::Receive(message, state, sender));
            return Ok(());
        }
        if self.is_removed(from, to) {
            self.tell_status(from, sender, to, false);
            return Ok(());
        }
        self.nodes[&to].disk.received(*state);
        self.with(to, |life, env| life.step(message, env))?;
        self.tell_status(from, sender, to, true);
        Ok(())
    }

    pub(super) fn tell_status(&mut self, from: u64, incarnation: u64, to: u64, delivered: bool) {
        let late = self.chance.between(100, 50_000);
        let status = Deed::SnapStatus { to, delivered };
        self.after(late, Event::Do(from, incarnation, status));
    }
}
