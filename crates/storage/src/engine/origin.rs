//! Which states of etcd's database file the engine's rows go with: the one that they were imported
//! from, or that was made from them. A small file of its own, written in one go and often: a kill
//! leaves it whole; a power cut may leave an older one, which costs an import.

use super::Engine;
use crate::file_times::FileTimes;
use bytes::Bytes;
use rusd_mvcc::backend::{Backend, BackendError, Batch};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;

/// Its name in the engine's directory.
const NAME: &str = "ORIGIN";
/// Its size: within one page of the system's cache, so that a kill cannot tear it.
const BYTES: usize = 512;
/// Behind the rest.
const SUM_BYTES: usize = 4;

/// The file, and what it says. An unreadable one says nothing.
#[derive(Debug)]
pub(super) struct File {
    file: io::Result<std::fs::File>,
    /// The fingerprint of the file that was imported, or written last.
    whole: Option<Bytes>,
    /// What tells the states between which a file that is being written may be found.
    writing: Option<Bytes>,
}

impl File {
    pub(super) fn read(dir: &Path) -> File {
        let options = &mut std::fs::OpenOptions::new();
        let options = options.read(true).write(true).create(true).truncate(false);
        let file = options.open(dir.join(NAME));
        let mut bytes = [0; BYTES];
        let read = file.as_ref().is_ok_and(|file| file.read_exact_at(&mut bytes, 0).is_ok());
        let (whole, writing) = if read { decode(&bytes) } else { None }.unwrap_or_default();
        File { file, whole, writing }
    }

    fn write(&mut self, whole: Option<Bytes>, writing: Option<Bytes>) -> io::Result<()> {
        let bytes = encode(whole.as_deref(), writing.as_deref());
        (self.whole, self.writing) = (whole, writing);
        match &self.file {
            Ok(file) => file.write_all_at(&bytes, 0),
            Err(error) => Err(io::Error::new(error.kind(), error.to_string())),
        }
    }

    fn sync(&self) -> io::Result<()> {
        self.file.as_ref().map_or(Ok(()), std::fs::File::sync_all)
    }
}

/// What the engine in `dir` remembers of the database file, without opening the engine: see
/// [`Engine::origin`] and [`Engine::origin_writing`].
pub fn read_origin(dir: &Path) -> (Option<Bytes>, Option<Bytes>) {
    let bytes = std::fs::read(dir.join(NAME)).ok().and_then(|bytes| bytes.try_into().ok());
    bytes.and_then(|bytes| decode(&bytes)).unwrap_or_default()
}

/// Whether the engine in `dir` may have been copied there with its times, as by `cp -a`.
pub(super) fn may_be_copied(dir: &Path) -> bool {
    std::fs::metadata(dir.join(NAME)).is_ok_and(|found| !FileTimes::of(&found).was_last_written())
}

fn encode(whole: Option<&[u8]>, writing: Option<&[u8]>) -> [u8; BYTES] {
    let mut bytes = [0; BYTES];
    let mut at = 0;
    for part in [whole, writing].map(Option::unwrap_or_default) {
        // A few digests.
        assert!(at + 1 + part.len() <= BYTES - SUM_BYTES, "{} bytes", part.len());
        bytes[at] = u8::try_from(part.len()).unwrap_or_else(|_| unreachable!("a few digests"));
        bytes[at + 1..][..part.len()].copy_from_slice(part);
        at += 1 + part.len();
    }
    let (rest, sum) = bytes.split_at_mut(BYTES - SUM_BYTES);
    // Of nothing but zeros it would be right, too.
    sum.copy_from_slice(&(!crc32c::crc32c(rest)).to_be_bytes());
    bytes
}

fn decode(bytes: &[u8; BYTES]) -> Option<(Option<Bytes>, Option<Bytes>)> {
    let (rest, sum) = bytes.split_at(BYTES - SUM_BYTES);
    if sum != (!crc32c::crc32c(rest)).to_be_bytes() {
        return None;
    }
    let mut at = 0;
    let mut part = || {
        let length = usize::from(*rest.get(at)?);
        let part = rest.get(at + 1..at + 1 + length)?;
        at += 1 + length;
        Some((!part.is_empty()).then(|| Bytes::copy_from_slice(part)))
    };
    Some((part()?, part()?))
}

impl Engine {
    /// The fingerprint that [`Engine::submit_origin`] or [`Engine::wrote_origin`] left.
    pub fn origin(&self) -> Option<Bytes> {
        self.shared.origin.lock().whole.clone()
    }

    /// What [`Engine::writing_origin`] left, unless the file was finished.
    pub fn origin_writing(&self) -> Option<Bytes> {
        self.shared.origin.lock().writing.clone()
    }

    /// Submits the last batch of an import, and remembers the fingerprint of what was imported when
    /// all of it is in the engine. Waits until both are on the disk.
    pub fn submit_origin(&self, batch: Batch, origin: Bytes) -> Result<(), BackendError> {
        self.shared.desk.lock().is_importing = true;
        self.submit(batch);
        self.flush()?;
        self.shared.desk.lock().is_importing = false;
        self.write_origin(Some(origin), None)?;
        self.sync_origin()
    }

    /// The file is about to become another one, made from the engine's rows: from now on what was
    /// remembered of it says little.
    pub fn writing_origin(&self, states: Bytes) -> Result<(), BackendError> {
        let whole = self.origin();
        self.write_origin(whole, Some(states))
    }

    /// The file is written. If that cannot be remembered, what [`Engine::writing_origin`] left will
    /// do.
    pub fn wrote_origin(&self, origin: Bytes) {
        if let Err(error) = self.write_origin(Some(origin), None) {
            tracing::warn!(%error, "cannot remember etcd's database file");
        }
    }

    fn write_origin(
        &self,
        whole: Option<Bytes>,
        writing: Option<Bytes>,
    ) -> Result<(), BackendError> {
        let written = self.shared.origin.lock().write(whole, writing);
        written.map_err(|error| self.failed(&error))
    }

    pub(super) fn sync_origin(&self) -> Result<(), BackendError> {
        let synced = self.shared.origin.lock().sync();
        synced.map_err(|error| self.failed(&error))
    }

    /// Nothing is lost: the next start imports the file.
    fn failed(&self, error: &io::Error) -> BackendError {
        BackendError(format!("{}: {error}", self.shared.dir.join(NAME).display()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_was_written_is_read_and_what_was_not_is_nothing() {
        let dir = tempfile::tempdir().unwrap();
        let read = || {
            let File { whole, writing, .. } = File::read(dir.path());
            (whole, writing)
        };
        assert_eq!(read(), (None, None));
        let (one, two) = (Bytes::from(vec![7; 64]), Bytes::from(vec![8; 64]));
        File::read(dir.path()).write(Some(one.clone()), None).unwrap();
        assert_eq!(read(), (Some(one.clone()), None));
        File::read(dir.path()).write(Some(one.clone()), Some(two.clone())).unwrap();
        assert_eq!(read(), (Some(one), Some(two)));
        let path = dir.path().join(NAME);
        let mut bytes = std::fs::read(&path).unwrap();
        bytes[40] ^= 1;
        std::fs::write(&path, &bytes).unwrap();
        assert_eq!(read(), (None, None));
        std::fs::write(&path, vec![0; BYTES]).unwrap();
        assert_eq!(read(), (None, None));
    }
}
