//! `--self-join`: members found a cluster, replace themselves, and wait where that is not safe.

use super::daemon::{Member, joiner, leader, members, single, start};
use super::load::{Load, assert_all_there, read};
use super::membership::{once_healthy, try_add};
use super::snapshot::snapshot;
use rusd::pb::etcdserverpb as rpc;
use rusd::storage::markers::JoiningMarker;
use rusd::storage::wal::{Metadata, Wal};
use std::os::unix::net::UnixDatagram;
use std::path::Path;
use std::time::{Duration, Instant};
use tokio::net::{TcpListener, TcpStream};
use tonic::{Code, Request};

/// How soon after a wiped member's start a small cluster has all its voters again.
const REPLACEMENT_MAX: Duration = Duration::from_secs(10);

fn seeds(count: usize) -> Vec<Member> {
    members(count, &["--self-join", "create"])
}

fn lose_volume(member: &mut Member) {
    member.kill();
    member.wipe();
}

async fn passes(member: &Member, path: &str) -> bool {
    member.page(&format!("GET {path}")).await.is_some_and(|page| page.starts_with("HTTP/1.1 200"))
}

/// Unlike `Member::ready`, this needs no credentials.
async fn await_ready(member: &Member) {
    member.until("ready", async || passes(member, "/readyz").await).await;
}

/// The member is alive and not ready, says why, and serves neither writes nor reads.
async fn assert_waits(member: &Member, reason: &str, advice: &str) {
    member.measures(&format!("rusd_self_join_waiting{{reason=\"{reason}\"}}"), "1").await;
    member.logged(advice).await;
    assert!(passes(member, "/livez").await && passes(member, "/health?serializable=true").await);
    let page = member.page("GET /readyz").await.unwrap();
    assert!(page.starts_with("HTTP/1.1 503") && page.contains(advice), "{page}");
    assert!(!passes(member, "/health").await);
    assert_eq!(member.put("key", "value").await.unwrap_err().code(), Code::Unavailable);
    let range = rpc::RangeRequest { key: "key".into(), serializable: true, ..Default::default() };
    assert_eq!(member.kv().range(range).await.unwrap_err().code(), Code::Unavailable);
}

async fn cluster_id(member: &Member) -> u64 {
    member.status().await.header.unwrap().cluster_id
}

#[tokio::test]
async fn self_join_replaces_a_follower_and_the_leader_within_ten_seconds() {
    let mut all = start(seeds(3), "").await;
    for offset in [1, 0] {
        let lost = (leader(&all, &[0, 1, 2]).await + offset) % 3;
        let (former, load) = (all[lost].id().await, Load::start(&all[(lost + 1) % 3]));
        let revision = async || all[lost].status().await.header.unwrap().revision;
        let before = revision().await;
        all[lost].until("written to", async || revision().await > before + 50).await;
        lose_volume(&mut all[lost]);
        let began = Instant::now();
        all[lost].run("").await;
        assert!(began.elapsed() < REPLACEMENT_MAX, "{:?}\n{}", began.elapsed(), all[lost].log());
        let listed = all[lost].member_list().await;
        assert!(listed.len() == 3 && listed.iter().all(|it| !it.is_learner && it.id != former));
        assert_all_there(&all[lost], &load.finish().await).await;
    }
}

#[tokio::test]
async fn self_join_waits_for_silent_peers_and_loses_no_write() {
    // Founded without the flag, so the flags still give the old IDs.
    let mut all = start(members(3, &[]), "").await;
    all[2].stop().await;
    all[0].until("written to", async || all[0].put("kept", "").await.is_ok()).await;
    all[1].kill();
    lose_volume(&mut all[0]);
    all[0].more("--self-join", "create");
    all[0].start("");
    assert_waits(&all[0], "seeds-silent", "Start every member").await;
    // With its old ID it would now elect the member that lacks the write.
    all[2].start("");
    assert_waits(&all[0], "no-quorum", "Start the members that have data").await;
    all[1].start("");
    all[0].ready().await;
    assert_eq!(read(&all[0], "kept").await.len(), 1);
}

#[tokio::test]
async fn self_join_leaves_a_lost_quorum_to_the_operator() {
    let mut all = start(seeds(3), "").await;
    all[2].put("kept", "").await.unwrap();
    all[..2].iter_mut().for_each(lose_volume);
    all[..2].iter_mut().for_each(|member| member.start(""));
    for member in &all[..2] {
        assert_waits(member, "no-quorum", "--force-new-cluster").await;
    }
    all[2].stop().await;
    all[2].set("ETCD_FORCE_NEW_CLUSTER", "true");
    all[2].fails("--self-join cannot be combined with --force-new-cluster").await;
    all[2].less("--self-join");
    all[2].start("");
    for member in &all {
        member.ready().await;
        assert_eq!(read(member, "kept").await.len(), 1);
    }
}

#[tokio::test]
async fn self_join_founds_only_in_create_mode_and_with_new_ids() {
    let mut member = start(seeds(1), "").await.remove(0);
    let first = cluster_id(&member).await;
    member.restart("").await;
    assert_eq!(cluster_id(&member).await, first);
    lose_volume(&mut member);
    member.more("--self-join", "join");
    member.start("");
    assert_waits(&member, "no-cluster", "--self-join=create").await;
    member.stop().await;
    member.more("--self-join", "create");
    member.run("").await;
    assert_ne!(cluster_id(&member).await, first);
}

#[tokio::test]
async fn self_join_enables_authentication_and_a_lone_founder_serves_nobody() {
    let (mut all, dir) = (seeds(2), tempfile::tempdir().unwrap());
    for (member, password) in all.iter_mut().zip(["secret\n", "wrong"]) {
        let file = dir.path().join(&member.name);
        std::fs::write(&file, password).unwrap();
        member.more("--self-join-password-file", file.to_str().unwrap());
        member.more("--bcrypt-cost", "4");
        member.start("");
    }
    assert_waits(&all[1], "credentials", "--self-join-password-file").await;
    for _ in 0..2 {
        assert_waits(&all[0], "awaiting-voters", "majority of --initial-cluster").await;
        all[0].kill();
        all[0].start("");
    }
    std::fs::write(dir.path().join("m1"), "\u{feff}secret\r\n").unwrap();
    for member in &all {
        await_ready(member).await;
        let denied = member.put("key", "").await.unwrap_err();
        assert_eq!(denied.message(), "etcdserver: user name is empty");
        let login = rpc::AuthenticateRequest { name: "root".into(), password: "secret".into() };
        member.auth().authenticate(login).await.unwrap();
    }
}

#[tokio::test]
async fn self_join_founds_from_an_intact_snapshot_and_never_reads_it_again() {
    let source = single("").await;
    let revision = source.put("restored", "").await.unwrap();
    let (intact, dir) = (snapshot(&source).await, tempfile::tempdir().unwrap());
    let (file, mut all) = (dir.path().join("snapshot.db"), seeds(3));
    std::fs::write(&file, [&intact[..], &[0; 32]].concat()).unwrap();
    for member in &mut all {
        member.more("--self-join-snapshot", file.to_str().unwrap());
        member.start("");
    }
    assert_waits(&all[0], "storage", "checksum is wrong").await;
    std::fs::write(&file, super::check_snapshot::with_checksum(&intact)).unwrap();
    for member in &all {
        member.ready().await;
        assert_eq!(read(member, "restored").await[0].mod_revision, revision);
    }
    all[0].put("restored, then written", "").await.unwrap();
    lose_volume(&mut all[0]);
    all[0].run("").await;
    assert_eq!((read(&all[0], "restored").await.len(), all[0].member_list().await.len()), (2, 3));
}

#[tokio::test]
async fn self_join_keeps_a_removed_member_out_until_its_data_is_deleted() {
    let mut all = start(seeds(3), "").await;
    let removal = rpc::MemberRemoveRequest { id: all[2].id().await };
    once_healthy(async || all[0].cluster().member_remove(removal).await).await;
    for _ in 0..2 {
        assert_waits(&all[2], "removed", "delete its data").await;
        all[2].stop().await;
        all[2].start("");
    }
    assert_eq!(all[0].member_list().await.len(), 2);
    lose_volume(&mut all[2]);
    all[2].run("").await;
    assert_eq!(all[2].member_list().await.len(), 3);
}

#[tokio::test]
async fn self_join_changes_no_membership_if_it_could_not_run() {
    let mut all = start(members(3, &["--etcd-version", "3.6"]), "").await;
    let before = all[0].member_list().await;
    lose_volume(&mut all[2]);
    all[2].more("--self-join", "join");
    all[2].more("--etcd-version", "3.5");
    all[2].start("");
    assert_waits(&all[2], "version", "--etcd-version").await;
    assert_eq!(all[0].member_list().await, before);

    // etcd's Go client takes this write to another endpoint.
    let mut put = Request::new(rpc::PutRequest { key: "key".into(), ..Default::default() });
    put.metadata_mut().insert("client-api-version", "3.5".parse().unwrap());
    let status = all[2].kv().put(put).await.unwrap_err();
    assert_eq!(status.message(), "there is no connection available");
}

#[tokio::test]
async fn self_join_does_not_take_a_partly_deleted_directory_for_empty() {
    let mut member = start(seeds(1), "").await.remove(0);
    member.put("kept", "").await.unwrap();
    member.stop().await;
    for (deleted, error) in [("wal", "has no log beside it"), ("snap", "fjall has data")] {
        std::fs::remove_dir_all(member.data_dir().join("member").join(deleted)).unwrap();
        member.fails(error).await;
    }
}

#[tokio::test]
async fn self_join_tells_systemd_why_it_waits_and_is_ready_only_when_it_serves() {
    let mut all = seeds(3);
    let path = all[2].data_dir().with_extension("notify");
    let manager = UnixDatagram::bind(&path).unwrap();
    manager.set_read_timeout(Some(Duration::from_secs(30))).unwrap();
    let mut messages = (0..30).map(|_| {
        let mut message = [0; 1024];
        let length = manager.recv(&mut message).unwrap();
        String::from_utf8_lossy(&message[..length]).into_owned()
    });
    all[2].set("NOTIFY_SOCKET", path.to_str().unwrap());
    all[2].start("");
    let silent = &all[0].name;
    let status = messages.find(|it| it.contains(silent) || it.contains("READY=1")).unwrap();
    assert!(status.starts_with("STATUS="), "{status}");
    all[..2].iter_mut().for_each(|member| member.start(""));
    assert!(messages.any(|it| it.contains("READY=1")));
    all[2].put("key", "value").await.unwrap();
}

#[tokio::test]
async fn self_join_founds_nothing_while_it_is_dialled_and_takes_data_that_comes_back() {
    let mut all = start(members(2, &[]), "").await;
    let (first, id) = (all[0].data_dir(), all[0].id().await);
    all[0].kill();
    std::fs::rename(&first, first.with_extension("volume")).unwrap();
    let alone = format!("m0={}", all[0].peer_url);
    all[0].more("--initial-cluster", &alone);
    all[0].more("--self-join", "create");
    // It listens for longer than this, however busy the machine is.
    all[0].more("--election-timeout", "8000");
    all[0].start("");
    all[0].logged("list its members in --initial-cluster").await;
    let flags = rustix::fs::RenameFlags::EXCHANGE;
    let (cwd, volume) = (rustix::fs::CWD, first.with_extension("volume"));
    rustix::fs::renameat_with(cwd, &volume, cwd, &first, flags).unwrap();
    all[0].ready().await;
    assert_eq!(all[0].id().await, id);
}

#[tokio::test]
async fn self_join_leaves_the_entry_of_a_member_that_runs_elsewhere() {
    let all = start(members(2, &[]), "").await;
    let (mut copy, before) = (seeds(1).remove(0), all[0].id().await);
    copy.more("--initial-advertise-peer-urls", &all[0].peer_url);
    copy.more("--initial-cluster", &format!("m0={},m1={}", all[0].peer_url, all[1].peer_url));
    copy.start("");
    copy.logged("another process responds").await;
    assert!(all[1].member_list().await.iter().any(|member| member.id == before));
}

#[tokio::test]
async fn self_join_learns_of_a_removal_before_its_first_entry() {
    let voter = single("").await;
    let mut learner = joiner("m1", &[&voter]);
    try_add(&voter, &learner.peer_url, true).await.unwrap();
    let id = voter.member_list().await.iter().find(|member| member.is_learner).unwrap().id;
    voter.cluster().member_remove(rpc::MemberRemoveRequest { id }).await.unwrap();
    // Written elsewhere and copied: a child that another test is starting may inherit the lock.
    let (staging, member) = (tempfile::tempdir().unwrap(), learner.data_dir().join("member"));
    let metadata = Metadata { node_id: id, cluster_id: cluster_id(&voter).await };
    Wal::create(staging.path(), metadata).unwrap();
    let segment = "0000000000000000-0000000000000000.wal";
    std::fs::create_dir_all(member.join("wal")).unwrap();
    std::fs::copy(staging.path().join(segment), member.join("wal").join(segment)).unwrap();
    JoiningMarker::of(&member).write().unwrap();
    learner.more("--self-join", "join");
    learner.start("");
    learner.logged("and its --wal-dir").await;
}

#[tokio::test]
async fn self_join_outwaits_a_slow_connection() {
    let (mut voter, port) = (members(1, &["--auto-tls"]).remove(0), super::daemon::free_port());
    let relay = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let urls = format!("http://127.0.0.1:{},https://127.0.0.1:{port}", voter.client_port);
    voter.more("--listen-client-urls", &urls);
    voter.more("--advertise-client-urls", &format!("https://{}", relay.local_addr().unwrap()));
    voter.run("").await;
    // A slow handshake stands for a slow name server: it outlasts a call's wait for a connection.
    tokio::spawn(async move {
        while let Ok((mut client, _)) = relay.accept().await {
            tokio::spawn(async move {
                tokio::time::sleep(Duration::from_millis(2200)).await;
                let mut server = TcpStream::connect(("127.0.0.1", port)).await?;
                tokio::io::copy_bidirectional(&mut client, &mut server).await
            });
        }
    });
    let mut new = joiner("m1", &[&voter]);
    new.more("--self-join=join", "--auto-tls");
    new.run("").await;
}

/// Gives a member root's password, and a release whose Status needs a user.
fn give_password(member: &mut Member, password: &str) {
    let file = member.data_dir().with_extension("password");
    std::fs::write(&file, password).unwrap();
    member.more("--self-join-password-file", file.to_str().unwrap());
    member.more("--bcrypt-cost", "4");
    member.more("--etcd-version", "3.6");
}

#[tokio::test]
async fn self_join_does_not_log_in_at_a_client_url_of_another_cluster() {
    let (mut foreign, mut voter) = (seeds(1).remove(0), members(1, &[]).remove(0));
    give_password(&mut foreign, "theirs");
    foreign.start("");
    voter.more("--advertise-client-urls", &format!("http://127.0.0.1:{}", foreign.client_port));
    voter.run("").await;
    await_ready(&foreign).await;
    let mut new = joiner("m1", &[&voter]);
    give_password(&mut new, "ours");
    new.more("--self-join", "join");
    new.start("");
    // A login would have failed before any response named the cluster.
    new.logged("belong to different clusters").await;
}

#[tokio::test]
async fn self_join_waits_for_the_founders_snapshot_and_gives_its_root_a_password() {
    let (source, mut all) = (single("").await, seeds(2));
    let options = Some(rusd::pb::authpb::UserAddOptions { no_password: true });
    let root = rpc::AuthUserAddRequest { name: "root".into(), options, ..Default::default() };
    source.auth().user_add(root).await.unwrap();
    let file = source.data_dir().with_extension("db");
    std::fs::write(&file, super::check_snapshot::with_checksum(&snapshot(&source).await)).unwrap();
    all[1].more("--self-join-snapshot", file.to_str().unwrap());
    for member in &mut all {
        give_password(member, "secret");
        member.start("");
    }
    all[0].logged("m1 has --self-join-snapshot").await;
    all[0].kill();
    all[0].more("--self-join-snapshot", file.to_str().unwrap());
    all[0].start("");
    await_ready(&all[1]).await;
}

#[tokio::test]
async fn self_join_rejects_invalid_flags() {
    for (flag, value, error) in [
        ("--self-join", "true", "--self-join is create or join"),
        ("--self-join-cert-file", "root.crt", "go together"),
        ("--name", "stranger", "couldn't find local name"),
        ("--initial-advertise-peer-urls", "http://127.0.0.1:1", "compares them as text"),
    ] {
        let mut member = seeds(1).remove(0);
        member.more(flag, value);
        member.fails(error).await;
    }
}

/// Writes `ca.crt`, and a certificate and key for each of `member` and `root`.
pub(super) fn write_certificates(dir: &Path) {
    let mut ca = rcgen::CertificateParams::default();
    ca.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
    let ca = rcgen::CertifiedIssuer::self_signed(ca, rcgen::KeyPair::generate().unwrap()).unwrap();
    std::fs::write(dir.join("ca.crt"), ca.pem()).unwrap();
    for name in ["member", "root"] {
        let key = rcgen::KeyPair::generate().unwrap();
        let mut params = rcgen::CertificateParams::new(["127.0.0.1".to_owned()]).unwrap();
        params.distinguished_name.push(rcgen::DnType::CommonName, name);
        let certificate = params.signed_by(&key, &ca).unwrap();
        std::fs::write(dir.join(format!("{name}.crt")), certificate.pem()).unwrap();
        std::fs::write(dir.join(format!("{name}.key")), key.serialize_pem()).unwrap();
    }
}

#[tokio::test]
async fn self_join_works_over_mutual_tls_with_a_password_or_roots_certificate() {
    let (mut all, dir) = (seeds(3), tempfile::tempdir().unwrap());
    write_certificates(dir.path());
    let file = |name: &str| dir.path().join(name).display().to_string();
    std::fs::write(file("password"), "secret").unwrap();
    let peer_url = |member: &Member| member.peer_url.replace("http", "https");
    let cluster = Vec::from_iter(all.iter().map(|it| format!("{}={}", it.name, peer_url(it))));
    for member in &mut all {
        let client_url = format!("https://127.0.0.1:{}", super::daemon::free_port());
        member.more("--listen-metrics-urls", &format!("http://127.0.0.1:{}", member.client_port));
        member.more("--listen-client-urls", &client_url);
        member.more("--advertise-client-urls", &client_url);
        member.more("--listen-peer-urls", &peer_url(member));
        member.more("--initial-advertise-peer-urls", &peer_url(member));
        member.more("--initial-cluster", &cluster.join(","));
        member.more("--client-cert-auth", "--peer-client-cert-auth");
        for side in ["--", "--peer-"] {
            member.more(&format!("{side}cert-file"), &file("member.crt"));
            member.more(&format!("{side}key-file"), &file("member.key"));
            member.more(&format!("{side}trusted-ca-file"), &file("ca.crt"));
        }
        if member.name == "m2" {
            member.more("--self-join-cert-file", &file("root.crt"));
            member.more("--self-join-key-file", &file("root.key"));
        } else {
            member.more("--self-join-password-file", &file("password"));
        }
        member.start("");
    }
    for member in &all {
        await_ready(member).await;
        member.measures("etcd_server_is_learner", "0").await;
    }
}
