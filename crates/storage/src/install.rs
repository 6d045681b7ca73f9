//! Replaces a running member's database file, and opens a new engine and store on it
//! (docs/decisions/install-by-swap.md). No checkpointer may run meanwhile.

use crate::checkpoint::Checkpoint;
use crate::datadir::DataDir;
use crate::engine::Engine;
use crate::import::{self, Trust};
use crate::markers::Outvoted;
use crate::quarantine;
use crate::recovery::execute::{Result, open_engine};
use crate::snap::Received;
use crate::wal::{Metadata, WalError, WalReader};
use rusd_base::failpoint;
use rusd_state::apply::{Machine, Options};
use rusd_state::replica::{CatchUp, LossCause, StoreLoss};
use std::fs::File;
use std::path::Path;
use std::sync::Arc;

/// A database that is to take the place of the file and the engine.
#[derive(Debug)]
pub enum Replacement {
    /// That of a leader's snapshot at this index. If that fails the process ends: the WAL has
    /// dropped what the member had, and a start goes on from what is on the disk.
    Snapshot(u64),
    /// Another member's, for a store that is lost. If that fails there may be another.
    Store(Box<Received>, CatchUp),
}

/// The store that is opened on a [`Replacement`].
pub struct InstalledStore {
    pub checkpoint: Checkpoint,
    pub engine: Arc<Engine>,
    pub machine: Machine,
}

pub struct Installer {
    pub dir: DataDir,
    pub log: WalReader,
    pub identity: Metadata,
    pub options: Options,
    /// The lost store is in quarantine, so the files in its place are those of a failed attempt.
    pub is_quarantined: bool,
}

impl Installer {
    /// Installs `replacement`. If the old store is lost, its files go into quarantine first.
    pub fn install(
        &mut self,
        replacement: &Replacement,
        loss: Option<&StoreLoss>,
    ) -> Result<InstalledStore> {
        failpoint::hit(failpoint::INSTALL_RENAME);
        if let Some(loss) = loss.filter(|_| !self.is_quarantined) {
            match quarantine::keep(&self.dir, &loss.reason) {
                Ok(path) => tracing::warn!(path = %path.display(), "set the old store aside"),
                // Only that store may have writes that no other has.
                Err(error) if loss.cause == LossCause::OtherHistory => {
                    return Err(format!("failed to set the old store aside: {error}").into());
                }
                Err(error) => tracing::warn!(%error, "failed to set the old store aside"),
            }
            self.is_quarantined = true;
        }
        let (index, is_there) = match replacement {
            Replacement::Snapshot(index) => (*index, self.dir.install_received(*index)?),
            Replacement::Store(file, _) => {
                (self.index_in_log(file.temporary())?, self.dir.install(file.temporary())?)
            }
        };
        let database = self.dir.take_database().filter(|_| is_there);
        let database = database.ok_or("the database that came with it is gone")?;
        // From here on a start makes its engine from the new file.
        Outvoted::of(self.dir.member()).remove()?;
        failpoint::hit(failpoint::INSTALL_IMPORT);
        let path = self.dir.engine_at(index);
        // After an error, the next start removes what is left.
        let opened = self.open(&path, database, replacement);
        let installed = opened.inspect_err(|_| drop(std::fs::remove_dir_all(&path)))?;
        self.is_quarantined = false;
        Ok(installed)
    }

    /// The entry that a store has reached, unless this log has another one there.
    fn index_in_log(&self, path: &Path) -> Result<u64> {
        let (index, term) = import::position(&File::open(path)?)?;
        let (first, _) = self.log.bounds();
        if index + 1 < first {
            return Err(format!("it ends at entry {index}, and the log begins at {first}").into());
        }
        // The log may begin right behind it.
        let there = self.log.entries(index, index + 1, u64::MAX).unwrap_or_default();
        if there.iter().any(|entry| entry.term != term) {
            return Err(format!("it is of another log, whose entry {index} has term {term}").into());
        }
        Ok(index)
    }

    fn open(&self, path: &Path, file: File, replacement: &Replacement) -> Result<InstalledStore> {
        let engine = Arc::new(open_engine(path, self.identity)?.engine);
        engine.set_memtables_max(self.options.memory.memtables);
        // It was verified when it was received.
        import::import(&self.dir.snap_db(), &file, Trust::Known, &engine)?;
        let mut machine = Machine::open(engine.clone(), self.options)?;
        if let Replacement::Store(_, catch_up) = replacement {
            machine.want_events(false);
            catch_up.begin(&mut machine)?;
            self.log.for_each(catch_up.entries.start, catch_up.entries.end - 1, &mut |entry| {
                let replayed = CatchUp::replay(&mut machine, &entry);
                replayed.map_err(|error| WalError::Stopped(error.to_string()))
            })?;
        }
        let checkpoint = Checkpoint::of(&self.dir.snap(), file, &engine)?;
        Ok(InstalledStore { checkpoint, engine, machine })
    }
}
