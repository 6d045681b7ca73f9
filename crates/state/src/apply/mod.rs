//! The replicated machine: a committed entry in, a reply and effects out. Deterministic: the same
//! entries give the same state on every member.

use bytes::Bytes;
use prost::Message as _;
use rusd_base::error::Result;
use rusd_cluster::v2;
use rusd_pb::etcdserverpb as rpc;

mod alarm;
mod auth;
mod check;
mod cluster;
mod compact;
pub mod describe;
pub mod digest;
pub mod estimate;
mod kv;
mod lease;
mod machine;
mod payload;
mod precheck;
mod quota;
mod readonly;
mod size;
#[cfg(test)]
mod tests;
mod txn;

pub use auth::{AuthReply, TokenChange, permit_lease, permit_txn, seal_txn};
pub use check::{LEASE_COST, put_cost, txn_cost};
pub use cluster::{CONF_STATE, attribute_rows, conf_change_rows, v2_rows, v3_rows};
pub use machine::{Machine, Options, Row};
pub use payload::{Payload, is_key_value_write, payload};
pub use precheck::{precheck_txn, reads_at_revision};
pub use quota::{DEFAULT as QUOTA_BYTES_DEFAULT, QuotaReader};
pub use readonly::{drop_untaken_branches, txn_readonly};

/// The answer to the one who proposed the entry. Headers hold the revision only; the edge fills in
/// cluster, member and term.
#[derive(Clone, Debug, PartialEq)]
pub enum Reply {
    Range(rpc::RangeResponse),
    Put(rpc::PutResponse),
    DeleteRange(rpc::DeleteRangeResponse),
    Txn(rpc::TxnResponse),
    Compaction(rpc::CompactionResponse),
    LeaseGrant(rpc::LeaseGrantResponse),
    LeaseRevoke(rpc::LeaseRevokeResponse),
    LeaseCheckpoint(rpc::LeaseCheckpointResponse),
    Alarm(rpc::AlarmResponse),
    Auth(AuthReply),
    /// The members after a change of them.
    Members(Vec<rpc::Member>),
    /// What the v2 tree says to a request of its own.
    Tree(Box<v2::Reply>),
    /// An entry that has nothing to say: attributes, cluster version, an empty entry.
    Empty,
}

impl Reply {
    /// Whether it would hand a client a value that may be wrong (`mvcc::unverified`).
    fn has_unverified_row(&self) -> bool {
        use rpc::response_op::Response;
        use rusd_mvcc::unverified::reject;
        fn in_txn(txn: &rpc::TxnResponse) -> bool {
            txn.responses.iter().flat_map(|op| &op.response).any(|response| match response {
                Response::ResponseRange(range) => reject(&range.kvs).is_err(),
                Response::ResponsePut(put) => reject([&put.prev_kv]).is_err(),
                Response::ResponseDeleteRange(delete) => reject(&delete.prev_kvs).is_err(),
                Response::ResponseTxn(txn) => in_txn(txn),
            })
        }
        match self {
            Reply::Range(range) => reject(&range.kvs).is_err(),
            Reply::Put(put) => reject([&put.prev_kv]).is_err(),
            Reply::DeleteRange(delete) => reject(&delete.prev_kvs).is_err(),
            Reply::Txn(txn) => in_txn(txn),
            _ => false,
        }
    }
}

impl Reply {
    /// Bytes of the answer on the wire, before the edge fills in the rest of its header.
    pub fn encoded_len(&self) -> usize {
        match self {
            Reply::Range(response) => response.encoded_len(),
            Reply::Put(response) => response.encoded_len(),
            Reply::DeleteRange(response) => response.encoded_len(),
            Reply::Txn(response) => response.encoded_len(),
            Reply::Compaction(response) => response.encoded_len(),
            Reply::LeaseGrant(response) => response.encoded_len(),
            Reply::LeaseRevoke(response) => response.encoded_len(),
            Reply::LeaseCheckpoint(response) => response.encoded_len(),
            Reply::Alarm(response) => response.encoded_len(),
            Reply::Auth(reply) => reply.encoded_len(),
            Reply::Members(members) => members.iter().map(prost::Message::encoded_len).sum(),
            Reply::Tree(_) | Reply::Empty => 0,
        }
    }
}

/// One change, as watchers get it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    pub key: Bytes,
    pub delete: bool,
    /// Encoded `mvccpb.KeyValue`; for a delete it holds key and mod_revision only.
    pub kv: Bytes,
    /// Revision of the transaction.
    pub mod_revision: i64,
}

/// What the world has to do because an entry was applied.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    /// The store moved to `revision`; the events are in order.
    Events { revision: i64, events: Vec<Event> },
    /// A lease came, changed or went.
    Lease(crate::lease::Change),
    /// An alarm was raised or cleared.
    AlarmsChanged,
    /// Users, roles or whether authentication is enabled changed.
    AuthChanged,
    /// Tokens came or went.
    Tokens(TokenChange),
}

/// What applying one entry gave.
#[derive(Clone, Debug, PartialEq)]
pub struct Applied {
    pub result: Result<Reply>,
    /// For everyone else.
    pub effects: Vec<Effect>,
}
