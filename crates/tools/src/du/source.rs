//! Gets the database file of a snapshot, a data directory or a running cluster.

use super::scan::FileSize;
use rusd_client::ConnectOptions;
use rusd_history::record::download_snapshot_with_progress;
use rusd_storage::{import, wal};
use rustix::fs::{FlockOperation, flock};
use std::fs::File;
use std::path::{Path, PathBuf};

/// Where a cluster's snapshot goes unless `TMPDIR` is set. `/tmp` is often in memory.
const SCRATCH_DIR: &str = "/var/tmp";

#[derive(Debug)]
pub enum StoreSource {
    /// A snapshot or database file, or a data directory.
    Path(PathBuf),
    Cluster(ConnectOptions),
}

pub struct DatabaseFile {
    pub file: File,
    /// The path or endpoint, for messages.
    pub name: String,
    /// The member's own sizes. Those of a snapshot may differ, since rusd sends no free pages.
    pub size: Option<FileSize>,
    pub warning: Option<String>,
}

/// `progress` gets the bytes of a download, so far and in all.
pub fn open(source: &StoreSource, progress: impl FnMut(u64, u64)) -> Result<DatabaseFile, String> {
    match source {
        StoreSource::Path(path) => open_path(path),
        StoreSource::Cluster(options) => download(options, progress),
    }
}

fn open_path(given: &Path) -> Result<DatabaseFile, String> {
    let path = if given.is_dir() { given.join("member/snap/db") } else { given.to_owned() };
    let name = path.display().to_string();
    // Opening a named pipe would wait for a writer.
    if !path.metadata().map_err(|error| format!("{name}: {error}"))?.is_file() {
        return Err(format!("{name} is not a regular file"));
    }
    let file = File::open(&path).map_err(|error| format!("{name}: {error}"))?;
    // A member reuses pages while it runs, so what is read would be torn.
    if flock(&file, FlockOperation::NonBlockingLockShared) == Err(rustix::io::Errno::AGAIN) {
        return Err(format!("{name} is in use by a running member: use --endpoints instead"));
    }
    let warning = given.is_dir().then(|| unapplied_entries(given, &file)).flatten();
    Ok(DatabaseFile { file, name, size: None, warning })
}

/// After a crash the newest writes are only in the WAL.
fn unapplied_entries(data_dir: &Path, database: &File) -> Option<String> {
    let applied = import::consistent_index(database).ok()?;
    match wal::inspect(&data_dir.join("member/wal"), &mut |_, _| {}) {
        Ok(log) => {
            let count = log.bounds.1.checked_sub(applied).filter(|count| *count > 0)?;
            Some(format!("the last {count} entries are only in the WAL, and are not counted"))
        }
        Err(error) => Some(format!("writes that are only in the WAL are not counted: {error}")),
    }
}

fn download(
    options: &ConnectOptions,
    mut progress: impl FnMut(u64, u64),
) -> Result<DatabaseFile, String> {
    let scratch = std::env::var_os("TMPDIR").filter(|dir| !dir.is_empty());
    let scratch = scratch.map_or_else(|| PathBuf::from(SCRATCH_DIR), PathBuf::from);
    let mut errors = Vec::new();
    for endpoint in &options.endpoints {
        match download_snapshot_with_progress(options, endpoint, &scratch, &mut progress) {
            Ok((file, status)) => {
                let (total, in_use) = (status.db_size as u64, status.db_size_in_use as u64);
                let size = Some(FileSize { total, free: total.saturating_sub(in_use) });
                return Ok(DatabaseFile { file, name: endpoint.clone(), size, warning: None });
            }
            Err(error) => errors.push(format!("{endpoint}: {error}")),
        }
    }
    Err(errors.join("; "))
}
