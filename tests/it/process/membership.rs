//! Members come and go while others write: nothing acknowledged is lost, and all agree on who is
//! left.

use super::daemon::{Member, cluster, joiner, leader, members, roles, single, single_with, start};
use super::load::{Load, assert_all_there};
use rusd::pb::etcdserverpb as rpc;
use rusd::storage::bbolt::{Db, Direction, Item};
use rustix::process::Signal;
use std::collections::BTreeMap;
use std::fs::File;
use std::time::{Duration, Instant};
use tonic::{Code, Status};

/// Generous: the machine may be busy.
const PATIENCE: Duration = Duration::from_secs(60);
const REMOVED: &str = "the member has been permanently removed from the cluster";

pub(super) async fn try_add(at: &Member, url: &str, is_learner: bool) -> Result<u64, Status> {
    let request = rpc::MemberAddRequest { peer_ur_ls: vec![url.to_owned()], is_learner };
    let added = at.cluster().member_add(request).await?.into_inner();
    let member = added.member.unwrap();
    assert_eq!((&member.peer_ur_ls[..], member.is_learner), (&[url.to_owned()][..], is_learner));
    assert!(added.members.contains(&member), "{:?}", added.members);
    Ok(member.id)
}

async fn try_remove(at: &Member, id: u64) -> Result<Vec<rpc::Member>, Status> {
    let request = rpc::MemberRemoveRequest { id };
    Ok(at.cluster().member_remove(request).await?.into_inner().members)
}

async fn try_update(at: &Member, id: u64, url: &str) -> Result<(), Status> {
    let request = rpc::MemberUpdateRequest { id, peer_ur_ls: vec![url.to_owned()] };
    at.cluster().member_update(request).await.map(drop)
}

pub(super) async fn try_promote(at: &Member, id: u64) -> Result<(), Status> {
    at.cluster().member_promote(rpc::MemberPromoteRequest { id }).await.map(drop)
}

/// Repeats a change that is refused while the others have not been connected for long enough.
pub(super) async fn once_healthy<T>(mut change: impl AsyncFnMut() -> Result<T, Status>) -> T {
    let started = Instant::now();
    loop {
        match change().await {
            Ok(done) => return done,
            Err(status) => {
                let waits = ["etcdserver: unhealthy cluster", "etcdserver: no leader"];
                assert!(waits.contains(&status.message()), "{status}");
                assert!(started.elapsed() < PATIENCE, "{status}");
                tokio::time::sleep(Duration::from_millis(200)).await;
            }
        }
    }
}

/// Adds a member, and starts it.
async fn grow(members: &mut Vec<Member>, name: &str) {
    let others: Vec<&Member> = members.iter().collect();
    let mut new = joiner(name, &others);
    once_healthy(async || try_add(&members[0], &new.peer_url, false).await).await;
    new.run("").await;
    members.push(new);
}

/// etcd 3.6 ends when it gets an entry about keys of the v2 API, which a joining member would.
#[tokio::test]
async fn who_joins_gets_no_entries_of_the_v2_api() {
    let mut members = vec![single_with(&["--enable-v2"], "").await];
    members[0].page("PUT /v2/keys/a?value=x").await.unwrap();
    members[0].page("DELETE /v2/keys/a").await.unwrap();
    grow(&mut members, "m1").await;
    members[0].logged("sent database snapshot").await;
    members[0].put("after", "it").await.unwrap();
    assert_alike(&[&members[0], &members[1]]).await;
}

async fn assert_alike(members: &[&Member]) {
    let (expected, hash) = (members[0].member_list().await, members[0].hash_kv(0).await);
    let revision = hash.header.unwrap().revision;
    for member in members {
        assert_eq!(member.member_list().await, expected);
        assert_eq!(member.hash_kv(revision).await.hash, hash.hash);
    }
}

#[tokio::test]
async fn membership_grows_from_one_to_three_and_shrinks_under_writers() {
    let mut members = vec![single("").await];
    let load = Load::start(&members[0]);
    grow(&mut members, "m1").await;
    grow(&mut members, "m2").await;
    let more = Load::start(&members[2]);
    let gone = members[1].id().await;
    once_healthy(async || try_remove(&members[0], gone).await).await;
    assert_eq!(members[1].ended().await, Some(0), "{}", members[1].log());
    assert!(members[1].log().contains(REMOVED), "{}", members[1].log());
    let mut acknowledged = load.finish().await;
    acknowledged.extend(more.finish().await);
    for member in [&members[0], &members[2]] {
        assert_all_there(member, &acknowledged).await;
    }
    assert_eq!(members[0].member_list().await.len(), 2);
    assert_alike(&[&members[0], &members[2]]).await;
    // It stays outside, and the others know each other after a start.
    members[1].start("");
    assert_eq!(members[1].ended().await, Some(0), "{}", members[1].log());
    let table = members[0].member_list().await;
    for at in [0, 2] {
        members[at].kill();
    }
    for at in [0, 2] {
        members[at].start("");
    }
    for at in [0, 2] {
        members[at].ready().await;
        assert_eq!(members[at].member_list().await, table);
        assert_all_there(&members[at], &acknowledged).await;
    }
    assert_alike(&[&members[0], &members[2]]).await;
}

#[tokio::test]
async fn membership_without_its_leader_goes_on() {
    let mut members = cluster(3, "").await;
    let [at, others @ ..] = roles(&members).await;
    let gone = members[at].id().await;
    let left = once_healthy(async || try_remove(&members[at], gone).await).await;
    assert_eq!(left.len(), 2);
    assert_eq!(members[at].ended().await, Some(0), "{}", members[at].log());
    leader(&members, &others).await;
    let load = Load::start(&members[others[0]]);
    tokio::time::sleep(Duration::from_millis(300)).await;
    let acknowledged = load.finish().await;
    assert_all_there(&members[others[1]], &acknowledged).await;
    assert_alike(&[&members[others[0]], &members[others[1]]]).await;
}

#[tokio::test]
async fn removal_of_the_leader_costs_no_election_timeout() {
    let members = start(members(3, &["--election-timeout=5000"]), "").await;
    let [removed, at, other] = roles(&members).await.map(|at| &members[at]);
    let id = removed.id().await;
    once_healthy(async || try_remove(at, id).await).await;
    let began = Instant::now();
    at.put("k", "v").await.unwrap();
    other.put("k", "v").await.unwrap();
    assert!(began.elapsed() < Duration::from_secs(4), "{:?}", began.elapsed());
}

/// A dead member is replaced on its address; one that dies in the middle of joining goes on.
#[tokio::test]
async fn membership_replaces_a_dead_member_on_its_address() {
    let mut members = cluster(3, "").await;
    let [at, dead, lost] = roles(&members).await;
    let gone = members[dead].id().await;
    let load = Load::start(&members[at]);
    tokio::time::sleep(Duration::from_millis(300)).await;
    members[dead].kill();
    once_healthy(async || try_remove(&members[at], gone).await).await;
    let again = try_remove(&members[at], gone).await.unwrap_err();
    assert_eq!((again.code(), again.message()), (Code::NotFound, "etcdserver: member not found"));
    // With its data it would be told that it is gone; without, it is refused until it is added.
    members[dead].wipe();
    members[dead].more("--initial-cluster-state", "existing");
    members[dead].fails("member count is unequal").await;
    let url = members[dead].peer_url.clone();
    let new = once_healthy(async || try_add(&members[at], &url, false).await).await;
    assert_ne!(new, gone);
    members[dead].start("");
    tokio::time::sleep(Duration::from_millis(100)).await;
    members[dead].restart("").await;
    assert_eq!(members[dead].id().await, new);
    let acknowledged = load.finish().await;
    for member in &members {
        assert_all_there(member, &acknowledged).await;
    }
    assert_alike(&members.iter().collect::<Vec<_>>()).await;
    // One that has lost its data does not begin a new cluster beside the one that it is in.
    members[lost].kill();
    members[lost].wipe();
    members[lost].fails("has already been bootstrapped").await;
}

#[tokio::test]
async fn membership_refuses_what_etcd_refuses() {
    let mut members = cluster(3, "").await;
    leader(&members, &[0, 1, 2]).await;
    let at = &members[0];
    let taken = members[1].peer_url.clone();
    let add = |urls: &[&str]| {
        let peer_ur_ls = urls.iter().map(|url| (*url).to_owned()).collect();
        let request = rpc::MemberAddRequest { peer_ur_ls, is_learner: false };
        let mut client = at.cluster();
        async move { client.member_add(request).await.unwrap_err() }
    };
    for urls in [&[][..], &["http://a"], &["http://a:1", "garbage"], &["ftp://a:1"]] {
        let refused = add(urls).await;
        let text = "etcdserver: given member URLs are invalid";
        assert_eq!((refused.code(), refused.message()), (Code::InvalidArgument, text));
    }
    let early = add(&["http://127.0.0.1:1"]).await;
    let text = "etcdserver: unhealthy cluster";
    assert_eq!((early.code(), early.message()), (Code::Unavailable, text));
    let mut exists = early;
    let is_healthy = async || {
        exists = add(&[&taken]).await;
        exists.message() != text
    };
    at.until("healthy", is_healthy).await;
    let text = "etcdserver: Peer URLs already exists";
    assert_eq!((exists.code(), exists.message()), (Code::FailedPrecondition, text));
    let unknown = try_update(at, 7, "http://127.0.0.1:1").await.unwrap_err();
    assert_eq!(unknown.message(), "etcdserver: member not found");
    let own = at.id().await;
    assert_eq!(try_update(at, own, &taken).await.unwrap_err().message(), text);
    let bad = try_update(at, own, "garbage").await.unwrap_err();
    assert_eq!(bad.message(), "etcdserver: given member URLs are invalid");
    let voter = try_promote(at, own).await.unwrap_err();
    let text = "etcdserver: can only promote a learner member";
    assert_eq!((voter.code(), voter.message()), (Code::FailedPrecondition, text));
    let unknown = try_promote(at, 7).await.unwrap_err();
    assert_eq!(unknown.message(), "etcdserver: member not found");
    // Two of three are a quorum that must not lose one more.
    members[2].kill();
    let (at, other) = (&members[0], members[1].id().await);
    let unhealthy = "etcdserver: unhealthy cluster";
    let refused = async || try_remove(at, other).await.unwrap_err().message() == unhealthy;
    at.until("worried", refused).await;
}

#[tokio::test]
async fn membership_of_a_single_member_is_not_given_up() {
    for strict in ["true", "false"] {
        let mut member = super::daemon::members(1, &[]).remove(0);
        member.more(&format!("--strict-reconfig-check={strict}"), "--log-level=info");
        member.run("").await;
        let own = member.id().await;
        let refused = try_remove(&member, own).await.unwrap_err();
        let text = "etcdserver: re-configuration failed due to not enough started members";
        assert_eq!((refused.code(), refused.message()), (Code::Unknown, text));
        let load = Load::start(&member);
        tokio::time::sleep(Duration::from_millis(100)).await;
        assert_all_there(&member, &load.finish().await).await;
        member.stop().await;
    }
}

#[tokio::test]
async fn membership_makes_a_learner_a_voter_once_it_has_caught_up() {
    let mut members = cluster(3, "").await;
    let [at, follower, other] = roles(&members).await;
    let load = Load::start(&members[at]);
    tokio::time::sleep(Duration::from_millis(500)).await;
    let acknowledged = load.finish().await;
    let mut learner = joiner("m3", &members.iter().collect::<Vec<_>>());
    let new =
        once_healthy(async || try_add(&members[follower], &learner.peer_url, true).await).await;
    let second = try_add(&members[at], "http://127.0.0.1:9", true).await.unwrap_err();
    assert_eq!(second.message(), "etcdserver: too many learner members in cluster");
    for member in &members {
        let early = try_promote(member, new).await.unwrap_err();
        let text = "etcdserver: can only promote a learner member which is in sync with leader";
        assert_eq!((early.code(), early.message()), (Code::FailedPrecondition, text));
    }
    learner.start("");
    learner.logged("ready to serve client requests").await;
    assert!(learner.status().await.is_learner);
    let put = rpc::PutRequest { key: "a".into(), ..Default::default() };
    let read = |serializable| rpc::RangeRequest {
        key: "a".into(),
        serializable,
        ..rpc::RangeRequest::default()
    };
    let request = rpc::MemberListRequest { linearizable: false };
    let refused = [
        learner.kv().put(put.clone()).await.unwrap_err(),
        learner.kv().range(read(false)).await.unwrap_err(),
        learner.cluster().member_list(request).await.unwrap_err(),
        try_promote(&learner, new).await.unwrap_err(),
    ];
    for status in refused {
        let text = "etcdserver: rpc not supported for learner";
        assert_eq!((status.code(), status.message()), (Code::Unavailable, text));
    }
    learner.kv().range(read(true)).await.unwrap();
    let promoted = async || {
        let refused = try_promote(&members[follower], new).await.err();
        refused.inspect(|why| assert!(why.message().contains("in sync with leader"))).is_none()
    };
    learner.until("a voter", promoted).await;
    let again = try_promote(&members[follower], new).await.unwrap_err();
    assert_eq!(again.message(), "etcdserver: can only promote a learner member");
    learner.ready().await;
    learner.kv().put(put).await.unwrap();
    members.push(learner);
    assert_all_there(&members[3], &acknowledged).await;
    assert_alike(&members.iter().collect::<Vec<_>>()).await;
    // A voter that is needed: without two of four, the others cannot do without it.
    members[3].restart("").await;
    members[follower].kill();
    leader(&members, &[at, other, 3]).await;
    members[3].ready().await;
}

/// What etcd's database file of a member that has stopped says of the members, by id.
fn written(member: &Member, bucket: &str) -> BTreeMap<String, String> {
    let file = File::open(member.data_dir().join("member/snap/db")).unwrap();
    let db = Db::open(file).unwrap();
    let Some(bucket) = db.bucket(bucket.as_bytes()).unwrap() else { return BTreeMap::new() };
    let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).unwrap();
    let row = |item| match item {
        Ok(Item::Row(key, row)) => (text(&key), text(&row)),
        other => panic!("{other:?}"),
    };
    db.walk(&bucket, Direction::Forward).map(row).collect()
}

/// etcd 3.6 reads its members from there, an etcd before 3.5.20 writes each only once.
#[tokio::test]
async fn membership_is_written_down_for_a_newer_etcd() {
    let mut members = vec![single("").await];
    let mut learner = joiner("m1", &[&members[0]]);
    let new = once_healthy(async || try_add(&members[0], &learner.peer_url, true).await).await;
    learner.start("");
    learner.logged("ready to serve client requests").await;
    members.push(learner);
    let promoted = async || try_promote(&members[0], new).await.is_ok();
    members[0].until("a voter", promoted).await;
    members[1].ready().await;
    let gone = once_healthy(async || try_add(&members[0], "http://127.0.0.1:9", true).await).await;
    try_remove(&members[0], gone).await.unwrap();
    let first = members[0].id().await;
    let url = members[0].peer_url.replace("127.0.0.1", "localhost");
    try_update(&members[0], first, &url).await.unwrap();
    let table = members[0].member_list().await;
    assert!(table.iter().all(|member| !member.is_learner && !member.name.is_empty()), "{table:?}");
    let row = |member: &rpc::Member| {
        let rpc::Member { id, name, peer_ur_ls: peer, client_ur_ls: client, .. } = member;
        let (peer, client) = (&peer[0], &client[0]);
        let row = format!(
            r#"{{"id":{id},"peerURLs":["{peer}"],"name":"{name}","clientURLs":["{client}"]}}"#
        );
        (format!("{id:x}"), row)
    };
    let expected: BTreeMap<String, String> = table.iter().map(row).collect();
    for member in &mut members {
        member.signal(Signal::TERM);
    }
    for member in &mut members {
        member.ended().await;
        assert_eq!(written(member, "members"), expected);
        let removed = BTreeMap::from([(format!("{gone:x}"), "removed".to_owned())]);
        assert_eq!(written(member, "members_removed"), removed);
    }
}

/// As whoever replaces a broken member does: the new one comes before the old one goes.
#[tokio::test]
async fn membership_grows_while_a_member_is_down() {
    let mut members = cluster(4, "").await;
    let at = leader(&members, &[0, 1, 2, 3]).await;
    members[(at + 1) % 4].kill();
    once_healthy(async || try_add(&members[at], "http://127.0.0.1:8", true).await).await;
    once_healthy(async || try_add(&members[at], "http://127.0.0.1:9", false).await).await;
    // A quorum of six has four, and three are there.
    let refused = try_add(&members[at], "http://127.0.0.1:10", false).await.unwrap_err();
    assert_eq!(refused.message(), "etcdserver: unhealthy cluster");
}

/// The leader's disk is the slowest, so that it has not taken a change when its asker has the
/// answer and asks for the next.
#[tokio::test]
async fn membership_changes_from_a_follower_wait_at_the_leader() {
    let mut members = cluster(3, "").await;
    let [at, slow, asked] = roles(&members).await;
    members[slow].restart("wal-sync=sleep(100)").await;
    let request = rpc::MoveLeaderRequest { target_id: members[slow].id().await };
    members[at].maintenance().move_leader(request).await.unwrap();
    for unknown in 7..12 {
        let refused = try_update(&members[asked], unknown, "http://127.0.0.1:1").await.unwrap_err();
        assert_eq!(refused.message(), "etcdserver: member not found");
    }
}
