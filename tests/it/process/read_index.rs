//! Linearizable reads that wait while the leader changes.

use super::daemon::{Member, members, roles, start};
use rusd::pb::etcdserverpb as rpc;
use rustix::process::Signal;

/// Waits until `member` repeats a ReadIndex request, which it does every 500 ms without a response.
async fn repeats_read_index(member: &Member) {
    let repeats = async || member.metric("etcd_server_slow_read_indexes_total").await;
    let before = repeats().await;
    member.until("a repeated ReadIndex", async || repeats().await != before).await;
}

#[tokio::test]
async fn reads_behind_an_unanswered_one_are_served_by_the_next_leader() {
    // The election must not begin before the leader is killed.
    let mut all = start(members(3, &["--election-timeout=3000"]), "").await;
    let [leader, follower, _] = roles(&all).await;
    all[follower].put("k", "v").await.unwrap();
    let kv = all[follower].kv();
    let read = || {
        let (mut kv, request) =
            (kv.clone(), rpc::RangeRequest { key: "k".into(), ..Default::default() });
        tokio::spawn(async move { kv.range(request).await })
    };

    all[leader].signal(Signal::STOP);
    // The signal takes effect a moment later.
    let is_silent = async || {
        let wait = std::time::Duration::from_millis(200);
        tokio::time::timeout(wait, read()).await.is_err()
    };
    all[follower].until("a read without a response", is_silent).await;
    repeats_read_index(&all[follower]).await;
    let later: Vec<_> = (0..10).map(|_| read()).collect();
    repeats_read_index(&all[follower]).await;
    all[leader].kill();

    for read in later {
        assert_eq!(read.await.unwrap().unwrap().into_inner().count, 1);
    }
}
