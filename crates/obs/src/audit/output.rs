//! The destination of audit lines: a file that rotates, or a FIFO or device that cannot.

use crate::log::{RotatingFile, Rotation};
use std::fs::{self, File, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::{FileTypeExt as _, OpenOptionsExt as _};

/// Only the owner may read the file, since it names keys and users.
const FILE_MODE: u32 = 0o600;

pub(super) enum AuditOutput {
    Rotating(RotatingFile),
    Plain(File),
}

impl AuditOutput {
    pub(super) fn open(path: &str, rotation: &Rotation) -> io::Result<AuditOutput> {
        // A symbolic link does not rotate either: that would rename `/dev/stdout`.
        if !fs::symlink_metadata(path).is_ok_and(|found| !found.is_file()) {
            let file = RotatingFile::open_with_mode(path, rotation.clone(), FILE_MODE)?;
            return Ok(AuditOutput::Rotating(file));
        }
        // Opening a FIFO for writing alone would block until it has a reader.
        let is_fifo = fs::metadata(path).is_ok_and(|found| found.file_type().is_fifo());
        let mut options = OpenOptions::new();
        options.read(is_fifo).append(true).create(true).mode(FILE_MODE);
        options.open(path).map(AuditOutput::Plain)
    }

    /// Appends whole lines. After an error a regular file has none of them, so that a full disk
    /// leaves no half line.
    pub(super) fn write(&mut self, lines: &[u8]) -> io::Result<()> {
        match self {
            AuditOutput::Rotating(file) => file.write_with(lines, append_or_undo),
            AuditOutput::Plain(file) => append_or_undo(file, lines),
        }
    }
}

fn append_or_undo(file: &mut File, lines: &[u8]) -> io::Result<()> {
    let length = file.metadata()?.len();
    file.write_all(lines).inspect_err(|_| {
        // It fails for a FIFO or a device, where nothing can be undone.
        let _ = file.set_len(length);
    })
}
