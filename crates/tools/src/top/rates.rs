//! Turns a member's cumulative counters into rates per second.

use super::member::MemberReport;
use rusd_pb::rusdpb::{ClientPrefixRow, ClientRow, KeyRow, PrefixRow, Usage};
use std::collections::{BTreeMap, HashMap};
use std::hash::Hash;

/// The shape of the service's histograms: bucket `i` ends at 32 µs × 2^(i/2).
const BUCKETS: usize = 40;
const FIRST_BUCKET_SECONDS: f64 = 32e-6;

/// Rates per second, of one row or of a sum of rows.
#[derive(Clone, Debug, Default)]
pub struct UsageRates {
    /// By method.
    pub calls: BTreeMap<String, f64>,
    pub bytes_in: f64,
    pub bytes_out: f64,
    /// Seconds in calls per second, which is the mean number of calls in progress.
    pub time: f64,
    pub errors: f64,
    /// The part of `time` spent in admission control.
    pub throttled: f64,
    pub bytes_written: f64,
    pub keys_created: f64,
    pub keys_deleted: f64,
    /// Calls by histogram bucket.
    latency: BTreeMap<usize, f64>,
}

impl UsageRates {
    /// Adds the growth from `before` to `after`, which took `seconds`.
    pub fn add(&mut self, before: Option<&Usage>, after: &Usage, seconds: f64) {
        let zero = Usage::default();
        let before = before.unwrap_or(&zero);
        let rate = |after: u64, before: u64| after.saturating_sub(before) as f64 / seconds;
        let growth = |counter: fn(&Usage) -> u64| rate(counter(after), counter(before));
        self.bytes_in += growth(|usage| usage.bytes_in);
        self.bytes_out += growth(|usage| usage.bytes_out);
        self.time += growth(|usage| usage.time_micros) / 1e6;
        self.errors += growth(|usage| usage.errors);
        self.throttled += growth(|usage| usage.throttled_micros) / 1e6;
        self.bytes_written += growth(|usage| usage.bytes_written);
        self.keys_created += growth(|usage| usage.keys_created);
        self.keys_deleted += growth(|usage| usage.keys_deleted);
        for calls in &after.calls {
            let earlier = before.calls.iter().find(|earlier| earlier.method == calls.method);
            let rate = rate(calls.count, earlier.map_or(0, |earlier| earlier.count));
            if rate > 0.0 {
                *self.calls.entry(calls.method.clone()).or_default() += rate;
            }
        }
        for bucket in 0..BUCKETS {
            let rate = rate(bucket_count(after, bucket), bucket_count(before, bucket));
            if rate > 0.0 {
                *self.latency.entry(bucket).or_default() += rate;
            }
        }
    }

    pub fn all_calls(&self) -> f64 {
        self.calls.values().fold(0.0, |sum, rate| sum + rate)
    }

    pub fn is_idle(&self) -> bool {
        self.calls.is_empty() && self.bytes_in == 0.0 && self.bytes_out == 0.0
    }

    /// The end of the bucket that holds the 99th percentile, in seconds. It is up to 41% too high.
    pub fn p99(&self) -> Option<f64> {
        let mut slower = self.latency.values().sum::<f64>() / 100.0;
        let (bucket, _) = self.latency.iter().rev().find(|(_, calls)| {
            slower -= **calls;
            slower < 0.0
        })?;
        Some(FIRST_BUCKET_SECONDS * (*bucket as f64 / 2.0).exp2())
    }
}

fn bucket_count(usage: &Usage, bucket: usize) -> u64 {
    let count = usage.latency.as_ref().and_then(|histogram| {
        histogram.counts.get(bucket.checked_sub(histogram.first_bucket as usize)?)
    });
    count.copied().unwrap_or(0)
}

/// The rate by which prefixes and clients are ordered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SortKey {
    Time,
    Calls,
    BytesIn,
    BytesOut,
    P99,
    Errors,
    Throttled,
    Created,
}

impl SortKey {
    pub const ALL: [SortKey; 8] = {
        use SortKey::*;
        [Time, Calls, BytesIn, BytesOut, P99, Errors, Throttled, Created]
    };

    pub fn name(self) -> &'static str {
        match self {
            SortKey::Time => "time",
            SortKey::Calls => "calls",
            SortKey::BytesIn => "in",
            SortKey::BytesOut => "out",
            SortKey::P99 => "p99",
            SortKey::Errors => "errors",
            SortKey::Throttled => "throttled",
            SortKey::Created => "created",
        }
    }

    pub fn description(self) -> &'static str {
        match self {
            SortKey::Time => "time spent",
            SortKey::BytesIn => "bytes in",
            SortKey::BytesOut => "bytes out",
            SortKey::Throttled => "time throttled",
            SortKey::Created => "keys created",
            SortKey::Calls | SortKey::P99 | SortKey::Errors => self.name(),
        }
    }

    pub fn of(self, rates: &UsageRates) -> f64 {
        match self {
            SortKey::Time => rates.time,
            SortKey::Calls => rates.all_calls(),
            SortKey::BytesIn => rates.bytes_in,
            SortKey::BytesOut => rates.bytes_out,
            SortKey::P99 => rates.p99().unwrap_or(0.0),
            SortKey::Errors => rates.errors,
            SortKey::Throttled => rates.throttled,
            SortKey::Created => rates.keys_created,
        }
    }
}

/// A row of cumulative counters in one of a member's bounded tables.
pub trait CounterRow: Sized {
    /// The row's name, and the member's uptime when it was created. A row that was evicted and
    /// came back counts from zero again, so it is another row.
    fn identity(&self) -> (impl Hash + Eq, u64);
    fn table(response: &MemberReport) -> &[Self];
}

impl CounterRow for ClientRow {
    fn identity(&self) -> (impl Hash + Eq, u64) {
        (&self.client, self.since_micros)
    }

    fn table(response: &MemberReport) -> &[Self] {
        &response.stats.clients
    }
}

impl CounterRow for PrefixRow {
    fn identity(&self) -> (impl Hash + Eq, u64) {
        (&self.prefix, self.since_micros)
    }

    fn table(response: &MemberReport) -> &[Self] {
        &response.stats.prefixes
    }
}

impl CounterRow for ClientPrefixRow {
    fn identity(&self) -> (impl Hash + Eq, u64) {
        ((&self.client, &self.prefix), self.since_micros)
    }

    fn table(response: &MemberReport) -> &[Self] {
        &response.client_prefixes
    }
}

impl CounterRow for KeyRow {
    fn identity(&self) -> (impl Hash + Eq, u64) {
        (&self.key, self.since_micros)
    }

    fn table(response: &MemberReport) -> &[Self] {
        &response.stats.hot_keys
    }
}

/// The seconds between two responses of one member. Never zero.
pub fn seconds_between(before: &MemberReport, after: &MemberReport) -> f64 {
    after.stats.uptime_micros.saturating_sub(before.stats.uptime_micros).max(1) as f64 / 1e6
}

/// Each row of `after` with its state in `before`, which is `None` if it is new. An old row that
/// `before` lacks is left out, since its growth is unknown.
pub fn row_pairs<'a, R: CounterRow>(
    before: &'a MemberReport,
    after: &'a MemberReport,
) -> Vec<(Option<&'a R>, &'a R)> {
    let earlier: HashMap<_, _> = R::table(before).iter().map(|row| (row.identity(), row)).collect();
    let pairs = R::table(after).iter().map(|row| (earlier.get(&row.identity()).copied(), row));
    let is_new = |row: &R| row.identity().1 >= before.stats.uptime_micros;
    pairs.filter(|(earlier, row)| earlier.is_some() || is_new(row)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use rusd_pb::rusdpb::{Histogram, StatsResponse};

    #[test]
    fn p99_counts_only_the_calls_of_the_interval() {
        let usage = |first_bucket, counts: &[u64]| Usage {
            latency: Some(Histogram { first_bucket, counts: counts.to_vec() }),
            ..Usage::default()
        };
        let p99 = |after: Usage| {
            let mut rates = UsageRates::default();
            rates.add(Some(&usage(4, &[50])), &after, 2.0);
            rates.p99()
        };
        assert_eq!(p99(usage(2, &[995, 0, 55])), Some(64e-6));
        assert_eq!(p99(usage(2, &[980, 0, 70])), Some(128e-6));
        assert_eq!(p99(usage(4, &[50])), None);
        assert_eq!(p99(usage(u32::MAX, &[u64::MAX])), None);
    }

    #[test]
    fn rows_are_paired_unless_they_were_evicted() {
        let response = |uptime_micros, rows: &[(&'static str, u64)]| StatsResponse {
            uptime_micros,
            hot_keys: Vec::from_iter(rows.iter().map(|(key, since_micros)| KeyRow {
                key: key.as_bytes().into(),
                since_micros: *since_micros,
                ..KeyRow::default()
            })),
            ..StatsResponse::default()
        };
        let before = response(100, &[("kept", 1), ("evicted", 2)]);
        let after = response(200, &[("kept", 1), ("evicted", 150), ("unlisted", 3), ("new", 100)]);
        let (before, after) = (before.into(), after.into());
        let pairs = row_pairs::<KeyRow>(&before, &after);
        let pairs = Vec::from_iter(pairs.iter().map(|(old, row)| (&row.key[..], old.is_some())));
        assert_eq!(pairs, [(&b"kept"[..], true), (b"evicted", false), (b"new", false)]);
    }
}
