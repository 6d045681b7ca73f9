//! Point-in-time recovery (`rusd history`): records every change of a cluster, and restores any
//! recorded revision. It is an ordinary etcd client, and never opens a member's data directory.
//!
//! A *target*, a folder or a bucket, holds *runs*: sequences of revisions without a gap. A run is a
//! log of numbered *segments* with the changes, and snapshots taken on the way. A *restore point*
//! is a snapshot and the segments after it. Where revisions were missed the next run begins; where
//! the cluster was restored, that run also begins a new *branch*.
//!
//! Invariants: a file is whole or absent, and never changes. A segment continues where the one
//! before it ends. A snapshot counts once its manifest is there, which is written when the log has
//! reached its revision. Times go back only at a recorded clock step; elapsed time never does.
//!
//! `format`, `codec`, `continuity`, `time_spec`, `keys` and the recorder's `backlog`, `receiver`
//! and `rules` are pure. `target` and `member` do the I/O. The reasons for this design are in
//! docs/decisions/history-as-a-log.md.

pub mod archive;
mod clock_period;
mod codec;
pub mod command_api;
mod continuity;
mod encryption;
mod format;
pub mod keys;
pub mod member;
mod read_ahead;
mod reading;
mod rebuild;
pub mod record;
mod restore_point;
mod run;
pub mod save;
pub mod show;
#[cfg(test)]
mod sim;
pub mod snapshot_file;
pub mod target;
#[cfg(test)]
mod tests;
pub mod time_spec;
mod timeline;
pub mod undo;
mod verify;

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

/// `None` for a file that is missing or damaged.
fn if_intact<T>(read: Result<T>) -> Result<Option<T>> {
    match read {
        Err(Error::Damaged { .. }) => Ok(None),
        read => read.map(Some),
    }
}

/// Who has given a command. The answer is written to it; the rest is no part of the answer.
pub trait Console: std::io::Write {
    /// Something to know about the answer, such as what it lacks.
    fn note(&mut self, text: &str);
    /// Of `total` steps of long work, `done` are done.
    fn progress(&mut self, what: &str, done: u64, total: u64);
}
