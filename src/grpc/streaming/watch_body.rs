//! Sends the responses of a watch stream without copying large events. WatchHub encodes an event
//! once for all its watchers; tonic would copy it into a buffer of each stream, and keep that. A
//! compressed response is each stream's own, but is freed once it is sent.

use super::large_response::{TakesDeferredBody, set_body};
use crate::grpc::{status, wire};
use bytes::{BufMut, Bytes, BytesMut};
use flate2::{Compression, write::GzEncoder};
use futures_util::{Stream, StreamExt as _, stream};
use http::HeaderMap;
use http_body::{Body, Frame};
use prost::Message as _;
use prost::encoding::{WireType, encode_key, encode_varint};
use rusd_pb::etcdserverpb::WatchResponse;
use std::collections::VecDeque;
use std::io::Write as _;
use std::pin::Pin;
use std::task::{Context, Poll};
use tonic::{Request, Response, Status};

/// The number of `WatchResponse.events`, its last field.
const EVENTS_FIELD: u32 = 11;
/// Responses that are ready together share a frame, up to this many bytes.
const FRAME_BYTES: usize = 32 * 1024;
/// An event of this many bytes is sent from where it is. Smaller ones are cheaper to copy.
const SHARED_EVENT_BYTES: usize = 16 * 1024;

/// The responses of a Watch call, as its service returns them.
type Responses = Pin<Box<dyn Stream<Item = Result<WatchResponse, Status>> + Send>>;

/// Returns a function that makes the response to `request`. It is sent by a [`WatchBody`], if the
/// caller takes one.
pub fn responder<T>(
    request: &Request<T>,
) -> impl FnOnce(Responses) -> Response<Responses> + use<T> {
    let takes_body = request.extensions().get::<TakesDeferredBody>().is_some();
    let gzip = wire::compresses(request.metadata());
    move |responses| {
        if !takes_body {
            return Response::new(responses);
        }
        let mut response = Response::new(Box::pin(stream::empty()) as Responses);
        set_body(&mut response, tonic::body::Body::new(WatchBody::new(responses, gzip)));
        response
    }
}

/// The body of a Watch call.
struct WatchBody<S> {
    /// `None` after its end.
    responses: Option<S>,
    gzip: bool,
    /// The events of the response that is being sent.
    events: VecDeque<Bytes>,
    /// An event, or a compressed response, whose length has been sent.
    shared_event: Option<Bytes>,
    /// Follows the last response.
    status: Option<Status>,
}

impl<S: Stream<Item = Result<WatchResponse, Status>> + Unpin> WatchBody<S> {
    fn new(responses: S, gzip: bool) -> Self {
        let (responses, events) = (Some(responses), VecDeque::new());
        WatchBody { responses, gzip, events, shared_event: None, status: None }
    }

    /// Encodes what is ready, up to a frame or the next shared event. The buffer is not kept, so an
    /// idle stream has none.
    fn fill(&mut self, cx: &mut Context<'_>) -> BytesMut {
        let mut frame = BytesMut::new();
        while frame.len() < FRAME_BYTES && self.shared_event.is_none() {
            if let Some(event) = self.events.pop_front() {
                begin_event(&event, &mut frame);
                self.append(event, &mut frame);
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

    fn append(&mut self, data: Bytes, frame: &mut BytesMut) {
        match data.len() >= SHARED_EVENT_BYTES {
            true => self.shared_event = Some(data),
            false => frame.extend_from_slice(&data),
        }
    }

    /// Encodes a response up to its events.
    fn begin(&mut self, mut response: WatchResponse, frame: &mut BytesMut) -> Result<(), Status> {
        let bytes = response.encoded_len();
        if bytes as u64 > wire::SENT_BYTES_MAX {
            return Err(status::too_large_to_send(bytes as u64, wire::SENT_BYTES_MAX));
        }
        if self.gzip {
            let compressed =
                compress(response).map_err(|error| Status::internal(error.to_string()))?;
            let mut prefix = wire::prefix(compressed.len());
            prefix[0] = 1;
            frame.extend_from_slice(&prefix);
            self.append(compressed.into(), frame);
            return Ok(());
        }
        let shared = response.events.iter().map(Bytes::len).filter(|it| *it >= SHARED_EVENT_BYTES);
        let prefix = wire::prefix(bytes);
        frame.reserve(prefix.len() + (bytes - shared.sum::<usize>()).min(FRAME_BYTES));
        self.events = std::mem::take(&mut response.events).into();
        frame.extend_from_slice(&prefix);
        response.encode(frame).map_err(|error| Status::internal(error.to_string()))
    }
}

/// Encodes the tag and the length of an event.
fn begin_event(event: &Bytes, into: &mut impl BufMut) {
    encode_key(EVENTS_FIELD, WireType::LengthDelimited, into);
    encode_varint(event.len() as u64, into);
}

fn compress(mut response: WatchResponse) -> std::io::Result<Vec<u8>> {
    let events = std::mem::take(&mut response.events);
    let mut encoder = GzEncoder::new(Vec::new(), Compression::default());
    let mut head = response.encode_to_vec();
    for event in events {
        begin_event(&event, &mut head);
        encoder.write_all(&head)?;
        encoder.write_all(&event)?;
        head.clear();
    }
    encoder.write_all(&head)?;
    encoder.finish()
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
        let (mut body, mut frames) = (WatchBody::new(stream::iter(items), false), Vec::new());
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

        let body = WatchBody::new(stream::iter(responses.clone().map(Ok)), true);
        let mut sent = body.collect().await.unwrap().to_bytes();
        for response in responses {
            let Some((1, length)) = wire::read_prefix(&sent) else { panic!("not compressed") };
            let (message, mut plain) = (sent.split_to(wire::PREFIX_BYTES + length), Vec::new());
            let mut decoder = flate2::read::GzDecoder::new(&message[wire::PREFIX_BYTES..]);
            std::io::copy(&mut decoder, &mut plain).unwrap();
            assert!(plain == response.encode_to_vec());
        }
    }
}
