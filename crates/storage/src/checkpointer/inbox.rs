//! The requests that wait for the checkpointer. They outlive it: the next one takes them over.

use super::schedule::Urgency;
use crate::wal::Released;
use parking_lot::{Condvar, Mutex, MutexGuard};
use rusd_state::replica::SnapshotState;
use std::sync::Arc;
use std::time::Duration;

/// Receives the result of a defragmentation. It is dropped if the member stops first.
type Reply = Box<dyn FnOnce(Result<(), String>) + Send>;

#[derive(Default)]
pub struct Requests {
    /// Snapshots that the WAL has not recorded yet, the oldest first.
    pub snapshots: Vec<(Arc<SnapshotState>, Urgency)>,
    /// Up to this index they have their files.
    pub(super) saved: u64,
    /// The index of the newest that the WAL has recorded since the start.
    pub recorded: Option<u64>,
    /// WAL segments that are to be deleted, the oldest first.
    pub released: Vec<Released>,
    /// Below [`Urgency::Client`] one fails rather than throttle writes or fill the disk.
    pub defragmentations: Vec<(Reply, Urgency)>,
    /// Each clone of it raises the urgency to [`Urgency::Client`], for as long as it lives.
    pub waiting_clients: Arc<()>,
    /// Installations that wait for the checkpointer to end, with its files as they are.
    pub handovers: usize,
    /// The member stops, and nothing changes the engine any more.
    pub is_stopping: bool,
    has_news: bool,
}

impl Requests {
    pub(super) fn unsaved(&self) -> impl Iterator<Item = &(Arc<SnapshotState>, Urgency)> {
        self.snapshots.iter().filter(|(snapshot, _)| snapshot.index > self.saved)
    }

    /// The highest of all requests.
    pub(super) fn urgency(&self) -> Urgency {
        let client = (Arc::strong_count(&self.waiting_clients) > 1).then_some(Urgency::Client);
        let defragmentations = self.defragmentations.iter().map(|(_, urgency)| *urgency);
        let all = self.unsaved().map(|(_, urgency)| *urgency).chain(defragmentations).chain(client);
        all.max().unwrap_or_default()
    }

    /// Whether the checkpointer is to abandon its job, and end.
    pub(super) fn interrupts(&self) -> bool {
        self.is_stopping || self.handovers > 0
    }
}

/// Takes requests from any thread. Its lock is never held during I/O.
#[derive(Default)]
pub struct Inbox(Mutex<Requests>, Condvar);

impl Inbox {
    /// For reading, and for changes that can wait for the next round.
    pub fn lock(&self) -> MutexGuard<'_, Requests> {
        self.0.lock()
    }

    /// For a change that ends the checkpointer's wait.
    pub fn announce(&self) -> MutexGuard<'_, Requests> {
        let mut requests = self.lock();
        requests.has_news = true;
        self.1.notify_one();
        requests
    }

    /// Waits for up to `timeout`, unless a change was announced since the last wait.
    pub(super) fn wait(&self, timeout: Duration) {
        let mut requests = self.lock();
        self.1.wait_while_for(&mut requests, |requests| !requests.has_news, timeout);
        requests.has_news = false;
    }
}
