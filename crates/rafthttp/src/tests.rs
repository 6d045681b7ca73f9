//! Transports that talk to each other over real sockets, and to a real etcd if there is one.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::service::TowerToHyperService;
use parking_lot::Mutex;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, UnixListener};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::*;
use rusd_bbolt::testing::{consistent_index, file};
use rusd_obs::metrics::metrics;
use rusd_pb::raftpb::{Entry, MessageType, Snapshot, SnapshotMetadata};

const WAIT: Duration = Duration::from_secs(20);

struct Sink {
    taken: mpsc::UnboundedSender<Message>,
    /// While false, messages are handed over and not answered.
    answers: tokio::sync::watch::Sender<bool>,
    unreachable: AtomicUsize,
    refused: AtomicUsize,
    removed: Mutex<Vec<MemberId>>,
    removed_by: AtomicUsize,
    statuses: Mutex<Vec<(MemberId, bool)>>,
}

/// A database of which as many bytes can be read.
struct Fake {
    file: Bytes,
    readable: usize,
}

impl Image for Fake {
    fn prepare(&mut self) -> Result<Option<u64>, String> {
        Ok(Some(self.file.len() as u64))
    }
    fn read(&mut self, bytes: usize) -> Result<Bytes, String> {
        self.readable = self.readable.checked_sub(bytes).ok_or("the disk is gone")?;
        Ok(self.file.split_to(bytes.min(self.file.len())))
    }
}

fn database(index: u64) -> Bytes {
    let keys = vec![(b"key".to_vec(), vec![7; 5 * 1024 * 1024])];
    file(1, &[("key", keys), ("meta", vec![consistent_index(index)])]).into()
}

fn outgoing(from: u64, to: u64, index: u64, readable: usize) -> Outgoing {
    let metadata = Some(SnapshotMetadata { index, term: 1, ..SnapshotMetadata::default() });
    let snapshot = Some(Snapshot { metadata, ..Snapshot::default() });
    let mut message = Message { from, to, term: 1, snapshot, ..Message::default() };
    message.set_msg_type(MessageType::MsgSnapshot);
    let database = Box::new(Fake { file: database(index), readable });
    Outgoing { message, tree: v2::Store::default().image(), database }
}

impl RaftSink for Sink {
    fn snapshot_status(&self, id: MemberId, delivered: bool) {
        self.statuses.lock().push((id, delivered));
    }
    fn step(&self, message: Message) -> Stepping {
        let sent = self.taken.send(message).map_err(|_| StepError::Stopped);
        let mut answers = self.answers.subscribe();
        Box::pin(async move {
            let _ = answers.wait_for(|answers| *answers).await;
            sent
        })
    }
    fn unreachable(&self, _id: MemberId) {
        self.unreachable.fetch_add(1, Ordering::SeqCst);
    }

    fn refused(&self, _id: MemberId) {
        self.refused.fetch_add(1, Ordering::SeqCst);
    }
    fn is_removed(&self, id: MemberId) -> bool {
        self.removed.lock().contains(&id)
    }
    fn is_known(&self, _id: MemberId) -> bool {
        false
    }
    fn removed_by_peer(&self, _peer: MemberId) {
        self.removed_by.fetch_add(1, Ordering::SeqCst);
    }
}

struct TestMember {
    transport: Transport,
    sink: Arc<Sink>,
    taken: mpsc::UnboundedReceiver<Message>,
    /// Where databases go.
    dir: tempfile::TempDir,
    url: Url,
    server: Option<JoinSet<()>>,
}

/// Connections without TLS.
pub(super) fn plain() -> Connector {
    Connector::new(Arc::default(), Vec::new())
}

pub(super) fn tcp(address: std::net::SocketAddr) -> Url {
    Url { scheme: "http".into(), host: address.to_string(), path: String::new() }
}

/// Serves `router`; aborting the set closes the listener and all connections.
async fn serve(url: &Url, router: axum::Router) -> (Url, JoinSet<()>) {
    let mut tasks = JoinSet::new();
    if url.is_unix() {
        let path = PathBuf::from(format!("{}{}", url.host, url.path));
        let _ = std::fs::remove_file(&path);
        let listener = UnixListener::bind(path).unwrap();
        tasks.spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((io, _)) = listener.accept().await {
                connections.spawn(connection(io, router.clone()));
            }
        });
        return (url.clone(), tasks);
    }
    let listener = TcpListener::bind(&url.host).await.unwrap();
    let url = tcp(listener.local_addr().unwrap());
    tasks.spawn(async move {
        let mut connections = JoinSet::new();
        while let Ok((io, _)) = listener.accept().await {
            connections.spawn(connection(io, router.clone()));
        }
    });
    (url, tasks)
}

async fn connection(io: impl rusd_transport::tls::Io + 'static, router: axum::Router) {
    let builder = hyper_util::server::conn::auto::Builder::new(TokioExecutor::new());
    let _ = builder.serve_connection(TokioIo::new(io), TowerToHyperService::new(router)).await;
}

async fn node_at(id: u64, cluster: u64, url: Url) -> TestMember {
    node_with(id, cluster, url, Duration::from_secs(5)).await
}

async fn node_with(id: u64, cluster: u64, url: Url, read_timeout: Duration) -> TestMember {
    let (taken, rx) = mpsc::unbounded_channel();
    let sink = Arc::new(Sink {
        taken,
        answers: tokio::sync::watch::Sender::new(true),
        unreachable: AtomicUsize::new(0),
        refused: AtomicUsize::new(0),
        removed: Mutex::default(),
        removed_by: AtomicUsize::new(0),
        statuses: Mutex::default(),
    });
    let dir = tempfile::tempdir().unwrap();
    let config = Config {
        local: MemberId(id),
        snap_dir: dir.path().to_owned(),
        cluster: ClusterId(cluster),
        local_urls: vec![url.to_string()],
        connector: plain(),
        dial_timeout: Duration::from_secs(2),
        election_timeout: Duration::from_secs(1),
        read_timeout,
        write_timeout: Duration::from_secs(5),
    };
    let transport = Transport::new(config, Arc::clone(&sink) as Arc<dyn RaftSink>);
    let (url, server) = serve(&url, transport.router()).await;
    TestMember { transport, sink, taken: rx, dir, url, server: Some(server) }
}

async fn node(id: u64, cluster: u64) -> TestMember {
    // The URL is told to peers before anybody listens there.
    let free = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
    node_at(id, cluster, tcp(free)).await
}

fn unix_url(dir: &Path, name: &str) -> Url {
    let path = dir.join(name).to_string_lossy().into_owned();
    Url { scheme: "unix".into(), host: String::new(), path }
}

fn introduce(nodes: &[&TestMember]) {
    for node in nodes {
        for other in nodes {
            let id = other.transport.inner.context.config.local;
            node.transport.add_peer(id, vec![other.url.clone()]);
        }
    }
}

async fn until(what: impl Fn() -> bool) {
    let waited = timeout(WAIT, async {
        while !what() {
            sleep(Duration::from_millis(10)).await;
        }
    });
    waited.await.unwrap();
}

fn writable(node: &TestMember, to: u64) -> bool {
    node.transport.peer(MemberId(to)).is_some_and(|peer| peer.is_writable())
}

fn response(from: u64, to: u64, index: u64) -> Message {
    let mut m = Message { from, to, term: 1, index, ..Message::default() };
    m.set_msg_type(MessageType::MsgAppendResponse);
    m
}

fn append(from: u64, to: u64, index: u64, bytes: usize) -> Message {
    let entry =
        Entry { term: 1, index: index + 1, data: vec![0; bytes].into(), ..Entry::default() };
    let mut m = Message { from, to, term: 1, log_term: 1, index, ..Message::default() };
    m.set_msg_type(MessageType::MsgAppend);
    m.entries.push(entry);
    m
}

async fn expect(node: &mut TestMember, count: usize) -> Vec<Message> {
    let mut out = Vec::new();
    while out.len() < count {
        out.push(timeout(WAIT, node.taken.recv()).await.unwrap().unwrap());
    }
    out
}

async fn both_ways(mut a: TestMember, mut b: TestMember) {
    introduce(&[&a, &b]);
    until(|| writable(&a, 2) && writable(&b, 1)).await;
    for index in 1..=500 {
        a.transport.send(vec![append(1, 2, index, 100)]);
        b.transport.send(vec![response(2, 1, index)]);
    }
    let at_b: Vec<_> = expect(&mut b, 500).await.iter().map(|m| m.index).collect();
    let at_a: Vec<_> = expect(&mut a, 500).await.iter().map(|m| m.index).collect();
    assert_eq!(at_b, (1..=500).collect::<Vec<_>>());
    assert_eq!(at_a, at_b);
    assert!(a.transport.active_since(MemberId(2)).is_some());
    assert_eq!(a.transport.active_peers(), 1);
    // To nobody: dropped in silence.
    a.transport.send(vec![response(1, 9, 1), response(1, 0, 1)]);
    assert_eq!(a.sink.unreachable.load(Ordering::SeqCst), 0);
    a.transport.stop();
    b.transport.stop();
    assert!(a.transport.active_since(MemberId(2)).is_none());
}

/// Members that are connected by their streams alone have dialed neither a POST nor a probe.
#[tokio::test]
async fn streams_leave_the_addresses_for_a_time_without_dns() {
    let (a, b) = (node(1, 7).await, node(2, 7).await);
    introduce(&[&a, &b]);
    until(|| writable(&b, 1)).await;
    let known = a.transport.inner.context.config.connector.last_addresses(&b.url);
    assert_eq!(known, Some(vec![b.url.host.parse().unwrap()]));
}

/// The lookup is left to a runtime that does not run yet, so it times out and asks no name server.
#[tokio::test]
async fn a_dial_goes_to_the_last_addresses_if_its_lookup_fails() {
    let peer = node(2, 7).await;
    for has_last_addresses in [false, true] {
        let dialer = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let connector = plain();
        if has_last_addresses {
            connector.lookup(&peer.url).await.unwrap();
        }
        let connector = connector.dialing_on(dialer.handle().clone());
        let mut dial = Box::pin(client::dial_keep_alive(&connector, &peer.url, WAIT));
        tokio::time::pause();
        // Longer than the lookup's timeout, and shorter than that and `WAIT` together.
        let early = timeout(Duration::from_secs(31), &mut dial).await;
        tokio::time::resume();

        let (stop, stopped) = tokio::sync::oneshot::channel::<()>();
        std::thread::spawn(move || dialer.block_on(stopped));
        let dialed = match early {
            Ok(dialed) => dialed,
            Err(_) => dial.await,
        };
        let expected = if has_last_addresses { Ok(()) } else { Err(std::io::ErrorKind::TimedOut) };
        assert_eq!(dialed.map(drop).map_err(|error| error.kind()), expected);
        drop(stop);
    }
}

#[tokio::test]
async fn a_stream_on_a_dead_link_is_given_up_after_both_timeouts() {
    use rusd_transport::ack_timeout::AckTimeout;
    let (a, b) = (node_with(1, 7, tcp(([127, 0, 0, 1], 0).into()), WAIT).await, node(2, 7).await);
    a.transport.add_peer(MemberId(2), vec![b.url.clone()]);
    for kind in ["message", "msgapp"] {
        let mut headers = wire::introduction(&b.transport.inner.context.config);
        headers.insert(wire::X_RAFT_TO, http::HeaderValue::from_static("1"));
        let path = format!("/raft/stream/{kind}/2");
        let request = client::request(http::Method::GET, &a.url, &path, headers, Bytes::new());
        let service = TowerToHyperService::new(a.transport.router());
        let response = hyper::service::Service::call(&service, request.unwrap()).await.unwrap();
        let expected = AckTimeout(WAIT + a.transport.inner.context.config.write_timeout);
        assert_eq!(response.extensions().get(), Some(&expected), "{kind}");
    }
}

#[tokio::test]
async fn a_removed_member_leaves_no_metrics() {
    let (a, id) = (node(1, 7).await, MemberId(0x90_0e));
    let lines = || metrics().text().lines().filter(|line| line.contains(&id.to_string())).count();
    a.transport.add_peer(id, vec![a.url.clone()]);
    assert!(lines() > 0);
    a.transport.remove_peer(id);
    assert_eq!(lines(), 0);
}

#[tokio::test]
async fn two_members_over_tcp() {
    both_ways(node(1, 7).await, node(2, 7).await).await;
}

#[tokio::test]
async fn a_busy_raft_is_handed_a_bounded_number_of_messages() {
    let (a, mut b) = (node(1, 7).await, node(2, 7).await);
    introduce(&[&a, &b]);
    until(|| writable(&a, 2) && writable(&b, 1)).await;
    b.sink.answers.send_replace(false);
    let count = 4 * STEPS_PENDING_MAX;
    a.transport.send((1..=count as u64).map(|index| append(1, 2, index, 10)).collect());
    expect(&mut b, STEPS_PENDING_MAX + 1).await;
    assert!(timeout(Duration::from_millis(100), b.taken.recv()).await.is_err(), "no more of them");
    b.sink.answers.send_replace(true);
    expect(&mut b, count - STEPS_PENDING_MAX - 1).await;
}

#[tokio::test]
async fn two_members_over_unix_sockets() {
    let dir = tempfile::tempdir().unwrap();
    let a = node_at(1, 7, unix_url(dir.path(), "a")).await;
    let b = node_at(2, 7, unix_url(dir.path(), "b")).await;
    both_ways(a, b).await;
}

#[tokio::test]
async fn three_members_all_pairs() {
    let mut nodes = vec![node(1, 7).await, node(2, 7).await, node(3, 7).await];
    introduce(&nodes.iter().collect::<Vec<_>>());
    for from in 1..=3u64 {
        for to in (1..=3).filter(|to| *to != from) {
            until(|| writable(&nodes[from as usize - 1], to)).await;
            let messages = (1..=50).map(|index| response(from, to, index)).collect();
            nodes[from as usize - 1].transport.send(messages);
        }
    }
    for node in &mut nodes {
        let got = expect(node, 100).await;
        for from in 1..=3 {
            let order: Vec<_> = got.iter().filter(|m| m.from == from).map(|m| m.index).collect();
            assert!(order.is_empty() || order == (1..=50).collect::<Vec<_>>());
        }
    }
}

#[tokio::test]
async fn reconnects_after_the_server_restarts() {
    let (a, mut b) = (node(1, 7).await, node(2, 7).await);
    introduce(&[&a, &b]);
    until(|| writable(&a, 2) && writable(&b, 1)).await;
    // a's server carries the streams that b reads.
    let mut a = a;
    a.server.take().unwrap().shutdown().await;
    until(|| !writable(&a, 2)).await;
    a.server = Some(serve(&a.url, a.transport.router()).await.1);
    until(|| writable(&a, 2)).await;
    a.transport.send(vec![append(1, 2, 5, 10)]);
    let mut got = expect(&mut b, 1).await;
    while got.last().unwrap().index != 5 {
        got = expect(&mut b, 1).await;
    }
}

/// Whether a member reports a peer as ended whose port refuses dials after its streams have ended,
/// by a reset or by a close.
async fn reports_refusal(resets: bool) -> bool {
    let member = node(1, 7).await;
    // It keeps the port from other tests, and refuses connections once the listener is closed.
    let bind = |address| {
        let socket = tokio::net::TcpSocket::new_v4().unwrap();
        socket.set_reuseport(true).unwrap();
        socket.bind(address).unwrap();
        socket
    };
    let reserved = bind(([127, 0, 0, 1], 0).into());
    let address = reserved.local_addr().unwrap();
    let listener = bind(address).listen(8).unwrap();
    member.transport.add_peer(MemberId(2), vec![tcp(address)]);
    let head = "HTTP/1.1 200 OK\r\nX-Server-Version: 3.5.17\r\nTransfer-Encoding: chunked\r\n\r\n";
    let mut streams = Vec::new();
    while streams.len() < 2 {
        let (mut socket, mut request) = (listener.accept().await.unwrap().0, Vec::new());
        while !request.ends_with(b"\r\n\r\n") {
            request.push(socket.read_u8().await.unwrap());
        }
        if request.starts_with(b"GET /raft/stream/") {
            socket.write_all(head.as_bytes()).await.unwrap();
            streams.push(socket);
        }
    }
    drop(listener);
    sleep(2 * DIAL_RETRY).await;
    for socket in streams.into_iter().filter(|_| resets) {
        socket.set_zero_linger().unwrap();
    }
    let reported = until(|| member.sink.refused.load(Ordering::SeqCst) > 0);
    timeout(if resets { 5 * DIAL_RETRY } else { WAIT }, reported).await.is_ok()
}

#[tokio::test]
async fn a_firewall_that_resets_connections_is_not_taken_for_an_ended_peer() {
    assert!(reports_refusal(false).await);
    assert!(!reports_refusal(true).await);
}

#[tokio::test]
async fn posts_while_there_is_no_stream() {
    let (a, mut b) = (node(1, 7).await, node(2, 7).await);
    // b does not know a and never dials it: a has no stream to write to.
    a.transport.add_peer(MemberId(2), vec![b.url.clone()]);
    a.transport.send(vec![response(1, 2, 4)]);
    assert_eq!(expect(&mut b, 1).await[0].index, 4);
    // The introduction of the sender is enough for an answer.
    let mut a = a;
    b.transport.send(vec![response(2, 1, 6)]);
    assert_eq!(expect(&mut a, 1).await[0].index, 6);
    // Nobody listens: unreachable. A port given back by the system would be another test's soon.
    let gone = tcp(([127, 0, 0, 1], 1).into());
    a.transport.add_peer(MemberId(3), vec![gone.clone()]);
    a.transport.send(vec![response(1, 3, 4)]);
    until(|| a.sink.unreachable.load(Ordering::SeqCst) > 0).await;
    until(|| a.sink.refused.load(Ordering::SeqCst) > 0).await;
    // With a second URL that works the next attempts get through.
    a.transport.remove_peer(MemberId(2));
    a.transport.add_peer(MemberId(2), vec![gone, b.url.clone()]);
    let begin = Instant::now();
    loop {
        a.transport.send(vec![response(1, 2, 8)]);
        if timeout(Duration::from_millis(100), b.taken.recv()).await.is_ok() {
            break;
        }
        assert!(begin.elapsed() < WAIT);
    }
}

#[tokio::test]
async fn posts_share_connections() {
    let (a, mut b) = (node(1, 7).await, node(2, 7).await);
    let relay = TcpListener::bind("127.0.0.1:0").await.unwrap();
    a.transport.add_remote(MemberId(2), &tcp(relay.local_addr().unwrap()).to_string());
    let (target, dials) = (b.url.host.clone(), Arc::new(AtomicUsize::new(0)));
    let counter = dials.clone();
    tokio::spawn(async move {
        while let Ok((mut from, _)) = relay.accept().await {
            counter.fetch_add(1, Ordering::SeqCst);
            let mut to = tokio::net::TcpStream::connect(&target).await.unwrap();
            tokio::spawn(async move { tokio::io::copy_bidirectional(&mut from, &mut to).await });
        }
    });
    for index in 1..=20 {
        a.transport.send(vec![response(1, 2, index)]);
        assert_eq!(expect(&mut b, 1).await[0].index, index);
    }
    assert!(dials.load(Ordering::SeqCst) <= PIPELINE_CONNECTIONS, "{dials:?} dials");
}

#[tokio::test]
async fn posts_use_the_connection_of_the_probe_when_no_dial_succeeds() {
    let (a, mut b) = (node(1, 7).await, node(2, 7).await);
    let relay = TcpListener::bind("127.0.0.1:0").await.unwrap();
    a.transport.add_peer(MemberId(2), vec![tcp(relay.local_addr().unwrap())]);
    // Drops the dials of streams, and stops listening with the first probe.
    let mut from = loop {
        let (from, _) = relay.accept().await.unwrap();
        let mut head = [0; 17];
        if from.peek(&mut head).await.is_ok() && head == *b"GET /raft/probing" {
            break from;
        }
    };
    drop(relay);
    let mut to = tokio::net::TcpStream::connect(&b.url.host).await.unwrap();
    tokio::spawn(async move { tokio::io::copy_bidirectional(&mut from, &mut to).await });
    a.transport.send((1..=20).map(|index| response(1, 2, index)).collect());
    assert_eq!(expect(&mut b, 20).await.len(), 20);
}

#[tokio::test]
async fn answers_are_sent_though_the_sender_becomes_a_peer() {
    let mut a = node(1, 7).await;
    let b = node(2, 7).await;
    b.transport.add_remote(MemberId(1), &a.url.to_string());
    b.transport.send((1..=9).map(|index| response(2, 1, index)).collect());
    b.transport.add_peer(MemberId(1), vec![a.url.clone()]);
    let mut indexes: Vec<u64> = expect(&mut a, 9).await.iter().map(|m| m.index).collect();
    indexes.sort_unstable();
    assert_eq!(indexes, Vec::from_iter(1..=9));
}

#[tokio::test]
async fn a_slow_reader_costs_bounded_memory_and_is_unreachable() {
    let a = node(1, 7).await;
    let gone = TcpListener::bind("127.0.0.1:0").await.unwrap();
    a.transport.add_peer(MemberId(2), vec![tcp(gone.local_addr().unwrap())]);
    let mut raw = tokio::net::TcpStream::connect(&a.url.host).await.unwrap();
    let request = "GET /raft/stream/msgapp/2 HTTP/1.1\r\nHost: a\r\nX-Server-From: 2\r\n\
        X-Server-Version: 3.4.45\r\nX-Min-Cluster-Version: 3.0.0\r\nX-Etcd-Cluster-ID: 7\r\n\
        X-Raft-To: 1\r\n\r\n";
    raw.write_all(request.as_bytes()).await.unwrap();
    let mut head = vec![0; 1000];
    let read = timeout(WAIT, raw.read(&mut head)).await.unwrap().unwrap();
    let head = String::from_utf8_lossy(&head[..read]).to_ascii_lowercase();
    assert!(head.starts_with("http/1.1 200"), "{head}");
    assert!(head.contains("x-server-version: 3.5.17") && head.contains("chunked"), "{head}");
    // It never reads on. One shared megabyte, sent often, fills the queue by bytes.
    let big = append(1, 2, 5, 1024 * 1024);
    for _ in 0..200 {
        a.transport.send(vec![big.clone()]);
        tokio::task::yield_now().await;
    }
    let refused = a.sink.unreachable.load(Ordering::SeqCst);
    assert!((80..200).contains(&refused), "{refused}");
    // And within the write timeout it is given up.
    until(|| !a.transport.peer(MemberId(2)).unwrap().is_attached_msgapp()).await;
}

async fn status(url: &Url, path: &str, headers: &[(&'static str, &str)]) -> (u16, String) {
    let mut map = http::HeaderMap::new();
    for (name, value) in headers {
        map.insert(*name, value.parse().unwrap());
    }
    let request = client::request(http::Method::GET, url, path, map, Bytes::new()).unwrap();
    let (response, _guard) = client::exchange(&plain(), url, request, WAIT, WAIT).await.unwrap();
    let status = response.status().as_u16();
    if status == 200 && path.contains("stream") {
        return (status, String::new());
    }
    let body = client::read_all(response.into_body(), 1 << 20, WAIT).await.unwrap();
    (status, String::from_utf8_lossy(&body).into_owned())
}

#[tokio::test]
async fn refusals() {
    let a = node(1, 7).await;
    a.transport.add_peer(MemberId(2), vec![a.url.clone()]);
    a.sink.removed.lock().push(MemberId(4));
    let good = [
        ("x-server-version", "3.5.17"),
        ("x-min-cluster-version", "3.0.0"),
        ("x-etcd-cluster-id", "7"),
        ("x-raft-to", "1"),
    ];
    let with = |name: &str, value: &'static str| {
        good.map(|(key, old)| (key, if key == name { value } else { old }))
    };
    let get =
        async |path: &str, headers: &[(&'static str, &str)]| status(&a.url, path, headers).await;
    let is = |code: u16, text: &str| (code, format!("{text}\n"));
    let path = "/raft/stream/message/2";
    assert_eq!(get(path, &good).await.0, 200);
    let other = with("x-etcd-cluster-id", "8");
    assert_eq!(get(path, &other).await, is(412, "cluster ID mismatch"));
    for (name, value) in [("x-server-version", "2.3.8"), ("x-min-cluster-version", "3.6.0")] {
        assert_eq!(get(path, &with(name, value)).await, is(412, "incompatible version"));
    }
    assert_eq!(get(path, &[]).await, is(412, "incompatible version"));
    assert_eq!(get(path, &with("x-raft-to", "3")).await, is(412, "to field mismatch"));
    assert_eq!(get("/raft/stream/message/4", &good).await, is(410, "removed member"));
    assert_eq!(get("/raft/stream/msgapp/9", &good).await, is(404, "error sender not found"));
    assert_eq!(get("/raft/stream/msgapp/zz", &good).await, is(404, "invalid from"));
    assert_eq!(get("/raft/stream/what/2", &good).await, is(404, "invalid path"));
    assert_eq!(get("/raft", &good).await, is(405, "Method Not Allowed"));
    let (code, body) = get("/raft/probing", &[]).await;
    assert!(code == 200 && body.starts_with("{\"OK\":true,\"Now\":\"20"), "{body}");

    let post = async |path: &str, message: &Message| {
        let mut map = http::HeaderMap::new();
        for (name, value) in good {
            map.insert(name, value.parse().unwrap());
        }
        let body = prost::Message::encode_to_vec(message).into();
        let request = client::request(http::Method::POST, &a.url, path, map, body).unwrap();
        let answer = client::exchange(&plain(), &a.url, request, WAIT, WAIT).await.unwrap();
        answer.0.status().as_u16()
    };
    assert_eq!(post("/raft", &response(2, 1, 1)).await, 204);
    assert_eq!(post("/raft", &response(4, 1, 1)).await, 403);
    assert_eq!(post("/raft", &response(2, 3, 1)).await, 403);
    assert_eq!(post("/raft", &Message { msg_type: 77, ..response(2, 1, 1) }).await, 400);
    assert_eq!(post("/raft/snapshot", &response(2, 1, 1)).await, 400);
}

#[tokio::test]
async fn snapshots_reach_their_member_or_are_said_not_to() {
    const ALL: usize = usize::MAX;
    let (a, mut b) = (node(1, 7).await, node(2, 7).await);
    introduce(&[&a, &b]);
    let to = MemberId(2);
    let told = async |count: usize| {
        until(|| a.sink.statuses.lock().len() == count).await;
        *a.sink.statuses.lock().last().unwrap()
    };
    let files = |dir: &Path| -> Vec<_> {
        std::fs::read_dir(dir).unwrap().map(|file| file.unwrap().path()).collect()
    };
    // A second one while the first is on its way.
    a.transport.send_snapshot(outgoing(1, 2, 40, ALL));
    a.transport.send_snapshot(outgoing(1, 2, 41, ALL));
    until(|| a.sink.statuses.lock().len() == 2).await;
    assert_eq!(*a.sink.statuses.lock(), [(to, false), (to, true)]);
    let message = expect(&mut b, 1).await.remove(0);
    assert_eq!(message.get_snapshot().get_metadata().index, 40);
    assert_eq!(message.get_snapshot().data, v2::Store::default().json());
    let received = files(b.dir.path());
    assert_eq!(received, [b.dir.path().join("0000000000000028.snap.db")]);
    assert!(std::fs::read(&received[0]).unwrap() == database(40));
    // What breaks off in the middle is not taken for all there is.
    a.transport.send_snapshot(outgoing(1, 2, 42, 3 * 1024 * 1024));
    assert_eq!(told(3).await, (to, false));
    until(|| files(b.dir.path()) == received).await;
    std::fs::remove_dir_all(b.dir.path()).unwrap();
    a.transport.send_snapshot(outgoing(1, 2, 43, ALL));
    assert_eq!(told(4).await, (to, false));
    std::fs::create_dir(b.dir.path()).unwrap();
    a.transport.send_snapshot(outgoing(1, 9, 44, ALL));
    assert_eq!(told(5).await, (MemberId(9), false));
    // For another member, and from a removed one.
    b.sink.removed.lock().push(MemberId(1));
    a.transport.send_snapshot(outgoing(1, 2, 46, ALL));
    assert_eq!(told(6).await, (to, false));
    assert!(b.taken.try_recv().is_err());
}

/// A database that pauses once, after its first chunk.
struct Pausing(Box<dyn Image>, usize);

impl Image for Pausing {
    fn prepare(&mut self) -> Result<Option<u64>, String> {
        self.0.prepare()
    }
    fn read(&mut self, bytes: usize) -> Result<Bytes, String> {
        self.1 += 1;
        if self.1 == 2 {
            std::thread::sleep(Duration::from_secs(1));
        }
        self.0.read(bytes)
    }
}

#[tokio::test]
async fn snapshot_survives_a_pause_longer_than_the_read_timeout() {
    let free = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
    let (a, b) = (node(1, 7).await, node_with(2, 7, tcp(free), Duration::from_millis(300)).await);
    introduce(&[&a, &b]);
    let snapshot = outgoing(1, 2, 40, usize::MAX);
    let database = Box::new(Pausing(snapshot.database, 0));
    a.transport.send_snapshot(Outgoing { database, ..snapshot });
    until(|| !a.sink.statuses.lock().is_empty()).await;
    assert_eq!(*a.sink.statuses.lock(), [(MemberId(2), true)]);
}

#[tokio::test]
async fn another_cluster_and_a_removed_member_stay_out() {
    let (a, b) = (node(1, 7).await, node(2, 8).await);
    introduce(&[&a, &b]);
    sleep(Duration::from_millis(500)).await;
    assert!(!writable(&a, 2) && !writable(&b, 1));
    assert!(a.transport.active_since(MemberId(2)).is_none());
    let c = node(3, 7).await;
    a.sink.removed.lock().push(MemberId(3));
    c.transport.add_peer(MemberId(1), vec![a.url.clone()]);
    until(|| c.sink.removed_by.load(Ordering::SeqCst) > 0).await;
}

#[tokio::test]
async fn questions_outside_raft() {
    let members = r#"[{"id":9372538179322589801,"peerURLs":["http://10.0.0.1:2380"],"name":"m1",
        "clientURLs":["http://10.0.0.1:2379"]},
        {"id":2,"peerURLs":["http://b:1"],"isLearner":true}]"#;
    let router = axum::Router::new()
        .route(
            "/version",
            axum::routing::any(|| async { r#"{"etcdserver":"3.4.45","etcdcluster":"3.4.0"}"# }),
        )
        .route(
            "/members",
            axum::routing::any(move || async move { ([("X-Etcd-Cluster-ID", "cdf8")], members) }),
        )
        .route("/leases", axum::routing::post(|body: Bytes| async move { body }));
    let (url, _server) = serve(&tcp(([127, 0, 0, 1], 0).into()), router).await;
    let gone = tcp(([127, 0, 0, 1], 1).into());
    let urls = [gone.clone(), url.clone()];
    let versions = get_version(&plain(), &urls, WAIT).await.unwrap();
    assert_eq!(versions, ("3.4.45".to_owned(), "3.4.0".to_owned()));
    let (cluster, members) = get_members(&plain(), &urls, WAIT).await.unwrap();
    assert_eq!(cluster, ClusterId(0xcdf8));
    assert_eq!(members[0].id, 9372538179322589801);
    assert!(members[1].is_learner && members[1].name.is_empty());
    let body = Bytes::from_static(b"\x08\x01");
    let kind = "application/protobuf";
    let pool = Pool::new(plain());
    for _ in 0..3 {
        let answer = pool.post(&url, "/leases", kind, body.clone(), WAIT).await.unwrap();
        assert_eq!(answer, (http::StatusCode::OK, body.clone()));
    }
    assert!(get_version(&plain(), &[gone], WAIT).await.is_err());
}

#[tokio::test]
async fn many_questions_at_once_share_connections() {
    let slow = |body: Bytes| async move {
        sleep(Duration::from_millis(5)).await;
        body
    };
    let router = axum::Router::new().route("/leases", axum::routing::post(slow));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = tcp(listener.local_addr().unwrap());
    let accepted = Arc::new(AtomicUsize::new(0));
    let counted = accepted.clone();
    tokio::spawn(async move {
        while let Ok((io, _)) = listener.accept().await {
            counted.fetch_add(1, Ordering::Relaxed);
            tokio::spawn(connection(io, router.clone()));
        }
    });
    let pool = Arc::new(Pool::new(plain()));
    let asked: Vec<_> = (0..500)
        .map(|_| {
            let (pool, url) = (pool.clone(), url.clone());
            tokio::spawn(async move {
                let body = Bytes::from_static(b"\x08\x01");
                pool.post(&url, "/leases", "application/protobuf", body, WAIT).await
            })
        })
        .collect();
    for answer in asked {
        assert_eq!(answer.await.unwrap().unwrap().0, http::StatusCode::OK);
    }
    assert_eq!(accepted.load(Ordering::Relaxed), 64);
}

/// The other side sends heartbeats at a third of its own timeout, far too seldom for this one.
#[tokio::test]
async fn raft_read_timeout_ends_a_silent_stream() {
    let free = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
    let a = node_with(1, 7, tcp(free), Duration::from_millis(300)).await;
    let b = node(2, 7).await;
    introduce(&[&a, &b]);
    let peer = MemberId(2);
    let active = || async {
        loop {
            match a.transport.active_since(peer) {
                Some(since) => return since,
                None => sleep(Duration::from_millis(5)).await,
            }
        }
    };
    let first = timeout(WAIT, active()).await.unwrap();
    let again = async {
        while active().await == first {
            sleep(Duration::from_millis(5)).await;
        }
    };
    timeout(WAIT, again).await.expect("the silent stream was taken for dead");
}

/// The peer stands in for a link that carries an open stream, but is too slow for a dial.
#[tokio::test]
async fn a_silent_stream_is_read_until_a_new_one_replaces_it() {
    use axum::response::IntoResponse as _;
    use tokio_stream::wrappers::ReceiverStream;
    let free = tcp(([127, 0, 0, 1], 0).into());
    let mut member = node_with(1, 7, free.clone(), Duration::from_millis(300)).await;
    let dials_allowed = Arc::new(tokio::sync::Semaphore::new(1));
    let (opened, mut streams) = mpsc::unbounded_channel();
    let (allowed, headers) =
        (dials_allowed.clone(), wire::introduction(&member.transport.inner.context.config));
    let stream = move || async move {
        let Ok(permit) = allowed.try_acquire() else {
            return (http::StatusCode::SERVICE_UNAVAILABLE, headers).into_response();
        };
        permit.forget();
        let (frames, body) = mpsc::channel::<std::io::Result<Bytes>>(1);
        opened.send(frames).unwrap();
        (headers, axum::body::Body::from_stream(ReceiverStream::new(body))).into_response()
    };
    let router = axum::Router::new().route("/raft/stream/message/1", axum::routing::get(stream));
    let (url, _server) = serve(&free, router).await;
    member.transport.add_peer(MemberId(2), vec![url]);
    let frame = |index| {
        let mut out = bytes::BytesMut::new();
        codec::Encoder::message().encode(&response(2, 1, index), &mut out);
        Ok(out.freeze())
    };

    let first = timeout(WAIT, streams.recv()).await.unwrap().unwrap();
    for index in 1..=2 {
        sleep(Duration::from_secs(1)).await;
        assert_eq!(member.transport.active_since(MemberId(2)), None);
        first.send(frame(index)).await.expect("the silent stream is open");
        assert_eq!(expect(&mut member, 1).await[0].index, index);
    }
    dials_allowed.add_permits(1);
    let second = timeout(WAIT, streams.recv()).await.unwrap().unwrap();
    timeout(WAIT, first.closed()).await.expect("the replaced stream is closed");
    second.send(frame(3)).await.unwrap();
    assert_eq!(expect(&mut member, 1).await[0].index, 3);
}

#[tokio::test]
async fn slow_tls_handshake_gets_as_long_as_in_etcd() {
    let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = Url { scheme: "https".into(), ..tcp(silent.local_addr().unwrap()) };
    let (member, began) = (node(1, 7).await, Instant::now());
    member.transport.add_peer(MemberId(2), vec![url.clone()]);
    member.transport.send(vec![response(1, 2, 1)]);
    member.transport.send_snapshot(outgoing(1, 2, 40, usize::MAX));
    tokio::spawn(async move {
        let (connector, pool) = (plain(), Pool::new(plain()));
        let (texts, urls) = ([url.to_string()], [url]);
        tokio::join!(
            pool.renew(&texts, 1),
            get_version(&connector, &urls, Duration::from_secs(2)),
            get_members(&connector, &urls, WAIT),
            get_hash_kv(&connector, &texts[0], ClusterId(7), 1, WAIT),
        )
    });

    // Two streams, and the six requests.
    let mut connections = JoinSet::new();
    for _ in 0..8 {
        let (mut socket, _) = timeout(WAIT, silent.accept()).await.unwrap().unwrap();
        connections.spawn(async move {
            let _ = socket.read_to_end(&mut Vec::new()).await;
            began.elapsed().as_secs()
        });
    }
    let seconds = timeout(WAIT, connections.join_all()).await.expect("each handshake is bounded");
    assert!(seconds.iter().all(|&waited| waited >= 10), "{seconds:?}");
}

/// Short, since a peer becomes active again only this long after a failure.
const SHORT_READ_TIMEOUT: Duration = Duration::from_secs(1);

async fn node_with_short_timeout(id: u64) -> TestMember {
    node_with(id, 7, tcp(([127, 0, 0, 1], 0).into()), SHORT_READ_TIMEOUT).await
}

#[tokio::test]
async fn peer_is_active_again_after_a_post_that_fails_once_streams_are_open() {
    let (a, mut b) = (node_with_short_timeout(1).await, node_with_short_timeout(2).await);
    b.sink.answers.send_replace(false);
    // With nobody to take the message, the POST fails when `b` responds.
    b.taken.close();
    a.transport.add_peer(MemberId(2), vec![b.url.clone()]);
    a.transport.send(vec![response(1, 2, 1)]);
    b.transport.add_peer(MemberId(1), vec![a.url.clone()]);
    until(|| writable(&a, 2) && writable(&b, 1)).await;
    b.sink.answers.send_replace(true);
    until(|| a.sink.unreachable.load(Ordering::SeqCst) > 0).await;
    until(|| a.transport.active_peers() == 1).await;
}

/// Returns the sender and the receiver, with their streams open.
async fn pair_after_failed_snapshot() -> (TestMember, TestMember) {
    let (a, b) = (node_with_short_timeout(1).await, node_with_short_timeout(2).await);
    introduce(&[&a, &b]);
    until(|| writable(&a, 2) && writable(&b, 1)).await;
    a.transport.send_snapshot(outgoing(1, 2, 5, 1024 * 1024));
    until(|| a.sink.statuses.lock().contains(&(MemberId(2), false))).await;
    (a, b)
}

#[tokio::test]
async fn peer_is_active_again_after_a_failed_snapshot() {
    let (a, _b) = pair_after_failed_snapshot().await;
    until(|| a.transport.active_peers() == 1).await;
}

#[tokio::test]
async fn peer_stays_inactive_while_its_snapshot_is_in_flight() {
    let (a, b) = pair_after_failed_snapshot().await;
    b.sink.answers.send_replace(false);
    a.transport.send_snapshot(outgoing(1, 2, 5, usize::MAX));
    sleep(2 * SHORT_READ_TIMEOUT).await;
    assert_eq!(a.transport.active_peers(), 0);
    b.sink.answers.send_replace(true);
    until(|| a.transport.active_peers() == 1).await;
}

#[tokio::test]
async fn not_found_is_outdated_if_the_peer_has_connected_during_the_dial() {
    let (a, b) = (node(1, 7).await, node(2, 7).await);
    // Takes the dials that `a` means for `b`, so that the test decides when they get their 404.
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let next_dial = async || loop {
        let (mut socket, _) = timeout(WAIT, listener.accept()).await.unwrap().unwrap();
        let mut request = [0; 4096];
        let length = socket.read(&mut request).await.unwrap();
        if request[..length].starts_with(b"GET /raft/stream") {
            return socket;
        }
    };
    let not_found =
        b"HTTP/1.1 404 Not Found\r\nX-Server-Version: 3.5.17\r\nContent-Length: 0\r\n\r\n";
    a.transport.add_peer(MemberId(2), vec![tcp(listener.local_addr().unwrap())]);
    let (mut outdated, _other_stream) = (next_dial().await, next_dial().await);
    b.transport.add_peer(MemberId(1), vec![a.url.clone()]);
    until(|| a.transport.active_peers() == 1).await;
    let since = a.transport.active_since(MemberId(2));

    outdated.write_all(not_found).await.unwrap();
    let mut dial = next_dial().await;
    assert_eq!(a.transport.active_since(MemberId(2)), since);

    // Later ones count. The second stream of `b` may still outdate one of them.
    for _ in 0..2 {
        dial.write_all(not_found).await.unwrap();
        dial = next_dial().await;
        if a.transport.active_since(MemberId(2)) != since {
            return;
        }
    }
    panic!("a peer that keeps responding with 404 is still active");
}
