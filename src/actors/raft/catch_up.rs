//! The wait before a member that is back from a fault sends its store as a backup.
//!
//! An etcd that has exited serves nothing after its restart until it has caught up, and a disk that
//! is back has yet to write what was committed during its stall. But a cluster that cannot commit
//! may need that store for its rescue, however old it is.

use super::RaftHandle;
use rusd_base::error::{Error, Result};
use rusd_cluster::lifecycle::CallKind;
use tokio::time::timeout_at;

impl RaftHandle {
    /// Waits, within the request timeout, until a member that has been slow or gone has applied
    /// what the others committed meanwhile, or until nothing shows that they commit.
    ///
    /// `Timeout` if it is still catching up.
    pub(crate) async fn catch_up_after_fault(&self) -> Result<()> {
        let state = self.state();
        let lifecycle = &state.lifecycle;
        let Some(fault) = lifecycle.fault_to_catch_up_from() else { return Ok(()) };
        if !lifecycle.get().others_go_on() {
            return Ok(());
        }
        let deadline = (self.clock().now() + self.request_timeout()).into();
        let applied = state.store.applied_index();
        match timeout_at(deadline, self.read_index_from_any_leader()).await {
            Ok(Ok(index)) => {
                let caught_up = timeout_at(deadline, state.wait_applied(index)).await;
                caught_up.map_err(|_| Error::Timeout)??;
                lifecycle.caught_up_from(fault);
                Ok(())
            }
            // A member that is out of Raft cannot ask. Its state says whether it is the rescue.
            Ok(Err(Error::Unhealthy)) => lifecycle.require(CallKind::Snapshot),
            Ok(Err(error)) => Err(error),
            // The leader's response may be queued behind a backlog, or a disk that stalls again.
            Err(_) if state.store.applied_index() != applied => Err(Error::Timeout),
            Err(_) => lifecycle.require(CallKind::Snapshot).map_err(|_| Error::Timeout),
        }
    }

    /// As [`RaftHandle::read_index`], but asks each new leader again. It has no timeout.
    async fn read_index_from_any_leader(&self) -> Result<u64> {
        loop {
            match self.read_index().await {
                Err(Error::LeaderChanged) => {}
                result => return result,
            }
        }
    }
}
