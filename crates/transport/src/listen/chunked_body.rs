//! Large responses, in pieces. What the client can take is granted to one response after another,
//! to each as much as it has to say: a list of 5 MB would go ahead of an event as a whole.

use bytes::Bytes;
use http_body::{Body, Frame, SizeHint};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

/// Bytes that a response says at once: four frames.
pub(super) const PIECE_BYTES: usize = 64 * 1024;

/// A body that never says more than [`PIECE_BYTES`] at once.
pub(super) struct Pieces<B> {
    body: B,
    /// What it said and is still to be passed on.
    rest: Bytes,
}

impl<B> Pieces<B> {
    pub(super) fn new(body: B) -> Self {
        Self { body, rest: Bytes::new() }
    }
}

impl<B: Body<Data = Bytes> + Unpin> Body for Pieces<B> {
    type Data = Bytes;
    type Error = B::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, B::Error>>> {
        if self.rest.is_empty() {
            match ready!(Pin::new(&mut self.body).poll_frame(cx)).transpose()? {
                None => return Poll::Ready(None),
                Some(frame) => match frame.into_data() {
                    Ok(data) => self.rest = data,
                    Err(other) => return Poll::Ready(Some(Ok(other))),
                },
            }
        }
        let bytes = self.rest.len().min(PIECE_BYTES);
        Poll::Ready(Some(Ok(Frame::data(self.rest.split_to(bytes)))))
    }

    fn is_end_stream(&self) -> bool {
        self.rest.is_empty() && self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        let (of_body, rest) = (self.body.size_hint(), self.rest.len() as u64);
        let mut hint = SizeHint::new();
        hint.set_lower(of_body.lower() + rest);
        if let Some(upper) = of_body.upper() {
            hint.set_upper(upper + rest);
        }
        hint
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use http::{HeaderMap, HeaderValue};
    use http_body_util::{BodyExt as _, Full};

    #[tokio::test]
    async fn nothing_is_lost_in_pieces() {
        let all: Bytes = (0..3 * PIECE_BYTES + 5).map(|at| (at % 251) as u8).collect();
        let trailers = HeaderMap::from_iter([(http::header::ETAG, HeaderValue::from_static("x"))]);
        let end = trailers.clone();
        let body = Full::new(all.clone()).with_trailers(async { Some(Ok(end)) });
        let mut pieces = Pieces::new(Box::pin(body));
        assert_eq!(pieces.size_hint().exact(), Some(all.len() as u64));
        let mut said = Vec::new();
        let mut lengths = Vec::new();
        let last = loop {
            assert!(!pieces.is_end_stream());
            match pieces.frame().await.unwrap().unwrap().into_data() {
                Ok(data) => {
                    lengths.push(data.len());
                    said.extend_from_slice(&data);
                }
                Err(last) => break last,
            }
            assert_eq!(pieces.size_hint().exact(), Some((all.len() - said.len()) as u64));
        };
        assert_eq!(lengths, [PIECE_BYTES, PIECE_BYTES, PIECE_BYTES, 5]);
        assert_eq!((said, last.into_trailers().unwrap()), (all.to_vec(), trailers));
        assert!(pieces.frame().await.is_none());
    }
}
