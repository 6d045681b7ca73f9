//! What DiskKeeper receives.

use actix::Message;
use rusd_base::ids::MemberId;

/// Messages for DiskKeeper. They are sent with `try_send`, since each is repeated while it holds.
#[derive(Message)]
#[rtype(result = "()")]
pub enum ToDiskKeeper {
    /// A peer reports whether its disk is full.
    Peer { id: MemberId, is_full: bool },
    /// A leader's snapshot of at least so many bytes did not fit on the disk.
    SnapshotTooLarge(u64),
}
