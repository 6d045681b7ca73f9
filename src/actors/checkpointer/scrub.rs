//! When the database file is read for damage that nobody has met yet.

use bytes::Bytes;
use rusd_storage::engine::Engine;
use std::time::{Duration, Instant};

/// So many bytes of rows are read at a time, and so often: a gigabyte in 17 minutes.
const STEP_BYTES: usize = 2 * 1024 * 1024;
const STEP_INTERVAL: Duration = Duration::from_secs(2);

pub struct Scrubber {
    /// The revision to go on with.
    from: Bytes,
    due: Instant,
}

impl Scrubber {
    pub fn new(now: Instant) -> Scrubber {
        Scrubber { from: Bytes::new(), due: now + STEP_INTERVAL }
    }

    /// Reads on, if it is time.
    pub fn look(&mut self, now: Instant, engine: &Engine) {
        if now >= self.due {
            self.due = now + STEP_INTERVAL;
            self.from = engine.scrub(&self.from, STEP_BYTES);
        }
    }
}
