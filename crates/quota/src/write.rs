//! What a write would add to the store, and which writes must stay possible.

use rusd_mvcc::size::row_cost;

/// Bytes of a row's encoded fields beside its key and value, with a lease and large revisions.
const ROW_FIELDS_BYTES: usize = 32;
/// Bytes of the key under which the database file has a row.
const REVISION_KEY_BYTES: usize = 17;
/// Largest row that counts as a Kubernetes lease, or as its record of compactions.
const ESSENTIAL_BYTES_MAX: i64 = 4096;
/// By how much an update may enlarge a row and still count as a step of its deletion. Kubernetes
/// adds a deletion timestamp, and an entry of `managedFields` for whoever removes a finalizer.
const SMALL_GROWTH_BYTES_MAX: i64 = 512;
/// Kubernetes compacts only after it has written this key (`storage/etcd3/compact.go`).
const COMPACTION_KEY: &[u8] = b"compact_rev_key";
/// Below a Kubernetes prefix: heartbeats of nodes and leaders, and those of API servers.
const LEASE_DIRECTORIES: [&[u8]; 2] = [b"leases/", b"masterleases/"];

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

    /// Whether it writes a Kubernetes lease: one below the key's first directory, or directly below
    /// its first `prefix_bytes`.
    pub(crate) fn is_lease(&self, prefix_bytes: usize) -> bool {
        let second = self.key.iter().skip(1).position(|byte| *byte == b'/').map_or(0, |at| at + 2);
        let is_at = |at: usize| LEASE_DIRECTORIES.iter().any(|it| self.key[at..].starts_with(it));
        self.row_bytes() <= ESSENTIAL_BYTES_MAX && (is_at(second) || is_at(prefix_bytes))
    }
}

/// The sum of some puts under one prefix.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Charge {
    pub puts: i64,
    pub created_keys: i64,
    /// Of their rows.
    pub bytes: i64,
    /// What the rows add to the database file, with the unused parts of their pages.
    pub file_bytes: i64,
    /// The puts that create a key, or enlarge it by more than a deletion needs.
    pub enlarging_puts: i64,
    pub lease_puts: i64,
}

impl Charge {
    pub fn of(put: &Put<'_>, is_lease: bool) -> Charge {
        let bytes = put.row_bytes();
        let is_small = |before: u32| bytes <= i64::from(before) + SMALL_GROWTH_BYTES_MAX;
        Charge {
            puts: 1,
            created_keys: put.replaced_bytes.is_none().into(),
            bytes,
            file_bytes: row_cost(REVISION_KEY_BYTES, bytes as usize) as i64,
            enlarging_puts: (!put.replaced_bytes.is_some_and(is_small)).into(),
            lease_puts: is_lease.into(),
        }
    }

    /// Adds `other` so many times; -1 takes it back.
    pub fn add(&mut self, other: &Charge, times: i64) {
        self.puts += times * other.puts;
        self.created_keys += times * other.created_keys;
        self.bytes += times * other.bytes;
        self.file_bytes += times * other.file_bytes;
        self.enlarging_puts += times * other.enlarging_puts;
        self.lease_puts += times * other.lease_puts;
    }
}
