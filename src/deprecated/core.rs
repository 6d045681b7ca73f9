//! `Core`, the former `LocalNode`, and the defaults of `Node` for implementations that return one.

use super::auth_handle::AuthHandle;
use super::published::Published;
use crate::actors::defragment::Defragmenter;
use crate::actors::handle::tree::{Events, Told};
use crate::actors::handle::watch::Watching;
use crate::actors::handle::{
    Answer, ClusterAdmin, Downgrades, LeaderClient, Lessor, LocalNode, Node, RaftStatus, V2Tree,
};
use crate::actors::lease_keeper::{LeaseHandle, ToLeaseKeeper};
use crate::actors::node_state::{NodeState, Publishers};
use crate::actors::raft::RaftTiming;
use crate::actors::store::{StoreHandle, ToStore};
use crate::actors::watch_hub::WatchHandle;
use crate::grpc::admission::Admission;
use crate::v2http::Api;
use actix::Recipient;
use bytes::Bytes;
use rusd_base::clock::Clock;
use rusd_base::error::Result;
use rusd_base::ids::{ClusterId, MemberId};
use rusd_cluster::v2::{Event, Image, Stats, Watch};
use rusd_cluster::version::Version;
use rusd_pb::etcdserverpb as rpc;
use rusd_rafthttp::{Pool, Transport};
use rusd_state::apply::Reply;
use rusd_state::lease::LeaseReader;
use rusd_state::lease::renewals::Renewals;
use rusd_transport::http1::Signal;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

#[deprecated = "use the methods of `Node`"]
pub struct Core {
    pub shared: Arc<Published>,
    pub lease_keeper: Recipient<ToLeaseKeeper>,
    pub watch_hub: WatchHandle,
    pub leases: LeaseReader,
    pub renewals: Arc<Renewals>,
    pub auth: AuthHandle,
    pub leader: Pool,
    pub transport: Transport,
    pub strict_reconfig: bool,
    pub max_learners: usize,
    pub defragmenter: Defragmenter,
    pub tree: Option<Recipient<ToStore>>,
    pub clock: Arc<dyn Clock>,
    pub election_timeout: Duration,
    pub tick_interval: Duration,
}

pub(crate) fn local(node: &(impl Node + ?Sized)) -> Option<LocalNode> {
    node.core().map(Core::local)
}

pub(crate) fn leases(node: &(impl Node + ?Sized)) -> Option<&LeaseReader> {
    node.core().map(|core| &core.leases)
}

pub(crate) fn state(node: &(impl Node + ?Sized)) -> &NodeState {
    static SERVING: LazyLock<Arc<NodeState>> = LazyLock::new(|| {
        let lifecycle = Publishers::new(MemberId(0), ClusterId(0)).lifecycle;
        lifecycle.report_started();
        lifecycle.reader()
    });
    node.core().map_or_else(|| &*SERVING, |core| &core.shared.state)
}

impl Core {
    fn local(&self) -> LocalNode {
        let Core { tick_interval, election_timeout, strict_reconfig, max_learners, .. } = *self;
        let timing = RaftTiming { tick_interval, election_timeout };
        let raft = self.shared.raft_with(self.clock.clone(), timing);
        let leader = LeaderClient { raft: raft.clone(), pool: self.leader.clone() };
        LocalNode {
            prefix_quotas: None,
            lessor: Lessor {
                keeper: LeaseHandle::new(self.lease_keeper.clone()),
                leases: self.leases.clone(),
                renewals: self.renewals.clone(),
                raft: raft.clone(),
            },
            cluster: ClusterAdmin {
                leader,
                transport: self.transport.clone(),
                strict_reconfig,
                max_learners,
            },
            tree: V2Tree { raft: raft.clone(), store: self.tree.clone().map(StoreHandle::new) },
            watch_hub: self.watch_hub.clone(),
            auth: self.auth.client(),
            defragmenter: self.defragmenter.clone(),
            transport: self.transport.clone(),
            raft,
        }
    }

    pub fn request_timeout(&self) -> Duration {
        self.local().raft.request_timeout()
    }

    pub async fn propose_v2(&self, request: rpc::Request) -> Result<Reply> {
        self.local().raft.propose_v2(request).await
    }

    pub async fn add_member(
        &self,
        peer_urls: Vec<String>,
        is_learner: bool,
    ) -> Result<(rpc::Member, Vec<rpc::Member>)> {
        self.local().cluster.add_member(peer_urls, is_learner).await
    }

    pub async fn remove_member(&self, id: MemberId) -> Result<Vec<rpc::Member>> {
        self.local().cluster.remove_member(id).await
    }

    pub async fn update_member(
        &self,
        id: MemberId,
        peer_urls: Vec<String>,
    ) -> Result<Vec<rpc::Member>> {
        self.local().cluster.update_member(id, peer_urls).await
    }

    pub async fn promote_member(
        &self,
        id: MemberId,
        token: Option<Box<str>>,
    ) -> Result<Vec<rpc::Member>> {
        self.local().cluster.promote_member(id, token).await
    }

    pub async fn hand_over_before_stop(&self) {
        self.local().cluster.transfer_before_stop().await
    }

    pub async fn apply_to_tree(&self, request: rpc::Request) -> Told<Arc<Event>> {
        self.local().tree.apply_to_tree(request).await
    }

    pub async fn tree_image(&self) -> Told<Image> {
        self.local().tree.tree_image().await
    }

    pub async fn open_tree(&self, path: Bytes, recursive: bool) -> Told<Image> {
        self.local().tree.open_tree(path, recursive).await
    }

    pub async fn read_tree(&self, path: Bytes) -> Told<Event> {
        self.local().tree.read_tree(path).await
    }

    pub async fn watch_tree(&self, watch: Watch) -> Told<Events> {
        self.local().tree.watch_tree(watch).await
    }

    pub async fn tree_stats(&self) -> Told<Stats> {
        self.local().tree.tree_stats().await
    }

    pub async fn validate_downgrade(&self, target: &str) -> Result<String> {
        Downgrades(self.local().raft).validate_downgrade(target).await
    }

    pub async fn enable_downgrade(&self, target: &str) -> Result<String> {
        Downgrades(self.local().raft).enable_downgrade(target).await
    }

    pub async fn cancel_downgrade(&self) -> Result<String> {
        Downgrades(self.local().raft).cancel_downgrade().await
    }

    pub async fn is_downgrading(&self) -> Result<bool> {
        Downgrades(self.local().raft).is_downgrading().await
    }
}

impl Node for Core {
    fn core(&self) -> Option<&Core> {
        Some(self)
    }

    fn member_id(&self) -> MemberId {
        self.local().member_id()
    }

    fn cluster_id(&self) -> ClusterId {
        self.local().cluster_id()
    }

    fn raft_status(&self) -> RaftStatus {
        self.local().raft_status()
    }

    fn members(&self) -> Vec<rpc::Member> {
        self.local().members()
    }

    fn cluster_version(&self) -> Option<String> {
        self.local().cluster_version()
    }

    fn storage_version(&self) -> Version {
        self.local().storage_version()
    }

    fn watch(&self) -> Watching {
        self.local().watch()
    }

    fn alarms(&self) -> Vec<rpc::AlarmMember> {
        self.local().alarms()
    }

    fn propose(&self, request: rpc::InternalRaftRequest) -> Answer<'_, Result<Reply>> {
        Box::pin(async move { self.local().propose(request).await })
    }

    fn linearizable_read_notify(&self) -> Answer<'_, Result<()>> {
        Box::pin(async move { self.local().linearizable_read_notify().await })
    }

    fn lease_renew(&self, id: i64) -> Answer<'_, Result<i64>> {
        Box::pin(async move { self.local().lease_renew(id).await })
    }

    fn lease_time_to_live(
        &self,
        request: rpc::LeaseTimeToLiveRequest,
    ) -> Answer<'_, Result<rpc::LeaseTimeToLiveResponse>> {
        Box::pin(async move { self.local().lease_time_to_live(request).await })
    }

    fn leases(&self) -> Answer<'_, Vec<i64>> {
        Box::pin(async move { self.local().leases().await })
    }

    fn move_leader(&self, to: MemberId) -> Answer<'_, Result<()>> {
        Box::pin(async move { self.local().move_leader(to).await })
    }

    fn defragment(&self) -> Answer<'_, std::result::Result<(), String>> {
        Box::pin(async move { self.local().defragment().await })
    }
}

impl Api {
    #[doc(hidden)]
    #[deprecated]
    pub fn new(
        node: Arc<Core>,
        admission: Arc<Admission>,
        certificates: bool,
        stopping: Signal,
    ) -> Api {
        Api::of_node(Arc::new(node.local()), admission, certificates, stopping)
    }
}
