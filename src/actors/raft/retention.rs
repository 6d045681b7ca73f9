//! How much of the log is kept after a snapshot, in memory and as WAL segments.
//!
//! A follower that needs released entries gets a snapshot instead. Until a while after that, the
//! log keeps what it has. See docs/decisions/install-by-swap.md for the receiver's side.

use super::io::Raft;
use crate::actors::node_state::NodeState;
use rusd_base::ids::MemberId;
use rusd_base::release;
use rusd_cluster::members::Member;
use rusd_storage::wal::{Released, Trimmer, WalReader};
use std::sync::Arc;
use std::time::Instant;

/// Most segments, of 64 MB each, that are kept in case a member is behind, and for one that the
/// leader knows to be. `--max-wals` may ask for more, and alone counts while space is low.
const SEGMENTS_IN_CASE: usize = 5;
const SEGMENTS_FOR_PEERS: usize = 32;

/// What the flags and the recovery say about keeping the log.
pub struct RetentionConfig {
    /// `--max-wals`; `None`: all.
    pub segments_kept: Option<usize>,
    /// `--snapshot-count`.
    pub snapshot_count: u64,
    /// `--snapshot-catchup-entries`.
    pub catchup_entries: u64,
    /// The index of the snapshot that the member started from.
    pub recovered_snapshot: u64,
}

pub(super) struct LogRetention {
    config: RetentionConfig,
    wal: Trimmer,
    state: Arc<NodeState>,
    /// The index of the newest snapshot since the start; 0: none.
    snapshot: u64,
    /// That of the newest one that `--snapshot-count` asked for. Snapshots in between release no
    /// entries that an etcd would still have.
    counted: u64,
    /// Entries up to here are sent to nobody.
    floor: u64,
}

impl LogRetention {
    pub(super) fn new(config: RetentionConfig, wal: Trimmer, state: Arc<NodeState>) -> Self {
        LogRetention { config, wal, state, snapshot: 0, counted: 0, floor: 0 }
    }

    /// Releases what neither a start from the snapshot at `index` nor a slow follower needs.
    pub(super) fn release_before(
        &mut self,
        index: u64,
        raft: &mut Raft<WalReader>,
    ) -> Vec<Released> {
        // 3.5 writes outdated entries all the time, and a short absence must not cost a snapshot.
        let outdated = match release::minor().has_v2 {
            true => 0,
            false => self.state.store.outdated_index().min(index),
        };
        if index.saturating_sub(self.counted) > self.config.snapshot_count {
            self.counted = index;
        }
        self.floor = self.counted.saturating_sub(self.config.catchup_entries).max(outdated).max(1);
        self.snapshot = index;
        self.trim(raft)
    }

    /// Whether segments have become too many since the newest snapshot.
    pub(super) fn has_surplus(&self, raft: &Raft<WalReader>, now: Instant) -> bool {
        let is_long = self.config.segments_kept.is_some_and(|kept| self.wal.segments() > kept);
        let is_due = match self.state.disk.is_space_low() {
            // A member that gets a snapshot is worth the space for as long as there is any.
            true => is_long && (self.state.is_disk_full() || !raft.keeps_log(now)),
            false => is_long && self.snapshot > 0 && !raft.keeps_log(now),
        };
        is_due || self.state.disk.wal_intact_from().is_some()
    }

    pub(super) fn trim(&self, raft: &mut Raft<WalReader>) -> Vec<Released> {
        let (disk, wal) = (&self.state.disk, &self.wal);
        let snapshot = self.snapshot.max(self.config.recovered_snapshot);
        let mut released = Vec::new();
        if let Some(intact_from) = disk.wal_intact_from().filter(|index| *index <= snapshot) {
            // A start refuses a log with a gap.
            released = wal.release(intact_from + 1, 1);
        }
        if let Some(kept) = self.config.segments_kept {
            released.extend(wal.release(self.floor + 1, kept));
            // Large entries must neither fill the disk nor slow a start.
            let needed = self.first_lacked(raft).map_or(snapshot, |lacked| lacked.min(snapshot));
            released.extend(wal.release(needed, kept.max(SEGMENTS_IN_CASE)));
            let for_peers = if disk.is_space_low() { 0 } else { SEGMENTS_FOR_PEERS };
            released.extend(wal.release(snapshot, kept.max(for_peers)));
        }
        // The term before the first remaining entry is unknown.
        let floor = wal.first_index().max(self.floor).min(snapshot);
        if raft.driver.compact(floor) {
            tracing::info!("compact-index" = floor, "compacted Raft logs");
        }
        released
    }

    /// The oldest entry that a member lacks and can get from this log. Only a leader knows.
    fn first_lacked(&self, raft: &Raft<WalReader>) -> Option<u64> {
        let (members, first) = (self.state.store.members(), self.wal.first_index());
        let progress = |member: &Member| raft.driver.progress(MemberId(member.id)).ok();
        let lacked = members.iter().filter_map(progress).map(|(matched, _)| matched + 1);
        lacked.filter(|lacked| *lacked >= first).min()
    }
}
