//! What tools and scripts look for in the log of an etcd, word for word. Each line is written where
//! it happens.

/// A member begins, with these settings.
pub const STARTS: &str = "starting an etcd server";
/// Why one does not: its database is older than its newest snapshot.
pub const NO_DATABASE: &str =
    "failed to find database snapshot file (snap: snapshot file doesn't exist)";
/// Why one cannot be made a cluster of its own: its database is of more entries than its log has.
pub const AHEAD_OF_LOG: &str = "adjusted commit index is ahead of the last WAL entry";
/// A listener serves clients.
pub const SERVES: &str = "ready to serve client requests";
/// `gateway start` serves.
pub const GATEWAY_SERVES: &str = "ready to proxy client requests";
/// Behind a member's id: it leads, in the term that follows.
pub const LEADS: &str = "became leader at term";
/// Why a member ends that was taken out of its cluster, and why its peers refuse it.
pub const REMOVED: &str = "the member has been permanently removed from the cluster";
/// Behind a member's id: it may not serve what it has.
pub const INCONSISTENT: &str = "found data inconsistency with peers";
/// The leader has compared the hashes of compactions.
pub const COMPACTIONS_COMPARED: &str = "finished compaction hash check";
pub const COMPACTED: &str = "finished scheduled compaction";
pub const SNAPSHOT_SAVED: &str = "saved snapshot";
/// A member of the version before may go on with what this one has.
pub const READY_TO_DOWNGRADE: &str = "The server is ready to downgrade";
/// All members are of the version that the downgrade was to.
pub const DOWNGRADED: &str = "the cluster has been downgraded";
/// A start has found a promoted learner whose row is a learner's: by a snapshot, by the log.
pub const LEARNER_SYNCED: &str = "Syncing member in v3store";
pub const LEARNER_PROMOTED: &str = "Forcibly apply member promotion request in v3store";
/// It has found none.
pub const LEARNER_IS_PROMOTED: &str = "ignore already promoted member in v3store";
/// To a member that was behind.
pub const SNAPSHOT_SENT: &str = "sent database snapshot";
/// A start that was asked to defragment has found too little to gain.
pub const DEFRAGMENTATION_SKIPPED: &str = "Skipping defragmentation";
/// A handshake with a client has failed.
pub const CLIENT_REJECTED: &str = "rejected connection on client endpoint";
/// A handshake with a member has failed.
pub const PEER_REJECTED: &str = "rejected connection on peer endpoint";
