//! Records which leases have changed since the last checkpoint began, so that the next one need
//! not read and rewrite all of them.

use bytes::Bytes;
use rusd_mvcc::backend::{Bucket, Op};
use std::collections::BTreeSet;

/// Beyond this many, a checkpoint rewrites the bucket, which then costs about the same.
const KEYS_MAX: usize = 65_536;

/// The keys of the bucket `lease` that were written between two checkpoints.
#[derive(Debug, Default)]
pub struct LeaseChanges {
    /// Counts the checkpoints that were begun before. The keys apply only to a file that was
    /// completed from the previous one.
    pub generation: u64,
    /// `None` if they are unknown: before the first checkpoint, or beyond [`KEYS_MAX`].
    pub keys: Option<BTreeSet<Bytes>>,
}

impl LeaseChanges {
    pub(super) fn record(&mut self, ops: &[Op]) {
        let Some(keys) = &mut self.keys else { return };
        keys.extend(ops.iter().filter(|op| op.0 == Bucket::Lease).map(|op| op.1.clone()));
        self.keys.take_if(|keys| keys.len() > KEYS_MAX);
    }

    /// Returns the changes so far, and begins the next generation.
    pub(super) fn take(&mut self) -> LeaseChanges {
        let next = LeaseChanges { generation: self.generation + 1, keys: Some(BTreeSet::new()) };
        std::mem::replace(self, next)
    }
}
