//! Writes the database file again if another program deletes or replaces it. The member still has
//! the old one open, but a restart would not find it.

use super::Worker;
use rusd_base::pinned_path;
use rusd_storage::checkpoint::{CheckpointError, Way};
use std::time::{Duration, Instant};

/// How long the file stays missing first. Who deletes the whole directory is done by then.
const REWRITE_DELAY: Duration = Duration::from_millis(500);
/// The name that a file gets which was put in the database's place.
const FOREIGN: &str = "db.replaced";

impl Worker {
    /// Returns whether the file is on the disk under its name. Stops the member if it cannot be.
    pub(super) fn restore_file(&mut self, now: Instant) -> bool {
        if !self.parts.checkpoint.is_unlinked() {
            self.unlinked_since = None;
            return true;
        }
        if now - *self.unlinked_since.get_or_insert(now) < REWRITE_DELAY {
            return false;
        }
        let path = self.parts.dir.join("db");
        let kept_as = std::fs::rename(&path, self.parts.dir.join(FOREIGN)).ok().map(|()| FOREIGN);
        let path = path.display();
        match self.write(Way::Replace, false) {
            Ok(()) => tracing::warn!(
                %path,
                "other-file-kept-as" = kept_as,
                "the database file was deleted or replaced: wrote it again"
            ),
            Err(CheckpointError::Stopped) => {}
            Err(error) => {
                let reason = format!("{path} was deleted, and cannot be written again: {error}");
                self.parts.shared.fail(pinned_path::resolve(&reason).into_owned());
            }
        }
        false
    }
}
