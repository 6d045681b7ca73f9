//! DiskKeeper: watches the free space of this member's disk, exchanges that state with its peers,
//! and publishes what follows from it (`cluster/space.rs`). It also notices WAL segments that are
//! deleted under the member. It has a thread of its own, since a disk may keep it waiting.
//!
//! Space runs out in two steps. While it is low, the member gives up its surplus, which is what an
//! etcd would not keep (`surplus.rs`). Only then does the disk count as full, and the member
//! serves until it needs the space (`shortage.rs`).
//!
//! DEVIATION: etcd exits when its disk is full.

mod handle;
pub(crate) mod messages;
mod shortage;
pub(crate) mod state;
mod surplus;

#[doc(hidden)]
#[allow(deprecated)]
pub use crate::deprecated::actors::DiskKeeperDeps;
pub(crate) use handle::DiskHandle;
pub(crate) use surplus::MemberFiles;

use self::messages::ToDiskKeeper;
use self::shortage::{Conditions, Shortage};
use self::state::ClusterDisks;
use crate::actors::node_state::{PublishedDisk, Publisher};
use crate::actors::rt::{Handles, Life, Restartable};
use crate::actors::shutdown::{ShutdownHandle, ShutdownReason};
use rusd_base::clock::Clock;
use rusd_base::pinned_path;
use rusd_cluster::space::DiskState;
use rusd_obs::metrics::metrics;
use rusd_rafthttp::Transport;
use rusd_rafthttp::disk_notice::DiskNotifier;
use rusd_storage::space::{self, RESERVE_MARGINS, RESUME_MARGINS};
use rusd_storage::wal::{MissingSegment, SegmentPreallocator};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};
use surplus::Surplus;

/// Between two checks: too short for half of a WAL segment to be written.
const CHECK_INTERVAL: Duration = Duration::from_millis(50);
/// Between two checks that the WAL's segments are still there.
const SEGMENT_CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// How long a snapshot that did not fit keeps the disk counted as full. After that the leader may
/// try again, since its store may have shrunk.
const SNAPSHOT_RETRY: Duration = Duration::from_secs(60);

/// What DiskKeeper works with.
#[derive(Clone)]
pub(crate) struct DiskKeeperLinks {
    /// The directory of the database file.
    pub dir: PathBuf,
    pub spare: Arc<SegmentPreallocator>,
    /// Shared only with the actor that replaces this one after a panic.
    pub shared: Arc<Publisher<PublishedDisk>>,
    pub shutdown: ShutdownHandle,
    pub transport: Transport,
    pub clock: Arc<dyn Clock>,
}

/// See the module.
pub struct DiskKeeper {
    deps: DiskKeeperLinks,
    notifier: DiskNotifier,
    disks: ClusterDisks,
    /// Bytes of a leader's snapshot that did not fit, and when.
    rejected_snapshot: Option<(u64, Instant)>,
    surplus: Option<Surplus>,
    shortage: Option<Shortage>,
    /// Whether the log and the metric say that the disk is full. The member may still serve.
    reports_full: bool,
}

impl DiskKeeper {
    pub(crate) fn linked(deps: DiskKeeperLinks) -> DiskKeeper {
        DiskKeeper {
            notifier: DiskNotifier::new(deps.transport.clone()),
            disks: ClusterDisks::new(deps.shared.clone(), deps.clock.now()),
            rejected_snapshot: None,
            surplus: None,
            shortage: None,
            reports_full: false,
            deps,
        }
    }

    /// Has it look after these files too.
    pub(crate) fn with_files(self, files: MemberFiles) -> DiskKeeper {
        DiskKeeper { surplus: Some(Surplus::new(files)), ..self }
    }

    fn check_segments(&mut self, life: &mut Life<'_, Self>) {
        let (Some(surplus), shared) = (&self.surplus, &self.deps.shared) else { return };
        match surplus.files().wal.find_missing() {
            None => shared.publish_wal_intact_from(None),
            Some(MissingSegment { path, intact_from: None }) => {
                let path = path.to_string_lossy();
                let path = pinned_path::resolve(&path);
                return self.deps.shutdown.request(ShutdownReason::Failed(format!(
                    "{path} was deleted or replaced while the member was writing to it, so a \
                     restart would not find further writes"
                )));
            }
            Some(MissingSegment { path, intact_from }) => {
                if shared.disk.wal_intact_from() != intact_from {
                    let path = path.display();
                    tracing::warn!(%path, "a WAL segment was deleted: taking a snapshot after it");
                }
                shared.publish_wal_intact_from(intact_from);
            }
        }
        life.later(SEGMENT_CHECK_INTERVAL, |keeper, life| keeper.check_segments(life));
    }

    fn check(&mut self, life: &mut Life<'_, Self>) {
        let (now, was_full) = (self.deps.clock.now(), self.deps.shared.is_disk_full());
        let own = self.measure(now, was_full);
        let is_full = own != DiskState::HasSpace;
        let reports_full = is_full || self.shortage.is_some_and(|it| it.is_lasting(now));
        let reported_full = std::mem::replace(&mut self.reports_full, reports_full);
        metrics().disk_full.set(reports_full.into());
        if reports_full && !reported_full {
            tracing::error!(dir = %self.deps.dir.display(), "no space left on device");
        } else if reported_full && !reports_full {
            tracing::warn!("the disk has room again");
        }
        if self.disks.measured(own, now) {
            self.notifier.notify(self.deps.shared.store.members().iter(), is_full);
        }
        while let Some((peer, report)) = self.notifier.next_report() {
            self.disks.responded(peer, report, now);
        }
        self.publish(now);
        life.later(CHECK_INTERVAL, |keeper, life| keeper.check(life));
    }

    fn measure(&mut self, now: Instant, was_full: bool) -> DiskState {
        self.rejected_snapshot.take_if(|(_, at)| now - *at >= SNAPSHOT_RETRY);
        let snapshot_bytes = self.rejected_snapshot.map_or(0, |(bytes, _)| bytes);
        let margins = if was_full { RESUME_MARGINS } else { RESERVE_MARGINS };
        let is_freeing = self.surplus.as_mut().is_some_and(|surplus| {
            surplus.check(now, (&self.deps.dir, snapshot_bytes), &self.deps.shared)
        });
        let wal_has_space = self.deps.spare.prepare();
        if !wal_has_space && self.deps.spare.is_exhausted() {
            return DiskState::Exhausted;
        }
        if wal_has_space && space::has_room(&self.deps.dir, snapshot_bytes, margins) {
            (self.rejected_snapshot, self.shortage) = (None, None);
            return DiskState::HasSpace;
        }
        let wal_bytes = self.deps.spare.reserved_bytes();
        let shortage = *self.shortage.get_or_insert(Shortage { since: now, wal_bytes });
        let needs_space = self.rejected_snapshot.is_some();
        let conditions = Conditions { wal_bytes, is_freeing, needs_space };
        let is_tolerated = !was_full && shortage.is_tolerated(now, conditions);
        if is_tolerated { DiskState::HasSpace } else { DiskState::Full }
    }

    fn publish(&mut self, now: Instant) {
        self.disks.publish(now, |peer| self.deps.transport.active_since(peer));
    }
}

impl Restartable for DiskKeeper {
    const NAME: &'static str = "DiskKeeper";

    fn started(&mut self, life: &mut Life<'_, Self>) {
        self.check(life);
        self.check_segments(life);
    }
}

impl Handles<ToDiskKeeper> for DiskKeeper {
    fn handle(&mut self, message: ToDiskKeeper, _: &mut Life<'_, Self>) {
        let now = self.deps.clock.now();
        match message {
            ToDiskKeeper::Peer { id, is_full } => self.disks.notified(id, is_full, now),
            ToDiskKeeper::SnapshotTooLarge(bytes) => self.rejected_snapshot = Some((bytes, now)),
        }
        self.publish(now);
    }
}
