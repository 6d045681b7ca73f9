//! Calls that only the leader can answer, over its peer port.

use crate::actors::raft::handle::RaftHandle;
use rusd_base::error::{Error, Result};
use rusd_rafthttp::Pool;
use std::time::Duration;

/// Between two attempts to reach a leader (etcd v3.5.17 `v3_server.go` LeaseRenew).
const RETRY_PAUSE: Duration = Duration::from_millis(50);

/// Connections to whichever member leads.
#[derive(Clone)]
pub struct LeaderClient {
    pub raft: RaftHandle,
    pub pool: Pool,
}

impl LeaderClient {
    /// The leader's peer URLs, if it is another member.
    pub(super) fn urls(&self) -> Option<Vec<String>> {
        let state = self.raft.state();
        let leader = Some(state.raft.status().leader).filter(|id| *id != state.member_id)?;
        Some(state.store.members().get(leader)?.peer_urls.clone())
    }

    /// Makes an idempotent call with the leader's URLs. `None` if it is to be repeated: it has not
    /// reached a leader, or one was elected meanwhile, so the response may never come.
    pub(super) async fn forward<T, F: Future<Output = Result<T>>>(
        &self,
        call: impl FnOnce(Vec<String>) -> F,
    ) -> Option<Result<T>> {
        let raft = &self.raft.state().raft;
        let changes = raft.leader_changes();
        let has_new_leader = || raft.leader_changes() != changes && raft.status().leader.0 != 0;
        let mut call = std::pin::pin!(call(self.urls()?));
        loop {
            match tokio::time::timeout(RETRY_PAUSE, &mut call).await {
                Ok(Err(Error::NotLeader | Error::NoLeader | Error::Timeout)) => return None,
                Ok(result) => return Some(result),
                Err(_) if has_new_leader() => return None,
                Err(_) => {}
            }
        }
    }

    /// Repeats `attempt` until it has a result. After the request timeout the error is `NoLeader`
    /// if there is none, and otherwise `Timeout` (etcd v3.5.17 `v3_server.go` waitLeader).
    pub(super) async fn retry<T, F: Future<Output = Option<Result<T>>>>(
        &self,
        attempt: impl Fn() -> F,
    ) -> Result<T> {
        let attempts = async {
            loop {
                match attempt().await {
                    Some(result) => return result,
                    None => tokio::time::sleep(RETRY_PAUSE).await,
                }
            }
        };
        let result = tokio::time::timeout(self.raft.request_timeout(), attempts).await;
        match result.unwrap_or(Err(Error::Timeout)) {
            Err(Error::Timeout) if self.raft.state().raft.status().leader.0 == 0 => {
                Err(Error::NoLeader)
            }
            result => result,
        }
    }
}
