//! Another database in the place of a running member's, and engine and machine on it.

use super::options;
use crate::actors::checkpointer::{Fresh, Install, Replacement};
use crate::actors::node_state::NodeState;
use rusd_base::failpoint;
use rusd_config::settings::Config;
use rusd_state::apply::{Machine, Options};
use rusd_state::replica::{CatchUp, OTHER_HISTORY};
use rusd_storage::checkpoint::Checkpoint;
use rusd_storage::datadir::DataDir;
use rusd_storage::import::{self, Trust};
use rusd_storage::markers::Outvoted;
use rusd_storage::quarantine;
use rusd_storage::recovery::execute::{Result, open_engine};
use rusd_storage::wal::{Metadata, WalError, WalReader};
use std::fs::File;
use std::path::Path;
use std::sync::Arc;

struct Installer {
    dir: DataDir,
    log: WalReader,
    shared: Arc<NodeState>,
    options: Options,
    /// The store that was given up is set aside: the files in its place may be those of an attempt
    /// that failed.
    is_aside: bool,
}

/// For the member that runs in this directory, with this log.
pub fn installer(config: &Config, dir: DataDir, log: WalReader, shared: Arc<NodeState>) -> Install {
    let mut installer = Installer { dir, log, shared, options: options(config), is_aside: false };
    Box::new(move |replacement| installer.install(replacement).map_err(|error| error.to_string()))
}

impl Installer {
    fn install(&mut self, replacement: &Replacement) -> Result<Fresh> {
        failpoint::hit(failpoint::INSTALL_RENAME);
        self.set_aside()?;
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
        let fresh = self.open(&path, database, replacement).inspect_err(|_| {
            // What stays of it the next start removes.
            let _ = std::fs::remove_dir_all(&path);
        })?;
        self.is_aside = false;
        Ok(fresh)
    }

    /// To serve again counts for more than the look at what went wrong, unless the store may have
    /// writes that no other has.
    fn set_aside(&mut self) -> Result<()> {
        if let Some(reason) = self.shared.store.loss_reason().filter(|_| !self.is_aside) {
            match quarantine::keep(&self.dir, &reason) {
                Ok(path) => tracing::warn!(path = %path.display(), "set the old store aside"),
                Err(error) if reason.contains(OTHER_HISTORY) => {
                    return Err(format!("failed to set the old store aside: {error}").into());
                }
                Err(error) => tracing::warn!(%error, "failed to set the old store aside"),
            }
            self.is_aside = true;
        }
        Ok(())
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

    fn open(&self, path: &Path, database: File, replacement: &Replacement) -> Result<Fresh> {
        let (node_id, cluster_id) = (self.shared.member_id.0, self.shared.cluster_id.0);
        let engine = Arc::new(open_engine(path, Metadata { node_id, cluster_id })?.engine);
        engine.set_memtables_max(self.options.memory.memtables);
        // It was looked through when it came.
        import::import(&self.dir.snap_db(), &database, Trust::Known, &engine)?;
        let mut machine = Machine::open(engine.clone(), self.options)?;
        if let Replacement::Store(_, catch_up) = replacement {
            self.feed(&mut machine, catch_up)?;
        }
        let checkpoint = Checkpoint::of(&self.dir.snap(), database, &engine)?;
        Ok(Fresh { checkpoint, engine, machine })
    }

    fn feed(&self, machine: &mut Machine, catch_up: &CatchUp) -> Result<()> {
        machine.want_events(false);
        catch_up.begin(machine)?;
        let visit = &mut |entry| CatchUp::feed(machine, &entry).map_err(WalError::Stopped);
        Ok(self.log.for_each(catch_up.entries.start, catch_up.entries.end - 1, visit)?)
    }
}
