//! Watches while the hub panics: clients notice nothing.

use super::daemon::{Member, single};
use rpc::watch_request::RequestUnion;
use rusd::pb::etcdserverpb as rpc;
use rusd::pb::mvccpb::Event;
use std::time::Duration;
use tokio_stream::StreamExt as _;
use tonic::Streaming;

const PATIENCE: Duration = Duration::from_secs(30);

pub(super) async fn watch(member: &Member, start_revision: i64) -> Streaming<rpc::WatchResponse> {
    let create = rpc::WatchCreateRequest {
        key: "watched/".into(),
        range_end: "watched0".into(),
        start_revision,
        prev_kv: true,
        ..Default::default()
    };
    let request = rpc::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
    let asked = tokio_stream::iter([request]).chain(tokio_stream::pending());
    let mut answers = member.watch().watch(asked).await.unwrap().into_inner();
    assert!(answers.message().await.unwrap().unwrap().created);
    answers
}

/// Reads until the event of revision `last`: every revision from `next` on, once, in order, each
/// with the value before it.
pub(super) async fn read(answers: &mut Streaming<rpc::WatchResponse>, mut next: i64, last: i64) {
    while next <= last {
        let answer = tokio::time::timeout(PATIENCE, answers.message()).await.unwrap();
        for event in answer.unwrap().unwrap().events {
            let event: Event = prost::Message::decode(event).unwrap();
            let kv = event.kv.unwrap();
            assert_eq!(kv.mod_revision, next);
            let before = event.prev_kv.map(|kv| kv.mod_revision);
            assert_eq!(before, (kv.create_revision < next).then_some(next - 1));
            next += 1;
        }
    }
}

#[tokio::test]
async fn watch_hub_panics_and_streams_go_on() {
    const PUTS: i64 = 400;
    let member = single("watch-events=50*off->2*panic").await;
    let mut from_now = watch(&member, 0).await;
    let mut first = 0;
    for number in 0..PUTS {
        let revision = member.put("watched/k", number.to_string()).await.unwrap();
        if number == 0 {
            first = revision;
        }
        assert_eq!(revision, first + number, "nobody else writes");
    }
    let last = first + PUTS - 1;
    read(&mut from_now, first, last).await;
    let mut from_history = watch(&member, first).await;
    read(&mut from_history, first, last).await;
    member.logged("an actor panicked and is made anew").await;
    let restarts = member.metric("rusd_actor_restarts_total{actor=\"WatchHub\"}").await;
    assert_eq!(restarts.as_deref(), Some("2"));
}

/// The client has gRPC's default limit of 4 MiB per message.
#[tokio::test]
async fn watch_responses_of_several_revisions_are_bounded_with_their_previous_values() {
    const REVISIONS: i64 = 12;
    let member = single("").await;
    for number in 0..REVISIONS {
        for half in ["a", "b"] {
            member.put_bytes(format!("watched/{number:02}{half}"), 250_000).await.unwrap();
        }
    }
    let mut last = 0;
    for number in 0..REVISIONS {
        let keys = ["a", "b"].map(|half| (format!("watched/{number:02}{half}"), Vec::new()));
        last = member.put_all(keys.into_iter()).await;
    }
    let mut next = last - REVISIONS + 1;
    let mut responses = watch(&member, next).await;
    while next <= last {
        let response = responses.message().await.unwrap().unwrap();
        for revision in response.events.chunks(2) {
            assert_eq!(revision.len(), 2, "a revision is split");
            for event in revision {
                let event: Event = prost::Message::decode(event.clone()).unwrap();
                assert_eq!(event.kv.unwrap().mod_revision, next);
                assert_eq!(event.prev_kv.unwrap().value.len(), 250_000);
            }
            next += 1;
        }
        assert_eq!(response.header.unwrap().revision, next - 1);
    }
}

#[tokio::test]
async fn a_large_event_is_in_memory_once_for_all_its_watchers() {
    shares_a_large_event(&single("").await).await;
}

/// `member` may be a proxy.
pub(super) async fn shares_a_large_event(member: &Member) {
    let mut streams = Vec::new();
    for _ in 0..150 {
        streams.push(watch(member, 0).await);
    }
    let before = member.anonymous_memory_mib();
    let revision = member.put_bytes("watched/k", 1_400_000).await.unwrap();
    for stream in &mut streams {
        read(stream, revision, revision).await;
    }
    let growth = member.anonymous_memory_mib().saturating_sub(before);
    assert!(growth < 70, "{growth} MiB");
}
