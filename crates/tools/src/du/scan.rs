//! Reads a database file once, and adds up its revisions by key. It keeps keys, never values.

use rusd_bbolt::{Db, Source};
use rusd_mvcc::{Row, parse_revision_key};
use std::collections::HashMap;
use std::ops::AddAssign;

/// What bbolt stores for each row besides its key and value (bbolt `page.go`).
const ELEMENT_BYTES: u64 = 16;
/// Rows between two reports of progress.
const PROGRESS_ROWS: u64 = 1024;

/// The usage of one key or of many. Bytes are those of keys and values, as a client sees them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct KeyUsage {
    /// Keys that exist now.
    pub keys: u64,
    pub live_bytes: u64,
    /// Overwritten and deleted versions, and the deletions, which compaction removes.
    pub old_revisions: u64,
    pub old_bytes: u64,
    /// Puts of the existing keys since they were created, compacted ones included.
    pub versions: u64,
    /// All revisions as they are stored, with their metadata. Prefix quotas count these.
    pub stored_bytes: u64,
}

impl KeyUsage {
    pub fn bytes(&self) -> u64 {
        self.live_bytes + self.old_bytes
    }

    /// Records the next revision of a single key.
    fn record(&mut self, row: &Row<'_>, row_bytes: usize, is_deletion: bool) {
        let bytes = (row.key.len() + row.value.len()) as u64;
        let (old_revisions, old_bytes) = (self.old_revisions + self.keys, self.bytes());
        let stored_bytes = self.stored_bytes + row_bytes as u64;
        *self = match is_deletion {
            true => KeyUsage {
                old_revisions: old_revisions + 1,
                old_bytes: old_bytes + bytes,
                stored_bytes,
                ..KeyUsage::default()
            },
            false => {
                let versions = row.version.unsigned_abs();
                KeyUsage {
                    keys: 1,
                    live_bytes: bytes,
                    old_revisions,
                    old_bytes,
                    versions,
                    stored_bytes,
                }
            }
        };
    }
}

impl AddAssign for KeyUsage {
    fn add_assign(&mut self, other: KeyUsage) {
        self.keys += other.keys;
        self.live_bytes += other.live_bytes;
        self.old_revisions += other.old_revisions;
        self.old_bytes += other.old_bytes;
        self.stored_bytes += other.stored_bytes;
        self.versions = self.versions.saturating_add(other.versions);
    }
}

/// The size of a database file in bytes, and the part of it that defragmentation frees.
#[derive(Clone, Copy, Debug)]
pub struct FileSize {
    pub total: u64,
    pub free: u64,
}

/// The result of a scan.
#[derive(Debug)]
pub struct StoreUsage {
    /// The keys with the prefix, in order.
    pub keys: Vec<(Box<[u8]>, KeyUsage)>,
    /// The newest revision that has a row.
    pub revision: i64,
    pub size: FileSize,
    /// Bytes that the old revisions of `keys` take in the file, not counting partly filled pages.
    pub compactable_bytes: u64,
}

/// Scans the keys that begin with `prefix`. `progress` gets the bytes read, and those of the file.
/// Fails if the file is damaged or not etcd's.
pub fn scan(
    file: impl Source,
    prefix: &[u8],
    mut progress: impl FnMut(u64, u64),
) -> Result<StoreUsage, String> {
    let db = Db::open(file).map_err(|error| error.to_string())?;
    if db.bucket(b"key").map_err(|error| error.to_string())?.is_none() {
        return Err("not a database of etcd: it has no bucket \"key\"".to_owned());
    }
    let total = db.meta().bytes();
    // With each key, the bytes that its live row takes in the file.
    let mut keys: HashMap<Box<[u8]>, (KeyUsage, u64)> = HashMap::new();
    let (mut revision, mut rows, mut read_bytes, mut compactable_bytes) = (1, 0, 0, 0);
    let mut add = |key: &[u8], value: &[u8]| {
        let stored_bytes = ELEMENT_BYTES + (key.len() + value.len()) as u64;
        (rows, read_bytes) = (rows + 1, read_bytes + stored_bytes);
        if rows % PROGRESS_ROWS == 0 {
            progress(read_bytes, total);
        }
        let ((at, is_deletion), row) = (parse_revision_key(key)?, Row::parse(value)?);
        revision = at.main;
        if row.key.starts_with(prefix) {
            let (usage, live_row_bytes) = match keys.get_mut(row.key) {
                Some(known) => known,
                None => keys.entry(row.key.into()).or_default(),
            };
            usage.record(&row, value.len(), is_deletion);
            let kept = if is_deletion { 0 } else { stored_bytes };
            compactable_bytes += std::mem::replace(live_row_bytes, kept) + stored_bytes - kept;
        }
        Ok::<(), rusd_mvcc::backend::BackendError>(())
    };
    let mut added = Ok(());
    let totals = db.check_visiting(&mut |bucket, key, value| {
        if bucket == b"key" && added.is_ok() {
            added = add(key, value);
        }
    });
    let free_pages = totals.map_err(|error| error.to_string())?.free_pages;
    added.map_err(|error| error.to_string())?;
    let mut keys: Vec<_> = keys.into_iter().map(|(key, (usage, _))| (key, usage)).collect();
    keys.sort_unstable_by(|a, b| a.0.cmp(&b.0));
    let size = FileSize { total, free: free_pages * u64::from(db.meta().page_bytes) };
    Ok(StoreUsage { keys, revision, size, compactable_bytes })
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use bytes::Bytes;
    use rusd_base::ids::Revision;
    use rusd_mvcc::{revision_key, tombstone_key};

    /// A database with these writes from revision 2 on: a key, and its value unless it is deleted.
    pub fn database(writes: &[(&[u8], Option<&str>)]) -> Bytes {
        let mut versions = HashMap::new();
        let rows = writes.iter().zip(2..).map(|(&(key, value), main)| {
            let version: &mut i64 = versions.entry(key).or_default();
            *version = if value.is_some() { *version + 1 } else { 0 };
            let at = Revision { main, sub: 0 };
            let name = value.map_or(tombstone_key(at).to_vec(), |_| revision_key(at).to_vec());
            let (value, version) = (value.unwrap_or_default().as_bytes(), *version);
            (name, Row { key, value, version, ..Row::default() }.encode().to_vec())
        });
        rusd_bbolt::testing::file(1, &[("key", rows.collect())]).into()
    }

    #[test]
    fn scan_tells_live_versions_from_old_ones() {
        let writes: [(&[u8], _); 7] = [
            (b"/a", Some("one")),
            (b"/gone", Some("x")),
            (b"other", Some("x")),
            (b"/a", Some("three")),
            (b"/gone", None),
            (b"/a", Some("seventeen")),
            (b"other", None),
        ];
        let usage = scan(database(&writes), b"/", |_, _| {}).unwrap();
        let a = KeyUsage {
            keys: 1,
            live_bytes: 11,
            old_revisions: 2,
            old_bytes: 12,
            versions: 3,
            stored_bytes: 41,
        };
        let gone =
            KeyUsage { old_revisions: 2, old_bytes: 11, stored_bytes: 19, ..KeyUsage::default() };
        assert_eq!(usage.keys, [(b"/a"[..].into(), a), (b"/gone"[..].into(), gone)]);
        assert_eq!(usage.revision, 8);
        let live_only = scan(database(&writes[..3]), b"", |_, _| {}).unwrap();
        assert_eq!(live_only.compactable_bytes, 0);
        assert!(usage.compactable_bytes > 23 + 4 * ELEMENT_BYTES);
    }

    #[test]
    fn scan_rejects_what_is_not_etcds() {
        let foreign = rusd_bbolt::testing::file(1, &[("users", Vec::new())]);
        let rows = rusd_bbolt::testing::file(1, &[("key", vec![(b"k".into(), b"v".into())])]);
        for file in [Vec::new(), vec![7; 20_000], foreign, rows] {
            assert!(scan(Bytes::from(file), b"", |_, _| {}).is_err());
        }
    }
}
