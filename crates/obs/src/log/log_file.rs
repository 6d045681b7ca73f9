//! A log file that follows its path, so that tools such as logrotate need not signal the member.

use std::fs::{self, File, Metadata, OpenOptions};
use std::io;
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

/// A file that is appended to, and opened again when it has been moved or removed.
pub(crate) struct LogFile {
    path: PathBuf,
    /// Permissions of each new file, before the umask.
    mode: u32,
    file: File,
    /// Device and inode of `file`. `None` for a FIFO or a device, which is never opened again.
    identity: Option<(u64, u64)>,
}

fn identity(metadata: &Metadata) -> Option<(u64, u64)> {
    metadata.is_file().then(|| (metadata.dev(), metadata.ino()))
}

impl LogFile {
    /// Opens or creates the file at `path`.
    pub(crate) fn open(path: &Path, mode: u32) -> io::Result<LogFile> {
        let file = OpenOptions::new().append(true).create(true).mode(mode).open(path)?;
        Ok(LogFile { path: path.to_owned(), mode, identity: identity(&file.metadata()?), file })
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// Returns the file to append to, with its length in bytes. If no new file can be opened at the
    /// path, that is the old one under its new name.
    ///
    /// # Errors
    /// The old file was removed, and no new one can be opened: lines would be lost unseen.
    pub(crate) fn current(&mut self) -> io::Result<(&mut File, u64)> {
        if self.identity.is_none() {
            return Ok((&mut self.file, 0));
        }
        let reopened = match fs::metadata(&self.path) {
            Ok(found) if identity(&found) == self.identity => {
                return Ok((&mut self.file, found.len()));
            }
            // Opening a FIFO would block until it has a reader.
            Ok(found) if !found.is_file() => Err(io::Error::other("the path is no longer a file")),
            _ => LogFile::open(&self.path, self.mode),
        };
        match reopened {
            Ok(reopened) => *self = reopened,
            Err(error) if self.file.metadata()?.nlink() == 0 => return Err(error),
            Err(_) => {}
        }
        let length = self.file.metadata()?.len();
        Ok((&mut self.file, length))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Write as _;

    #[test]
    fn lines_go_to_the_moved_file_while_the_path_is_unusable_and_never_to_a_removed_one() {
        let dir = tempfile::tempdir().unwrap();
        let (path, moved) = (dir.path().join("log"), dir.path().join("log.1"));
        let mut log = LogFile::open(&path, 0o600).unwrap();
        let mut write = |line: &str| log.current()?.0.write_all(line.as_bytes());

        fs::rename(&path, &moved).unwrap();
        fs::create_dir(&path).unwrap();
        write("a").unwrap();
        assert_eq!(fs::read_to_string(&moved).unwrap(), "a");

        fs::remove_file(&moved).unwrap();
        write("b").unwrap_err();

        fs::remove_dir(&path).unwrap();
        write("c").unwrap();
        assert_eq!(fs::read_to_string(&path).unwrap(), "c");
    }
}
