//! The destination of audit lines: a file that rotates, or an output that cannot.

use crate::log::{LogFile, RotatingFile, Rotation};
use std::fs::{self, File, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::FileTypeExt as _;

/// Only the owner may read the file, since it names keys and users.
const FILE_MODE: u32 = 0o600;

pub(super) enum AuditOutput {
    Rotating(RotatingFile),
    /// A device, or the target of a symbolic link.
    Plain(LogFile),
    Fifo(File),
    Stdout,
    Stderr,
}

impl AuditOutput {
    pub(super) fn open(path: &str, rotation: &Rotation) -> io::Result<AuditOutput> {
        // Not opened by name: under systemd they are sockets, which cannot be.
        match path {
            "-" | "stdout" | "/dev/stdout" => return Ok(AuditOutput::Stdout),
            "stderr" | "/dev/stderr" => return Ok(AuditOutput::Stderr),
            _ => {}
        }
        // A symbolic link does not rotate either: that would rename the link.
        if !fs::symlink_metadata(path).is_ok_and(|found| !found.is_file()) {
            let file = RotatingFile::open_with_mode(path, rotation.clone(), FILE_MODE)?;
            return Ok(AuditOutput::Rotating(file));
        }
        if fs::metadata(path).is_ok_and(|found| found.file_type().is_fifo()) {
            // Opening it for writing alone would block until it has a reader.
            return OpenOptions::new().read(true).append(true).open(path).map(AuditOutput::Fifo);
        }
        LogFile::open(path.as_ref(), FILE_MODE).map(AuditOutput::Plain)
    }

    /// Appends whole lines. After an error a regular file has none of them, so that a full disk
    /// leaves no half line.
    pub(super) fn write(&mut self, lines: &[u8]) -> io::Result<()> {
        match self {
            AuditOutput::Rotating(file) => file.write_with(lines, append_or_undo),
            AuditOutput::Plain(file) => append_or_undo(file.current()?.0, lines),
            AuditOutput::Fifo(fifo) => fifo.write_all(lines),
            // Their locks keep these lines apart from those of the server's log.
            AuditOutput::Stdout => io::stdout().write_all(lines),
            AuditOutput::Stderr => io::stderr().write_all(lines),
        }
    }
}

fn append_or_undo(file: &mut File, lines: &[u8]) -> io::Result<()> {
    let length = file.metadata()?.len();
    file.write_all(lines).inspect_err(|_| {
        // It fails for a device, where nothing can be undone.
        let _ = file.set_len(length);
    })
}
