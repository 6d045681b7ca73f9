//! Backpressure for watch streams. A stream's buffer counts the responses and bytes queued for its
//! client, and rejects more at its limit; the watchers then lag, and resume from history. The
//! producer is notified once when the buffer has drained to half.
//!
//! This is the `watch` pool of admission control (`grpc/admission`). It lives here, and uses only
//! atomics, because apply and WatchHub charge it and must never wait.

use crate::limits::{WATCH_SCARCE_BYTES_MAX, WATCH_STREAM_BYTES_MAX};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering, fence};

/// Bytes queued for all watch streams together. While the pool is full, each stream may queue only
/// [`WATCH_SCARCE_BYTES_MAX`].
#[derive(Debug)]
pub struct WatchPool {
    bytes: AtomicUsize,
    bytes_max: usize,
}

impl WatchPool {
    pub fn new(bytes_max: usize) -> Arc<WatchPool> {
        Arc::new(WatchPool { bytes: AtomicUsize::new(0), bytes_max })
    }

    pub fn capacity_bytes(&self) -> usize {
        self.bytes_max
    }

    pub fn used_bytes(&self) -> usize {
        self.bytes.load(Ordering::Relaxed)
    }

    pub fn free_bytes(&self) -> usize {
        self.bytes_max.saturating_sub(self.used_bytes())
    }
}

/// One stream's part of the [`WatchPool`].
#[derive(Debug)]
pub struct StreamBuffer {
    pool: Arc<WatchPool>,
    /// Bytes that were taken out last, and the time before. They are in the connection's buffers
    /// until the client reads on.
    leaving: [AtomicUsize; 2],
    responses_max: usize,
    responses: AtomicUsize,
    bytes: AtomicUsize,
    /// The producer was rejected, and waits to be notified.
    rejected: AtomicBool,
}

impl StreamBuffer {
    /// A buffer for `responses_max` responses and [`WATCH_STREAM_BYTES_MAX`] bytes.
    pub fn new(responses_max: usize, pool: Arc<WatchPool>) -> StreamBuffer {
        let (responses, bytes) = (AtomicUsize::new(0), AtomicUsize::new(0));
        let leaving = Default::default();
        StreamBuffer {
            pool,
            leaving,
            responses_max,
            responses,
            bytes,
            rejected: AtomicBool::new(false),
        }
    }

    /// Responses and bytes that wait.
    pub fn waiting(&self) -> (usize, usize) {
        (self.responses.load(Ordering::Relaxed), self.bytes.load(Ordering::Relaxed))
    }

    /// Whether this many more responses and bytes are within the limits.
    pub fn fits(&self, responses: usize, bytes: usize) -> bool {
        let waiting = self.waiting();
        waiting.0 + responses <= self.responses_max && waiting.1 + bytes <= self.bytes_max()
    }

    fn bytes_max(&self) -> usize {
        if self.pool.free_bytes() == 0 { WATCH_SCARCE_BYTES_MAX } else { WATCH_STREAM_BYTES_MAX }
    }

    /// Whether the buffer is at most half full.
    fn is_low(&self) -> bool {
        let (responses, bytes) = self.waiting();
        responses <= self.responses_max / 2 && bytes <= self.bytes_max() / 2
    }

    /// Records that a response did not fit. Returns true if the buffer has drained meanwhile: the
    /// producer then goes on without a notification.
    pub fn reject(&self) -> bool {
        self.rejected.store(true, Ordering::Relaxed);
        self.can_go_on()
    }

    /// Charges responses that are queued for the client.
    pub fn add(&self, responses: usize, bytes: usize) {
        self.responses.fetch_add(responses, Ordering::Relaxed);
        self.pool.bytes.fetch_add(bytes, Ordering::Relaxed);
        self.bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    /// Releases responses that the client has taken. Returns whether to notify the producer.
    pub fn remove(&self, responses: usize, bytes: usize) -> bool {
        self.responses.fetch_sub(responses, Ordering::Relaxed);
        let shift = |bytes, leaving: &AtomicUsize| leaving.swap(bytes, Ordering::Relaxed);
        self.pool.bytes.fetch_sub(self.leaving.iter().fold(bytes, shift), Ordering::Relaxed);
        self.bytes.fetch_sub(bytes, Ordering::Relaxed);
        self.can_go_on()
    }

    fn can_go_on(&self) -> bool {
        // IMPORTANT: either the rejected producer sees that the buffer has drained, or the
        // consumer sees that the producer waits.
        fence(Ordering::SeqCst);
        self.rejected.load(Ordering::Relaxed)
            && self.is_low()
            && self.rejected.swap(false, Ordering::Relaxed)
    }
}

impl Drop for StreamBuffer {
    fn drop(&mut self) {
        let own = self.leaving.iter_mut().chain([&mut self.bytes]).map(|bytes| *bytes.get_mut());
        self.pool.bytes.fetch_sub(own.sum(), Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_that_do_not_read_share_one_bound() {
        const EVENT: usize = 1024;
        let all = WatchPool::new(2 * WATCH_STREAM_BYTES_MAX);
        let buffers: Vec<_> = (0..50).map(|_| StreamBuffer::new(usize::MAX, all.clone())).collect();
        for buffer in &buffers {
            while buffer.fits(1, EVENT) || buffer.reject() {
                buffer.add(1, EVENT);
            }
        }
        let most = 2 * WATCH_STREAM_BYTES_MAX + 48 * WATCH_SCARCE_BYTES_MAX;
        assert_eq!(all.bytes.load(Ordering::Relaxed), most);
        let (responses, bytes) = buffers[49].waiting();
        assert!(buffers[49].remove(responses, bytes), "a client that reads is served again");
        drop(buffers);
        assert_eq!(all.bytes.load(Ordering::Relaxed), 0);
    }
}
