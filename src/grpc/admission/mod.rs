//! Admission control: the one gate for gRPC, the JSON gateway, the v2 API and snapshots.
//!
//! A handler names its [`Flow`] (client and key prefix), estimates its cost in bytes from the
//! index, and calls one `admit_*` method before any work. The [`Permit`] that it gets runs its
//! reads and travels with its response. Nothing is rejected after that.
//!
//! 1. Small reads and small writes take no memory from a pool, and are never rejected.
//! 2. Other requests wait for a pool, by deficit round robin over clients and then prefixes.
//! 3. A timer resets a response past its deadline, when it has stalled while others wait for its
//!    memory, and when it pins too much storage.
//! 4. Before all that, a large request waits for the memory to be received in (`upload.rs`).
//!
//! `policy.rs` decides all of that, without a clock or a thread; `driver.rs` carries it out.
//! Raft, apply and leases never call it. Watch streams have a pool that never blocks or resets
//! (`base/backpressure.rs`). docs/scale.md has the limits.

mod driver;
mod permit;
mod policy;
mod report;
#[cfg(test)]
mod tests;
mod throttle;
mod upload;

pub use permit::Permit;
pub(crate) use upload::{UNADMITTED_BYTES, Upload};

use super::activity::Phase;
use super::activity::current_call::PhaseTimer;
use AdmissionError::Busy;
use bytes::Bytes;
use driver::{State, Ticket};
use foldhash::fast::RandomState;
use parking_lot::Mutex;
use policy::{Claim, Policy, Pool};
use report::Reporter;
use rusd_base::fair_queue::{FlowKey, QUANTUM_BYTES};
use rusd_base::limits::CHECKPOINT_LAG_BYTES;
use rusd_base::{backpressure::WatchPool, clock::Clock, pacer::BulkPacer, threads};
use rusd_mvcc::ReadCost;
use rusd_transport::app::{PeerInfo, ReceiveWindows};
use std::hash::BuildHasher as _;
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::Semaphore;

/// Bytes in which large responses are read and sent, and the quantum of the fair queues.
pub const CHUNK_BYTES: u64 = QUANTUM_BYTES;
/// A read is small up to this many keys and [`CHUNK_BYTES`] of memory. HTTP/2 buffers as much for
/// any stream, so there would be nothing to take back from a stalled client.
const SMALL_READ_KEYS: u64 = 64;
/// A write is small below this many bytes, if its response is at most [`CHUNK_BYTES`].
const SMALL_WRITE_BYTES: u64 = 64 * 1024;
/// Copies of a write in memory beside its upload: in the inbox, the log, the WAL's and peers'
/// buffers, the store.
const COPIES_PER_WRITE: u64 = 5;
/// Memory of a snapshot: the messages being made and those being sent.
const SNAPSHOT_BYTES: u64 = 512 * 1024;
/// Index entries that an estimate visits on the connection's thread: a page of Kubernetes.
const INLINE_ESTIMATE_KEYS: u64 = 512;

type Result<T> = std::result::Result<T, AdmissionError>;

/// Why a request was not admitted, or its read not done.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AdmissionError {
    #[error("etcdserver: others ask for so much that no memory is left; try again")]
    Busy,
    #[error(
        "etcdserver: this would take {bytes} bytes of memory, and one call may have {max}; ask \
         for less at a time, or raise --memory-limit"
    )]
    TooLarge { bytes: u64, max: u64 },
    #[error("etcdserver: read failed")]
    ReadPanicked,
}

/// The unit of fairness: the requests of one client for one key prefix.
#[derive(Clone, Debug, Default)]
pub struct Flow {
    /// The user, or else the name in the certificate. All clients with neither count as one.
    client: Option<Arc<str>>,
    /// The same as in `rusd top`.
    prefix: Bytes,
    /// For the log only.
    address: Option<Arc<str>>,
}

impl Flow {
    /// The flow of a request whose first key is `key`.
    pub fn new(user: Option<&Arc<str>>, peer: Option<&PeerInfo>, key: &[u8]) -> Flow {
        Flow {
            client: user.or_else(|| peer?.common_name.as_ref()).cloned(),
            prefix: Bytes::copy_from_slice(rusd_stats::prefix_of(key)),
            address: peer.map(|peer| peer.addr.clone()),
        }
    }
}

/// What [`Admission`] is built from.
pub struct AdmissionConfig {
    /// Bytes of memory for all requests and responses together.
    pub memory_bytes: u64,
    /// Returns the bytes of the Raft log that the database file lacks.
    pub checkpoint_lag: Box<dyn Fn() -> u64 + Send + Sync>,
    pub watch_pool: Arc<WatchPool>,
    pub pacer: Arc<BulkPacer>,
    pub clock: Arc<dyn Clock>,
}

/// The gate of one member.
pub struct Admission {
    config: AdmissionConfig,
    /// Locked for one step of the policy, never during I/O or a caller's code. An actor would cost
    /// each write two thread switches.
    state: Mutex<State>,
    writers: throttle::WriterTracker,
    /// One permit for each byte that a waiting upload may have sent.
    waiting_uploads: Semaphore,
    hasher: RandomState,
    reporter: Reporter,
    runtime: Handle,
    /// Not the shared pool: the allocator keeps freed chunks for each thread that has read some.
    workers: threads::Pool,
}

impl Admission {
    /// Starts the timers on the current runtime. They end when the gate is dropped.
    pub fn start(config: AdmissionConfig) -> Arc<Admission> {
        let policy = Policy::new(config.memory_bytes, threads::count().div_ceil(2) as u64);
        let workers = threads::Pool::new("reader", policy.usage(Pool::Worker).capacity as usize);
        let (throttle, listeners, pins) = Default::default();
        let state = Mutex::new(State { policy, throttle, listeners, pins });
        let (hasher, reporter, runtime) = (<_>::default(), Reporter::new(), Handle::current());
        let writers = throttle::WriterTracker::new(config.clock.now());
        let waiting_uploads = Semaphore::new(upload::waiting_bytes_max(config.memory_bytes));
        let admission = Arc::new(Admission {
            config,
            state,
            writers,
            waiting_uploads,
            hasher,
            reporter,
            runtime,
            workers,
        });
        admission.start_timers();
        admission
    }

    /// The HTTP/2 windows with which the client ports keep waiting uploads within their bound.
    pub(crate) fn receive_windows(&self) -> ReceiveWindows {
        upload::receive_windows(self.config.memory_bytes)
    }

    /// Returns the cost of `request`. `estimate` gets a bound on the keys to visit, and returns
    /// `None` beyond it; it is then run again on a worker, without a bound.
    pub async fn estimate<T: Clone + Send + 'static>(
        self: &Arc<Self>,
        flow: &Flow,
        request: &T,
        estimate: impl Fn(&T, u64) -> Option<ReadCost> + Send + 'static,
    ) -> Result<ReadCost> {
        if let Some(cost) = estimate(request, INLINE_ESTIMATE_KEYS) {
            return Ok(cost);
        }
        let (request, _timer) = (request.clone(), PhaseTimer::start(Phase::Admission));
        self.run(flow, CHUNK_BYTES, move || estimate(&request, u64::MAX).unwrap_or_default()).await
    }

    /// Admits a read.
    pub async fn admit_read(self: &Arc<Self>, flow: Flow, cost: ReadCost) -> Result<Permit> {
        let mut permit = Permit::new(self, flow);
        if cost.keys <= SMALL_READ_KEYS && cost.memory_bytes <= CHUNK_BYTES {
            self.config.pacer.record_foreground();
            return Ok(permit);
        }
        let claim = self.state.lock().policy.read_claim(cost.memory_bytes);
        permit.memory = Some(self.reserve(&permit.flow, claim).await?);
        permit.scanned_bytes = Some(cost.scanned_bytes);
        Ok(permit)
    }

    /// Admits a write of `bytes` whose response has the given cost. A small one may be delayed for
    /// up to `WRITE_WAIT_MAX`, but is never rejected.
    pub async fn admit_write(
        self: &Arc<Self>,
        flow: Flow,
        bytes: u64,
        response: ReadCost,
    ) -> Result<Permit> {
        self.config.pacer.record_foreground();
        let (key, lag) = (self.key(&flow), (self.config.checkpoint_lag)());
        let now = self.config.clock.now();
        let is_shared = self.writers.is_shared(key, now);
        let delay = match lag.checked_sub(CHECKPOINT_LAG_BYTES) {
            Some(excess) => self.state.lock().throttle.delay(key, bytes, excess, now),
            None => Duration::ZERO,
        };
        if !delay.is_zero() {
            let _timer = PhaseTimer::start(Phase::Admission);
            tokio::time::sleep(delay).await;
        }
        let mut permit = Permit::new(self, flow);
        if is_shared || !delay.is_zero() {
            let _timer = PhaseTimer::start(Phase::Admission);
            permit.proposal = self.acquire(key, Claim::proposal(bytes), delay).await;
        }
        if bytes >= SMALL_WRITE_BYTES || response.memory_bytes > CHUNK_BYTES {
            let copies = COPIES_PER_WRITE * bytes;
            let claim = self.state.lock().policy.write_claim(copies, response.memory_bytes);
            permit.memory = Some(self.reserve(&permit.flow, claim).await?);
        }
        Ok(permit)
    }

    /// Admits a snapshot for a client.
    pub async fn admit_snapshot(self: &Arc<Self>, flow: Flow) -> Result<Permit> {
        let mut permit = Permit::new(self, flow);
        let claim = Claim::memory(Pool::Snapshot, SNAPSHOT_BYTES);
        permit.memory = Some(self.reserve(&permit.flow, Ok(claim)).await?);
        Ok(permit)
    }

    fn key(&self, flow: &Flow) -> FlowKey {
        (self.hasher.hash_one(&flow.client), self.hasher.hash_one(&flow.prefix))
    }

    /// Waits for memory, and reports a rejection.
    async fn reserve(self: &Arc<Self>, flow: &Flow, claim: Result<Claim>) -> Result<Arc<Ticket>> {
        let (key, _timer) = (self.key(flow), PhaseTimer::start(Phase::Admission));
        let ticket = async { self.acquire(key, claim?, Duration::ZERO).await.ok_or(Busy) }.await;
        ticket.inspect_err(|error| self.reporter.rejected(flow, *error, self.config.clock.now()))
    }
}
