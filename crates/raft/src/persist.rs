//! Turns of raft whose saves are under way.

use rusd_pb::raftpb::Message;
use std::collections::VecDeque;

/// A turn whose save may be under way.
#[derive(Debug)]
pub(super) struct Held {
    pub(super) number: u64,
    pub(super) term: u64,
    /// What must not leave before it is over.
    pub(super) messages: Vec<Message>,
    pub(super) on_disk: bool,
}

/// Turns in their order, up to the last one that everything is known of.
#[derive(Debug)]
pub(super) struct Saving {
    pub(super) turns: VecDeque<Held>,
    /// The newest term that is on disk.
    pub(super) term: u64,
}

impl Saving {
    pub(super) fn new(term: u64) -> Saving {
        Saving { turns: VecDeque::new(), term }
    }

    pub(super) fn end(&mut self, number: u64) {
        self.turns
            .iter_mut()
            .take_while(|held| held.number <= number)
            .for_each(|h| h.on_disk = true);
    }

    /// The newest turn up to which everything is on disk, if that is news, and what may leave now.
    pub(super) fn over(&mut self) -> Option<(u64, Vec<Message>)> {
        let count = self.turns.iter().take_while(|held| held.on_disk).count();
        let newest = self.turns.get(count.checked_sub(1)?)?;
        let number = newest.number;
        self.term = newest.term;
        Some((number, self.turns.drain(..count).flat_map(|held| held.messages).collect()))
    }
}
