//! Inspects the configured paths. After a mount or a rename they no longer lead to the directory
//! that the process has locked. Everything here blocks.

use rusd_config::Config;
use rusd_storage::datadir::newest_engine;
use rusd_storage::import;
use rusd_storage::wal::Wal;
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::ErrorKind;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// How long the files must stay as they are before a copy counts as finished.
const QUIET_TIME: Duration = Duration::from_secs(2);
/// Levels of directories in which a copy is noticed.
const DEPTH_MAX: usize = 6;

/// `member` in `--data-dir`, and the directory of the WAL.
#[derive(Clone)]
pub struct DataPaths {
    member: PathBuf,
    wal: PathBuf,
}

impl DataPaths {
    pub fn of(config: &Config) -> DataPaths {
        let member = config.data_dir.join("member");
        DataPaths { wal: config.wal_dir.clone().unwrap_or_else(|| member.join("wal")), member }
    }

    /// Whether there is a WAL, a database or an engine, or a directory that cannot be read.
    pub fn has_data(&self) -> bool {
        let has_database = match File::open(self.member.join("snap/db")) {
            Ok(file) => !import::is_blank(&file),
            Err(error) => error.kind() != ErrorKind::NotFound,
        };
        let has_wal = Wal::exists(&self.wal) || Wal::exists(&self.member.join("wal"));
        has_database || has_wal || newest_engine(&self.member).exists()
    }

    /// Whether the paths still lead to this `member/snap`, and to a readable directory for the WAL.
    pub fn lead_to(&self, snap: &Path) -> bool {
        let identity = |dir: &Path| fs::metadata(dir).ok().map(|it| (it.dev(), it.ino()));
        identity(&self.member.join("snap")).is_some_and(|found| Some(found) == identity(snap))
            && fs::read_dir(&self.wal).is_ok()
    }

    /// Watches the files for [`QUIET_TIME`], and returns whether none has appeared or grown.
    pub fn are_quiet(&self) -> bool {
        let before = self.sizes();
        std::thread::sleep(QUIET_TIME);
        before == self.sizes()
    }

    fn sizes(&self) -> BTreeMap<PathBuf, u64> {
        let mut sizes = BTreeMap::new();
        add_sizes(&self.member, DEPTH_MAX, &mut sizes);
        add_sizes(&self.wal, 1, &mut sizes);
        // --wal-dir may hold other programs' files, which never stop growing.
        let is_segment = |path: &Path| path.to_string_lossy().contains(".wal");
        sizes.retain(|path, _| path.starts_with(&self.member) || is_segment(path));
        sizes
    }
}

fn add_sizes(dir: &Path, depth: usize, sizes: &mut BTreeMap<PathBuf, u64>) {
    for entry in fs::read_dir(dir).into_iter().flatten().flatten() {
        let Ok(metadata) = entry.metadata() else { continue };
        sizes.insert(entry.path(), metadata.len());
        if metadata.is_dir() && depth > 1 {
            add_sizes(&entry.path(), depth - 1, sizes);
        }
    }
}
