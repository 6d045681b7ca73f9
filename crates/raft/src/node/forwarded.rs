//! Proposals of other members that raft would drop: all while leadership changes hands, and a
//! membership change while another is pending. Their callers would wait for the request timeout.
//! To raft, one that was kept is one that the network has delayed.

use super::RaftNode;
use crate::log::LogReader;
use rusd_pb::raftpb::{Entry, Message, MessageType};
use std::collections::VecDeque;

/// Bytes that are kept; what comes beyond them is dropped.
pub(super) const KEPT_BYTES_MAX: usize = 16 * 1024 * 1024;
/// Election timeouts for which one is kept: an election has begun by then, and its caller waits
/// for 5 s more (etcd v3.5.17 server/config/config.go ReqTimeout).
pub(super) const KEPT_TIMEOUTS_MAX: usize = 2;

/// Oldest first, each with the tick at which it came.
pub(super) struct Forwarded {
    kept: VecDeque<(usize, Message)>,
    bytes: usize,
    pub(super) bytes_max: usize,
    ticks: usize,
}

impl Default for Forwarded {
    fn default() -> Forwarded {
        Forwarded { kept: VecDeque::new(), bytes: 0, bytes_max: KEPT_BYTES_MAX, ticks: 0 }
    }
}

fn bytes_of(message: &Message) -> usize {
    let of_entry = |entry: &Entry| size_of::<Entry>() + entry.data.len();
    size_of::<Message>() + message.entries.iter().map(of_entry).sum::<usize>()
}

impl Forwarded {
    #[cfg(test)]
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// One heartbeat interval has passed, of which an election timeout has `election_ticks`.
    pub(super) fn tick(&mut self, election_ticks: usize) {
        self.ticks += 1;
        let oldest = self.ticks.saturating_sub(KEPT_TIMEOUTS_MAX * election_ticks);
        let old = self.kept.partition_point(|(came, _)| *came < oldest);
        self.bytes -= self.kept.drain(..old).map(|(_, message)| bytes_of(&message)).sum::<usize>();
    }
}

impl<A: LogReader, W, R> RaftNode<A, W, R> {
    /// Keeps a proposal that raft would drop now; any other message comes back.
    pub(super) fn keep_forwarded(&mut self, message: Message) -> Option<Message> {
        let forwarded = &mut self.forwarded;
        if message.get_msg_type() != MessageType::MsgPropose
            || self.driver.takes_proposals() && !self.driver.holds_back(&message)
            || forwarded.bytes + bytes_of(&message) > forwarded.bytes_max
        {
            return Some(message);
        }
        forwarded.bytes += bytes_of(&message);
        forwarded.kept.push_back((forwarded.ticks, message));
        None
    }

    /// Whatever this member's disk does: their callers wait for the disks of others.
    pub(super) fn propose_forwarded(&mut self) {
        if self.forwarded.kept.is_empty() || !self.driver.takes_proposals() {
            return;
        }
        for (came, message) in std::mem::take(&mut self.forwarded.kept) {
            if self.driver.holds_back(&message) {
                self.forwarded.kept.push_back((came, message));
                continue;
            }
            self.forwarded.bytes -= bytes_of(&message);
            // One that is refused would have been when it came.
            let _ = self.driver.step(message);
        }
    }
}
