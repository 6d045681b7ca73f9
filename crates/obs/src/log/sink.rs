//! Where lines go: the standard streams, files, and files that are renamed when they are large.

use super::log_file::LogFile;
use super::rotated_files::Old;
use jiff::Timestamp;
use parking_lot::Mutex;
use serde::Deserialize;
use std::fs::File;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::sync::mpsc::SyncSender;

/// Permissions of a new log file, before the umask.
const LOG_FILE_MODE: u32 = 0o666;

/// When a log file is renamed and a new one begun.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct Rotation {
    /// Megabytes of one file; 0: 100.
    pub maxsize: u64,
    /// Days that old files are kept; 0: for ever.
    pub maxage: u64,
    /// Old files kept; 0: all.
    pub maxbackups: usize,
    /// Name old files by local time instead of UTC.
    pub localtime: bool,
    /// Compress old files.
    pub compress: bool,
}

impl Default for Rotation {
    fn default() -> Rotation {
        Rotation { maxsize: 100, maxage: 0, maxbackups: 0, localtime: false, compress: false }
    }
}

pub(super) enum Sink {
    Stderr,
    Stdout,
    File(Mutex<LogFile>),
    Rotating(Mutex<RotatingFile>),
}

impl Sink {
    /// One write per line: stderr has no buffer, and stdout's passes whole lines on.
    pub(super) fn write(&self, line: &[u8]) {
        let _ = match self {
            Sink::Stderr => io::stderr().lock().write_all(line),
            Sink::Stdout => {
                let mut out = io::stdout().lock();
                out.write_all(line).and_then(|()| out.flush())
            }
            Sink::File(file) => file.lock().current().and_then(|(file, _)| file.write_all(line)),
            Sink::Rotating(file) => file.lock().write(line),
        };
    }
}

pub(super) fn open(path: &str, rotation: Option<&Rotation>) -> io::Result<Sink> {
    Ok(match rotation {
        Some(rotation) => Sink::Rotating(Mutex::new(RotatingFile::open(path, rotation.clone())?)),
        None => Sink::File(Mutex::new(LogFile::open(Path::new(path), LOG_FILE_MODE)?)),
    })
}

/// A log file that is renamed when it has grown too large.
pub(crate) struct RotatingFile {
    file: LogFile,
    size_max: u64,
    old: Old,
    /// Has old files seen to.
    keeper: SyncSender<()>,
}

impl RotatingFile {
    pub(super) fn open(path: &str, rotation: Rotation) -> io::Result<RotatingFile> {
        RotatingFile::open_with_mode(path, rotation, LOG_FILE_MODE)
    }

    pub(crate) fn open_with_mode(path: &str, rotation: Rotation, mode: u32) -> io::Result<Self> {
        let path = PathBuf::from(path);
        if let Some(dir) = path.parent() {
            std::fs::create_dir_all(dir)?;
        }
        let file = LogFile::open(&path, mode)?;
        let megabytes = match rotation.maxsize {
            0 => Rotation::default().maxsize,
            size => size,
        };
        let old = Old::of(&path, rotation);
        let keeper = old.clone().keep()?;
        let size_max = megabytes.saturating_mul(1 << 20);
        let file = RotatingFile { file, size_max, old, keeper };
        file.see_to_old();
        Ok(file)
    }

    pub(super) fn write(&mut self, line: &[u8]) -> io::Result<()> {
        self.write_with(line, File::write_all)
    }

    /// Rotates if `line` does not fit, and has `write` append it.
    pub(crate) fn write_with(
        &mut self,
        line: &[u8],
        write: fn(&mut File, &[u8]) -> io::Result<()>,
    ) -> io::Result<()> {
        let (file, size) = self.file.current()?;
        if size == 0 || size + line.len() as u64 <= self.size_max {
            return write(file, line);
        }
        // The file is missing if it was moved, and no new one could be created.
        match std::fs::rename(self.file.path(), self.old.path(Timestamp::now())) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
        let written = self.file.current().and_then(|(file, _)| write(file, line));
        self.see_to_old();
        written
    }

    fn see_to_old(&self) {
        // Who has been told already, and not begun, sees to this one, too.
        let _ = self.keeper.try_send(());
    }
}
