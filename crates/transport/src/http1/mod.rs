//! HTTP/1 as Go's server speaks it, to clients in C, Lua, PHP and shell that were only ever tried
//! with that one: what it takes, what it refuses and in which words, and what becomes of a client
//! that stops sending. hyper rejects some requests of real clients: see
//! `docs/decisions/http1-server.md`.
//!
//! One request after the other: `head` reads what is asked, `body` brings what follows to the page,
//! `response` writes what the page says.

mod body;
mod head;
mod response;
mod target;

pub use target::LongQuery;

use super::ack_timeout::AckTimeout;
use super::app::{App, PeerInfo};
use super::disconnect::Disconnect;
use super::other_runtime;
use super::reset::ResetSignal;
use super::tls::Io;
use axum::body::Body;
use body::{Feed, Input};
use bytes::{Buf as _, Bytes, BytesMut};
use futures_util::FutureExt as _;
use head::{AnswerTerms, BadHead, End, Expects, Extent, HEAD_BYTES_MAX, MALFORMED, TOO_LARGE};
use http::header::{CONNECTION, HeaderValue};
use http::{Extensions, Method, Request, Response, StatusCode};
use parking_lot::Mutex;
use std::future::Future;
use std::os::fd::AsFd;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt as _, ReadHalf, WriteHalf};
use tokio::runtime::Handle;
use tokio::sync::{Notify, watch};

/// Who still sends when the connection ends may read its answer for this long before the socket
/// closes, which could take the answer away (Go net/http server.go rstAvoidanceDelay).
const LINGER: Duration = Duration::from_millis(500);
/// With fewer bytes before its end a client has said nothing (Go net/http server.go serve).
const REQUEST_BYTES_MIN: usize = 4;
/// Bytes of empty lines that are passed over after a POST (Go net/http server.go readRequest).
const EMPTY_BYTES_MAX: usize = 4;

/// Something that happens once, such as the member's stop.
#[derive(Clone, Debug)]
pub struct Signal(pub watch::Receiver<bool>);

impl Signal {
    /// Waits until it has happened.
    pub async fn given(mut self) {
        if self.0.wait_for(|given| *given).await.is_err() {
            std::future::pending().await
        }
    }
}

/// That the client has closed its side of the connection; an extension of each request. Go's server
/// goes on with the answer and tells the page, which may end the call or not.
#[derive(Clone, Debug)]
pub struct Ended(Signal);

impl Ended {
    /// Waits until the client of a request has closed its side; for ever if nobody can know.
    pub fn wait(of: &Extensions) -> impl Future<Output = ()> + Send + 'static {
        let ended = of.get::<Ended>().cloned();
        async move {
            match ended {
                Some(Ended(ended)) => ended.given().await,
                None => std::future::pending().await,
            }
        }
    }
}

/// The answers that are on their way to clients of HTTP/1, so that a stop can wait for them.
#[derive(Clone, Debug, Default)]
pub struct Answers(Arc<watch::Sender<()>>);

impl Answers {
    /// Waits until there is none.
    pub async fn over(&self) {
        self.0.closed().await;
    }
}

/// A connection that was taken over, and what had come of its client before.
pub type Taken = (Box<dyn Io>, BytesMut);

type Takes = Box<dyn FnOnce(Taken) -> Pin<Box<dyn Future<Output = ()> + Send>> + Send>;

/// Takes over the connection instead of an answer; an extension of the response.
#[derive(Clone)]
pub struct TakeOver(Arc<Mutex<Option<Takes>>>);

impl TakeOver {
    /// A response for which `takes` is called. It writes the answer itself.
    pub fn response<F>(takes: impl FnOnce(Taken) -> F + Send + 'static) -> Response<Body>
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let takes: Takes = Box::new(move |taken| Box::pin(takes(taken)));
        let mut response = Response::new(Body::empty());
        *response.status_mut() = StatusCode::SWITCHING_PROTOCOLS;
        response.extensions_mut().insert(TakeOver(Arc::new(Mutex::new(Some(takes)))));
        response
    }
}

/// An extension of a long-lived response: its body is polled and written on this runtime, so that a
/// producer there wakes no other thread. The connection ends with the response.
#[derive(Clone, Debug)]
pub struct WriteOn(pub Handle);

struct Connection<S> {
    input: Input<ReadHalf<S>>,
    output: WriteHalf<S>,
    /// The last request was a POST: old clients send an empty line after its body.
    is_after_post: bool,
}

/// Serves a connection of which `first` was read. `overdue` ends while it waits for a request if it
/// is to wait no longer.
pub(super) async fn serve<A, S, O>(
    app: &A,
    stream: S,
    first: BytesMut,
    info: &PeerInfo,
    overdue: impl Fn() -> O,
    answers: &Answers,
    stopping: watch::Receiver<bool>,
) where
    A: App,
    S: AsyncRead + AsyncWrite + AsFd + Unpin + Send + 'static,
    O: Future<Output = ()>,
{
    let (socket, output) = tokio::io::split(stream);
    let (ended, watched) = watch::channel(false);
    let input = Input::new(socket, first, ended);
    let mut connection = Connection { input, output, is_after_post: false };
    let mut is_reused = false;
    loop {
        let head = tokio::select! {
            biased;
            head = connection.head() => head,
            () = Signal(stopping.clone()).given() => Ok(None),
            () = overdue() => Ok(None),
            // A client behind a TCP balancer moves only with a new connection.
            () = app.redirects(), if is_reused => Ok(None),
        };
        is_reused = true;
        let read = match head {
            Ok(None) => return connection.close(false).await,
            Ok(Some(head)) => head::read(head),
            Err(refusal) => Err(refusal),
        };
        let (mut request, asked) = match read {
            Ok(read) => read,
            Err(refusal) => return connection.refuse(refusal).await,
        };
        let _answer = answers.0.subscribe();
        request.extensions_mut().insert(info.clone());
        request.extensions_mut().insert(Ended(Signal(watched.clone())));
        match connection.answer(app, request, &asked, &stopping).await {
            Next::Request => connection.is_after_post = asked.method == Method::POST,
            Next::End { is_sending } => return connection.close(is_sending).await,
            Next::Reset => return,
            Next::Other(response) => return connection.take_over(response).await,
            Next::WriteOn(runtime, response) => {
                let writing = connection.write_last(asked, *response);
                return drop(other_runtime::run(&runtime, writing).await);
            }
        }
    }
}

/// What comes after a request.
enum Next {
    Request,
    /// Nothing. The client may still be sending.
    End {
        is_sending: bool,
    },
    /// Nothing, and no orderly close: that of TLS would wait for the stalled client.
    Reset,
    /// Another protocol.
    Other(TakeOver),
    /// The last response, which another runtime writes.
    WriteOn(Handle, Box<Response<Body>>),
}

impl<S: AsyncRead + AsyncWrite + AsFd + Unpin + Send + 'static> Connection<S> {
    /// Waits for the next head; `None` if there is none.
    async fn head(&mut self) -> Result<Option<Bytes>, BadHead> {
        let input = &mut self.input;
        let mut end = End::default();
        let mut skipped = if self.is_after_post { 0 } else { EMPTY_BYTES_MAX };
        loop {
            while skipped < EMPTY_BYTES_MAX && matches!(input.bytes.first(), Some(b'\r' | b'\n')) {
                input.bytes.advance(1);
                skipped += 1;
            }
            if !input.bytes.is_empty() {
                skipped = EMPTY_BYTES_MAX;
            }
            match end.find(&input.bytes) {
                Some(bytes) if bytes <= HEAD_BYTES_MAX => {
                    return Ok(Some(input.bytes.split_to(bytes).freeze()));
                }
                None if input.bytes.len() <= HEAD_BYTES_MAX => {}
                _ => return Err(TOO_LARGE),
            }
            if !input.more().await {
                return if input.bytes.len() < REQUEST_BYTES_MIN {
                    Ok(None)
                } else {
                    Err(MALFORMED)
                };
            }
        }
    }

    /// Has the page answer, and writes what it says.
    async fn answer<A: App>(
        &mut self,
        app: &A,
        request: Request<()>,
        asked: &AnswerTerms,
        stopping: &watch::Receiver<bool>,
    ) -> Next {
        let Connection { input, output, .. } = self;
        let begun = (asked.expects == Expects::Continue).then(|| Arc::new(Notify::new()));
        let (mut feed, body) = match asked.extent {
            Extent::Bytes(0) => (Feed::done(), Body::empty()),
            Extent::Bytes(bytes) if begun.is_none() && bytes <= input.bytes.len() as u64 => {
                let body = input.bytes.split_to(usize::try_from(bytes).unwrap_or_default());
                (Feed::done(), body.freeze().into())
            }
            extent => {
                let (feed, read) = body::body(extent, begun.clone());
                (feed, Body::new(read))
            }
        };
        let mut is_told = false;
        let mut response = if let Some(response) = without_page(&request, asked) {
            drop(body);
            response
        } else {
            let mut page = std::pin::pin!(app.page(request.map(|()| body)));
            loop {
                tokio::select! {
                    biased;
                    // First, so that the page knows of a client who has ended with its request.
                    never = feed.run(input) => match never {},
                    response = &mut page => break response,
                    () = told(begun.as_deref()) => is_told = go_on(output).await,
                }
            }
        };
        if told(begun.as_deref()).now_or_never().is_some() {
            // All of the body was there.
            is_told = go_on(output).await;
        }
        if let Some(other) = response.extensions_mut().remove::<TakeOver>() {
            return Next::Other(other);
        }
        if let Some(Disconnect::Abort | Disconnect::Refuse) = response.extensions().get() {
            return Next::Reset;
        }
        let closes = asked.closes || response::says_close(&response);
        let goes_on = !closes
            && match begun {
                // Who was not told to send the body may leave it out.
                Some(_) => is_told && feed.is_done(),
                None => feed.finish(input).await,
            };
        let goes_on = goes_on && !*stopping.borrow() && app.redirects().now_or_never().is_none();
        if goes_on && let Some(WriteOn(runtime)) = response.extensions_mut().remove() {
            return Next::WriteOn(runtime, Box::new(response));
        }
        let reset = ResetSignal::of(response.extensions());
        let written = tokio::select! {
            biased;
            () = reset => return Next::Reset,
            written = response::write(output, asked, response, goes_on) => written,
            never = feed.run(input) => match never {},
        };
        match written {
            Ok(true) if feed.is_done() => Next::Request,
            _ => Next::End { is_sending: !feed.is_done() },
        }
    }

    /// Writes the response to a request that has been read whole, and closes the connection.
    async fn write_last(mut self, asked: AnswerTerms, response: Response<Body>) {
        if let Some(timeout) = response.extensions().get::<AckTimeout>() {
            // Neither half gives access to the socket.
            let stream = self.input.socket.unsplit(self.output);
            if let Err(error) = timeout.set_on(&stream) {
                tracing::debug!(%error, "failed to set TCP_USER_TIMEOUT");
            }
            (self.input.socket, self.output) = tokio::io::split(stream);
        }
        let mut feed = Feed::done();
        tokio::select! {
            biased;
            _ = response::write(&mut self.output, &asked, response, true) => {}
            // Notices when the client closes its side.
            never = feed.run(&mut self.input) => match never {},
        }
        self.close(false).await;
    }

    async fn refuse(mut self, refusal: BadHead) {
        let _ = self.output.write_all(response::refusal(refusal).as_bytes()).await;
        self.close(true).await;
    }

    async fn take_over(self, TakeOver(takes): TakeOver) {
        let takes = takes.lock().take();
        if let Some(takes) = takes {
            let stream = self.input.socket.unsplit(self.output);
            takes((Box::new(stream), self.input.bytes)).await;
        }
    }

    /// Closes the connection; first its own side if the client may still be sending.
    async fn close(mut self, is_sending: bool) {
        let _ = self.output.shutdown().await;
        if is_sending {
            let unread = async {
                while self.input.more().await {
                    self.input.bytes.clear();
                }
            };
            let _ = tokio::time::timeout(LINGER, unread).await;
        }
    }
}

/// What Go's server answers without asking a page.
fn without_page(request: &Request<()>, asked: &AnswerTerms) -> Option<Response<Body>> {
    let mut response = Response::new(Body::empty());
    if asked.expects == Expects::Other {
        *response.status_mut() = StatusCode::EXPECTATION_FAILED;
        response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
        return Some(response);
    }
    let is_general = request.method() == Method::OPTIONS && request.uri().path() == "*";
    is_general.then_some(response)
}

/// Tells a client to send the body.
async fn go_on(output: &mut (impl AsyncWrite + Unpin)) -> bool {
    output.write_all(response::CONTINUE).await.is_ok() && output.flush().await.is_ok()
}

/// Waits until the page reads, if somebody wants to know.
async fn told(begun: Option<&Notify>) {
    match begun {
        Some(begun) => begun.notified().await,
        None => std::future::pending().await,
    }
}
