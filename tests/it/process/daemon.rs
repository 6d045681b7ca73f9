//! Starts and stops members, and speaks to them. `RUSD_IT_BINARY` names another daemon to run
//! instead, so that a test without failpoints can be put to etcd.

use bytes::Bytes;
use rusd::pb::etcdserverpb as rpc;
use rusd::pb::etcdserverpb::alarm_request::AlarmAction;
use rusd::pb::etcdserverpb::auth_client::AuthClient;
use rusd::pb::etcdserverpb::cluster_client::ClusterClient;
use rusd::pb::etcdserverpb::kv_client::KvClient;
use rusd::pb::etcdserverpb::lease_client::LeaseClient;
use rusd::pb::etcdserverpb::maintenance_client::MaintenanceClient;
use rusd::pb::etcdserverpb::watch_client::WatchClient;
use rusd::pb::v3electionpb::election_client::ElectionClient;
use rusd::pb::v3lockpb::lock_client::LockClient;
use rustix::process::{Pid, Signal, kill_process};
use std::fs::OpenOptions;
use std::os::unix::process::CommandExt as _;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::{Duration, Instant};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpSocket;
use tonic::Status;
use tonic::transport::{Channel, Endpoint};

/// Ports are looked for from here on: below the range from which the system draws those of outgoing
/// connections, which could take one between two lives of a member.
const PORT_FIRST: u16 = 10_000;
/// A run keeps to one block, chosen by its process id, so that two runs rarely meet.
const PORT_BLOCKS: u32 = 5;
const PORTS_PER_BLOCK: u16 = 2_000;
/// Generous: the machine may be busy.
const PATIENCE: Duration = Duration::from_secs(30);

/// A port of this machine that nobody listens on.
pub fn free_port() -> u16 {
    static NEXT: AtomicU16 = AtomicU16::new(0);
    let first = PORT_FIRST + (std::process::id() % PORT_BLOCKS) as u16 * PORTS_PER_BLOCK;
    for _ in 0..PORTS_PER_BLOCK {
        let port = first + NEXT.fetch_add(1, Ordering::Relaxed) % PORTS_PER_BLOCK;
        // It must not listen: a child that another test is starting holds a copy until its exec.
        let probe = TcpSocket::new_v4().unwrap();
        probe.set_reuseaddr(true).unwrap();
        if probe.bind(([127, 0, 0, 1], port).into()).is_ok() {
            return port;
        }
    }
    panic!("no free port");
}

/// One member: its flags and directory last, its process comes and goes.
pub struct Member {
    pub client_port: u16,
    pub name: String,
    pub peer_url: String,
    arguments: Vec<String>,
    environment: Vec<(String, String)>,
    log: PathBuf,
    /// How many files the process may open; as many as the tests if `None`.
    files: Option<u64>,
    /// The user and group that the process runs as; those of the tests if `None`.
    user: Option<u32>,
    process: Option<Child>,
    dir: TempDir,
}

/// Members of one new cluster, not started.
pub fn members(count: usize, extra: &[&str]) -> Vec<Member> {
    let ports: Vec<(u16, u16)> = (0..count).map(|_| (free_port(), free_port())).collect();
    let peer = |i: usize| format!("m{i}=http://127.0.0.1:{}", ports[i].1);
    let cluster = (0..count).map(peer).collect::<Vec<_>>().join(",");
    let member = |(i, &(client, peer)): (usize, &(u16, u16))| {
        let dir = TempDir::new().unwrap();
        let (client_url, peer_url) =
            (format!("http://127.0.0.1:{client}"), format!("http://127.0.0.1:{peer}"));
        let data = dir.path().join("data").display().to_string();
        let name = format!("m{i}");
        let flags = [
            ("--name", &name),
            ("--data-dir", &data),
            ("--listen-client-urls", &client_url),
            ("--advertise-client-urls", &client_url),
            ("--listen-peer-urls", &peer_url),
            ("--initial-advertise-peer-urls", &peer_url),
            ("--initial-cluster", &cluster),
        ];
        let mut arguments: Vec<String> =
            flags.into_iter().flat_map(|(flag, value)| [flag.to_owned(), value.clone()]).collect();
        arguments.extend(extra.iter().map(|&argument| argument.to_owned()));
        let log = dir.path().join("log");
        Member {
            client_port: client,
            name,
            peer_url,
            arguments,
            environment: Vec::new(),
            log,
            files: None,
            user: None,
            process: None,
            dir,
        }
    };
    ports.iter().enumerate().map(member).collect()
}

/// A member that is to join these, not started: its own cluster flag names them and itself.
pub fn joiner(name: &str, others: &[&Member]) -> Member {
    let mut member = members(1, &["--initial-cluster-state", "existing"]).remove(0);
    member.more("--name", name);
    member.name = name.to_owned();
    let all = others.iter().copied().chain([&member]);
    let cluster: Vec<String> = all.map(|m| format!("{}={}", m.name, m.peer_url)).collect();
    member.more("--initial-cluster", &cluster.join(","));
    member
}

/// A gRPC proxy before these members, not started. Tests speak to it as to a member.
pub fn grpc_proxy(before: &[Member], extra: &[&str]) -> Member {
    let mut proxy = members(1, &[]).remove(0);
    let endpoints: Vec<String> =
        before.iter().map(|member| format!("127.0.0.1:{}", member.client_port)).collect();
    let address = format!("127.0.0.1:{}", proxy.client_port);
    let flags = ["--endpoints", &endpoints.join(","), "--listen-addr", &address];
    let words = ["grpc-proxy", "start"].iter().chain(&flags).chain(extra);
    proxy.arguments = words.map(|word| (*word).to_owned()).collect();
    proxy
}

/// A recorder of this member's history, not started. Its data directory is its target.
pub fn recorder(of: &Member) -> Member {
    let mut recorder = members(1, &[]).remove(0);
    recorder.arguments = ["history", "record", "--interval=20ms"].map(str::to_owned).into();
    recorder.more("--endpoints", &format!("127.0.0.1:{}", of.client_port));
    recorder.more("--to", &recorder.data_dir().to_string_lossy());
    recorder
}

/// A single member that serves, with these failpoints.
pub async fn single(failpoints: &str) -> Member {
    single_with(&[], failpoints).await
}

/// The same with more flags.
pub async fn single_with(flags: &[&str], failpoints: &str) -> Member {
    let mut member = members(1, flags).remove(0);
    member.run(failpoints).await;
    member
}

/// A cluster that serves on every member.
pub async fn cluster(count: usize, failpoints: &str) -> Vec<Member> {
    start(members(count, &[]), failpoints).await
}

/// Starts members together; all of them serve.
pub async fn start(mut members: Vec<Member>, failpoints: &str) -> Vec<Member> {
    for member in &mut members {
        member.start(failpoints);
    }
    for member in &members {
        member.ready().await;
    }
    members
}

impl Member {
    /// Starts the process.
    pub fn start(&mut self, failpoints: &str) {
        assert!(self.process.is_none(), "started twice");
        let log = OpenOptions::new().create(true).append(true).open(&self.log).unwrap();
        let binary = std::env::var("RUSD_IT_BINARY")
            .unwrap_or_else(|_| env!("CARGO_BIN_EXE_rusd").to_owned());
        let mut command = match (self.files, self.user) {
            (_, Some(user)) => {
                // The build directory may be closed to that user.
                let copy = self.dir.path().join("rusd");
                if !copy.exists() {
                    assert!(Command::new("cp").arg(binary).arg(&copy).status().unwrap().success());
                }
                std::os::unix::fs::chown(self.dir.path(), Some(user), Some(user)).unwrap();
                let mut command = Command::new(copy);
                command.uid(user).gid(user);
                command
            }
            (Some(files), None) => {
                // The shell becomes the member, so that signals reach it.
                let mut shell = Command::new("sh");
                let script = format!("ulimit -n {files}; exec \"$0\" \"$@\"");
                shell.args(["-c", &script, &binary]);
                shell
            }
            (None, None) => Command::new(binary),
        };
        let process = command
            .args(&self.arguments)
            .env("FAILPOINTS", failpoints)
            .envs(self.environment.iter().cloned())
            .stdin(Stdio::null())
            .stdout(log.try_clone().unwrap())
            .stderr(log)
            .spawn()
            .unwrap();
        self.process = Some(process);
    }

    /// Starts a process that ends by itself, and says why.
    pub async fn fails(&mut self, why: &str) {
        self.start("");
        let (code, log) = (self.ended().await, self.log());
        assert!(code == Some(1) && log.contains(why), "{code:?}, no {why:?} in the log:\n{log}");
    }

    /// Starts the process, and waits until it serves.
    pub async fn run(&mut self, failpoints: &str) {
        self.start(failpoints);
        self.ready().await;
    }

    /// SIGKILL, and a new life that serves.
    pub async fn restart(&mut self, failpoints: &str) {
        self.kill();
        self.run(failpoints).await;
    }

    /// SIGTERM, and the end by it.
    pub async fn stop(&mut self) {
        self.signal(Signal::TERM);
        assert_eq!(self.ended().await, None, "{}", self.log());
    }

    /// Waits until something holds.
    pub async fn until(&self, what: &str, mut holds: impl AsyncFnMut() -> bool) {
        let started = Instant::now();
        while !holds().await {
            assert!(started.elapsed() < PATIENCE, "not {what}; the log:\n{}", self.log());
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    /// Waits until it serves linearizable reads.
    pub async fn ready(&self) {
        let probe = rpc::RangeRequest { key: "ready".into(), ..Default::default() };
        self.until("ready", async || self.kv().range(probe.clone()).await.is_ok()).await;
    }

    /// From the next start on: a flag's last value counts.
    pub fn more(&mut self, flag: &str, value: &str) {
        self.arguments.extend([flag.to_owned(), value.to_owned()]);
    }

    /// From the next start on: a flag is not given.
    pub fn less(&mut self, flag: &str) {
        let at = self.arguments.iter().position(|argument| argument == flag).expect("it is given");
        self.arguments.drain(at..at + 2);
    }

    /// From the next start on: an environment variable.
    pub fn set(&mut self, variable: &str, value: &str) {
        self.environment.push((variable.to_owned(), value.to_owned()));
    }

    /// From the next start on: it may open so many files, and not raise that.
    pub fn limit_files(&mut self, files: u64) {
        self.files = Some(files);
    }

    /// From the next start on: it runs as this user, which needs root.
    pub fn run_as(&mut self, user: Option<u32>) {
        self.user = user;
    }

    /// Everything it has stored is lost.
    pub fn wipe(&self) {
        std::fs::remove_dir_all(self.data_dir()).unwrap();
    }

    pub fn data_dir(&self) -> PathBuf {
        self.dir.path().join("data")
    }

    pub fn channel(&self) -> Channel {
        Endpoint::from_shared(format!("http://127.0.0.1:{}", self.client_port))
            .unwrap()
            .connect_timeout(Duration::from_secs(2))
            .connect_lazy()
    }

    pub fn cluster(&self) -> ClusterClient<Channel> {
        ClusterClient::new(self.channel())
    }

    pub fn kv(&self) -> KvClient<Channel> {
        // A test reads all that a fast machine has written.
        KvClient::new(self.channel()).max_decoding_message_size(usize::MAX)
    }

    pub fn auth(&self) -> AuthClient<Channel> {
        AuthClient::new(self.channel())
    }

    pub fn lease(&self) -> LeaseClient<Channel> {
        LeaseClient::new(self.channel())
    }

    pub fn maintenance(&self) -> MaintenanceClient<Channel> {
        MaintenanceClient::new(self.channel())
    }

    pub fn watch(&self) -> WatchClient<Channel> {
        WatchClient::new(self.channel())
    }

    pub fn lock(&self) -> LockClient<Channel> {
        LockClient::new(self.channel())
    }

    pub fn election(&self) -> ElectionClient<Channel> {
        ElectionClient::new(self.channel())
    }

    /// The whole lines of its log, across restarts. A running member writes them asynchronously,
    /// so wait for a line with [`Member::logged`].
    pub fn log(&self) -> String {
        let mut log = std::fs::read_to_string(&self.log).unwrap_or_default();
        log.truncate(log.rfind('\n').map_or(0, |at| at + 1));
        log
    }

    /// Waits until a series has this value.
    pub async fn measures(&self, series: &str, value: &str) {
        let found = async || self.metric(series).await.as_deref() == Some(value);
        self.until(&format!("{series} {value}"), found).await;
    }

    /// Waits for a text in the log.
    pub async fn logged(&self, text: &str) {
        self.until(text, async || self.log().contains(text)).await;
    }

    pub fn signal(&self, signal: Signal) {
        let process = self.process.as_ref().expect("runs");
        kill_process(Pid::from_child(process), signal).unwrap();
    }

    /// The most resident memory that the process has had.
    pub fn peak_memory_mib(&self) -> u64 {
        self.status_mib("VmHWM:")
    }

    /// The resident memory that no file backs.
    pub fn anonymous_memory_mib(&self) -> u64 {
        self.status_mib("RssAnon:")
    }

    fn status_mib(&self, field: &str) -> u64 {
        let path = format!("/proc/{}/status", self.process.as_ref().expect("runs").id());
        let status = std::fs::read_to_string(path).unwrap();
        let kib = status.split(field).nth(1).unwrap().split_whitespace().next().unwrap();
        kib.parse::<u64>().unwrap() / 1024
    }

    /// The processor time that the process has used, in hundredths of a second.
    pub fn cpu_ticks(&self) -> u64 {
        let path = format!("/proc/{}/stat", self.process.as_ref().expect("runs").id());
        let stat = std::fs::read_to_string(path).unwrap();
        let fields = stat.rsplit_once(") ").unwrap().1.split(' ');
        fields.skip(11).take(2).map(|ticks| ticks.parse::<u64>().unwrap()).sum()
    }

    /// Name and nice value of each thread.
    pub fn threads(&self) -> Vec<(String, i32)> {
        let tasks = format!("/proc/{}/task", self.process.as_ref().expect("runs").id());
        let threads = std::fs::read_dir(tasks).unwrap().filter_map(|task| {
            // It may have ended.
            let stat = std::fs::read_to_string(task.ok()?.path().join("stat")).ok()?;
            let (name, fields) = stat.split_once('(').unwrap().1.rsplit_once(") ").unwrap();
            Some((name.to_owned(), fields.split(' ').nth(16).unwrap().parse().unwrap()))
        });
        threads.collect()
    }

    /// SIGKILL, and the end of it.
    pub fn kill(&mut self) {
        let mut process = self.process.take().expect("runs");
        process.kill().unwrap();
        process.wait().unwrap();
    }

    /// Waits until the process has ended by itself: its exit code, `None` after a signal.
    pub async fn ended(&mut self) -> Option<i32> {
        let started = Instant::now();
        loop {
            if let Some(status) = self.process.as_mut().expect("runs").try_wait().unwrap() {
                self.process = None;
                return status.code();
            }
            assert!(started.elapsed() < PATIENCE, "does not end; its log:\n{}", self.log());
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    pub async fn status(&self) -> rpc::StatusResponse {
        self.maintenance().status(rpc::StatusRequest {}).await.unwrap().into_inner()
    }

    /// The current leader's term. As in etcd, a status has the term of the last applied entry,
    /// which lags behind an election. A linearizable read waits for an entry of the new term.
    pub async fn term(&self) -> u64 {
        self.ready().await;
        self.status().await.raft_term
    }

    /// How many proposals have failed or timed out. An election during the start can cost one.
    pub async fn failed_proposals(&self) -> u64 {
        self.metric("etcd_server_proposals_failed_total").await.unwrap().parse().unwrap()
    }

    pub async fn id(&self) -> u64 {
        self.status().await.header.unwrap().member_id
    }

    /// The revision of the put.
    pub async fn put(&self, key: impl Into<Bytes>, value: impl Into<Bytes>) -> Result<i64, Status> {
        let put = rpc::PutRequest { key: key.into(), value: value.into(), ..Default::default() };
        Ok(self.kv().put(put).await?.into_inner().header.unwrap().revision)
    }

    /// Puts a value of which only the size counts.
    pub async fn put_bytes(&self, key: impl Into<Bytes>, bytes: usize) -> Result<i64, Status> {
        self.put(key, vec![b'x'; bytes]).await
    }

    /// Puts many keys at one revision.
    pub async fn put_all(&self, rows: impl Iterator<Item = (String, Vec<u8>)>) -> i64 {
        let put = |(key, value): (String, Vec<u8>)| {
            let put =
                rpc::PutRequest { key: key.into(), value: value.into(), ..Default::default() };
            rpc::RequestOp { request: Some(rpc::request_op::Request::RequestPut(put)) }
        };
        let txn = rpc::TxnRequest { success: rows.map(put).collect(), ..Default::default() };
        self.kv().txn(txn).await.unwrap().into_inner().header.unwrap().revision
    }

    /// Compacts, and waits until the rows are gone.
    pub async fn compact(&self, revision: i64) {
        let compaction = rpc::CompactionRequest { revision, physical: true };
        self.kv().compact(compaction).await.unwrap();
    }

    pub async fn grant(&self, id: i64, ttl: i64) {
        let granted = self.lease().lease_grant(rpc::LeaseGrantRequest { id, ttl }).await.unwrap();
        assert_eq!(granted.into_inner().ttl, ttl);
    }

    pub async fn member_list(&self) -> Vec<rpc::Member> {
        let request = rpc::MemberListRequest { linearizable: true };
        self.cluster().member_list(request).await.unwrap().into_inner().members
    }

    /// Does to alarms what `action` says; those that it is about.
    pub async fn alarm(&self, action: AlarmAction, id: u64, alarm: i32) -> Vec<rpc::AlarmMember> {
        let request = rpc::AlarmRequest { action: action as i32, member_id: id, alarm };
        self.maintenance().alarm(request).await.unwrap().into_inner().alarms
    }

    pub async fn hash_kv(&self, revision: i64) -> rpc::HashKvResponse {
        let request = rpc::HashKvRequest { revision };
        self.maintenance().hash_kv(request).await.unwrap().into_inner()
    }

    /// What it answers to a plain request, such as `GET /health`.
    pub async fn page(&self, request: &str) -> Option<String> {
        let mut stream =
            tokio::net::TcpStream::connect(("127.0.0.1", self.client_port)).await.ok()?;
        let request = format!("{request} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n");
        stream.write_all(request.as_bytes()).await.ok()?;
        let mut page = Vec::new();
        stream.read_to_end(&mut page).await.ok()?;
        Some(String::from_utf8_lossy(&page).into_owned())
    }

    /// The value of one series of `/metrics`, as it is written there.
    pub async fn metric(&self, series: &str) -> Option<String> {
        let page = self.page("GET /metrics").await?;
        let line = page.lines().find_map(|line| line.strip_prefix(series))?;
        Some(line.trim().to_owned())
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        if let Some(mut process) = self.process.take() {
            let _ = process.kill();
            let _ = process.wait();
        }
    }
}

/// The member that the others follow, once all of them agree, and its index.
pub async fn leader(members: &[Member], running: &[usize]) -> usize {
    let started = Instant::now();
    loop {
        let mut leaders = Vec::new();
        let mut own = Vec::new();
        for &i in running {
            let mut maintenance = members[i].maintenance();
            if let Ok(status) = maintenance.status(rpc::StatusRequest {}).await {
                let status = status.into_inner();
                own.push((i, status.header.map_or(0, |header| header.member_id)));
                leaders.push(status.leader);
            }
        }
        let agreed = leaders.len() == running.len() && leaders.windows(2).all(|l| l[0] == l[1]);
        if agreed && let Some(&(i, _)) = own.iter().find(|(_, id)| leaders.first() == Some(id)) {
            return i;
        }
        assert!(started.elapsed() < PATIENCE, "no leader; a log:\n{}", members[running[0]].log());
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

/// The leader of three, and the other two.
pub async fn roles(members: &[Member]) -> [usize; 3] {
    let at = leader(members, &[0, 1, 2]).await;
    [at, (at + 1) % 3, (at + 2) % 3]
}
