//! The actors' former constructors, which took a `Published` and actix addresses.

use super::published::Published;
use crate::actors::auth::Provider;
use crate::actors::checkpointer::{ActorHost, CheckpointerHandle, Install, Running};
use crate::actors::compactor::Compactor;
use crate::actors::corruption::{AskHash, Corruption, HashChecker, Intervals};
use crate::actors::defragment::Defragmenter;
use crate::actors::disk_keeper::{DiskKeeper, DiskKeeperLinks};
use crate::actors::lease_keeper::expiries::AppliedRevoke;
use crate::actors::lease_keeper::{LeaseHandle, LeaseKeeper, LeaseState, Terms, ToLeaseKeeper};
use crate::actors::mailbox::Mailbox;
use crate::actors::raft::queue::RequestReceiver;
use crate::actors::raft::{RaftActor, RaftFiles, RaftLinks, RaftTiming, RetentionConfig, ToRaft};
use crate::actors::store::{
    SnapshotParts, StoreActor, StoreConfig, StoreHandle, StoreLinks, ToStore,
};
use crate::actors::watch_hub::{WatchHub, WatchState};
use actix::Recipient;
use rusd_base::backpressure::WatchPool;
use rusd_base::clock::Clock;
use rusd_base::pacer::BulkPacer;
use rusd_mvcc::Reader;
use rusd_mvcc::auto_compact::Retention;
use rusd_pb::raftpb::Entry;
use rusd_raft::driver::Driver;
use rusd_rafthttp::Transport;
use rusd_state::deprecated::Done;
use rusd_state::lease::LeaseReader;
use rusd_state::lease::renewals::Renewals;
use rusd_state::replica::ReplicatedState;
use rusd_storage::checkpoint::Checkpoint;
use rusd_storage::checkpointer::{Checkpointer, Schedule};
use rusd_storage::engine::Current;
use rusd_storage::wal::{SegmentPreallocator, Wal, WalReader};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Handle;

#[deprecated]
pub struct RaftParts {
    pub outlet: RequestReceiver,
    pub store: Recipient<ToStore>,
    pub lease_keeper: Recipient<ToLeaseKeeper>,
    pub transport: Transport,
    pub checkpointer: CheckpointerHandle,
    pub segments_kept: Option<usize>,
    pub snapshot_count: u64,
    pub catchup_entries: u64,
    pub snap_dir: PathBuf,
    pub shared: Arc<Published>,
    pub clock: Arc<dyn Clock>,
    pub tick_interval: Duration,
}

impl RaftActor {
    #[doc(hidden)]
    #[deprecated]
    pub fn new(parts: RaftParts, driver: Driver<WalReader>, wal: Wal) -> RaftActor {
        let RaftParts { segments_kept, snapshot_count, catchup_entries, tick_interval, .. } = parts;
        let election_ticks = u32::try_from(driver.election_ticks()).unwrap_or(u32::MAX);
        let timing = RaftTiming { tick_interval, election_timeout: tick_interval * election_ticks };
        let links = RaftLinks {
            requests: parts.outlet,
            handle: parts.shared.raft_with(parts.clock, timing),
            state: parts.shared.writer(),
            store: StoreHandle::new(parts.store),
            leases: LeaseHandle::new(parts.lease_keeper),
        };
        let files = RaftFiles {
            wal,
            wal_state: parts.shared.writer(),
            retention: RetentionConfig {
                segments_kept,
                snapshot_count,
                catchup_entries,
                recovered_snapshot: 0,
            },
            snap_dir: parts.snap_dir,
            loss_marker: None,
            checkpointer: parts.checkpointer,
        };
        RaftActor::recovered(driver, links, files, parts.transport)
    }
}

impl StoreActor {
    #[doc(hidden)]
    #[deprecated]
    pub fn new(
        state: ReplicatedState,
        shared: Arc<Published>,
        provider: Arc<Provider>,
        config: StoreConfig,
        snapshots: SnapshotParts,
    ) -> StoreActor {
        let clock = config.clock.clone();
        let links = StoreLinks {
            state: shared.writer(),
            raft: shared.raft_with(clock.clone(), RaftTiming::DEFAULT),
            // Until `ToStore::Connect`.
            leases: LeaseHandle::new(Mailbox::new(drop)),
            tokens: Mailbox::new(move |change| provider.change(change, clock.now())),
        };
        StoreActor::recovered(state, links, shared.shutdown.clone(), config, snapshots)
    }
}

impl AppliedRevoke {
    #[doc(hidden)]
    #[deprecated]
    pub fn of(entry: &Entry, done: &Done) -> Option<AppliedRevoke> {
        AppliedRevoke::new(entry, &done.asked, &done.result)
    }
}

impl LeaseKeeper {
    #[doc(hidden)]
    #[deprecated]
    pub fn new(
        leases: &LeaseReader,
        terms: Terms,
        renewals: Arc<Renewals>,
        shared: Arc<Published>,
        clock: Arc<dyn Clock>,
    ) -> LeaseKeeper {
        let raft = shared.raft_with(clock, RaftTiming::DEFAULT);
        LeaseKeeper(LeaseState::new(leases, terms, renewals, raft))
    }
}

impl WatchHub {
    #[doc(hidden)]
    #[deprecated]
    pub fn new(
        reader: Reader,
        store: Recipient<ToStore>,
        pool: Arc<WatchPool>,
        pacer: Arc<BulkPacer>,
    ) -> WatchHub {
        WatchHub::from_state(WatchState::new(reader, StoreHandle::new(store), pool), pacer)
    }
}

impl Compactor {
    #[doc(hidden)]
    #[deprecated]
    pub fn new(
        retention: Retention,
        request_timeout: Duration,
        reader: Reader,
        shared: Arc<Published>,
        clock: Arc<dyn Clock>,
    ) -> Compactor {
        Compactor::begin(retention, request_timeout, reader, shared.raft(), clock)
    }
}

#[deprecated]
#[derive(Clone)]
pub struct Checker {
    pub reader: Reader,
    pub shared: Arc<Published>,
    pub ask_hash: AskHash,
    pub request_timeout: Duration,
}

impl Checker {
    fn current(&self) -> HashChecker {
        let Checker { reader, shared, ask_hash, request_timeout } = self.clone();
        HashChecker { reader, raft: shared.raft(), ask_hash, request_timeout }
    }

    pub async fn at_start(&self) -> Result<(), String> {
        self.current().at_start().await
    }

    pub async fn store(&self) -> rusd_base::error::Result<()> {
        self.current().store().await
    }

    pub async fn compactions(&self, checked: i64) -> i64 {
        self.current().compactions(checked).await
    }
}

impl Corruption {
    #[doc(hidden)]
    #[deprecated]
    pub fn new(checker: Checker, intervals: Intervals, runtime: Handle) -> Corruption {
        Corruption::with_checker(checker.current(), intervals, runtime)
    }
}

#[deprecated]
#[derive(Clone)]
pub struct DiskKeeperDeps {
    pub dir: PathBuf,
    pub spare: Arc<SegmentPreallocator>,
    pub shared: Arc<Published>,
    pub transport: Transport,
    pub clock: Arc<dyn Clock>,
}

impl DiskKeeper {
    #[doc(hidden)]
    #[deprecated]
    pub fn new(deps: DiskKeeperDeps) -> DiskKeeper {
        let DiskKeeperDeps { dir, spare, shared, transport, clock } = deps;
        let (shutdown, shared) = (shared.shutdown.clone(), Arc::new(shared.writer()));
        DiskKeeper::linked(DiskKeeperLinks { dir, spare, shared, shutdown, transport, clock })
    }
}

impl Defragmenter {
    #[doc(hidden)]
    #[deprecated]
    pub async fn run_automatically(&self, state: &Published, quota: Option<u64>) {
        self.run_on_schedule(&state.state, quota, false).await;
    }
}

#[deprecated]
pub struct CheckpointerParts {
    pub checkpoint: Checkpoint,
    pub engine: Current,
    pub reader: Reader,
    /// `member/snap`.
    pub dir: PathBuf,
    /// Snapshot files that stay; 0: all.
    pub snaps_kept: usize,
    pub raft: Recipient<ToRaft>,
    pub shared: Arc<Published>,
    pub clock: Arc<dyn Clock>,
}

#[deprecated]
pub fn start_checkpointer(
    handle: CheckpointerHandle,
    parts: CheckpointerParts,
    install: Install,
) -> std::io::Result<Running> {
    let CheckpointerParts { checkpoint, engine, reader, snaps_kept, raft, shared, clock, .. } =
        parts;
    let (state, shutdown) = (shared.writer(), shared.shutdown.clone());
    let first = Checkpointer {
        file: checkpoint,
        engine,
        replaced_engines: Vec::new(),
        reader,
        snaps_kept,
        schedule: Schedule::new(clock.now()),
        inbox: handle.inbox.clone(),
        host: Arc::new(ActorHost { raft: raft.into(), state, shutdown }),
        clock,
    };
    handle.spawn(first, install)
}

#[doc(hidden)]
impl crate::actors::checkpointer::Trigger {
    #[deprecated]
    pub fn insist(&mut self) {
        self.force();
    }
}
