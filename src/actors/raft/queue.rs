//! The bounded queue of requests for RaftActor, which also decides when they form a batch.
//!
//! Queuing a request sends no message. Only the request that completes a batch wakes the actor.
//! Under load a batch costs about as much as a single request, so queued callers wait until they
//! are a quarter of all callers in flight, and then share one round and one fsync. A few callers
//! never wait here.

use super::messages::{RaftRequest, ToRaft};
use crate::actors::mailbox::Mailbox;
use rusd_base::error::{Error, Result};
use rusd_base::limits;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use tokio::sync::mpsc;

/// Callers in flight from which on requests are batched.
const BATCHING_FROM: usize = 16;
/// A batch is complete when one in this many of the callers in flight is in the queue.
const BATCH_SHARE: usize = 4;

/// The sending end. Clones share the queue.
#[derive(Clone)]
pub struct RequestQueue {
    requests: mpsc::Sender<RaftRequest>,
    shared: Arc<Shared>,
}

/// RaftActor's end.
pub struct RequestReceiver {
    requests: mpsc::Receiver<RaftRequest>,
    shared: Arc<Shared>,
}

#[derive(Default)]
struct Shared {
    /// A [`ToRaft::Flush`] is in the mailbox.
    is_flush_pending: AtomicBool,
    /// Callers that wait for a response, in the queue or beyond it.
    in_flight: AtomicUsize,
    mailbox: OnceLock<Mailbox<ToRaft>>,
}

/// Counts a caller as in flight until it is dropped.
pub struct InFlight<'a>(&'a RequestQueue);

impl Drop for InFlight<'_> {
    fn drop(&mut self) {
        self.0.shared.in_flight.fetch_sub(1, Ordering::SeqCst);
        // The queued requests are now a larger share.
        self.0.wake_if_ready();
    }
}

impl RequestQueue {
    /// Both ends. Nothing wakes the actor until [`RequestQueue::attach`].
    pub fn new() -> (RequestQueue, RequestReceiver) {
        let (sender, requests) = mpsc::channel(limits::PROPOSALS_PENDING_MAX);
        let shared = Arc::<Shared>::default();
        let queue = RequestQueue { requests: sender, shared: shared.clone() };
        (queue, RequestReceiver { requests, shared })
    }

    /// Sets the actor's mailbox, unless it is set.
    pub(crate) fn attach(&self, mailbox: Mailbox<ToRaft>) {
        self.shared.mailbox.get_or_init(|| mailbox);
    }

    /// Sends a message past the queue. It is dropped if no actor is attached.
    pub(super) fn send(&self, message: ToRaft) {
        if let Some(mailbox) = self.shared.mailbox.get() {
            mailbox.send(message);
        }
    }

    /// `TooManyRequests` if the queue is full, `Stopped` if the actor has ended.
    pub(crate) fn push(&self, request: RaftRequest) -> Result<()> {
        self.requests.try_send(request).map_err(|error| match error {
            mpsc::error::TrySendError::Full(_) => Error::TooManyRequests,
            mpsc::error::TrySendError::Closed(_) => Error::Stopped,
        })?;
        self.wake_if_ready();
        Ok(())
    }

    fn wake_if_ready(&self) {
        if self.has_batch()
            && let Some(mailbox) = self.shared.mailbox.get()
            && !self.shared.is_flush_pending.swap(true, Ordering::AcqRel)
        {
            mailbox.send(ToRaft::Flush);
        }
    }

    /// Whether the queued requests are a batch. Two callers may race so that neither sees one, so
    /// RaftActor also polls while [`RequestQueue::is_busy`].
    pub(crate) fn has_batch(&self) -> bool {
        let queued = self.requests.max_capacity() - self.requests.capacity();
        let in_flight = self.shared.in_flight.load(Ordering::SeqCst);
        queued > 0 && (in_flight < BATCHING_FROM || queued * BATCH_SHARE >= in_flight)
    }

    /// Whether so many callers are in flight that requests may wait for a batch.
    pub fn is_busy(&self) -> bool {
        self.shared.in_flight.load(Ordering::Relaxed) >= BATCHING_FROM
    }

    pub(crate) fn in_flight(&self) -> InFlight<'_> {
        self.shared.in_flight.fetch_add(1, Ordering::SeqCst);
        InFlight(self)
    }
}

impl RequestReceiver {
    /// Notes that a flush is wanted. Returns whether the caller must send it.
    pub fn arm(&self) -> bool {
        !self.shared.is_flush_pending.swap(true, Ordering::AcqRel)
    }

    /// Notes that the flush has arrived. IMPORTANT: before the queue is read, so that a request
    /// that is too late for this flush sends another.
    pub fn disarm(&self) {
        self.shared.is_flush_pending.store(false, Ordering::Release);
    }

    pub fn take(&mut self) -> Option<RaftRequest> {
        self.requests.try_recv().ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::sync::oneshot;

    #[test]
    fn a_batch_is_a_share_of_the_callers_in_flight() {
        let (queue, mut receiver) = RequestQueue::new();
        let push = || queue.push(RaftRequest::ReadIndex(oneshot::channel().0)).unwrap();
        assert!(!queue.has_batch(), "it is empty");
        let alone = queue.in_flight();
        push();
        assert!(queue.has_batch(), "one caller waits for nobody");
        let mut others: Vec<_> = (1..4 * BATCH_SHARE).map(|_| queue.in_flight()).collect();
        for queued in 2..=BATCH_SHARE {
            assert!(!queue.has_batch(), "{queued} of {}", others.len() + 1);
            push();
        }
        assert!(queue.has_batch(), "one in BATCH_SHARE is queued");
        assert!(receiver.take().is_some());
        assert!(!queue.has_batch());
        others.truncate(2 * BATCH_SHARE);
        assert!(queue.has_batch(), "the others have their responses");
        drop(alone);
    }
}
