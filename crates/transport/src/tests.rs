//! Listeners and connectors against each other, against curl, and against hostile clients.

mod tls;

use super::app::PeerInfo;
use super::listen::{Listener, ServeOptions, bind, serve};
use super::tls::{Connector, Io, TlsInfo, check_san_by, go_text, self_cert};
use axum::extract::Extension;
use bytes::Bytes;
use http_body_util::{BodyExt as _, Full};
use hyper_util::rt::{TokioExecutor, TokioIo};
use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, CertifiedIssuer, DnType,
    IsCa, KeyIdMethod, KeyPair, RevokedCertParams, SerialNumber,
};
use rusd_base::url::Url;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::oneshot;

pub(super) type Ca = CertifiedIssuer<'static, KeyPair>;

fn params(cn: &str, names: &[&str]) -> CertificateParams {
    let names: Vec<String> = names.iter().map(|name| (*name).to_owned()).collect();
    let mut params = CertificateParams::new(names).unwrap();
    params.distinguished_name = rcgen::DistinguishedName::new();
    if !cn.is_empty() {
        params.distinguished_name.push(DnType::CommonName, cn);
    }
    params
}

fn ca(dir: &Path, name: &str) -> Ca {
    let mut params = params(name, &["localhost", "127.0.0.1"]);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.key_usages = vec![
        rcgen::KeyUsagePurpose::KeyCertSign,
        rcgen::KeyUsagePurpose::CrlSign,
        rcgen::KeyUsagePurpose::DigitalSignature,
    ];
    let ca = CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap();
    std::fs::write(dir.join(format!("{name}.pem")), ca.pem()).unwrap();
    std::fs::write(dir.join(format!("{name}.key")), ca.key().serialize_pem()).unwrap();
    ca
}

fn issue(dir: &Path, ca: &Ca, file: &str, cn: &str, names: &[&str], serial: u64) {
    let key = KeyPair::generate().unwrap();
    let mut params = params(cn, names);
    params.serial_number = Some(SerialNumber::from(serial));
    let cert = params.signed_by(&key, ca).unwrap();
    std::fs::write(dir.join(format!("{file}.pem")), cert.pem()).unwrap();
    std::fs::write(dir.join(format!("{file}.key")), key.serialize_pem()).unwrap();
}

const NAMES: [&str; 2] = ["localhost", "127.0.0.1"];

/// A CA and the certificates that the tests share.
pub(super) fn certs() -> (TempDir, Ca) {
    let dir = tempfile::tempdir().unwrap();
    let ca = ca(dir.path(), "ca");
    issue(dir.path(), &ca, "server", "example.com", &NAMES, 11);
    issue(dir.path(), &ca, "client", "alice", &NAMES, 12);
    issue(dir.path(), &ca, "revoked", "mallory", &NAMES, 0xabcd);
    issue(dir.path(), &ca, "nocn", "", &NAMES, 14);
    issue(dir.path(), &ca, "elsewhere", "bob", &["10.1.2.3"], 15);
    (dir, ca)
}

pub(super) fn info(dir: &Path, cert: &str, ca: Option<&str>) -> TlsInfo {
    let file = |name: String| Some(dir.join(name));
    TlsInfo {
        cert_file: file(format!("{cert}.pem")),
        key_file: file(format!("{cert}.key")),
        trusted_ca_file: ca.map(|ca| dir.join(format!("{ca}.pem"))),
        ..TlsInfo::default()
    }
}

fn url(scheme: &str, host: &str) -> Url {
    Url { scheme: scheme.into(), host: host.into(), path: String::new() }
}

pub(super) struct Running {
    pub(super) addr: String,
    stop: Option<oneshot::Sender<()>>,
    task: tokio::task::JoinHandle<std::io::Result<()>>,
}

async fn who(Extension(info): Extension<PeerInfo>) -> String {
    format!("{} {}", info.common_name.as_deref().unwrap_or("-"), info.tls)
}

/// A runtime whose one thread is named "elsewhere".
static ELSEWHERE: std::sync::LazyLock<tokio::runtime::Runtime> = std::sync::LazyLock::new(|| {
    let mut builder = tokio::runtime::Builder::new_multi_thread();
    builder.worker_threads(1).thread_name("elsewhere").enable_all().build().unwrap()
});

/// Responds with the name of the thread that polls the body.
async fn elsewhere() -> impl axum::response::IntoResponse {
    let name = async { std::io::Result::Ok(std::thread::current().name().unwrap().to_owned()) };
    let body = axum::body::Body::from_stream(futures_util::stream::once(name));
    (Extension(crate::http1::WriteOn(ELSEWHERE.handle().clone())), body)
}

#[tokio::test]
async fn a_connection_that_is_dialed_elsewhere_outlives_that_runtime() {
    let server = run(None, true, false);
    let dialer = tokio::runtime::Builder::new_multi_thread().enable_all().build().unwrap();
    let connector = Connector::new(Arc::default(), Vec::new()).dialing_on(dialer.handle().clone());
    let stream = connector.connect(&url("http", &server.addr)).await.unwrap();
    tokio::task::spawn_blocking(|| drop(dialer)).await.unwrap();
    assert!(request(stream, "").await.unwrap().ends_with("- false"));
    assert!(connector.connect(&url("http", &server.addr)).await.is_err());
}

/// Bytes of what `/large` answers.
const LARGE: usize = 4 * 1024 * 1024;

fn app() -> axum::Router {
    let slow = || async {
        tokio::time::sleep(Duration::from_millis(300)).await;
        "slow"
    };
    let host = |uri: http::Uri, headers: http::HeaderMap| async move {
        let authority = uri.authority().map(ToString::to_string);
        let field = || headers.get("host").map(|host| host.to_str().unwrap().to_owned());
        format!("host {}", authority.or_else(field).unwrap_or_default())
    };
    let late = |body: axum::body::Body| async {
        tokio::time::sleep(Duration::from_millis(500)).await;
        axum::body::to_bytes(body, usize::MAX).await.unwrap().len().to_string()
    };
    axum::Router::new()
        .route("/who", axum::routing::get(who))
        .route("/host", axum::routing::get(host))
        .route("/late", axum::routing::post(late))
        .route("/elsewhere", axum::routing::get(elsewhere))
        .route("/slow", axum::routing::get(slow))
        .route("/large", axum::routing::get(|| async { vec![b'x'; LARGE] }))
}

fn start(listener: Listener, options: ServeOptions) -> Running {
    let addr = listener.local_addr();
    let (stop, stopped) = oneshot::channel::<()>();
    let task = tokio::spawn(serve(listener, options, app(), async {
        let _ = stopped.await;
    }));
    Running { addr, stop: Some(stop), task }
}

pub(super) fn run(tls: Option<TlsInfo>, plain: bool, peer: bool) -> Running {
    let options = ServeOptions { tls: tls.map(Arc::new), plain, peer, ..ServeOptions::default() };
    start(bind(&url("http", "127.0.0.1:0")).unwrap(), options)
}

impl Running {
    pub(super) async fn stop(mut self) {
        let _ = self.stop.take().unwrap().send(());
        tokio::time::timeout(Duration::from_secs(9), self.task).await.unwrap().unwrap().unwrap();
    }

    fn port(&self) -> &str {
        self.addr.rsplit(':').next().unwrap()
    }
}

async fn request(mut stream: Box<dyn Io>, extra: &str) -> std::io::Result<String> {
    let text = format!("GET /who HTTP/1.1\r\nhost: x\r\nconnection: close\r\n{extra}\r\n");
    stream.write_all(text.as_bytes()).await?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await?;
    Ok(answer)
}

/// The answer's last line, or the error in Go's words.
pub(super) async fn ask(tls: Option<TlsInfo>, scheme: &str, host: &str) -> Result<String, String> {
    let connector = Connector::new(Arc::new(tls.unwrap_or_default()), Vec::new());
    let result = async { request(connector.connect(&url(scheme, host)).await?, "").await };
    match result.await {
        Ok(answer) => Ok(answer.lines().last().unwrap_or_default().to_owned()),
        Err(error) => Err(go_text(&error)),
    }
}

async fn curl(args: &[&str]) -> Option<(bool, String)> {
    let args: Vec<String> = args.iter().map(|arg| (*arg).to_owned()).collect();
    let run = move || std::process::Command::new("curl").args(args).output();
    let out = tokio::task::spawn_blocking(run).await.unwrap().ok()?;
    Some((out.status.success(), String::from_utf8_lossy(&out.stdout).into_owned()))
}

/// Collects what the crate logs on this thread.
#[derive(Clone, Default)]
pub(super) struct Log(Arc<parking_lot::Mutex<Vec<u8>>>);

impl std::io::Write for Log {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        self.0.lock().extend_from_slice(bytes);
        Ok(bytes.len())
    }
    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

impl Log {
    pub(super) fn capture() -> (Self, tracing::subscriber::DefaultGuard) {
        // While there is only one subscriber, tracing asks the thread that first reaches an event
        // whether it is wanted, and caches that. A test without a subscriber would silence it.
        static SECOND: std::sync::OnceLock<tracing::Dispatch> = std::sync::OnceLock::new();
        SECOND.get_or_init(|| tracing::Dispatch::new(tracing_subscriber::registry()));
        let log = Self::default();
        let writer = log.clone();
        let subscriber =
            tracing_subscriber::fmt().json().with_writer(move || writer.clone()).finish();
        (log, tracing::subscriber::set_default(subscriber))
    }

    pub(super) async fn has(&self, parts: &[&str]) {
        for _ in 0..300 {
            let text = String::from_utf8_lossy(&self.0.lock()).into_owned();
            if text.lines().any(|line| parts.iter().all(|part| line.contains(part))) {
                return;
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        panic!("no {parts:?} in {}", String::from_utf8_lossy(&self.0.lock()));
    }
}

#[tokio::test]
async fn both_protocols_on_one_port() {
    let (dir, _) = certs();
    let server = run(Some(info(dir.path(), "server", None)), true, false);
    let client = TlsInfo { trusted_ca_file: Some(dir.path().join("ca.pem")), ..TlsInfo::default() };
    assert_eq!(ask(None, "http", &server.addr).await, Ok("- false".into()));
    assert_eq!(ask(Some(client.clone()), "https", &server.addr).await, Ok("- true".into()));
    let wrong = TlsInfo { server_name: Some("other".into()), ..client };
    let error = ask(Some(wrong), "https", &server.addr).await.unwrap_err();
    assert!(error.contains("not other"), "{error}");
    let (plain, secure) =
        (format!("http://{}/who", server.addr), format!("https://localhost:{}/who", server.port()));
    let ca = dir.path().join("ca.pem");
    let ca = ca.to_str().unwrap();
    for (args, text) in [
        (vec!["-s", &plain], "- false"),
        (vec!["-s", "--http2-prior-knowledge", &plain], "- false"),
        // The h2c upgrade is ignored: HTTP/1.1 answers.
        (vec!["-s", "-w", "%{http_version}", "--http2", &plain], "- false1.1"),
        (vec!["-s", "-w", "%{http_version}", "--http1.1", "--cacert", ca, &secure], "- true1.1"),
        (vec!["-s", "-w", "%{http_version}", "--http2", "--cacert", ca, &secure], "- true2"),
        (vec!["-s", "--tls-max", "1.2", "--cacert", ca, &secure], "- true"),
        (vec!["-s", "--no-alpn", "--cacert", ca, &secure], "- true"),
    ] {
        let Some(have) = curl(&args).await else { break };
        assert_eq!(have, (true, text.to_owned()), "{args:?}");
    }
    server.stop().await;
}

/// A watch has its events beside the lists of others on its connection.
#[tokio::test]
async fn a_small_response_is_not_behind_large_ones() {
    const WINDOW: u32 = 1024 * 1024;
    const LARGE_ONES: usize = 8;
    let server = run(None, true, false);
    let io = tokio::net::TcpStream::connect(&server.addr).await.unwrap();
    let (client, driver) = hyper::client::conn::http2::Builder::new(TokioExecutor::new())
        .initial_stream_window_size(WINDOW)
        .initial_connection_window_size(WINDOW)
        .handshake::<_, Full<Bytes>>(TokioIo::new(io))
        .await
        .unwrap();
    tokio::spawn(driver);
    let get = |path: &str| {
        let request = http::Request::get(format!("http://x{path}")).body(Full::default()).unwrap();
        client.clone().send_request(request)
    };
    let read = Arc::new(AtomicUsize::new(0));
    let mut readers = tokio::task::JoinSet::new();
    for _ in 0..LARGE_ONES {
        let (asked, read) = (get("/large"), read.clone());
        readers.spawn(async move {
            let mut body = asked.await.unwrap().into_body();
            while let Some(frame) = body.frame().await {
                read.fetch_add(frame.unwrap().into_data().unwrap().len(), Ordering::Relaxed);
            }
        });
    }
    while read.load(Ordering::Relaxed) < LARGE {
        tokio::task::yield_now().await;
    }
    let before = read.load(Ordering::Relaxed);
    let small = get("/who").await.unwrap().into_body().collect().await.unwrap().to_bytes();
    let beside = read.load(Ordering::Relaxed) - before;
    assert_eq!(small, "- false");
    assert!(beside < 3 * WINDOW as usize, "{beside} bytes of others came before it");
    while let Some(read) = readers.join_next().await {
        read.unwrap();
    }
    assert_eq!(read.load(Ordering::Relaxed), LARGE_ONES * LARGE);
    server.stop().await;
}

#[tokio::test]
async fn only_one_protocol() {
    let (dir, _) = certs();
    let (log, _guard) = Log::capture();
    let plain = run(None, true, false);
    let any = TlsInfo { insecure_skip_verify: true, ..TlsInfo::default() };
    assert!(ask(Some(any), "https", &plain.addr).await.is_err());
    assert_eq!(ask(None, "http", &plain.addr).await, Ok("- false".into()));
    let secure = run(Some(info(dir.path(), "server", None)), false, false);
    let _ = ask(None, "http", &secure.addr).await;
    log.has(&[
        "rejected connection on client endpoint",
        "first record does not look like a TLS handshake",
    ])
    .await;
    plain.stop().await;
    secure.stop().await;
}

#[tokio::test]
async fn unix_sockets() {
    let (dir, _) = certs();
    let path = dir.path().join("sock:1");
    std::fs::write(&path, "stale").unwrap();
    let host = path.to_str().unwrap();
    let options = ServeOptions {
        tls: Some(Arc::new(info(dir.path(), "server", None))),
        ..ServeOptions::default()
    };
    let server = start(bind(&url("unix", host)).unwrap(), options);
    assert_eq!(ask(None, "unix", host).await, Ok("- false".into()));
    let client = TlsInfo {
        trusted_ca_file: Some(dir.path().join("ca.pem")),
        server_name: Some("localhost".into()),
        ..TlsInfo::default()
    };
    assert_eq!(ask(Some(client), "unixs", host).await, Ok("- true".into()));
    server.stop().await;
    assert!(!path.exists());
}

#[tokio::test]
async fn stalls_and_garbage_do_not_hurt() {
    let (dir, _) = certs();
    let server = run(Some(info(dir.path(), "server", None)), true, false);
    let mut held = Vec::new();
    for start in
        [&b""[..], b"\x16", b"\x16\x03\x01\x02\x00\x01", b"PRI * HTTP/2.0\r\n", b"GET / HT"]
    {
        for _ in 0..40 {
            let mut stream = tokio::net::TcpStream::connect(&server.addr).await.unwrap();
            stream.write_all(start).await.unwrap();
            held.push(stream);
        }
    }
    let mut seed = 1u32;
    for _ in 0..60 {
        let junk: Vec<u8> = (0..200)
            .map(|_| {
                seed = seed.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
                seed.to_be_bytes()[0]
            })
            .collect();
        for first in [None, Some(0x16u8)] {
            let mut stream = tokio::net::TcpStream::connect(&server.addr).await.unwrap();
            let _ = stream.write_all(first.as_slice()).await;
            let _ = stream.write_all(&junk).await;
        }
    }
    assert_eq!(ask(None, "http", &server.addr).await, Ok("- false".into()));
    let any = TlsInfo { insecure_skip_verify: true, ..TlsInfo::default() };
    assert_eq!(ask(Some(any), "https", &server.addr).await, Ok("- true".into()));
    server.stop().await;
}

#[tokio::test]
async fn a_full_listener_waits() {
    let options = ServeOptions { max_connections: 1, ..ServeOptions::default() };
    let server = start(bind(&url("http", "localhost:0")).unwrap(), options);
    let held = tokio::net::TcpStream::connect(&server.addr).await.unwrap();
    tokio::time::sleep(Duration::from_millis(50)).await;
    let addr = server.addr.clone();
    let mut waiting = Box::pin(ask(None, "http", &addr));
    assert!(tokio::time::timeout(Duration::from_millis(200), &mut waiting).await.is_err());
    drop(held);
    assert_eq!(waiting.as_mut().await, Ok("- false".into()));
    server.stop().await;
}

#[tokio::test]
async fn shutdown_lets_requests_finish() {
    let server = run(None, true, false);
    let mut stream = tokio::net::TcpStream::connect(&server.addr).await.unwrap();
    stream.write_all(b"GET /slow HTTP/1.1\r\nhost: x\r\n\r\n").await.unwrap();
    tokio::time::sleep(Duration::from_millis(50)).await;
    let reading = tokio::spawn(async move {
        let mut text = String::new();
        stream.read_to_string(&mut text).await.unwrap();
        text
    });
    server.stop().await;
    assert!(reading.await.unwrap().ends_with("slow"));
}

#[tokio::test]
async fn bind_errors_name_the_address() {
    let first = bind(&url("http", "127.0.0.1:0")).unwrap();
    let error = bind(&url("http", &first.local_addr())).unwrap_err();
    assert_eq!(error.kind(), std::io::ErrorKind::AddrInUse);
    assert!(error.to_string().contains(&first.local_addr()));
    assert!(bind(&url("http", "127.0.0.1")).is_err());
    assert!(bind(&url("http", ":0")).is_ok());
}

#[tokio::test]
async fn listen_takes_both_families() {
    use tokio::net::TcpStream;
    for host in ["0.0.0.0", "[::]"] {
        let url = Url::parse(&format!("http://{host}:0")).unwrap();
        let listener = bind(&url).unwrap();
        let address = listener.local_addr();
        let port: u16 = address.rsplit(':').next().unwrap().parse().unwrap();
        TcpStream::connect(("127.0.0.1", port)).await.unwrap();
        // A machine without IPv6 has one family.
        if std::net::TcpListener::bind("[::1]:0").is_ok() {
            TcpStream::connect(("::1", port)).await.unwrap();
        }
        let taken = bind(&Url::parse(&format!("http://{host}:{port}")).unwrap());
        let text = format!("listen tcp {host}:{port}: bind: address already in use");
        assert_eq!(taken.unwrap_err().to_string(), text);
    }
}
