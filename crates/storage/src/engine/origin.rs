//! Records the engine's [`Origin`]. It changes with every checkpoint, so it has a small file of its
//! own. A kill leaves that whole; a power cut may leave an older one, which costs an import.

use super::Engine;
use crate::file_identity::{ORIGIN_FILE, Origin};
use bytes::Bytes;
use rusd_mvcc::backend::{Backend, BackendError, Batch};
use std::fs::File;
use std::io;
use std::path::Path;

pub(super) fn open(dir: &Path) -> io::Result<File> {
    File::options().read(true).write(true).create(true).truncate(false).open(dir.join(ORIGIN_FILE))
}

impl Engine {
    /// The fingerprint that [`Engine::submit_origin`] or [`Engine::wrote_origin`] recorded.
    pub fn origin(&self) -> Option<Bytes> {
        self.read_origin().whole
    }

    pub(crate) fn read_origin(&self) -> Origin {
        self.shared.origin.as_ref().ok().and_then(Origin::read_from).unwrap_or_default()
    }

    /// Submits the last batch of an import, and then records the imported file's fingerprint. Waits
    /// until both are on the disk.
    pub fn submit_origin(&self, batch: Batch, origin: Bytes) -> Result<(), BackendError> {
        self.shared.progress.lock().is_importing = true;
        self.submit(batch);
        self.flush()?;
        self.shared.progress.lock().is_importing = false;
        self.write_origin(Origin { whole: Some(origin), writing: None })?;
        self.sync_origin()
    }

    /// Records the states in which the checkpoint that begins may leave the file.
    pub fn writing_origin(&self, states: Bytes) -> Result<(), BackendError> {
        self.write_origin(Origin { whole: self.origin(), writing: Some(states) })
    }

    /// Records the file after a checkpoint. If that fails, [`Engine::writing_origin`] covers it.
    pub fn wrote_origin(&self, origin: Bytes) {
        if let Err(error) = self.write_origin(Origin { whole: Some(origin), writing: None }) {
            tracing::warn!(%error, "cannot remember etcd's database file");
        }
    }

    fn write_origin(&self, origin: Origin) -> Result<(), BackendError> {
        let file = self.shared.origin.as_ref().map_err(|error| self.origin_error(error))?;
        origin.write_to(file).map_err(|error| self.origin_error(&error))
    }

    pub(super) fn sync_origin(&self) -> Result<(), BackendError> {
        let synced = self.shared.origin.as_ref().map_or(Ok(()), File::sync_all);
        synced.map_err(|error| self.origin_error(&error))
    }

    fn origin_error(&self, error: &io::Error) -> BackendError {
        BackendError(format!("{}: {error}", self.shared.dir.join(ORIGIN_FILE).display()))
    }
}
