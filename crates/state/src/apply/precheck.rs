//! Predicts, on the published store, whether a write transaction fails for the revision of one of
//! its ranges.

use super::readonly::At;
use super::txn::{Path, first_put_error};
use crate::lease::LeaseReader;
use rpc::request_op::Request;
use rusd_base::error::{Error, Result};
use rusd_base::ids::LeaseId;
use rusd_mvcc::Reader;
use rusd_pb::etcdserverpb as rpc;

/// Whether any range, in either branch and at any depth, satisfies `matches`.
fn any_range(txn: &rpc::TxnRequest, matches: &impl Fn(&Request) -> bool) -> bool {
    txn.success.iter().chain(&txn.failure).any(|op| match &op.request {
        Some(Request::RequestTxn(nested)) => any_range(nested, matches),
        Some(range @ Request::RequestRange(_)) => matches(range),
        _ => false,
    })
}

/// Whether the transaction has a range at an explicit revision.
pub fn reads_at_revision(txn: &rpc::TxnRequest) -> bool {
    any_range(txn, &|op| matches!(op, Request::RequestRange(range) if range.revision != 0))
}

/// Returns the error that apply would give now, if the branch taken has a range at a compacted or
/// future revision. Every other outcome is left to apply.
pub fn precheck_txn(reader: &Reader, leases: &LeaseReader, txn: &rpc::TxnRequest) -> Result<()> {
    let at = At::now(reader);
    if !any_range(txn, &|range| at.check(range).is_err()) {
        return Ok(());
    }
    // A compaction that overtakes the compares leaves the branch unknown.
    let Ok(path) = Path::choose(txn, &|compare| at.holds(compare)) else { return Ok(()) };
    let Err(range_error) = path.check(txn, &|op| at.check(op)) else { return Ok(()) };
    // Apply may meet a put's error first, and then that is the one to report.
    path.check_puts_and_ranges(txn, &|op| check_put(&at, leases, op), &|op| at.check(op))?;
    Err(range_error)
}

fn check_put(at: &At<'_>, leases: &LeaseReader, request: &Request) -> Result<()> {
    let Request::RequestPut(put) = request else { return Ok(()) };
    let (mut key, mut lease) = (Ok(()), Ok(()));
    if put.ignore_value || put.ignore_lease {
        let count =
            rpc::RangeRequest { key: put.key.clone(), count_only: true, ..Default::default() };
        if at.range(&count).is_ok_and(|found| found.count == 0) {
            key = Err(Error::KeyNotFound);
        }
    }
    if put.lease != 0 && leases.get(LeaseId(put.lease)).is_none() {
        lease = Err(Error::LeaseNotFound);
    }
    first_put_error(key, lease)
}
