//! A write transaction that fails for a range's revision stays out of the log before 3.7, where an
//! etcd member would apply its writes.

use super::daemon::{Member, single_with};
use rpc::request_op::Request;
use rusd::pb::etcdserverpb as rpc;

fn ops(lease: i64, revision: i64) -> Vec<rpc::RequestOp> {
    let put = rpc::PutRequest { key: "written".into(), lease, ..Default::default() };
    let range = rpc::RangeRequest { key: "k".into(), revision, ..Default::default() };
    let ops = [Request::RequestPut(put), Request::RequestRange(range)];
    ops.map(|op| rpc::RequestOp { request: Some(op) }).into()
}

/// The error of a transaction, if any, and whether it entered the log.
async fn run(member: &Member, txn: rpc::TxnRequest) -> (String, bool) {
    let before = member.status().await.raft_index;
    let error = member.kv().txn(txn).await.err().map(|status| status.message().to_owned());
    (error.unwrap_or_default(), member.status().await.raft_index > before)
}

#[tokio::test]
async fn only_a_branch_that_would_fail_is_rejected_before_the_log() {
    const COMPACTED: &str = "etcdserver: mvcc: required revision has been compacted";
    const FUTURE: &str = "etcdserver: mvcc: required revision is a future revision";
    const NO_LEASE: &str = "etcdserver: requested lease not found";
    for (version, is_logged) in [("3.5", false), ("3.6", false), ("3.7", true)] {
        let member = single_with(&["--etcd-version", version], "").await;
        member.put("k", "1").await.unwrap();
        member.compact(member.put("k", "2").await.unwrap()).await;
        for (success, error) in
            [(ops(0, 2), COMPACTED), (ops(0, 99), FUTURE), (ops(5, 2), NO_LEASE)]
        {
            let txn = rpc::TxnRequest { success, ..Default::default() };
            assert_eq!(run(&member, txn).await, (error.to_owned(), is_logged), "{version}");
        }
        let not_taken = rpc::TxnRequest { success: ops(0, 3), failure: ops(0, 2), compare: vec![] };
        assert_eq!(run(&member, not_taken).await, (String::new(), true), "{version}");
    }
}

#[tokio::test]
async fn of_two_errors_each_version_reports_the_one_that_etcd_does() {
    let cases = [
        ("3.5", "lease not found", "key not found"),
        ("3.6", "future revision", "key not found"),
        ("3.7", "future revision", "lease not found"),
    ];
    for (version, of_range_and_put, of_one_put) in cases {
        let member = single_with(&["--etcd-version", version], "").await;
        let range_and_put = ops(5, 99).into_iter().rev().collect();
        let put =
            rpc::PutRequest { key: "k".into(), lease: 5, ignore_value: true, ..Default::default() };
        let one_put = vec![rpc::RequestOp { request: Some(Request::RequestPut(put)) }];
        for (success, expected) in [(range_and_put, of_range_and_put), (one_put, of_one_put)] {
            let (error, _) = run(&member, rpc::TxnRequest { success, ..Default::default() }).await;
            assert!(error.ends_with(expected), "{version}: {error}");
        }
    }
}
