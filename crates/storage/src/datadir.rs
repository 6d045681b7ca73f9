//! The data directory: where things are, and who may use it.

use super::checkpoint::superseded;
use super::file_identity::is_same_file;
use super::files::{self, DIR_MODE, if_found, unless_missing};
use super::ownership;
use rusd_base::pinned_path;
use rustix::fs::FlockOperation;
use std::fs::{DirBuilder, File};
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Permission bits of a mode.
const PERMISSION_BITS: u32 = 0o777;
/// What the names of engines' directories begin with.
const ENGINE: &str = "fjall";
/// The probe that tells whether a directory can be written, as etcd's.
const TOUCH: &str = ".touch";
pub(super) const LOCK_FILE: &str = "rusd.lock";
/// `etcdutl defrag` releases the database's lock just before it renames its copy over the file.
/// After waiting for that lock, a member allows this long for the rename.
const TOOL_RENAME_PAUSE: Duration = Duration::from_millis(500);

/// Why the directory cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum DataDirError {
    /// The system refused.
    #[error("data directory: {path}: {source}")]
    Io { path: PathBuf, source: std::io::Error },
}

fn io(path: &Path) -> impl FnOnce(std::io::Error) -> DataDirError + '_ {
    move |source| DataDirError::Io { path: path.to_owned(), source }
}

/// A data directory that this process owns for as long as the value lives. Its paths are pinned
/// (`base/pinned_path.rs`): they stay with the directories that were locked.
///
/// The locks: etcd takes a flock on `member/snap/db`, and so do we; where it is not there yet,
/// before the checkpoint gets that name. Since that file may be replaced, there are flocks on
/// `member` itself and, for older versions of rusd, on `member/rusd.lock`. What keeps an etcd and
/// us apart in any case are the locks on the WAL segments (see `wal::Wal`), which both sides take.
#[derive(Debug)]
pub struct DataDir {
    member: PathBuf,
    snap: PathBuf,
    /// Holds the flock on `member`, where the file system locks directories.
    _directory_lock: File,
    lock_file: Option<File>,
    /// `member/snap/db`, if there is one, with its flock.
    database: Option<File>,
    /// A database file of no use, which stays locked so that no tool gets it before it is replaced.
    forgotten: Option<File>,
}

impl DataDir {
    /// Makes the directories that are missing, checks the modes as etcd does, and takes the locks.
    /// While another process has them it waits, as etcd does: the one before may still be about to
    /// end. It leaves no file behind; see [`DataDir::claim`].
    pub fn open(root: &Path) -> Result<DataDir, DataDirError> {
        touch_dir_all(root)?;
        let named = root.join("member");
        touch_dir_all(&named)?;
        let member = pinned_path::pin(&named).map_err(io(&named))?;
        let directory_lock = File::open(&member).map_err(io(&named))?;
        // NFS locks only what is open for writing.
        let is_locked = flock(&directory_lock, &named).is_ok();
        let path = member.join(LOCK_FILE);
        let lock_file = match open_lock_file(&path, !is_locked) {
            Ok(file) => flock(&file, &path).map(|()| Some(file))?,
            // Missing, or left by another user.
            Err(_) if is_locked => None,
            Err(error) => return Err(io(&path)(error)),
        };
        let snap = named.join("snap");
        touch_dir_all(&snap)?;
        let snap = pinned_path::pin(&snap).map_err(io(&snap))?;
        let database = lock_database(&snap.join("db"))?;
        Ok(DataDir {
            member,
            snap,
            _directory_lock: directory_lock,
            lock_file,
            database,
            forgotten: None,
        })
    }

    /// Creates the lock file, once the start will not be refused.
    pub fn claim(&mut self) {
        if self.lock_file.is_none() {
            // An older rusd that has it waits for the database's lock, or fails on the WAL's.
            let try_lock = FlockOperation::NonBlockingLockExclusive;
            let file = open_lock_file(&self.member.join(LOCK_FILE), true).ok();
            self.lock_file = file.filter(|file| rustix::fs::flock(file, try_lock).is_ok());
        }
    }

    /// etcd's database file, if there is one.
    pub fn database(&self) -> Option<&File> {
        self.database.as_ref()
    }

    /// The same, for whoever keeps it from now on: its lock ends with it.
    pub fn take_database(&mut self) -> Option<File> {
        self.database.take()
    }

    /// There is none that is worth anything; another is about to get its name.
    pub fn forget_database(&mut self) {
        self.forgotten = self.database.take().or(self.forgotten.take());
    }

    /// Closes the file of [`DataDir::forget_database`], once a checkpoint has replaced it.
    pub fn release_forgotten_database(&mut self) {
        self.forgotten = None;
    }

    /// Puts the database that a leader sent with its snapshot at `index` into the place of the one
    /// that is there (etcd v3.5.17 `server/etcdserver/backend.go` openSnapshotBackend). False if
    /// there is none.
    pub fn install_received(&mut self, index: u64) -> Result<bool, DataDirError> {
        self.install(&self.snap().join(format!("{index:016x}.snap.db")))
    }

    /// The same with any file in `member/snap`.
    pub fn install(&mut self, received: &Path) -> Result<bool, DataDirError> {
        // IMPORTANT: locked before it gets the name.
        let Some(file) = lock_database(received)? else { return Ok(false) };
        let (db, snap) = (self.snap_db(), self.snap());
        let old = files::read_write().open(&db).ok();
        std::fs::rename(received, &db).map_err(io(&db))?;
        files::sync(&snap).map_err(io(&snap))?;
        if let Some(Err(error)) = old.as_ref().map(superseded::invalidate) {
            tracing::warn!(%error, "failed to invalidate the replaced database file");
        }
        (self.database, self.forgotten) = (Some(file), None);
        Ok(true)
    }

    /// `member`.
    pub fn member(&self) -> PathBuf {
        self.member.clone()
    }

    /// `member/wal`, which [`super::wal::Wal`] makes.
    pub fn wal(&self) -> PathBuf {
        self.member().join("wal")
    }

    /// `member/snap`.
    pub fn snap(&self) -> PathBuf {
        self.snap.clone()
    }

    /// `member/snap/db`.
    pub fn snap_db(&self) -> PathBuf {
        self.snap().join("db")
    }

    /// Where the engine is, which [`super::engine::Engine`] makes: `member/fjall`, or the directory
    /// of the newest snapshot that a leader sent.
    pub fn engine(&self) -> PathBuf {
        newest_engine(&self.member())
    }

    /// The directory of the engine for a snapshot or a repair at `index`. The one before stays
    /// for as long as it is read.
    pub fn engine_at(&self, index: u64) -> PathBuf {
        // A store may be exchanged for one of the same index, and the newest has the highest name.
        let newest = engines(&self.member()).pop();
        let newest = newest.and_then(|name| u64::from_str_radix(name.split_once('-')?.1, 16).ok());
        let index = newest.map_or(index, |newest| index.max(newest.saturating_add(1)));
        self.member().join(format!("{ENGINE}-{index:016x}"))
    }

    /// Where the empty engine is of a member that starts without its store.
    pub fn stand_in_engine(&self) -> PathBuf {
        self.member().join(format!("{ENGINE}-stand-in"))
    }

    /// Removes engines that a newer one has replaced. To be called before any is open. One that
    /// cannot be removed only costs space, and is logged.
    pub fn remove_old_engines(&self) -> Result<(), DataDirError> {
        let newest = self.engine();
        let old = engines(&self.member).into_iter().map(|name| self.member.join(name));
        for path in old.filter(|path| *path != newest) {
            if let Err(error) = std::fs::remove_dir_all(&path) {
                tracing::warn!(path = %path.display(), %error, "failed to remove an old engine");
            }
        }
        let stand_in = self.stand_in_engine();
        unless_missing(std::fs::remove_dir_all(&stand_in)).map_err(io(&stand_in))
    }

    /// Begins a new engine beside one that this user cannot use, as after a run by root.
    pub fn abandon_inaccessible_engine(&self) -> Result<(), DataDirError> {
        let engine = self.engine();
        if !engine.exists() || ownership::is_accessible(&engine) {
            return Ok(());
        }
        tracing::warn!(dir = %engine.display(), "the engine has another user's files: rebuilding");
        let next = self.engine_at(0);
        std::fs::create_dir(&next).map_err(io(&next))
    }
}

fn open_lock_file(path: &Path, create: bool) -> std::io::Result<File> {
    let file = files::read_write().create(create).open(path)?;
    if create {
        ownership::inherit(&file, path);
    }
    Ok(file)
}

/// The directory of `member` in which its engine is.
pub fn newest_engine(member: &Path) -> PathBuf {
    member.join(engines(member).pop().unwrap_or_else(|| ENGINE.to_owned()))
}

/// Names of directories with engines, the newest last.
fn engines(member: &Path) -> Vec<String> {
    let entries = std::fs::read_dir(member).into_iter().flatten().flatten();
    let names = entries.filter_map(|entry| entry.file_name().into_string().ok());
    let is_engine = |name: &String| match name.strip_prefix(ENGINE) {
        Some("") => true,
        Some(index) => index.strip_prefix('-').is_some_and(|index| {
            index.len() == 16 && index.bytes().all(|byte| byte.is_ascii_hexdigit())
        }),
        None => false,
    };
    let mut names: Vec<String> = names.filter(is_engine).collect();
    // The index is of one width.
    names.sort_unstable();
    names
}

/// Opens etcd's database file, if there is one, and waits until no other process has it, as etcd
/// waits for us.
fn lock_database(path: &Path) -> Result<Option<File>, DataDirError> {
    let opened = if_found(files::read_write().open(path));
    let Some(file) = opened.map_err(io(path))? else { return Ok(None) };
    if rustix::fs::flock(&file, FlockOperation::NonBlockingLockExclusive).is_err() {
        flock(&file, path)?;
        std::thread::sleep(TOOL_RENAME_PAUSE);
    }
    // Whoever had it may have put another file into its place.
    let same =
        std::fs::metadata(path).and_then(|named| Ok(is_same_file(&named, &file.metadata()?)));
    if same.unwrap_or(false) { Ok(Some(file)) } else { lock_database(path) }
}

/// Takes the lock on a file, and says so when it has to wait.
pub(super) fn flock(file: &File, path: &Path) -> Result<(), DataDirError> {
    match rustix::fs::flock(file, FlockOperation::NonBlockingLockExclusive) {
        Ok(()) => Ok(()),
        Err(rustix::io::Errno::AGAIN) => {
            // etcd's words, and what follows from them.
            tracing::warn!(
                path = %path.display(),
                "db file is flocked by another process, or taking too long: waiting until the \
                 process that uses the data directory has ended"
            );
            rustix::fs::flock(file, FlockOperation::LockExclusive)
                .map_err(|errno| io(path)(errno.into()))?;
            tracing::info!(path = %path.display(), "the data directory is free");
            Ok(())
        }
        Err(errno) => Err(io(path)(errno.into())),
    }
}

/// Makes a directory, or warns of one that others can read, and sees that it can be written.
fn touch_dir_all(dir: &Path) -> Result<(), DataDirError> {
    let found = if_found(std::fs::metadata(dir)).map_err(io(dir))?;
    match found.map(|found| found.permissions().mode() & PERMISSION_BITS) {
        Some(DIR_MODE) => {}
        Some(mode) => tracing::warn!(
            "check file permission: directory {dir:?} exist, but the permission is \"{mode:o}\". \
             The recommended permission is \"{DIR_MODE:o}\" to prevent possible unprivileged \
             access to the data"
        ),
        None => DirBuilder::new().mode(DIR_MODE).recursive(true).create(dir).map_err(io(dir))?,
    }
    let probe = dir.join(TOUCH);
    std::fs::write(&probe, b"").map_err(io(&probe))?;
    std::fs::remove_file(&probe).map_err(io(&probe))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn makes_and_locks() {
        let tmp = tempfile::tempdir().unwrap();
        let root = tmp.path().join("a/data");
        let dir = DataDir::open(&root).unwrap();
        for path in [root.clone(), dir.member(), dir.snap()] {
            let mode = std::fs::metadata(path).unwrap().permissions().mode();
            assert_eq!(mode & PERMISSION_BITS, DIR_MODE);
        }
        let db = dir.snap_db();
        let next = std::thread::spawn({
            let root = root.clone();
            move || DataDir::open(&root).unwrap().database().is_none()
        });
        assert!(!next.is_finished(), "it waits for the one that has the directory");
        drop(dir);
        assert!(next.join().unwrap());
        std::fs::write(&db, b"x").unwrap();
        let mut dir = DataDir::open(&root).unwrap();
        assert!(dir.database().is_some());
        assert!(!dir.install_received(0x1f).unwrap());
        std::fs::write(dir.snap().join("000000000000001f.snap.db"), b"yz").unwrap();
        assert!(dir.install_received(0x1f).unwrap());
        assert_eq!(std::fs::read(&db).unwrap(), b"yz");
        assert_eq!(dir.database().unwrap().metadata().unwrap().len(), 2);
    }

    #[test]
    fn the_engine_is_that_of_the_newest_snapshot() {
        let tmp = tempfile::tempdir().unwrap();
        let dir = DataDir::open(tmp.path()).unwrap();
        assert_eq!(dir.engine(), dir.member().join("fjall"));
        for name in ["fjall", "fjall-000000000000000f", "fjall.removing", "fjall-x"] {
            std::fs::create_dir(dir.member().join(name)).unwrap();
        }
        assert!(dir.engine().ends_with("fjall-000000000000000f"));
        assert_eq!(dir.engine_at(0xf), dir.engine_at(0x10), "never the one that is in use");
        std::fs::create_dir(dir.engine_at(0x10)).unwrap();
        dir.remove_old_engines().unwrap();
        assert_eq!(engines(&dir.member()), ["fjall-0000000000000010"]);
        assert!(dir.member().join("fjall-x").exists());
    }

    #[test]
    fn lock_is_on_the_file_that_a_tool_renames_before_or_just_after_it_unlocks() {
        for unlocks_first in [false, true] {
            let tmp = tempfile::tempdir().unwrap();
            let (db, copy) = (tmp.path().join("db"), tmp.path().join("copy"));
            std::fs::write(&db, b"x").unwrap();
            std::fs::write(&copy, b"yz").unwrap();
            let mut tool = lock_database(&db).unwrap();
            let path = db.clone();
            let member = std::thread::spawn(move || lock_database(&path).unwrap().unwrap());
            std::thread::sleep(Duration::from_millis(200));
            tool.take_if(|_| unlocks_first);
            std::thread::sleep(Duration::from_millis(20));
            std::fs::rename(&copy, &db).unwrap();
            drop(tool);
            assert_eq!(member.join().unwrap().metadata().unwrap().len(), 2);
        }
    }

    #[test]
    fn forgotten_database_stays_locked_until_it_is_replaced_and_invalid() {
        let tmp = tempfile::tempdir().unwrap();
        DataDir::open(tmp.path()).unwrap();
        let db = tmp.path().join("member/snap/db");
        std::fs::write(&db, rusd_bbolt::testing::file(1, &[])).unwrap();
        let (mut dir, tool) = (DataDir::open(tmp.path()).unwrap(), File::open(&db).unwrap());
        let gets_lock = || rustix::fs::flock(&tool, FlockOperation::NonBlockingLockShared).is_ok();
        dir.forget_database();
        assert!(!gets_lock() && rusd_bbolt::Db::open(&tool).is_ok());
        std::fs::write(dir.snap().join("received"), b"yz").unwrap();
        assert!(dir.install(&dir.snap().join("received")).unwrap());
        assert!(gets_lock() && rusd_bbolt::Db::open(&tool).is_err());
    }

    #[test]
    fn waits_for_who_has_the_database() {
        let tmp = tempfile::tempdir().unwrap();
        let root = tmp.path().to_owned();
        let db = DataDir::open(&root).unwrap().snap_db();
        std::fs::write(&db, b"x").unwrap();
        let held = lock_database(&db).unwrap();
        let other = std::thread::spawn(move || DataDir::open(&root).unwrap().database().is_some());
        // It cannot end before the lock is given up.
        assert!(!other.is_finished());
        drop(held);
        assert!(other.join().unwrap());
    }
}
