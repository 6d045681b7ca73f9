//! gRPC's messages in HTTP bodies: JSON values on their way in, answers on their way out.

use super::edition::Edition;
use super::json::{Scanned, Scanner};
use super::schema::Message;
use crate::grpc::admission::{AdmissionError, CHUNK_BYTES, Upload};
use crate::grpc::middleware::bodies::ResponseBody;
use crate::grpc::status;
use axum::body::{Body, BodyDataStream};
use bytes::{Buf, BufMut, Bytes, BytesMut};
use futures_util::{StreamExt, stream};
use http::HeaderMap;
use http_body_util::BodyExt;
use rusd_pb::wire::{PREFIX_BYTES, prefix, read_prefix};
use rusd_transport::reset::ResetSignal;
use tonic::{Code, Status};

/// Why there is no next request.
pub enum Unread {
    /// What came is no message; for the client to read.
    Unfit(String),
    /// It is larger than `max` bytes.
    TooLarge {
        max: usize,
    },
    /// The connection failed.
    Gone,
    NotAdmitted(AdmissionError),
}

impl From<Unread> for Status {
    fn from(unread: Unread) -> Status {
        match unread {
            Unread::Unfit(text) => Status::invalid_argument(text),
            Unread::TooLarge { max } => status::too_large(max + 1, max),
            Unread::NotAdmitted(error) => error.into(),
            Unread::Gone => Status::invalid_argument("unexpected EOF"),
        }
    }
}

/// The JSON values of an HTTP body, one after the other, as gRPC frames.
pub struct Requests {
    body: BodyDataStream,
    schema: &'static Message,
    edition: Edition,
    /// What has come and is not read yet.
    text: BytesMut,
    scanner: Scanner,
    ended: bool,
    /// Bytes that one value may have.
    bytes_max: usize,
}

impl Requests {
    pub fn new(
        body: Body,
        schema: &'static Message,
        edition: Edition,
        bytes_max: usize,
    ) -> Requests {
        Requests {
            body: body.into_data_stream(),
            schema,
            edition,
            text: BytesMut::new(),
            scanner: Scanner::default(),
            ended: false,
            bytes_max,
        }
    }

    /// The next one; `None` if the body ends before it.
    pub async fn next(&mut self) -> Result<Option<Bytes>, Unread> {
        self.next_of(None).await
    }

    async fn next_chunk(
        &mut self,
        received: usize,
        upload: Option<&mut Upload<'_>>,
    ) -> Result<Option<Result<Bytes, axum::Error>>, Unread> {
        let Some(upload) = upload else { return Ok(self.body.next().await) };
        upload.read(received, self.body.next()).await.map_err(Unread::NotAdmitted)
    }

    async fn next_of(
        &mut self,
        mut upload: Option<&mut Upload<'_>>,
    ) -> Result<Option<Bytes>, Unread> {
        loop {
            match self.scanner.scan(&self.text, self.ended).map_err(Unread::Unfit)? {
                Scanned::Value { end } => {
                    let frame = self.frame();
                    self.text.advance(end);
                    self.scanner = Scanner::default();
                    return frame.map(Some).map_err(Unread::Unfit);
                }
                Scanned::Nothing if self.ended => return Ok(None),
                Scanned::Part if self.ended => {
                    return Err(Unread::Unfit("unexpected EOF".to_owned()));
                }
                _ if self.text.len() > self.bytes_max => {
                    return Err(Unread::TooLarge { max: self.bytes_max });
                }
                _ => match self.next_chunk(self.text.len(), upload.as_deref_mut()).await? {
                    Some(Ok(piece)) => self.take(piece),
                    Some(Err(_)) => return Err(Unread::Gone),
                    None => self.ended = true,
                },
            }
        }
    }

    /// The message of a call that takes one, or none. What follows it counts for nothing, but is
    /// waited for as in etcd: a client that still sends could miss the answer. Since 3.6 nothing is
    /// waited for behind what cannot be read.
    pub async fn only(mut self, upload: &mut Upload<'_>) -> Result<Option<Bytes>, Unread> {
        let message = self.next_of(Some(upload)).await;
        let is_rejected = matches!(message, Err(Unread::NotAdmitted(_)));
        if is_rejected || message.is_err() && self.edition.ends_at_unfit() {
            return message;
        }
        let mut passed_over = 0;
        while !self.ended && passed_over <= self.bytes_max {
            match self.next_chunk(0, Some(upload)).await? {
                Some(Ok(piece)) => passed_over += piece.len(),
                _ => self.ended = true,
            }
        }
        message
    }

    /// The value that was found, as a gRPC frame.
    fn frame(&self) -> Result<Bytes, String> {
        let mut frame = Vec::with_capacity(PREFIX_BYTES + self.text.len());
        frame.put_bytes(0, PREFIX_BYTES);
        self.edition.read(self.schema, self.scanner.tape(&self.text), &mut frame)?;
        let prefix = prefix(frame.len() - PREFIX_BYTES);
        frame[..PREFIX_BYTES].copy_from_slice(&prefix);
        Ok(frame.into())
    }

    fn take(&mut self, piece: Bytes) {
        if self.text.is_empty() {
            // Mostly all of it: nothing is copied.
            self.text = piece.into();
        } else {
            self.text.extend_from_slice(&piece);
        }
    }

    /// All that follow `first`, for a call that takes many. What cannot be read ends them.
    pub fn streamed(self, first: Option<Bytes>) -> Body {
        let more = stream::unfold(self, async |mut requests| {
            let next = requests.next().await.ok().flatten()?;
            Some((next, requests))
        });
        let all = stream::iter(first).chain(more);
        Body::from_stream(all.map(Ok::<_, std::convert::Infallible>))
    }
}

/// A message without fields.
pub const EMPTY: Bytes = Bytes::from_static(&[0; PREFIX_BYTES]);

pub struct Answers {
    /// With what the call has ended at once.
    failed: Option<Status>,
    sent: ResponseBody,
    /// What has come and is not a whole message yet.
    rest: BytesMut,
    /// What follows that in a large frame. Other streams may share it, so it is copied in chunks.
    unread: Bytes,
    /// Completes when admission control resets the response.
    pub reset: ResetSignal,
}

impl Answers {
    pub fn new(response: http::Response<ResponseBody>) -> Answers {
        let (head, sent) = response.into_parts();
        let (failed, reset) = (ended(&head.headers).err(), ResetSignal::of(&head.extensions));
        Answers { failed, sent, rest: BytesMut::new(), unread: Bytes::new(), reset }
    }

    /// The next one as protobuf; `None` when the call has succeeded.
    pub async fn next(&mut self) -> Result<Option<Bytes>, Status> {
        loop {
            if let Some(message) = split(&mut self.rest) {
                return Ok(Some(message));
            }
            if !self.receive().await? {
                return Ok(None);
            }
        }
    }

    /// Waits for the length of the next message. If that is above `bytes`, returns it, and the
    /// message is to be taken by [`Answers::next_chunk`].
    pub async fn begin_if_above(&mut self, bytes: usize) -> Result<Option<usize>, Status> {
        while self.rest.len() < PREFIX_BYTES && self.receive().await? {}
        let length = read_prefix(&self.rest).map(|(_compressed, length)| length);
        Ok(length.filter(|length| *length > bytes).inspect(|_| self.rest.advance(PREFIX_BYTES)))
    }

    /// Up to `bytes_max` of the bytes that come next, whatever message they belong to; `None` when
    /// the call has succeeded.
    pub async fn next_chunk(&mut self, bytes_max: usize) -> Result<Option<Bytes>, Status> {
        while self.rest.is_empty() && self.receive().await? {}
        let chunk = self.rest.split_to(self.rest.len().min(bytes_max)).freeze();
        Ok(Some(chunk).filter(|chunk| !chunk.is_empty()))
    }

    /// Takes up to a chunk of the response; false at its end.
    async fn receive(&mut self) -> Result<bool, Status> {
        if let Some(status) = self.failed.take() {
            return Err(status);
        }
        if self.rest.is_empty() {
            // An idle stream keeps no buffer.
            self.rest = BytesMut::new();
        }
        if self.unread.is_empty() {
            let Some(frame) = self.sent.frame().await else { return Ok(false) };
            match frame?.into_data() {
                Ok(data) => self.unread = data,
                Err(frame) => frame.trailers_ref().map_or(Ok(()), ended)?,
            }
        }
        let chunk = self.unread.split_to(self.unread.len().min(CHUNK_BYTES as usize));
        match self.rest.is_empty() {
            // Messages mostly come whole, and are then not copied.
            true => self.rest = chunk.into(),
            false => self.rest.extend_from_slice(&chunk),
        }
        Ok(true)
    }
}

/// The error that headers or trailers end a call with.
fn ended(headers: &HeaderMap) -> Result<(), Status> {
    match Status::from_header_map(headers) {
        Some(status) if status.code() != Code::Ok => Err(status),
        _ => Ok(()),
    }
}

fn split(rest: &mut BytesMut) -> Option<Bytes> {
    let (_compressed, length) = read_prefix(rest)?;
    if rest.len() < PREFIX_BYTES + length {
        return None;
    }
    rest.advance(PREFIX_BYTES);
    Some(rest.split_to(length).freeze())
}
