//! Pongs that wait for company. Go's gRPC answers the data of a response or an event with an
//! HTTP/2 ping, to measure the bandwidth, unless another is on its way. A pong that is written at
//! once is a packet of its own, for which the client wakes in vain, and makes room for the next
//! ping: a quarter of a watch's CPU. Here a later response or event takes it along.

use super::Held;
use super::frame::{
    FLAG_END_HEADERS, HEAD_BYTES, TYPE_CONTINUATION, TYPE_HEADERS, TYPE_SETTINGS, payload_bytes,
};
use super::requests::Requests;
use bytes::BytesMut;
use rusd_base::clock::{Clock, SystemClock};
use std::future::Future;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Sleep, sleep_until};

/// What is written within this time after a pong leaves without it: one ping measures a while.
const REST: Duration = Duration::from_millis(100);
/// But no more than so many bytes, or the client takes them for the bandwidth, asks for more than
/// it can read, and events wait behind that: it does from 43 KiB on.
const REST_BYTES_MAX: usize = 16 * 1024;
/// Longest wait of a pong for something else to write. Clients give up a connection whose pongs are
/// late by seconds.
const WAIT: Duration = Duration::from_millis(250);
/// Buffers that leave in one write together with a pong; others follow.
const JOINED_MAX: usize = 16;

/// The head of a ping's answer. Eight bytes of the client's follow.
const PONG_HEAD: [u8; HEAD_BYTES] = [0, 0, 8, 6, 1, 0, 0, 0, 0];
const PONG_BYTES: usize = HEAD_BYTES + 8;

/// Where the written bytes end.
#[derive(Default)]
struct Frames {
    head: [u8; HEAD_BYTES],
    head_bytes: usize,
    /// Bytes of the frame that are still to come.
    left: usize,
    /// Header fields go on in the next frame, and nothing may come between.
    is_in_headers: bool,
    /// The first frame is that of an HTTP/2 server. HTTP/1 has none.
    are_http2: Option<bool>,
}

impl Frames {
    fn written(&mut self, mut bytes: &[u8]) {
        while !bytes.is_empty() && self.are_http2 != Some(false) {
            let skipped = self.left.min(bytes.len());
            (self.left, bytes) = (self.left - skipped, &bytes[skipped..]);
            let (more, rest) = bytes.split_at(bytes.len().min(HEAD_BYTES - self.head_bytes));
            self.head[self.head_bytes..][..more.len()].copy_from_slice(more);
            (self.head_bytes, bytes) = (self.head_bytes + more.len(), rest);
            if self.head_bytes == HEAD_BYTES {
                let [_, _, _, kind, flags, ..] = self.head;
                self.head_bytes = 0;
                self.left = payload_bytes(&self.head);
                self.is_in_headers = matches!(kind, TYPE_HEADERS | TYPE_CONTINUATION)
                    && flags & FLAG_END_HEADERS == 0;
                self.are_http2.get_or_insert(kind == TYPE_SETTINGS);
            }
        }
    }

    /// Whether another frame may follow.
    fn is_between(&self) -> bool {
        self.are_http2 == Some(true) && self.head_bytes + self.left == 0 && !self.is_in_headers
    }
}

/// A connection whose pongs are late. All other bytes keep their order.
pub(super) struct LatePong<S, C = SystemClock> {
    stream: S,
    requests: Requests,
    clock: C,
    /// Without pongs.
    frames: Frames,
    pong: [u8; PONG_BYTES],
    /// Bytes of `pong` that are still to be written, the last ones.
    left: usize,
    /// When it was to be written.
    since: Instant,
    /// Bytes written since then.
    passed: usize,
    /// Runs on when a pong has left: one for each would cost more than the wakes that are in vain.
    timer: Option<Pin<Box<Sleep>>>,
    /// Free again when the connection is closed, whoever has it by then.
    _held: Option<Held>,
}

impl<S> LatePong<S> {
    pub(super) fn new(stream: S, first: BytesMut, held: Held) -> Self {
        Self { requests: Requests::new(first), _held: Some(held), ..Self::by(SystemClock, stream) }
    }
}

impl<S, C: Clock> LatePong<S, C> {
    fn by(clock: C, stream: S) -> Self {
        let (frames, pong, since) = (Frames::default(), [0; PONG_BYTES], clock.now());
        let requests = Requests::new(BytesMut::new());
        Self {
            stream,
            requests,
            clock,
            frames,
            pong,
            left: 0,
            since,
            passed: 0,
            timer: None,
            _held: None,
        }
    }
}

impl<S: AsyncWrite + Unpin, C: Clock> LatePong<S, C> {
    fn waited(&self) -> Duration {
        self.clock.now().duration_since(self.since)
    }

    /// Keeps what is to be written if it is a pong and nothing else.
    fn keeps(&mut self, cx: &mut Context<'_>, bytes: &[u8]) -> bool {
        let Ok(pong) = <&[u8; PONG_BYTES]>::try_from(bytes) else { return false };
        if self.left > 0 || !pong.starts_with(&PONG_HEAD) || !self.frames.is_between() {
            return false;
        }
        (self.pong, self.left) = (*pong, PONG_BYTES);
        (self.since, self.passed) = (self.clock.now(), 0);
        let due = (self.since + WAIT).into();
        let timer = self.timer.get_or_insert_with(|| Box::pin(sleep_until(due)));
        if timer.is_elapsed() {
            timer.as_mut().reset(due);
        }
        // The next flush looks at a timer that has ended meanwhile.
        let _ = timer.as_mut().poll(cx);
        true
    }

    /// Whether a pong is to be written before anything else, and before `bytes` more.
    fn is_next(&self, waits: Duration, bytes: usize) -> bool {
        let is_due = || self.passed + bytes > REST_BYTES_MAX || self.waited() >= waits;
        // What has begun must end.
        let has_begun = self.left < PONG_BYTES;
        self.left > 0 && (has_begun || (self.frames.is_between() && is_due()))
    }

    /// Writes a pong that has waited long enough.
    fn poll_overdue(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.left == 0 {
            return Poll::Ready(Ok(()));
        }
        let is_early = self.waited() < WAIT;
        if let Some(timer) = &mut self.timer
            && timer.as_mut().poll(cx).is_ready()
            && is_early
        {
            // It ran for an earlier one.
            timer.as_mut().reset((self.since + WAIT).into());
            let _ = timer.as_mut().poll(cx);
        }
        while self.is_next(WAIT, 0) {
            let rest = &self.pong[PONG_BYTES - self.left..];
            match ready!(Pin::new(&mut self.stream).poll_write(cx, rest))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                written => self.left -= written,
            }
        }
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncRead + Unpin, C: Clock + Unpin> AsyncRead for LatePong<S, C> {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        this.requests.poll_read(&mut this.stream, cx, buf)
    }
}

impl<S: AsyncWrite + Unpin, C: Clock + Unpin> AsyncWrite for LatePong<S, C> {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(buf)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        if let [buf] = bufs
            && this.keeps(cx, buf)
        {
            return Poll::Ready(Ok(buf.len()));
        }
        let bytes = bufs.iter().map(|buf| buf.len()).sum();
        let mut written = 0;
        while written == 0 && this.is_next(REST, bytes) {
            let mut joined = [IoSlice::new(&[]); JOINED_MAX];
            joined[0] = IoSlice::new(&this.pong[PONG_BYTES - this.left..]);
            for (joined, buf) in joined[1..].iter_mut().zip(bufs) {
                *joined = *buf;
            }
            let count = (1 + bufs.len()).min(JOINED_MAX);
            let stream = Pin::new(&mut this.stream);
            written = ready!(stream.poll_write_vectored(cx, &joined[..count]))?;
            if written == 0 {
                return Poll::Ready(Ok(0));
            }
            let of_pong = written.min(this.left);
            (this.left, written) = (this.left - of_pong, written - of_pong);
        }
        if written == 0 {
            written = ready!(Pin::new(&mut this.stream).poll_write_vectored(cx, bufs))?;
        }
        this.passed += written;
        let mut left = written;
        for buf in bufs {
            let (seen, _) = buf.split_at(left.min(buf.len()));
            this.frames.written(seen);
            left -= seen.len();
        }
        Poll::Ready(Ok(written))
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    /// A pong may go on waiting.
    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        ready!(this.poll_overdue(cx))?;
        Pin::new(&mut this.stream).poll_flush(cx)
    }

    /// Nobody waits for a pong any more.
    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::future::poll_fn;
    use tokio::io::AsyncWriteExt as _;

    const SETTINGS: &[u8] = b"\0\0\x06\x04\0\0\0\0\0\0\x03\0\0\0\x64";
    const PONG: &[u8] = b"\0\0\x08\x06\x01\0\0\0\0payload!";
    const EVENT: &[u8] = b"\0\0\x05\0\0\0\0\0\x01event";
    const HALF_HEADERS: &[u8] = b"\0\0\x02\x01\0\0\0\0\x03he";
    const REST_OF_HEADERS: &[u8] = b"\0\0\x02\x09\x04\0\0\0\x03ad";
    const MS: Duration = Duration::from_millis(1);

    /// Goes as the timers do.
    struct TokioClock;

    impl Clock for TokioClock {
        fn now(&self) -> Instant {
            tokio::time::Instant::now().into_std()
        }

        fn unix(&self) -> Duration {
            SystemClock.unix()
        }
    }

    type Late = LatePong<Writes, TokioClock>;

    /// Takes at most `room` bytes in one write, and keeps what each had.
    struct Writes {
        room: usize,
        seen: Vec<Vec<u8>>,
    }

    impl AsyncWrite for Writes {
        fn poll_write(
            self: Pin<&mut Self>,
            cx: &mut Context<'_>,
            buf: &[u8],
        ) -> Poll<io::Result<usize>> {
            self.poll_write_vectored(cx, &[IoSlice::new(buf)])
        }

        fn poll_write_vectored(
            mut self: Pin<&mut Self>,
            _: &mut Context<'_>,
            bufs: &[IoSlice<'_>],
        ) -> Poll<io::Result<usize>> {
            let mut all: Vec<u8> = bufs.iter().flat_map(|buf| buf.iter().copied()).collect();
            all.truncate(self.room);
            let written = all.len();
            self.seen.push(all);
            Poll::Ready(Ok(written))
        }

        fn is_write_vectored(&self) -> bool {
            true
        }

        fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Ok(()))
        }

        fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Ok(()))
        }
    }

    async fn stream(room: usize) -> Late {
        let mut stream = LatePong::by(TokioClock, Writes { room, seen: Vec::new() });
        stream.write_all(SETTINGS).await.unwrap();
        stream.stream.seen.clear();
        stream
    }

    fn seen(stream: &mut Late) -> Vec<Vec<u8>> {
        std::mem::take(&mut stream.stream.seen)
    }

    /// Flushes when woken until something is written.
    async fn written(stream: &mut Late) -> Vec<Vec<u8>> {
        let written = poll_fn(|cx| {
            let _ = Pin::new(&mut *stream).poll_flush(cx);
            if stream.stream.seen.is_empty() { Poll::Pending } else { Poll::Ready(()) }
        });
        tokio::time::timeout(2 * WAIT, written).await.unwrap();
        seen(stream)
    }

    #[tokio::test(start_paused = true)]
    async fn a_pong_leaves_with_what_comes_after_a_rest() {
        let mut stream = stream(usize::MAX).await;
        for _ in 0..3 {
            stream.write_all(PONG).await.unwrap();
            stream.flush().await.unwrap();
            stream.write_all(EVENT).await.unwrap();
            assert_eq!(seen(&mut stream), [EVENT]);
            tokio::time::sleep(REST).await;
            stream.write_all(EVENT).await.unwrap();
            stream.write_all(EVENT).await.unwrap();
            assert_eq!(seen(&mut stream), [[PONG, EVENT].concat(), EVENT.to_vec()]);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_pong_does_not_wait_behind_much() {
        let mut stream = stream(usize::MAX).await;
        stream.write_all(PONG).await.unwrap();
        let much = [&[0, 0x40, 0, 0, 0, 0, 0, 0, 1], [b'v'; REST_BYTES_MAX].as_slice()].concat();
        stream.write_all(EVENT).await.unwrap();
        stream.write_all(&much).await.unwrap();
        assert_eq!(seen(&mut stream), [EVENT.to_vec(), [PONG, &much].concat()]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_pong_leaves_alone_when_it_has_waited_long_enough() {
        let mut stream = stream(usize::MAX).await;
        for _ in 0..3 {
            // The timer of this one runs on.
            stream.write_all(PONG).await.unwrap();
            tokio::time::sleep(REST + MS).await;
            stream.write_all(EVENT).await.unwrap();
            seen(&mut stream);
            stream.write_all(PONG).await.unwrap();
            let since = TokioClock.now();
            assert_eq!(written(&mut stream).await, [PONG]);
            assert!((WAIT..=WAIT + 2 * MS).contains(&(TokioClock.now() - since)));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_pong_comes_between_frames() {
        let mut stream = stream(usize::MAX).await;
        stream.write_all(PONG).await.unwrap();
        for (begun, rest) in [(HALF_HEADERS, REST_OF_HEADERS), EVENT.split_at(4), EVENT.split_at(9)]
        {
            stream.write_all(begun).await.unwrap();
            tokio::time::sleep(WAIT + MS).await;
            stream.flush().await.unwrap();
            stream.write_all(rest).await.unwrap();
            assert_eq!(seen(&mut stream), [begun, rest]);
            assert_eq!(written(&mut stream).await, [PONG], "when there is nothing else to write");
            stream.write_all(PONG).await.unwrap();
        }
    }

    #[tokio::test(start_paused = true)]
    async fn frames_stay_whole_when_writes_are_cut() {
        for room in 1..PONG.len() + EVENT.len() + 2 {
            let mut stream = stream(room).await;
            let mut asked = 0;
            for at in 0..40 {
                if at % 3 == 0 {
                    stream.write_all(PONG).await.unwrap();
                    asked += 1;
                }
                tokio::time::sleep(at * MS).await;
                stream.write_all(EVENT).await.unwrap();
            }
            tokio::time::sleep(WAIT + MS).await;
            stream.flush().await.unwrap();
            let all = seen(&mut stream).concat();
            let mut rest = all.as_slice();
            let (mut pongs, mut events) = (0, 0);
            while !rest.is_empty() {
                if let Some(after) = rest.strip_prefix(PONG) {
                    (pongs, rest) = (pongs + 1, after);
                } else {
                    rest = rest.strip_prefix(EVENT).expect("a whole frame");
                    events += 1;
                }
            }
            assert_eq!((pongs, events), (asked, 40), "{room}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn http1_has_no_pongs() {
        let mut stream = LatePong::by(TokioClock, Writes { room: usize::MAX, seen: Vec::new() });
        stream.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await.unwrap();
        stream.write_all(PONG).await.unwrap();
        assert_eq!(seen(&mut stream)[1], PONG);
    }
}
