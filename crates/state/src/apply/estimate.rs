//! Estimates from the key index what the responses of puts, deletes and transactions will cost.
//!
//! Each function visits at most `keys_max` index entries, and returns `None` if there are more.

use super::readonly::COMPARE_CHUNK_BYTES;
use bytes::Bytes;
use rpc::request_op::Request;
use rusd_mvcc::{ROW_OVERHEAD_BYTES, RangeDelivery, ReadCost, Reader};
use rusd_pb::etcdserverpb as rpc;
use std::collections::BTreeMap;
use std::ops::Bound;

/// The cost of returning the previous value, if the put asks for it.
pub fn put(reader: &Reader, put: &rpc::PutRequest, keys_max: u64) -> Option<ReadCost> {
    if !put.prev_kv {
        return Some(ReadCost::default());
    }
    rows(reader, &put.key, &Bytes::new(), keys_max)
}

/// The cost of returning the deleted rows, if the delete asks for them.
pub fn delete_range(
    reader: &Reader,
    delete: &rpc::DeleteRangeRequest,
    keys_max: u64,
) -> Option<ReadCost> {
    if !delete.prev_kv {
        return Some(ReadCost::default());
    }
    rows(reader, &delete.key, &delete.range_end, keys_max)
}

/// The cost of a transaction that goes through the log: that of its more expensive branch. Apply
/// evaluates compares one row at a time, so they take no memory.
pub fn write_txn(reader: &Reader, txn: &rpc::TxnRequest, keys_max: u64) -> Option<ReadCost> {
    branches(reader, txn, keys_max, &mut BTreeMap::new())
}

/// The cost of a read-only transaction, whose compares read their ranges one after another.
pub fn read_txn(reader: &Reader, txn: &rpc::TxnRequest, keys_max: u64) -> Option<ReadCost> {
    let mut cost = write_txn(reader, txn, keys_max)?;
    add_compares(reader, txn, keys_max, &mut cost)?;
    Some(cost)
}

/// The cost of evaluating the compares of a transaction outside the log.
#[doc(hidden)]
pub fn compares(reader: &Reader, txn: &rpc::TxnRequest, keys_max: u64) -> Option<ReadCost> {
    let mut cost = ReadCost::default();
    add_compares(reader, txn, keys_max, &mut cost)?;
    Some(cost)
}

fn add_compares(
    reader: &Reader,
    txn: &rpc::TxnRequest,
    keys_max: u64,
    cost: &mut ReadCost,
) -> Option<()> {
    for compare in &txn.compare {
        let (key, range_end) = (compare.key.clone(), compare.range_end.clone());
        let delivery = match range_end.is_empty() {
            true => RangeDelivery::Buffered,
            false => RangeDelivery::Streamed { chunk_bytes: COMPARE_CHUNK_BYTES },
        };
        let range = rpc::RangeRequest { key, range_end, ..Default::default() };
        let compared = reader.estimate(&range, delivery, keys_max - cost.keys)?;
        let memory_bytes = cost.memory_bytes.max(compared.memory_bytes);
        *cost += compared;
        cost.memory_bytes = memory_bytes;
    }
    txn.success.iter().chain(&txn.failure).try_for_each(|op| match &op.request {
        Some(Request::RequestTxn(nested)) => add_compares(reader, nested, keys_max, cost),
        _ => Some(()),
    })
}

fn rows(reader: &Reader, key: &Bytes, range_end: &Bytes, keys_max: u64) -> Option<ReadCost> {
    let (key, range_end) = (key.clone(), range_end.clone());
    let range = rpc::RangeRequest { key, range_end, ..Default::default() };
    reader.estimate(&range, RangeDelivery::Buffered, keys_max)
}

/// Bytes of the rows that a transaction may have put so far, by key. The index lacks them, but a
/// later range in the transaction returns them.
type EarlierPuts<'a> = BTreeMap<&'a [u8], u64>;

fn branches<'a>(
    reader: &Reader,
    txn: &'a rpc::TxnRequest,
    keys_max: u64,
    earlier: &mut EarlierPuts<'a>,
) -> Option<ReadCost> {
    let mut total = ReadCost::default();
    // The second branch is also charged for the puts of the first, which it cannot see. The failure
    // branch goes first because it rarely has any.
    for ops in [&txn.failure, &txn.success] {
        let mut cost = ReadCost { keys: total.keys, ..ReadCost::default() };
        for op in ops {
            let keys_left = keys_max.checked_sub(cost.keys)?;
            cost += match &op.request {
                Some(Request::RequestRange(range)) => {
                    let mut cost = reader.estimate(range, RangeDelivery::Buffered, keys_left)?;
                    cost += puts_within(earlier, range);
                    cost
                }
                Some(Request::RequestPut(request)) => {
                    let bytes = (request.key.len() + request.value.len()) as u64;
                    let largest = earlier.entry(&request.key).or_default();
                    *largest = (bytes + ROW_OVERHEAD_BYTES).max(*largest);
                    put(reader, request, keys_left)?
                }
                Some(Request::RequestDeleteRange(delete)) => {
                    delete_range(reader, delete, keys_left)?
                }
                Some(Request::RequestTxn(nested)) => branches(reader, nested, keys_left, earlier)?,
                None => ReadCost::default(),
            };
        }
        total = ReadCost {
            keys: cost.keys,
            scanned_bytes: total.scanned_bytes.max(cost.scanned_bytes),
            memory_bytes: total.memory_bytes.max(cost.memory_bytes),
        };
    }
    (total.keys <= keys_max).then_some(total)
}

fn puts_within(earlier: &EarlierPuts<'_>, range: &rpc::RangeRequest) -> ReadCost {
    let from = &range.key[..];
    let to = match &range.range_end[..] {
        [] => Bound::Included(from),
        [0] => Bound::Unbounded,
        end => Bound::Excluded(end.max(from)),
    };
    let mut cost = ReadCost::default();
    for (_, &bytes) in earlier.range::<[u8], _>((Bound::Included(from), to)) {
        cost += ReadCost { keys: 1, scanned_bytes: bytes, memory_bytes: bytes };
    }
    cost
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::apply::{Machine, Options, Reply};
    use rusd_mvcc::backend::MemBackend;
    use rusd_testkit::TestRng;
    use std::sync::Arc;

    fn random_put(random: &mut TestRng, key: String) -> rpc::PutRequest {
        let (value, prev_kv) = (vec![7; random.below(5_000) as usize].into(), random.below(2) == 0);
        rpc::PutRequest { key: key.into(), value, prev_kv, ..Default::default() }
    }

    /// Operations of every shape. As `grpc/validate.rs` demands, no key is written twice: `keys`
    /// hands them out.
    fn random_txn(random: &mut TestRng, keys: &mut std::ops::Range<u64>) -> rpc::TxnRequest {
        let mut branch = |random: &mut TestRng| -> Vec<rpc::RequestOp> {
            let mut ops = Vec::new();
            for _ in 0..random.below(5) {
                let Some(own) = keys.next().map(|number| format!("k{number:02}")) else { break };
                let any = Bytes::from(format!("k{:02}", random.below(60)));
                let request = match random.below(7) {
                    0 | 1 => Request::RequestPut(random_put(random, own)),
                    2 => Request::RequestTxn(random_txn(random, keys)),
                    3 => Request::RequestDeleteRange(rpc::DeleteRangeRequest {
                        key: own.into(),
                        prev_kv: true,
                        ..Default::default()
                    }),
                    _ => Request::RequestRange(rpc::RangeRequest {
                        key: any,
                        range_end: ["", "\0", "k30"][random.below(3) as usize].into(),
                        keys_only: random.below(4) == 0,
                        sort_order: random.below(3) as i32,
                        sort_target: random.below(5) as i32,
                        ..Default::default()
                    }),
                };
                ops.push(rpc::RequestOp { request: Some(request) });
            }
            ops
        };
        let compare =
            rpc::Compare { key: "k00".into(), result: random.below(2) as i32, ..<_>::default() };
        rpc::TxnRequest { compare: vec![compare], success: branch(random), failure: branch(random) }
    }

    #[test]
    fn estimate_covers_the_response_of_any_transaction() {
        let backend = Arc::new(MemBackend::default());
        let mut machine = Machine::open(backend, Options::default()).unwrap();
        let (reader, mut random) = (machine.reader(), TestRng::new(49));
        let (mut estimated, mut actual) = (0, 0);
        for index in 1..=1_000 {
            let txn = random_txn(&mut random, &mut (0..60));
            let cost = write_txn(&reader, &txn, u64::MAX).unwrap();
            assert_eq!(write_txn(&reader, &txn, cost.keys), Some(cost));
            assert!(cost.keys == 0 || write_txn(&reader, &txn, cost.keys - 1).is_none());
            let entry = rpc::InternalRaftRequest { txn: Some(txn), ..Default::default() };
            let reply: Reply = machine.apply(index, 1, &entry).result.unwrap();
            // Headers of the operations are not counted.
            let bytes = reply.encoded_len() as u64;
            assert!(bytes <= cost.memory_bytes + 1_000, "entry {index}: {bytes} > {cost:?}");
            (estimated, actual) = (estimated + cost.memory_bytes, actual + bytes);
        }
        assert!(actual > 1_000_000 && estimated < 5 * actual, "{estimated} for {actual}");
    }
}
