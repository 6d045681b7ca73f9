//! Admits a large request by its announced length, before more than its beginning is read. While
//! it waits, flow control holds its sender.

use super::driver::{Listener, Ticket};
use super::policy::{Claim, Pool};
use super::{Admission, AdmissionError, Flow, Result, SMALL_WRITE_BYTES};
use rusd_transport::app::{PeerInfo, ReceiveWindows};
use std::sync::Arc;
use tokio::sync::oneshot;

/// Bytes of a request that needs no admission.
pub const UNADMITTED_BYTES: usize = SMALL_WRITE_BYTES as usize;
/// Bytes after which a request that is announced as larger waits for admission. A sender that
/// stalls before them never takes a place.
const HEAD_BYTES: usize = 8 * 1024;
/// Bytes that count as progress, so that a trickle cannot keep a place.
const PROGRESS_BYTES: usize = 16 * 1024;
/// What all waiting uploads may have sent, in stream windows. Further ones are rejected at once.
const WAITING_WINDOWS_MAX: u32 = 640;
/// HTTP/2's initial window, which a client may use before it has the server's settings.
const STREAM_WINDOW_BYTES_MIN: u64 = 64 * 1024;

/// The HTTP/2 windows for a member with `memory_bytes` for requests and responses. A waiting upload
/// fills its stream's window, and all together may hold a quarter of those bytes. They cannot use
/// up a connection's window, so small calls pass them.
pub(super) fn receive_windows(memory_bytes: u64) -> ReceiveWindows {
    let usual = ReceiveWindows::default();
    let stream_bytes = memory_bytes / 4 / u64::from(WAITING_WINDOWS_MAX);
    let stream_bytes =
        stream_bytes.clamp(STREAM_WINDOW_BYTES_MIN, usual.stream_bytes.into()) as u32;
    let connection_bytes = usual.connection_bytes + WAITING_WINDOWS_MAX * stream_bytes;
    ReceiveWindows { stream_bytes, connection_bytes }
}

/// Bytes that all waiting uploads together may have sent.
pub(super) fn waiting_bytes_max(memory_bytes: u64) -> usize {
    (WAITING_WINDOWS_MAX * receive_windows(memory_bytes).stream_bytes) as usize
}

/// One request that is being received. Once admitted, it holds its memory until it is dropped.
pub struct Upload<'a> {
    admission: &'a Arc<Admission>,
    peer: Option<&'a PeerInfo>,
    memory_bytes: usize,
    /// Bytes that are read without admission.
    head_bytes: usize,
    /// The memory, and the signal that the upload has stalled while others wait for it.
    granted: Option<(Arc<Ticket>, oneshot::Receiver<()>)>,
    /// The bytes received when progress was last reported.
    reported_bytes: usize,
}

impl<'a> Upload<'a> {
    /// An upload that will take `memory_bytes` once it is whole. `announced_bytes` is its length on
    /// the wire, or 0 if that is unknown.
    pub fn new(
        admission: &'a Arc<Admission>,
        peer: Option<&'a PeerInfo>,
        announced_bytes: u64,
        memory_bytes: usize,
    ) -> Self {
        let is_large = announced_bytes > UNADMITTED_BYTES as u64;
        let head_bytes = if is_large { HEAD_BYTES } else { UNADMITTED_BYTES };
        Upload { admission, peer, memory_bytes, head_bytes, granted: None, reported_bytes: 0 }
    }

    /// Whether the memory for the whole request may be allocated.
    pub fn is_admitted(&self) -> bool {
        self.granted.is_some()
    }

    /// Awaits `next_chunk`, which follows `received` bytes. `Busy` if the upload is not admitted in
    /// time, or loses its place.
    pub async fn read<T>(
        &mut self,
        received: usize,
        next_chunk: impl Future<Output = T>,
    ) -> Result<T> {
        self.admit_if_large(received).await?;
        let Some((ticket, reset)) = &mut self.granted else { return Ok(next_chunk.await) };
        if received >= self.reported_bytes + PROGRESS_BYTES {
            self.reported_bytes = received;
            self.admission
                .update(|state, now| state.policy.set_stalled_since(ticket.id, Some(now)));
        }
        tokio::select! {
            biased;
            _ = reset => Err(AdmissionError::Busy),
            chunk = next_chunk => Ok(chunk),
        }
    }

    /// The request is whole, and has `bytes` once it is decompressed. It cannot stall any more.
    pub async fn complete(&mut self, bytes: usize) -> Result<()> {
        self.admit_if_large(bytes).await?;
        if let Some((ticket, _)) = &self.granted {
            self.admission.update(|state, _| state.policy.set_stalled_since(ticket.id, None));
        }
        Ok(())
    }

    async fn admit_if_large(&mut self, bytes: usize) -> Result<()> {
        if self.granted.is_none() && bytes > self.head_bytes {
            // Boxed, so that the futures of small requests stay small.
            self.granted = Some(Box::pin(self.admit(bytes)).await?);
        }
        Ok(())
    }

    async fn admit(&self, received: usize) -> Result<(Arc<Ticket>, oneshot::Receiver<()>)> {
        let admission = self.admission;
        // Neither the user nor the key is known yet, so connections take turns as prefixes do.
        let mut flow = Flow::new(None, self.peer, b"");
        flow.prefix = flow.address.as_deref().unwrap_or_default().to_owned().into();
        let window = admission.receive_windows().stream_bytes as usize;
        let sent_max = received.min(UNADMITTED_BYTES) + window;
        let place =
            admission.waiting_uploads.try_acquire_many(self.memory_bytes.min(sent_max) as u32);
        // What `--max-request-bytes` allows is never too large: it takes the whole pool.
        let capacity = admission.state.lock().policy.usage(Pool::Upload).capacity;
        let claim = Claim::memory(Pool::Upload, capacity.min(self.memory_bytes as u64));
        let claim = if place.is_ok() { Ok(claim) } else { Err(AdmissionError::Busy) };
        let (ticket, (sender, reset)) =
            (admission.reserve(&flow, claim).await?, oneshot::channel());
        admission.update(|state, now| {
            state.policy.begin_transfer(ticket.id, None, now);
            state.listeners.insert(ticket.id, Listener::Transfer(flow, sender));
        });
        Ok((ticket, reset))
    }
}
