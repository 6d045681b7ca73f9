//! Long answers: they leave in pieces, each made when the client has taken those before it. tonic
//! would have the whole message encoded before its first byte leaves.

use super::sections::{Apart, Section, Sections, some_rows};
use crate::grpc::admission::{CHUNK_BYTES, Permit};
use crate::grpc::{status, wire};
use bytes::Bytes;
use flate2::Compression;
use flate2::write::GzEncoder;
use futures_util::stream;
use http::{HeaderMap, HeaderValue, Response};
use http_body::Frame;
use http_body_util::StreamBody;
use parking_lot::Mutex;
use rusd_base::large_buffer::Block;
use rusd_mvcc::Listing;
use rusd_pb::etcdserverpb::RangeResponse;
use rusd_transport::bulk_queue;
use std::io::{self, Write};
use std::pin::Pin;
use std::sync::Arc;
use std::vec;
use tonic::Status;
use tonic::body::Body;

/// Bytes of rows that are read at a time. One such piece is ready while another is sent.
const PIECE_BYTES: usize = CHUNK_BYTES as usize;
/// Bytes of a compressed message that are let go together.
const BLOCK_BYTES: usize = 1024 * 1024;
/// Bytes that a message may have (etcd v3.5.17 `v3rpc/grpc.go` maxSendBytes).
const MESSAGE_BYTES_MAX: u64 = i32::MAX as u64;

/// A message on its way from the service to [`sent_in_pieces`], as an extension of the response.
#[derive(Clone)]
struct Handed(Arc<Mutex<Option<Message>>>);

struct Message {
    sections: Sections,
    bytes: u64,
    is_compressed: bool,
    permit: Permit,
}

/// The response to a range, `answer` with the rows of `listing`.
pub fn listed(
    answer: RangeResponse,
    listing: Box<Listing>,
    mut permit: Permit,
    is_compressed: bool,
) -> Result<tonic::Response<RangeResponse>, Status> {
    let bytes = prost::Message::encoded_len(&answer) as u64 + listing.bytes();
    // The list may have been small when it was admitted.
    permit.executed(2 * CHUNK_BYTES);
    let sections = Sections::listed(answer, permit.share(*listing, Listing::refresh));
    in_pieces(Message { sections, bytes, is_compressed, permit })
}

/// The response with an answer that may be long, and in memory.
pub fn whole<T: Apart>(
    answer: T,
    mut permit: Permit,
    is_compressed: bool,
) -> Result<tonic::Response<T>, Status> {
    let bytes = answer.encoded_len() as u64;
    if bytes <= CHUNK_BYTES {
        return Ok(tonic::Response::new(answer));
    }
    permit.executed(bytes);
    let mut sections = Sections::default();
    answer.apart(&mut sections);
    in_pieces(Message { sections, bytes, is_compressed, permit })
}

fn in_pieces<T: Default>(message: Message) -> Result<tonic::Response<T>, Status> {
    if message.bytes > MESSAGE_BYTES_MAX {
        return Err(status::too_large_to_send(message.bytes, MESSAGE_BYTES_MAX));
    }
    let mut response = tonic::Response::new(T::default());
    response.extensions_mut().insert(message.permit.clone());
    response.extensions_mut().insert(Handed(Arc::new(Mutex::new(Some(message)))));
    Ok(response)
}

/// Puts a long message into the body that lacks it; other responses stay as they are.
pub fn sent_in_pieces(mut response: Response<Body>) -> Response<Body> {
    let handed = response.extensions_mut().remove::<Handed>();
    match handed.and_then(|handed| handed.0.lock().take()) {
        Some(message) => response.map(|_| body(message)),
        None => response,
    }
}

fn body(message: Message) -> Body {
    let Message { sections, bytes, is_compressed, permit } = message;
    let pieces = Pieces { sections, reading: None, permit };
    let begin = if is_compressed {
        Step::Compress(pieces)
    } else {
        Step::Begin(wire::prefix(bytes as usize), Next::Made(pieces))
    };
    let frames = stream::try_unfold(begin, |mut step| async move {
        loop {
            let (data, next) = match step {
                Step::Compress(pieces) => {
                    let (bytes, pieces) = compressed(pieces).await?;
                    let mut prefix = wire::prefix(bytes);
                    prefix[0] = 1;
                    step = Step::Begin(prefix, Next::Compressed(pieces.into_iter()));
                    continue;
                }
                Step::Begin(prefix, next) => (Bytes::copy_from_slice(&prefix), Step::Next(next)),
                Step::Next(mut next) => match next.piece().await? {
                    Some(piece) => {
                        bulk_queue::wait().await;
                        (piece, Step::Next(next))
                    }
                    None => {
                        let ok = (Status::GRPC_STATUS, HeaderValue::from_static("0"));
                        let trailers = HeaderMap::from_iter([ok]);
                        return Ok(Some((Frame::trailers(trailers), Step::End)));
                    }
                },
                Step::End => return Ok(None),
            };
            return Ok::<_, Status>(Some((Frame::data(data), next)));
        }
    });
    Body::new(StreamBody::new(frames))
}

enum Step {
    Compress(Pieces),
    /// What stands before the message comes first.
    Begin([u8; wire::PREFIX_BYTES], Next),
    Next(Next),
    End,
}

enum Next {
    Made(Pieces),
    Compressed(vec::IntoIter<Bytes>),
}

impl Next {
    async fn piece(&mut self) -> Result<Option<Bytes>, Status> {
        match self {
            Next::Made(pieces) => pieces.next().await,
            Next::Compressed(pieces) => Ok(pieces.next()),
        }
    }
}

/// A message in pieces.
struct Pieces {
    sections: Sections,
    /// Of the section that comes next.
    reading: Option<Reading>,
    permit: Permit,
}

impl Pieces {
    async fn next(&mut self) -> Result<Option<Bytes>, Status> {
        loop {
            if let Some(reading) = &mut self.reading {
                match reading.next(&self.permit).await? {
                    Some(piece) => return Ok(Some(piece)),
                    None => self.reading = None,
                }
            }
            match self.sections.0.pop_front() {
                Some(Section::Encoded(encoded)) => return Ok(Some(encoded.freeze())),
                Some(Section::Rows(field, mut rows)) if rows.len() > 0 => {
                    let piece = some_rows(field, &mut rows, PIECE_BYTES);
                    self.sections.0.push_front(Section::Rows(field, rows));
                    return Ok(Some(piece));
                }
                Some(Section::Rows(..)) => {}
                Some(Section::Listed(listing)) => {
                    self.reading = Some(Reading::begin(listing, &self.permit))
                }
                None => return Ok(None),
            }
        }
    }
}

/// Reads rows where it may block, a piece ahead of the client.
struct Reading {
    listing: Arc<Mutex<Listing>>,
    /// What one piece costs: a row that is larger than a piece is read whole.
    piece_bytes: u64,
    /// `None` behind the last.
    next: Option<NextRows>,
}

/// The rows, and whether they are the last.
type NextRows = Pin<Box<dyn Future<Output = Result<(Bytes, bool), Status>> + Send>>;

impl Reading {
    fn begin(listing: Arc<Mutex<Listing>>, permit: &Permit) -> Self {
        let row_bytes = {
            let listing = listing.lock();
            listing.bytes() / listing.len().max(1) as u64
        };
        let mut reading = Self { listing, piece_bytes: row_bytes.max(CHUNK_BYTES), next: None };
        reading.next = Some(reading.read(permit));
        reading
    }

    async fn next(&mut self, permit: &Permit) -> Result<Option<Bytes>, Status> {
        let Some(next) = &mut self.next else { return Ok(None) };
        let (piece, is_last) = next.await?;
        self.next = (!is_last).then(|| self.read(permit));
        Ok(Some(piece))
    }

    fn read(&self, permit: &Permit) -> NextRows {
        let listing = self.listing.clone();
        let rows = permit.run(self.piece_bytes, move || {
            let mut listing = listing.lock();
            listing.read(PIECE_BYTES).map(|piece| (piece, listing.is_empty()))
        });
        Box::pin(async { rows.await?.map_err(|error| status::unreadable(&error)) })
    }
}

/// What has been written, in blocks.
#[derive(Default)]
struct Written {
    full: Vec<Bytes>,
    last: Option<Block>,
}

impl Written {
    fn finish(mut self) -> Vec<Bytes> {
        self.full.extend(self.last.take().map(Block::finish));
        self.full
    }
}

impl Write for Written {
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

/// A message as gzip has it, and its length: that stands before it, so that nothing can be sent
/// until all is there.
async fn compressed(mut pieces: Pieces) -> Result<(usize, Vec<Bytes>), Status> {
    let mut encoder = GzEncoder::new(Written::default(), Compression::default());
    while let Some(piece) = pieces.next().await? {
        let bytes = piece.len() as u64;
        let written = pieces.permit.run(bytes, move || encoder.write_all(&piece).map(|()| encoder));
        encoder = written.await?.map_err(|error| status::unreadable(&error))?;
    }
    let written = encoder.finish().map_err(|error| status::unreadable(&error))?.finish();
    Ok((written.iter().map(Bytes::len).sum(), written))
}
