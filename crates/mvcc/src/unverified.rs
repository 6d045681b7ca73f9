//! Revisions that a repair has taken from a damaged page, and whose values may be wrong.
//!
//! Such a row begins with protobuf field 15, which `mvccpb.KeyValue` does not have. It is stored,
//! compared and compacted like any other, so that replaying the log gives what it gave before. But
//! no client gets it: the read fails, until the key is written again. etcd ignores the field.

use crate::backend::BackendError;
use bytes::Bytes;

/// Field 15, a varint, with the value 1.
const MARK: [u8; 2] = [0x78, 0x01];

/// The row with the mark.
pub fn mark(row: &Bytes) -> Bytes {
    if is_marked(row) { row.clone() } else { [&MARK[..], row].concat().into() }
}

/// Whether a row has the mark.
pub fn is_marked(row: &[u8]) -> bool {
    row.starts_with(&MARK)
}

/// Fails if any of these rows has the mark.
pub fn reject<'a>(rows: impl IntoIterator<Item = &'a Bytes>) -> Result<(), BackendError> {
    match rows.into_iter().any(|row| is_marked(row)) {
        true => Err(BackendError("a value was lost with a damaged page".to_owned())),
        false => Ok(()),
    }
}
