//! The order and the filters of a Range request, and the size of its reads.

use rusd_pb::etcdserverpb as rpc;
use rusd_pb::etcdserverpb::range_request::{SortOrder, SortTarget};

/// Rows of a long answer that are read at a time, if it is made as a whole.
pub(super) const READ_AT_A_TIME: usize = 1024;
/// Their bytes, unless a single row has more.
pub(super) const READ_BYTES_MAX: u64 = 1024 * 1024;

/// An order that etcd does not know lifts the limit like any other, and sorts nothing.
pub(super) fn order(request: &rpc::RangeRequest) -> SortOrder {
    match SortOrder::try_from(request.sort_order) {
        Ok(SortOrder::None) if target(request) != SortTarget::Key => SortOrder::Ascend,
        // That is the order of the index.
        Ok(SortOrder::Ascend) if target(request) == SortTarget::Key => SortOrder::None,
        Ok(order) => order,
        Err(_) => SortOrder::None,
    }
}

pub(super) fn target(request: &rpc::RangeRequest) -> SortTarget {
    SortTarget::try_from(request.sort_target).unwrap_or(SortTarget::Key)
}

pub(super) fn within(revision: i64, min: i64, max: i64) -> bool {
    (min == 0 || revision >= min) && (max == 0 || revision <= max)
}
