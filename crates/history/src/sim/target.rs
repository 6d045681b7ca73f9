//! The simulated target: files in memory, behind a network that fails.

use crate::target::{Habits, Target};
use bytes::Bytes;
use parking_lot::Mutex;
use rusd_testkit::TestRng;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::mpsc::{Sender, channel};
use std::time::Duration;

thread_local! {
    /// If set, each request first waits for the simulation, which runs others meanwhile.
    pub static TURNS: RefCell<Option<Sender<Sender<()>>>> = const { RefCell::new(None) };
}

pub struct Storage {
    pub files: BTreeMap<String, Bytes>,
    pub is_away: bool,
    /// One in so many requests fails, half of them after they have had their effect.
    pub failure_odds: Option<u64>,
    pub ignores_if_none_match: bool,
    pub manifests_written: usize,
    rng: TestRng,
}

/// The state of a process that its requests need.
#[derive(Default)]
pub struct Liveness {
    pub is_dead: AtomicBool,
    /// If not 0, the process is killed after so many more writes or removals.
    pub changes_left: AtomicU64,
    pub has_failed_to_list: AtomicBool,
}

/// One process's view of the storage. Without `process` it has no faults.
pub struct SimTarget {
    pub storage: Arc<Mutex<Storage>>,
    pub process: Option<Arc<Liveness>>,
}

impl Storage {
    pub fn new(files: BTreeMap<String, Bytes>, seed: u64) -> Arc<Mutex<Storage>> {
        Arc::new(Mutex::new(Storage {
            files,
            is_away: false,
            failure_odds: None,
            ignores_if_none_match: false,
            manifests_written: 0,
            rng: TestRng::new(seed),
        }))
    }

    fn below(&self, folder: &str) -> Vec<String> {
        let names = self.files.range(format!("{folder}/")..format!("{folder}0"));
        names.map(|(name, _)| name.clone()).collect()
    }
}

impl SimTarget {
    fn request<T>(&self, changes: bool, work: impl FnOnce(&mut Storage) -> T) -> io::Result<T> {
        let Some(process) = &self.process else { return Ok(work(&mut self.storage.lock())) };
        // A request that was sent before a kill may arrive after it.
        let was_dead = process.is_dead.load(Relaxed);
        if let Some(turns) = TURNS.with_borrow(Clone::clone).filter(|_| !was_dead) {
            let (go, wait) = channel();
            turns.send(go).ok().and_then(|()| wait.recv().ok()).ok_or(ErrorKind::Interrupted)?;
        }
        let storage = &mut *self.storage.lock();
        let fails = storage.failure_odds.is_some_and(|odds| storage.rng.one_in(odds));
        if was_dead || storage.is_away || fails && storage.rng.one_in(2) {
            return Err(io::Error::other("503"));
        }
        let result = work(storage);
        let count_down = |left: u64| left.checked_sub(1).filter(|_| changes);
        if process.changes_left.fetch_update(Relaxed, Relaxed, count_down) == Ok(1) {
            process.is_dead.store(true, Relaxed);
        }
        if fails { Err(io::Error::other("the response was lost")) } else { Ok(result) }
    }
}

impl Target for SimTarget {
    fn create(&self, name: &str, bytes: Bytes) -> io::Result<bool> {
        self.request(true, |storage| {
            let overwrites = storage.ignores_if_none_match && name != "format";
            let is_new = overwrites || !storage.files.contains_key(name);
            if is_new {
                storage.files.insert(name.to_owned(), bytes);
                storage.manifests_written += usize::from(name.ends_with("manifest"));
            }
            is_new
        })
    }

    fn read(&self, name: &str, bytes_max: Option<usize>) -> io::Result<Bytes> {
        let file = self.request(false, |storage| storage.files.get(name).cloned())?;
        let file = file.ok_or(ErrorKind::NotFound)?;
        Ok(file.slice(..file.len().min(bytes_max.unwrap_or(usize::MAX))))
    }

    fn list(&self, folder: &str) -> io::Result<Vec<String>> {
        let names = self.request(false, |storage| storage.below(folder)).inspect_err(|_| {
            self.process.iter().for_each(|it| it.has_failed_to_list.store(true, Relaxed));
        })?;
        let firsts = names.iter().filter_map(|name| name[folder.len() + 1..].split('/').next());
        Ok(BTreeSet::from_iter(firsts).into_iter().map(str::to_owned).collect())
    }

    fn remove(&self, names: &[String]) -> io::Result<()> {
        // In no particular order, and perhaps only in part.
        let mut names = names.to_vec();
        names.sort_by_key(|name| xxhash_rust::xxh3::xxh3_64(name.as_bytes()));
        names.chunks(names.len() / 2 + 1).try_for_each(|names| {
            self.request(true, |storage| {
                names.iter().for_each(|name| drop(storage.files.remove(name)))
            })
        })
    }

    fn remove_folder(&self, folder: &str) -> io::Result<()> {
        self.remove(&self.request(false, |storage| storage.below(folder))?)
    }

    fn sweep(&self) -> io::Result<()> {
        Ok(())
    }

    fn habits(&self) -> Habits {
        Habits { interval: Duration::from_secs(1), readers: 1, scratch: std::env::temp_dir() }
    }
}
