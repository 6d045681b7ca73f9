//! The server's [`Node`]: each method goes to one actor's handle, or reads published state.

use super::watch::Watching;
use super::{Answer, AuthClient, ClusterAdmin, Downgrades, Lessor, Node, RaftStatus, V2Tree};
use crate::actors::defragment::Defragmenter;
use crate::actors::node_state::NodeState;
use crate::actors::quota_keeper::handle::PrefixQuotas;
use crate::actors::raft::handle::RaftHandle;
use crate::actors::store::timings;
use crate::actors::watch_hub::{handle::WatchHandle, list::WatcherList};
use rusd_base::error::Result;
use rusd_base::ids::{ClusterId, LeaseId, MemberId};
use rusd_base::release;
use rusd_cluster::version::{self, Version};
use rusd_pb::etcdserverpb as rpc;
use rusd_rafthttp::{Priority, Transport};
use rusd_state::apply::Reply;
use rusd_state::lease::LeaseReader;
use std::borrow::Cow;
use std::sync::Arc;

/// The handles of a running member.
pub struct LocalNode {
    pub raft: RaftHandle,
    pub lessor: Lessor,
    pub watch_hub: WatchHandle,
    pub auth: AuthClient,
    pub cluster: ClusterAdmin,
    pub tree: V2Tree,
    pub defragmenter: Defragmenter,
    pub transport: Transport,
    pub prefix_quotas: Option<Arc<PrefixQuotas>>,
}

impl Node for LocalNode {
    fn propose(&self, request: rpc::InternalRaftRequest) -> Answer<'_, Result<Reply>> {
        let physical = request.compaction.filter(|compaction| compaction.physical);
        let (is_timed, clock) = (release::minor().times_requests, self.raft.clock());
        let timed = is_timed.then(|| (timings::name(&request), clock.now()));
        // Here, since the future would otherwise hold the request until the response.
        let (id, data) = self.raft.encode(request);
        Box::pin(async move {
            let reply = self.raft.propose_encoded(id, data).await;
            if let Some((name, begun)) = timed {
                timings::answered(name, clock.now().duration_since(begun), &reply);
            }
            let reply = reply?;
            // As in etcd (v3.5.17 `v3_server.go` Compact), this part has no timeout. It syncs
            // before it responds, so that the store's hash does not go back after a crash.
            if let Some(compaction) = physical {
                self.state().store.wait_compacted(compaction.revision).await;
                if let Err(error) = self.defragmenter.sync().await {
                    tracing::warn!(%error, "a compaction is in the log only");
                }
            }
            Ok(reply)
        })
    }

    fn linearizable_read_notify(&self) -> Answer<'_, Result<()>> {
        Box::pin(self.raft.linearizable_read())
    }

    fn catch_up_after_fault(&self) -> Answer<'_, Result<()>> {
        Box::pin(self.raft.catch_up_after_fault())
    }

    fn watch(&self) -> Watching {
        self.watch_hub.open()
    }

    fn watchers(&self, limit: usize) -> Answer<'_, WatcherList> {
        Box::pin(self.watch_hub.list(limit))
    }

    fn lease_renew(&self, id: i64) -> Answer<'_, Result<i64>> {
        Box::pin(self.lessor.renew(LeaseId(id), &self.cluster.leader, Priority::Normal))
    }

    fn lease_renew_with_low_priority(&self, id: i64) -> Answer<'_, Result<i64>> {
        Box::pin(self.lessor.renew(LeaseId(id), &self.cluster.leader, Priority::Low))
    }

    fn lease_time_to_live(
        &self,
        request: rpc::LeaseTimeToLiveRequest,
    ) -> Answer<'_, Result<rpc::LeaseTimeToLiveResponse>> {
        Box::pin(self.lessor.time_to_live(request, &self.cluster.leader))
    }

    fn leases(&self) -> Answer<'_, Vec<i64>> {
        Box::pin(self.lessor.keeper.by_deadline())
    }

    fn lease_reader(&self) -> Option<&LeaseReader> {
        Some(&self.lessor.leases)
    }

    fn auth(&self) -> Option<Cow<'_, AuthClient>> {
        Some(Cow::Borrowed(&self.auth))
    }

    fn cluster(&self) -> Result<ClusterAdmin> {
        Ok(self.cluster.clone())
    }

    fn downgrades(&self) -> Result<Downgrades> {
        Ok(Downgrades(self.raft.clone()))
    }

    fn v2_tree(&self) -> Option<V2Tree> {
        Some(self.tree.clone())
    }

    fn move_leader(&self, to: MemberId) -> Answer<'_, Result<()>> {
        Box::pin(self.cluster.move_leader(to))
    }

    fn defragment(&self) -> Answer<'_, std::result::Result<(), String>> {
        Box::pin(self.defragmenter.defragment())
    }

    fn prefix_quotas(&self) -> Option<&PrefixQuotas> {
        self.prefix_quotas.as_deref()
    }

    fn is_busy(&self) -> bool {
        self.raft.is_busy()
    }

    fn state(&self) -> &NodeState {
        self.raft.state()
    }

    fn member_id(&self) -> MemberId {
        self.state().member_id
    }

    fn cluster_id(&self) -> ClusterId {
        self.state().cluster_id
    }

    fn raft_status(&self) -> RaftStatus {
        let (status, store) = (self.state().raft.status(), &self.state().store);
        RaftStatus {
            term: store.applied_term(),
            leader: status.leader,
            committed_index: status.committed,
            applied_index: store.applied_index(),
            is_learner: status.is_learner,
        }
    }

    fn members(&self) -> Vec<rpc::Member> {
        self.state().store.members().to_wire()
    }

    fn cluster_version(&self) -> Option<String> {
        self.state().store.cluster_version()
    }

    fn storage_version(&self) -> Version {
        let stored = version::stored(self.cluster_version().as_deref());
        if self.state().has_snapshot_after_downgrade() { stored } else { stored.above() }
    }

    fn alarms(&self) -> Vec<rpc::AlarmMember> {
        let mut alarms = self.state().store.alarms().as_ref().clone();
        self.state().disk.status().add_alarms(&mut alarms);
        alarms
    }
}
