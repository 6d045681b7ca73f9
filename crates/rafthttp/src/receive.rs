//! Snapshots from peers: a message and the database behind it, which goes to a file as it comes.
//! Raft hears of the message when the file was looked through and is synced.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::response::Response;
use bytes::{Bytes, BytesMut};
use http::{Request, StatusCode};
use http_body_util::BodyExt;
use prost::Message as _;
use tokio::time::timeout;

use super::codec::{self, Decoder};
use super::snapshot_stream::STALL_MAX;
use super::{StepError, Transport, wire};
use rusd_base::clock::{Clock, SystemClock};
use rusd_base::threads;
use rusd_obs::metrics::metrics;
use rusd_pb::raftpb::{Message, MessageType};
use rusd_storage::snap::{Received, SnapError};
use rusd_transport::response::{failure as refuse, no_content, typed};

/// Snapshots that are taken at once, each with a file of its own.
pub(super) const RECEIVING_MAX: usize = 4;
/// Bytes that are gathered before they go to the file.
const WRITE_BYTES: usize = 1024 * 1024;

/// Answers as etcd does (v3.5.17 `rafthttp/http.go` snapshotHandler).
pub(super) async fn take(
    transport: &Transport,
    request: Request<Body>,
) -> Result<Response, Response> {
    transport.compatible(request.headers())?;
    transport.meet(request.headers());
    let begun = SystemClock.now();
    let context = &transport.inner.context;
    let from = transport.sender(request.headers());
    let label = from.map_or_else(String::new, |from| from.to_string());
    let failed = |refusal: Response| {
        if from.is_some() {
            metrics().snapshot_receive_failures.with_label_values(&[&label]).inc();
        }
        refusal
    };
    let size = wire::text(request.headers(), &wire::X_BYTES).parse().unwrap_or(0);
    let mut incoming = Inflow { body: request.into_body(), transport };
    let (message, rest) = incoming.message().await.map_err(|error| {
        tracing::warn!("remote-snapshot-sender-id" = label, error, "failed to decode Raft message");
        let text = format!("failed to decode raft message ({error})");
        failed(refuse(StatusCode::BAD_REQUEST, &text))
    })?;
    let kind = message.msg_type();
    if kind != MessageType::MsgSnapshot {
        tracing::warn!("message-type" = ?kind, "unexpected Raft message type");
        return Err(failed(refuse(StatusCode::BAD_REQUEST, "wrong raft message type")));
    }
    let index = message.get_snapshot().get_metadata().index;
    tracing::info!(
        "local-member-id" = %context.config.local,
        "remote-snapshot-sender-id" = label,
        "incoming-snapshot-index" = index,
        "incoming-snapshot-message-size-bytes" = message.encoded_len(),
        "receiving database snapshot"
    );
    let _inflight = from.is_some().then(|| Inflight::begin(&label));
    let (saved, path) = incoming.save(index, size, rest).await.map_err(|error| {
        tracing::warn!(
            "remote-snapshot-sender-id" = label,
            "incoming-snapshot-index" = index,
            error,
            "failed to save incoming database snapshot"
        );
        let text = format!("failed to save KV snapshot ({error})");
        failed(refuse(StatusCode::INTERNAL_SERVER_ERROR, &text))
    })?;
    let took = SystemClock.now().duration_since(begun);
    tracing::info!(
        "local-member-id" = %context.config.local,
        "remote-snapshot-sender-id" = label,
        "incoming-snapshot-index" = index,
        "incoming-snapshot-size-bytes" = saved,
        "download-took" = ?took,
        "received and saved database snapshot"
    );
    let bytes = message.encoded_len() as u64 + saved;
    let accepted = context.accept(message, true).await;
    if let (Err(_), Some(path)) = (&accepted, path) {
        // Raft has not taken the snapshot, so nothing will ever read the file.
        let _ = threads::blocking(move || std::fs::remove_file(path)).await;
    }
    accepted.map_err(|error| match error {
        StepError::Removed | StepError::Mismatch => forbidden(&error),
        error => {
            tracing::warn!(%error, "failed to process Raft message");
            let text = format!("failed to process raft message ({error})");
            failed(refuse(StatusCode::INTERNAL_SERVER_ERROR, &text))
        }
    })?;
    if from.is_some() {
        metrics().peer_received_bytes.with_label_values(&[&label]).inc_by(bytes);
        metrics().snapshot_receive_success.with_label_values(&[&label]).inc();
        let took = SystemClock.now().duration_since(begun).as_secs_f64();
        metrics().snapshot_receive_duration.with_label_values(&[&label]).observe(took);
    }
    Ok(no_content())
}

/// The answer to a message that is not for this member, or from a removed one.
pub(super) fn forbidden(error: &StepError) -> Response {
    let body = format!("{{\"message\":\"{error}\"}}");
    typed(StatusCode::FORBIDDEN, "application/json", body)
}

/// Counts a snapshot that is being received.
struct Inflight(prometheus::IntGauge);

impl Inflight {
    fn begin(label: &str) -> Inflight {
        let gauge = metrics().snapshot_receive_inflights.with_label_values(&[label]);
        gauge.inc();
        Inflight(gauge)
    }
}

impl Drop for Inflight {
    fn drop(&mut self) {
        self.0.dec();
    }
}

/// Why a database was not received.
#[derive(Debug, thiserror::Error)]
pub(super) enum ReceiveError {
    #[error(transparent)]
    File(#[from] SnapError),
    #[error("{0}")]
    Other(String),
}

/// A body that has a database.
pub(super) struct Inflow<'a> {
    pub body: Body,
    pub transport: &'a Transport,
}

impl Inflow<'_> {
    /// Returns the next data, or `None` at the end. Waits for `--raft-read-timeout`, or for
    /// `wait_min` if that is longer.
    async fn next(&mut self, wait_min: Duration) -> Result<Option<Bytes>, String> {
        let wait = self.transport.inner.context.config.read_timeout.max(wait_min);
        loop {
            let frame = timeout(wait, self.body.frame()).await;
            let Some(frame) = frame.map_err(|_| "i/o timeout")? else { return Ok(None) };
            // What is no data is a trailer.
            if let Ok(data) = frame.map_err(|error| error.to_string())?.into_data() {
                return Ok(Some(data));
            }
        }
    }

    /// The message, and the beginning of what follows it.
    async fn message(&mut self) -> Result<(Message, BytesMut), String> {
        let mut decoder = Decoder::message();
        while let Some(data) = self.next(Duration::ZERO).await? {
            decoder.feed(&data);
            match decoder.next_frame().map_err(|error| error.to_string())? {
                Some(codec::Received::Message(message)) => {
                    return Ok((message, decoder.into_rest()));
                }
                Some(codec::Received::LinkHeartbeat) => {
                    return Ok((Message::default(), BytesMut::new()));
                }
                None => {}
            }
        }
        Err("unexpected EOF".to_owned())
    }

    /// Saves the database that follows the message, of `size` bytes (0: unknown). Returns its
    /// length, and its path unless an earlier snapshot had left a file there.
    async fn save(
        &mut self,
        index: u64,
        size: u64,
        rest: BytesMut,
    ) -> Result<(u64, Option<PathBuf>), String> {
        let context = Arc::clone(&self.transport.inner.context);
        let Ok(_permit) = context.receiving.try_acquire() else {
            return Err("too many snapshots at once".to_owned());
        };
        let dir = context.config.snap_dir.clone();
        let received = async {
            let file = blocking(move || Received::begin(&dir, index)?.expecting(size)).await?;
            let (file, bytes) = self.copy(rest, file).await?;
            let finish = move || {
                let new_path = Some(file.path().to_owned()).filter(|path| !path.exists());
                file.finish().map(|()| new_path)
            };
            Ok((bytes, blocking(finish).await?))
        };
        received.await.map_err(|error| {
            if let ReceiveError::File(SnapError::NoSpace { bytes, .. }) = error {
                context.sink.snapshot_too_large(bytes);
            }
            error.to_string()
        })
    }

    /// Writes `rest` and all that still comes; the file and its bytes.
    pub(super) async fn copy(
        &mut self,
        rest: BytesMut,
        file: Received,
    ) -> Result<(Received, u64), ReceiveError> {
        let write =
            |mut file: Received, part: Bytes| blocking(move || file.write(&part).map(|()| file));
        let mut bytes = rest.len() as u64;
        let mut writing = write(file, rest.freeze());
        loop {
            // The next part comes while the one before it is written.
            let part = self.part().await;
            // Before any other error, so that the file is gone when the sender hears of that.
            let file = writing.await?;
            let part = part.map_err(ReceiveError::Other)?;
            let is_last = part.len() < WRITE_BYTES;
            bytes += part.len() as u64;
            writing = write(file, part);
            if is_last {
                return Ok((writing.await?, bytes));
            }
        }
    }

    /// Enough for one write; less only at the end.
    async fn part(&mut self) -> Result<Bytes, String> {
        let mut part = BytesMut::with_capacity(2 * WRITE_BYTES);
        while part.len() < WRITE_BYTES
            && let Some(data) = self.next(STALL_MAX).await?
        {
            part.extend_from_slice(&data);
        }
        Ok(part.freeze())
    }
}

/// The work begins at once.
pub(super) fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, SnapError> + Send + 'static,
) -> impl Future<Output = Result<T, ReceiveError>> {
    let done = threads::blocking(work);
    async { Ok(done.await.map_err(|error| ReceiveError::Other(error.to_string()))??) }
}
