//! A scan of a whole bucket, as a start makes one: a thread reads ahead, so that pages are read and
//! checked while the rows before them are taken in.

use super::Rows;
use bytes::Bytes;
use rusd_mvcc::backend::BackendError;
use std::ops::ControlFlow;
use std::sync::mpsc::sync_channel;
use std::thread;

/// A batch has at most so many rows, and ends with the one that fills so many bytes.
const BATCH_ROWS_MAX: usize = 1024;
const BATCH_BYTES: usize = 256 * 1024;
/// Batches that wait to be taken.
const BATCHES_MAX: usize = 4;

type Batch = Vec<Result<(Bytes, Bytes), BackendError>>;

/// Visits rows in order, on the caller's thread; where the system has no other to give, they are
/// read there, too.
pub(super) fn scan(
    mut rows: Rows,
    visit: &mut dyn FnMut(&[u8], &Bytes) -> ControlFlow<()>,
) -> Result<(), BackendError> {
    let read_ahead = thread::scope(|scope| {
        let (batches, ready) = sync_channel(BATCHES_MAX);
        let rows = &mut rows;
        let reader = thread::Builder::new().name("read-ahead".to_owned());
        let reader = reader.spawn_scoped(scope, move || {
            // Who has seen enough takes no more.
            while let Some(batch) = next(rows)
                && batches.send(batch).is_ok()
            {}
        });
        reader.is_ok().then(|| take(ready.into_iter().flatten(), visit))
    });
    read_ahead.unwrap_or_else(|| take(rows, visit))
}

/// Visits rows until `visit` has seen enough.
pub(super) fn take(
    rows: impl IntoIterator<Item = Result<(Bytes, Bytes), BackendError>>,
    visit: &mut dyn FnMut(&[u8], &Bytes) -> ControlFlow<()>,
) -> Result<(), BackendError> {
    for row in rows {
        let (key, value) = row?;
        if visit(&key, &value).is_break() {
            break;
        }
    }
    Ok(())
}

fn next(rows: &mut Rows) -> Option<Batch> {
    let (mut batch, mut bytes) = (Batch::new(), 0);
    while batch.len() < BATCH_ROWS_MAX && bytes < BATCH_BYTES {
        let Some(row) = rows.next() else { break };
        bytes += row.as_ref().map_or(0, |(key, value)| key.len() + value.len());
        batch.push(row);
    }
    Some(batch).filter(|batch| !batch.is_empty())
}
