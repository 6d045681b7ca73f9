//! Where a history is kept: files that are created whole, read, listed and removed, never changed.

mod aws;
mod bucket;
mod connections;
mod folder;

pub(super) use folder::{create_private, parent, scratch_file, unnamed_file};

use super::{Error, Result};
use bytes::Bytes;
use std::io;
use std::path::PathBuf;
use std::time::Duration;

/// A folder or a bucket. Names are relative, with `/` between their parts. All calls block.
pub trait Target: Send + Sync {
    /// Makes a file, whole and durable. False, and nothing is changed, if it is there already.
    fn create(&self, name: &str, bytes: Bytes) -> io::Result<bool>;
    /// A file, or at most so many bytes from its start; `NotFound` if there is none.
    fn read(&self, name: &str, bytes_max: Option<usize>) -> io::Result<Bytes>;
    /// The last parts of the names right below a folder, in any order; none if it is absent.
    fn list(&self, folder: &str) -> io::Result<Vec<String>>;
    /// Removes files; those that are absent are no error.
    fn remove(&self, names: &[String]) -> io::Result<()>;
    /// Removes all below a folder, likewise.
    fn remove_folder(&self, folder: &str) -> io::Result<()>;
    /// Removes what writers that were killed have left half done.
    fn sweep(&self) -> io::Result<()>;
    fn habits(&self) -> Habits;
}

/// How a kind of target is best used.
pub struct Habits {
    /// Between two pieces.
    pub interval: Duration,
    /// Files that are read at a time.
    pub readers: usize,
    /// Where a snapshot lies while it is taken apart.
    pub scratch: PathBuf,
}

/// The target that a path or `s3://BUCKET/PREFIX` names. Nothing is read or written yet.
pub fn open(place: &str) -> Result<Box<dyn Target>> {
    match place.split_once("://") {
        None => Ok(Box::new(folder::Folder(place.into()))),
        Some(("s3", rest)) => Ok(Box::new(bucket::Bucket::new(rest).map_err(Error::at(place))?)),
        Some(_) => Err(Error::Refused(format!("{place} is neither a folder nor s3://BUCKET/PATH"))),
    }
}
