//! Fixtures that the tests of this crate share.

use crate::engine::{Engine, Opened};
use crate::wal::Metadata;
use rusd_mvcc::backend::{Batch, Op};
use std::path::Path;

pub const ID: Metadata = Metadata { node_id: 7, cluster_id: 9 };

/// Opens an engine that panics when it fails.
pub fn open(dir: &Path) -> Opened {
    Engine::open(dir, ID, Box::new(|reason| panic!("{reason}"))).unwrap()
}

/// A new engine in `fjall` of a temporary directory.
pub fn new_engine() -> (tempfile::TempDir, Engine) {
    let tmp = tempfile::tempdir().unwrap();
    let engine = open(&tmp.path().join("fjall")).engine;
    (tmp, engine)
}

/// The batch of the entry at `index` in term 2, which makes the revision of the same number.
pub fn batch(index: u64, ops: Vec<Op>) -> Batch {
    Batch { ops, consistent_index: index, term: 2, revision: index as i64, size_bytes: 0 }
}

pub fn revision_key(revision: u64) -> Vec<u8> {
    [&revision.to_be_bytes()[..], b"_", &[0; 8]].concat()
}

/// The bucket `meta` of a database that has reached this entry.
pub fn meta(index: u64, term: u64) -> (&'static str, rusd_bbolt::testing::Rows) {
    let term = (b"term".to_vec(), term.to_be_bytes().to_vec());
    ("meta", vec![rusd_bbolt::testing::consistent_index(index), term])
}
