//! A checkpoint that costs what changed: bbolt's file grows by the engine's new rows, gives up
//! those that a compaction has taken out, and gets the leases that have changed. The other buckets
//! are small, and are rewritten when they differ.

use super::{CheckpointError, Pace, Result};
use crate::engine::{LeaseChanges, View};
use crate::image::ImageError;
use bytes::Bytes;
use ring::digest::{Context, SHA256};
use rusd_bbolt::{GrowError, Grower, Growth, Meta, Pins, Settled, WriteError};
use rusd_mvcc::BUCKETS;
use rusd_mvcc::backend::{Bucket, RowReader as _};
use std::collections::BTreeMap;
use std::fs::File;
use std::sync::Arc;

/// The one bucket whose rows never change, but for what compactions take out.
const GROWING: &[u8] = b"key";
/// What a row takes in a page beside its key and value (bbolt `page.go`).
const ELEMENT_BYTES: u64 = 16;
/// The least that is expected of a growth: the right edge of the tree, the root, the free list, a
/// meta page.
const OVERHEAD_BYTES_MIN: u64 = 8 * 4096;
/// A growth is written and synced in so many parts, within these bounds. A sync of the log waits
/// for one part; but each part waits for the log as well, so that small ones never catch up.
const PARTS: u64 = 32;
const PART_BYTES_MIN: u64 = 256 * 1024;
const PART_BYTES_MAX: u64 = 32 * 1024 * 1024;

fn part_bytes(growth_bytes: u64) -> u64 {
    (growth_bytes / PARTS).clamp(PART_BYTES_MIN, PART_BYTES_MAX)
}

/// What is known of a file that grows.
#[derive(Debug)]
pub(super) struct Growing {
    grower: Grower<Arc<File>>,
    /// Digests of the small buckets' rows as they are in the file, as far as they are known.
    written: BTreeMap<&'static str, Bytes>,
    /// Of the view that the file's leases are from, if this value wrote them.
    lease_generation: Option<u64>,
    /// Bytes of the newest growth beside the pages of new rows.
    pub(super) overhead: u64,
}

/// A growth that is on the disk and that no meta page names yet.
#[derive(Debug)]
pub(super) struct Grown {
    pub(super) settled: Settled<Arc<File>>,
    written: BTreeMap<&'static str, Bytes>,
    lease_generation: Option<u64>,
    overhead: u64,
}

/// The file is written anew after [`CheckpointError::CannotGrow`]; that helps with no other error.
fn classify(error: GrowError) -> CheckpointError {
    match error {
        GrowError::Io(error) => ImageError::Row(WriteError::Io(error)).into(),
        GrowError::Row(error) => ImageError::Row(error).into(),
        GrowError::Stopped => CheckpointError::Stopped,
        GrowError::Read(_) | GrowError::NotNext { .. } | GrowError::Unfit(_) => {
            CheckpointError::CannotGrow(error.to_string())
        }
    }
}

impl Growing {
    /// Reads what growing needs; the whole file if it has no list of what is free.
    pub(super) fn open(file: &Arc<File>, pins: &Pins) -> Result<Growing> {
        let grower = Grower::open_pinned(file.clone(), GROWING, pins.clone()).map_err(classify)?;
        let (written, overhead) = (BTreeMap::new(), OVERHEAD_BYTES_MIN);
        Ok(Growing { grower, written, lease_generation: None, overhead })
    }

    /// The state that the file has.
    pub(super) fn meta(&self) -> &Meta {
        self.grower.meta()
    }

    /// Writes what the view has and the file lacks, without what has gone since.
    pub(super) fn grow(
        self,
        view: &View,
        leases: LeaseChanges,
        expected: u64,
        pace: Pace<'_>,
    ) -> Result<Grown> {
        let Growing { grower, mut written, lease_generation, .. } = self;
        let follows = lease_generation.is_some_and(|before| before + 1 == leases.generation);
        let changed_leases = leases.keys.filter(|_| follows);
        let last = grower.last_key().map(<[u8]>::to_vec);
        let mut growth = grower.begin();
        if view.removed().next().is_some() {
            growth.prune(view.removed(), part_bytes(expected), pace).map_err(classify)?;
        }
        let pruned = growth.bytes();
        let mut feed = Feed { growth, pace, synced: pruned, expected };
        let mut rows = 0;
        for (name, bucket) in BUCKETS {
            if bucket == Bucket::Key {
                feed.growth.bucket(GROWING).map_err(classify)?;
                // The key behind the last.
                let from = last.as_ref().map(|last| [&last[..], &[0]].concat());
                for row in view.rows_from(bucket, &from.unwrap_or_default()) {
                    let (key, value) = row?;
                    rows += ELEMENT_BYTES + (key.len() + value.len()) as u64;
                    feed.row(&key, &value)?;
                }
                continue;
            }
            if bucket != Bucket::Lease {
                let digest = digest(view, bucket)?;
                if written.insert(name, digest.clone()) == Some(digest) {
                    continue;
                }
            } else if let Some(keys) = &changed_leases {
                let changes = keys.iter().map(|key| Ok((key.clone(), view.get(bucket, key)?)));
                let changes: Vec<_> = changes.collect::<Result<_>>()?;
                if !changes.is_empty() {
                    feed.growth.edit(name.as_bytes(), changes.into_iter()).map_err(classify)?;
                }
                continue;
            }
            feed.growth.bucket(name.as_bytes()).map_err(classify)?;
            for row in view.rows(bucket) {
                let (key, value) = row?;
                feed.row(&key, &value)?;
            }
        }
        let settled = feed.growth.settle().map_err(classify)?;
        // A page may be half empty when rows are large: the next growth does not pay for that.
        let overhead = settled.bytes().saturating_sub(pruned + 2 * rows).max(OVERHEAD_BYTES_MIN);
        Ok(Grown { settled, written, lease_generation: Some(leases.generation), overhead })
    }
}

impl Grown {
    /// Makes it the file's state.
    pub(super) fn commit(self) -> std::result::Result<Growing, GrowError> {
        let Grown { settled, written, lease_generation, overhead } = self;
        Ok(Growing { grower: settled.commit()?, written, lease_generation, overhead })
    }
}

/// Rows on their way, written and synced in parts.
struct Feed<'a> {
    growth: Growth<Arc<File>>,
    pace: Pace<'a>,
    synced: u64,
    /// Too few after a start, when nobody knows.
    expected: u64,
}

impl Feed<'_> {
    fn row(&mut self, key: &[u8], value: &[u8]) -> Result<()> {
        self.growth.row(key, value).map_err(classify)?;
        if self.growth.bytes() - self.synced >= part_bytes(self.expected.max(self.synced)) {
            self.growth.sync().map_err(classify)?;
            self.synced = self.growth.bytes();
            if !(self.pace)() {
                return Err(CheckpointError::Stopped);
            }
        }
        Ok(())
    }
}

/// Tells a bucket's rows from others.
fn digest(view: &View, bucket: Bucket) -> Result<Bytes> {
    let mut sum = Context::new(&SHA256);
    for row in view.rows(bucket) {
        let (key, value) = row?;
        for part in [key, value] {
            sum.update(&(part.len() as u64).to_be_bytes());
            sum.update(&part);
        }
    }
    Ok(Bytes::copy_from_slice(sum.finish().as_ref()))
}
