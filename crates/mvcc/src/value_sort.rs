//! Sorts the rows of a range by their values, and keeps the first `limit`.
//!
//! All rows are in one buffer, which returns to the kernel with the response. Allocated one by one,
//! they would take a fifth more than was admitted, and the allocator would keep much of that.

use crate::backend::BackendError;
use crate::rank::candidates_max;
use crate::row::Row;
use crate::versions::Versions;
use bytes::Bytes;
use rusd_base::large_buffer::Block;
use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::ops::Range;

/// Collects rows in key order, and holds at most [`candidates_max`] of them. Equal values stay in
/// key order.
pub(super) struct ValueSorter {
    /// The rows of the candidates, in key order.
    buffer: Block,
    candidates: Vec<Candidate>,
    is_descending: bool,
    limit: usize,
    pushed: usize,
}

struct Candidate {
    /// Its place in the buffer.
    row: Range<usize>,
    /// The value's place in the row.
    value: Range<u32>,
}

impl ValueSorter {
    /// A sorter with space for the rows of `versions`.
    pub(super) fn new(versions: &Versions, is_descending: bool, limit: usize) -> ValueSorter {
        let mut largest = LargestRows::new(candidates_max(limit));
        versions.row_lengths().for_each(|bytes| largest.add(bytes));
        let buffer = Block::new(largest.bytes as usize);
        let candidates = Vec::with_capacity(versions.len().min(candidates_max(limit)));
        ValueSorter { buffer, candidates, is_descending, limit, pushed: 0 }
    }

    /// Adds a row if `accepts` its create revision. Fails if it is damaged.
    pub(super) fn push(
        &mut self,
        row: &[u8],
        accepts: impl Fn(i64) -> bool,
    ) -> Result<(), BackendError> {
        let Row { create_revision, value, .. } = Row::parse(row)?;
        if !accepts(create_revision) {
            return Ok(());
        }
        if self.candidates.len() == candidates_max(self.limit) {
            self.prune();
            self.close_gaps();
        }
        let start = self.buffer.filled();
        if self.buffer.fill(row) < row.len() {
            return Err(BackendError("a row is longer than the key index says".into()));
        }
        // An empty value is not encoded, so it has no place in the row.
        let offset = if value.is_empty() { 0 } else { value.as_ptr().addr() - row.as_ptr().addr() };
        let value = offset as u32..(offset + value.len()) as u32;
        self.candidates.push(Candidate { row: start..start + row.len(), value });
        self.pushed += 1;
        Ok(())
    }

    /// Returns the first `limit` rows, and whether there are more.
    pub(super) fn finish(mut self) -> (Vec<Bytes>, bool) {
        self.prune();
        let buffer = self.buffer.finish();
        let rows = self.candidates.into_iter().map(|candidate| buffer.slice(candidate.row));
        (rows.collect(), self.pushed > self.limit)
    }

    fn prune(&mut self) {
        let (buffer, is_descending) = (&*self.buffer.filled_mut(), self.is_descending);
        let value = |Candidate { row, value }: &Candidate| {
            &buffer[row.start..][value.start as usize..value.end as usize]
        };
        self.candidates.sort_unstable_by(|a, b| {
            let order = value(a).cmp(value(b));
            if is_descending { order.reverse() } else { order }.then(a.row.start.cmp(&b.row.start))
        });
        self.candidates.truncate(self.limit);
    }

    fn close_gaps(&mut self) {
        self.candidates.sort_unstable_by_key(|candidate| candidate.row.start);
        let mut end = 0;
        for Candidate { row, .. } in &mut self.candidates {
            if row.start != end {
                self.buffer.filled_mut().copy_within(row.clone(), end);
                *row = end..end + row.len();
            }
            end = row.end;
        }
        self.buffer.truncate(end);
    }
}

/// The sum of the largest `count` row sizes. It bounds a response whose rows are not known yet.
pub(super) struct LargestRows {
    count: usize,
    sizes: BinaryHeap<Reverse<u64>>,
    pub(super) bytes: u64,
}

impl LargestRows {
    pub(super) fn new(count: usize) -> LargestRows {
        LargestRows { count, sizes: BinaryHeap::new(), bytes: 0 }
    }

    pub(super) fn add(&mut self, bytes: u64) {
        self.bytes += bytes;
        if self.count != usize::MAX {
            self.sizes.push(Reverse(bytes));
        }
        if self.sizes.len() > self.count {
            self.bytes -= self.sizes.pop().map_or(0, |Reverse(smallest)| smallest);
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::row::Row;
    use crate::testing::Bed;
    use rusd_pb::etcdserverpb::RangeRequest;
    use rusd_pb::etcdserverpb::range_request::{SortOrder, SortTarget};

    #[test]
    fn every_limit_gives_the_beginning_of_a_stable_sort() {
        let mut bed = Bed::default();
        for number in 0..3_000usize {
            let value = vec![b'a' + (number * 7 % 5) as u8; number * 13 % 11 * 40];
            bed.store.put(format!("k{number:05}").as_bytes(), &value, 0);
            bed.commit();
        }
        let range = |request: &_| bed.store.reader().range(request).unwrap();
        let all = RangeRequest { key: "k".into(), range_end: "l".into(), ..Default::default() };
        for order in [SortOrder::Ascend, SortOrder::Descend] {
            let mut sorted = range(&all).kvs;
            sorted.sort_by(|a, b| {
                let (a, b) = (Row::parse(a).unwrap().value, Row::parse(b).unwrap().value);
                if order == SortOrder::Ascend { a.cmp(b) } else { b.cmp(a) }
            });
            let (sort_order, sort_target) = (order as i32, SortTarget::Value as i32);
            for limit in [1, 2, 7, 400, 1_499, 1_500, 2_999, 3_000, i64::MAX] {
                let got = range(&RangeRequest { sort_order, sort_target, limit, ..all.clone() });
                assert!(got.kvs == sorted[..limit.min(3_000) as usize], "{order:?} {limit}");
                assert_eq!(got.more, limit < 3_000);
            }
        }
    }
}
