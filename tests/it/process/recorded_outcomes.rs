//! Entries keep the outcome that they had when they were applied, whatever the flags are later.

use super::daemon::{Member, joiner, members, single_with};
use super::membership::try_add;
use rusd::cluster::members::{self, add_change};
use rusd::pb::etcdserverpb as rpc;
use rusd::pb::etcdserverpb::downgrade_request::DowngradeAction;
use rusd::pb::raftpb::{Entry, EntryType, HardState};
use rusd::storage::wal::Wal;

async fn add_learners(at: &Member, count: usize) -> Vec<u64> {
    let mut ids = Vec::new();
    for n in 0..count {
        ids.push(try_add(at, &format!("http://127.0.0.1:{}", n + 1), true).await.unwrap());
    }
    ids
}

async fn ids(member: &Member) -> Vec<u64> {
    let list = member.cluster().member_list(rpc::MemberListRequest { linearizable: true }).await;
    list.unwrap().into_inner().members.iter().map(|member| member.id).collect()
}

#[tokio::test]
async fn accepted_learners_stay_after_a_kill_and_a_lower_limit() {
    // Only the engine can have the outcomes.
    let mut member = single_with(&["--etcd-version=3.7", "--max-learners=3"], "").await;
    member.restart("checkpoint-write=return(EIO)").await;
    let added = add_learners(&member, 3).await;
    for id in &added[..2] {
        member.cluster().member_remove(rpc::MemberRemoveRequest { id: *id }).await.unwrap();
    }
    let before = ids(&member).await;
    member.more("--max-learners", "1");
    member.restart("").await;
    assert_eq!(ids(&member).await, before);

    // A member that joins with the lower limit does not decide them anew either.
    let mut new = joiner("new", &[&member]);
    new.more("--etcd-version", "3.7");
    member.cluster().member_remove(rpc::MemberRemoveRequest { id: added[2] }).await.unwrap();
    try_add(&member, &new.peer_url, false).await.unwrap();
    new.run("").await;
    new.logged("applied snapshot").await;
    assert_eq!(ids(&new).await, ids(&member).await);
}

#[tokio::test]
async fn rejected_learner_stays_rejected_under_a_higher_limit() {
    let mut member = single_with(&["--etcd-version=3.7"], "").await;
    add_learners(&member, 1).await;
    let before = member.status().await.raft_index;
    let refusal = try_add(&member, "http://127.0.0.1:2", true).await.unwrap_err();
    assert_eq!(refusal.message(), "etcdserver: too many learner members in cluster");
    assert_eq!(member.status().await.raft_index, before, "it is refused before the log");
    let expected = ids(&member).await;
    member.stop().await;

    // An etcd proposes such a change, and rejects it when it applies it.
    let (mut wal, replay) = Wal::open(&member.data_dir().join("member/wal")).unwrap();
    let peer_urls = vec!["http://127.0.0.1:2".to_owned()];
    let surplus = members::Member { id: 7, peer_urls, is_learner: true, ..Default::default() };
    let (state, index) = (replay.log.hard_state, replay.log.last_index + 1);
    let data = prost::Message::encode_to_vec(&add_change(&surplus)).into();
    let entry_type = EntryType::EntryConfChange as i32;
    let entry = Entry { entry_type, index, term: state.term, data, ..Entry::default() };
    wal.save(Some(&HardState { commit: index, ..state }), &[entry], true).unwrap();
    drop(wal);
    for limit in ["1", "5"] {
        member.more("--max-learners", limit);
        member.run("").await;
        assert_eq!(ids(&member).await, expected, "--max-learners={limit}");
        member.stop().await;
    }
}

#[tokio::test]
async fn downgrade_gets_its_snapshot_after_a_kill() {
    let mut member = members(1, &["--etcd-version=3.6"]).remove(0);
    member.run("snap-write=return(EIO)").await;
    let action = DowngradeAction::Enable as i32;
    let enable = rpc::DowngradeRequest { action, version: "3.5".to_owned() };
    member.maintenance().downgrade(enable).await.unwrap();
    member.logged("triggering snapshot").await;
    member.restart("").await;
    member.logged("The server is ready to downgrade").await;
}
