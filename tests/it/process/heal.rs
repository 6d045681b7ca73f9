//! Members that look after themselves: a store that is wrong or damaged is exchanged, and a log
//! that was cut is refused.

use super::checkpoint::names;
use super::daemon::{Member, members, roles, single, start};
use rusd::pb::etcdserverpb as rpc;
use rusd::pb::etcdserverpb::alarm_request::AlarmAction;
use std::fs;
use std::os::unix::fs::FileExt as _;
use std::path::PathBuf;
use std::time::Duration;

const EXCHANGES: &str = "rusd_store_exchanges_total";
const PLANT: &str = "apply-put=1*return->off";

fn database(member: &Member) -> PathBuf {
    member.data_dir().join("member/snap/db")
}

/// A put that outlasts a change of leaders; its revision.
async fn put(member: &Member) -> i64 {
    let mut revision = None;
    member
        .until("written", async || {
            revision = member.put("key", "value").await.ok();
            revision.is_some()
        })
        .await;
    revision.unwrap()
}

/// Members of which the first has these failpoints.
async fn with_first(count: usize, failpoints: &str) -> Vec<Member> {
    let mut all = members(count, &[]);
    all[0].start(failpoints);
    let rest = start(all.split_off(1), "").await;
    all[0].ready().await;
    all.into_iter().chain(rest).collect()
}

async fn is_whole(all: &[Member], healed: usize) {
    let (healed, other) = (&all[healed], &all[(healed + 1) % all.len()]);
    healed.measures(EXCHANGES, "1").await;
    let revision = put(healed).await;
    other.ready().await;
    assert_eq!(healed.hash_kv(revision).await.hash, other.hash_kv(revision).await.hash);
    assert!(healed.data_dir().join("member/aside/REASON").exists());
    assert_eq!(other.status().await.errors.iter().find(|error| error.contains("CORRUPT")), None);
}

#[tokio::test]
async fn an_outvoted_store_serves_nobody_even_after_a_start_and_its_member_votes() {
    let mut all = with_first(3, &format!("{PLANT};snap-receive=return(EIO)")).await;
    let mut events = super::watch::watch(&all[0], 0).await;
    put(&all[1]).await;
    all[0].logged("failed to get another member's store").await;
    events.message().await.expect_err("a store that has diverged announces no progress");
    let read = rpc::RangeRequest { key: "key".into(), serializable: true, ..Default::default() };
    assert_eq!(all[0].kv().range(read).await.unwrap_err().code(), tonic::Code::Unavailable);
    all[2].kill();
    put(&all[1]).await;

    all[0].restart("").await;
    is_whole(&all, 0).await;
    all[0].restart("").await;
    assert_eq!(all[0].metric(EXCHANGES).await.unwrap(), "0");
}

#[tokio::test]
async fn who_has_a_periodic_check_gets_its_alarm_instead_of_an_exchange() {
    let mut all = members(3, &["--experimental-corrupt-check-time=3s"]);
    all[0].start(PLANT);
    let rest = start(all.split_off(1), "").await;
    all[0].ready().await;
    put(&rest[0]).await;
    all[0].logged("left to etcd's periodic checks").await;
    let is_alarmed = async || rest[0].status().await.errors.concat().contains("CORRUPT");
    rest[0].until("alarmed", is_alarmed).await;
    all[0].measures(EXCHANGES, "0").await;
}

#[tokio::test]
async fn two_that_differ_raise_the_alarm() {
    let all = with_first(2, PLANT).await;
    put(&all[1]).await;
    let is_alarmed = async || all[1].status().await.errors.concat().contains("CORRUPT");
    all[1].until("alarmed", is_alarmed).await;
    assert_eq!(all[0].alarm(AlarmAction::Get, 0, 0).await.len(), 1);
    assert_eq!(all[0].metric(EXCHANGES).await.unwrap(), "0");
}

#[tokio::test]
async fn a_damaged_database_is_exchanged_while_its_member_runs_and_at_a_start() {
    let mut all = start(members(3, &["--experimental-initial-corrupt-check"]), "").await;
    put(&all[0]).await;
    let [leads, ..] = roles(&all).await;
    all[leads].maintenance().defragment(rpc::DefragmentRequest {}).await.unwrap();
    let file = fs::OpenOptions::new().write(true).open(database(&all[leads])).unwrap();
    file.write_all_at(&[0xff; 2 * 4096], 2 * 4096).unwrap();
    drop(file);
    is_whole(&all, leads).await;

    all[leads].kill();
    fs::write(database(&all[leads]), "what a disk has left").unwrap();
    all[leads].run("").await;
    is_whole(&all, leads).await;
    let aside = fs::read(all[leads].data_dir().join("member/aside/db")).unwrap();
    assert_eq!(aside, b"what a disk has left");
    assert!(all[leads].data_dir().join("member/aside-1/db").exists(), "the first repair's");
}

#[tokio::test]
async fn low_space_deletes_only_stores_that_are_known_to_be_redundant() {
    let mut all = with_first(3, PLANT).await;
    let member_dir = all[0].data_dir().join("member");
    fs::create_dir(member_dir.join("aside")).unwrap();
    put(&all[1]).await;
    is_whole(&all, 0).await;
    all[0].kill();
    all[0].start("disk-room=return");
    all[0].until("deleted", async || !member_dir.join("aside").exists()).await;
    assert!(member_dir.join("aside-1").exists());
}

#[tokio::test]
async fn member_without_a_store_keeps_voting_while_no_peer_offers_one() {
    let mut all = start(members(3, &[]), "").await;
    put(&all[0]).await;
    all.iter_mut().for_each(Member::kill);
    fs::write(database(&all[0]), "what a disk has left").unwrap();
    fs::write(database(&all[1]), "what a disk has left").unwrap();
    all[..2].iter_mut().for_each(|member| member.start(""));
    // Longer than a member whose engine has failed waits for an offer.
    tokio::time::sleep(Duration::from_secs(70)).await;
    for member in &all[..2] {
        assert!(member.status().await.errors.concat().contains("the store is being exchanged"));
    }
    all[2].run("").await;
    is_whole(&all, 0).await;
}

/// Stops a member whose log is then truncated in place, by one put. With `database_too` that file
/// is set back as well.
async fn cut(member: &mut Member, database_too: bool) {
    member.kill();
    let segment = names(member, "wal", ".wal").pop().unwrap();
    let end = fs::read(&segment).unwrap().iter().rposition(|byte| *byte != 0).unwrap() + 1;
    let older = fs::read(database(member)).unwrap();
    member.run("").await;
    put(member).await;
    let index = member.status().await.raft_applied_index;
    let written = async || member.metric("rusd_checkpoint_index").await.unwrap().parse::<u64>();
    member.until("in the database", async || written().await.unwrap() >= index).await;
    member.kill();
    let segment = fs::OpenOptions::new().write(true).open(segment).unwrap();
    segment.set_len(end.next_multiple_of(8) as u64).unwrap();
    if database_too {
        fs::write(database(member), older).unwrap();
    }
}

#[tokio::test]
async fn a_member_whose_log_was_cut_is_to_be_replaced_unless_it_begins_a_new_cluster() {
    let mut all = start(members(3, &[]), "").await;
    let id = all[0].id().await;
    cut(&mut all[0], true).await;
    fs::remove_dir_all(all[0].data_dir().join("member/fjall")).unwrap();
    all[0].fails(&format!("etcdctl member remove {id:x} && etcdctl member add m0 --learner")).await;
    all.truncate(1);
    all[0].more("--force-new-cluster", "--pre-vote=true");
    all[0].run("").await;
}

#[tokio::test]
async fn a_lone_member_whose_log_was_cut_says_what_keeps_the_most() {
    let mut member = single("").await;
    let revision = put(&member).await;
    cut(&mut member, true).await;
    member.fails("are lost; the log is whole up to entry").await;
    let log = member.log();
    let paths = log.split_once("rm -r ").unwrap().1.split_once('"').unwrap().0;
    let (promise, engine) = paths.split_once(' ').unwrap();
    fs::remove_file(promise).unwrap();
    fs::remove_dir_all(engine).unwrap();
    member.run("").await;
    assert_eq!(member.status().await.header.unwrap().revision, revision);

    cut(&mut member, false).await;
    member.fails("No entry is lost; the database is whole up to entry").await;
}

#[tokio::test]
async fn copy_of_a_wrong_store_does_not_outvote_the_right_one() {
    let mut all = start(members(3, &[]), "").await;
    let [wrong, copy, right] = [0, 1, 2];
    // While the right member is down, nobody can tell that a store has become wrong.
    all[right].kill();
    all[copy].kill();
    fs::write(database(&all[copy]), "what a disk has left").unwrap();
    all[wrong].kill();
    all[copy].start("snap-receive=return(EIO)");
    all[wrong].run(PLANT).await;
    put(&all[wrong]).await;
    all[copy].restart("").await;
    // Nor does the wrong member remember the entry.
    all[wrong].stop().await;
    all[wrong].run("").await;
    all[right].run("").await;

    let (key, value) = ("key".into(), rpc::compare::TargetUnion::Value("value".into()));
    let target = rpc::compare::CompareTarget::Value as i32;
    let compare =
        vec![rpc::Compare { key, target, target_union: Some(value), ..Default::default() }];
    let put = rpc::PutRequest { key: "next".into(), ..Default::default() };
    let success = vec![rpc::RequestOp { request: Some(rpc::request_op::Request::RequestPut(put)) }];
    all[right].kv().txn(rpc::TxnRequest { compare, success, failure: vec![] }).await.unwrap();
    all[right].logged("stores differ").await;
    let is_alarmed = async || all[wrong].status().await.errors.concat().contains("CORRUPT");
    all[right].until("alarmed", is_alarmed).await;
    assert!(!all[right].log().contains("gave up the store"), "{}", all[right].log());
}

#[tokio::test]
async fn store_is_not_given_to_a_stranger_who_knows_the_ids() {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    let all = start(members(2, &[]), "").await;
    let (header, from) = (all[0].status().await.header.unwrap(), all[1].id().await);
    let request = format!(
        "POST /rusd/store HTTP/1.1\r\nHost: m0\r\nX-Etcd-Cluster-ID: {:x}\r\nX-Raft-To: {:x}\r\n\
         X-Server-From: {from:x}\r\nX-Rusd-Token: 1\r\nContent-Length: 8\r\n\r\n\0\0\0\0\0\0\0\x01",
        header.cluster_id, header.member_id
    );
    let address = all[0].peer_url.strip_prefix("http://").unwrap();
    let mut stream = tokio::net::TcpStream::connect(address).await.unwrap();
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut status = [0; 12];
    stream.read_exact(&mut status).await.unwrap();
    assert_eq!(String::from_utf8_lossy(&status), "HTTP/1.1 403");
    all[0].logged("refused a store").await;
}
