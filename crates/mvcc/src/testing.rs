//! A store on a backend in memory, for tests.

use crate::backend::{Backend, Batch, MemBackend, Op};
use crate::store::Store;
use std::sync::Arc;

pub(super) struct Bed {
    pub(super) backend: Arc<MemBackend>,
    pub(super) store: Store,
}

impl Default for Bed {
    fn default() -> Self {
        let backend = Arc::new(MemBackend::default());
        let (store, _) = Store::open(Arc::clone(&backend) as Arc<dyn Backend>).unwrap();
        Self { backend, store }
    }
}

impl Bed {
    pub(super) fn commit(&mut self) {
        let (ops, _) = self.store.commit();
        self.submit(ops);
        self.store.publish();
    }

    fn submit(&self, ops: Vec<Op>) {
        let revision = self.store.revision();
        self.backend.submit(Batch { ops, revision, ..Batch::default() });
    }

    /// Compacts, and takes out all that falls away.
    pub(super) fn compact(&mut self, revision: i64) {
        let op = self.store.schedule_compaction(revision).unwrap();
        self.submit(vec![op]);
        while self.store.compaction_pending().is_some() {
            let (ops, _) = self.store.compact_step(usize::MAX).unwrap();
            self.submit(ops);
        }
    }
}
