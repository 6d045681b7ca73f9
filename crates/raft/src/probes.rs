//! Keeps a leader from sending the same entries again and again over a slow link.
//!
//! Raft probes a follower whose log it does not know with one append of up to 1 MiB, and repeats
//! that at each heartbeat response. Heartbeats have a stream of their own, so they return many
//! times while the append is still in transit. The repeats therefore go without entries: they
//! follow the first one on its stream, and so their response shows that it was lost.

use rusd_pb::raftpb::{Message, MessageType};
use std::collections::BTreeMap;

/// The probes that were sent with entries and have no response yet.
#[derive(Debug, Default)]
pub(super) struct Probes {
    term: u64,
    /// For each follower, the index that the probe's entries follow.
    unanswered: BTreeMap<u64, u64>,
}

impl Probes {
    /// Records an append for a follower that is being probed, and removes its entries if it is a
    /// repeat. What is left is still a valid append.
    pub(super) fn send(&mut self, append: &mut Message) {
        if std::mem::replace(&mut self.term, append.term) != append.term {
            self.unanswered.clear();
        }
        if !append.entries.is_empty()
            && self.unanswered.insert(append.to, append.index) == Some(append.index)
        {
            append.entries.clear();
        }
    }

    /// Whether `message` responds to a recorded probe or its repeat. The probe is then forgotten.
    pub(super) fn take_response(&mut self, message: &Message) -> bool {
        // A rejection names the append's own index, and an acceptance that of its last entry.
        let responds_to =
            |&index: &u64| message.index == index || !message.reject && message.index > index;
        message.get_msg_type() == MessageType::MsgAppendResponse
            && message.term == self.term
            && self.unanswered.get(&message.from).is_some_and(responds_to)
            && self.unanswered.remove(&message.from).is_some()
    }
}
