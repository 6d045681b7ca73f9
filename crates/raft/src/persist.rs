//! The Readys whose writes to the WAL are in flight.

use rusd_pb::raftpb::Message;
use std::collections::VecDeque;

#[derive(Debug)]
pub(crate) struct PendingReady {
    pub number: u64,
    pub term: u64,
    /// They may be sent once this Ready and all earlier ones are durable.
    pub messages: Vec<Message>,
    pub is_durable: bool,
}

#[derive(Debug, Default)]
pub(crate) struct PendingWrites {
    /// Oldest first.
    pub readys: VecDeque<PendingReady>,
    /// The newest term that is on disk.
    pub durable_term: u64,
}

impl PendingWrites {
    /// Records that all writes up to the Ready `number` are durable. Returns the newest Ready that
    /// this completes, if any, and the messages that may now be sent.
    pub fn complete(&mut self, number: u64) -> Option<(u64, Vec<Message>)> {
        let is_complete = |ready: &&PendingReady| ready.is_durable || ready.number <= number;
        let count = self.readys.iter().take_while(is_complete).count();
        let &PendingReady { number, term, .. } = self.readys.get(count.checked_sub(1)?)?;
        self.durable_term = term;
        Some((number, self.readys.drain(..count).flat_map(|ready| ready.messages).collect()))
    }
}
