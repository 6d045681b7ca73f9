//! The streams that this member dials at the peer: dialled again for ever, read into raft.

use std::collections::VecDeque;
use std::error::Error as _;
use std::io;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::FutureExt as _;
use http::{Method, StatusCode};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use prost::Message as _;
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
    // A firewall that rejects packets refuses dials too. But it resets or silences a stream, where
    // the end of a process closes it.
    let mut was_cut_off = false;
    loop {
        let accepted_before = *contact.accepted_streams.lock();
        match dial(&contact, stream).await {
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
                if error.is_refusal() && !was_cut_off {
                    contact.context.sink.refused(contact.id);
                }
                contact.deactivate(&stream, "dial", &error);
            }
            Ok((body, _connection)) => {
                let end = read(&contact, stream, body).await;
                was_cut_off = !matches!(end, Ok(()) | Err(ReadError::Closed));
            }
        }
        retry.tick().await;
    }
}

async fn read(contact: &Contact, stream: Stream, body: Incoming) -> Result<(), ReadError> {
    contact.activate();
    tracing::info!(
        "stream-reader-type" = %stream,
        "local-member-id" = %contact.local(),
        "remote-peer-id" = %contact.id,
        "established TCP streaming connection with remote peer"
    );
    let end = read_until_lost(contact, stream, body).await;
    let error = end.as_ref().map_or_else(ReadError::to_string, |()| "EOF".to_owned());
    tracing::warn!(
        "stream-reader-type" = %stream,
        "local-member-id" = %contact.local(),
        "remote-peer-id" = %contact.id,
        error,
        "lost TCP streaming connection with remote peer"
    );
    end.inspect_err(|reason| contact.deactivate(&stream, "read", reason))
}

/// Reads until the peer ends the stream or something is wrong with it.
async fn read_until_lost(
    contact: &Contact,
    stream: Stream,
    mut body: Incoming,
) -> Result<(), ReadError> {
    let mut decoder = match stream {
        Stream::Message => Decoder::message(),
        Stream::MsgApp => Decoder::msgapp(contact.local().0, contact.id.0),
    };
    let _open = contact.count_open_stream();
    let mut steps = Steps::default();
    let wait = contact.context.config.read_timeout;
    loop {
        steps.settle(contact).await?;
        let frame = match timeout(wait, body.frame()).await {
            Err(_) => return Err(ReadError::Timeout),
            Ok(None) if decoder.is_between_frames() => return steps.finish(contact).await,
            Ok(None) => return Err(ReadError::Closed),
            Ok(Some(frame)) => frame?,
        };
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
