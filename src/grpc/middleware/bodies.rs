//! The bodies of a call, seen message by message: counted, limited and ended early.

use super::observer::Call;
use crate::grpc::activity::current_call;
use crate::grpc::{status, wire};
use bytes::Bytes;
use http::HeaderMap;
use http_body::{Body as HttpBody, Frame, SizeHint};
use rusd_pb::wire::PREFIX_BYTES;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use tonic::body::Body;
use tonic::{Code, Status};

/// Finds where messages begin in a body that arrives in arbitrary chunks.
#[derive(Default)]
pub struct Framing {
    prefix: [u8; PREFIX_BYTES],
    filled: usize,
    left: usize,
}

impl Framing {
    /// Whether a message has begun and not ended.
    fn is_within(&self) -> bool {
        self.filled > 0 || self.left > 0
    }

    /// Takes the next chunk and calls `on_message` with the format and length of each message that
    /// begins.
    pub fn feed<E>(
        &mut self,
        mut chunk: &[u8],
        mut on_message: impl FnMut(u8, usize) -> Result<(), E>,
    ) -> Result<(), E> {
        while !chunk.is_empty() {
            if self.left > 0 {
                let taken = self.left.min(chunk.len());
                self.left -= taken;
                chunk = &chunk[taken..];
                continue;
            }
            let taken = (PREFIX_BYTES - self.filled).min(chunk.len());
            self.prefix[self.filled..self.filled + taken].copy_from_slice(&chunk[..taken]);
            self.filled += taken;
            chunk = &chunk[taken..];
            if let Some((format, length)) = wire::read_prefix(&self.prefix[..self.filled]) {
                (self.filled, self.left) = (0, length);
                on_message(format, length)?;
            }
        }
        Ok(())
    }
}

/// The body a client sends. A message over the limit ends it with grpc-go's error.
pub struct RequestBody<B> {
    body: B,
    framing: Framing,
    call: Arc<Call>,
    message_bytes_max: usize,
    may_compress: bool,
}

impl<B> RequestBody<B> {
    /// Wraps `body`.
    pub fn new(body: B, call: Arc<Call>, message_bytes_max: usize, may_compress: bool) -> Self {
        Self { body, framing: Framing::default(), call, message_bytes_max, may_compress }
    }
}

impl<B> HttpBody for RequestBody<B>
where
    B: HttpBody<Data = Bytes, Error: Into<tonic::codegen::StdError>> + Unpin,
{
    type Data = Bytes;
    type Error = tonic::codegen::StdError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Self::Error>>> {
        let this = &mut *self;
        let polled = Pin::new(&mut this.body).poll_frame(cx);
        let Poll::Ready(Some(Ok(frame))) = &polled else {
            return polled.map_err(Into::into);
        };
        if let Some(data) = frame.data_ref() {
            let max = this.message_bytes_max;
            let checked = this.framing.feed(data, |format, length| {
                if length > max {
                    return Err(status::too_large(length, max));
                }
                wire::check_format(format, this.may_compress)?;
                this.call.received(length);
                Ok(())
            });
            if let Err(status) = checked {
                return Poll::Ready(Some(Err(status.into())));
            }
        }
        polled.map_err(Into::into)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// Yields a status that ends a response before its service does.
pub type Interrupt = Pin<Box<dyn Future<Output = Status> + Send>>;

/// The body a service sends. The call counts as handled when its trailers pass.
pub struct ResponseBody {
    body: Body,
    framing: Framing,
    /// `None` once nothing of the call is left to count.
    call: Option<Arc<Call>>,
    interrupts: Vec<Interrupt>,
    ended: bool,
}

impl ResponseBody {
    /// Wraps `body`; the first of `interrupts` that is ready while the service has nothing to
    /// send, and has sent whole messages, ends it.
    pub fn new(body: Body, call: Arc<Call>, interrupts: Vec<Interrupt>) -> Self {
        Self { call: Some(call), interrupts, ..Self::uncounted(body) }
    }

    /// Wraps the body of a call that ended with its headers.
    pub fn uncounted(body: Body) -> Self {
        let (framing, interrupts) = (Framing::default(), Vec::new());
        Self { body, framing, call: None, interrupts, ended: false }
    }

    /// Ends the response with the status of the first interrupt that is ready.
    fn poll_interrupts(&mut self, cx: &mut Context<'_>) -> Poll<Result<Frame<Bytes>, Status>> {
        let mut polls = self.interrupts.iter_mut().map(|interrupt| interrupt.as_mut().poll(cx));
        let Some(Poll::Ready(status)) = polls.find(Poll::is_ready) else { return Poll::Pending };
        (self.ended, self.body) = (true, Body::default());
        self.interrupts.clear();
        if let Some(call) = self.call.take() {
            call.handled(status.code(), || status.clone());
        }
        let mut trailers = HeaderMap::new();
        let added = status.add_header(&mut trailers);
        wire::end_in(&mut trailers);
        Poll::Ready(added.map(|()| Frame::trailers(trailers)))
    }
}

impl HttpBody for ResponseBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let this = &mut *self;
        if this.ended {
            return Poll::Ready(None);
        }
        let mut poll = || Pin::new(&mut this.body).poll_frame(cx);
        let mut polled = match &this.call {
            // A stream's handler does its work here.
            Some(call) if call.is_stream() => current_call::sync_scope(call.clone(), poll),
            _ => poll(),
        };
        match &mut polled {
            Poll::Ready(Some(Ok(frame))) => {
                if let Some(trailers) = frame.trailers_mut() {
                    let code = wire::end_in(trailers).unwrap_or(Code::Unknown);
                    if let Some(call) = &this.call {
                        call.ended_in(trailers, code);
                    }
                } else if let (Some(data), Some(call)) = (frame.data_ref(), &this.call) {
                    let Ok(()) = this.framing.feed(data, |_, length| {
                        call.sent(length);
                        Ok::<(), std::convert::Infallible>(())
                    });
                }
                polled
            }
            Poll::Ready(_) => polled,
            // A message that has begun is sent to its end, as grpc-go's servers do: a client whose
            // time is up resets the stream itself, and takes any other end within a message for a
            // broken server. Interrupts are polled after it. Admission control resets the stream
            // of a large message soon after its deadline.
            Poll::Pending if this.framing.is_within() => Poll::Pending,
            Poll::Pending => this.poll_interrupts(cx).map(Some),
        }
    }

    fn is_end_stream(&self) -> bool {
        self.ended || self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        if self.interrupts.is_empty() { self.body.size_hint() } else { SizeHint::default() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn framing_in_any_chunks() {
        let body: Vec<u8> = [&[0, 0, 0, 0, 3, 1, 2, 3][..], &[0, 0, 0, 0, 0], &[1, 0, 0, 1, 0]]
            .concat()
            .into_iter()
            .chain([7; 256])
            .collect();
        for step in [1, 2, 3, 5, 7, body.len()] {
            let mut framing = Framing::default();
            let mut lengths = Vec::new();
            for chunk in body.chunks(step) {
                let fed: Result<(), ()> = framing.feed(chunk, |_, length| {
                    lengths.push(length);
                    Ok(())
                });
                assert_eq!(fed, Ok(()));
            }
            assert_eq!(lengths, [3, 0, 256], "chunks of {step}");
            assert_eq!((framing.filled, framing.left), (0, 0));
        }
    }
}
