//! What a proposal may do to keys and leases, and what its reply says that it did.
//!
//! A request is consumed when it is proposed, so its plan is taken first. A plan copies no values,
//! and without an audit log only the keys of deletions.

use super::member::deleted_keys;
use crate::actors::handle::lease::LeaseKeys;
use bytes::Bytes;
use rpc::compare::{CompareResult, TargetUnion};
use rpc::request_op::Request as Op;
use rpc::response_op::Response as OpResponse;
use rusd_base::ids::LeaseId;
use rusd_mvcc::Reader;
use rusd_obs::audit::AuditKey;
use rusd_pb::etcdserverpb as rpc;
use rusd_state::apply::Reply;
use rusd_state::lease::LeaseReader;
use rusd_stats::WriteCounts;
use std::cell::Cell;

/// The operations of one proposal.
pub enum WritePlan {
    /// `created` is as of the time of the proposal; a concurrent write may come first.
    Put {
        key: Option<AuditKey>,
        bytes: u64,
        created: u64,
        lease: i64,
    },
    Delete(AuditKey),
    /// Only for the audit log.
    Range(AuditKey),
    /// The operations of each branch that matter, with their positions in it.
    Txn {
        success: Vec<(usize, WritePlan)>,
        failure: Vec<(usize, WritePlan)>,
    },
    Grant(i64),
    Revoke(i64, LeaseKeys),
}

/// What a proposal did. If it has no reply, `keys` are all that it named.
#[derive(Default)]
pub struct WriteOutcome {
    pub counts: WriteCounts,
    /// Complete only if the plan was made for the audit log.
    pub keys: Vec<AuditKey>,
    pub keys_omitted: u64,
    /// The operation that deleted the most keys, and their number.
    pub largest_deletion: Option<(AuditKey, u64)>,
    /// Keys that were deleted with a lease.
    pub revoked_keys: u64,
    pub lease: i64,
    pub succeeded: Option<bool>,
    pub revision: i64,
}

/// A copy, since a slice of the request would keep its values in memory.
pub(super) fn audit_key(op: &'static str, key: &[u8], range_end: &[u8]) -> AuditKey {
    AuditKey { op, key: Bytes::copy_from_slice(key), range_end: Bytes::copy_from_slice(range_end) }
}

/// Appends the keys of all compares and operations of `txn`.
pub(super) fn txn_keys(txn: &rpc::TxnRequest, keys: &mut Vec<AuditKey>) {
    keys.extend(txn.compare.iter().map(|c| audit_key("compare", &c.key, &c.range_end)));
    for op in txn.success.iter().chain(&txn.failure).filter_map(|op| op.request.as_ref()) {
        match op {
            Op::RequestRange(r) => keys.push(audit_key("range", &r.key, &r.range_end)),
            Op::RequestPut(r) => keys.push(audit_key("put", &r.key, b"")),
            Op::RequestDeleteRange(r) => keys.push(audit_key("delete", &r.key, &r.range_end)),
            Op::RequestTxn(nested) => txn_keys(nested, keys),
        }
    }
}

struct Planner<'a> {
    reader: &'a Reader,
    is_audited: bool,
    is_busy: bool,
}

/// While the member is busy, one put in this many is looked up, and counts for all. A prime, so
/// that it is not in step with a client's pattern.
const PUTS_PER_LOOKUP: u64 = 17;

thread_local! {
    static PUTS_WHILE_BUSY: Cell<u64> = const { Cell::new(0) };
}

/// Compares that are searched for each put. Longer lists would take quadratic time.
const COMPARES_SEARCHED_MAX: usize = 16;

impl Planner<'_> {
    /// `compares` are known to hold when the put is applied.
    fn put(&self, put: &rpc::PutRequest, compares: &[rpc::Compare]) -> WritePlan {
        // Kubernetes compares the key's revision in each write, which saves a lookup in the index.
        let equal = compares.iter().take(COMPARES_SEARCHED_MAX).filter(|compare| {
            compare.result() == CompareResult::Equal
                && compare.range_end.is_empty()
                && compare.key == put.key
        });
        let is_absent = equal.filter_map(|compare| compare.target_union.as_ref()).find_map(|t| {
            use TargetUnion::{CreateRevision, ModRevision, Version};
            let (CreateRevision(number) | ModRevision(number) | Version(number)) = t else {
                return None;
            };
            Some(*number == 0)
        });
        WritePlan::Put {
            key: self.is_audited.then(|| audit_key("put", &put.key, b"")),
            bytes: (put.key.len() + put.value.len()) as u64,
            created: is_absent.map_or_else(|| self.created_by(&put.key), u64::from),
            lease: put.lease,
        }
    }

    /// The new keys that a put of `key` counts for. The lookup is sampled under load, since it is
    /// the most expensive part of a put's statistics.
    fn created_by(&self, key: &[u8]) -> u64 {
        let mut weight = 1;
        if self.is_busy {
            PUTS_WHILE_BUSY.set((PUTS_WHILE_BUSY.get() + 1) % PUTS_PER_LOOKUP);
            weight = if PUTS_WHILE_BUSY.get() == 0 { PUTS_PER_LOOKUP } else { 0 };
        }
        if weight > 0 && !self.reader.contains(key) { weight } else { 0 }
    }

    fn txn(&self, txn: &rpc::TxnRequest) -> WritePlan {
        let success = self.branch(&txn.success, &txn.compare);
        WritePlan::Txn { success, failure: self.branch(&txn.failure, &[]) }
    }

    fn branch(&self, ops: &[rpc::RequestOp], compares: &[rpc::Compare]) -> Vec<(usize, WritePlan)> {
        let plan = |op: &rpc::RequestOp| match op.request.as_ref()? {
            Op::RequestRange(r) => {
                self.is_audited.then(|| WritePlan::Range(audit_key("range", &r.key, &r.range_end)))
            }
            Op::RequestPut(put) => Some(self.put(put, compares)),
            Op::RequestDeleteRange(delete) => Some(WritePlan::delete(delete)),
            Op::RequestTxn(nested) => Some(self.txn(nested)),
        };
        ops.iter().enumerate().filter_map(|(at, op)| Some((at, plan(op)?))).collect()
    }
}

impl WritePlan {
    /// The plan of `entry`, if it is about keys or leases. If the member `is_busy`, the number of
    /// new keys is an estimate.
    pub fn of(
        entry: &rpc::InternalRaftRequest,
        reader: &Reader,
        leases: Option<&LeaseReader>,
        is_audited: bool,
        is_busy: bool,
    ) -> Option<WritePlan> {
        let planner = Planner { reader, is_audited, is_busy };
        let revoke = |revoke: &rpc::LeaseRevokeRequest| {
            let keys = leases.map(|leases| LeaseKeys::of(leases, LeaseId(revoke.id)));
            WritePlan::Revoke(revoke.id, keys.unwrap_or_default())
        };
        (entry.put.as_ref().map(|put| planner.put(put, &[])))
            .or_else(|| entry.txn.as_ref().map(|txn| planner.txn(txn)))
            .or_else(|| entry.delete_range.as_ref().map(WritePlan::delete))
            .or_else(|| entry.lease_grant.as_ref().map(|grant| WritePlan::Grant(grant.id)))
            .or_else(|| entry.lease_revoke.as_ref().map(revoke))
    }

    fn delete(delete: &rpc::DeleteRangeRequest) -> WritePlan {
        WritePlan::Delete(audit_key("delete", &delete.key, &delete.range_end))
    }

    /// What the proposal did, by its reply.
    pub fn outcome(self, reply: Option<&Reply>) -> WriteOutcome {
        let mut outcome = WriteOutcome::default();
        let (header, applied) = match reply {
            Some(Reply::Put(response)) => (response.header, Applied::Done),
            Some(Reply::DeleteRange(r)) => (r.header, Applied::Deleted(r.deleted)),
            Some(Reply::Txn(response)) => {
                outcome.succeeded = Some(response.succeeded);
                (response.header, Applied::Txn(response))
            }
            Some(Reply::LeaseGrant(response)) => (response.header, Applied::Done),
            Some(Reply::LeaseRevoke(response)) => (response.header, Applied::Done),
            _ => (None, Applied::No),
        };
        outcome.revision = header.map_or(0, |header| header.revision);
        outcome.add(self, applied);
        outcome
    }
}

/// The reply to one operation.
#[derive(Clone, Copy)]
enum Applied<'a> {
    /// There is none, or it is an error.
    No,
    Done,
    Deleted(i64),
    Txn(&'a rpc::TxnResponse),
}

impl WriteOutcome {
    fn add(&mut self, plan: WritePlan, applied: Applied<'_>) {
        let is_applied = !matches!(applied, Applied::No);
        match (plan, applied) {
            (WritePlan::Put { key, bytes, created, lease }, _) => {
                self.keys.extend(key);
                self.lease = if self.lease == 0 { lease } else { self.lease };
                if is_applied {
                    self.counts.add(&WriteCounts { bytes, puts: 1, created, deleted: 0 });
                }
            }
            (WritePlan::Delete(range), Applied::Deleted(count @ 1..)) => {
                let count = count.unsigned_abs();
                self.counts.deleted += count;
                if self.largest_deletion.as_ref().is_none_or(|(_, most)| count > *most) {
                    self.largest_deletion = Some((range.clone(), count));
                }
                self.keys.push(range);
            }
            (WritePlan::Delete(range) | WritePlan::Range(range), _) => self.keys.push(range),
            (WritePlan::Txn { success, failure }, Applied::Txn(response)) => {
                for (at, plan) in if response.succeeded { success } else { failure } {
                    let applied = match response.responses.get(at).and_then(|r| r.response.as_ref())
                    {
                        Some(OpResponse::ResponseDeleteRange(r)) => Applied::Deleted(r.deleted),
                        Some(OpResponse::ResponseTxn(nested)) => Applied::Txn(nested),
                        _ => Applied::Done,
                    };
                    self.add(plan, applied);
                }
            }
            (WritePlan::Txn { success, failure }, _) => {
                for (_, plan) in success.into_iter().chain(failure) {
                    self.add(plan, Applied::No);
                }
            }
            (WritePlan::Grant(lease), _) => self.lease = lease,
            (WritePlan::Revoke(lease, keys), _) => {
                (self.lease, self.keys) = (lease, deleted_keys(&keys));
                self.keys_omitted = keys.omitted();
                if is_applied {
                    self.revoked_keys = keys.count;
                    self.largest_deletion = self.keys.first().map(|key| (key.clone(), keys.count));
                }
            }
        }
    }
}
