//! What comes in on an HTTP/2 connection, made ready for the library: an authority that it takes in
//! each request, and small frames of data joined, since it counts many of them as abuse. A client
//! may renew 100,000 leases at once, by one stream and with a frame for each.

use super::authority;
use super::frame::{
    FLAG_END_STREAM, FLAG_PADDED, FLAG_PRIORITY, HEAD_BYTES, TYPE_DATA, TYPE_HEADERS,
    payload_bytes, set_payload_bytes,
};
use bytes::{Buf, BytesMut};
use std::future::Future as _;
use std::io;
use std::mem::take;
use std::pin::{Pin, pin};
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncReadExt as _, ReadBuf};

/// Longest frame that the library takes (RFC 9113 §6.5.2). Longer ones are its to refuse.
const PAYLOAD_BYTES_MAX: usize = 16 * 1024;
/// What is read at once to have the rest of a frame.
const PART_BYTES: usize = 4096;
/// A client's first bytes, before its first frame.
const PREFACE_BYTES: usize = 24;

pub(super) struct Requests {
    /// What may be read next.
    ready: BytesMut,
    /// The begin of a frame that may be a request's.
    part: BytesMut,
    /// Bytes up to the head of the next frame.
    left: usize,
}

impl Requests {
    /// `first` was read before, with the preface.
    pub(super) fn new(first: BytesMut) -> Self {
        let mut requests = Self { ready: BytesMut::new(), part: first, left: PREFACE_BYTES };
        requests.release();
        requests
    }

    /// Reads from `stream`, as [`AsyncRead`] does.
    pub(super) fn poll_read(
        &mut self,
        stream: &mut (impl AsyncRead + Unpin),
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        while self.ready.is_empty() {
            if self.part.is_empty() {
                let before = buf.filled().len();
                ready!(Pin::new(&mut *stream).poll_read(cx, buf))?;
                let read = &mut buf.filled_mut()[before..];
                if read.is_empty() {
                    return Poll::Ready(Ok(()));
                }
                let (whole, len) = self.look(read);
                self.part.extend_from_slice(&read[whole..len]);
                buf.set_filled(before + whole);
                if whole > 0 {
                    return Poll::Ready(Ok(()));
                }
            } else {
                self.part.reserve(PART_BYTES);
                if ready!(pin!(stream.read_buf(&mut self.part)).poll(cx))? == 0 {
                    // The rest will not come.
                    self.ready = take(&mut self.part);
                    break;
                }
                self.release();
            }
        }
        let bytes = self.ready.len().min(buf.remaining());
        buf.put_slice(&self.ready[..bytes]);
        self.ready.advance(bytes);
        if self.ready.is_empty() {
            // Its memory is not for the connection's life.
            self.ready = BytesMut::new();
        }
        Poll::Ready(Ok(()))
    }

    fn release(&mut self) {
        let mut part = take(&mut self.part);
        let (whole, len) = self.look(&mut part);
        part.truncate(len);
        self.ready = part.split_to(whole);
        if !part.is_empty() {
            self.part = part;
        }
    }

    /// Changes `bytes`, which may become fewer. Returns how many of them may be read now, and how
    /// many there are; the rest is the begin of a frame.
    fn look(&mut self, bytes: &mut [u8]) -> (usize, usize) {
        // What is before `to` is done, what is from `at` on has not been looked at.
        let (mut to, mut at) = (0, 0);
        // Where the last frame begins, if it is one of data that may go on.
        let mut open = None;
        loop {
            let passed = self.left.min(bytes.len() - at);
            self.left -= passed;
            if to < at {
                bytes.copy_within(at..at + passed, to);
            }
            (to, at) = (to + passed, at + passed);
            let Some(&head) = bytes[at..].first_chunk::<HEAD_BYTES>() else { break };
            let (payload, end) = (payload_bytes(&head), bytes.len());
            let [_, _, _, kind, flags, stream @ ..] = head;
            let is_data = kind == TYPE_DATA && flags & !FLAG_END_STREAM == 0;
            if let Some(begin) = open.filter(|_| is_data)
                && let Some(before) = bytes[begin..].first_chunk_mut::<HEAD_BYTES>()
                && before[5..] == stream
                // What is whole does not wait for what is not.
                && at + HEAD_BYTES + payload <= end
                && payload_bytes(before) + payload <= PAYLOAD_BYTES_MAX
            {
                set_payload_bytes(before, payload_bytes(before) + payload);
                before[4] = flags;
                open = open.filter(|_| flags == 0);
                (at, self.left) = (at + HEAD_BYTES, payload);
                continue;
            }
            open = (is_data && flags == 0).then_some(to);
            self.left = HEAD_BYTES + payload;
            if kind == TYPE_HEADERS && payload <= PAYLOAD_BYTES_MAX {
                let Some(frame) = bytes.get_mut(at..at + self.left) else {
                    self.left = 0;
                    break;
                };
                let fewer = mend(frame);
                (at, self.left) = (at + fewer, self.left - fewer);
            }
        }
        let len = to + bytes.len() - at;
        bytes.copy_within(at.., to);
        (to, len)
    }
}

/// Mends the authority in a whole frame of header fields. Returns by how many bytes the frame then
/// begins later.
fn mend(frame: &mut [u8]) -> usize {
    let flags = frame[4];
    let is_padded = flags & FLAG_PADDED != 0;
    let padding = if is_padded { frame.get(HEAD_BYTES).map_or(0, |&byte| byte.into()) } else { 0 };
    let priority = if flags & FLAG_PRIORITY != 0 { 5 } else { 0 };
    let begin = HEAD_BYTES + usize::from(is_padded) + priority;
    let Some(block) = frame.len().checked_sub(padding).and_then(|end| frame.get_mut(begin..end))
    else {
        return 0;
    };
    let Some(field) = authority::mend(block) else { return 0 };
    let fewer = field.len();
    frame.copy_within(..begin + field.start, fewer);
    if let Some(head) = frame[fewer..].first_chunk_mut() {
        set_payload_bytes(head, payload_bytes(head) - fewer);
    }
    fewer
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::listen::HTTP2_PREFACE;
    use rusd_testkit::TestRng;
    use rusd_testkit::fuzz::{mutate, rounds};
    use std::future::poll_fn;
    use tokio::io::AsyncWriteExt as _;

    fn frame(kind: u8, flags: u8, payload: &[u8]) -> Vec<u8> {
        let length = (payload.len() as u32).to_be_bytes();
        [&length[1..], &[kind, flags, 0, 0, 0, 1], payload].concat()
    }

    /// What is read of it when it comes in pieces, the first of which has the preface.
    async fn read(sent: &[u8], mut pieces: impl FnMut() -> usize, room: usize) -> Vec<u8> {
        let (mut client, mut server) = tokio::io::duplex(1 << 20);
        let (first, mut rest) = sent.split_at(pieces().clamp(PREFACE_BYTES, sent.len()));
        let mut requests = Requests::new(first.into());
        let mut all = Vec::new();
        let mut bytes = vec![0; room];
        loop {
            if rest.is_empty() {
                client.shutdown().await.unwrap();
            } else {
                let (piece, after) = rest.split_at(pieces().clamp(1, rest.len()));
                client.write_all(piece).await.unwrap();
                rest = after;
            }
            let mut buf = ReadBuf::new(&mut bytes);
            let read = poll_fn(|cx| Poll::Ready(requests.poll_read(&mut server, cx, &mut buf)));
            match read.await {
                Poll::Ready(read) => read.unwrap(),
                Poll::Pending => {
                    tokio::task::yield_now().await;
                    continue;
                }
            }
            if buf.filled().is_empty() {
                assert!(rest.is_empty(), "an end before the end");
                return all;
            }
            all.extend_from_slice(buf.filled());
        }
    }

    #[tokio::test]
    async fn an_empty_authority_is_taken_out() {
        // A path, it, and a method, in a frame that is padded and has a priority.
        let block =
            |authority: &[u8]| [&[2, 0, 0, 0, 0, 9, 0x84], authority, &[0x83, 0, 0]].concat();
        let after = frame(0, 1, b"body");
        let flags = FLAG_PADDED | FLAG_PRIORITY;
        let sent = |authority: &[u8]| {
            [HTTP2_PREFACE, &frame(TYPE_HEADERS, flags, &block(authority)), &after].concat()
        };
        for empty in [b"\x81".as_slice(), b"\x01\0", b"\0\x0a:authority\0"] {
            for piece in 1..40 {
                let read = read(&sent(empty), || piece, 7).await;
                assert_eq!(read, sent(b""), "{piece}");
            }
        }
        let kept = sent(b"\x41\0");
        assert_eq!(read(&kept, || 9, 100).await, kept, "an entry of the table stays one");
    }

    /// Frames, some of which have an authority, whole or not.
    fn frames(dice: &mut TestRng) -> Vec<u8> {
        let mut sent = HTTP2_PREFACE.to_vec();
        for _ in 0..dice.below(6) {
            let mut payload = match dice.below(4) {
                0 => vec![0; dice.below(3000) as usize],
                1 => b"\x83\x86\x81\x84\x5f\x10application/grpc".to_vec(),
                2 => b"\x83\x86\x41\x0c#initially=[\x84".to_vec(),
                _ => b"\x83\x41\x8b\x08\x9d\x5c\x0b\x81\x70\xdc\x78\x0f\x03\x53".to_vec(),
            };
            if dice.below(2) == 0 {
                mutate(&mut payload, dice);
            }
            let kind = [0, TYPE_HEADERS, TYPE_HEADERS, 9][dice.below(4) as usize];
            let mut frame = frame(kind, dice.below(256) as u8 * dice.below(2) as u8, &payload);
            if dice.below(8) == 0 {
                mutate(&mut frame, dice);
            }
            sent.extend(frame);
        }
        sent
    }

    /// Type, flags, stream and payload of each frame; data that goes on is one. What is no whole
    /// frame comes last.
    fn meaning(mut bytes: &[u8]) -> Vec<(Vec<u8>, Vec<u8>)> {
        let mut frames: Vec<(Vec<u8>, Vec<u8>)> = Vec::new();
        while let Some(head) = bytes.first_chunk::<HEAD_BYTES>() {
            let end = HEAD_BYTES + payload_bytes(head);
            let Some(payload) = bytes.get(HEAD_BYTES..end) else { break };
            match frames.last_mut() {
                Some((last, data))
                    if last[..2] == [0, 0]
                        && head[3] == 0
                        && head[4] < 2
                        && last[2..] == head[5..] =>
                {
                    last[1] = head[4];
                    data.extend(payload);
                }
                _ => frames.push((head[3..].to_vec(), payload.to_vec())),
            }
            bytes = &bytes[end..];
        }
        frames.push((Vec::new(), bytes.to_vec()));
        frames
    }

    #[test]
    fn frames_that_nobody_wrote() {
        let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
        rounds("frames_that_nobody_wrote", 2_000, |dice| {
            let sent = frames(dice);
            let whole = runtime.block_on(read(&sent, || usize::MAX, 1 << 20));
            assert!(whole.len() <= sent.len() && whole.starts_with(HTTP2_PREFACE));
            let most = 1 + dice.below(100);
            let room = 1 + dice.below(100) as usize;
            let cut = runtime.block_on(read(&sent, || 1 + dice.below(most) as usize, room));
            let [whole, cut] = [whole, cut].map(|read| meaning(&read[PREFACE_BYTES..]));
            assert_eq!(whole, cut, "it does not depend on how it comes");
        });
    }

    #[tokio::test]
    async fn small_frames_of_data_are_joined() {
        let data = |flags, text: &str| frame(0, flags, text.as_bytes());
        let mut other = data(0, "f");
        other[8] = 3;
        let sent =
            [HTTP2_PREFACE, &data(0, "ab"), &data(0, ""), &data(0, "cd"), &data(1, "e"), &other];
        let joined = [HTTP2_PREFACE, &data(1, "abcde"), &other].concat();
        assert_eq!(read(&sent.concat(), || usize::MAX, 1000).await, joined);
        let much = data(0, &"x".repeat(PAYLOAD_BYTES_MAX - 1));
        let sent = [HTTP2_PREFACE, &much, &data(0, "yz")].concat();
        assert_eq!(read(&sent, || usize::MAX, 1 << 20).await, sent, "a frame has a longest length");
        let sent = [HTTP2_PREFACE, &frame(0, FLAG_PADDED, b"\x01a\0"), &data(0, "b")].concat();
        assert_eq!(read(&sent, || usize::MAX, 1000).await, sent, "padding is no data");
    }
}
