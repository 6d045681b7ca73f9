//! Concurrent writers that remember what was acknowledged.

use super::daemon::Member;
use prost::Message as _;
use rusd::pb::etcdserverpb as rpc;
use rusd::pb::mvccpb::KeyValue;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::task::JoinHandle;

const WRITERS: usize = 8;
const KEYS: &str = "load/";

/// Running writers.
pub struct Load {
    stop: Arc<AtomicBool>,
    writers: Vec<JoinHandle<Vec<(String, i64)>>>,
}

/// Key → revision of each acknowledged write; every key is written once.
pub type Acknowledged = BTreeMap<String, i64>;

impl Load {
    /// Starts writers, each with a connection of its own; a writer ends at its first error.
    pub fn start(member: &Member) -> Load {
        let stop = Arc::new(AtomicBool::new(false));
        let writers = (0..WRITERS)
            .map(|writer| {
                let (mut kv, stop) = (member.kv(), stop.clone());
                tokio::spawn(async move {
                    let mut acknowledged = Vec::new();
                    while !stop.load(Ordering::Relaxed) {
                        let key = format!("{KEYS}{writer}/{:08}", acknowledged.len());
                        let put = rpc::PutRequest {
                            key: key.clone().into(),
                            value: key.clone().into(),
                            ..Default::default()
                        };
                        let Ok(response) = kv.put(put).await else { break };
                        let header = response.into_inner().header.unwrap();
                        acknowledged.push((key, header.revision));
                    }
                    acknowledged
                })
            })
            .collect();
        Load { stop, writers }
    }

    /// Ends the writers: what they were promised.
    pub async fn finish(self) -> Acknowledged {
        self.stop.store(true, Ordering::Relaxed);
        let mut acknowledged = Acknowledged::new();
        for writer in self.writers {
            acknowledged.extend(writer.await.unwrap());
        }
        acknowledged
    }
}

/// Reads all keys with a prefix.
pub async fn read(member: &Member, prefix: &str) -> Vec<KeyValue> {
    let mut end = prefix.as_bytes().to_vec();
    *end.last_mut().unwrap() += 1;
    let range = rpc::RangeRequest {
        key: prefix.as_bytes().to_vec().into(),
        range_end: end.into(),
        ..Default::default()
    };
    let response = member.kv().range(range).await.unwrap().into_inner();
    response.kvs.into_iter().map(|kv| KeyValue::decode(kv).unwrap()).collect()
}

/// Everything acknowledged is there, at the revision that was told.
pub async fn assert_all_there(member: &Member, acknowledged: &Acknowledged) {
    assert!(!acknowledged.is_empty(), "nothing was acknowledged: the test shows nothing");
    let there: Acknowledged = read(member, KEYS)
        .await
        .into_iter()
        .map(|kv| (String::from_utf8(kv.key.to_vec()).unwrap(), kv.mod_revision))
        .collect();
    for (key, revision) in acknowledged {
        assert_eq!(there.get(key), Some(revision), "{key} was acknowledged");
    }
}

/// Quadratic work takes a hundred times as long for ten times the operations.
#[tokio::test]
async fn the_cost_of_a_transaction_is_linear_in_its_size() {
    use rpc::request_op::Request as Op;
    let flags = ["--max-txn-ops=100000", "--max-request-bytes=100000000"];
    let member = super::daemon::single_with(&flags, "").await;
    let mut ticks = Vec::new();
    for count in [2_000, 20_000] {
        let key = |kind: &str, number: usize| format!("/{count}/{kind}/{number}").into();
        let compare = |number| rpc::Compare { key: key("put", number), ..Default::default() };
        let operation = |number| match number % 4 {
            0 => Op::RequestRange(rpc::RangeRequest { key: key("put", number), ..<_>::default() }),
            1 => Op::RequestDeleteRange(rpc::DeleteRangeRequest {
                key: key("delete", number),
                ..Default::default()
            }),
            _ => Op::RequestPut(rpc::PutRequest { key: key("put", number), ..Default::default() }),
        };
        let success = (0..count).map(|number| rpc::RequestOp { request: Some(operation(number)) });
        let (compare, success) = ((0..count).map(compare).collect(), success.collect());
        let before = member.cpu_ticks();
        let txn = rpc::TxnRequest { compare, success, failure: Vec::new() };
        assert!(member.kv().txn(txn).await.unwrap().into_inner().succeeded);
        ticks.push(member.cpu_ticks() - before);
    }
    assert!(ticks[1] < 25 * (ticks[0] + 2), "{ticks:?}");
}
