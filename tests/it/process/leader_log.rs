//! What members log about their leader.

use super::daemon::{cluster, roles};

#[tokio::test]
async fn follower_logs_when_it_gets_and_loses_a_leader() {
    let mut all = cluster(3, "").await;
    let [leader, other, follower] = roles(&all).await;
    let (leader_id, own_id) = (all[leader].id().await, all[follower].id().await);
    all[leader].logged(&format!("{leader_id:x} became leader at term")).await;
    all[follower].logged(&format!("raft.node: {own_id:x} elected leader ")).await;
    // With a quorum left, the follower could go straight to the next leader.
    all[other].kill();
    all[leader].kill();
    all[follower].logged(&format!("raft.node: {own_id:x} lost leader {leader_id:x} at term")).await;
}
