//! A read index that a leader gives a peer covers all that was committed when the peer asked, and
//! nothing that is not committed. This shows a stale read even if no client's key has changed.

use super::Check;
use rusd_pb::raftpb::{Message, MessageType};
use std::collections::BTreeMap;

#[derive(Default)]
pub struct ReadIndexes {
    /// The highest commit index that any member has had.
    committed: u64,
    /// That index at the time of each request, by its sender and ID.
    floors: BTreeMap<(u64, Vec<u8>), u64>,
}

impl ReadIndexes {
    pub fn committed(&mut self, index: u64) {
        self.committed = self.committed.max(index);
    }

    /// A member sends or relays a message.
    pub fn sent(&mut self, sender: u64, message: &Message) -> Check {
        let id = || message.entries[0].data.to_vec();
        match message.get_msg_type() {
            MessageType::MsgReadIndex if message.from == sender => {
                self.floors.insert((sender, id()), self.committed);
            }
            MessageType::MsgReadIndexResp => {
                let (Message { to, index, .. }, committed) = (message, self.committed);
                let floor = self.floors.get(&(*to, id())).copied().unwrap_or_default();
                ensure!(*index >= floor, "stale read index for {to}: {index}, not {floor}");
                ensure!(*index <= committed, "uncommitted read index for {to}: {index}");
            }
            _ => {}
        }
        Ok(())
    }
}
