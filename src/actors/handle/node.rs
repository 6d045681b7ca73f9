//! Everything that gRPC, HTTP and peers may ask of a member. The server implements it with
//! `LocalNode`; tests, and programs that use the services as a library, have their own.

use super::watch::Watching;
use super::{AuthClient, ClusterAdmin, Downgrades, NodeState, V2Tree};
use crate::actors::quota_keeper::handle::PrefixQuotas;
use crate::actors::watch_hub::list::WatcherList;
use crate::deprecated::core as legacy;
use rusd_base::error::{Error, Result};
use rusd_base::ids::{ClusterId, MemberId};
use rusd_cluster::version::{self, Version};
use rusd_pb::etcdserverpb as rpc;
use rusd_state::apply::Reply;
use rusd_state::lease::LeaseReader;
use std::borrow::Cow;
use std::pin::Pin;
use std::sync::Arc;

/// A boxed future, so that [`Node`] can be a trait object.
pub type Answer<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// Raft as seen from outside, one consistent copy.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RaftStatus {
    /// That of the newest applied entry, as etcd tells it (v3.5.17 `server/etcdserver/server.go`
    /// Term): who stands for election and fails has had newer ones that never came to anything.
    pub term: u64,
    /// 0 when there is none.
    pub leader: MemberId,
    pub committed_index: u64,
    pub applied_index: u64,
    pub is_learner: bool,
}

/// What gRPC, HTTP and peers ask of the node.
pub trait Node: Send + Sync + 'static {
    fn member_id(&self) -> MemberId;
    fn cluster_id(&self) -> ClusterId;
    fn raft_status(&self) -> RaftStatus;
    /// Proposes (header.ID is filled in here), waits for the apply on this member, under etcd's
    /// request timeout; errors are etcd's.
    fn propose(&self, request: rpc::InternalRaftRequest) -> Answer<'_, Result<Reply>>;
    /// Returns once this member has applied everything committed before the call
    /// (etcd v3.5.17 `linearizableReadNotify`).
    fn linearizable_read_notify(&self) -> Answer<'_, Result<()>>;
    /// Members in ascending id order, as `MemberList` answers.
    fn members(&self) -> Vec<rpc::Member>;
    /// `3.5.0`, or `None` before it is decided.
    fn cluster_version(&self) -> Option<String>;
    /// That of what this member has stored. It falls when a member of the older version may go on
    /// with it.
    fn storage_version(&self) -> Version {
        version::stored(self.cluster_version().as_deref())
    }
    /// Renews; the new TTL in seconds. Followers forward to the leader. `LeaseNotFound` if absent.
    fn lease_renew(&self, id: i64) -> Answer<'_, Result<i64>>;
    /// As [`Node::lease_renew`], but other calls get a follower's connections to the leader first.
    #[doc(hidden)]
    fn lease_renew_with_low_priority(&self, id: i64) -> Answer<'_, Result<i64>> {
        self.lease_renew(id)
    }
    /// Followers forward to the leader.
    fn lease_time_to_live(
        &self,
        request: rpc::LeaseTimeToLiveRequest,
    ) -> Answer<'_, Result<rpc::LeaseTimeToLiveResponse>>;
    /// All lease ids, the first to expire first (etcd v3.5.17 `lease/lessor.go` Leases).
    fn leases(&self) -> Answer<'_, Vec<i64>>;
    fn watch(&self) -> Watching;
    /// The alarms in the log, and NOSPACE for each full disk that the quorum depends on.
    fn alarms(&self) -> Vec<rpc::AlarmMember>;
    /// Hands leadership over; returns once the other member leads. `NotLeader` if this one does
    /// not, `BadLeaderTransferee` if the other is no voter.
    fn move_leader(&self, to: MemberId) -> Answer<'_, Result<()>>;
    /// Gives back the space of rows that are gone, while everything else goes on; the reason if
    /// it failed.
    fn defragment(&self) -> Answer<'_, std::result::Result<(), String>>;

    /// The published state. By default that of a member that serves and has no faults.
    fn state(&self) -> &NodeState {
        legacy::state(self)
    }
    /// Users and tokens. By default there are none.
    fn auth(&self) -> Option<Cow<'_, AuthClient>> {
        legacy::local(self).map(|node| Cow::Owned(node.auth))
    }
    /// Leases and their keys.
    fn lease_reader(&self) -> Option<&LeaseReader> {
        legacy::leases(self)
    }
    /// Membership changes; by default `NotImplemented`.
    fn cluster(&self) -> Result<ClusterAdmin> {
        legacy::local(self).map(|node| node.cluster).ok_or(Error::NotImplemented)
    }
    /// Downgrades; by default `NotImplemented`.
    fn downgrades(&self) -> Result<Downgrades> {
        legacy::local(self).map(|node| Downgrades(node.raft)).ok_or(Error::NotImplemented)
    }
    fn v2_tree(&self) -> Option<V2Tree> {
        legacy::local(self).map(|node| node.tree)
    }
    /// The `limit` watchers that are furthest behind.
    fn watchers(&self, limit: usize) -> Answer<'_, WatcherList> {
        let hub = legacy::local(self).map(|node| node.watch_hub);
        Box::pin(async move {
            match hub {
                Some(hub) => hub.list(limit).await,
                None => WatcherList::default(),
            }
        })
    }
    /// Returns once the store is fit to be a backup, also after the member was slow or gone.
    /// `Timeout` if it is still catching up. The default waits only for a node of this crate.
    #[doc(hidden)]
    fn catch_up_after_fault(&self) -> Answer<'_, Result<()>> {
        let raft = legacy::local(self).map(|node| node.raft);
        Box::pin(async move {
            match raft {
                Some(raft) => raft.catch_up_after_fault().await,
                None => Ok(()),
            }
        })
    }
    /// Whether so many calls are in flight that proposals are batched.
    fn is_busy(&self) -> bool {
        false
    }
    /// The quotas per prefix. By default there are none.
    #[doc(hidden)]
    fn prefix_quotas(&self) -> Option<&PrefixQuotas> {
        None
    }
    /// Only the deprecated `Core` returns one. The defaults above then answer from it.
    #[doc(hidden)]
    #[allow(deprecated)]
    fn core(&self) -> Option<&legacy::Core> {
        None
    }
}

/// The node, shared by every edge.
pub type NodeHandle = Arc<dyn Node>;
