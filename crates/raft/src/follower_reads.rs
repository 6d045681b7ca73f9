//! A follower's read index in one round trip. Among three voters, the follower and the leader are a
//! quorum, so a request from the leader's term needs no heartbeats to confirm it.
//! docs/decisions/low-latency-reads.md has the argument, and the reason for each condition.
//!
//! DEVIATION: the request names its term in the message's context. etcd sends none and ignores it.

use crate::driver::Driver;
use crate::log::LogReader;
use bytes::Bytes;
use raft::StateRole;
use rusd_pb::raftpb::{Entry, Message, MessageType};

/// The only number of voters for which the leader responds at once.
const VOTERS: usize = 3;
/// A request's context is this, and then the term in 8 big-endian bytes.
const TERM_TAG: &[u8] = b"ReadInTerm";

fn names_term(request: &Message, term: u64) -> bool {
    request.context.strip_prefix(TERM_TAG) == Some(&term.to_be_bytes())
}

impl<A: LogReader> Driver<A> {
    /// Has every read index confirmed by heartbeats, as etcd does: this member's own, and those
    /// that it is asked for.
    pub fn confirm_reads_by_heartbeats(&mut self) {
        self.has_follower_reads = false;
    }

    /// [`Driver::read_index`] for a member that has forgotten no term, and so can name its own.
    pub(crate) fn read_index_in_term(&mut self, id: u64) {
        let raft = &self.raw.raft;
        if !self.has_follower_reads || raft.state != StateRole::Follower {
            return self.read_index(id);
        }
        let request = Message {
            msg_type: MessageType::MsgReadIndex as i32,
            entries: vec![Entry { data: Bytes::from_owner(id.to_be_bytes()), ..Entry::default() }],
            context: [TERM_TAG, &raft.term.to_be_bytes()].concat().into(),
            ..Message::default()
        };
        // The crate passes it on to the leader. Without one it is dropped, and retried.
        let _ = self.raw.step(request);
    }

    /// Whether this member leads, and a peer's request is all the confirmation that it needs.
    pub(crate) fn confirms_itself(&self, request: &Message) -> bool {
        let raft = &self.raw.raft;
        let is_voter = |id| raft.prs().conf().voters().contains(id);
        self.has_follower_reads
            && raft.state == StateRole::Leader
            && names_term(request, raft.term)
            && self.voters().count() == VOTERS
            && is_voter(request.from)
            && is_voter(raft.id)
            && !raft.has_pending_conf()
            && raft.commit_to_current_term()
    }

    /// Responds to a request that confirms itself.
    ///
    /// IMPORTANT: not through the crate's queue of reads, where it would confirm earlier ones too.
    /// Those may have begun after this request was sent.
    pub(crate) fn respond_to_read(&mut self, request: Message) {
        let raft = &mut self.raw.raft;
        let response = Message {
            msg_type: MessageType::MsgReadIndexResp as i32,
            from: raft.id,
            to: request.from,
            term: raft.term,
            index: raft.raft_log.committed,
            entries: request.entries,
            ..Message::default()
        };
        raft.msgs.push(response);
    }
}

#[cfg(test)]
mod tests;
