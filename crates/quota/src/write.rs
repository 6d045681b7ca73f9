//! What a write would add to the store, and which writes must stay possible.

use crate::layout::{self, Content};
use crate::refusal::Mode;
use crate::rules::Rules;
use bytes::Bytes;
use rusd_mvcc::Reader;
use rusd_mvcc::usage::{put_file_bytes, tombstone_file_bytes};
use std::collections::{BTreeMap, BTreeSet};

/// Bytes of a row's encoded fields beside its key and value, with a lease and large revisions.
const ROW_FIELDS_BYTES: usize = 32;
/// Largest row that counts as a Kubernetes lease, or as its record of compactions.
const ESSENTIAL_BYTES_MAX: i64 = 4096;
/// By how much an update may enlarge a row and still count as a step of its deletion. Kubernetes
/// adds a deletion timestamp, and an entry of `managedFields` for whoever removes a finalizer.
const SMALL_GROWTH_BYTES_MAX: i64 = 512;
/// Kubernetes compacts only after it has written this key (`storage/etcd3/compact.go`).
const COMPACTION_KEY: &[u8] = b"compact_rev_key";

/// A put or a transaction.
#[derive(Clone, Debug, Default)]
pub struct Write<'a> {
    pub puts: Vec<Put<'a>>,
    /// Existing keys that it deletes, from [`Write::find_deleted`]. Each makes up for a creation
    /// under its prefix.
    pub deleted: Vec<Bytes>,
    /// Whether the request is so large that it would raise NOSPACE, whichever branch it takes.
    pub raises_alarm: bool,
}

impl Write<'_> {
    /// Finds the keys in `ranges` that make up for this write's creations: at most one for each
    /// creation and mode. It visits each range once, or until all are found.
    pub fn find_deleted(
        &self,
        ranges: &[(&[u8], &[u8])],
        rules: &Rules,
        reader: &Reader,
    ) -> Vec<Bytes> {
        let mut wanted = BTreeMap::<_, usize>::new();
        for put in self.puts.iter().filter(|put| put.replaced_bytes.is_none()) {
            prefixes(rules, put.key).for_each(|prefix| *wanted.entry(prefix).or_default() += 1);
        }
        let written = BTreeSet::from_iter(self.puts.iter().map(|put| put.key));
        let mut deleted = BTreeSet::new();
        for (key, range_end) in ranges {
            reader.visit_keys(key, range_end, |key| {
                if written.contains(&key[..]) || deleted.contains(&key) {
                    return true;
                }
                let mut is_wanted = false;
                for prefix in prefixes(rules, &key) {
                    wanted.retain(|wanted, count| {
                        is_wanted |= *wanted == prefix;
                        *count -= usize::from(*wanted == prefix);
                        *count > 0
                    });
                }
                deleted.extend(is_wanted.then_some(key));
                !wanted.is_empty()
            });
        }
        Vec::from_iter(deleted)
    }
}

/// The prefixes of `key` in both modes.
fn prefixes<'a>(rules: &Rules, key: &'a [u8]) -> impl Iterator<Item = (Mode, &'a [u8])> + use<'a> {
    let of_rule = rules.find(key).map(|(_, prefix)| (Mode::Rule, prefix));
    of_rule.into_iter().chain([(Mode::Automatic, layout::locate(key).0)])
}

/// One put of a request.
#[derive(Clone, Copy, Debug)]
pub struct Put<'a> {
    pub key: &'a [u8],
    /// `None` if it keeps the value.
    pub value_bytes: Option<usize>,
    /// Of the row that it replaces; `None` if it creates the key.
    pub replaced_bytes: Option<u32>,
}

impl Put<'_> {
    fn row_bytes(&self) -> i64 {
        match self.value_bytes {
            Some(value) => (self.key.len() + value + ROW_FIELDS_BYTES) as i64,
            None => self.replaced_bytes.unwrap_or(0).into(),
        }
    }

    pub(crate) fn precedes_compaction(&self) -> bool {
        self.key == COMPACTION_KEY && self.row_bytes() <= ESSENTIAL_BYTES_MAX
    }

    /// Whether it writes a Kubernetes lease, if its prefix has this content.
    pub(crate) fn is_lease(&self, content: Content) -> bool {
        content == Content::Leases && self.row_bytes() <= ESSENTIAL_BYTES_MAX
    }

    /// Whether the automatic mode can refuse it.
    pub fn is_covered(&self) -> bool {
        !self.precedes_compaction() && !self.is_lease(layout::locate(self.key).1)
    }
}

/// The sum of some puts under one prefix.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Charge {
    pub puts: i64,
    pub created_keys: i64,
    /// Keys that are deleted with them.
    pub deleted_keys: i64,
    /// Of their rows.
    pub bytes: i64,
    /// What they add to [`Account::size`](crate::table::Account::size).
    pub size: i64,
    /// The puts that create a key, or enlarge it by more than a deletion needs.
    pub enlarging_puts: i64,
    pub lease_puts: i64,
}

impl Charge {
    pub fn of(put: &Put<'_>, is_lease: bool) -> Charge {
        let (bytes, created_keys) = (put.row_bytes(), i64::from(put.replaced_bytes.is_none()));
        let is_small = |before: u32| bytes <= i64::from(before) + SMALL_GROWTH_BYTES_MAX;
        let tombstone = created_keys * tombstone_file_bytes(put.key.len());
        Charge {
            puts: 1,
            created_keys,
            deleted_keys: 0,
            bytes,
            size: put_file_bytes(bytes as usize) + tombstone,
            enlarging_puts: (!put.replaced_bytes.is_some_and(is_small)).into(),
            lease_puts: is_lease.into(),
        }
    }

    /// By how many keys the prefix grows. A write that adds none counts as an update.
    pub fn added_keys(&self) -> i64 {
        (self.created_keys - self.deleted_keys).max(0)
    }

    /// Adds `other` so many times; -1 takes it back.
    pub fn add(&mut self, other: &Charge, times: i64) {
        self.puts += times * other.puts;
        self.created_keys += times * other.created_keys;
        self.deleted_keys += times * other.deleted_keys;
        self.bytes += times * other.bytes;
        self.size += times * other.size;
        self.enlarging_puts += times * other.enlarging_puts;
        self.lease_puts += times * other.lease_puts;
    }
}
