//! The body of a request on its way from the connection to the page that reads it (Go net/http
//! transfer.go body, net/http/internal chunked.go).

use super::head::Extent;
use bytes::{Buf, Bytes, BytesMut};
use http_body::{Body, Frame, SizeHint};
use std::convert::Infallible;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncReadExt as _};
use tokio::sync::{Notify, mpsc, watch};

/// Bytes that are read at once at first, …
const READ_BYTES_MIN: usize = 4 * 1024;
/// … and when there is always more.
const READ_BYTES_MAX: usize = 64 * 1024;
const PIECES_WAITING: usize = 1;
/// Bytes of a line in a chunked body, and of what follows its last chunk.
const LINE_BYTES_MAX: usize = 4096;
/// What chunks may have beside 16 bytes each and twice their data, summed up.
const EXCESS_BYTES_MAX: u64 = 16 * 1024;
/// What a page has left unread is passed over up to here, so that the connection can go on (Go
/// net/http server.go maxPostHandlerReadBytes).
const UNREAD_BYTES_MAX: u64 = 256 * 1024;

/// What the client sends, in order.
pub(super) struct Input<R> {
    pub(super) socket: R,
    /// What has come and was not used yet.
    pub(super) bytes: BytesMut,
    /// Told when the client has nothing more to send, or is gone.
    ended: watch::Sender<bool>,
    /// Bytes to read at once.
    room: usize,
}

impl<R: AsyncRead + Unpin> Input<R> {
    pub(super) fn new(socket: R, bytes: BytesMut, ended: watch::Sender<bool>) -> Input<R> {
        Input { socket, bytes, ended, room: READ_BYTES_MIN }
    }

    /// Waits for more; whether there is any.
    pub(super) async fn more(&mut self) -> bool {
        if *self.ended.borrow() {
            return false;
        }
        if self.bytes.capacity() - self.bytes.len() < READ_BYTES_MIN / 2 {
            self.bytes.reserve(self.room);
        }
        match self.socket.read_buf(&mut self.bytes).await {
            Ok(read @ 1..) => {
                let is_full = read >= self.room;
                self.room = if is_full { READ_BYTES_MAX } else { READ_BYTES_MIN };
                true
            }
            _ => {
                self.ended.send_replace(true);
                false
            }
        }
    }
}

/// Where in the body the next byte is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum At {
    /// In data, with so many bytes of it to come, of the body or of a chunk.
    Data(u64),
    /// Behind the data of a chunk.
    ChunkEnd,
    /// Before the length of a chunk.
    ChunkLength,
    /// Behind the last chunk.
    Trailer,
    End,
    /// It cannot be read on.
    Broken,
}

/// Finds the data of a body.
#[derive(Debug)]
struct Decoder {
    at: At,
    is_chunked: bool,
    excess: u64,
}

impl Decoder {
    fn new(extent: Extent) -> Decoder {
        let (at, is_chunked) = match extent {
            Extent::Bytes(0) => (At::End, false),
            Extent::Bytes(bytes) => (At::Data(bytes), false),
            Extent::Chunks => (At::ChunkLength, true),
        };
        Decoder { at, is_chunked, excess: 0 }
    }

    /// The next data; `None` at the end, and when more has to come first.
    fn next(&mut self, bytes: &mut BytesMut) -> Option<Bytes> {
        loop {
            self.at = match self.at {
                At::Data(left) => {
                    if bytes.is_empty() {
                        return None;
                    }
                    let fits = usize::try_from(left).unwrap_or(usize::MAX).min(bytes.len());
                    let data = bytes.split_to(fits).freeze();
                    self.at = match left - fits as u64 {
                        0 if self.is_chunked => At::ChunkEnd,
                        0 => At::End,
                        left => At::Data(left),
                    };
                    return Some(data);
                }
                At::ChunkEnd => match bytes.get(..2)? {
                    b"\r\n" => {
                        bytes.advance(2);
                        At::ChunkLength
                    }
                    _ => At::Broken,
                },
                At::ChunkLength => {
                    let Some(line) = Self::line(bytes) else {
                        let is_long = bytes.len() >= LINE_BYTES_MAX;
                        self.at = if is_long { At::Broken } else { self.at };
                        return None;
                    };
                    self.chunk(&line)
                }
                At::Trailer => {
                    let Some(line) = Self::line(bytes) else {
                        let is_long = bytes.len() >= LINE_BYTES_MAX;
                        self.at = if is_long { At::Broken } else { self.at };
                        return None;
                    };
                    self.excess += line.len() as u64;
                    match &line[..] {
                        b"\r\n" => At::End,
                        _ if self.excess > LINE_BYTES_MAX as u64 => At::Broken,
                        _ => At::Trailer,
                    }
                }
                At::End | At::Broken => return None,
            };
        }
    }

    fn line(bytes: &mut BytesMut) -> Option<BytesMut> {
        let seen = &bytes[..bytes.len().min(LINE_BYTES_MAX)];
        let end = seen.iter().position(|byte| *byte == b'\n')?;
        Some(bytes.split_to(end + 1))
    }

    /// What follows a line with a chunk's length.
    fn chunk(&mut self, line: &[u8]) -> At {
        let Some(text) = line.strip_suffix(b"\r\n").filter(|text| !text.contains(&b'\r')) else {
            return At::Broken;
        };
        let digits = text.split(|byte| *byte == b';').next().unwrap_or(text).trim_ascii_end();
        let is_number = digits.len() <= 16 && digits.iter().all(u8::is_ascii_hexdigit);
        let length = std::str::from_utf8(digits).ok().filter(|_| is_number);
        let Some(length) = length.and_then(|text| u64::from_str_radix(text, 16).ok()) else {
            return At::Broken;
        };
        // Who sends much that is no data keeps the server busy with nothing.
        let fair = length.saturating_mul(2).saturating_add(16);
        self.excess = (self.excess + line.len() as u64).saturating_sub(fair);
        match length {
            _ if self.excess > EXCESS_BYTES_MAX => At::Broken,
            0 => {
                self.excess = 0;
                At::Trailer
            }
            length => At::Data(length),
        }
    }
}

/// The connection's side of a body.
pub(super) struct Feed {
    decoder: Decoder,
    /// Taken from the connection and not passed on yet.
    next: Option<Bytes>,
    to: Option<mpsc::Sender<io::Result<Bytes>>>,
}

/// The page's side of a body.
pub(super) struct Read {
    from: mpsc::Receiver<io::Result<Bytes>>,
    /// What is to come, if it is known.
    left: Option<u64>,
    /// Told when the page begins to read, if the client waits for that.
    begun: Option<Arc<Notify>>,
}

/// Both sides of a body. `begun` is told when the page begins to read.
pub(super) fn body(extent: Extent, begun: Option<Arc<Notify>>) -> (Feed, Read) {
    let (to, from) = mpsc::channel(PIECES_WAITING);
    let left = match extent {
        Extent::Bytes(bytes) => Some(bytes),
        Extent::Chunks => None,
    };
    let feed = Feed { decoder: Decoder::new(extent), next: None, to: Some(to) };
    (feed, Read { from, left, begun })
}

impl Feed {
    /// A body that is not there, or was read as a whole.
    pub(super) fn done() -> Feed {
        Feed { decoder: Decoder::new(Extent::Bytes(0)), next: None, to: None }
    }

    /// Whether all of it was taken from the connection.
    pub(super) fn is_done(&self) -> bool {
        self.decoder.at == At::End
    }

    /// Whether the page wants no more of it.
    fn is_unwanted(&self) -> bool {
        self.to.as_ref().is_none_or(mpsc::Sender::is_closed)
    }

    /// Passes on what the client sends as long as it is polled, and then waits for the client to
    /// end. Nothing is lost when it is dropped in between.
    pub(super) async fn run<R: AsyncRead + Unpin>(&mut self, input: &mut Input<R>) -> Infallible {
        while let Some(to) = &self.to {
            if self.next.is_none() {
                self.next = self.decoder.next(&mut input.bytes);
            }
            if self.next.is_some() {
                let is_read = match to.reserve().await {
                    Ok(place) => {
                        place.send(Ok(self.next.take().unwrap_or_default()));
                        true
                    }
                    Err(_) => false,
                };
                if !is_read {
                    self.to = None;
                }
            } else if self.is_done() {
                self.to = None;
            } else if self.decoder.at == At::Broken || !input.more().await {
                self.decoder.at = At::Broken;
                let cut = io::Error::new(io::ErrorKind::UnexpectedEof, "unexpected EOF");
                let _ = to.send(Err(cut)).await;
                self.to = None;
            }
        }
        // As Go's server does: a client that has sent the next request is taken to be there.
        while self.is_done() && input.bytes.is_empty() && input.more().await {}
        std::future::pending().await
    }

    /// Passes over what the page has left, if that is little. Whether the connection can go on.
    pub(super) async fn finish<R: AsyncRead + Unpin>(&mut self, input: &mut Input<R>) -> bool {
        if !self.is_unwanted() {
            return true;
        }
        let mut passed = self.next.take().map_or(0, |data| data.len() as u64);
        while !self.is_done() {
            if let At::Data(left) = self.decoder.at
                && !self.decoder.is_chunked
                && left > UNREAD_BYTES_MAX
            {
                return false;
            }
            match self.decoder.next(&mut input.bytes) {
                Some(data) => passed += data.len() as u64,
                None if self.is_done() => {}
                None if self.decoder.at == At::Broken || !input.more().await => return false,
                None => {}
            }
            if passed > UNREAD_BYTES_MAX {
                return false;
            }
        }
        true
    }
}

impl Body for Read {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        if let Some(begun) = self.begun.take() {
            begun.notify_one();
        }
        let data = ready!(self.from.poll_recv(cx)).transpose()?;
        if let (Some(left), Some(data)) = (&mut self.left, &data) {
            *left = left.saturating_sub(data.len() as u64);
        }
        Poll::Ready(data.map(|data| Ok(Frame::data(data))))
    }

    fn is_end_stream(&self) -> bool {
        self.left == Some(0)
    }

    fn size_hint(&self) -> SizeHint {
        self.left.map(SizeHint::with_exact).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The data of a body that comes in pieces of `size` bytes, and where it ends.
    fn decoded(extent: Extent, text: &[u8], size: usize) -> (Vec<u8>, At) {
        let (mut decoder, mut bytes) = (Decoder::new(extent), BytesMut::new());
        let mut data = Vec::new();
        for piece in text.chunks(size) {
            bytes.extend_from_slice(piece);
            while let Some(more) = decoder.next(&mut bytes) {
                data.extend_from_slice(&more);
            }
        }
        (data, decoder.at)
    }

    #[test]
    fn bodies_are_read_in_any_pieces() {
        let chunked = b"5\r\nhello\r\n01; a=b\r\n \r\n5 \r\nworld\r\n0\r\nA: b\r\n\r\nGET";
        for size in 1..chunked.len() {
            let read = decoded(Extent::Chunks, chunked, size);
            assert_eq!(read, (b"hello world".to_vec(), At::End), "{size}");
            let read = decoded(Extent::Bytes(11), b"hello worldGET", size);
            assert_eq!(read, (b"hello world".to_vec(), At::End), "{size}");
        }
    }

    #[test]
    fn what_are_no_chunks() {
        let long = format!("1;{}\r\n", "x".repeat(LINE_BYTES_MAX));
        let much = format!("1;{}\r\nx\r\n", "x".repeat(4000)).repeat(5);
        let trailer = format!("0\r\n{}", "a: b\r\n".repeat(LINE_BYTES_MAX));
        for text in ["5\nhello", "\r\n", "x\r\n", "1\r\nhello", "-1\r\n", &long, &much, &trailer] {
            assert_eq!(decoded(Extent::Chunks, text.as_bytes(), 1000).1, At::Broken, "{text:.20}");
        }
        assert_eq!(decoded(Extent::Chunks, b"00000000000000001\r\n", 50).1, At::Broken);
    }
}
