//! Finds the rows of a restore point.
//!
//! The files are scanned from the newest to the oldest, so the first row of a key is the one that
//! counts. A small file is read once. A large one is read again after the scan, and only if it has
//! rows that count. Memory grows with the number of keys, not with their names or values.

use crate::archive::EncodedRows;
use crate::continuity::{self, SegmentSummary};
use crate::format::{Block, Change, Index, KEY_BUCKET};
use crate::keys::Keys;
use crate::reading::Reading;
use crate::restore_point::{RestorePoint, changes_lost};
use crate::{Error, Result, if_intact};
use bytes::Bytes;
use prost::Message as _;
use rusd_pb::mvccpb::KeyValue;
use std::collections::BTreeMap;
use std::hash::{BuildHasher as _, RandomState};
use std::ops::ControlFlow;
use xxhash_rust::xxh3::xxh3_128_with_seed;

/// What the keys and values may weigh that are held in memory to be sorted or compared.
const HELD_BYTES_MAX: usize = 4 << 30;

/// Which rows count.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RowSelection {
    /// The newest of each key that exists.
    Live,
    /// What a compaction at the revision leaves: also the deletions of that very revision.
    Compacted,
    /// All that the snapshot has, and all since.
    History,
}

/// The result of the scan.
pub struct Scan {
    pub key_count: usize,
    /// The leases of those keys, with their seconds if a segment has them.
    pub leases: BTreeMap<i64, Option<i64>>,
    /// Files with rows that count and are yet to be read, oldest first, with the bytes of memory
    /// that it takes.
    unread: Vec<(UnreadFile, usize)>,
}

struct UnreadFile {
    name: String,
    /// For each row.
    counts: Vec<bool>,
    /// For a segment, the revision before its first.
    follows: Option<i64>,
}

struct Scanner<'a> {
    point: &'a RestorePoint<'a>,
    keys: &'a Keys,
    selection: RowSelection,
    /// Hashes of the keys so far. With 128 bits and a random seed, none collide.
    seen: hashbrown::HashSet<u128, foldhash::fast::RandomState>,
    seed: u64,
    granted: BTreeMap<i64, i64>,
    scan: Scan,
}

impl Scan {
    /// Scans the files of a point, and gives `visit` the rows that count in each small one, the
    /// newest file first. Fails with [`Error::Damaged`] only for a file of the snapshot.
    pub fn new(
        reading: &mut Reading,
        point: &RestorePoint,
        (keys, selection): (&Keys, RowSelection),
        mut visit: impl FnMut(Block) -> Result<()>,
    ) -> Result<Scan> {
        let (archive, run) = (reading.archive, point.run);
        let start = (point.snapshot.revision, archive.lineage(run.id, point.snapshot)?);
        let scan = Scan { key_count: 0, leases: BTreeMap::new(), unread: Vec::new() };
        let (seen, granted, seed) =
            (Default::default(), BTreeMap::new(), RandomState::new().hash_one(()));
        let mut scanner = Scanner { point, keys, selection, seen, seed, granted, scan };
        let decode = |name: &str, index: Index, encoded: EncodedRows| {
            let bytes = encoded.sizes.block_weight;
            let is_wanted = encoded.is_read() && index.changes.iter().any(|it| keys.has(&it.key));
            // Damaged rows are an error only if they turn out to count.
            let rows =
                if is_wanted { if_intact(archive.rows(name, &index, encoded))? } else { None };
            Ok((index, rows, bytes))
        };

        let names: Vec<String> =
            point.segments.clone().rev().map(|it| run.id.segment(it)).collect();
        let mut summaries = Vec::with_capacity(names.len());
        reading.each_index("reading changes", &names, false, decode, |_, at, read| {
            match read {
                Err(damage @ Error::Damaged { .. }) => {
                    summaries.push(SegmentSummary::Damaged(damage.to_string()));
                }
                Err(error) => return Err(error),
                Ok((mut index, rows, bytes)) => {
                    summaries.push(SegmentSummary::of(&mut index));
                    let follows = index.changes.first().map(|first| first.revision - 1);
                    scanner
                        .add(&names[at], follows, (index, rows, bytes))
                        .map_or(Ok(()), &mut visit)?;
                }
            }
            Ok(ControlFlow::Continue(()))
        })?;
        let warnings = continuity::check(start, summaries.into_iter().rev(), point.revision)
            .map_err(|end| changes_lost(run, end.why, end.last_good))?;
        warnings.iter().for_each(|warning| reading.console.note(warning));

        let mut names = point.parts(KEY_BUCKET);
        names.reverse();
        reading.each_index("reading keys", &names, false, decode, |_, at, read| {
            scanner.add(&names[at], None, read?).map_or(Ok(()), &mut visit)?;
            Ok(ControlFlow::Continue(()))
        })?;
        Ok(scanner.finish())
    }

    /// Gives `visit` the rows that count in each of the other files, the oldest file first.
    pub fn read_rest(
        &self,
        reading: &mut Reading,
        point: &RestorePoint,
        mut visit: impl FnMut(Block) -> Result<()>,
    ) -> Result<()> {
        let archive = reading.archive;
        let read = |file: &UnreadFile| Ok(select(archive.block(&file.name)?, &file.counts));
        reading.each("reading values", &self.unread, read, |_, file, block| {
            match (block, file.follows) {
                (Err(damage @ Error::Damaged { .. }), Some(follows)) => {
                    Err(changes_lost(point.run, damage, follows.max(point.snapshot.revision)))
                }
                (block, _) => visit(block?).map(ControlFlow::Continue),
            }
        })
    }
}

impl Scanner<'_> {
    /// Takes the next older file. Returns its rows that count, if they are read already.
    fn add(
        &mut self,
        name: &str,
        follows: Option<i64>,
        (mut index, rows, bytes): (Index, Option<Vec<Bytes>>, usize),
    ) -> Option<Block> {
        let wanted = self.point.snapshot.revision + 1..=self.point.revision;
        let mut counts = vec![false; index.changes.len()];
        for (change, counts) in index.changes.iter().zip(&mut counts).rev() {
            *counts =
                (follows.is_none() || wanted.contains(&change.revision)) && self.counts(change);
        }
        for (id, seconds) in std::mem::take(&mut index.leases).into_iter().filter(|it| it.1 > 0) {
            self.granted.entry(id).or_insert(seconds);
        }
        match rows {
            _ if !counts.contains(&true) => None,
            Some(rows) => Some(select(Block { index, rows }, &counts)),
            None => {
                self.scan
                    .unread
                    .push((UnreadFile { name: name.to_owned(), counts, follows }, bytes));
                None
            }
        }
    }

    fn counts(&mut self, change: &Change) -> bool {
        let is_live = self.keys.has(&change.key)
            && self.seen.insert(xxh3_128_with_seed(&change.key, self.seed))
            && !change.is_deletion;
        self.scan.key_count += usize::from(is_live);
        if is_live && change.lease != 0 {
            self.scan.leases.insert(change.lease, None);
        }
        match self.selection {
            RowSelection::Live => is_live,
            RowSelection::Compacted => is_live || change.revision == self.point.revision,
            RowSelection::History => true,
        }
    }

    fn finish(mut self) -> Scan {
        for (id, seconds) in &mut self.scan.leases {
            *seconds = self.granted.get(id).copied();
        }
        self.scan.unread.reverse();
        self.scan
    }
}

fn select(block: Block, counts: &[bool]) -> Block {
    let mut selected = Block::default();
    for ((change, row), counts) in block.index.changes.into_iter().zip(block.rows).zip(counts) {
        if *counts {
            selected.push(change, row);
        }
    }
    selected
}

/// Gives `visit` each of these keys that exists at a point, in no particular order.
pub fn each_key(
    reading: &mut Reading,
    point: &RestorePoint,
    keys: &Keys,
    mut visit: impl FnMut(KeyValue) -> Result<()>,
) -> Result<()> {
    let mut visit =
        |block: Block| block.iter().try_for_each(|(at, row)| visit(key_value(at, row)?));
    let scan = Scan::new(reading, point, (keys, RowSelection::Live), &mut visit)?;
    scan.read_rest(reading, point, visit)
}

/// These keys as they were, by key; an error if they are too many to hold.
pub fn values(
    reading: &mut Reading,
    point: &RestorePoint,
    keys: &Keys,
) -> Result<BTreeMap<Bytes, KeyValue>> {
    point.with_fallback(reading, |reading, point| {
        let (mut held, mut bytes) = (BTreeMap::new(), 0);
        each_key(reading, point, keys, |kv| {
            bytes += size_of::<(Bytes, KeyValue)>() + kv.key.len() + kv.value.len();
            held.insert(kv.key.clone(), kv);
            if bytes <= HELD_BYTES_MAX {
                return Ok(());
            }
            let most = HELD_BYTES_MAX >> 30;
            Err(Error::Refused(format!("these keys hold over {most} GiB: ask for fewer")))
        })?;
        Ok(held)
    })
}

/// A row as a watch reports it. It is a copy, which does not keep its block in memory.
pub fn key_value(change: &Change, row: &[u8]) -> Result<KeyValue> {
    let name = || format!("a row of revision {}", change.revision);
    let kv = KeyValue::decode(row).map_err(|_| Error::Damaged { name: name(), why: "is no key" });
    Ok(KeyValue { mod_revision: change.revision, ..kv? })
}
