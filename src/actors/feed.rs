//! The way of events from the store to the watchers. A few go at once, on the store's thread, when
//! the hub has nothing before them: a lone put's event costs no change of threads. Others go by a
//! queue to the hub, which has a bound: what does not fit is not told, and watchers read it from
//! the store's history, as those do whose client is slow.

use actix::{Message, Recipient};
use parking_lot::Mutex;
use rusd_base::limits::{EVENT_OVERHEAD_BYTES, WATCH_FEED_BYTES_MAX};
use rusd_state::apply;
use std::sync::Arc;

pub(super) type Batch = Vec<(i64, Vec<apply::Event>)>;

/// Hands events to the watchers on the caller's thread, and says what the hub is to be told of it;
/// gives them back if they have to go by the queue. It waits for nobody.
pub type AtOnce = Arc<dyn Fn(Batch) -> Result<Option<Fed>, Batch> + Send + Sync>;

/// What is on its way. Locked for a moment by both ends.
#[derive(Default)]
struct Queue {
    bytes: usize,
    /// Events up to this revision are not told; the hub has yet to learn it.
    skipped: Option<i64>,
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
    /// Events were handed over, and have left the hub something to do.
    Left,
    /// There was a panic while events were handed over: the hub's own, though it was elsewhere.
    Panicked(String),
}

/// The store's end. There is a new one each time that the hub asks for events.
#[derive(Clone)]
pub struct Feed {
    hub: Recipient<Fed>,
    at_once: AtOnce,
    queue: Arc<Mutex<Queue>>,
}

/// The store moved to each of these revisions by these changes.
pub struct Events {
    pub(super) batch: Batch,
    _held: Held,
}

/// Room in the queue, free again when the events are taken up.
struct Held {
    bytes: usize,
    queue: Arc<Mutex<Queue>>,
}

impl Drop for Held {
    fn drop(&mut self) {
        self.queue.lock().bytes -= self.bytes;
    }
}

/// Some events are not told.
pub struct Skipped(Arc<Mutex<Queue>>);

impl Skipped {
    /// The revision after which they are told again.
    pub(super) fn take(&self) -> Option<i64> {
        self.0.lock().skipped.take()
    }
}

impl Feed {
    pub fn new(hub: Recipient<Fed>, at_once: AtOnce) -> Feed {
        Feed { hub, at_once, queue: Arc::default() }
    }

    /// Events are told from now on.
    pub fn begin(&self, epoch: u64, revision: i64) {
        self.hub.do_send(Fed::Live { epoch, revision });
    }

    /// Tells events, or that there were some.
    pub fn tell(&self, batch: Batch) {
        let Some(&(revision, _)) = batch.last() else { return };
        // IMPORTANT: nothing is told behind a gap before the hub knows of the gap, here and below.
        let has_gap = self.queue.lock().skipped.is_some();
        let told = if has_gap { Err(batch) } else { (self.at_once)(batch) };
        let batch = match told {
            Ok(left) => return left.into_iter().for_each(|left| self.hub.do_send(left)),
            Err(batch) => batch,
        };
        let events = batch.iter().flat_map(|(_, events)| events);
        let bytes = events.map(|event| event.kv.len() + EVENT_OVERHEAD_BYTES).sum::<usize>();
        {
            let mut queue = self.queue.lock();
            // One batch always fits, however large.
            let fits = queue.bytes == 0 || queue.bytes + bytes <= WATCH_FEED_BYTES_MAX;
            if queue.skipped.is_none() && fits {
                queue.bytes += bytes;
                let _held = Held { bytes, queue: self.queue.clone() };
                drop(queue);
                return self.hub.do_send(Fed::Events(Events { batch, _held }));
            }
        }
        self.skip_to(revision);
    }

    /// What led to `revision` is in no event.
    pub fn skip_to(&self, revision: i64) {
        let is_told = self.queue.lock().skipped.replace(revision).is_some();
        if !is_told {
            self.hub.do_send(Fed::Skipped(Skipped(self.queue.clone())));
        }
    }

    /// Bytes on their way.
    #[cfg(test)]
    pub(super) fn bytes(&self) -> usize {
        self.queue.lock().bytes
    }
}
