//! The rows of a moment, in two passes: the indexes tell which rows count, then only files that
//! have such rows are read. Memory grows with the keys, not with their values.

use super::archive::Archive;
use super::format::{Block, Change, Index, KEY_BUCKET};
use super::keys::Keys;
use super::read_ahead::Reading;
use super::restore_point::Moment;
use super::{Error, Result};
use bytes::Bytes;
use foldhash::fast::RandomState;
use hashbrown::hash_table::{Entry, HashTable};
use prost::Message as _;
use rusd_pb::mvccpb::KeyValue;
use std::collections::BTreeMap;
use std::hash::BuildHasher as _;
use std::ops::ControlFlow;

/// What the keys and values may weigh that are held in memory to be sorted or compared.
const HELD_BYTES_MAX: usize = 4 << 30;

/// Which rows count.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rows {
    /// What a compaction at the moment leaves: the newest of each key that is there, and the
    /// deletions of that very revision.
    Compacted,
    /// All that the base has, and all since.
    History,
}

/// What the first pass has found.
pub struct State {
    /// Files, and for each of their rows whether it counts.
    files: Vec<(String, Vec<bool>)>,
    /// How many keys there are.
    pub keys: usize,
    /// The leases that they hang on, with their seconds if a piece has told them.
    pub leases: BTreeMap<i64, Option<i64>>,
}

/// Where a key's newest row is.
struct Newest {
    key: Box<[u8]>,
    /// Of the key, or a table that grows would fetch each from memory again.
    hash: u64,
    file: u32,
    row: u32,
    lease: i64,
}

impl State {
    /// The first pass. Fails if a file is damaged, or a revision is missing.
    pub fn find(reading: &mut Reading, moment: &Moment, keys: &Keys, rows: Rows) -> Result<State> {
        let (archive, mut names) = (reading.archive, parts(moment, KEY_BUCKET));
        let base_files = names.len();
        names.extend(moment.pieces.clone().map(|number| moment.stretch.id.piece(number)));
        let (mut newest, hasher) = (HashTable::<Newest>::new(), RandomState::default());
        let mut files = Vec::with_capacity(names.len());
        let mut granted = BTreeMap::new();
        let mut reached = moment.base.revision;
        let read = |archive: &Archive, name: &String| archive.index(name);
        reading.each("reading keys", &names, read, |_, name, index: Index| {
            let mut counts = vec![false; index.changes.len()];
            let is_piece = files.len() >= base_files;
            for (row, change) in index.changes.iter().enumerate() {
                if is_piece {
                    if !(moment.base.revision + 1..=moment.revision).contains(&change.revision) {
                        continue;
                    }
                    reached += i64::from(change.sub == 0);
                    if change.revision != reached {
                        return Err(archive.damaged(name, "does not follow the piece before it"));
                    }
                }
                counts[row] = rows == Rows::History || change.revision == moment.revision;
                if !keys.has(&change.key) {
                    continue;
                }
                let (key, hash) = (&change.key[..], hasher.hash_one(&change.key[..]));
                let (file, row, lease) = (files.len() as u32, row as u32, change.lease);
                match newest.entry(hash, |it| it.hash == hash && *it.key == *key, |it| it.hash) {
                    Entry::Occupied(known) if change.is_deletion => drop(known.remove()),
                    Entry::Occupied(known) => {
                        let known = known.into_mut();
                        (known.file, known.row, known.lease) = (file, row, lease);
                    }
                    Entry::Vacant(_) if change.is_deletion => {}
                    Entry::Vacant(place) => {
                        place.insert(Newest { key: key.into(), hash, file, row, lease });
                    }
                }
            }
            granted.extend(index.leases.into_iter().filter(|(_, seconds)| *seconds > 0));
            files.push((name.clone(), counts));
            Ok(ControlFlow::Continue(()))
        })?;
        let mut leases = BTreeMap::new();
        for Newest { file, row, lease, .. } in &newest {
            files[*file as usize].1[*row as usize] = true;
            if *lease != 0 {
                leases.insert(*lease, granted.get(lease).copied());
            }
        }
        files.retain(|(_, counts)| counts.contains(&true));
        Ok(State { files, keys: newest.len(), leases })
    }

    /// The second pass: the rows that count, in the order of their revisions.
    pub fn rows(
        &self,
        reading: &mut Reading,
        mut visit: impl FnMut(&Change, &Bytes) -> Result<()>,
    ) -> Result<()> {
        let read = |archive: &Archive, (name, _): &(String, _)| archive.block(name);
        reading.each("reading values", &self.files, read, |_, (_, counts), block: Block| {
            for ((change, row), _) in block.iter().zip(counts).filter(|(_, counts)| **counts) {
                visit(change, row)?;
            }
            Ok(ControlFlow::Continue(()))
        })
    }
}

/// These keys as they were, by key; an error if they are too many to hold.
pub fn values(
    reading: &mut Reading,
    moment: &Moment,
    keys: &Keys,
) -> Result<BTreeMap<Bytes, KeyValue>> {
    let (mut held, mut weight) = (BTreeMap::new(), 0);
    State::find(reading, moment, keys, Rows::Compacted)?.rows(reading, |change, row| {
        if change.is_deletion {
            held.remove(&change.key);
        } else if keys.has(&change.key) {
            let kv = key_value(change, row)?;
            held.insert(kv.key.clone(), kv);
            weight += change.weight(row);
        }
        if weight > HELD_BYTES_MAX {
            let most = HELD_BYTES_MAX >> 30;
            return Err(Error::Refused(format!("these keys hold over {most} GiB: ask for fewer")));
        }
        Ok(())
    })?;
    Ok(held)
}

/// A row as a watch tells it. It is a copy, which does not keep its block in memory.
pub fn key_value(change: &Change, row: &[u8]) -> Result<KeyValue> {
    let name = || format!("a row of revision {}", change.revision);
    let kv = KeyValue::decode(row).map_err(|_| Error::Damaged { name: name(), why: "is no key" });
    Ok(KeyValue { mod_revision: change.revision, ..kv? })
}

/// The files of one bucket of a moment's base.
pub fn parts(moment: &Moment, bucket: &[u8]) -> Vec<String> {
    let found = moment.base.buckets.iter().filter(|found| found.name == bucket);
    let numbers = found.flat_map(|bucket| bucket.start..bucket.end);
    numbers.map(|number| moment.stretch.id.part(moment.base, number)).collect()
}
