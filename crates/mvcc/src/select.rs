//! etcd's Range at a revision, with its filters, orders and limits.

use crate::backend::BackendError;
use crate::contents::Contents;
use crate::fetch::row_in_open_txn;
use crate::index::Keys;
use crate::range_options::{READ_AT_A_TIME, READ_BYTES_MAX, order, target, within};
use crate::rank::{Criteria, Ranking};
use crate::row::{Change, key_only};
use crate::value_sort::ValueSorter;
use crate::versions::Versions;
use bytes::Bytes;
use rusd_base::error::Error;
use rusd_base::large_buffer::Block;
use rusd_pb::etcdserverpb as rpc;
use rusd_pb::etcdserverpb::range_request::{SortOrder, SortTarget};

/// Why a read gave nothing.
#[derive(Clone, Debug)]
pub enum ReadError {
    Refused(Error),
    /// The engine failed or lost a row.
    Damage(BackendError),
}

impl From<BackendError> for ReadError {
    fn from(damage: BackendError) -> Self {
        Self::Damage(damage)
    }
}

impl From<ReadError> for Error {
    fn from(error: ReadError) -> Self {
        match error {
            ReadError::Refused(error) => error,
            ReadError::Damage(_) => Self::Corrupt,
        }
    }
}

/// Bytes of rows above which an answer is not made as a whole, if that can be.
pub const WHOLE_BYTES_MAX: u64 = 256 * 1024;
/// Bytes that most keys do not have.
const KEY_BYTES_USUAL: u32 = 256;

/// What a range has found.
pub(super) struct Selected {
    pub(super) versions: Versions,
    /// The newest revision, and the one that the range is about.
    pub(super) current: i64,
    pub(super) at: i64,
    pub(super) more: bool,
    pub(super) count: i64,
    /// Whether the rows go out as they are, all and in this order.
    pub(super) is_plain: bool,
}

/// How a range gets its order, its filter by create revision and its limit.
#[derive(Clone, Copy)]
pub(super) enum Method {
    /// The index has the order, and the walk ends at the limit.
    KeyOrder,
    /// The versions are ranked before their rows are read.
    Ranked(Criteria),
    /// The rows are read, and sorted by their values.
    ByValue,
}

/// The work that follows from the options of a range, whatever the store holds.
pub(super) struct Plan {
    pub(super) method: Method,
    /// Rows that have to be considered.
    pub(super) rows_max: usize,
    /// Rows of the response at most.
    pub(super) limit: usize,
    /// The rows are sent as they are read.
    pub(super) is_plain: bool,
    /// Values are dropped as soon as they are read.
    pub(super) drops_values: bool,
}

impl Plan {
    pub(super) fn of(request: &rpc::RangeRequest) -> Plan {
        let (by_mod, by_create) = filters(request);
        let is_sorted = order(request) != SortOrder::None;
        let by_value = is_sorted && target(request) == SortTarget::Value;
        let method = match is_sorted || by_create {
            false => Method::KeyOrder,
            true if by_value => Method::ByValue,
            true => Method::Ranked(Criteria::of(request)),
        };
        let limit = match usize::try_from(request.limit) {
            Ok(0) | Err(_) => usize::MAX,
            Ok(limit) => limit,
        };
        // As in etcd, the target alone does not lift the limit before sorting; the order does.
        let rows_max = match method {
            _ if request.count_only => 0,
            Method::KeyOrder => limit,
            _ if request.sort_order != 0 || by_mod || by_create => usize::MAX,
            _ => limit.saturating_add(1),
        };
        let (is_plain, drops_values) =
            (!by_value && !request.keys_only, !by_value && request.keys_only);
        Plan { method, rows_max, limit, is_plain, drops_values }
    }
}

impl Contents {
    /// Answers a range with `current` as the newest revision. The open transaction that asks, if
    /// any, made that one by `changes`.
    pub(crate) fn range(
        &self,
        request: &rpc::RangeRequest,
        current: i64,
        changes: &[Change],
    ) -> Result<rpc::RangeResponse, ReadError> {
        let selected = self.select(request, current)?;
        Ok(self.finish(request, selected, changes)?)
    }

    /// The revision that a range is about, if it can be read.
    pub(super) fn revision_of(
        &self,
        request: &rpc::RangeRequest,
        current: i64,
    ) -> Result<i64, ReadError> {
        if request.revision > current {
            return Err(ReadError::Refused(Error::FutureRev));
        }
        let at = if request.revision > 0 { request.revision } else { current };
        if at < self.compact_revision() {
            return Err(ReadError::Refused(Error::Compacted));
        }
        Ok(at)
    }

    /// Finds the versions of a response, in its order unless it is sorted by value.
    pub(super) fn select(
        &self,
        request: &rpc::RangeRequest,
        current: i64,
    ) -> Result<Selected, ReadError> {
        let at = self.revision_of(request, current)?;
        let Plan { method, rows_max, limit, is_plain, .. } = Plan::of(request);
        let keys = Keys::new(&request.key, &request.range_end);
        let (min, max) = (request.min_mod_revision, request.max_mod_revision);
        let mut versions = Versions::new(at);
        let mut ranking = match method {
            Method::Ranked(criteria) => Some(Ranking::new(criteria, limit, at)),
            Method::KeyOrder | Method::ByValue => None,
        };
        let (mut seen, mut taken, mut is_whole) = (0, 0, rows_max > 0);
        if is_whole {
            self.index.visit(keys, |entry| {
                let Some(found) = entry.record.find(at).filter(|found| !found.tombstone) else {
                    return true;
                };
                seen += 1;
                if within(found.revision.main, min, max) {
                    is_whole = taken < rows_max;
                    if !is_whole {
                        return false;
                    }
                    match &mut ranking {
                        Some(ranking) => ranking.push(taken, entry.record, found),
                        None => versions.push(found),
                    }
                    taken += 1;
                }
                true
            });
        }
        let count = if is_whole { seen } else { self.index.count_at(keys, at) };
        let (versions, more) = match ranking {
            Some(ranking) => ranking.finish(self)?,
            None => (versions, !request.count_only && !is_whole),
        };
        Ok(Selected { versions, current, at, more, count: count as i64, is_plain })
    }

    /// Reads the rows of what was selected, and does with them what only they can tell.
    pub(super) fn finish(
        &self,
        request: &rpc::RangeRequest,
        selected: Selected,
        changes: &[Change],
    ) -> Result<rpc::RangeResponse, BackendError> {
        let Selected { mut versions, current, more, count, is_plain, .. } = selected;
        let uncommitted = |revision| row_in_open_txn(changes, current, revision);
        let response =
            |kvs, more| rpc::RangeResponse { header: Some(header(current)), kvs, more, count };
        let (len, bytes) = (versions.len(), versions.bytes());
        if is_plain && bytes <= WHOLE_BYTES_MAX {
            let rows = self.rows(&*self.backend, &versions.take_all(), len, uncommitted)?;
            return Ok(response(rows, more));
        }
        let plan = Plan::of(request);
        let sorter = matches!(plan.method, Method::ByValue)
            .then(|| ValueSorter::new(&versions, order(request) == SortOrder::Descend, plan.limit));
        let batches = std::iter::from_fn(|| {
            let batch = versions.take(READ_AT_A_TIME, READ_BYTES_MAX);
            (!batch.is_empty()).then(|| self.rows(&*self.backend, &batch, len, uncommitted))
        });
        if let Some(mut sorter) = sorter {
            let (min, max) = (request.min_create_revision, request.max_create_revision);
            for batch in batches {
                for row in batch? {
                    sorter.push(&row, |created| within(created, min, max))?;
                }
            }
            let (mut rows, more) = sorter.finish();
            if request.keys_only {
                rows = rows.into_iter().map(|row| key_only(&row)).collect::<Result<_, _>>()?;
            }
            return Ok(response(rows, more));
        }
        let row_max = if plan.drops_values { KEY_BYTES_USUAL } else { u32::MAX };
        let bytes_max = bytes.min(len as u64 * u64::from(row_max));
        let mut copies = Copies::new(usize::try_from(bytes_max).unwrap_or_default());
        for batch in batches {
            for row in batch? {
                copies.push(&if plan.drops_values { key_only(&row)? } else { row });
            }
        }
        Ok(response(copies.finish(), more))
    }
}

/// Rows that an answer keeps. They are copies: the engine's may be pieces of pages, which would
/// stay with them.
struct Copies {
    rows: Vec<Bytes>,
    /// Those after them, and where each ends.
    block: Block,
    ends: Vec<usize>,
}

impl Copies {
    /// Room for rows of so many bytes, about.
    fn new(bytes: usize) -> Self {
        Self { rows: Vec::new(), block: Block::new(bytes), ends: Vec::new() }
    }

    fn push(&mut self, row: &[u8]) {
        if self.block.left() < row.len() {
            self.next_block(row.len().max(self.block.filled() / 2));
        }
        self.block.fill(row);
        self.ends.push(self.block.filled());
    }

    fn next_block(&mut self, bytes: usize) {
        let block = std::mem::replace(&mut self.block, Block::new(bytes)).finish();
        let mut from = 0;
        self.rows.extend(
            self.ends.drain(..).map(|to| block.slice(std::mem::replace(&mut from, to)..to)),
        );
    }

    fn finish(mut self) -> Vec<Bytes> {
        self.next_block(0);
        self.rows
    }
}

/// Whether a range wants certain revisions only, of the last change and of the creation.
fn filters(request: &rpc::RangeRequest) -> (bool, bool) {
    (
        request.min_mod_revision != 0 || request.max_mod_revision != 0,
        request.min_create_revision != 0 || request.max_create_revision != 0,
    )
}

/// A response header with the revision; the edge fills in the rest.
pub fn header(revision: i64) -> rpc::ResponseHeader {
    rpc::ResponseHeader { revision, ..Default::default() }
}
