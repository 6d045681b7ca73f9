//! The streams that this member dials at the peer: dialled again for ever, read into raft.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::error::Error as _;
use std::io;
use std::pin::{Pin, pin};
use std::sync::Arc;

use bytes::Bytes;
use futures_util::FutureExt as _;
use futures_util::future::Fuse;
use http::{Method, StatusCode};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use prost::Message as _;
use tokio::sync::watch;
use tokio::time::{MissedTickBehavior, interval, timeout};

use super::super::client::{self, Connection, exchange, read_all};
use super::super::codec::{Decoder, Received};
use super::super::{
    DIAL_RETRY, STEPS_PENDING_BYTES_MAX, STEPS_PENDING_MAX, StepError, Stepping, wire,
};
use super::{Contact, ERROR_TEXT_BYTES_MAX, Stream, precondition};
use rusd_base::ids::MemberId;
use rusd_base::url::Url;
use rusd_obs::log::known;

/// Why there is no stream.
#[derive(Debug, thiserror::Error)]
enum DialError {
    #[error("unsupported stream type")]
    Unsupported,
    #[error("peer {peer} failed to find local node {local}")]
    NotFound { peer: MemberId, local: MemberId },
    #[error("{0}")]
    Refused(String),
    #[error(transparent)]
    Io(#[from] io::Error),
}

impl DialError {
    /// Whether nobody listens there: the answer of the system when a process has ended.
    fn is_refusal(&self) -> bool {
        matches!(self, DialError::Io(error) if error.kind() == io::ErrorKind::ConnectionRefused)
    }
}

/// Why a stream has ended before its last chunk.
#[derive(Debug, thiserror::Error)]
enum ReadError {
    /// The peer's host has closed the connection, as it does when a process ends.
    #[error("unexpected EOF")]
    Closed,
    #[error("i/o timeout")]
    Timeout,
    #[error("{0}")]
    Broken(String),
}

impl From<hyper::Error> for ReadError {
    fn from(error: hyper::Error) -> ReadError {
        match error.source().and_then(|it| it.downcast_ref()).map(io::Error::kind) {
            Some(io::ErrorKind::UnexpectedEof) => ReadError::Closed,
            _ => ReadError::Broken(error.to_string()),
        }
    }
}

/// What has become of the last stream. A new one is dialed unless it is live.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum StreamState {
    Live,
    /// It was reset, is broken, or has been silent for the read timeout.
    CutOff,
    /// The peer or its host has closed it, or there has been none.
    Closed,
}

/// Dials the local member's own stream at the peer, for ever.
pub(super) async fn read_loop(contact: Arc<Contact>, stream: Stream) {
    tracing::info!(
        "stream-reader-type" = %stream,
        "local-member-id" = %contact.local(),
        "remote-peer-id" = %contact.id,
        "started stream reader with remote peer"
    );
    let mut retry = interval(DIAL_RETRY);
    retry.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let state = watch::Sender::new(StreamState::Closed);
    let mut changes = state.subscribe();
    let mut reading = pin!(Fuse::terminated());
    loop {
        let accepted_before = *contact.accepted_streams.lock();
        let dialed = while_reading(reading.as_mut(), dial(&contact, stream)).await;
        let last_stream = *state.borrow();
        match dialed {
            Ok((body, connection)) => {
                state.send_replace(StreamState::Live);
                reading.set(read(&contact, stream, body, connection, &state).fuse());
            }
            // The silent stream has resumed meanwhile.
            Err(_) if last_stream == StreamState::Live => {}
            Err(DialError::Unsupported) => {}
            Err(error @ DialError::NotFound { .. }) => {
                // A joining peer dials once it knows this member, which outdates its response.
                // The lock is held so that a stream that arrives now activates it afterwards.
                let accepted = contact.accepted_streams.lock();
                if *accepted == accepted_before {
                    contact.deactivate(&stream, "dial", &error);
                }
            }
            Err(error) => {
                // A firewall that rejects packets refuses dials too. But it resets or silences a
                // stream, where the end of a process closes it.
                if error.is_refusal() && last_stream == StreamState::Closed {
                    contact.context.sink.refused(contact.id);
                }
                contact.deactivate(&stream, "dial", &error);
            }
        }
        let next_dial = async {
            let _ = changes.wait_for(|state| *state != StreamState::Live).await;
            retry.tick().await;
        };
        while_reading(reading.as_mut(), next_dial).await;
    }
}

/// Waits for `work`, and meanwhile drives the reading of the last stream, if that has not ended.
async fn while_reading<T>(
    reading: Pin<&mut Fuse<impl Future<Output = ()>>>,
    work: impl Future<Output = T>,
) -> T {
    tokio::select! {
        biased;
        never = reading.then(|()| std::future::pending::<Infallible>()) => match never {},
        output = work => output,
    }
}

/// Reads one stream to its end, and keeps `state` up to date.
async fn read(
    contact: &Contact,
    stream: Stream,
    body: Incoming,
    _connection: Connection,
    state: &watch::Sender<StreamState>,
) {
    report_established(contact, stream);
    let end = read_until_lost(contact, stream, body, state).await;
    state.send_replace(match end {
        Ok(()) | Err(ReadError::Closed) => StreamState::Closed,
        Err(_) => StreamState::CutOff,
    });
    report_lost(contact, stream, end);
}

fn report_established(contact: &Contact, stream: Stream) {
    contact.activate();
    tracing::info!(
        "stream-reader-type" = %stream,
        "local-member-id" = %contact.local(),
        "remote-peer-id" = %contact.id,
        "established TCP streaming connection with remote peer"
    );
}

fn report_lost(contact: &Contact, stream: Stream, end: Result<(), ReadError>) {
    let error = end.as_ref().map_or_else(ReadError::to_string, |()| "EOF".to_owned());
    tracing::warn!(
        "stream-reader-type" = %stream,
        "local-member-id" = %contact.local(),
        "remote-peer-id" = %contact.id,
        error,
        "lost TCP streaming connection with remote peer"
    );
    if let Err(reason) = end {
        contact.deactivate(&stream, "read", &reason);
    }
}

/// Reads until the peer ends the stream or something is wrong with it. A stream that is silent for
/// the read timeout counts as lost, but stays open until a new one replaces it: on a link that is
/// too slow for a dial, it is the only one to be had. etcd never gives it up.
async fn read_until_lost(
    contact: &Contact,
    stream: Stream,
    mut body: Incoming,
    state: &watch::Sender<StreamState>,
) -> Result<(), ReadError> {
    let mut decoder = match stream {
        Stream::Message => Decoder::message(),
        Stream::MsgApp => Decoder::msgapp(contact.local().0, contact.id.0),
    };
    let mut open = Some(contact.count_open_stream());
    let mut steps = Steps::default();
    let wait = contact.context.config.read_timeout;
    loop {
        steps.settle(contact).await?;
        let frame = match timeout(wait, body.frame()).await {
            Err(_) => {
                if open.take().is_some() {
                    state.send_replace(StreamState::CutOff);
                    report_lost(contact, stream, Err(ReadError::Timeout));
                }
                continue;
            }
            Ok(None) if decoder.is_between_frames() => return steps.finish(contact).await,
            Ok(None) => return Err(ReadError::Closed),
            Ok(Some(frame)) => frame?,
        };
        if open.is_none() {
            open = Some(contact.count_open_stream());
            state.send_replace(StreamState::Live);
            report_established(contact, stream);
        }
        let Ok(data) = frame.into_data() else { continue };
        decoder.feed(&data);
        while let Some(received) =
            decoder.next_frame().map_err(|error| ReadError::Broken(error.to_string()))?
        {
            if let Received::Message(message) = received {
                let bytes = message.encoded_len();
                contact.counters.received_bytes.inc_by(bytes as u64);
                steps.push(bytes, contact.context.accept(message, false));
                steps.settle(contact).await?;
            }
        }
    }
}

/// Messages that raft has been handed and has not taken yet, in order. Waiting for each would cost
/// a wake-up a message; waiting for none would let a peer fill the memory.
#[derive(Default)]
struct Steps {
    pending: VecDeque<(usize, Stepping)>,
    bytes: usize,
}

impl Steps {
    fn push(&mut self, bytes: usize, step: Stepping) {
        self.pending.push_back((bytes, step));
        self.bytes += bytes;
    }

    /// Forgets those that are taken, and waits only while there are too many.
    async fn settle(&mut self, contact: &Contact) -> Result<(), ReadError> {
        loop {
            let full = self.is_full();
            let Some((_, step)) = self.pending.front_mut() else { break };
            let taken = if full { Some(step.await) } else { step.now_or_never() };
            let Some(taken) = taken else { break };
            self.pop();
            judge(contact, taken)?;
        }
        Ok(())
    }

    /// Waits for all.
    async fn finish(&mut self, contact: &Contact) -> Result<(), ReadError> {
        while let Some((_, step)) = self.pending.front_mut() {
            let taken = step.await;
            self.pop();
            judge(contact, taken)?;
        }
        Ok(())
    }

    fn is_full(&self) -> bool {
        self.pending.len() > STEPS_PENDING_MAX || self.bytes > STEPS_PENDING_BYTES_MAX
    }

    fn pop(&mut self) {
        if let Some((bytes, _)) = self.pending.pop_front() {
            self.bytes -= bytes;
        }
    }
}

/// Messages that are not for this member are dropped, as in etcd; other refusals end the stream.
fn judge(contact: &Contact, taken: Result<(), StepError>) -> Result<(), ReadError> {
    match taken {
        Ok(()) => Ok(()),
        Err(error @ (StepError::Removed | StepError::Mismatch)) => {
            if contact.may_warn() {
                tracing::warn!(%error, "failed to process Raft message");
            }
            Ok(())
        }
        Err(error) => Err(ReadError::Broken(error.to_string())),
    }
}

async fn dial(contact: &Contact, stream: Stream) -> Result<(Incoming, Connection), DialError> {
    let url = contact.picker.pick()?;
    let dialled = dial_url(contact, stream, &url).await;
    if dialled.is_err() {
        contact.picker.unreachable(&url);
    }
    dialled
}

async fn dial_url(
    contact: &Contact,
    stream: Stream,
    url: &Url,
) -> Result<(Incoming, Connection), DialError> {
    let config = &contact.context.config;
    let mut headers = wire::introduction(config);
    let to = http::HeaderValue::from_str(&contact.id.to_string()).map_err(io::Error::other)?;
    headers.insert(wire::X_RAFT_TO, to);
    let path = format!("{}/{}", stream.path(), config.local);
    let request = client::request(Method::GET, url, &path, headers, Bytes::new())?;
    let connector = config.request_connector().dialing_on(contact.context.runtime.clone());
    let (response, connection) =
        exchange(&connector, url, request, config.dial_timeout, config.read_timeout).await?;
    let (head, body) = response.into_parts();
    if !wire::has_streams(&head.headers) {
        return Err(DialError::Unsupported);
    }
    match head.status {
        StatusCode::OK => Ok((body, connection)),
        StatusCode::GONE => {
            contact.context.sink.removed_by_peer(contact.id);
            Err(DialError::Refused(known::REMOVED.to_owned()))
        }
        StatusCode::NOT_FOUND => Err(DialError::NotFound { peer: contact.id, local: config.local }),
        StatusCode::PRECONDITION_FAILED => {
            let text = read_all(body, ERROR_TEXT_BYTES_MAX, config.read_timeout).await?;
            let theirs = wire::text(&head.headers, &wire::X_CLUSTER_ID);
            Err(DialError::Refused(precondition(contact, &text, theirs)))
        }
        status => Err(DialError::Refused(format!("unhandled http status {}", status.as_u16()))),
    }
}
