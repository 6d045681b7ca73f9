//! Long lists, which are read while they are sent.

use super::daemon::{Member, single, single_with};
use rusd::pb::etcdserverpb as rpc;
use tonic::Code;
use tonic::codec::CompressionEncoding::Gzip;

const KEYS: usize = 2_000;
const KEYS_PER_TXN: usize = 100;

async fn fill(member: &Member, letter: &str) -> i64 {
    let mut revision = 0;
    for first in (0..KEYS).step_by(KEYS_PER_TXN) {
        let row = |n: usize| (format!("k{n:05}"), letter.repeat(n % 4_096).into_bytes());
        revision = member.put_all((first..first + KEYS_PER_TXN).map(row)).await;
    }
    revision
}

async fn range(member: &Member, request: rpc::RangeRequest) -> rpc::RangeResponse {
    member.kv().range(request).await.unwrap().into_inner()
}

fn all() -> rpc::RangeRequest {
    rpc::RangeRequest { key: "k".into(), range_end: "l".into(), ..Default::default() }
}

#[tokio::test]
async fn a_long_list_is_its_pages() {
    let member = single("").await;
    let old = fill(&member, "a").await;
    let new = fill(&member, "b").await;
    for revision in [old, new] {
        let mut pages = Vec::new();
        for first in (0..KEYS).step_by(50) {
            let key = format!("k{first:05}").into();
            let page =
                range(&member, rpc::RangeRequest { revision, limit: 50, key, ..all() }).await;
            let left = KEYS - first;
            assert_eq!((page.count, page.more), (left as i64, left > 50));
            pages.extend(page.kvs);
        }
        let whole = range(&member, rpc::RangeRequest { revision, ..all() }).await;
        assert_eq!((whole.count, whole.more), (KEYS as i64, false));
        assert_eq!(whole.header.unwrap().revision, new);
        assert!(whole.kvs == pages);
        let limited = range(&member, rpc::RangeRequest { revision, limit: 1_500, ..all() }).await;
        assert_eq!((limited.count, limited.more), (KEYS as i64, true));
        assert!(limited.kvs == pages[..1_500]);
        let mut compressing = member.kv().send_compressed(Gzip).accept_compressed(Gzip);
        let request = rpc::RangeRequest { revision, ..all() };
        assert!(compressing.range(request).await.unwrap().into_inner().kvs == pages);
    }
}

/// Everything that a stream sends, merged as its clients do: rows of each message, and the answer.
async fn streamed(
    member: &Member,
    request: &rpc::RangeRequest,
) -> Result<(Vec<usize>, rpc::RangeResponse), tonic::Status> {
    let mut messages = member.kv().range_stream(request.clone()).await?.into_inner();
    let (mut lens, mut kvs) = (Vec::new(), Vec::new());
    let mut last = rpc::RangeResponse::default();
    while let Some(message) = messages.message().await? {
        assert!(last.header.is_none(), "only the last message has one");
        last = message.range_response.unwrap();
        lens.push(last.kvs.len());
        kvs.append(&mut last.kvs);
    }
    Ok((lens, rpc::RangeResponse { kvs, ..last }))
}

/// Holds for an etcd 3.7.4 as well.
#[tokio::test]
async fn a_stream_is_the_list_in_chunks() {
    let member = single_with(&["--etcd-version=3.7"], "").await;
    let old = fill(&member, "a").await;
    let new = fill(&member, "b").await;
    for request in [
        all(),
        rpc::RangeRequest { revision: old, ..all() },
        rpc::RangeRequest { limit: 1_500, ..all() },
        rpc::RangeRequest { keys_only: true, sort_order: 1, ..all() },
        rpc::RangeRequest { count_only: true, ..all() },
        rpc::RangeRequest { key: "none".into(), ..Default::default() },
    ] {
        let (lens, answer) = streamed(&member, &request).await.unwrap();
        assert!(answer == range(&member, request.clone()).await, "{request:?}");
        if lens.len() > 1 {
            assert_eq!(lens[..5], [10, 20, 40, 80, 160], "{request:?}");
        }
    }
    for (request, code, text) in [
        (rpc::RangeRequest::default(), Code::InvalidArgument, "key is not provided"),
        (rpc::RangeRequest { sort_order: 2, ..all() }, Code::Unimplemented, "custom sort orders"),
        (rpc::RangeRequest { sort_order: 3, ..all() }, Code::InvalidArgument, "sort option"),
        (
            rpc::RangeRequest { min_mod_revision: 2, ..all() },
            Code::Unimplemented,
            "revision filters",
        ),
        (rpc::RangeRequest { revision: new + 1, ..all() }, Code::OutOfRange, "future revision"),
    ] {
        let refused = streamed(&member, &request).await.unwrap_err();
        assert!(refused.code() == code && refused.message().contains(text), "{refused:?}");
    }
}

#[tokio::test]
async fn a_small_stream_has_etcds_chunks() {
    let member = single_with(&["--etcd-version=3.7"], "").await;
    member.put_all((0..35).map(|n| (format!("k{n:05}"), vec![7; 100]))).await;
    let (lens, response) = streamed(&member, &all()).await.unwrap();
    assert_eq!((lens, response), (vec![10, 20, 5], range(&member, all()).await));
}

#[tokio::test]
async fn a_stream_of_few_keys_that_is_larger_than_its_chunks_suggest_is_whole() {
    let mut member = single_with(&["--etcd-version=3.7"], "").await;
    member.put_all((0..60).map(|n| (format!("k{n:05}"), vec![7; 5_000]))).await;
    member.more("--max-request-bytes", "4096");
    member.restart("").await;
    let (lens, response) = streamed(&member, &all()).await.unwrap();
    assert!(lens.len() == 60 && response == range(&member, all()).await);
}

#[tokio::test]
async fn a_stream_goes_on_through_a_compaction() {
    let member = single_with(&["--etcd-version=3.7"], "").await;
    fill(&member, "a").await;
    let whole = range(&member, all()).await;
    let mut messages = member.kv().range_stream(all()).await.unwrap().into_inner();
    let mut kvs = messages.message().await.unwrap().unwrap().range_response.unwrap().kvs;
    let revision = fill(&member, "b").await;
    let compaction = rpc::CompactionRequest { revision, physical: true };
    member.kv().compact(compaction).await.unwrap();
    while let Some(message) = messages.message().await.unwrap() {
        kvs.append(&mut message.range_response.unwrap().kvs);
    }
    assert!(kvs == whole.kvs);
}

#[tokio::test]
async fn before_3_7_there_is_no_stream() {
    let member = single_with(&["--etcd-version=3.6"], "").await;
    let refused = streamed(&member, &all()).await.unwrap_err();
    let text = "unknown method RangeStream for service etcdserverpb.KV";
    assert_eq!((refused.code(), refused.message()), (Code::Unimplemented, text));
}
