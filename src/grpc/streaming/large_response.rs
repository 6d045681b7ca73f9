//! Sends a large unary response in chunks, each encoded when the client has taken those before it.
//! tonic would encode the whole message before it sends the first byte.
//!
//! The handler gives tonic an empty message, and attaches the real body as an extension of the
//! response. [`take_deferred_body`] swaps them.

use super::sections::{Sections, SplitEncode};
use crate::grpc::admission::{CHUNK_BYTES, Permit};
use crate::grpc::{status, wire};
use bytes::Bytes;
use flate2::{Compression, write::GzEncoder};
use futures_util::{StreamExt as _, TryFutureExt as _, stream};
use http::{HeaderMap, HeaderValue, Response};
use http_body::Frame;
use http_body_util::StreamBody;
use parking_lot::Mutex;
use rusd_base::fair_queue::FlowKey;
use rusd_base::large_buffer::Block;
use rusd_mvcc::Listing;
use rusd_pb::etcdserverpb::RangeResponse;
use rusd_transport::bulk_queue;
use std::io::{self, Write};
use std::sync::Arc;
use tonic::{Status, body::Body};

/// Bytes of a compressed message that are freed together.
const BLOCK_BYTES: usize = 1024 * 1024;

/// The real body of a response. The mutex is there because extensions must be `Clone` and `Sync`.
#[derive(Clone)]
struct DeferredBody(Arc<Mutex<Body>>);

/// Responds with a message that is in memory. A small one is left to tonic.
pub fn buffered<T: SplitEncode>(
    response: T,
    mut permit: Permit,
    gzip: bool,
) -> Result<tonic::Response<T>, tonic::Status> {
    let bytes = response.encoded_len() as u64;
    if bytes <= CHUNK_BYTES {
        return Ok(tonic::Response::new(response));
    }
    permit.executed(bytes);
    let mut sections = Sections::default();
    response.split_encode(&mut sections);
    defer(sections, bytes, permit, gzip)
}

/// Responds with `response` and the rows that `cursor` has yet to read.
pub fn streamed(
    response: RangeResponse,
    cursor: Listing,
    mut permit: Permit,
    gzip: bool,
) -> Result<tonic::Response<RangeResponse>, tonic::Status> {
    let bytes = prost::Message::encoded_len(&response) as u64 + cursor.bytes();
    // The range may have been small when it was admitted.
    permit.executed(2 * CHUNK_BYTES);
    defer(Sections::with_cursor(response, cursor, &permit), bytes, permit, gzip)
}

/// Has `body` sent in the place of what tonic makes of the response's message.
pub(crate) fn set_body<T>(response: &mut tonic::Response<T>, body: Body) {
    response.extensions_mut().insert(DeferredBody(Arc::new(Mutex::new(body))));
}

/// Marks a request whose response passes [`take_deferred_body`]. A program that calls a service
/// directly needs the messages themselves.
#[derive(Clone, Copy)]
pub(crate) struct TakesDeferredBody;

/// Gives a large response its real body; other responses stay as they are.
pub fn take_deferred_body(mut response: Response<Body>) -> Response<Body> {
    if let Some(DeferredBody(body)) = response.extensions_mut().remove() {
        *response.body_mut() = std::mem::take(&mut body.lock());
    }
    response
}

/// The response with a message of `bytes`, before compression.
fn defer<T: Default>(
    sections: Sections,
    bytes: u64,
    permit: Permit,
    gzip: bool,
) -> Result<tonic::Response<T>, tonic::Status> {
    if bytes > wire::SENT_BYTES_MAX {
        return Err(status::too_large_to_send(bytes, wire::SENT_BYTES_MAX));
    }
    let mut response = tonic::Response::new(T::default());
    response.extensions_mut().insert(permit.clone());
    let frames = async move {
        let (sections, bytes) = match gzip {
            true => compress(sections, &permit).await?,
            false => (sections, bytes as usize),
        };
        let mut prefix = wire::prefix(bytes);
        prefix[0] = gzip.into();
        let prefix = stream::iter([Ok(Frame::data(Bytes::copy_from_slice(&prefix)))]);
        let flow = permit.flow_key();
        Ok(prefix.chain(stream::try_unfold(Some(sections), move |rest| next_frame(rest, flow))))
    };
    let body = Body::new(StreamBody::new(frames.try_flatten_stream()));
    set_body(&mut response, body);
    Ok(response)
}

/// The next chunk or the trailers, with what is left after it.
async fn next_frame(
    sections: Option<Sections>,
    flow: FlowKey,
) -> Result<Option<(Frame<Bytes>, Option<Sections>)>, Status> {
    let Some(mut sections) = sections else { return Ok(None) };
    let Some(chunk) = sections.next_chunk().await? else {
        let ok = (Status::GRPC_STATUS, HeaderValue::from_static("0"));
        return Ok(Some((Frame::trailers(HeaderMap::from_iter([ok])), None)));
    };
    bulk_queue::wait_in_flow(flow).await;
    Ok(Some((Frame::data(chunk), Some(sections))))
}

/// Compresses a whole message. Its length precedes it, so nothing can be sent earlier.
async fn compress(mut sections: Sections, permit: &Permit) -> Result<(Sections, usize), Status> {
    let mut encoder = GzEncoder::new(BlockWriter::default(), Compression::default());
    while let Some(chunk) = sections.next_chunk().await? {
        let bytes = chunk.len() as u64;
        let written = permit.run(bytes, move || encoder.write_all(&chunk).map(|()| encoder));
        encoder = written.await?.map_err(|error| status::unreadable(&error))?;
    }
    let BlockWriter { mut full, last } =
        encoder.finish().map_err(|error| status::unreadable(&error))?;
    full.extend(last.map(Block::finish));
    let bytes = full.iter().map(Bytes::len).sum();
    Ok((Sections::encoded(full), bytes))
}

/// Collects the compressor's output in blocks of [`BLOCK_BYTES`].
#[derive(Default)]
struct BlockWriter {
    full: Vec<Bytes>,
    last: Option<Block>,
}

impl Write for BlockWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let last = self.last.get_or_insert_with(|| Block::new(BLOCK_BYTES));
        let taken = last.fill(bytes);
        if last.left() == 0 {
            self.full.extend(self.last.take().map(Block::finish));
        }
        Ok(taken)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
