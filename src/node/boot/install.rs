//! Replaces a running member's database file, and opens a new engine and store on it.

use super::options;
use crate::actors::node_state::NodeState;
use rusd_base::failpoint;
use rusd_config::settings::Config;
use rusd_state::apply::{Machine, Options};
use rusd_state::replica::{CatchUp, LossCause};
use rusd_storage::checkpoint::Checkpoint;
use rusd_storage::checkpointer::{Install, InstalledStore, Replacement};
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
    /// The lost store is in quarantine, so the files in its place are those of a failed attempt.
    is_quarantined: bool,
}

/// For the member that runs in this directory, with this log.
pub fn installer(config: &Config, dir: DataDir, log: WalReader, shared: Arc<NodeState>) -> Install {
    let mut installer =
        Installer { dir, log, shared, options: options(config), is_quarantined: false };
    Box::new(move |replacement| installer.install(replacement).map_err(|error| error.to_string()))
}

impl Installer {
    fn install(&mut self, replacement: &Replacement) -> Result<InstalledStore> {
        failpoint::hit(failpoint::INSTALL_RENAME);
        self.quarantine()?;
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
            // The next start removes what is left.
            let _ = std::fs::remove_dir_all(&path);
        })?;
        self.is_quarantined = false;
        Ok(fresh)
    }

    /// Moves a lost store into quarantine. A failure stops the repair only if that store may have
    /// writes that no other has.
    fn quarantine(&mut self) -> Result<()> {
        if let Some(loss) = self.shared.store.loss().filter(|_| !self.is_quarantined) {
            match quarantine::keep(&self.dir, &loss.reason) {
                Ok(path) => tracing::warn!(path = %path.display(), "set the old store aside"),
                Err(error) if loss.cause == LossCause::OtherHistory => {
                    return Err(format!("failed to set the old store aside: {error}").into());
                }
                Err(error) => tracing::warn!(%error, "failed to set the old store aside"),
            }
            self.is_quarantined = true;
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

    fn open(
        &self,
        path: &Path,
        database: File,
        replacement: &Replacement,
    ) -> Result<InstalledStore> {
        let (node_id, cluster_id) = (self.shared.member_id.0, self.shared.cluster_id.0);
        let engine = Arc::new(open_engine(path, Metadata { node_id, cluster_id })?.engine);
        engine.set_memtables_max(self.options.memory.memtables);
        // It was verified when it was received.
        import::import(&self.dir.snap_db(), &database, Trust::Known, &engine)?;
        let mut machine = Machine::open(engine.clone(), self.options)?;
        if let Replacement::Store(_, catch_up) = replacement {
            self.catch_up(&mut machine, catch_up)?;
        }
        let checkpoint = Checkpoint::of(&self.dir.snap(), database, &engine)?;
        Ok(InstalledStore { checkpoint, engine, machine })
    }

    fn catch_up(&self, machine: &mut Machine, catch_up: &CatchUp) -> Result<()> {
        machine.want_events(false);
        catch_up.begin(machine)?;
        let visit = &mut |entry| {
            CatchUp::replay(machine, &entry).map_err(|it| WalError::Stopped(it.to_string()))
        };
        Ok(self.log.for_each(catch_up.entries.start, catch_up.entries.end - 1, visit)?)
    }
}
