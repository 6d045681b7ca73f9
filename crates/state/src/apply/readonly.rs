//! Transactions that only read: evaluated on the published store, at one revision, outside the log.

use super::kv::compares;
use super::txn::Path;
use bytes::Bytes;
use prost::Message as _;
use rpc::request_op::Request;
use rpc::response_op::Response;
use rusd_base::error::{Error, Result};
use rusd_mvcc::counts::Tally;
use rusd_mvcc::{self as mvcc, Reader};
use rusd_pb::etcdserverpb as rpc;
use rusd_pb::mvccpb::KeyValue;
use std::cell::Cell;

/// How often a transaction is evaluated anew because a compaction overtook it.
const ATTEMPTS_MAX: usize = 10;
/// Bytes of rows that a compare over a range reads at a time.
pub(super) const COMPARE_CHUNK_BYTES: u64 = 128 * 1024;

/// Evaluates a transaction whose operations are all ranges. As in the log, every compare is
/// evaluated first, then the ranges of the chosen branches are checked, then they run.
pub fn txn_readonly(reader: &Reader, request: &rpc::TxnRequest) -> Result<rpc::TxnResponse> {
    let mut outcome = Err(Error::Compacted);
    for _ in 0..ATTEMPTS_MAX {
        let at = At::now(reader);
        outcome = at.txn(request);
        reader.end_tally(Tally { ranges: at.ranges.get(), ..Tally::default() });
        let overtaken = reader.compact_revision() > at.revision;
        if !overtaken {
            break;
        }
    }
    outcome
}

/// Empties the branches that `txn` would not take if it ran now, those of nested transactions too.
/// Reads the disk.
///
/// # Errors
/// [`Error::Compacted`] if a compaction overtakes it, and [`Error::Corrupt`] for an unreadable row.
#[doc(hidden)]
pub fn drop_untaken_branches(reader: &Reader, txn: &mut rpc::TxnRequest) -> Result<()> {
    let at = At::now(reader);
    Path::choose(txn, &|compare| at.holds(compare))?.drop_other_branches(txn);
    Ok(())
}

/// The store as of one revision.
pub(super) struct At<'a> {
    reader: &'a Reader,
    revision: i64,
    ranges: Cell<u64>,
}

impl<'a> At<'a> {
    pub(super) fn now(reader: &'a Reader) -> At<'a> {
        At { reader, revision: reader.revision(), ranges: Cell::default() }
    }

    fn txn(&self, request: &rpc::TxnRequest) -> Result<rpc::TxnResponse> {
        let path = Path::choose(request, &|compare| self.holds(compare))?;
        path.check(request, &|request| self.check(request))?;
        let mut response = path.run(request, &mut |request| self.run(request))?;
        response.header = Some(mvcc::header(self.revision));
        Ok(response)
    }

    pub(super) fn holds(&self, compare: &rpc::Compare) -> Result<bool> {
        let (key, range_end) = (compare.key.clone(), compare.range_end.clone());
        let range =
            rpc::RangeRequest { key, range_end, revision: self.revision, ..Default::default() };
        if range.range_end.is_empty() {
            return holds_for(compare, &self.range(&range)?.kvs);
        }
        self.ranges.set(self.ranges.get() + 1);
        let mut chunks = self.reader.chunks_of_txn(&range)?;
        loop {
            // Only an empty range has an empty chunk.
            let (chunk, is_last) = chunks.next(COMPARE_CHUNK_BYTES).map_err(|_| Error::Corrupt)?;
            let holds = holds_for(compare, &chunk.kvs)?;
            if is_last || !holds {
                return Ok(holds);
            }
        }
    }

    pub(super) fn check(&self, request: &Request) -> Result<()> {
        let Request::RequestRange(range) = request else { return Ok(()) };
        match range.revision {
            0 => Ok(()),
            asked if asked > self.revision => Err(Error::FutureRev),
            asked if asked < self.reader.compact_revision() => Err(Error::Compacted),
            _ => Ok(()),
        }
    }

    fn run(&self, request: &Request) -> Result<Option<Response>> {
        Ok(match request {
            Request::RequestRange(range) => Some(Response::ResponseRange(self.range(range)?)),
            _ => None,
        })
    }

    pub(super) fn range(&self, request: &rpc::RangeRequest) -> Result<rpc::RangeResponse> {
        let mut fixed = request.clone();
        if fixed.revision <= 0 {
            fixed.revision = self.revision;
        }
        self.ranges.set(self.ranges.get() + 1);
        let mut response = self.reader.range_of_txn(&fixed)?;
        response.header = Some(mvcc::header(self.revision));
        Ok(response)
    }
}

/// Whether `compare` holds for all `rows`, or for a missing key if there are none.
fn holds_for(compare: &rpc::Compare, rows: &[Bytes]) -> Result<bool> {
    if rows.is_empty() {
        let value = compare.target == rpc::compare::CompareTarget::Value as i32;
        return Ok(!value && compares(compare, &KeyValue::default()));
    }
    for row in rows {
        let current = KeyValue::decode(row.clone()).map_err(|_| Error::Corrupt)?;
        if !compares(compare, &current) {
            return Ok(false);
        }
    }
    Ok(true)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::apply::{Machine, Options};
    use rusd_mvcc::backend::MemBackend;
    use std::sync::Arc;

    fn check(revision: i64) -> Result<()> {
        let mut machine =
            Machine::open(Arc::new(MemBackend::default()), Options::default()).unwrap();
        for index in 1..=3 {
            let put = rpc::PutRequest { key: "a".into(), ..rpc::PutRequest::default() };
            machine.apply(
                index,
                1,
                &rpc::InternalRaftRequest { put: Some(put), ..Default::default() },
            );
        }
        let compaction = Some(rpc::CompactionRequest { revision: 3, physical: false });
        machine.apply(4, 1, &rpc::InternalRaftRequest { compaction, ..Default::default() });
        let range = rpc::RangeRequest { key: "a".into(), revision, ..Default::default() };
        let success = vec![rpc::RequestOp { request: Some(Request::RequestRange(range)) }];
        let txn = rpc::TxnRequest { success, ..Default::default() };
        txn_readonly(&machine.reader(), &txn).map(|_| ())
    }

    /// `make diff` seeds 1 to 13: a negative revision inside a transaction is a compacted one.
    #[test]
    fn revisions_are_checked_as_in_the_log() {
        assert_eq!(check(0), Ok(()));
        assert_eq!(check(3), Ok(()));
        assert_eq!(check(2), Err(Error::Compacted));
        assert_eq!(check(-1), Err(Error::Compacted));
        assert_eq!(check(5), Err(Error::FutureRev));
    }
}
