//! StoreActor's real I/O: tasks and threads whose results come back as messages.

use super::io::{StoreEvent, StoreIo};
use super::{SnapshotParts, StoreActor, salvage};
use crate::actors::checkpointer::Replacement;
use crate::actors::consistency::{self, history::HistoryGuard};
use crate::actors::raft::handle::RaftHandle;
use crate::actors::raft::messages::{ToRaft, Waiter};
use crate::actors::rt;
use crate::actors::shutdown::{ShutdownHandle, ShutdownReason};
use actix::{AsyncContext as _, Context};
use rusd_base::clock::Clock;
use rusd_base::ids::MemberId;
use rusd_base::threads;
use rusd_cluster::members::Member;
use rusd_cluster::v2::Image;
use rusd_mvcc::{CompactionScan, RemovedVersions};
use rusd_pb::raftpb::Message;
use rusd_rafthttp::Outgoing;
use rusd_rafthttp::stores::Fetched;
use rusd_state::consistency::history::Verdict;
use rusd_state::repair::{RepairEffect, RepairEvent, SalvageFailure, StoreCopy};
use rusd_state::replica::{Replica, ReplicatedState};
use rusd_storage::image::StoreImage;
use rusd_storage::quarantine;
use rusd_storage::snap::Received;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

/// A member exits this long after it has applied its own removal, so that the others learn of that
/// from it (etcd v3.5.17 `server.go` applyEntries).
const REMOVED_STOP_DELAY: Duration = Duration::from_secs(1);

/// StoreActor's settings, from the flags.
#[derive(Clone)]
pub struct StoreConfig {
    /// Rows of one batch of a compaction.
    pub compact_rows: usize,
    /// Pause for each such batch.
    pub compact_pause: Duration,
    /// A request whose apply takes longer is worth a warning.
    pub slow_apply: Duration,
    /// Measures that.
    pub clock: Arc<dyn Clock>,
}

/// The files and peers that StoreActor uses.
pub(super) struct StoreDeps {
    pub snapshots: SnapshotParts,
    pub raft: RaftHandle,
    pub shutdown: ShutdownHandle,
    /// With the directory `member`. Without them a repair neither compares histories nor salvages.
    pub history: Option<(Arc<HistoryGuard>, PathBuf)>,
}

pub(super) struct ActixIo<'a>(pub &'a mut StoreDeps, pub &'a mut Context<StoreActor>);

impl ActixIo<'_> {
    /// Runs a call to peers, and delivers its result.
    fn spawn(&self, call: impl Future<Output = StoreEvent<Received>> + Send + 'static) {
        let actor = self.1.address();
        self.0.snapshots.stores.runtime().spawn(async move { actor.do_send(call.await) });
    }

    fn salvage(&self, may_lose_values: bool) {
        let (actor, own) = (self.1.address(), self.0.raft.state().member_id);
        let snap_dir = self.0.history.as_ref().map(|(_, member_dir)| member_dir.join("snap"));
        let runtime = self.0.snapshots.stores.runtime().clone();
        drop(threads::blocking(move || {
            // Fails only if the actor has ended.
            let offer =
                || _ = runtime.block_on(actor.send(StoreEvent::Repair(RepairEvent::Offered)));
            let result = match snap_dir {
                Some(snap_dir) => salvage::copy(&snap_dir, own, may_lose_values, offer),
                None => Err(SalvageFailure::Impossible("its path is unknown".to_owned())),
            };
            actor.do_send(StoreEvent::Repair(RepairEvent::Salvaged(result)));
        }));
    }
}

fn warn_if_failed(result: std::io::Result<()>, message: &str) {
    result.unwrap_or_else(|error| tracing::warn!(%error, "{message}"));
}

impl StoreIo<Received> for ActixIo<'_> {
    fn schedule_compaction(&mut self, delay: Duration) {
        match delay {
            Duration::ZERO => self.1.notify(StoreEvent::CompactionDue),
            _ => _ = self.1.notify_later(StoreEvent::CompactionDue, delay),
        }
    }

    fn scan(&mut self, removed: RemovedVersions, scan: Option<CompactionScan>) {
        if scan.is_none() && removed.is_empty() {
            return;
        }
        let actor = self.1.address();
        drop(threads::blocking(move || {
            rt::or_abort("StoreActor", || {
                drop(removed);
                scan.into_iter()
                    .for_each(|it| actor.do_send(StoreEvent::CompactionScanned(it.run())));
            });
        }));
    }

    fn open_snapshot(&mut self, index: u64) {
        let actor = self.1.address().recipient();
        self.0.snapshots.trigger.install(Replacement::Snapshot(index), actor);
    }

    fn snapshot_installed(&mut self, index: u64) {
        self.0.snapshots.trigger.installed(index, self.0.raft.state().wal.written_bytes());
    }

    fn send_snapshot(&mut self, message: Message, tree: Image, _: &ReplicatedState) {
        let (to, index) = (MemberId(message.to), message.get_snapshot().get_metadata().index);
        match (self.0.snapshots.view)() {
            Ok(view) => {
                tracing::info!(to = %to, "snapshot-index" = index, "sending merged snapshot");
                let database = Box::new(StoreImage::new(view));
                (self.0.snapshots.send)(Outgoing { message, tree, database });
            }
            Err(error) => {
                tracing::error!(%error, "failed to make a database snapshot");
                self.0.raft.send(ToRaft::SnapStatus { to, delivered: false });
            }
        }
    }

    fn request_snapshot(&mut self) {
        self.0.snapshots.trigger.force();
    }

    fn log_bounds(&self) -> (u64, u64) {
        (self.0.snapshots.trigger.index(), self.0.raft.state().wal.commit_durable())
    }

    fn is_connected(&self, peer: MemberId) -> bool {
        self.0.snapshots.stores.reaches(peer)
    }

    fn request_digests(&mut self, peer: Member, entries: Range<u64>) {
        let (stores, id) = (self.0.snapshots.stores.clone(), MemberId(peer.id));
        self.spawn(async move { StoreEvent::Digests(id, stores.marks(&peer, entries).await) });
    }

    fn repair(&mut self, effect: RepairEffect<Received>, replica: &mut Replica<Waiter>) {
        let StoreDeps { snapshots, history, .. } = &*self.0;
        let (stores, actor) = (snapshots.stores.clone(), self.1.address());
        match effect {
            RepairEffect::CompareHistory(donor) => {
                let guard = history.as_ref().map(|(guard, _)| guard.clone());
                self.spawn(async move {
                    StoreEvent::Repair(RepairEvent::HistoryCompared(match guard {
                        _ if !stores.reaches(MemberId(donor.id)) => None,
                        Some(guard) => guard.compare(&donor).await,
                        None => Some(Verdict::Unknown),
                    }))
                });
            }
            RepairEffect::Fetch { donor, index_min } => self.spawn(async move {
                let offer = || actor.do_send(StoreEvent::Repair(RepairEvent::Offered));
                let fetched = stores.fetch(&donor, index_min, offer).await;
                let copy = |Fetched { file, index, donor }| StoreCopy { file, index, donor };
                StoreEvent::Repair(RepairEvent::Fetched(fetched.map(copy)))
            }),
            RepairEffect::Salvage { may_lose_values } => self.salvage(may_lose_values),
            RepairEffect::Install(StoreCopy { file, index, .. }) => {
                let catch_up = replica.begin_install(index).expect("the repair has checked it");
                let copy = Replacement::Store(Box::new(file), catch_up);
                snapshots.trigger.install(copy, actor.recipient());
            }
            RepairEffect::Verify { voters, copied_at } => {
                let reader = replica.state.machine.reader();
                self.spawn(async move {
                    let is_equal = consistency::compare_copy(reader, &stores, &voters).await;
                    StoreEvent::Repair(RepairEvent::Verified { copied_at, is_equal })
                });
            }
            RepairEffect::MarkDiverged(reason) => {
                if let Err(error) = snapshots.outvoted.write(&reason) {
                    tracing::error!(%error, "cannot note on the disk that the store is wrong");
                }
            }
            RepairEffect::MarkUnverified(Some(donor)) => warn_if_failed(
                snapshots.unverified.write(donor),
                "cannot note on the disk that the store is an unverified copy",
            ),
            RepairEffect::MarkUnverified(None) => warn_if_failed(
                snapshots.unverified.remove(),
                "cannot remove the note of an unverified copy",
            ),
            RepairEffect::MarkOldFilesRedundant => warn_if_failed(
                history.as_ref().map_or(Ok(()), |(_, dir)| quarantine::mark_redundant(dir)),
                "failed to mark the old store as redundant",
            ),
            _ => unreachable!("StoreState runs the effects that need no I/O"),
        }
    }

    fn leave(&mut self) {
        let shutdown = self.0.shutdown.clone();
        self.1.run_later(REMOVED_STOP_DELAY, move |_, _| shutdown.request(ShutdownReason::Removed));
    }
}
