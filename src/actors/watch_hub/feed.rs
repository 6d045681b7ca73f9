//! The queue of events from StoreActor to WatchHub. It is bounded: events that do not fit are
//! dropped, and watchers read them from the store's history, as those of a slow client do.

use crate::actors::mailbox::Mailbox;
use actix::{Message, Recipient};
use rusd_base::limits::{EVENT_OVERHEAD_BYTES, WATCH_FEED_BYTES_MAX};
use rusd_state::apply;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicUsize, Ordering::SeqCst};

pub(super) type Batch = Vec<(i64, Vec<apply::Event>)>;

/// The state of the queue that both ends share. Only StoreActor adds to it.
#[derive(Default)]
struct Queue {
    bytes: AtomicUsize,
    /// Events up to this revision were dropped, and the hub has yet to learn it; 0 if none were.
    skipped: AtomicI64,
}

/// What StoreActor tells WatchHub.
#[derive(Message)]
#[rtype(result = "()")]
pub enum Fed {
    /// Events are told from now on: those after `revision`.
    Live {
        /// Of the message that asked for it.
        epoch: u64,
        revision: i64,
    },
    Events(Events),
    Skipped(Skipped),
}

/// The store's end. There is a new one each time that the hub asks for events.
#[derive(Clone)]
pub struct Feed {
    hub: Mailbox<Fed>,
    queue: Arc<Queue>,
    bytes_max: usize,
}

/// The store moved to each of these revisions by these changes.
pub struct Events {
    pub(super) batch: Batch,
    _held: Held,
}

/// Room in the queue, free again when the events are taken up.
struct Held {
    bytes: usize,
    queue: Arc<Queue>,
}

impl Drop for Held {
    fn drop(&mut self) {
        self.queue.bytes.fetch_sub(self.bytes, SeqCst);
    }
}

/// Some events are not told.
pub struct Skipped(Arc<Queue>);

impl Skipped {
    /// The revision after which they are told again.
    pub(super) fn take(&self) -> Option<i64> {
        Some(self.0.skipped.swap(0, SeqCst)).filter(|revision| *revision != 0)
    }
}

impl Feed {
    pub fn new(hub: Recipient<Fed>) -> Feed {
        Feed::bounded(hub.into(), WATCH_FEED_BYTES_MAX)
    }

    pub(crate) fn bounded(hub: Mailbox<Fed>, bytes_max: usize) -> Feed {
        Feed { hub, queue: Arc::default(), bytes_max }
    }

    /// Events are told from now on.
    pub fn begin(&self, epoch: u64, revision: i64) {
        self.hub.send(Fed::Live { epoch, revision });
    }

    /// Tells events, or that there were some.
    pub fn tell(&self, batch: Batch) {
        let Some(&(revision, _)) = batch.last() else { return };
        // Once events have been dropped, deliver no later ones until WatchHub has handled
        // `Skipped`. Otherwise watchers would miss revisions without noticing.
        if self.queue.skipped.load(SeqCst) != 0 {
            return self.skip_to(revision);
        }
        let events = batch.iter().flat_map(|(_, events)| events);
        let bytes = events.map(|event| event.kv.len() + EVENT_OVERHEAD_BYTES).sum::<usize>();
        let queued = self.queue.bytes.load(SeqCst);
        // One batch always fits, however large.
        if queued != 0 && queued + bytes > self.bytes_max {
            return self.skip_to(revision);
        }
        self.queue.bytes.fetch_add(bytes, SeqCst);
        let _held = Held { bytes, queue: self.queue.clone() };
        self.hub.send(Fed::Events(Events { batch, _held }));
    }

    /// Reports that the changes up to `revision`, which is at least 1, are in no event.
    pub fn skip_to(&self, revision: i64) {
        if self.queue.skipped.swap(revision, SeqCst) == 0 {
            self.hub.send(Fed::Skipped(Skipped(self.queue.clone())));
        }
    }

    /// Bytes on their way.
    #[cfg(test)]
    pub(super) fn bytes(&self) -> usize {
        self.queue.bytes.load(SeqCst)
    }
}
