//! Why a member has lost its store.

use rusd_mvcc::backend::BackendError;

/// The words by which the file `rusd.outvoted` records [`LossCause::OtherHistory`].
pub const OTHER_HISTORY: &str = "that are not the cluster's";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LossCause {
    /// The store cannot be read or written. What it has is right.
    Corruption,
    /// An entry has had another result on a majority.
    Outvoted,
    /// The store has applied entries that are not in the cluster's log. It may hold the only copy
    /// of acknowledged writes, so it is never deleted.
    OtherHistory,
}

impl LossCause {
    /// The cause in the file `rusd.outvoted`, which an earlier process has written.
    pub fn of_marker(text: &str) -> LossCause {
        if text.contains(OTHER_HISTORY) { LossCause::OtherHistory } else { LossCause::Outvoted }
    }
}

/// Decisions use the cause. The reason is for the operator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoreLoss {
    pub cause: LossCause,
    pub reason: String,
}

impl StoreLoss {
    /// Whether the store's contents are wrong, which no checksum would show.
    pub fn has_diverged(&self) -> bool {
        self.cause != LossCause::Corruption
    }
}

impl From<BackendError> for StoreLoss {
    fn from(BackendError(reason): BackendError) -> StoreLoss {
        StoreLoss { cause: LossCause::Corruption, reason }
    }
}
