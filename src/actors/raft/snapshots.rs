//! RaftActor's part of snapshots: its own that the checkpointer has written, those that go to
//! members that are behind, and the one that a leader sent; and what of the log each lets go of.
//!
//! Raft asks for one to a member that needs entries which the log has let go of. StoreActor answers
//! with the state as it is by then, and the transport sends it. Until a while after, the log keeps
//! what it has.
//!
//! One from a leader is written down as a `.snap` file, a record of the WAL and the hard state that
//! commits it: from there on a start would install it. StoreActor holds back what follows until the
//! checkpointer has made a machine of its database. Why so: docs/decisions/install-by-swap.md.

use super::{Parts, RaftActor, Written};
use actix::Addr;
use rusd_base::failpoint;
use rusd_base::ids::MemberId;
use rusd_base::release;
use rusd_cluster::members::Member;
use rusd_obs::log::known;
use rusd_pb::raftpb::ConfState;
use rusd_storage::wal::Released;
use std::time::Instant;

/// Segments of the log, of 64 MB each, that stay at most in case that a member is behind, and for
/// one that the leader knows to be. `--max-wals` may ask for more, and alone counts while space is
/// low.
const SEGMENTS_IN_CASE: usize = 5;
const SEGMENTS_FOR_PEERS: usize = 32;

/// What the log is kept for.
#[derive(Default)]
pub(super) struct Kept {
    /// Index of the newest snapshot since the start; 0: none.
    snapshot: u64,
    /// That of the newest one that `--snapshot-count` has asked for. Those that come sooner take no
    /// entries from members that an etcd would still have for them.
    counted: u64,
    /// Entries up to here are sent to nobody.
    floor: u64,
}

impl RaftActor {
    /// Lets go of what neither a start at the snapshot nor a member that is a little behind needs.
    fn release(&mut self, index: u64) -> Vec<Released> {
        let Parts { snapshot_count, catchup_entries, shared, .. } = &self.parts;
        // Members that are 3.5 write such entries all the time, and are not to send a snapshot to
        // each that was away for a moment.
        let outdated = match release::minor().has_v2 {
            true => 0,
            false => shared.outdated().min(index),
        };
        let is_counted = index.saturating_sub(self.kept.counted) > *snapshot_count;
        let counted = if is_counted { index } else { self.kept.counted };
        let floor = counted.saturating_sub(*catchup_entries).max(outdated).max(1);
        self.kept = Kept { snapshot: index, counted, floor };
        self.trim()
    }

    /// Lets go of segments that have become too many since the newest snapshot.
    pub(super) fn release_surplus(&mut self, now: Instant) {
        let shared = &self.parts.shared;
        let is_long = self.parts.segments_kept.is_some_and(|kept| self.trimmer.segments() > kept);
        let is_due = match shared.is_space_low() {
            // A member that gets a snapshot is worth the space for as long as there is any.
            true => is_long && (shared.is_disk_full() || !self.node.keeps_log(now)),
            false => is_long && self.kept.snapshot > 0 && !self.node.keeps_log(now),
        };
        if is_due || shared.wal_intact_from().is_some() {
            let released = self.trim();
            self.parts.checkpointer.released(released);
        }
    }

    fn trim(&mut self) -> Vec<Released> {
        let (shared, log) = (&self.parts.shared, &self.trimmer);
        let (snapshot, floor) = (self.kept.snapshot.max(self.recovered_snapshot), self.kept.floor);
        let mut released = Vec::new();
        if let Some(intact_from) = shared.wal_intact_from().filter(|index| *index <= snapshot) {
            // A start refuses a log with a gap.
            released = log.release(intact_from + 1, 1);
        }
        if let Some(kept) = self.parts.segments_kept {
            released.extend(log.release(floor + 1, kept));
            // Large entries: they must not fill the disk, nor slow a start.
            let needed = self.first_lacked().map_or(snapshot, |lacked| lacked.min(snapshot));
            released.extend(log.release(needed, kept.max(SEGMENTS_IN_CASE)));
            let for_peers = if shared.is_space_low() { 0 } else { SEGMENTS_FOR_PEERS };
            released.extend(log.release(snapshot, kept.max(for_peers)));
        }
        // Nobody knows the term before the first entry that is left.
        let floor = log.first_index().max(floor).min(snapshot);
        if self.node.driver.compact(floor) {
            tracing::info!("compact-index" = floor, "compacted Raft logs");
        }
        released
    }

    /// The oldest entry that a member lacks and can have from this log. Only a leader knows.
    fn first_lacked(&self) -> Option<u64> {
        let (members, first) = (self.parts.shared.members(), self.trimmer.first_index());
        let progress = |member: &Member| self.node.driver.progress(MemberId(member.id)).ok();
        let lacked = members.iter().filter_map(progress).map(|(matched, _)| matched + 1);
        lacked.filter(|lacked| *lacked >= first).min()
    }

    /// Has the log record the snapshot.
    pub(super) fn record_snapshot(
        &mut self,
        index: u64,
        term: u64,
        conf_state: ConfState,
        raft: Addr<RaftActor>,
    ) {
        failpoint::hit(failpoint::SNAP_RECORD);
        if self.node.is_overtaken(index) {
            // A later one from the leader has overtaken it.
            return self.parts.checkpointer.recorded(index, Vec::new());
        }
        self.log.run(move |wal| {
            wal.save_snapshot(index, term, &conf_state)?;
            raft.do_send(Written::Snapshot(index));
            Ok(())
        });
    }

    /// Lets go of the segments that only a start before the snapshot would need.
    pub(super) fn release_before(&mut self, index: u64) {
        let shared = &self.parts.shared;
        if let (true, Some(target)) = (shared.cover_fall(index), &*shared.downgrade()) {
            tracing::info!(
                "target-version" = target,
                "server-version" = release::name(),
                "{}",
                known::READY_TO_DOWNGRADE
            );
        }
        self.node.applied(self.parts.shared.applied_index());
        let released = if self.node.is_overtaken(index) {
            Vec::new()
        } else if self.node.keeps_log(self.parts.clock.now()) {
            tracing::info!("skip compaction since there is an inflight snapshot");
            Vec::new()
        } else {
            self.release(index)
        };
        self.parts.checkpointer.recorded(index, released);
    }

    /// The leader's snapshot at `index` is in the machine.
    pub(super) fn installed(&mut self, index: u64, members: Vec<Member>) {
        self.parts.transport.replace(members);
        let released = self.release(index);
        self.parts.checkpointer.recorded(index, released);
    }

    /// A snapshot has reached this peer, or not.
    pub(super) fn snapshot_sent(&mut self, to: MemberId, delivered: bool) {
        let kept = delivered && failpoint::io(failpoint::LOG_KEPT).is_ok();
        self.node.snapshot_sent(to, delivered, kept, self.parts.clock.now());
    }
}
