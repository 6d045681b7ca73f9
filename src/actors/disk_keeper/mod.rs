//! DiskKeeper: watches the free space of this member's disk, exchanges that state with its peers,
//! and publishes what follows from it (`cluster/space.rs`). It also notices WAL segments that are
//! deleted under the member. It has a thread of its own, since a disk may keep it waiting.
//!
//! Space runs out in two steps. While it is low, the member gives up its surplus, which is what an
//! etcd would not keep (`surplus.rs`). Only then does the disk count as full.
//!
//! DEVIATION: etcd exits when its disk is full.

mod handle;
pub(crate) mod messages;
pub(crate) mod state;
mod surplus;

#[doc(hidden)]
#[allow(deprecated)]
pub use crate::deprecated::actors::DiskKeeperDeps;
pub(crate) use handle::DiskHandle;
pub(crate) use surplus::MemberFiles;

use self::messages::ToDiskKeeper;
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
/// How long a disk without its reserve does not count as full: an etcd outlasts such a moment, and
/// surplus takes time to delete. The WAL's preallocated space takes the writes meanwhile.
const GRACE_TIME: Duration = Duration::from_secs(2);
/// The WAL that may be written in that time, unless surplus is being deleted. The rest is kept for
/// the deletions and elections of a member that stays full.
const GRACE_BYTES: u64 = 1024 * 1024;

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
    /// Since when the disk has had less than its reserve, and the WAL's unused bytes then.
    short_since: Option<(Instant, u64)>,
    /// False while a member that has started on a full disk waits for space.
    has_had_space: bool,
}

impl DiskKeeper {
    pub(crate) fn linked(deps: DiskKeeperLinks) -> DiskKeeper {
        DiskKeeper {
            notifier: DiskNotifier::new(deps.transport.clone()),
            disks: ClusterDisks::new(deps.shared.clone(), deps.clock.now()),
            rejected_snapshot: None,
            surplus: None,
            short_since: None,
            has_had_space: false,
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
        metrics().disk_full.set(is_full.into());
        if is_full && !was_full {
            tracing::error!(dir = %self.deps.dir.display(), "no space left on device");
        } else if was_full && !is_full {
            tracing::warn!("the disk has room again");
        }
        if self.disks.measured(own, now) {
            self.notifier.notify(self.deps.shared.store.members().iter(), is_full);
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
            (self.rejected_snapshot, self.short_since) = (None, None);
            self.has_had_space = true;
            return DiskState::HasSpace;
        }
        let wal_bytes = self.deps.spare.reserved_bytes();
        let (since, wal_bytes_then) = *self.short_since.get_or_insert((now, wal_bytes));
        let may_be_brief = self.has_had_space
            && self.rejected_snapshot.is_none()
            && wal_bytes_then.saturating_sub(wal_bytes) < GRACE_BYTES;
        let has_grace = !was_full && now - since < GRACE_TIME && (is_freeing || may_be_brief);
        if has_grace { DiskState::HasSpace } else { DiskState::Full }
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
