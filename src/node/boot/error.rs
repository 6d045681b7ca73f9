//! The errors of a start.

pub(super) type Result<T, E = StartError> = std::result::Result<T, E>;

/// Why a member does not start.
#[derive(Debug, thiserror::Error)]
#[error(transparent)]
pub(crate) enum StartError {
    /// The flags or the emulated release contradict each other, the directory or its cluster.
    #[error("{0}")]
    Flags(String),
    /// Discovery or the peers do not let a new member begin.
    #[error("{0}")]
    Bootstrap(String),
    /// The files are damaged, or do not belong together. None was changed.
    Refused(#[from] rusd_storage::recovery::Refusal),
    Gap(#[from] rusd_state::replica::Gap),
    Directory(#[from] rusd_storage::datadir::DataDirError),
    Wal(#[from] rusd_storage::wal::WalError),
    Engine(#[from] rusd_mvcc::backend::BackendError),
    Io(#[from] std::io::Error),
    /// The plan cannot be carried out.
    Recovery(#[from] Box<dyn std::error::Error + Send + Sync>),
    /// The database file is damaged, and the member cannot start without it either.
    #[error("{0}. Restore a backup, or save what is intact with rusd salvage")]
    Damaged(Box<StartError>),
}
