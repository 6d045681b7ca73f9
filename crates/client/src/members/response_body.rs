//! What a member answers, as it comes. A connection that is lost on the way ends it as gRPC does,
//! with a status.

use bytes::Bytes;
use http::HeaderMap;
use http_body::{Body, Frame, SizeHint};
use hyper::body::Incoming;
use std::error::Error as _;
use std::pin::Pin;
use std::task::{Context, Poll};
use tonic::Status;

pub struct Answer {
    /// What was read of it already.
    first: Option<Bytes>,
    /// `None` when it has ended before its time.
    rest: Option<Incoming>,
}

/// The status of a call whose connection is lost (grpc-go v1.59.0 `internal/transport`).
pub(super) fn lost(error: &hyper::Error) -> Status {
    let why = error.source().map_or_else(|| error.to_string(), ToString::to_string);
    Status::unavailable(format!("error reading from server: {why}"))
}

impl Answer {
    pub(super) fn new(body: Incoming) -> Answer {
        Answer { first: None, rest: Some(body) }
    }

    /// Puts back what was read.
    pub fn put_back(&mut self, first: Bytes) {
        self.first = Some(first);
    }
}

impl Body for Answer {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        if let Some(first) = self.first.take() {
            return Poll::Ready(Some(Ok(Frame::data(first))));
        }
        let Some(rest) = &mut self.rest else { return Poll::Ready(None) };
        match Pin::new(rest).poll_frame(cx) {
            Poll::Ready(Some(Err(error))) => {
                self.rest = None;
                let mut trailers = HeaderMap::new();
                let added = lost(&error).add_header(&mut trailers);
                Poll::Ready(Some(added.map(|()| Frame::trailers(trailers))))
            }
            Poll::Ready(Some(Ok(frame))) => Poll::Ready(Some(Ok(frame))),
            Poll::Ready(None) => Poll::Ready(None),
            Poll::Pending => Poll::Pending,
        }
    }

    fn is_end_stream(&self) -> bool {
        self.first.is_none() && self.rest.as_ref().is_none_or(Incoming::is_end_stream)
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::default()
    }
}
