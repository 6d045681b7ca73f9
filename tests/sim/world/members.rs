//! An operator who adds, promotes, moves and removes members while everything goes wrong, and what
//! comes of it: machines that start, and machines that end for good.

use super::{Event, Node, TICK, World};
use crate::invariants::Check;
use crate::member::{Process, Task};
use futures_util::FutureExt as _;
use rusd_base::ids::MemberId;
use rusd_cluster::members::{self, Member, Members, PeerChange};
use rusd_cluster::reconfig::{self, Reach};
use rusd_pb::raftpb::ConfChange;
use std::collections::BTreeSet;

/// Bit of the ids of what the operator asks for.
pub(super) const OPERATORS: u64 = 1 << 62;
/// Pause between changes at most, in microseconds.
const PAUSE_MAX: u64 = 2_000_000;
/// The fewer members there are below this, the more often one is added.
const MEMBERS_MAX: u64 = 6;
/// Addresses for members; whoever comes may get that of someone who went.
const HOSTS: u64 = 9;
/// Founders that stay where stores are damaged.
pub(super) const DONORS: u64 = 2;
/// A new member starts late at most, in microseconds.
const START_MAX: u64 = 8_000_000;
/// How often a member that joins looks for one that knows of it, and one that is still needed
/// whether it may go.
const RETRY: u64 = 200_000;

impl World {
    /// Wants a change of members, at some member, whatever became of the last one.
    pub(super) fn operate(&mut self) -> Check {
        if self.safe {
            return Ok(());
        }
        let pause = self.chance.between(20_000, PAUSE_MAX);
        self.after(pause, Event::Operate);
        let Some(at) = self.any_of(&self.serving()) else { return Ok(()) };
        let table = self.process(at).expect("it serves").members().clone();
        let Some((at, change)) = self.choose(at, &table) else { return Ok(()) };
        self.say(|| format!("{at} is asked for {change:?}"));
        self.changes += 1;
        let raft = self.process(at).expect("it serves").handle.clone();
        let changed = async move { raft.change_members(change).await.ok().and(None) };
        self.call(OPERATORS | self.changes, at, changed.boxed_local())
    }

    fn choose(&mut self, at: u64, table: &Members) -> Option<(u64, ConfChange)> {
        let all: Vec<&Member> = table.iter().collect();
        let any = all[self.chance.below(all.len() as u64) as usize];
        if self.chance.one_in(6) {
            let peer_urls = vec![self.free_url(table)?];
            return Some((at, members::update_change(&Member { peer_urls, ..any.clone() })));
        }
        if self.chance.below(MEMBERS_MAX) < all.len() as u64 {
            // A member that is alone has nobody to take a store from.
            if self.plan.damage && any.id <= DONORS {
                return None;
            }
            let id = MemberId(any.id);
            let allowed = reconfig::may_remove(table, id, |id| self.reach(at, id));
            return self.allows(allowed).then(|| (at, members::remove_change(id)));
        }
        let learner = all.iter().find(|member| member.is_learner);
        if let Some(learner) = learner.filter(|_| self.chance.one_in(2)) {
            return self.promote(learner.id);
        }
        let is_learner = self.chance.one_in(2);
        let allowed = reconfig::may_add(table, is_learner, |id| self.reach(at, id));
        if !self.allows(allowed) {
            return None;
        }
        let peer_urls = vec![self.free_url(table)?];
        self.newest_member += 1;
        let member = Member { id: self.newest_member, peer_urls, is_learner, ..Member::default() };
        Some((at, members::add_change(&member)))
    }

    /// As the member that leads does, which alone knows how far a learner is.
    fn promote(&self, learner: u64) -> Option<(u64, ConfChange)> {
        let progress =
            |id: u64| self.process(id)?.raft.raft.driver.progress(MemberId(learner)).ok();
        let is_ready = |id: &u64| progress(*id).is_some_and(|(theirs, own)| theirs * 10 >= own * 9);
        let leader = self.serving().into_iter().find(is_ready)?;
        let allowed = reconfig::may_promote(self.process(leader)?.members());
        self.allows(allowed).then(|| (leader, members::promote_change(MemberId(learner))))
    }

    pub(super) fn allows(&self, rule: rusd_base::error::Result<()>) -> bool {
        rule.is_ok() || !self.plan.strict
    }

    pub(super) fn reach(&self, from: u64, to: MemberId) -> Reach {
        let there = from == to.0 || self.process(to.0).is_some() && self.net.connects(from, to.0);
        if there { Reach::Connected } else { Reach::Down }
    }

    fn free_url(&mut self, table: &Members) -> Option<String> {
        let url = format!("http://host-{}:2380", 1 + self.chance.below(HOSTS));
        let taken = table.iter().any(|member| member.peer_urls.contains(&url));
        (!taken).then_some(url)
    }

    /// The first time that a change is applied: whoever was added gets a machine.
    pub(super) fn members_changed(&mut self, change: &PeerChange) {
        let PeerChange::Add(member) = change else { return };
        let id = member.id;
        if self.nodes.contains_key(&id) || self.plan.wipes {
            return;
        }
        self.nodes.insert(id, Node::default());
        let first = self.chance.below(TICK);
        self.after(first, Event::Tick(id));
        let longest = if self.chance.one_in(4) && !self.safe { START_MAX } else { START_MAX / 20 };
        let late = self.chance.between(1_000, longest);
        self.after(late, Event::Start(id));
    }

    /// A member without data asks the others who they are. `None` if it does not start now.
    pub(super) fn join(&mut self, id: u64) -> Option<BTreeSet<u64>> {
        let processes = || self.nodes.values().filter_map(|node| node.process.as_ref());
        let knows = |process: &&Process| process.members().get(MemberId(id)).is_some();
        if let Some(process) = processes().find(knows) {
            let others = process.members().iter().map(|member| member.id);
            return Some(others.filter(|other| *other != id).collect());
        }
        if processes().any(|process| process.members().is_removed(MemberId(id))) {
            self.node(id).gone = true;
        } else {
            self.after(RETRY, Event::Start(id));
        }
        None
    }

    /// Whoever was removed ends for good.
    pub(super) fn leave(&mut self, id: u64) {
        if self.is_needed(id) {
            if self.nodes[&id].asks_again_at <= self.now {
                self.node(id).asks_again_at = self.now + RETRY;
                self.post_after(RETRY, id, Task::Exit);
            }
            return;
        }
        self.say(|| format!("{id} ends for good"));
        self.stop(id);
        self.node(id).gone = true;
    }

    /// Whether the only voter that is left has not got the removal on disk for good: it would need
    /// the vote of the one that goes. The real one goes, as etcd's does, and leaves a cluster that
    /// only `--force-new-cluster` helps.
    fn is_needed(&self, id: u64) -> bool {
        let (index, members) = self.checks.members.newest();
        match members.voters[..] {
            [voter] if voter != id => self.nodes[&voter].disk.synced_commit(self.now) < index,
            _ => false,
        }
    }

    /// Whether a member knows that another was removed.
    pub(super) fn is_removed(&self, id: u64, by: u64) -> bool {
        self.process(by).is_some_and(|process| process.members().is_removed(MemberId(id)))
    }

    /// A member dials the others, as its transport always does. One that knows of its removal says
    /// so, which ends it.
    pub(super) fn dial(&mut self, id: u64) {
        let Some(process) = self.process(id) else { return };
        let tells = |peer: &&u64| self.net.connects(id, **peer) && self.is_removed(id, **peer);
        if process.ports.peers.iter().find(tells).is_some() {
            let delay = self.chance.between(100, 5_000);
            self.post_after(delay, id, Task::Exit);
        }
    }
}
