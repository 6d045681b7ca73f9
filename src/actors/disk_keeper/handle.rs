//! The way to DiskKeeper.

use super::messages::ToDiskKeeper;
use actix::Recipient;
use rusd_base::ids::MemberId;

/// DiskKeeper's handle. What does not fit into the mailbox is dropped, since senders repeat it.
#[derive(Clone)]
pub struct DiskHandle(pub Recipient<ToDiskKeeper>);

impl DiskHandle {
    pub fn peer_notice(&self, id: MemberId, is_full: bool) {
        let _ = self.0.try_send(ToDiskKeeper::Peer { id, is_full });
    }

    pub fn snapshot_too_large(&self, bytes: u64) {
        let _ = self.0.try_send(ToDiskKeeper::SnapshotTooLarge(bytes));
    }
}
