//! What changes of members do to a member: its transport follows them, a new one publishes its
//! name and serves clients from then on, a removed one ends.

use super::{Env, Life};
use rusd_base::error::Error;
use rusd_base::ids::MemberId;
use rusd_cluster::lifecycle::CallKind;
use rusd_cluster::members::{Members, PeerChange, publish_request};
use rusd_pb::raftpb::ConfChange;
use rusd_raft::node::Proposal;
use std::collections::BTreeSet;

/// Ticks after which a member that has no name in the cluster publishes it again.
const PUBLISH_TICKS: u64 = 7;
impl Life {
    /// The members as this one knows them.
    pub fn members(&self) -> &Members {
        self.replica.state.cluster.members()
    }

    /// Whom its transport dials.
    pub fn peers(&self) -> &BTreeSet<u64> {
        &self.peers
    }

    /// Whether clients may come: its name is published, and it votes.
    pub fn serves(&self) -> bool {
        let is_available = self.lifecycle.rules().serves(CallKind::Replicated);
        self.serving && is_available && self.may_be_read() && !self.node.standing().is_learner
    }

    /// Wants a change of members.
    pub fn change(&mut self, change: ConfChange, env: &mut Env<'_>) -> Result<(), String> {
        let id = change.id;
        self.node.change(change, id).map_err(|_| format!("member {} takes no change", self.id))?;
        self.flush(env)
    }

    /// Whether a learner has enough of the log to vote, as its leader sees it.
    pub fn is_ready(&self, learner: u64) -> Result<bool, Error> {
        let (theirs, own) = self.node.driver.progress(MemberId(learner))?;
        Ok(theirs * 10 >= own * 9)
    }

    /// Whoever dials is answered, unless it was removed.
    pub(super) fn meet(&mut self, id: u64) {
        if !self.peers.contains(&id) {
            self.remotes.insert(id);
        }
    }

    /// Whether messages to a member leave at all.
    pub(super) fn dials(&self, id: u64) -> bool {
        self.peers.contains(&id) || self.remotes.contains(&id)
    }

    /// These are the members now, whoever they were.
    pub(super) fn replace_peers(&mut self) {
        let own = self.id;
        self.peers =
            self.members().iter().map(|member| member.id).filter(|id| *id != own).collect();
        self.follow_name();
    }

    pub(super) fn follow_peer(&mut self, peer: &PeerChange) {
        match peer {
            PeerChange::Add(member) if member.id != self.id => {
                self.remotes.remove(&member.id);
                self.peers.insert(member.id);
            }
            PeerChange::Remove(MemberId(id)) => {
                self.peers.remove(id);
                self.remotes.remove(id);
            }
            _ => {}
        }
    }

    /// Serves from when its name is in the table; a removed one goes on until it ends.
    pub(super) fn follow_name(&mut self) {
        let own = self.members().get(MemberId(self.id));
        self.serving |= own.is_some_and(|member| member.is_started());
    }

    /// Tells the cluster its name until that is known.
    pub(super) fn publish(&mut self) -> Result<(), String> {
        let own = self.members().get(MemberId(self.id));
        let nameless = own.is_some_and(|member| !member.is_started());
        if nameless && self.ticks.is_multiple_of(PUBLISH_TICKS) {
            let name = format!("m{}", self.id);
            let mut request = publish_request(MemberId(self.id), &name, &[]);
            request.id = self.draw();
            let data = prost::Message::encode_to_vec(&request).into();
            self.hand_in(Proposal { id: request.id, data, waiter: None })?;
        }
        Ok(())
    }
}
