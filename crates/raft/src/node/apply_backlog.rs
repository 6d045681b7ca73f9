//! Bounds the committed entries that wait for the store, as they do while it installs a snapshot.

use rusd_pb::raftpb::{Entry, Message, MessageType};
use std::collections::VecDeque;

/// Bytes of waiting entries beyond which a follower drops appends. The leader sends them again.
pub(super) const BACKLOG_BYTES_MAX: usize = 128 * 1024 * 1024;

/// The batches that were handed to the store and are not applied yet.
pub(super) struct ApplyBacklog {
    /// Last index and bytes of each, oldest first.
    batches: VecDeque<(u64, usize)>,
    bytes: usize,
    bytes_max: usize,
}

impl ApplyBacklog {
    pub(super) fn new(bytes_max: usize) -> ApplyBacklog {
        ApplyBacklog { batches: VecDeque::new(), bytes: 0, bytes_max }
    }

    pub(super) fn push(&mut self, entries: &[Entry]) {
        let Some(last) = entries.last() else { return };
        let bytes = entries.iter().map(|entry| size_of::<Entry>() + entry.data.len()).sum();
        self.batches.push_back((last.index, bytes));
        self.bytes += bytes;
    }

    /// The store has applied everything up to `index`.
    pub(super) fn applied(&mut self, index: u64) {
        let done = self.batches.partition_point(|(last, _)| *last <= index);
        self.bytes -= self.batches.drain(..done).map(|(_, bytes)| bytes).sum::<usize>();
    }

    /// Whether the message must be dropped, since it would add to a backlog that is full.
    pub(super) fn drops(&self, message: &Message) -> bool {
        self.bytes > self.bytes_max
            && message.get_msg_type() == MessageType::MsgAppend
            && !message.entries.is_empty()
    }
}
