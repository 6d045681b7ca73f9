//! Tracks which states of the file are being read. The pages of such a state are not reused.

use parking_lot::Mutex;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Weak};

/// Keeps the pages of a state as they are for as long as it lives.
#[derive(Clone, Debug)]
pub struct Pin(#[expect(dead_code, reason = "what counts is that it lives")] Arc<()>);

/// The transaction that made a state, and whether somebody reads it.
type PinnedState = (u64, Weak<()>);

/// Bytes of pages that commits have written and freed.
#[derive(Clone, Copy, Debug, Default)]
pub struct PageChurn {
    pub(super) written_bytes: u64,
    pub(super) freed_bytes: u64,
}

/// The pins on one file, shared by its readers and its writer.
#[derive(Clone, Debug, Default)]
pub struct Pins(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    states: Mutex<Vec<PinnedState>>,
    churn: Mutex<PageChurn>,
    growth_bytes: AtomicU64,
}

impl Pins {
    /// Somebody is about to read the state that transaction `txid` made.
    pub fn pin(&self, txid: u64) -> Pin {
        let pin = Arc::new(());
        self.0.states.lock().push((txid, Arc::downgrade(&pin)));
        Pin(pin)
    }

    /// The oldest state that is read.
    pub fn oldest(&self) -> Option<u64> {
        let mut states = self.0.states.lock();
        states.retain(|(_, pin)| pin.strong_count() > 0);
        states.iter().map(|(txid, _)| *txid).min()
    }

    /// The totals of all commits so far.
    pub fn churn(&self) -> PageChurn {
        *self.0.churn.lock()
    }

    /// The most bytes by which a pin taken at `before` can have grown the file. It grows the file
    /// only if pages were freed that it holds back, and others had to be written.
    pub fn pinned_since(&self, before: PageChurn) -> u64 {
        let now = self.churn();
        (now.written_bytes - before.written_bytes).min(now.freed_bytes - before.freed_bytes)
    }

    /// Unused bytes that the file has only because pins held pages back while it was written.
    pub fn growth_bytes(&self) -> u64 {
        self.0.growth_bytes.load(Relaxed)
    }

    /// Records a commit that grew the file by `growth_bytes` because of pins, and leaves
    /// `unused_bytes` in it. Only the writer calls this.
    pub(super) fn record_commit(&self, churn: PageChurn, growth_bytes: u64, unused_bytes: u64) {
        let mut total = self.0.churn.lock();
        total.written_bytes += churn.written_bytes;
        total.freed_bytes += churn.freed_bytes;
        self.0.growth_bytes.store((self.growth_bytes() + growth_bytes).min(unused_bytes), Relaxed);
    }
}
