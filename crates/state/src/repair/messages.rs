//! The inputs and outputs of [`Repair`](super::Repair). `F` is the file of a copy.

use crate::consistency::digests::Finding;
use crate::consistency::history::Verdict;
use crate::replica::StoreLoss;
use rusd_base::ids::MemberId;
use rusd_cluster::advice;
use rusd_cluster::members::Member;
use rusd_mvcc::backend::BackendError;
use rusd_raft::driver::NodeStatus;
use std::time::Instant;

/// The member's state at the time of an event.
#[derive(Clone, Debug)]
pub struct RepairFacts {
    pub now: Instant,
    pub status: NodeStatus,
    /// The other members, and those of them that Raft's messages reach.
    pub peers: Vec<Member>,
    pub connected: Vec<MemberId>,
    /// Corruption that a reader has met. The store still applies entries that do not need the page.
    pub bad_page: Option<BackendError>,
    /// Only the engine has failed, and a start would rebuild it.
    pub is_rebuildable: bool,
    /// A copy or a leader's snapshot is being opened.
    pub is_installing: bool,
    pub is_disk_full: bool,
    pub is_needed_for_quorum: bool,
    pub has_corrupt_alarm: bool,
    /// The WAL has all entries after this index.
    pub snapshot_index: u64,
    pub durable_commit: u64,
    pub applied_index: u64,
}

#[derive(Debug)]
pub enum RepairEvent<F> {
    /// Time has passed, and the facts may show a bad page or free space.
    Timer,
    /// The store cannot apply entries any more.
    Lost(StoreLoss),
    DigestsDiffer(Finding),
    /// `None` if the donor does not respond.
    HistoryCompared(Option<Verdict>),
    /// A donor or the salvage can deliver a store, and the disk has space for it.
    Offered,
    Fetched(Result<StoreCopy<F>, FetchError>),
    Salvaged(Result<StoreCopy<F>, SalvageFailure>),
    InstallFailed(String),
    /// A leader's snapshot is about to replace the store.
    SnapshotReceived,
    /// A copy or a snapshot has replaced the store that was lost.
    Replaced,
    /// `is_equal` is `None` if no voter had a hash of the same revisions.
    Verified {
        copied_at: Instant,
        is_equal: Option<bool>,
    },
}

#[derive(Debug)]
pub enum RepairEffect<F> {
    /// Stop applying entries to the store, and serving from it. The installation of its replacement
    /// moves its files to `member/aside`.
    Quarantine(StoreLoss),
    /// Allow the quarantined files to be deleted: they hold no write that the new store lacks.
    MarkOldFilesRedundant,
    /// Record on the disk that the store is wrong, so that no restart serves it.
    MarkDiverged(String),
    /// Record the donor of an unverified copy on the disk, or remove the record.
    MarkUnverified(Option<MemberId>),
    /// Compare samples of the log with a donor's. `HistoryCompared` follows.
    CompareHistory(Member),
    /// Request a store that has the entry at `index_min`. `Offered` may follow, and `Fetched` does.
    Fetch {
        donor: Member,
        index_min: u64,
    },
    /// Make a corrected copy of the member's own file. `Offered` may follow, and `Salvaged` does.
    Salvage {
        may_lose_values: bool,
    },
    /// Open the copy, and apply the WAL's later entries. `Replaced` or `InstallFailed` follows.
    Install(StoreCopy<F>),
    /// Compare HashKV with these voters. `Verified` follows.
    Verify {
        voters: Vec<Member>,
        copied_at: Instant,
    },
    RaiseCorruptAlarm,
    Exit(RepairError),
}

/// A database file that is checked and fsynced.
#[derive(Debug)]
pub struct StoreCopy<F> {
    pub file: F,
    /// The index of its newest entry.
    pub index: u64,
    /// The member itself, if the copy was salvaged.
    pub donor: MemberId,
}

/// Why a donor has sent no store.
#[derive(Debug, thiserror::Error)]
pub enum FetchError {
    #[error("it is an etcd, or an older rusd")]
    Foreign,
    /// It has no sound store or does not respond, or this member has no space.
    #[error("{0}")]
    NoOffer(String),
    /// It has offered one, but the transfer or this member's disk has failed.
    #[error("{0}")]
    Failed(String),
}

/// Why the member's own file was not salvaged.
#[derive(Debug)]
pub enum SalvageFailure {
    /// Another attempt may succeed, as when the disk has space again.
    Transient(String),
    Impossible(String),
}

/// Why the member must exit.
#[derive(Debug, thiserror::Error)]
pub enum RepairError {
    /// The engine of a single member has failed, for this reason.
    #[error("{0}")]
    Rebuildable(String),
    /// Why the store was lost, and why there is no other.
    #[error("{0}; the store was not exchanged: {1}")]
    NotReplaced(String, String),
    /// The majority has another entry at this index.
    #[error("{}", advice::other_history(*.0, *.1, "its cluster"))]
    OtherHistory(MemberId, u64),
}
