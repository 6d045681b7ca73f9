//! What the tests of several actors begin with.

use crate::actors::ids::Ids;
use crate::actors::lease_keeper::LeaseHandle;
use crate::actors::mailbox::Mailbox;
use crate::actors::node_state::Publishers;
use crate::actors::raft::queue::RequestReceiver;
use crate::actors::raft::{RaftHandle, RaftTiming, RequestQueue};
use crate::actors::store::StoreLinks;
use parking_lot::Mutex;
use rusd_base::clock::Clock;
use rusd_base::ids::{ClusterId, MemberId};
use rusd_pb::raftpb::Message;
use rusd_rafthttp::stores::Stores;
use rusd_rafthttp::{Config, RaftSink, StepError, Stepping, Transport};
use rusd_transport::tls::Connector;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// A clock that stands until a test moves it.
pub(crate) struct ManualClock(Mutex<Instant>);

impl ManualClock {
    pub fn start() -> Arc<ManualClock> {
        Arc::new(ManualClock(Mutex::new(Instant::now())))
    }

    pub fn pass(&self, time: Duration) {
        *self.0.lock() += time;
    }
}

impl Clock for ManualClock {
    fn now(&self) -> Instant {
        *self.0.lock()
    }

    fn unix(&self) -> Duration {
        Duration::ZERO
    }
}

/// Member 1 without actors: the test publishes in their place, and reads Raft's queue.
pub(crate) struct TestNode {
    pub publishers: Publishers,
    pub raft: RaftHandle,
    pub requests: RequestReceiver,
}

impl TestNode {
    pub fn new(clock: Arc<dyn Clock>) -> TestNode {
        let publishers = Publishers::new(MemberId(1), ClusterId(2));
        let ((queue, requests), ids) = (RequestQueue::new(), Ids::new(MemberId(1), Duration::ZERO));
        let raft =
            RaftHandle::new(queue, ids, publishers.raft.reader(), clock, RaftTiming::DEFAULT);
        TestNode { publishers, raft, requests }
    }

    /// For a StoreActor whose messages nobody reads.
    pub fn into_store_links(self) -> StoreLinks {
        let (leases, tokens) = (LeaseHandle::new(Mailbox::new(drop)), Mailbox::new(drop));
        StoreLinks { state: self.publishers.store, raft: self.raft, leases, tokens }
    }
}

/// The raft of a member without peers.
struct Alone;

impl RaftSink for Alone {
    fn step(&self, _: Message) -> Stepping {
        Box::pin(async { Err(StepError::Stopped) })
    }
    fn unreachable(&self, _: MemberId) {}
    fn refused(&self, _: MemberId) {}
    fn is_removed(&self, _: MemberId) -> bool {
        false
    }
    fn is_known(&self, _: MemberId) -> bool {
        false
    }
    fn snapshot_status(&self, _: MemberId, _: bool) {}
}

/// The way to other members' stores, of which there are none.
pub(crate) fn no_stores() -> Arc<Stores> {
    let config = Config {
        local: MemberId(1),
        cluster: ClusterId(2),
        snap_dir: Default::default(),
        local_urls: Default::default(),
        connector: Connector::new(Arc::default(), Vec::new()),
        dial_timeout: Duration::ZERO,
        election_timeout: Duration::ZERO,
        read_timeout: Duration::ZERO,
        write_timeout: Duration::ZERO,
    };
    Arc::new(Stores::new(Transport::new(config, Arc::new(Alone))))
}
