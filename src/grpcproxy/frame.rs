//! Single messages in gRPC's frame: a byte for compression and the length stand before each.

use bytes::{Buf as _, Bytes, BytesMut};
use flate2::read::GzDecoder;
use http::header::CONTENT_TYPE;
use http::{HeaderMap, HeaderValue, Response};
use http_body_util::{BodyExt as _, Full};
use prost::Message;
use rusd_client::members::Answer;
use rusd_pb::wire::{PREFIX_BYTES, prefix, read_prefix};
use std::io::Read as _;
use tonic::body::Body;
use tonic::{Code, Status};

/// The first message of `framed`, uncompressed, of at most `bytes_max`.
pub(super) fn message(mut framed: Bytes, bytes_max: usize) -> Result<Bytes, Status> {
    let Some((format, length)) = read_prefix(&framed) else {
        return Err(Status::internal("a message is missing"));
    };
    framed.advance(PREFIX_BYTES);
    if framed.len() < length {
        return Err(Status::internal("a message has been cut off"));
    }
    framed.truncate(length);
    if format == 0 {
        return Ok(framed);
    }
    let mut plain = Vec::new();
    let limit = u64::try_from(bytes_max).unwrap_or(u64::MAX).saturating_add(1);
    let read = GzDecoder::new(&framed[..]).take(limit).read_to_end(&mut plain);
    read.map_err(|error| Status::internal(format!("grpc: failed to decompress: {error}")))?;
    if plain.len() > bytes_max {
        return Err(crate::grpc::status::too_large(plain.len(), bytes_max));
    }
    Ok(plain.into())
}

pub(super) fn framed(message: &[u8]) -> Bytes {
    let mut framed = BytesMut::with_capacity(PREFIX_BYTES + message.len());
    framed.extend_from_slice(&prefix(message.len()));
    framed.extend_from_slice(message);
    framed.freeze()
}

pub(super) fn answer(message: &impl Message) -> Response<Body> {
    answer_framed(framed(&message.encode_to_vec()))
}

pub(super) fn answer_framed(framed: Bytes) -> Response<Body> {
    let mut trailers = HeaderMap::new();
    trailers.insert("grpc-status", HeaderValue::from_static("0"));
    let body = Full::new(framed).with_trailers(std::future::ready(Some(Ok(trailers))));
    let mut response = Response::new(Body::new(body));
    let kind = HeaderValue::from_static("application/grpc");
    response.headers_mut().insert(CONTENT_TYPE, kind);
    response
}

/// What a member has answered.
pub(super) enum Read {
    Message(Bytes),
    /// A message of so many bytes, which is more than was to be read.
    Long(Response<Answer>, usize),
    Error(Response<Answer>),
}

/// Reads an answer if it is a message of at most `bytes_max`.
pub(super) async fn read(mut response: Response<Answer>, bytes_max: usize) -> Result<Read, Status> {
    let mut read = BytesMut::new();
    while let Some(frame) = response.body_mut().frame().await {
        match frame?.into_data() {
            Ok(data) => read.extend_from_slice(&data),
            Err(frame) => {
                // The status stands behind the message.
                let trailers = frame.into_trailers().unwrap_or_default();
                match Status::from_header_map(&trailers) {
                    Some(status) if status.code() != Code::Ok => return Err(status),
                    _ => break,
                }
            }
        }
        let length = read_prefix(&read).map(|(_, length)| length);
        if let Some(length) = length.filter(|length| *length > bytes_max) {
            response.body_mut().put_back(read.freeze());
            return Ok(Read::Long(response, length));
        }
    }
    Ok(if read.is_empty() { Read::Error(response) } else { Read::Message(read.freeze()) })
}
