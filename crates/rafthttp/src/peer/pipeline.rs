//! Messages without a stream: single POSTs, a few at a time.
//!
//! Each worker keeps its connection for the next message, as etcd's do. A dial may need a slow name
//! lookup and a TLS handshake, and this path carries all messages while a stream is broken.

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use http::{Method, Response, StatusCode};
use hyper::body::Incoming;
use prost::Message as _;
use tokio::sync::mpsc;
use tokio::task::AbortHandle;
use tokio::time::timeout;

use super::super::client::{self, Connection, dial, read_all, timed_out};
use super::super::queue::{Queue, Room, cost, queue};
use super::super::{PIPELINE_CONNECTIONS, PIPELINE_QUEUE_MAX, PIPELINE_TIMEOUT, wire};
use super::{Contact, ERROR_TEXT_BYTES_MAX, precondition};
use rusd_base::url::Url;
use rusd_obs::log::known;
use rusd_pb::raftpb::Message;

/// Starts the workers that POST what is put into the queue.
pub(super) fn start_pipeline(contact: &Arc<Contact>) -> (Queue, Vec<AbortHandle>) {
    let (queue, drain) = queue(PIPELINE_QUEUE_MAX);
    let room = drain.room.clone();
    let rx = Arc::new(tokio::sync::Mutex::new(drain.rx));
    let work = || {
        let task = pipeline_loop(Arc::clone(contact), Arc::clone(&rx), room.clone());
        contact.context.runtime.spawn(task).abort_handle()
    };
    let tasks = (0..PIPELINE_CONNECTIONS).map(|_| work()).collect();
    tracing::info!(
        "local-member-id" = %contact.local(),
        "remote-peer-id" = %contact.id,
        "started HTTP pipelining with remote peer"
    );
    (queue, tasks)
}

async fn pipeline_loop(
    contact: Arc<Contact>,
    rx: Arc<tokio::sync::Mutex<mpsc::Receiver<Message>>>,
    room: Room,
) {
    let mut kept = None;
    loop {
        // An idle worker holds the lock until there is a message for it.
        let next = async { rx.lock().await.recv().await };
        // Nothing tests an idle connection, so it is trusted no longer than a silent stream.
        let next = match kept {
            Some(_) => timeout(contact.context.config.read_timeout, next).await,
            None => Ok(next.await),
        };
        let Ok(next) = next else {
            kept = None;
            continue;
        };
        let Some(message) = next else { return };
        let cost = cost(&message);
        let body = message.encode_to_vec();
        drop(message);
        let bytes = body.len() as u64;
        let posted = post(&contact, &mut kept, body.into()).await;
        let sink = &contact.context.sink;
        match &posted {
            Ok(()) => {
                contact.activate();
                contact.counters.sent_bytes.inc_by(bytes);
            }
            Err(error) => {
                contact.deactivate(&"pipeline", "write", error);
                sink.unreachable(contact.id);
                contact.counters.sent_failures.inc();
            }
        }
        room.release(cost);
    }
}

/// Posts on the `kept` connection if that leads to the peer's current URL, and keeps the one that
/// it used if the peer took the message.
async fn post(
    contact: &Contact,
    kept: &mut Option<(Url, Connection)>,
    body: Bytes,
) -> io::Result<()> {
    let url = contact.picker.pick()?;
    let open = kept.take().filter(|(to, _)| *to == url).map(|(_, connection)| connection);
    let posted = post_url(contact, &url, open, body).await;
    *kept = Some((url.clone(), posted.inspect_err(|_| contact.picker.unreachable(&url))?));
    Ok(())
}

/// Never sends twice: a forwarded proposal that arrived would be applied twice.
async fn post_url(
    contact: &Contact,
    url: &Url,
    open: Option<Connection>,
    body: Bytes,
) -> io::Result<Connection> {
    let config = &contact.context.config;
    let mut headers = wire::introduction(config);
    let kind = http::HeaderValue::from_static("application/protobuf");
    headers.insert(http::header::CONTENT_TYPE, kind);
    let request = client::request(Method::POST, url, "/raft", headers, body)?;
    let wait = PIPELINE_TIMEOUT + config.election_timeout;
    let mut connection = match open.filter(|open| !open.sender.is_closed()) {
        Some(open) => open,
        None => dial(&config.connector, url, config.dial_timeout).await?,
    };
    let response = timeout(wait, async {
        connection.sender.ready().await?;
        connection.sender.send_request(request).await
    });
    let response = response.await.map_err(|_| timed_out("request"))?.map_err(io::Error::other)?;
    verdict(contact, url, "/raft", response).await?;
    Ok(connection)
}

/// What the answer to a POST of a message says.
pub(super) async fn verdict(
    contact: &Contact,
    url: &Url,
    path: &str,
    response: Response<Incoming>,
) -> io::Result<()> {
    let config = &contact.context.config;
    let (head, body) = response.into_parts();
    match head.status {
        StatusCode::NO_CONTENT => Ok(()),
        StatusCode::FORBIDDEN => {
            // The other 403 is for a message to another member, which is no verdict on this one.
            let text = read_all(body, ERROR_TEXT_BYTES_MAX, config.read_timeout).await?;
            let text = String::from_utf8_lossy(&text).into_owned();
            if !text.contains("removed member") {
                return Err(io::Error::other(text));
            }
            contact.context.sink.removed_by_peer(contact.id);
            Err(io::Error::other(known::REMOVED))
        }
        StatusCode::PRECONDITION_FAILED => {
            let text = read_all(body, ERROR_TEXT_BYTES_MAX, config.read_timeout).await?;
            let theirs = wire::text(&head.headers, &wire::X_CLUSTER_ID);
            Err(io::Error::other(precondition(contact, &text, theirs)))
        }
        status => {
            let text = format!("unexpected http status {status} while posting to \"{url}{path}\"");
            Err(io::Error::other(text))
        }
    }
}
