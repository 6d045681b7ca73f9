//! File operations that the WAL, the engine and the data directory share.

use std::fs::{File, OpenOptions};
use std::io::{self, ErrorKind};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

/// Modes of directories and files (etcd v3.5.17 `client/pkg/fileutil` PrivateDirMode,
/// PrivateFileMode).
pub const DIR_MODE: u32 = 0o700;
const FILE_MODE: u32 = 0o600;

/// Options to read and write a file, which gets etcd's mode if it is created.
pub fn read_write() -> OpenOptions {
    File::options().read(true).write(true).mode(FILE_MODE).clone()
}

/// Fsyncs a file or a directory.
pub fn sync(path: &Path) -> io::Result<()> {
    File::open(path)?.sync_all()
}

/// Turns "not found" into `None`.
pub fn if_found<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}

pub fn unless_missing(result: io::Result<()>) -> io::Result<()> {
    if_found(result).map(drop)
}
