//! A folder as a target. Files and folders are for their owner alone.

use super::{Habits, Target};
use crate::codec::STEP_BYTES;
use bytes::Bytes;
use rusd_base::clock::{Clock, SystemClock};
use rustix::fs::{CWD, Mode, OFlags, RenameFlags, renameat_with};
use rustix::io::Errno;
use std::fs::{self, DirBuilder, File};
use std::hash::{BuildHasher as _, RandomState};
use std::io::{self, ErrorKind, Read as _, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

/// Files are written here, and get their names when they are whole.
const UNFINISHED: &str = ".unfinished";
/// Nobody writes on a file that was not touched for so long.
const ABANDONED_AFTER: Duration = Duration::from_secs(3600);
/// Leaves a second for the disk until what is safe is two seconds old.
const INTERVAL: Duration = Duration::from_secs(1);
/// Enough for a network file system.
const READERS: usize = 8;

pub struct Folder(pub PathBuf);

impl Target for Folder {
    fn create(&self, name: &str, bytes: Bytes) -> io::Result<bool> {
        let (path, unfinished) = (self.0.join(name), self.0.join(UNFINISHED));
        make_folder(&unfinished)?;
        make_folder(parent(&path))?;
        let draft = unfinished.join(unique_name());
        let mut file = create_private(&draft)?;
        let step = |step| file.write_all(step).map(|()| std::thread::yield_now());
        let written = bytes.chunks(STEP_BYTES).try_for_each(step).and_then(|()| file.sync_data());
        let named = written.and_then(|()| name_if_absent(&draft, &path));
        // What stays is swept.
        let _ = fs::remove_file(&draft);
        let is_new = named?;
        // Also for another writer's file, since the next one builds on it.
        File::open(parent(&path))?.sync_all()?;
        Ok(is_new)
    }

    fn read(&self, name: &str, bytes_max: Option<usize>) -> io::Result<Bytes> {
        let path = self.0.join(name);
        let Some(bytes_max) = bytes_max else { return Ok(fs::read(path)?.into()) };
        let mut file = File::open(path)?;
        let mut bytes = vec![0; file.metadata()?.len().min(bytes_max as u64) as usize];
        file.read_exact(&mut bytes)?;
        Ok(bytes.into())
    }

    fn list(&self, folder: &str) -> io::Result<Vec<String>> {
        let entries = if_there(fs::read_dir(self.0.join(folder)))?.into_iter().flatten();
        entries.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned())).collect()
    }

    fn remove(&self, names: &[String]) -> io::Result<()> {
        names.iter().try_for_each(|name| if_there(fs::remove_file(self.0.join(name))).map(drop))
    }

    fn remove_folder(&self, folder: &str) -> io::Result<()> {
        if_there(fs::remove_dir_all(self.0.join(folder))).map(drop)
    }

    fn sweep(&self) -> io::Result<()> {
        let limit = UNIX_EPOCH + SystemClock.unix().saturating_sub(ABANDONED_AFTER);
        for name in self.list(UNFINISHED)? {
            let path = self.0.join(UNFINISHED).join(name);
            let touched = if_there(fs::metadata(&path).and_then(|file| file.modified()))?;
            if touched.is_some_and(|touched| touched < limit) {
                if_there(fs::remove_file(path))?;
            }
        }
        Ok(())
    }

    fn habits(&self) -> Habits {
        Habits { interval: INTERVAL, readers: READERS, scratch: self.0.join(UNFINISHED) }
    }
}

/// A new file that only its owner may read; an error if the name is taken.
pub fn create_private(path: &Path) -> io::Result<File> {
    File::options().read(true).write(true).create_new(true).mode(0o600).open(path)
}

/// A file without a name on a folder's disk: it goes with the process, however that ends.
pub fn scratch_file(folder: &Path) -> io::Result<File> {
    unnamed_file(folder).or_else(|_| {
        let path = folder.join(unique_name());
        let file = create_private(&path)?;
        fs::remove_file(path)?;
        Ok(file)
    })
}

/// A file that has never had a name, and can be given one. Some file systems have no such files.
pub fn unnamed_file(folder: &Path) -> io::Result<File> {
    let flags = OFlags::TMPFILE | OFlags::RDWR | OFlags::CLOEXEC;
    Ok(rustix::fs::open(folder, flags, Mode::RUSR | Mode::WUSR)?.into())
}

/// Not the id of the process: recorders in two containers have the same.
fn unique_name() -> String {
    format!("rusd-{:016x}", RandomState::new().hash_one(()))
}

fn name_if_absent(draft: &Path, path: &Path) -> io::Result<bool> {
    let named = match renameat_with(CWD, draft, CWD, path, RenameFlags::NOREPLACE) {
        // NFS has no such rename, but links.
        Err(Errno::INVAL | Errno::NOSYS | Errno::NOTSUP) => fs::hard_link(draft, path),
        renamed => renamed.map_err(io::Error::from),
    };
    match named {
        Err(error) if error.kind() == ErrorKind::AlreadyExists => Ok(false),
        named => named.map(|()| true),
    }
}

/// Makes a folder and those above it, so that they outlast a loss of power.
fn make_folder(path: &Path) -> io::Result<()> {
    let is_missing = |folder: &&Path| !folder.as_os_str().is_empty() && !folder.is_dir();
    let missing: Vec<&Path> = path.ancestors().take_while(is_missing).collect();
    for folder in missing.into_iter().rev() {
        DirBuilder::new().recursive(true).mode(0o700).create(folder)?;
        File::open(parent(folder))?.sync_all()?;
    }
    Ok(())
}

/// The folder that a path lies in.
pub fn parent(path: &Path) -> &Path {
    path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

fn if_there<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}
