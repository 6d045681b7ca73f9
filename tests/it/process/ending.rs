//! What supervisors see of a member: the word that it is ready, and an end by the signal that they
//! sent, in time.

use super::daemon::{Member, members, single_with};
use super::dns;
use nix::fcntl::{FcntlArg, fcntl};
use rustix::fs::{CWD, FileType, Mode, mknodat};
use rustix::process::Signal;
use std::collections::BTreeSet;
use std::fs::OpenOptions;
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::fs::DirEntryExt as _;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// How long a member may take to start.
const PATIENCE: Duration = Duration::from_secs(30);
/// Two election timeouts, and what a busy machine adds.
const STOP: Duration = Duration::from_secs(4);

fn told(manager: &UnixDatagram) -> String {
    let mut word = [0; 100];
    let length = manager.recv(&mut word).expect("a word");
    let word = String::from_utf8_lossy(&word[..length]).trim_end().to_owned();
    // A start on a busy machine may be slow enough for that.
    if word.starts_with("EXTEND_TIMEOUT_USEC=") { told(manager) } else { word }
}

/// Sends the signal and waits for the end by it.
async fn ends(member: &mut Member, signal: Signal) {
    let asked = Instant::now();
    member.signal(signal);
    assert_eq!(member.ended().await, None, "{}", member.log());
    assert!(asked.elapsed() < STOP, "{:?}; the log:\n{}", asked.elapsed(), member.log());
}

#[tokio::test]
async fn the_service_manager_is_told() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("notify");
    let hidden = format!("rusd-test-{}", std::process::id());
    for (name, address) in [
        (path.display().to_string(), SocketAddr::from_pathname(&path)),
        (format!("@{hidden}"), SocketAddr::from_abstract_name(&hidden)),
    ] {
        let manager = UnixDatagram::bind_addr(&address.unwrap()).unwrap();
        manager.set_read_timeout(Some(PATIENCE)).unwrap();
        let mut member = members(1, &[]).remove(0);
        member.set("NOTIFY_SOCKET", &name);
        member.start("");
        assert_eq!(told(&manager), "READY=1");
        // At once: nothing may get lost between being ready and waiting for signals.
        ends(&mut member, Signal::TERM).await;
        assert_eq!(told(&manager), "STOPPING=1");
    }
}

#[tokio::test]
async fn a_member_without_a_leader_ends() {
    let mut member = members(3, &[]).remove(0);
    member.start("");
    // A shell starts what it puts into the background with SIGINT ignored: not before it is taken.
    member.logged("recovered the member from its log").await;
    ends(&mut member, Signal::INT).await;
    member.start("");
    ends(&mut member, Signal::TERM).await;
}

#[tokio::test]
async fn nobody_waits_for_a_log_that_nobody_reads() {
    let dir = tempfile::tempdir().unwrap();
    let log = dir.path().join("log");
    mknodat(CWD, &log, FileType::Fifo, Mode::RUSR | Mode::WUSR, 0).unwrap();
    let unread = OpenOptions::new().read(true).write(true).open(&log).unwrap();
    // The lines of the start fill it.
    fcntl(&unread, FcntlArg::F_SETPIPE_SZ(4096)).unwrap();
    let mut member = single_with(&["--log-outputs", log.to_str().unwrap()], "").await;
    for _ in 0..50 {
        // Each of these is worth a warning.
        let answer = tokio::time::timeout(PATIENCE, member.page("POST /health")).await;
        assert!(answer.unwrap().unwrap().contains("405"));
    }
    ends(&mut member, Signal::TERM).await;
}

#[tokio::test]
async fn no_name_server_delays_the_end() {
    let silent = tokio::net::UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let mut member = members(1, &["--discovery-srv", "cluster.test"]).remove(0);
    member.less("--initial-cluster");
    member.set(dns::SERVER, &silent.local_addr().unwrap().to_string());
    member.start("");
    silent.recv_from(&mut [0; 512]).await.unwrap();
    ends(&mut member, Signal::TERM).await;
}

/// Names and inodes of all files below a directory.
fn files(dir: &Path, found: &mut BTreeSet<(PathBuf, u64)>) {
    for entry in std::fs::read_dir(dir).unwrap().map(Result::unwrap) {
        match entry.file_type().unwrap().is_dir() {
            true => files(&entry.path(), found),
            false => _ = found.insert((entry.path(), entry.ino())),
        }
    }
}

/// Scripts remove a member's directory right after its signal, and would find it not empty.
#[tokio::test]
async fn a_stop_of_a_new_member_makes_no_files() {
    let mut member = single_with(&[], "").await;
    let [mut before, mut after] = [BTreeSet::new(), BTreeSet::new()];
    files(&member.data_dir(), &mut before);
    ends(&mut member, Signal::TERM).await;
    files(&member.data_dir(), &mut after);
    assert_eq!(after.difference(&before).collect::<Vec<_>>(), Vec::<&(PathBuf, u64)>::new());
    member.run("").await;
}
