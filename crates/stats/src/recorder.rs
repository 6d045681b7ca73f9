//! Collects samples from all threads into one set of tables.
//!
//! Each thread appends to a buffer whose lock only a report contends for. The tables are locked
//! once per batch, and a thread that finds them locked goes on until its buffer is full.

use crate::call_tables::{CallTables, Sample};
use crate::key::KEY_BYTES_MAX;
use parking_lot::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};

/// Buffers. Threads beyond this number share them.
const BUFFERS: usize = 32;
/// Samples from which a buffer is moved to the tables, if they are not locked.
const BATCH_SAMPLES: usize = 64;
/// Samples at which a thread waits for the tables. With its keys, a full buffer has 56 KiB.
const BUFFERED_SAMPLES_MAX: usize = 128;

static NEXT_THREAD: AtomicUsize = AtomicUsize::new(0);
thread_local! {
    static BUFFER_INDEX: usize = NEXT_THREAD.fetch_add(1, Ordering::Relaxed) % BUFFERS;
}

#[derive(Default)]
struct SampleBuffer {
    /// Each sample without its key, and the key's length.
    samples: Vec<(Sample<'static>, Option<usize>)>,
    /// The keys, one after the other.
    keys: Vec<u8>,
}

impl SampleBuffer {
    fn push(&mut self, sample: Sample<'_>) {
        let Sample { now, method, client, key, is_single_key, counts } = sample;
        let key = key.map(|key| &key[..key.len().min(KEY_BYTES_MAX)]);
        self.keys.extend_from_slice(key.unwrap_or_default());
        let client = client.bounded();
        let sample = Sample { now, method, client, key: None, is_single_key, counts };
        self.samples.push((sample, key.map(<[u8]>::len)));
    }

    fn move_to(&mut self, tables: &mut CallTables) {
        let mut keys = &self.keys[..];
        for (sample, length) in self.samples.drain(..) {
            let key = length.and_then(|length| keys.split_off(..length));
            tables.add(Sample { key, ..sample });
        }
        self.keys.clear();
    }
}

/// Aligned, so that two threads do not write to one cache line.
#[derive(Default)]
#[repr(align(128))]
struct ThreadBuffer(Mutex<SampleBuffer>);

/// The [`CallTables`] of a member, for any number of threads.
#[derive(Default)]
pub struct CallRecorder {
    buffers: Box<[ThreadBuffer; BUFFERS]>,
    /// Locked after a buffer, never before.
    tables: Mutex<CallTables>,
}

impl CallRecorder {
    pub fn record(&self, sample: Sample<'_>) {
        let mut buffer = self.buffers[BUFFER_INDEX.with(|index| *index)].0.lock();
        buffer.push(sample);
        let tables = match buffer.samples.len() {
            ..BATCH_SAMPLES => None,
            BATCH_SAMPLES..BUFFERED_SAMPLES_MAX => self.tables.try_lock(),
            _ => Some(self.tables.lock()),
        };
        if let Some(mut tables) = tables {
            buffer.move_to(&mut tables);
        }
    }

    /// A copy of the tables with all samples so far, so that rows are formatted without a lock.
    pub fn snapshot(&self, now: u64) -> CallTables {
        for buffer in self.buffers.iter() {
            let mut buffer = buffer.0.lock();
            buffer.move_to(&mut self.tables.lock());
        }
        let mut tables = self.tables.lock();
        tables.set_reported_at(now);
        tables.clone()
    }
}
