//! Sorts, filters and limits the versions of a range before their rows are read, so that a sorted
//! range holds references instead of values, and with a limit only the best of those.
//!
//! Rows that compare equal stay in key order. Transactions are evaluated on every member, so that
//! must not change.

use crate::backend::BackendError;
use crate::contents::Contents;
use crate::index::Record;
use crate::range_options::{READ_AT_A_TIME, READ_BYTES_MAX, order, target, within};
use crate::row::Row;
use crate::version_chain::KeyVersion;
use crate::versions::Versions;
use rusd_pb::etcdserverpb as rpc;
use rusd_pb::etcdserverpb::range_request::{SortOrder, SortTarget};

/// The fields of a row that the index has only for the newest version of a key.
#[derive(Clone, Copy, Default)]
pub(super) struct KeyCounters {
    create_revision: i64,
    version: i64,
}

/// The order and the filter by create revision of a range that is not sorted by value.
#[derive(Clone, Copy)]
pub(super) struct Criteria {
    /// `None` for key order.
    target: Option<SortTarget>,
    is_descending: bool,
    min_create_revision: i64,
    max_create_revision: i64,
}

impl Criteria {
    pub(super) fn of(request: &rpc::RangeRequest) -> Criteria {
        let order = order(request);
        Criteria {
            target: (order != SortOrder::None).then(|| target(request)),
            is_descending: order == SortOrder::Descend,
            min_create_revision: request.min_create_revision,
            max_create_revision: request.max_create_revision,
        }
    }

    /// The counters of `found` that these criteria use; `None` if only its row has them.
    pub(super) fn counters(&self, record: Record<'_>, found: KeyVersion) -> Option<KeyCounters> {
        let needs_version = self.target == Some(SortTarget::Version);
        let needs_create_revision = self.target == Some(SortTarget::Create)
            || (self.min_create_revision, self.max_create_revision) != (0, 0);
        if !needs_version && !needs_create_revision {
            return Some(KeyCounters::default());
        }
        let head = record.head();
        let is_same_generation = !head.tombstone && found.revision.main >= head.create_revision;
        (head.revision == found.revision || is_same_generation && !needs_version)
            .then_some(KeyCounters { create_revision: head.create_revision, version: head.version })
    }

    /// Whether the filter lets a key pass.
    pub(super) fn accepts(&self, counters: KeyCounters) -> bool {
        within(counters.create_revision, self.min_create_revision, self.max_create_revision)
    }

    /// The number by which a version is sorted, lowest first.
    fn rank(&self, position: usize, found: KeyVersion, counters: KeyCounters) -> i64 {
        let ascending = match self.target {
            Some(SortTarget::Version) => counters.version,
            Some(SortTarget::Create) => counters.create_revision,
            Some(SortTarget::Mod) => found.revision.main,
            Some(SortTarget::Key | SortTarget::Value) | None => position as i64,
        };
        // Unlike negation, the complement cannot overflow.
        if self.is_descending { !ascending } else { ascending }
    }
}

/// Entries that are kept at most to find the best `limit`. With twice as many, pruning them takes
/// constant time per entry.
pub(super) fn candidates_max(limit: usize) -> usize {
    limit.saturating_mul(2)
}

/// Collects versions in key order, and returns the best of them in the order of the response.
pub(super) struct Ranking {
    criteria: Criteria,
    limit: usize,
    /// Rank and position in key order, with the version.
    candidates: Vec<((i64, usize), KeyVersion)>,
    /// Versions whose rows must be read to rank them, and the position of each.
    unranked: Versions,
    unranked_positions: Vec<usize>,
    /// Whether the limit has cut off a version that passed the filter.
    more: bool,
    at: i64,
}

impl Ranking {
    /// For versions that are visible at revision `at`. `limit` is at least 1.
    pub(super) fn new(criteria: Criteria, limit: usize, at: i64) -> Ranking {
        let (candidates, unranked_positions, more) = Default::default();
        let unranked = Versions::new(at);
        Ranking { criteria, limit, candidates, unranked, unranked_positions, more, at }
    }

    /// Adds the version `found` of `record`, whose key is number `position` of the range.
    pub(super) fn push(&mut self, position: usize, record: Record<'_>, found: KeyVersion) {
        match self.criteria.counters(record, found) {
            Some(counters) => self.rank(position, found, counters),
            None => {
                self.unranked.push(found);
                self.unranked_positions.push(position);
            }
        }
    }

    /// Returns the versions of the response, and whether there are more. Reads the disk for those
    /// that the index could not rank.
    pub(super) fn finish(mut self, store: &Contents) -> Result<(Versions, bool), BackendError> {
        let total = self.unranked.len();
        let mut positions = std::mem::take(&mut self.unranked_positions).into_iter();
        while self.unranked.len() > 0 {
            let batch = self.unranked.take(READ_AT_A_TIME, READ_BYTES_MAX);
            // What an open transaction wrote is the newest version of its key, and so not here.
            let rows = store.rows(&*store.backend, &batch, total, |_| None)?;
            for ((found, row), position) in batch.into_iter().zip(rows).zip(&mut positions) {
                let Row { create_revision, version, .. } = Row::parse(&row)?;
                self.rank(position, found, KeyCounters { create_revision, version });
            }
        }
        self.prune();
        self.candidates.sort_unstable_by_key(|(rank, _)| *rank);
        let mut versions = Versions::new(self.at);
        self.candidates.into_iter().for_each(|(_, found)| versions.push(found));
        Ok((versions, self.more))
    }

    fn rank(&mut self, position: usize, found: KeyVersion, counters: KeyCounters) {
        if !self.criteria.accepts(counters) {
            return;
        }
        self.candidates.push(((self.criteria.rank(position, found, counters), position), found));
        if self.candidates.len() >= candidates_max(self.limit) {
            self.prune();
        }
    }

    fn prune(&mut self) {
        if self.candidates.len() > self.limit {
            self.candidates.select_nth_unstable_by_key(self.limit, |(rank, _)| *rank);
            self.candidates.truncate(self.limit);
            self.more = true;
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::RangeDelivery;
    use crate::testing::Bed;
    use prost::Message as _;
    use rusd_pb::etcdserverpb as rpc;
    use rusd_pb::mvccpb::KeyValue;
    use rusd_testkit::TestRng;

    fn prefix() -> rpc::RangeRequest {
        rpc::RangeRequest { key: "k".into(), range_end: "l".into(), ..Default::default() }
    }

    /// What etcd does with the rows of a range (v3.5.17 `etcdserver/apply.go` Range).
    fn expected(request: &rpc::RangeRequest, mut rows: Vec<KeyValue>) -> (Vec<KeyValue>, bool) {
        let (min_create, max_create) = (request.min_create_revision, request.max_create_revision);
        let limit = if request.limit > 0 { request.limit as usize } else { 1_000_000 };
        if (request.sort_order, min_create, max_create, request.min_mod_revision) == (0, 0, 0, 0) {
            rows.truncate(limit + 1);
        }
        rows.retain(|kv| kv.mod_revision >= request.min_mod_revision);
        rows.retain(|kv| kv.create_revision >= min_create);
        rows.retain(|kv| max_create == 0 || kv.create_revision <= max_create);
        rows.sort_by(|a, b| {
            let ascending = match request.sort_target {
                0 => a.key.cmp(&b.key),
                1 => a.version.cmp(&b.version),
                2 => a.create_revision.cmp(&b.create_revision),
                3 => a.mod_revision.cmp(&b.mod_revision),
                _ => a.value.cmp(&b.value),
            };
            if request.sort_order == 2 { ascending.reverse() } else { ascending }
        });
        let more = rows.len() > limit;
        rows.truncate(limit);
        rows.iter_mut().filter(|_| request.keys_only).for_each(|kv| kv.value.clear());
        (rows, more)
    }

    #[test]
    fn any_order_filter_and_limit_gives_what_sorting_all_rows_gives() {
        let (mut bed, mut random) = (Bed::default(), TestRng::new(63));
        for _ in 0..600 {
            let key = format!("k{:02}", random.below(40));
            if random.below(5) == 0 {
                bed.store.delete_range(key.as_bytes(), b"");
            } else {
                bed.store.put(key.as_bytes(), &vec![b'v'; random.below(9) as usize * 50], 0);
            }
            // Keys of one transaction have equal revisions.
            if random.below(3) == 0 {
                bed.commit();
            }
        }
        bed.commit();
        let (reader, newest) = (bed.store.reader(), bed.store.revision() as u64);
        let read = |request: &rpc::RangeRequest| {
            let response = reader.range(request).unwrap();
            let rows = response.kvs.iter().map(|row| KeyValue::decode(row.clone()).unwrap());
            (rows.collect::<Vec<_>>(), response)
        };
        for _ in 0..5_000 {
            let mut sometimes = |below: u64| (random.below(below) * (random.below(3) / 2)) as i64;
            let all = rpc::RangeRequest { revision: sometimes(newest), ..prefix() };
            let request = rpc::RangeRequest {
                min_create_revision: sometimes(newest),
                max_create_revision: sometimes(newest),
                min_mod_revision: sometimes(newest),
                keys_only: sometimes(2) == 1,
                limit: [0, 1, 2, 7, 39, i64::MAX / 2][random.below(6) as usize],
                sort_order: random.below(3) as i32,
                sort_target: random.below(5) as i32,
                ..all.clone()
            };
            let ((rows, response), (all, _)) = (read(&request), read(&all));
            assert_eq!(response.count, all.len() as i64, "{request:?}");
            assert_eq!((rows, response.more), expected(&request, all), "{request:?}");
            let cost = reader.estimate(&request, RangeDelivery::Buffered, u64::MAX).unwrap();
            let bytes: usize = response.kvs.iter().map(|row| row.len()).sum();
            assert!(bytes as u64 <= cost.memory_bytes, "{request:?}: {bytes} > {cost:?}");
        }
    }

    #[test]
    fn sorted_range_is_charged_for_its_limit_or_streamed() {
        const MIB: u64 = 1 << 20;
        let mut bed = Bed::default();
        let mut write_all = || {
            for number in 0..200 {
                bed.store.put(format!("k{number:03}").as_bytes(), &vec![b'v'; 50_000], 0);
                bed.commit();
            }
            bed.store.revision()
        };
        let (old, _) = (write_all(), write_all());
        let memory = |request: &rpc::RangeRequest, delivery| {
            bed.store.reader().estimate(request, delivery, u64::MAX).unwrap().memory_bytes
        };
        for (revision, sort_target) in
            [0, old].into_iter().flat_map(|r| (0..5).map(move |t| (r, t)))
        {
            let all = rpc::RangeRequest { revision, sort_target, sort_order: 2, ..prefix() };
            let one = rpc::RangeRequest { limit: 1, max_create_revision: 150, ..all.clone() };
            assert!(memory(&one, RangeDelivery::Buffered) < 2 * MIB, "{one:?}");
            assert!(memory(&all, RangeDelivery::Buffered) > 9 * MIB, "{all:?}");
            let streamed = memory(&all, RangeDelivery::Streamed { chunk_bytes: 128 * 1024 });
            assert_eq!(streamed < 2 * MIB, sort_target != 4, "{all:?}");
        }
    }
}
