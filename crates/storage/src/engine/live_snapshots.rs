//! Which moments of fjall's somebody still sees: what is gone since then has to stay.

use fjall::{Database, SeqNo, Snapshot};
use parking_lot::Mutex;
use std::sync::{Arc, Weak};

#[derive(Default)]
pub(super) struct Seen(Mutex<Vec<(SeqNo, Weak<Snapshot>)>>);

impl Seen {
    /// The tables as they are now.
    pub(super) fn look(&self, db: &Database) -> Arc<Snapshot> {
        let snapshot = Arc::new(db.snapshot());
        let mut seen = self.0.lock();
        seen.retain(|(_, snapshot)| snapshot.strong_count() > 0);
        seen.push((snapshot.seqno(), Arc::downgrade(&snapshot)));
        snapshot
    }

    /// The oldest moment that somebody sees.
    pub(super) fn oldest(&self) -> SeqNo {
        let seen = self.0.lock();
        let held = seen.iter().filter(|(_, snapshot)| snapshot.strong_count() > 0);
        held.map(|(at, _)| *at).min().unwrap_or(0)
    }
}
