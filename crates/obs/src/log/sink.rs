//! Where lines go: the standard streams, files, and files that are renamed when they are large.

use super::rotated_files::Old;
use jiff::Timestamp;
use parking_lot::Mutex;
use serde::Deserialize;
use std::fs::{File, OpenOptions};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::sync::mpsc::SyncSender;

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
    File(File),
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
            Sink::File(file) => (&*file).write_all(line),
            Sink::Rotating(file) => file.lock().write(line),
        };
    }
}

pub(super) fn open(path: &str, rotation: Option<&Rotation>) -> io::Result<Sink> {
    Ok(match rotation {
        Some(rotation) => Sink::Rotating(Mutex::new(RotatingFile::open(path, rotation.clone())?)),
        None => Sink::File(append(Path::new(path))?),
    })
}

fn append(path: &Path) -> io::Result<File> {
    OpenOptions::new().append(true).create(true).open(path)
}

/// A log file that is renamed when it has grown too large.
pub(super) struct RotatingFile {
    path: PathBuf,
    file: File,
    size: u64,
    size_max: u64,
    old: Old,
    /// Has old files seen to.
    keeper: SyncSender<()>,
}

impl RotatingFile {
    pub(super) fn open(path: &str, rotation: Rotation) -> io::Result<RotatingFile> {
        let path = PathBuf::from(path);
        if let Some(dir) = path.parent() {
            std::fs::create_dir_all(dir)?;
        }
        let file = append(&path)?;
        let size = file.metadata()?.len();
        let megabytes = match rotation.maxsize {
            0 => Rotation::default().maxsize,
            size => size,
        };
        let old = Old::of(&path, rotation);
        let keeper = old.clone().keep()?;
        let size_max = megabytes.saturating_mul(1 << 20);
        let file = RotatingFile { path, file, size, size_max, old, keeper };
        file.see_to_old();
        Ok(file)
    }

    pub(super) fn write(&mut self, line: &[u8]) -> io::Result<()> {
        if self.size > 0 && self.size + line.len() as u64 > self.size_max {
            self.rotate()?;
        }
        self.size += line.len() as u64;
        self.file.write_all(line)
    }

    fn rotate(&mut self) -> io::Result<()> {
        std::fs::rename(&self.path, self.old.path(Timestamp::now()))?;
        self.file = append(&self.path)?;
        self.size = 0;
        self.see_to_old();
        Ok(())
    }

    fn see_to_old(&self) {
        // Who has been told already, and not begun, sees to this one, too.
        let _ = self.keeper.try_send(());
    }
}
