//! Receives a large gRPC request under admission control, before tonic sees it. tonic allocates a
//! message's whole length as soon as it has read the prefix.

use crate::grpc::admission::{Admission, AdmissionError, UNADMITTED_BYTES, Upload};
use bytes::{Bytes, BytesMut};
use http_body::{Body, Frame};
use http_body_util::BodyExt as _;
use rusd_pb::wire::{PREFIX_BYTES, read_prefix};
use rusd_transport::app::PeerInfo;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

type Polled<B> = Option<Result<Frame<Bytes>, <B as Body>::Error>>;

/// A request body that first repeats what was read ahead of its handler.
pub struct ReadAheadBody<B: Body> {
    data: Bytes,
    /// The error, trailers or end that followed `data`.
    ending: Option<Box<Polled<B>>>,
    rest: B,
}

impl<B: Body<Data = Bytes> + Unpin> ReadAheadBody<B> {
    pub fn new(rest: B) -> Self {
        ReadAheadBody { data: Bytes::new(), ending: None, rest }
    }

    /// Reads the prefix of the first message, and the whole message unless it is small. The body
    /// must end with an error at a prefix above `message_bytes_max`.
    pub async fn admit<'a>(
        &mut self,
        admission: &'a Arc<Admission>,
        peer: Option<&'a PeerInfo>,
        message_bytes_max: usize,
    ) -> Result<Option<Upload<'a>>, AdmissionError> {
        while self.data.len() < PREFIX_BYTES {
            let Some(chunk) = self.next_chunk().await else { return Ok(None) };
            self.data =
                if self.data.is_empty() { chunk } else { [&self.data[..], &chunk].concat().into() };
        }
        let (format, length) = read_prefix(&self.data).expect("the prefix is whole");
        let is_compressed = format != 0;
        if length <= UNADMITTED_BYTES && !is_compressed {
            return Ok(None);
        }
        let memory_bytes = if is_compressed { message_bytes_max } else { length };
        let mut upload = Upload::new(admission, peer, length as u64, memory_bytes);
        Box::pin(self.read_message(&mut upload, PREFIX_BYTES + length, is_compressed)).await?;
        Ok(Some(upload))
    }

    async fn read_message(
        &mut self,
        upload: &mut Upload<'_>,
        end: usize,
        is_compressed: bool,
    ) -> Result<(), AdmissionError> {
        let mut data = BytesMut::from(&std::mem::take(&mut self.data)[..]);
        while data.len() < end {
            let Some(chunk) = upload.read(data.len(), self.next_chunk()).await? else { break };
            if upload.is_admitted() {
                data.reserve(end - data.len());
            }
            data.extend_from_slice(&chunk);
        }
        // gzip ends with the length of its input (RFC 1952, ISIZE).
        let trailer =
            data.get(PREFIX_BYTES..end).and_then(<[u8]>::last_chunk).filter(|_| is_compressed);
        let inflated = trailer.map_or(0, |trailer| u32::from_le_bytes(*trailer) as usize);
        self.data = data.freeze();
        upload.complete(inflated.max(self.data.len())).await
    }

    /// `None` if something other than data comes.
    async fn next_chunk(&mut self) -> Option<Bytes> {
        match self.rest.frame().await {
            Some(Ok(frame)) if frame.is_data() => frame.into_data().ok(),
            other => {
                self.ending = Some(Box::new(other));
                None
            }
        }
    }
}

impl<B: Body<Data = Bytes> + Unpin> Body for ReadAheadBody<B> {
    type Data = Bytes;
    type Error = B::Error;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Polled<B>> {
        if !self.data.is_empty() {
            return Poll::Ready(Some(Ok(Frame::data(std::mem::take(&mut self.data)))));
        }
        match self.ending.take() {
            Some(ending) => Poll::Ready(*ending),
            None => Pin::new(&mut self.rest).poll_frame(cx),
        }
    }
}
