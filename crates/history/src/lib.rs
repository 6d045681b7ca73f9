//! Point-in-time recovery (`rusd history`): records every change of a cluster, and restores any
//! recorded revision. It is an ordinary etcd client, and never opens a member's data directory.
//!
//! A *target*, a folder or a bucket, holds *stretches*: rows of revisions without a gap. A stretch
//! is a log of numbered *pieces* with the changes, and *bases*, which are snapshots taken on the
//! way. A moment is a base and the pieces behind it. Where revisions were missed the next stretch
//! begins; where the cluster was restored, that stretch also begins a new *branch*.
//!
//! Invariants: a file is whole or absent, and never changes. A piece goes on where the one before
//! it ends. A base counts once its manifest is there, which is written when the log has reached its
//! revision. Times in a stretch never go back.
//!
//! `format`, `time_spec`, `keys`, `record::backlog` and `record::rules` are pure. `target` and
//! `member` do the I/O. Why it is so: docs/decisions/history-as-a-log.md.

pub mod archive;
mod format;
pub mod keys;
pub mod member;
mod read_ahead;
pub mod record;
mod restore_point;
pub mod save;
pub mod show;
pub mod snapshot_file;
mod state;
pub mod target;
#[cfg(test)]
mod tests;
pub mod time_spec;
pub mod undo;

/// Why a command, or one attempt of the recorder, has failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A file or an object could not be read or written; another try may work.
    #[error("{name}: {source}")]
    Io { name: String, source: std::io::Error },
    /// A file of the target is missing, or not what was written.
    #[error("{name} {why}")]
    Damaged { name: String, why: &'static str },
    /// A member did not answer, or refused; in its words.
    #[error("{0}")]
    Cluster(String),
    /// What was asked for cannot be had.
    #[error("{0}")]
    Refused(String),
    /// The answer could not be printed.
    #[error("cannot print: {0}")]
    Output(#[from] std::io::Error),
}

pub type Result<T> = std::result::Result<T, Error>;

impl Error {
    /// Whether this machine's file system has failed, and not a member or a bucket.
    fn is_local(&self) -> bool {
        matches!(self, Error::Io { source, .. } if source.raw_os_error().is_some())
    }

    /// For `map_err`: names the file that an error of the system is about.
    fn at(name: impl std::fmt::Display) -> impl Fn(std::io::Error) -> Error {
        move |source| Error::Io { name: name.to_string(), source }
    }
}

/// Who has given a command. The answer is written to it; the rest is no part of the answer.
pub trait Console: std::io::Write {
    /// Something to know about the answer, such as what it lacks.
    fn note(&mut self, text: &str);
    /// Of `total` steps of long work, `done` are done.
    fn progress(&mut self, what: &str, done: u64, total: u64);
}
