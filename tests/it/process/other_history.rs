//! Members whose Raft logs do not fit together, after some were wiped or rolled back.

use super::daemon::{Member, joiner, members, roles, single_with, start};
use super::membership::{once_healthy, try_add};
use rusd::pb::etcdserverpb as rpc;
use rustix::process::Signal;
use std::net::TcpListener;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

async fn put_many(member: &Member, prefix: &str, count: usize) {
    for n in 0..count {
        let put = async || member.put(format!("{prefix}{n}"), "v").await.is_ok();
        member.until("a put", put).await;
    }
}

async fn count(member: &Member, prefix: &str) -> Result<i64, tonic::Status> {
    let (key, range_end) = (prefix.to_owned().into(), format!("{prefix}~").into());
    let range = rpc::RangeRequest { key, range_end, ..Default::default() };
    Ok(member.kv().range(range).await?.into_inner().count)
}

fn image_path(member: &Member) -> PathBuf {
    member.data_dir().with_extension("image")
}

fn take_image(member: &Member) {
    member.signal(Signal::STOP);
    let copy = Command::new("cp").arg("-a").arg(member.data_dir()).arg(image_path(member)).status();
    member.signal(Signal::CONT);
    assert!(copy.unwrap().success());
}

fn roll_back(member: &Member) {
    member.wipe();
    std::fs::rename(image_path(member), member.data_dir()).unwrap();
}

/// The member exits, leaves the others alone, and still has its `keys`.
async fn assert_exits_and_keeps(mut member: Member, others: &[Member], keys: (&str, i64)) {
    let term = others[0].term().await;
    for _ in 0..2 {
        member.fails("this member has another history").await;
    }
    put_many(&others[0], "after", 1).await;
    assert_eq!(others[0].term().await, term);
    member.more("--force-new-cluster", "--pre-vote=true");
    member.run("").await;
    assert_eq!(count(&member, keys.0).await.unwrap(), keys.1);
}

#[tokio::test]
async fn survivor_of_a_wiped_majority_exits_and_keeps_its_store() {
    for (old_keys, new_keys) in [(30, 3), (3, 30)] {
        let mut all = start(members(3, &[]), "").await;
        put_many(&all[2], "old", old_keys).await;
        all[2].stop().await;
        let survivor = all.pop().unwrap();
        for member in &mut all {
            member.kill();
            member.wipe();
        }
        let all = start(all, "").await;
        put_many(&all[0], "new", new_keys).await;
        assert_exits_and_keeps(survivor, &all, ("old", old_keys as i64)).await;
    }
}

#[tokio::test]
async fn member_with_the_newest_of_staggered_copies_exits_and_keeps_its_store() {
    let mut all = start(members(3, &[]), "").await;
    all[..2].iter().for_each(take_image);
    put_many(&all[2], "newest", 10).await;
    all[2].stop().await;
    let newest = all.pop().unwrap();
    all.iter_mut().for_each(Member::kill);
    all.iter().for_each(roll_back);
    let all = start(all, "").await;
    put_many(&all[0], "later", 20).await;
    assert_exits_and_keeps(newest, &all, ("newest", 10)).await;
}

#[tokio::test]
async fn rolled_back_member_never_votes_until_it_has_its_entries_again() {
    let mut all = start(members(3, &[]), "").await;
    let [leader, rolled_back, behind] = roles(&all).await;
    take_image(&all[rolled_back]);
    all[behind].kill();
    put_many(&all[leader], "acknowledged", 5).await;
    // Paused, it does not step down while it has no follower.
    all[leader].signal(Signal::STOP);
    all[rolled_back].kill();
    roll_back(&all[rolled_back]);
    all[rolled_back].start("");
    all[rolled_back].logged("recovered the member").await;
    tokio::time::sleep(Duration::from_secs(1)).await;
    all[leader].signal(Signal::CONT);
    all[rolled_back].logged("heartbeat commits beyond the log").await;
    all[leader].kill();
    all[behind].start("");
    for _ in 0..2 {
        let read = async {
            all[behind].ready().await;
            count(&all[behind], "acknowledged").await
        };
        let read = tokio::time::timeout(Duration::from_secs(6), read).await;
        assert!(read.is_err(), "{read:?}");
        assert!(all[rolled_back].status().await.errors.concat().contains("does not vote"));
        all[rolled_back].kill();
        all[rolled_back].start("");
    }

    all[leader].run("").await;
    all[rolled_back].ready().await;
    all[leader].kill();
    all[rolled_back].ready().await;
    assert_eq!(count(&all[rolled_back], "acknowledged").await.unwrap(), 5);
}

/// A single voter leads from its start. A learner serves once its first proposal is applied.
#[tokio::test]
async fn leader_takes_proposals_while_it_compares_histories() {
    let flags = ["--etcd-version=3.6", "--max-learners=3"];
    let mut voter = single_with(&flags, "").await;
    let mut learner = joiner("learner", &[&voter]);
    learner.more(flags[0], flags[1]);
    // For a request timeout of 15 s, which a slow start of the voter does not reach.
    learner.more("--election-timeout", "5000");
    try_add(&voter, &learner.peer_url, true).await.unwrap();
    learner.start("");
    learner.logged("published local member").await;
    // With these, a comparison at the start takes its full 500 ms.
    let silent_peers = [(); 2].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
    for peer in &silent_peers {
        let url = format!("http://{}", peer.local_addr().unwrap());
        once_healthy(async || try_add(&voter, &url, true).await).await;
    }
    learner.stop().await;
    voter.stop().await;

    learner.start("");
    // The learner's own comparison must end first.
    tokio::time::sleep(Duration::from_secs(2)).await;
    voter.run("").await;
    let is_published = async || learner.log().matches("published local member").count() == 2;
    learner.until("published again", is_published).await;
    assert!(!learner.log().contains("failed to publish"), "{}", learner.log());
}
