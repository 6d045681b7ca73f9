//! Listening: plain and TLS on one port, HTTP/1 and HTTP/2, every wait bounded.

mod authority;
mod bind;
mod chunked_body;
mod connection_limit;
mod delayed_ping_ack;
mod frame;
mod gate;
mod handshake;
mod keepalive;
mod redirect;
mod requests;
mod socket;

pub use bind::{Listener, bind, bind_with};
pub use gate::PortGate;
pub use keepalive::keepalive;

use crate::app::{App, PeerInfo, ReceiveWindows};
use crate::conn_task::{ConnTask, StreamExecutor};
use crate::connection_workers::{self, EdgeThreads};
use crate::http1;
use crate::tls::{ServerTls, TlsInfo};
use axum::http::Request;
use bytes::BytesMut;
use chunked_body::{PIECE_BYTES, Pieces};
use connection_limit::Places;
use delayed_ping_ack::LatePong;
use gate::Acceptor;
use handshake::secure;
use hyper::body::Incoming;
use hyper::server::conn::http2;
use hyper_util::rt::{TokioIo, TokioTimer};
use redirect::ConnectionControl;
use rusd_base::file_limit;
use socket::{Detached, Socket};
use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::os::fd::AsFd;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite};
use tokio::sync::watch;
use tokio::task::JoinSet;

/// A connection that has sent nothing for so long closes when its place is wanted. Until then it
/// may wait, as in etcd: libraries open some for later.
pub const FIRST_BYTE_TIMEOUT: Duration = Duration::from_secs(30);
/// At a port that serves only TLS it closes after this in any case, since etcd 3.5.33, 3.6.14 and
/// 3.7.1 (v3.7.4 `client/pkg/transport/listener_tls.go` tlsHandshakeTimeout).
const TLS_FIRST_BYTE_TIMEOUT: Duration = Duration::from_secs(10);
/// A TLS handshake and the checks after it end within this time.
pub const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(20);
/// The same for an HTTP/1 connection that waits for a request, or for the rest of its headers. At a
/// port for members it closes in any case (etcd v3.5.17 `server/embed/etcd.go` ReadTimeout).
pub const HEADER_READ_TIMEOUT: Duration = Duration::from_secs(300);
/// After a shutdown, open connections may finish for this long.
pub const SHUTDOWN_GRACE: Duration = Duration::from_secs(5);
/// First and longest pause after a failed accept (no file descriptors left, mostly).
const ACCEPT_PAUSE: (Duration, Duration) = (Duration::from_millis(5), Duration::from_secs(1));
/// Header bytes of one request (Go: 1 MiB).
const HEADER_BYTES_MAX: u32 = 1024 * 1024;
/// Streams that a client may reset before the server takes them up. While the member is busy the
/// timeouts of all requests of a process may end.
const PENDING_RESETS_MAX: usize = 16 * 1024;
/// Streams of one connection that may end with an error of its client's making, in all its life: a
/// connection lives for months. What remains of refused requests does not count.
const FAULTS_MAX: usize = 16 * 1024;
/// The first byte of every TLS record of a handshake.
const TLS_HANDSHAKE_BYTE: u8 = 0x16;
/// With what HTTP/2 begins (RFC 9113 §3.4).
const HTTP2_PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
/// Bytes that are read at once to find out which protocol a client speaks.
const FIRST_BYTES: usize = 4096;

/// What a listener speaks and its bounds.
#[derive(Clone, Debug)]
pub struct ServeOptions {
    /// TLS is spoken.
    pub tls: Option<Arc<TlsInfo>>,
    /// Plain HTTP is spoken. Together with `tls` the first byte decides.
    pub plain: bool,
    /// Peer rules and words: the client's SAN is checked.
    pub peer: bool,
    /// `--max-concurrent-streams`.
    pub max_concurrent_streams: u32,
    /// `--grpc-keepalive-interval`; `None` sends no HTTP/2 pings.
    pub keepalive_interval: Option<Duration>,
    /// `--grpc-keepalive-timeout`.
    pub keepalive_timeout: Duration,
    /// Further connections wait in the kernel, as do all for which there are no files.
    pub max_connections: usize,
    /// Where connections are served; on the listener's own runtime if `None`.
    pub threads: Option<Arc<EdgeThreads>>,
    /// Among which those by HTTP/1 count.
    pub answers: http1::Answers,
}

impl Default for ServeOptions {
    fn default() -> Self {
        Self {
            tls: None,
            plain: true,
            peer: false,
            max_concurrent_streams: u32::MAX,
            keepalive_interval: Some(Duration::from_secs(2 * 60 * 60)),
            keepalive_timeout: Duration::from_secs(20),
            max_connections: usize::MAX,
            threads: None,
            answers: http1::Answers::default(),
        }
    }
}

struct Server<A> {
    options: ServeOptions,
    tls: Option<ServerTls>,
    app: A,
    stopping: watch::Receiver<bool>,
}

/// Serves until `shutdown` completes, then lets connections finish for [`SHUTDOWN_GRACE`].
/// Fails only at the start, when the TLS files cannot be used.
pub async fn serve(
    listener: Listener,
    options: ServeOptions,
    app: impl App,
    shutdown: impl Future<Output = ()> + Send,
) -> io::Result<()> {
    serve_shared(Arc::new(listener), options, app, shutdown).await
}

/// [`serve`] on a socket that stays bound while it has another owner, who may serve it next.
pub async fn serve_shared(
    listener: Arc<Listener>,
    options: ServeOptions,
    app: impl App,
    shutdown: impl Future<Output = ()> + Send,
) -> io::Result<()> {
    serve_gated(listener, None, options, app, shutdown).await
}

/// [`serve_shared`] on a port that `gate` may close, if the listener has no other owner.
pub async fn serve_gated(
    listener: Arc<Listener>,
    gate: Option<PortGate>,
    options: ServeOptions,
    app: impl App,
    shutdown: impl Future<Output = ()> + Send,
) -> io::Result<()> {
    let (stop, stopping) = watch::channel(false);
    let tls = match &options.tls {
        Some(info) if info.is_empty() => {
            let text = format!(
                "cannot listen on TLS for {}: KeyFile and CertFile are not presented",
                listener.local_addr()
            );
            return Err(io::Error::new(io::ErrorKind::InvalidInput, text));
        }
        Some(info) => Some(ServerTls::new(info.clone())?),
        None => None,
    };
    let places = Places::new(options.max_connections, options.peer);
    let address = listener.local_addr();
    let mut listener = Acceptor::new(listener, gate);
    let shared = Arc::new(Server { options, tls, app, stopping });
    let mut tasks = JoinSet::new();
    let mut pause = ACCEPT_PAUSE.0;
    let mut shutdown = std::pin::pin!(shutdown);
    loop {
        let next = async {
            let held = places.take(&address).await;
            (listener.accept().await, held)
        };
        tokio::select! {
            () = &mut shutdown => break,
            Some(_) = tasks.join_next(), if !tasks.is_empty() => {}
            (accepted, held) = next => match accepted {
                Ok((socket, remote)) => {
                    pause = ACCEPT_PAUSE.0;
                    let shared = shared.clone();
                    let place = shared.options.threads.as_ref().and_then(|threads| threads.place());
                    let Some(place) = place else {
                        tasks.spawn(async move {
                            connection(&shared, socket, remote, (held, None)).await;
                        });
                        continue;
                    };
                    let runtime = place.runtime.clone();
                    let moved = async move {
                        // A socket that the system will not hand over is gone.
                        if let Ok(socket) = socket.detach().and_then(Detached::attach) {
                            connection(&shared, socket, remote, (held, Some(place))).await;
                        }
                    };
                    tasks.spawn_on(moved, &runtime);
                }
                Err(error) => {
                    let out_of_files = file_limit::are_out(&error);
                    tracing::warn!(%error, address, out_of_files, "failed to accept");
                    tokio::select! {
                        () = &mut shutdown => break,
                        () = tokio::time::sleep(pause) => {}
                    }
                    pause = (pause * 2).min(ACCEPT_PAUSE.1);
                }
            },
        }
    }
    drop(listener);
    let _ = stop.send(true);
    let drained = async { while tasks.join_next().await.is_some() {} };
    // What is left is aborted with the set.
    let _ = tokio::time::timeout(SHUTDOWN_GRACE, drained).await;
    Ok(())
}

fn builder(
    options: &ServeOptions,
    windows: ReceiveWindows,
    streams: StreamExecutor,
) -> http2::Builder<StreamExecutor> {
    let mut http = http2::Builder::new(streams);
    http.timer(TokioTimer::new())
        // Pages get theirs from their `App`; gRPC's answers have none, as in Go.
        .auto_date_header(false)
        .initial_stream_window_size(windows.stream_bytes)
        .initial_connection_window_size(windows.connection_bytes)
        // Not told where there is no limit, as by Go's gRPC. The library keeps streams that it has
        // reset for 5 s: twice as many as may be open, or 8,192 where nothing is told.
        .max_concurrent_streams(Some(options.max_concurrent_streams).filter(|&max| max < u32::MAX))
        .max_send_buf_size(PIECE_BYTES)
        .max_header_list_size(HEADER_BYTES_MAX)
        .max_pending_accept_reset_streams(PENDING_RESETS_MAX)
        .max_local_error_reset_streams(FAULTS_MAX)
        .keep_alive_interval(options.keepalive_interval)
        .keep_alive_timeout(options.keepalive_timeout);
    http
}

/// The places that a connection takes: among all, and on a thread.
type Held = (connection_limit::Place, Option<connection_workers::ThreadPlace>);

/// One connection from its first byte to its end. The waits for a first byte stay small: what
/// follows is boxed when it starts.
async fn connection<A: App>(
    shared: &Arc<Server<A>>,
    socket: Socket,
    remote: Option<SocketAddr>,
    held: Held,
) {
    let mut stopping = shared.stopping.clone();
    let is_strict = !shared.options.plain && rusd_base::release::since(33);
    let timeout = if is_strict { TLS_FIRST_BYTE_TIMEOUT } else { FIRST_BYTE_TIMEOUT };
    let first = tokio::select! {
        _ = stopping.wait_for(|stop| *stop) => return,
        () = overdue(timeout, is_strict) => return,
        first = socket.peek() => first,
    };
    // Nothing or an error: there is no one to tell.
    let Ok(Some(byte)) = first else { return };
    let addr = remote.map_or_else(|| "@".to_owned(), |addr| addr.to_string());
    let tls = match &shared.tls {
        Some(tls) if byte == TLS_HANDSHAKE_BYTE || !shared.options.plain => tls,
        None if byte == TLS_HANDSHAKE_BYTE => return,
        _ if !shared.options.plain => return,
        _ => {
            let info = PeerInfo { common_name: None, tls: false, addr: addr.into() };
            return Box::pin(http(shared, socket, info, held)).await;
        }
    };
    Box::pin(secure(shared, tls, socket, remote, addr, held)).await;
}

/// Go prints the authority of every HTTP/2 request when asked to through `GODEBUG`.
fn authority_debug() -> bool {
    static ON: OnceLock<bool> = OnceLock::new();
    *ON.get_or_init(|| {
        std::env::var("GODEBUG").is_ok_and(|all| all.split(',').any(|one| one == "http2debug=2"))
    })
}

/// Ends when a connection has waited for `after`, at a client port not before its place is wanted.
async fn overdue(after: Duration, is_strict: bool) {
    tokio::time::sleep(after).await;
    if !is_strict {
        connection_limit::wanted().await;
    }
}

/// What a client says first, and whether it is HTTP/2.
async fn first_bytes(stream: &mut (impl AsyncRead + Unpin)) -> (BytesMut, bool) {
    let mut first = BytesMut::with_capacity(FIRST_BYTES);
    while first.len() < HTTP2_PREFACE.len() && HTTP2_PREFACE.starts_with(&first) {
        if !matches!(stream.read_buf(&mut first).await, Ok(1..)) {
            return (first, false);
        }
    }
    let is_http2 = first.starts_with(HTTP2_PREFACE);
    (first, is_http2)
}

async fn http<A, S>(shared: &Arc<Server<A>>, mut stream: S, info: PeerInfo, held: Held)
where
    A: App,
    S: AsyncRead + AsyncWrite + AsFd + Unpin + Send + 'static,
{
    let mut stopping = shared.stopping.clone();
    let is_peer = shared.options.peer;
    let (first, is_http2) = tokio::select! {
        _ = stopping.wait_for(|stop| *stop) => return,
        () = overdue(HEADER_READ_TIMEOUT, is_peer) => return,
        first = first_bytes(&mut stream) => first,
    };
    if is_http2 {
        return Box::pin(http2(shared, stream, first, info, held)).await;
    }
    let overdue = || overdue(HEADER_READ_TIMEOUT, is_peer);
    let (app, answers) = (&shared.app, &shared.options.answers);
    let serving = http1::serve(app, stream, first, &info, overdue, answers, stopping.clone());
    let mut serving = Box::pin(serving);
    tokio::select! {
        () = &mut serving => return,
        _ = stopping.wait_for(|stop| *stop) => {}
    }
    let _ = tokio::time::timeout(SHUTDOWN_GRACE, serving).await;
}

async fn http2<A, S>(
    shared: &Arc<Server<A>>,
    stream: S,
    first: BytesMut,
    info: PeerInfo,
    held: Held,
) where
    A: App,
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    redirect::delay_settings(&shared.app).await;
    let control = Arc::new(ConnectionControl::default());
    let handler = (shared.app.clone(), control.clone());
    let service = hyper::service::service_fn(move |mut request: Request<Incoming>| {
        if authority_debug()
            && let Some(authority) = request.uri().authority()
        {
            let line = format!(
                "http2: decoded hpack field header field \":authority\" = \"{authority}\"\n"
            );
            let _ = io::Write::write_all(&mut io::stderr(), line.as_bytes());
        }
        request.extensions_mut().insert(info.clone());
        let (app, control) = handler.clone();
        async move { control.call(&app, request).await.map(|response| response.map(Pieces::new)) }
    });
    let streams = StreamExecutor::default();
    let http = builder(&shared.options, shared.app.receive_windows(), streams.clone());
    let mut stream = LatePong::new(stream, first, held);
    let serve = async {
        let connection = http.serve_connection(TokioIo::new(&mut stream), service);
        let mut serving = ConnTask::new(connection, streams);
        let mut stopping = shared.stopping.clone();
        tokio::select! {
            _ = &mut serving => return,
            _ = stopping.wait_for(|stop| *stop) => {}
            () = control.goaway_due(&shared.app) => {}
        }
        serving.connection().graceful_shutdown();
        // Open streams have no time limit until the listener stops.
        tokio::select! {
            _ = &mut serving => return,
            _ = stopping.wait_for(|stop| *stop) => {}
        }
        let _ = tokio::time::timeout(SHUTDOWN_GRACE, serving).await;
    };
    tokio::select! {
        biased;
        () = serve => {}
        () = control.close_due() => {}
        () = control.all_refused() => redirect::refuse_all(stream).await,
    }
}
