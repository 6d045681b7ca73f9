//! A node and a store for tests of the services.

use super::activity::{Activity, ActivityConfig};
use super::admission::{Admission, AdmissionConfig};
use super::context::{GrpcOptions, Reads};
use super::middleware::observer::Observer;
use crate::actors::handle::watch::{Tell, Watching};
use crate::actors::handle::{Answer, Node, RaftStatus};
use parking_lot::Mutex;
use rusd_base::backpressure::WatchPool;
use rusd_base::clock::SystemClock;
use rusd_base::error::{Error, Result};
use rusd_base::ids::{ClusterId, MemberId};
use rusd_base::limits::REQUEST_BYTES_MAX;
use rusd_mvcc::backend::MemBackend;
use rusd_mvcc::watch::StreamId;
use rusd_pb::etcdserverpb as rpc;
use rusd_pb::methods::Method;
use rusd_state::apply::{Machine, Options, Reply};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tonic::Code;

/// Answers what it is told to.
pub struct FakeNode {
    pub raft: Mutex<RaftStatus>,
    pub reply: Mutex<Option<Result<Reply>>>,
    pub proposed: Mutex<Vec<rpc::InternalRaftRequest>>,
    pub linearizable: Mutex<usize>,
    /// What becomes of a linearizable read; `None`: nothing, ever.
    pub reads: Option<Result<()>>,
    pub alarms: Vec<rpc::AlarmMember>,
    pub hub: Tell,
}

impl Default for FakeNode {
    fn default() -> Self {
        let raft = RaftStatus {
            term: 2,
            leader: MemberId(0x11),
            committed_index: 9,
            applied_index: 8,
            is_learner: false,
        };
        Self {
            raft: Mutex::new(raft),
            reply: Mutex::new(None),
            proposed: Mutex::default(),
            linearizable: Mutex::default(),
            reads: Some(Ok(())),
            hub: Arc::new(|_| {}),
            alarms: Vec::new(),
        }
    }
}

impl Node for FakeNode {
    fn member_id(&self) -> MemberId {
        MemberId(0x11)
    }
    fn cluster_id(&self) -> ClusterId {
        ClusterId(0x22)
    }
    fn raft_status(&self) -> RaftStatus {
        *self.raft.lock()
    }
    /// Never returns without a reply to give.
    fn propose(&self, request: rpc::InternalRaftRequest) -> Answer<'_, Result<Reply>> {
        self.proposed.lock().push(request);
        let reply = self.reply.lock().clone();
        Box::pin(async move {
            match reply {
                Some(reply) => reply,
                None => std::future::pending().await,
            }
        })
    }
    fn linearizable_read_notify(&self) -> Answer<'_, Result<()>> {
        *self.linearizable.lock() += 1;
        match self.reads {
            Some(read) => Box::pin(async move { read }),
            None => Box::pin(std::future::pending()),
        }
    }
    fn members(&self) -> Vec<rpc::Member> {
        vec![rpc::Member {
            id: 0x11,
            name: "m".into(),
            peer_ur_ls: vec!["http://m:2380".into()],
            client_ur_ls: vec!["http://m:2379".into()],
            is_learner: false,
        }]
    }
    fn cluster_version(&self) -> Option<String> {
        (self.raft.lock().leader.0 != 0).then(|| "3.5.0".into())
    }
    fn lease_renew(&self, id: i64) -> Answer<'_, Result<i64>> {
        Box::pin(async move {
            match id {
                1 => Ok(60),
                2 => Err(Error::Timeout),
                4 => Err(Error::TimeoutWaitAppliedIndex),
                _ => Err(Error::LeaseNotFound),
            }
        })
    }
    fn lease_time_to_live(
        &self,
        request: rpc::LeaseTimeToLiveRequest,
    ) -> Answer<'_, Result<rpc::LeaseTimeToLiveResponse>> {
        let answer = |ttl| rpc::LeaseTimeToLiveResponse { ttl, ..Default::default() };
        Box::pin(async move {
            match request.id {
                1 => Ok(answer(42)),
                5 => Ok(answer(-1)),
                _ => Err(Error::LeaseNotFound),
            }
        })
    }
    fn leases(&self) -> Answer<'_, Vec<i64>> {
        let leases = vec![1, 2];
        Box::pin(async move { leases })
    }
    fn watch(&self) -> Watching {
        Watching::open(StreamId(0), self.hub.clone(), WatchPool::new(usize::MAX))
    }
    fn alarms(&self) -> Vec<rpc::AlarmMember> {
        self.alarms.clone()
    }
    fn move_leader(&self, to: MemberId) -> Answer<'_, Result<()>> {
        let known = to == MemberId(0x11);
        Box::pin(async move { if known { Ok(()) } else { Err(Error::BadLeaderTransferee) } })
    }
    fn defragment(&self) -> Answer<'_, std::result::Result<(), String>> {
        Box::pin(async { Ok(()) })
    }
}

/// What the store still has room for.
pub const QUOTA: u64 = 1_575_000;

/// A store at revision 7.
pub fn reads() -> Arc<Reads> {
    let open = |quota_bytes| {
        let options = Options { quota_bytes, ..Options::default() };
        let mut machine = Machine::open(Arc::new(MemBackend::default()), options).unwrap();
        for index in 1..=6 {
            let put = Some(rpc::PutRequest { key: "k".into(), ..Default::default() });
            machine.apply(index, 1, &rpc::InternalRaftRequest { put, ..Default::default() });
        }
        machine
    };
    let machine = open(open(0).reader().quota_bytes().wrapping_add(QUOTA).cast_signed());
    let (reader, quota) = (machine.reader(), machine.quota_reader());
    Arc::new(Reads { reader, quota, image: Box::new(|| Err("no image".to_owned())) })
}

/// Writes down what it is told.
#[derive(Default)]
pub struct Notes(pub Mutex<Vec<String>>);

impl Observer for Notes {
    fn client_request(&self, kind: &'static str, version: &str) {
        self.0.lock().push(format!("client {kind} {version}"));
    }
    fn started(&self, method: &'static Method) {
        let Method { kind, service, name, .. } = method;
        self.0.lock().push(format!("started {} {service} {name}", kind.label()));
    }
    fn handled(&self, method: &'static Method, code: Code) {
        self.0.lock().push(format!("handled {} {code:?}", method.name));
    }
    fn msg_received(&self, method: &'static Method, _: usize) {
        self.0.lock().push(format!("received {}", method.name));
    }
    fn msg_sent(&self, method: &'static Method, _: usize) {
        self.0.lock().push(format!("sent {}", method.name));
    }
}

/// A gate with 1 GiB of memory, on the current runtime.
pub fn admission() -> Arc<Admission> {
    Admission::start(AdmissionConfig {
        memory_bytes: 1 << 30,
        checkpoint_lag: Box::new(|| 0),
        watch_pool: WatchPool::new(usize::MAX),
        pacer: Arc::default(),
        clock: Arc::new(SystemClock),
    })
}

/// Default options; the first lease id drawn is 0, the second has the sign bit set.
pub fn options(notes: Arc<Notes>) -> GrpcOptions {
    let ids = Mutex::new(vec![u64::MAX, 0]);
    GrpcOptions {
        max_request_bytes: REQUEST_BYTES_MAX,
        admission: admission(),
        max_txn_ops: 128,
        election_timeout: Duration::from_millis(20),
        slow_read: Duration::MAX,
        lease_ids: Arc::new(move || ids.lock().pop().unwrap_or(5)),
        watch_progress_interval: Duration::from_secs(600),
        observer: notes,
        activity: Arc::new(Activity::new(ActivityConfig {
            member_name: String::new(),
            has_statistics: true,
            slow_threshold: Duration::MAX,
            audit_log: None,
        })),
        tracer: None,
        serving: watch::Sender::new(true).subscribe(),
    }
}
