//! Clients: what they ask, and what they wait for. An operation whose answer does not come is one
//! whose outcome is unknown.

use crate::users::Admin;
use bytes::Bytes;
use rusd_base::error::Error;
use rusd_pb::etcdserverpb as rpc;
use rusd_state::apply::Reply;
use rusd_testkit::TestRng;
use std::collections::BTreeMap;

pub const CLIENTS: u64 = 6;
const KEYS: u64 = 9;
/// Leases that clients know at a time. A new one never has the id of one that was there: a revoke
/// that is under way names nothing but the id, in etcd too.
const LEASES: usize = 6;
/// The longest TTL of a lease, in seconds.
pub const LEASE_TTL_MAX: u64 = 4;
/// Of so many calls of root one changes users or roles.
const ADMIN_ONE_IN: u64 = 2;
/// Operations of a client after the faults are over, so that the end comes to rest.
const LAST_OPERATIONS: u64 = 5;

/// What came of an operation.
pub enum Answer {
    Applied(Result<Reply, Error>),
    /// The member may be read.
    Read,
    Renewed(i64),
    /// The member has renewed a lease that had expired before the call.
    RenewedAfterExpiry(i64),
}

/// An operation under way.
#[derive(Clone, Debug)]
pub struct Op {
    pub client: u64,
    pub key: String,
    /// Revision that it must see.
    pub floor: i64,
    /// When it began.
    pub asked: u64,
    /// It changes users or roles.
    by_admin: bool,
    /// The world has begun it, and no other operation follows.
    pub is_extra: bool,
}

/// What has to be done for an operation. There is one at a time.
#[expect(clippy::large_enum_variant)]
pub enum Call {
    Log(rpc::InternalRaftRequest),
    Read,
    Renew(i64),
}

/// See the module.
pub struct Clients {
    chance: TestRng,
    ops: BTreeMap<u64, Op>,
    numbers: u64,
    leases: [i64; LEASES],
    /// There in the seeds with users.
    admin: Option<Admin>,
    /// The newest revision, of which compactions stay clear.
    newest: i64,
    left: Option<BTreeMap<u64, u64>>,
    /// Whether somebody was answered after the faults were over.
    pub answered_at_rest: bool,
}

impl Clients {
    pub fn new(seed: u64, users: bool) -> Clients {
        Clients {
            chance: TestRng::new(seed),
            ops: BTreeMap::new(),
            numbers: 0,
            leases: [0; LEASES],
            admin: users.then(Admin::default),
            newest: 1,
            left: None,
            answered_at_rest: false,
        }
    }

    /// A few more operations of each, and no more.
    pub fn rest(&mut self) {
        self.left = Some((0..CLIENTS).map(|client| (client, LAST_OPERATIONS)).collect());
        self.answered_at_rest = false;
    }

    /// No client begins an operation until [`Clients::rest`].
    pub fn pause(&mut self) {
        self.left = Some(BTreeMap::new());
    }

    /// Nobody renews the present leases any more.
    pub fn abandon_leases(&mut self) {
        self.leases = [0; LEASES];
    }

    /// Begins an operation of root that no other follows, and returns its number.
    pub fn extra_op(&mut self, floor: i64, now: u64) -> u64 {
        self.numbers += 1;
        let op =
            Op { client: 0, key: self.key(), floor, asked: now, by_admin: false, is_extra: true };
        self.ops.insert(self.numbers, op);
        self.numbers
    }

    /// A put or a read, as an [`Clients::extra_op`].
    pub fn probe(&mut self, is_write: bool, floor: i64, now: u64) -> (u64, Call) {
        let id = self.extra_op(floor, now);
        let (key, value) = (self.ops[&id].key.clone().into(), format!("v{id}").into());
        let request = rpc::InternalRaftRequest {
            header: Some(rpc::RequestHeader { id, ..Default::default() }),
            put: Some(rpc::PutRequest { key, value, ..Default::default() }),
            ..Default::default()
        };
        (id, if is_write { Call::Log(request) } else { Call::Read })
    }

    fn key(&mut self) -> String {
        format!("k{}", self.chance.below(KEYS))
    }

    fn lease(&mut self) -> i64 {
        self.leases[self.chance.below(LEASES as u64) as usize]
    }

    /// The next operation and its number, which is also its ID in the log. A read has to see the
    /// revision `floor`. `None` if the client rests.
    pub fn begin(&mut self, client: u64, floor: i64, now: u64) -> Option<(u64, Call)> {
        if let Some(left) = &mut self.left {
            let own = left.get_mut(&client).filter(|left| **left > 0)?;
            *own -= 1;
        }
        self.numbers += 1;
        let (number, key) = (self.numbers, self.key());
        let admin = self.admin.as_ref().filter(|admin| {
            client == 0 && (!admin.is_set_up() || self.chance.one_in(ADMIN_ONE_IN))
        });
        let by_admin = admin.is_some();
        let mut call = match admin {
            Some(admin) => Call::Log(admin.next(&mut self.chance)),
            None => self.call(number, &key),
        };
        if let Call::Log(logged) = &mut call {
            logged.header = Some(rpc::RequestHeader { id: number, ..Default::default() });
        }
        self.ops.insert(number, Op { client, key, floor, asked: now, by_admin, is_extra: false });
        Some((number, call))
    }

    /// What an ordinary client does.
    fn call(&mut self, number: u64, key: &str) -> Call {
        let mut request = rpc::InternalRaftRequest::default();
        let value = Bytes::from(format!("v{number}"));
        let key = Bytes::copy_from_slice(key.as_bytes());
        match self.chance.below(20) {
            0..=6 => {
                let lease = if self.chance.one_in(4) { self.lease() } else { 0 };
                request.put = Some(rpc::PutRequest { key, value, lease, ..Default::default() });
            }
            7 if self.chance.one_in(2) => {
                let range_end = if self.chance.one_in(3) { "z" } else { "" }.into();
                let delete = rpc::DeleteRangeRequest { key, range_end, ..Default::default() };
                request.delete_range = Some(delete);
            }
            7..=9 => {
                let (other, depths) = (self.key().into(), if self.admin.is_some() { 2 } else { 4 });
                request.txn = Some(nested(txn(key, value, other), self.chance.below(depths)));
            }
            10 | 11 => {
                let place = self.chance.below(LEASES as u64) as usize;
                if self.leases[place] != 0 {
                    return Call::Renew(self.leases[place]);
                }
                let (id, ttl) = (number as i64, 2 + self.chance.below(LEASE_TTL_MAX - 1) as i64);
                self.leases[place] = id;
                request.lease_grant = Some(rpc::LeaseGrantRequest { id, ttl });
            }
            12 if self.chance.one_in(4) => {
                request.lease_revoke = Some(rpc::LeaseRevokeRequest { id: self.lease() });
            }
            13 if self.chance.one_in(3) => {
                let revision = (self.newest - self.chance.below(40) as i64).max(1);
                request.compaction =
                    Some(rpc::CompactionRequest { revision, ..Default::default() });
            }
            14..=16 => return Call::Renew(self.lease()),
            _ => return Call::Read,
        }
        Call::Log(request)
    }

    pub fn op(&self, op: u64) -> Option<&Op> {
        self.ops.get(&op)
    }

    /// An operation is over, with an answer or without.
    pub fn end(&mut self, number: u64, answered: bool) -> Option<Op> {
        let op = self.ops.remove(&number)?;
        self.answered_at_rest |= answered && self.left.is_some();
        if !answered {
            // If it was a grant, nobody knows of the lease.
            self.forget(number as i64);
        }
        if let Some(admin) = self.admin.as_mut().filter(|_| answered && op.by_admin) {
            admin.answered();
        }
        Some(op)
    }

    /// A lease is gone, or was never granted.
    pub fn forget(&mut self, lease: i64) {
        self.leases.iter_mut().filter(|id| **id == lease).for_each(|id| *id = 0);
    }

    /// What a client learns from an answer: a revision.
    pub fn learns(&mut self, reply: &Reply) -> Option<i64> {
        let header = match reply {
            Reply::Put(response) => response.header.as_ref(),
            Reply::DeleteRange(response) => response.header.as_ref(),
            Reply::Txn(response) => response.header.as_ref(),
            _ => None,
        };
        let revision = header?.revision;
        self.newest = self.newest.max(revision);
        Some(revision)
    }
}

/// If the first key is there, another is put and the first deleted; otherwise the first is put.
fn txn(key: Bytes, value: Bytes, other: Bytes) -> rpc::TxnRequest {
    use rpc::compare::{CompareResult, CompareTarget, TargetUnion};
    use rpc::request_op::Request;
    let put = |key: &Bytes| {
        let (key, value) = (key.clone(), value.clone());
        let put = rpc::PutRequest { key, value, ..Default::default() };
        rpc::RequestOp { request: Some(Request::RequestPut(put)) }
    };
    let delete = rpc::DeleteRangeRequest { key: key.clone(), ..rpc::DeleteRangeRequest::default() };
    let mut success = vec![put(&other)];
    if other != key {
        success.push(rpc::RequestOp { request: Some(Request::RequestDeleteRange(delete)) });
    }
    rpc::TxnRequest {
        compare: vec![rpc::Compare {
            result: CompareResult::Greater as i32,
            target: CompareTarget::Version as i32,
            key: key.clone(),
            range_end: Bytes::new(),
            target_union: Some(TargetUnion::Version(0)),
        }],
        success,
        failure: vec![put(&key)],
    }
}

/// The same transaction with its operations one level further down, and then its compare, too: what
/// is nested is looked at by fewer checks.
fn nested(txn: rpc::TxnRequest, depth: u64) -> rpc::TxnRequest {
    use rpc::request_op::Request;
    let inner = |txn| rpc::RequestOp { request: Some(Request::RequestTxn(txn)) };
    let branch = |success| vec![inner(rpc::TxnRequest { success, ..Default::default() })];
    match depth {
        0 => rpc::TxnRequest { success: vec![inner(txn)], ..Default::default() },
        1 => rpc::TxnRequest {
            compare: txn.compare,
            success: branch(txn.success),
            failure: branch(txn.failure),
        },
        _ => txn,
    }
}
