//! Who reads which state of a file: pages that a state reaches are not written while it is read.

use parking_lot::Mutex;
use std::sync::{Arc, Weak};

/// Keeps the pages of a state as they are for as long as it lives.
#[derive(Clone, Debug)]
pub struct Pin(#[expect(dead_code, reason = "what counts is that it lives")] Arc<()>);

/// The transaction that made a state, and whether somebody reads it.
type PinnedState = (u64, Weak<()>);

#[derive(Clone, Debug, Default)]
pub struct Pins(Arc<Mutex<Vec<PinnedState>>>);

impl Pins {
    /// Somebody is about to read the state that transaction `txid` made.
    pub fn pin(&self, txid: u64) -> Pin {
        let pin = Arc::new(());
        self.0.lock().push((txid, Arc::downgrade(&pin)));
        Pin(pin)
    }

    /// The oldest state that is read.
    pub fn oldest(&self) -> Option<u64> {
        let mut states = self.0.lock();
        states.retain(|(_, pin)| pin.strong_count() > 0);
        states.iter().map(|(txid, _)| *txid).min()
    }
}
