//! The counters of a row, with its latency histogram.

use rusd_pb::methods;
use rusd_pb::rusdpb;

/// Buckets of a histogram. `proto/stats.proto` defines their bounds.
const BUCKETS: usize = 40;
/// The first bucket ends at 2 to this power, in microseconds.
const FIRST_BOUND_LOG2: u32 = 5;
/// More than the highest [`methods::Method::index`].
const METHODS_MAX: usize = 56;

/// The effect of applied writes on the store.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct WriteCounts {
    /// Bytes of the keys and values that were put.
    pub bytes: u64,
    pub puts: u64,
    /// Puts whose key did not exist.
    pub created: u64,
    pub deleted: u64,
}

impl WriteCounts {
    pub fn add(&mut self, other: &WriteCounts) {
        self.bytes += other.bytes;
        self.puts += other.puts;
        self.created += other.created;
        self.deleted += other.deleted;
    }
}

/// The cost of one call, or of a stream since its previous sample.
#[derive(Clone, Copy, Debug, Default)]
pub struct CallCounts {
    pub calls: u64,
    pub bytes_in: u64,
    pub bytes_out: u64,
    /// The duration; `None` for a call that waits by design.
    pub micros: Option<u64>,
    pub throttled_micros: u64,
    pub errors: u64,
    pub writes: WriteCounts,
}

#[derive(Clone)]
pub(crate) struct Usage {
    bytes_in: u64,
    bytes_out: u64,
    micros: u64,
    throttled_micros: u64,
    errors: u64,
    writes: WriteCounts,
    calls: [u64; METHODS_MAX],
    latency: [u64; BUCKETS],
}

impl Default for Usage {
    fn default() -> Usage {
        Usage {
            bytes_in: 0,
            bytes_out: 0,
            micros: 0,
            throttled_micros: 0,
            errors: 0,
            writes: WriteCounts::default(),
            calls: [0; METHODS_MAX],
            latency: [0; BUCKETS],
        }
    }
}

impl Usage {
    pub(crate) fn add(&mut self, method_index: usize, counts: &CallCounts) {
        self.calls[method_index] += counts.calls;
        self.bytes_in += counts.bytes_in;
        self.bytes_out += counts.bytes_out;
        self.throttled_micros += counts.throttled_micros;
        self.errors += counts.errors;
        self.writes.add(&counts.writes);
        if let Some(micros) = counts.micros {
            self.micros += micros;
            self.latency[bucket_of(micros)] += 1;
        }
    }

    pub(crate) fn to_message(&self) -> rusdpb::Usage {
        let called = methods::served().iter().zip(self.calls).filter(|(_, count)| *count > 0);
        let calls = called
            .map(|(method, count)| rusdpb::MethodCalls { method: method.name.to_owned(), count });
        let first = self.latency.iter().position(|count| *count > 0).unwrap_or(0);
        let end = self.latency.iter().rposition(|count| *count > 0).map_or(0, |last| last + 1);
        let counts = self.latency[first..end].to_vec();
        rusdpb::Usage {
            calls: calls.collect(),
            bytes_in: self.bytes_in,
            bytes_out: self.bytes_out,
            time_micros: self.micros,
            latency: Some(rusdpb::Histogram { first_bucket: first as u32, counts }),
            errors: self.errors,
            throttled_micros: self.throttled_micros,
            bytes_written: self.writes.bytes,
            keys_written: self.writes.puts,
            keys_created: self.writes.created,
            keys_deleted: self.writes.deleted,
        }
    }
}

/// Bounds grow by the square root of 2, so the logarithm of the square gives the bucket.
fn bucket_of(micros: u64) -> usize {
    let square_log2 = micros.saturating_mul(micros).max(1).ilog2();
    ((square_log2 + 1).saturating_sub(2 * FIRST_BOUND_LOG2) as usize).min(BUCKETS - 1)
}
