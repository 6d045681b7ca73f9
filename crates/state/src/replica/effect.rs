//! What a [`Replica`](super::Replica) asks its caller to do.

use super::entry::Changed;
use super::loss::StoreLoss;
use crate::apply::{Event, Reply, TokenChange};
use crate::lease;
use rusd_base::error::Error;
use rusd_cluster::members::{Members, PeerChange, Rejected};
use rusd_cluster::v2::Image;
use rusd_pb::etcdserverpb::AlarmMember;
use rusd_pb::raftpb::Message;

/// A membership change that the store has applied, and Raft has to.
pub struct AppliedChange<W> {
    pub index: u64,
    pub changed: Changed,
    /// Its proposer, and the response for it.
    pub answer: Option<(W, Result<Reply, Error>)>,
}

/// One step for StoreActor. Effects must be run in order, so that a client which has its response
/// also sees everything that led to it. `W` waits for a proposal's result.
pub enum StoreEffect<W> {
    /// Log the outcome of a membership change, while the former members are still published.
    LogMemberChange(Result<PeerChange, Rejected>),
    PublishMembers(Box<Members>),
    PublishAlarms(Vec<AlarmMember>),
    /// The target version of a downgrade in progress.
    PublishDowngrade(Option<String>),
    /// Users, roles or whether authentication is enabled have changed.
    PublishAuthChange,
    /// This member leads in this term, and has applied all entries of earlier terms.
    PublishPromotion(u64),
    /// The index and term of the newest applied entry.
    PublishApplied(u64, u64),
    ToAuthActor(TokenChange),
    ToLeaseKeeper(Vec<lease::Change>),
    /// The events of each new revision.
    ToWatchHub(Vec<(i64, Vec<Event>)>),
    ToRaft(Vec<AppliedChange<W>>),
    Respond(Vec<(W, Result<Reply, Error>)>),
    /// Propose this member's NOSPACE alarm.
    RaiseNoSpace,
    StartCompaction,
    /// Stop, because the cluster has removed this member.
    Leave,
    /// Send the store as it is now to a peer, with this message and v2 tree.
    SendSnapshot(Box<Message>, Image),
    /// Open the database of the leader's snapshot, and pass it to `Replica::replace_store`.
    OpenSnapshot {
        index: u64,
        term: u64,
    },
    /// The store is another one, so its leases and revisions must be read again.
    StoreReplaced,
    /// It is that of the leader's snapshot at this index.
    SnapshotInstalled(u64),
    /// The store lacks the entries from here on, and must not be read.
    StoreLost(StoreLoss),
    /// The store that was lost is replaced, and has every applied entry.
    StoreRepaired,
}
