//! Progress notifications that follow a progress request, as Kubernetes' watch cache needs them.

use super::daemon::{Member, grpc_proxy, single, single_with};
use rpc::watch_request::RequestUnion;
use rusd::pb::etcdserverpb as rpc;
use std::time::{Duration, Instant};
use tokio::sync::mpsc;
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::Streaming;

const PATIENCE: Duration = Duration::from_secs(30);
/// The ID in the response to a progress request.
const ALL: i64 = -1;
/// Watchers of the key `quiet`, with and without `progress_notify`.
const NOTIFIED: i64 = 1;
const PLAIN: i64 = 2;
/// Far longer than the server waits between two notifications.
const SETTLE: Duration = Duration::from_millis(30);

struct Stream {
    requests: mpsc::UnboundedSender<rpc::WatchRequest>,
    responses: Streaming<rpc::WatchResponse>,
}

impl Stream {
    async fn open(member: &Member) -> Stream {
        let (requests, receiver) = mpsc::unbounded_channel();
        for watch_id in [NOTIFIED, PLAIN] {
            let create = rpc::WatchCreateRequest {
                key: "quiet".into(),
                watch_id,
                progress_notify: watch_id == NOTIFIED,
                ..Default::default()
            };
            let request_union = Some(RequestUnion::CreateRequest(create));
            requests.send(rpc::WatchRequest { request_union }).unwrap();
        }
        let responses = member.watch().watch(UnboundedReceiverStream::new(receiver)).await;
        let mut stream = Stream { requests, responses: responses.unwrap().into_inner() };
        assert!(stream.next().await.created && stream.next().await.created);
        stream
    }

    async fn next(&mut self) -> rpc::WatchResponse {
        tokio::time::timeout(PATIENCE, self.responses.message()).await.unwrap().unwrap().unwrap()
    }

    /// Requests progress. Returns the watcher and revision of each earlier notification.
    async fn request_progress(&mut self) -> Vec<(i64, i64)> {
        let request_union = Some(RequestUnion::ProgressRequest(rpc::WatchProgressRequest {}));
        self.requests.send(rpc::WatchRequest { request_union }).unwrap();
        let mut notified = Vec::new();
        loop {
            match self.next().await {
                response if response.watch_id == ALL => return notified,
                response if !response.events.is_empty() => {}
                response => notified.push((response.watch_id, response.header.unwrap().revision)),
            }
        }
    }

    /// What a put causes right after a progress request, and its revision.
    async fn after_put(&mut self, member: &Member, key: &'static str) -> (Vec<(i64, i64)>, i64) {
        self.request_progress().await;
        let revision = member.put(key, "v").await.unwrap();
        tokio::time::sleep(SETTLE).await;
        (self.request_progress().await, revision)
    }
}

#[tokio::test]
async fn a_progress_request_brings_new_revisions_to_that_streams_notified_watchers() {
    let member = single("").await;
    let (mut asking, mut silent) = (Stream::open(&member).await, Stream::open(&member).await);
    let begun = Instant::now();
    loop {
        let (notified, revision) = asking.after_put(&member, "other").await;
        // On a busy machine a put can outlast the period.
        if !notified.is_empty() {
            assert_eq!(notified, [(NOTIFIED, revision)]);
            break;
        }
        assert!(begun.elapsed() < PATIENCE, "no notification");
    }
    assert_eq!(asking.after_put(&member, "quiet").await.0, [], "the event has the revision");
    tokio::time::sleep(Duration::from_millis(200)).await;
    member.put("other", "v").await.unwrap();
    tokio::time::sleep(SETTLE).await;
    assert_eq!(asking.request_progress().await, [], "the period is over");
    assert_eq!(silent.request_progress().await, []);
}

#[tokio::test]
async fn the_flag_turns_eager_progress_off() {
    let member = single_with(&["--low-latency-reads=false"], "").await;
    let mut stream = Stream::open(&member).await;
    for _ in 0..5 {
        assert_eq!(stream.after_put(&member, "other").await.0, []);
    }
}

#[tokio::test]
async fn a_proxys_client_gets_no_progress_for_anothers_request() {
    let members = [single("").await];
    let mut proxy = grpc_proxy(&members, &[]);
    proxy.run("").await;
    let (mut asking, mut silent) = (Stream::open(&proxy).await, Stream::open(&proxy).await);
    for _ in 0..5 {
        asking.after_put(&members[0], "other").await;
    }
    assert_eq!(silent.request_progress().await, []);
}
