//! A snapshot to the peer: one POST whose body is the message and then the database, made as the
//! peer takes it.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures_util::StreamExt as _;
use http::{Method, Request};
use http_body_util::StreamBody;
use hyper::body::Frame;
use prost::Message as _;
use tokio::sync::mpsc;
use tokio::task::AbortHandle;
use tokio::time::timeout;
use tokio_stream::wrappers::ReceiverStream;

use super::super::client::{dial, timed_out};
use super::super::codec::Encoder;
use super::super::snapshot_stream::{self, CHUNKS_MAX};
use super::super::{Outgoing, wire};
use super::Contact;
use super::pipeline::verdict;
use rusd_base::clock::{Clock, SystemClock};
use rusd_base::failpoint;
use rusd_base::threads;
use rusd_base::url::Url;
use rusd_obs::log::known;
use rusd_obs::metrics::metrics;
use rusd_pb::raftpb::Message;
use rusd_storage::image::Image;

const PATH: &str = "/raft/snapshot";
/// A peer that has everything looks it through and syncs it before it answers: it has so long,
/// and a second more for so many bytes.
const ANSWER_WAIT: Duration = Duration::from_secs(300);
const CHECKED_BYTES_PER_SECOND_MIN: u64 = 20_000_000;

type Body = StreamBody<futures_util::stream::BoxStream<'static, io::Result<Frame<Bytes>>>>;

/// Says at its end, however it comes, what became of a snapshot: raft sends nothing else meanwhile.
struct Report {
    contact: Arc<Contact>,
    delivered: bool,
}

impl Drop for Report {
    fn drop(&mut self) {
        self.contact.sending.store(false, Ordering::Release);
        self.contact.context.sink.snapshot_status(self.contact.id, self.delivered);
    }
}

/// Sends a snapshot, unless another is on its way. What becomes of it the sink is told.
pub(super) fn start(contact: &Arc<Contact>, outgoing: Outgoing) -> Option<AbortHandle> {
    if claim(&contact.sending) {
        let report = Report { contact: Arc::clone(contact), delivered: false };
        return Some(contact.context.runtime.spawn(send(report, outgoing)).abort_handle());
    }
    contact.context.sink.snapshot_status(contact.id, false);
    None
}

fn claim(sending: &AtomicBool) -> bool {
    !sending.swap(true, Ordering::AcqRel)
}

async fn send(mut report: Report, outgoing: Outgoing) {
    let contact = Arc::clone(&report.contact);
    let to = contact.id.to_string();
    let begun = SystemClock.now();
    let inflights = metrics().snapshot_send_inflights.with_label_values(&[&to]);
    inflights.inc();
    let sent = prepare_and_post(&contact, outgoing).await;
    inflights.dec();
    match sent {
        Ok(bytes) => {
            contact.activate();
            contact.counters.sent_bytes.inc_by(bytes);
            metrics().snapshot_send_success.with_label_values(&[&to]).inc();
            let took = SystemClock.now().duration_since(begun).as_secs_f64();
            metrics().snapshot_send_duration.with_label_values(&[&to]).observe(took);
            tracing::info!("remote-peer-id" = to, bytes, took, "{}", known::SNAPSHOT_SENT);
            report.delivered = true;
        }
        Err(error) => {
            tracing::warn!("remote-peer-id" = to, %error, "failed to send database snapshot");
            contact.deactivate(&"snapshot", "post", &error);
            contact.context.sink.unreachable(contact.id);
            contact.counters.sent_failures.inc();
            metrics().snapshot_send_failures.with_label_values(&[&to]).inc();
        }
    }
}

async fn prepare_and_post(contact: &Contact, outgoing: Outgoing) -> io::Result<u64> {
    let Outgoing { mut message, tree, database } = outgoing;
    // Before the peer is asked to listen: it may give up on a connection that is silent.
    let (database, size) = snapshot_stream::prepare(database).await?;
    let tree = threads::blocking(move || tree.json()).await.map_err(io::Error::other)?;
    message.mut_snapshot().data = tree.into();
    let bytes = message.encoded_len() as u64 + size;
    tracing::info!(
        "snapshot-index" = message.get_snapshot().get_metadata().index,
        "remote-peer-id" = %contact.id,
        bytes,
        "sending database snapshot"
    );
    failpoint::io(failpoint::SNAP_SEND)?;
    let url = contact.picker.pick()?;
    let patience = ANSWER_WAIT + Duration::from_secs(size / CHECKED_BYTES_PER_SECOND_MIN);
    let posted = post(contact, &url, message, (database, size), patience).await;
    if posted.is_err() {
        contact.picker.unreachable(&url);
    }
    posted.map(|()| bytes)
}

async fn post(
    contact: &Contact,
    url: &Url,
    message: Message,
    (database, size): (Box<dyn Image>, u64),
    patience: Duration,
) -> io::Result<()> {
    let config = &contact.context.config;
    let mut client = dial(&config.request_connector(), url, config.dial_timeout).await?;
    let (chunks, body) = mpsc::channel::<Bytes>(CHUNKS_MAX);
    let body = ReceiverStream::new(body).map(|chunk| Ok(Frame::data(chunk))).boxed();
    let mut request = request(contact, url, StreamBody::new(body))?;
    request.headers_mut().insert(wire::X_BYTES, size.into());
    let answering = client.sender.send_request(request);
    let mut answering = std::pin::pin!(answering);
    let answer = tokio::select! {
        // Before everything is sent, it is a refusal.
        answer = &mut answering => answer.map_err(io::Error::other)?,
        made = make(message, database, chunks) => {
            // IMPORTANT: with an error the connection goes, so that a part is never taken for all.
            drop(made?);
            let answer = timeout(patience, answering).await;
            answer.map_err(|_| timed_out("answer"))?.map_err(io::Error::other)?
        }
    };
    verdict(contact, url, PATH, answer).await
}

fn request(contact: &Contact, url: &Url, body: Body) -> io::Result<Request<Body>> {
    let mut request = Request::builder()
        .method(Method::POST)
        .uri(PATH)
        .header(http::header::HOST, url.host.as_str())
        .header(http::header::CONTENT_TYPE, "application/octet-stream")
        .body(body)
        .map_err(io::Error::other)?;
    request.headers_mut().extend(wire::introduction(&contact.context.config));
    Ok(request)
}

/// Makes the body; the end of the channel, which is given back, is the end of the body.
async fn make(
    message: Message,
    database: Box<dyn Image>,
    chunks: mpsc::Sender<Bytes>,
) -> io::Result<mpsc::Sender<Bytes>> {
    let mut head = BytesMut::new();
    Encoder::message().encode(&message, &mut head);
    drop(message);
    snapshot_stream::write_chunks(head.freeze(), database, &chunks).await?;
    Ok(chunks)
}
