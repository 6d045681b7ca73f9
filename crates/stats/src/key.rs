//! Keys as the tables store them, and the prefixes by which they are grouped.

use bytes::Bytes;

/// Bytes of a key that are kept. Longer keys that agree in these share a row.
pub const KEY_BYTES_MAX: usize = 256;
/// A prefix ends within this many bytes of its key.
const PREFIX_BYTES_MAX: usize = 128;
/// Directories in a prefix: `/registry/pods/`.
const PREFIX_DIRECTORIES: usize = 2;

/// A copy of the first [`KEY_BYTES_MAX`] bytes of a key. It needs no allocation, and does not keep
/// the buffer of its request alive.
#[derive(Clone)]
pub struct InlineKey {
    length: u16,
    bytes: [u8; KEY_BYTES_MAX],
}

impl Default for InlineKey {
    fn default() -> InlineKey {
        InlineKey { length: 0, bytes: [0; KEY_BYTES_MAX] }
    }
}

impl InlineKey {
    pub fn new(key: &[u8]) -> InlineKey {
        let mut inline = InlineKey::default();
        inline.set(key);
        inline
    }

    pub fn set(&mut self, key: &[u8]) {
        let length = key.len().min(KEY_BYTES_MAX);
        self.bytes[..length].copy_from_slice(&key[..length]);
        self.length = length as u16;
    }

    pub fn as_slice(&self) -> &[u8] {
        &self.bytes[..usize::from(self.length)]
    }

    pub fn to_bytes(&self) -> Bytes {
        Bytes::copy_from_slice(self.as_slice())
    }
}

/// The prefix under which `key` is counted: its first two directories, or as many as it has.
///
/// Kubernetes stores a custom resource under `/registry/GROUP/KIND/`, which gets a third. A group's
/// name always has a dot, and that of a built-in resource never has.
pub fn prefix_of(key: &[u8]) -> &[u8] {
    let key = &key[..key.len().min(PREFIX_BYTES_MAX)];
    let mut ends = (1..key.len()).filter(|&at| key[at] == b'/').map(|at| at + 1);
    let prefix = &key[..ends.by_ref().take(PREFIX_DIRECTORIES).last().unwrap_or(0)];
    match prefix.strip_prefix(b"/registry/") {
        Some(group) if group.contains(&b'.') => ends.next().map_or(prefix, |end| &key[..end]),
        _ => prefix,
    }
}
