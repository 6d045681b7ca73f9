//! Downgrades of the cluster: what is refused at once, and what goes through the log
//! (etcd v3.5.17 `etcdserver/v3_server.go` Downgrade).

use crate::actors::raft::handle::RaftHandle;
use rusd_base::error::{Error, Result};
use rusd_base::release;
use rusd_cluster::version::{self, Version};
use rusd_pb::etcdserverpb as rpc;
use rusd_pb::membershippb::DowngradeInfoSetRequest;

/// The Downgrade call of the Maintenance service.
pub struct Downgrades(pub RaftHandle);

impl Downgrades {
    fn cluster_version(&self) -> Option<String> {
        self.0.state().store.cluster_version()
    }

    async fn downgrade_to(&self, target: &str) -> Result<(Version, String)> {
        version::wanted(target)?;
        self.0.linearizable_read().await?;
        let (cluster, under_way) = (self.cluster_version(), self.0.state().store.downgrade());
        let target = version::downgrade_target(target, cluster.as_deref(), under_way.as_deref())?;
        Ok((target, cluster.unwrap_or_default()))
    }

    async fn set_downgrade(&self, enabled: bool, ver: String) -> Result<String> {
        let set = DowngradeInfoSetRequest { enabled, ver };
        let request =
            rpc::InternalRaftRequest { downgrade_info_set: Some(set), ..Default::default() };
        self.0.propose(request).await?;
        self.cluster_version().ok_or(Error::ClusterVersionUnavailable)
    }

    /// Whether the cluster could begin a downgrade to `target`, `3.4` or `3.4.0`. The answer, as
    /// that of the others, is the cluster version, `3.5.0`, and waits until this member knows what
    /// was committed before.
    pub async fn validate_downgrade(&self, target: &str) -> Result<String> {
        Ok(self.downgrade_to(target).await?.1)
    }

    /// Begins one: from now on only members of the target's version may start.
    pub async fn enable_downgrade(&self, target: &str) -> Result<String> {
        let checked = self.downgrade_to(target).await;
        if let Err(error) = &checked {
            tracing::warn!(?error, "reject downgrade request");
        }
        self.set_downgrade(true, checked?.0.to_string()).await
    }

    /// Ends it, wherever it is.
    pub async fn cancel_downgrade(&self) -> Result<String> {
        if !self.is_downgrading().await? {
            let version = self.cluster_version().filter(|_| release::minor().has_online_downgrade);
            tracing::warn!("there is no downgrade to cancel");
            // As its etcd answers (v3.6.17 `v3_server.go` downgradeCancel).
            return version.ok_or(Error::NoInflightDowngrade);
        }
        self.set_downgrade(false, String::new()).await
    }

    /// Whether one is under way.
    pub async fn is_downgrading(&self) -> Result<bool> {
        self.0.linearizable_read().await?;
        Ok(self.0.state().store.downgrade().is_some())
    }
}
