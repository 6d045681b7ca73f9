//! The members' lifecycles, and the faults that only they handle: disks without free space, and
//! logs that are rolled back.

use super::{Event, World, tasks};
use crate::invariants::Check;
use crate::member::Task;
use rusd_base::ids::MemberId;
use rusd_cluster::space::{DiskState, DiskStatus};
use rusd_pb::raftpb::{Message, MessageType};
use std::sync::Arc;

/// How long a disk stays without free space at most, in microseconds.
const OUT_OF_SPACE_MAX: u64 = 8_000_000;
/// How long some stay so in the calm phase: longer than any pause and notice together.
const OUT_OF_SPACE_AT_REST: u64 = 12_000_000;
/// Part of the error with which a member exits whose log was rolled back.
pub(super) const LOG_BEHIND: &str = "but this member has acknowledged";

impl World {
    fn disk_state(&self, id: u64) -> DiskState {
        match &self.nodes[&id] {
            node if self.now >= node.out_of_space_until => DiskState::HasSpace,
            node if node.is_exhausted => DiskState::Exhausted,
            _ => DiskState::Full,
        }
    }

    /// DiskKeeper's check, the notices that it sends, and their responses.
    pub(super) fn check_disk(&mut self, id: u64) -> Check {
        let is_reachable =
            |peer: &u64| self.process(*peer).is_some() && self.net.connects(id, *peer);
        let (peers, own) =
            (Vec::from_iter(self.nodes.keys().copied().filter(is_reachable)), self.disk_state(id));
        let is_due = self.with(id, |process| Ok(process.check_disk(own, &peers)))?;
        for peer in peers.into_iter().filter(|peer| is_due && *peer != id) {
            let state = self.process(peer).expect("it is reachable").state();
            let report = state.disk.status().report(state.lifecycle.get(), MemberId(id));
            for delay in self.net.arrivals(id, peer, &mut self.chance) {
                self.post_after(delay, peer, Task::DiskNotice(id, own != DiskState::HasSpace));
                if self.is_awake(peer) && self.net.connects(peer, id) {
                    self.post_after(2 * delay, id, Task::NoticeResponse(peer, report));
                }
            }
        }
        self.count(self.process(id).expect("it runs").state().lifecycle.get().state().name());
        Ok(())
    }

    /// With full disks as the only fault, all members know of them, and the cluster has a leader.
    pub(super) fn keep_disks_full(&mut self) -> Check {
        if !self.plan.lifecycle || self.plan.churn {
            return Ok(());
        }
        let until = self.now + OUT_OF_SPACE_AT_REST;
        for node in self.nodes.values_mut().filter(|_| self.chance.one_in(2)) {
            (node.out_of_space_until, node.is_exhausted) = (until + 1, false);
        }
        self.until(until)?;
        ensure!(self.leader().is_some(), "full disks: no member leads");
        // A member that waits for lost entries neither votes nor stays up.
        let is_sound = |id: &u64| self.process(*id).is_some_and(|it| it.ports.lost_entry.is_none());
        if !self.nodes.keys().all(is_sound) {
            return Ok(());
        }
        for (id, process) in self.nodes.keys().filter_map(|id| Some((*id, self.process(*id)?))) {
            let known = process.state().disk.status();
            let real = DiskStatus::of(process.members(), MemberId(id), |of| self.disk_state(of.0));
            ensure!(**known == real, "full disks: {id} is wrong about them: {known:?}");
        }
        Ok(())
    }

    pub(super) fn lifecycle_fault(&mut self, id: u64, ids: &[u64]) -> Check {
        if self.plan.snapshots || self.plan.churn || self.chance.one_in(2) {
            let until = self.now + self.chance.between(100_000, OUT_OF_SPACE_MAX);
            self.say(|| format!("{id} is out of space until {until}"));
            (self.node(id).out_of_space_until, self.node(id).is_exhausted) =
                (until, self.chance.one_in(4));
            return Ok(());
        }
        self.roll_back(id, ids)
    }

    /// The newest leader.
    pub(super) fn leader(&self) -> Option<u64> {
        let statuses = self.nodes.keys().filter_map(|id| Some((self.process(*id)?.status(), *id)));
        let leaders = statuses.filter(|(status, _)| status.is_leader);
        leaders.max_by_key(|(status, _)| status.term).map(|(_, id)| id)
    }

    /// A follower's log loses its end, and the leader's next heartbeat proves that. Without the
    /// proof, or with a second such member, nothing could keep Raft safe.
    fn roll_back(&mut self, id: u64, ids: &[u64]) -> Check {
        let is_sound = |id: &u64| {
            let kept = self.nodes[id].kept.lost_entry;
            self.process(*id).map_or(kept, |process| process.ports.lost_entry).is_none()
        };
        let Some(from) = self.leader().filter(|leader| *leader != id) else { return Ok(()) };
        let (Some(leader), Some(follower)) = (self.process(from), self.process(id)) else {
            return Ok(());
        };
        let (matched, _) = leader.raft.raft.driver.progress(MemberId(id)).unwrap_or_default();
        let (term, commit) = (leader.status().term, matched.min(leader.status().committed));
        if follower.status().term != term || self.rolled_back || !ids.iter().all(is_sound) {
            return Ok(());
        }
        self.crash(id);
        let node = self.nodes.get_mut(&id).expect("an id of ours");
        node.disk.cut(&mut self.chance);
        let log = node.disk.read();
        if log.last_index >= commit || log.hard_state.term < term {
            node.disk.put_back();
            return Ok(());
        }
        node.disk.forget_promise();
        (node.engine, node.kept.applied) = (Arc::default(), 0);
        // A member that forgets the proof could not be told from a sound one.
        self.rolled_back = self.bug.is_some();
        self.say(|| format!("the log of {id} is rolled back to {}", log.last_index));
        self.start(id)?;
        let msg_type = MessageType::MsgHeartbeat as i32;
        let proof = Message { msg_type, from, to: id, term, commit, ..Message::default() };
        if self.process(id).is_some() {
            self.run_task(id, tasks::step(proof))?;
        }
        if self.chance.one_in(2) {
            let soon = self.chance.below(300_000);
            self.after(soon, Event::Crash(id));
            self.crash(from);
        }
        Ok(())
    }

    /// A member has exited for its lost entries, which only another leader sends again.
    pub(super) fn exit_behind(&mut self, id: u64) -> Check {
        self.crash(id);
        // No operator helps in the liveness phase.
        let Some(leader) = self.leader().filter(|_| self.liveness.is_none()) else { return Ok(()) };
        let others = self.nodes.keys().copied().filter(|other| ![id, leader].contains(other));
        let Some(to) = others.max() else { return Ok(()) };
        self.transfer(leader, to)
    }
}
