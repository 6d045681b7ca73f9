//! What DiskKeeper receives.

use actix::Message;
use rusd_base::ids::MemberId;

/// A message for DiskKeeper.
#[derive(Message)]
#[rtype(result = "()")]
pub enum ToDiskKeeper {
    /// A peer reports whether its disk is full.
    Peer { id: MemberId, is_full: bool },
    /// A leader's snapshot of at least so many bytes did not fit on the disk.
    SnapshotTooLarge(u64),
}
