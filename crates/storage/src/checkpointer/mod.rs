//! The checkpointer: a thread that keeps etcd's database file close behind the engine, writes
//! snapshot files and removes what they make obsolete (docs/decisions/checkpoint.md). It takes
//! [`Request`]s from an [`Inbox`], and reports to its [`Host`].
//!
//! A snapshot is requested with an image of the v2 tree. When the database file covers its index,
//! the `.snap` file is written and synced, and then the engine. The host records the snapshot in
//! the WAL and releases segments. This thread removes those, and old `.snap` files.

mod budget;
mod installer;
mod rest;
mod worker;

pub use worker::{Store, Worker};

use crate::checkpoint::Checkpoint;
use crate::engine::Engine;
use crate::snap::Received;
use crate::wal::Released;
use parking_lot::{Condvar, Mutex};
use rusd_state::apply::Machine;
use rusd_state::replica::{CatchUp, SnapshotState};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

/// Snapshots that may wait for the database file. It is written less often than a small
/// `--snapshot-count` wants them, and they are to be those that an etcd has; each holds a tree.
const SNAPS_MAX: usize = 8;

/// The member that the checkpointer works for. No method blocks.
pub trait Host: Send + Sync {
    fn status(&self) -> HostStatus;
    /// The database file now has everything in the first `log_bytes` of the WAL.
    fn checkpointed(&self, log_bytes: u64);
    /// The snapshot's file is durable. The host responds with [`Request::Recorded`].
    fn snapshot_saved(&self, snapshot: SnapshotState);
    /// The member must stop.
    fn fail(&self, reason: String);
}

pub struct HostStatus {
    /// Bytes written to the WAL since the start.
    pub log_bytes: u64,
    /// About how many of those the database file lacks.
    pub lag_bytes: u64,
    /// The commit index that is on the disk.
    pub durable_commit: u64,
    /// The revision of the newest finished compaction.
    pub compacted: i64,
    /// False while the store is known to be wrong. Its files must stay as they are then.
    pub has_store: bool,
    pub is_space_low: bool,
    pub is_disk_full: bool,
}

/// Receives the result of a request. It is dropped if the member stops first.
pub type Reply<T> = Box<dyn FnOnce(Result<T, String>) + Send>;

pub enum Request {
    /// Write this snapshot. An urgent one does not wait for the budget.
    Snapshot {
        point: SnapshotState,
        is_urgent: bool,
    },
    /// The WAL has recorded the snapshot at this index, and released these segments.
    Recorded(u64, Vec<Released>),
    Released(Vec<Released>),
    Install(Replacement, Reply<Machine>),
    /// With `true`, the run is abandoned rather than throttle writes or fill the disk.
    Defragment(Reply<()>, bool),
    /// Bring the file up to date and return. Nothing changes the engine any more.
    Stop,
}

/// A database that is to take the place of the file and the engine.
#[derive(Debug)]
pub enum Replacement {
    /// That of a leader's snapshot at this index. If that fails the process ends: the log has let
    /// go of what the member had, and a start goes on from what is on the disk.
    Snapshot(u64),
    /// Another member's, for a store that was given up. If that fails there may be another.
    Store(Box<Received>, CatchUp),
}

/// The store that is opened on a leader's snapshot, or on the copy of a repair.
pub struct InstalledStore {
    pub checkpoint: Checkpoint,
    pub engine: Arc<Engine>,
    pub machine: Machine,
}

/// Puts a database into the place of the one there is.
pub type Install = Box<dyn FnMut(&Replacement) -> Result<InstalledStore, String> + Send>;

/// The requests that wait for the checkpointer.
#[derive(Default)]
pub struct Inbox {
    requests: Mutex<Vec<Request>>,
    wake: Condvar,
    /// Snapshots that were requested and that the WAL has not recorded yet.
    snapshots: AtomicUsize,
    is_stopping: AtomicBool,
    is_installing: AtomicBool,
    /// Clients that wait for a defragmentation. Meanwhile nothing is paced.
    waiting_clients: AtomicUsize,
}

/// Counts a client that waits for the checkpointer, until it is dropped.
pub struct WaitingClient(Arc<Inbox>);

impl WaitingClient {
    pub fn of(inbox: &Arc<Inbox>) -> WaitingClient {
        inbox.waiting_clients.fetch_add(1, Ordering::Relaxed);
        WaitingClient(inbox.clone())
    }
}

impl Drop for WaitingClient {
    fn drop(&mut self) {
        self.0.waiting_clients.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Inbox {
    /// Whether another snapshot has to wait.
    pub fn is_full(&self) -> bool {
        self.snapshots.load(Ordering::Acquire) >= SNAPS_MAX
    }

    pub fn send(&self, request: Request) {
        match request {
            Request::Snapshot { .. } => _ = self.snapshots.fetch_add(1, Ordering::AcqRel),
            Request::Recorded(..) => {
                // A leader's snapshot is recorded, too, but was never counted.
                let less = |count: usize| count.checked_sub(1);
                _ = self.snapshots.fetch_update(Ordering::AcqRel, Ordering::Acquire, less);
            }
            Request::Install(..) => self.is_installing.store(true, Ordering::Release),
            Request::Stop => self.is_stopping.store(true, Ordering::Release),
            Request::Released(_) | Request::Defragment(..) => {}
        }
        self.requests.lock().push(request);
        self.wake.notify_one();
    }

    /// Takes all requests. Waits for up to `timeout` if none is pressing.
    fn take(&self, timeout: Duration) -> Vec<Request> {
        let mut requests = self.requests.lock();
        if !is_pressing(&requests) {
            self.wake.wait_for(&mut requests, timeout);
        }
        std::mem::take(&mut requests)
    }

    /// Whether the work in progress is to be abandoned.
    fn is_interrupted(&self) -> bool {
        self.is_stopping.load(Ordering::Acquire) || self.is_installing.load(Ordering::Acquire)
    }
}

fn is_pressing(requests: &[Request]) -> bool {
    requests.iter().any(|request| !matches!(request, Request::Released(_)))
}

impl std::fmt::Debug for Inbox {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Inbox").field("snapshots", &self.snapshots).finish_non_exhaustive()
    }
}
