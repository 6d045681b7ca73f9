//! The members' lifecycles, and the faults that only they handle: disks without free space, and
//! logs that are rolled back.

use super::{Event, World};
use crate::bug::Bug;
use crate::invariants::Check;
use rusd_base::ids::MemberId;
use rusd_cluster::lifecycle::CallKind;
use rusd_cluster::space::{DiskState, DiskStatus};
use rusd_pb::raftpb::{Message, MessageType};
use std::sync::Arc;

/// How long a disk stays without free space at most, in microseconds.
const OUT_OF_SPACE_MAX: u64 = 8_000_000;
/// Part of the error with which a member exits whose log was rolled back.
pub(super) const LOG_BEHIND: &str = "but this member has acknowledged";

impl World {
    /// Whether members follow their lifecycles. The seeds at which `main.rs` finds the other
    /// planted bugs assume that they do not.
    pub(super) fn has_lifecycles(&self) -> bool {
        matches!(self.bug, None | Some(Bug::LostEntryForgotten))
    }

    /// What DiskKeeper and RaftActor do before a tick.
    pub(super) fn follow_lifecycle(&mut self, id: u64) {
        let Some(life) = self.life(id).filter(|_| self.has_lifecycles()) else { return };
        let disk = |MemberId(of)| match self.nodes.get(&of).filter(|node| node.life.is_some()) {
            Some(_) if of != id && !self.net.connects(id, of) => DiskState::Unknown,
            Some(node) if self.now < node.out_of_space_until => DiskState::Full,
            Some(_) => DiskState::HasSpace,
            None => DiskState::Unknown,
        };
        let (own, status) =
            (disk(MemberId(id)), DiskStatus::of(life.members(), MemberId(id), disk));
        let life = self.nodes.get_mut(&id).and_then(|node| node.life.as_mut()).expect("just seen");
        let lifecycle = life.follow_lifecycle(own, &status);
        self.states.insert(lifecycle.state().name());
        if !lifecycle.rules().serves(CallKind::Replicated) {
            self.lose_watchers(id);
        }
    }

    pub(super) fn lifecycle_fault(&mut self, id: u64, ids: &[u64]) -> Check {
        if self.plan.snapshots || self.plan.churn || self.chance.one_in(2) {
            let until = self.now + self.chance.between(100_000, OUT_OF_SPACE_MAX);
            self.say(|| format!("{id} is out of space until {until}"));
            self.nodes.get_mut(&id).expect("an id of ours").out_of_space_until = until;
            return Ok(());
        }
        self.roll_back(id, ids)
    }

    /// The newest leader.
    pub(super) fn leader(&self) -> Option<u64> {
        let standings = self.nodes.keys().filter_map(|id| Some((self.life(*id)?.standing(), *id)));
        let leaders = standings.filter(|(standing, _)| standing.is_leader);
        leaders.max_by_key(|(standing, _)| standing.term).map(|(_, id)| id)
    }

    /// A follower's log loses its end, and the leader's next heartbeat proves that. Without the
    /// proof, or with a second such member, nothing could keep Raft safe.
    fn roll_back(&mut self, id: u64, ids: &[u64]) -> Check {
        let is_sound = |id: &u64| {
            let node = &self.nodes[id];
            node.life.as_ref().map_or(node.lost_entry, |life| life.lost_entry()).is_none()
        };
        let Some(from) = self.leader().filter(|leader| *leader != id) else { return Ok(()) };
        let (Some(leader), Some(follower)) = (self.life(from), self.life(id)) else {
            return Ok(());
        };
        let (term, commit) = (leader.standing().term, leader.heartbeat_commit(id));
        if follower.standing().term != term || self.rolled_back || !ids.iter().all(is_sound) {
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
        (node.engine, node.applied_before) = (Arc::default(), 0);
        // A member that forgets the proof could not be told from a sound one.
        self.rolled_back = self.bug.is_some();
        self.say(|| format!("the log of {id} is rolled back to {}", log.last_index));
        self.start(id)?;
        let msg_type = MessageType::MsgHeartbeat as i32;
        let proof = Message { msg_type, from, to: id, term, commit, ..Message::default() };
        self.with(id, |life, env| life.step(proof, env))?;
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
        let Some(leader) = self.leader().filter(|leader| self.is_free(*leader)) else {
            return Ok(());
        };
        let others = self.nodes.keys().copied().filter(|other| ![id, leader].contains(other));
        let Some(to) = others.max() else { return Ok(()) };
        self.with(leader, |life, env| life.transfer_to(to, env))
    }
}
