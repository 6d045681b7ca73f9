//! Sends the responses of a watch stream without copying large events. WatchHub encodes an event
//! once for all its watchers; tonic would copy it into a buffer of each stream, and keep that.

use crate::grpc::wire;
use bytes::{Bytes, BytesMut};
use futures_util::{Stream, StreamExt as _};
use http::HeaderMap;
use http_body::{Body, Frame};
use prost::Message as _;
use prost::encoding::{WireType, encode_key, encode_varint};
use rusd_pb::etcdserverpb::WatchResponse;
use std::collections::VecDeque;
use std::pin::Pin;
use std::task::{Context, Poll};
use tonic::Status;

/// The number of `WatchResponse.events`, its last field.
const EVENTS_FIELD: u32 = 11;
/// Responses that are ready together share a frame, up to this many bytes.
const FRAME_BYTES: usize = 32 * 1024;
/// An event of this many bytes is sent from where it is. Smaller ones are cheaper to copy.
const SHARED_EVENT_BYTES: usize = 16 * 1024;
/// The largest message that may be sent (etcd v3.5.17 `v3rpc/grpc.go` maxSendBytes).
const MESSAGE_BYTES_MAX: usize = i32::MAX as usize;

/// The uncompressed body of a Watch call.
pub struct WatchBody<S> {
    /// `None` after its end.
    responses: Option<S>,
    /// The events of the response that is being sent.
    events: VecDeque<Bytes>,
    /// An event whose tag and length have been sent.
    shared_event: Option<Bytes>,
    /// Follows the last response.
    status: Option<Status>,
}

impl<S: Stream<Item = Result<WatchResponse, Status>> + Unpin> WatchBody<S> {
    pub fn new(responses: S) -> Self {
        let (responses, events) = (Some(responses), VecDeque::new());
        WatchBody { responses, events, shared_event: None, status: None }
    }

    /// Encodes what is ready, up to a frame or the next shared event. The buffer is not kept, so an
    /// idle stream has none.
    fn fill(&mut self, cx: &mut Context<'_>) -> BytesMut {
        let mut frame = BytesMut::new();
        while frame.len() < FRAME_BYTES && self.shared_event.is_none() {
            if let Some(event) = self.events.pop_front() {
                encode_key(EVENTS_FIELD, WireType::LengthDelimited, &mut frame);
                encode_varint(event.len() as u64, &mut frame);
                match event.len() >= SHARED_EVENT_BYTES {
                    true => self.shared_event = Some(event),
                    false => frame.extend_from_slice(&event),
                }
                continue;
            }
            self.events = VecDeque::new();
            let Some(Poll::Ready(next)) = self.responses.as_mut().map(|it| it.poll_next_unpin(cx))
            else {
                break;
            };
            let begun =
                next.unwrap_or(Err(Status::ok(""))).and_then(|it| self.begin(it, &mut frame));
            if let Err(status) = begun {
                (self.responses, self.status) = (None, Some(status));
            }
        }
        frame
    }

    /// Encodes a response up to its events.
    fn begin(&mut self, mut response: WatchResponse, frame: &mut BytesMut) -> Result<(), Status> {
        let bytes = response.encoded_len();
        if bytes > MESSAGE_BYTES_MAX {
            return Err(crate::grpc::status::too_large_to_send(
                bytes as u64,
                MESSAGE_BYTES_MAX as u64,
            ));
        }
        let shared = response.events.iter().map(Bytes::len).filter(|it| *it >= SHARED_EVENT_BYTES);
        let prefix = wire::prefix(bytes);
        frame.reserve(prefix.len() + (bytes - shared.sum::<usize>()).min(FRAME_BYTES));
        self.events = std::mem::take(&mut response.events).into();
        frame.extend_from_slice(&prefix);
        response.encode(frame).map_err(|error| Status::internal(error.to_string()))
    }
}

impl<S: Stream<Item = Result<WatchResponse, Status>> + Unpin> Body for WatchBody<S> {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let data = self.shared_event.take().unwrap_or_else(|| self.fill(cx).freeze());
        if !data.is_empty() {
            return Poll::Ready(Some(Ok(Frame::data(data))));
        }
        if self.responses.is_some() {
            return Poll::Pending;
        }
        Poll::Ready(self.status.take().map(|status| {
            let mut trailers = HeaderMap::new();
            status.add_header(&mut trailers).map(|()| Frame::trailers(trailers))
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use http_body_util::BodyExt as _;

    #[tokio::test]
    async fn responses_are_encoded_as_by_prost_and_large_events_are_not_copied() {
        let sizes = [vec![], vec![10, SHARED_EVENT_BYTES, 0, 2 << 20], vec![5000; 30], vec![1]];
        let responses = sizes.map(|sizes| WatchResponse {
            watch_id: 7,
            fragment: true,
            events: sizes.into_iter().map(|size| vec![size as u8; size].into()).collect(),
            ..WatchResponse::default()
        });
        let items = responses.clone().map(Ok).into_iter().chain([Err(Status::unavailable("end"))]);
        let (mut body, mut frames) =
            (WatchBody::new(futures_util::stream::iter(items)), Vec::new());
        let trailers = loop {
            match body.frame().await.unwrap().unwrap().into_data() {
                Ok(data) => frames.push(data),
                Err(frame) => break frame.into_trailers().unwrap(),
            }
        };
        let message = |it: &WatchResponse| {
            [&wire::prefix(it.encoded_len())[..], &it.encode_to_vec()].concat()
        };
        assert!(frames.concat() == responses.iter().flat_map(message).collect::<Vec<u8>>());
        assert!(frames.iter().any(|frame| frame.as_ptr() == responses[1].events[3].as_ptr()));
        assert_eq!(Status::from_header_map(&trailers).unwrap().message(), "end");
        assert!(body.frame().await.is_none());
    }
}
