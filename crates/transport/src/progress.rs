//! Observes whether a client is taking its response.

use bytes::{Buf as _, Bytes};
use http_body::{Body, Frame, SizeHint};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

/// A body that reports when it starts and stops waiting for its client. The server polls a body
/// only once the socket, or the HTTP/2 window, has taken the frames before. So the time from a
/// frame to the next poll is spent waiting for the client.
pub struct ProgressBody<B> {
    body: B,
    frame_bytes_max: usize,
    /// The unsent part of a larger frame.
    rest: Bytes,
    report: Box<dyn Fn(bool) + Send>,
}

impl<B> ProgressBody<B> {
    /// `report` gets true when a wait for the client begins and false when it ends, at least once
    /// in `frame_bytes_max`. It is dropped with the body.
    pub fn new(body: B, frame_bytes_max: usize, report: impl Fn(bool) + Send + 'static) -> Self {
        ProgressBody { body, frame_bytes_max, rest: Bytes::new(), report: Box::new(report) }
    }
}

impl<B: Body<Data = Bytes> + Unpin> Body for ProgressBody<B> {
    type Data = Bytes;
    type Error = B::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, B::Error>>> {
        (self.report)(false);
        if self.rest.is_empty() {
            let frame = ready!(Pin::new(&mut self.body).poll_frame(cx));
            let data = frame.as_ref().and_then(|frame| frame.as_ref().ok()?.data_ref());
            let Some(large) = data.filter(|data| data.len() > self.frame_bytes_max) else {
                (self.report)(true);
                return Poll::Ready(frame);
            };
            self.rest = large.clone();
        }
        // A copy: a slice in the server's buffers would keep the whole frame in memory.
        let chunk = Bytes::copy_from_slice(&self.rest[..self.rest.len().min(self.frame_bytes_max)]);
        self.rest.advance(chunk.len());
        (self.report)(true);
        Poll::Ready(Some(Ok(Frame::data(chunk))))
    }

    fn is_end_stream(&self) -> bool {
        self.rest.is_empty() && self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        let exact = self.body.size_hint().exact().map(|bytes| bytes + self.rest.len() as u64);
        exact.map_or_else(SizeHint::new, SizeHint::with_exact)
    }
}
