//! Keeps a member whose WAL write hangs from holding up an election, or causing one that fails.
//!
//! An etcd does nothing during a write, so to its peers it is down. rusd goes on with everything
//! that needs no disk, which keeps reads and leases alive. But it cannot vote or acknowledge, and
//! must not look as if it could:
//!
//! - It takes no part in pre-votes.
//! - As a follower it stops responding to heartbeats, so that check-quorum deposes a leader that
//!   has no quorum without it. A leader that would gain nothing by that asks for the responses.
//! - As the leader it transfers its leadership (`node/stalls.rs`), on condition that the transferee
//!   can win without its vote. The transferee finds that out by a pre-vote.
//!
//! DEVIATION: the request for responses is `reject` in a heartbeat, and the condition is a context
//! in `MsgTimeoutNow`. etcd sends neither and ignores both, so an etcd transferee always campaigns.

use crate::driver::Driver;
use crate::log::LogReader;
use bytes::Bytes;
use raft::{CAMPAIGN_TRANSFER, StateRole};
use rusd_base::ids::MemberId;
use rusd_pb::raftpb::{Message, MessageType};
use std::collections::BTreeSet;

/// The context of a `MsgTimeoutNow` whose sender cannot vote.
const WITHOUT_LEADER_CONTEXT: &[u8] = b"CampaignWithoutLeader";
/// With fewer voters, every quorum has the leader or any given follower. No election can then do
/// without both, so a leader that needs a hung follower is in nobody's way.
const VOTERS_TO_SPARE_TWO: usize = 5;

/// What the driver knows of a hung write, its own or its leader's.
#[derive(Debug, Default)]
pub(crate) struct HungWrite {
    /// This member's current write hangs.
    pub is_hung: bool,
    /// A heartbeat was left without a response for that, so the leader's disk works.
    pub has_withheld_response: bool,
    takeover: Option<Takeover>,
}

/// The pre-vote of a follower that a leader with a hung write has chosen as its successor. Unlike
/// Raft's own, it leaves the member a follower, which goes on serving reads if it fails.
#[derive(Debug)]
struct Takeover {
    /// The leader's `MsgTimeoutNow`, which Raft gets once a quorum has granted the pre-vote.
    transfer: Message,
    granted: BTreeSet<u64>,
}

impl<A: LogReader> Driver<A> {
    /// Gives Raft a valid message, by the rules of this module.
    pub(crate) fn step_minding_hung_writes(&mut self, message: Message) {
        use MessageType::{MsgRequestPreVote, MsgRequestPreVoteResponse, MsgTimeoutNow};
        let (kind, is_hung) = (message.get_msg_type(), self.hung_write.is_hung);
        let withholds_response = kind == MessageType::MsgHeartbeat && is_hung && !message.reject;
        let message = match kind {
            MsgRequestPreVote | MsgRequestPreVoteResponse | MsgTimeoutNow if is_hung => None,
            MsgTimeoutNow if message.context == WITHOUT_LEADER_CONTEXT => {
                self.begin_takeover(message)
            }
            MsgRequestPreVoteResponse if self.is_taking_over() && !message.reject => {
                self.count_pre_vote(&message)
            }
            _ => Some(message),
        };
        // The crate's own errors here (an unknown peer's response, a dropped proposal) change
        // nothing; the sender retries as it would after a lost message.
        let _ = message.map(|message| self.raw.step(message));
        if withholds_response {
            let is_response =
                |it: &mut Message| it.get_msg_type() == MessageType::MsgHeartbeatResponse;
            self.hung_write.has_withheld_response |=
                self.raw.raft.msgs.pop_if(is_response).is_some();
        }
    }

    /// Adds what a leader's message says about hung writes.
    pub(crate) fn mark_hung_write(&self, message: &mut Message) {
        let is_hung = self.hung_write.is_hung;
        match message.get_msg_type() {
            // If all disks pause, the leader stays. If only some do, it transfers its leadership.
            MessageType::MsgHeartbeat => {
                message.reject = is_hung || self.voters().count() < VOTERS_TO_SPARE_TWO;
            }
            MessageType::MsgTimeoutNow if is_hung => {
                message.context = Bytes::from_static(WITHOUT_LEADER_CONTEXT);
            }
            _ => {}
        }
    }

    /// The voters that have told this member, as their leader, of entries that its own disk lacks.
    pub(crate) fn voters_ahead(&self) -> impl Iterator<Item = MemberId> {
        let raft = &self.raw.raft;
        let peers = raft.prs().iter().filter(|_| raft.state == StateRole::Leader);
        let ahead = peers.filter(|(id, progress)| {
            progress.matched > raft.raft_log.persisted && raft.prs().conf().voters().contains(**id)
        });
        ahead.map(|(id, _)| MemberId(*id))
    }

    pub(crate) fn voters(&self) -> impl Iterator<Item = u64> {
        let peers = self.raw.raft.prs();
        peers.iter().map(|(id, _)| *id).filter(|id| peers.conf().voters().contains(*id))
    }

    fn is_taking_over(&self) -> bool {
        let raft = &self.raw.raft;
        let is_current = |it: &Takeover| it.transfer.term == raft.term;
        raft.state == StateRole::Follower
            && self.hung_write.takeover.as_ref().is_some_and(is_current)
    }

    /// Requests the pre-votes of all voters but the leader. Returns `transfer` if none is needed.
    fn begin_takeover(&mut self, transfer: Message) -> Option<Message> {
        let (own, term, (index, log_term)) =
            (self.member().0, self.raw.raft.term, self.last_entry());
        if transfer.term != term || self.raw.raft.state != StateRole::Follower {
            return None;
        }
        let request = Message {
            msg_type: MessageType::MsgRequestPreVote as i32,
            from: own,
            term: term + 1,
            index,
            log_term,
            // Voters that hear a leader respond only to this.
            context: Bytes::from_static(CAMPAIGN_TRANSFER),
            ..Message::default()
        };
        let others =
            BTreeSet::from_iter(self.voters().filter(|id| ![own, transfer.from].contains(id)));
        self.raw.raft.msgs.extend(others.into_iter().map(|to| Message { to, ..request.clone() }));
        self.hung_write.takeover = Some(Takeover { transfer, granted: BTreeSet::from([own]) });
        self.take_transfer_if_elected()
    }

    fn count_pre_vote(&mut self, grant: &Message) -> Option<Message> {
        let takeover = self.hung_write.takeover.as_mut()?;
        if grant.term == takeover.transfer.term + 1 {
            takeover.granted.insert(grant.from);
        }
        self.take_transfer_if_elected()
    }

    fn take_transfer_if_elected(&mut self) -> Option<Message> {
        let granted = &self.hung_write.takeover.as_ref()?.granted;
        let votes = self.voters().filter(|id| granted.contains(id)).count();
        let has_quorum = votes >= raft::majority(self.voters().count());
        self.hung_write.takeover.take_if(|_| has_quorum).map(|takeover| takeover.transfer)
    }
}
