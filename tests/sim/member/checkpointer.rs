//! The checkpointer's real schedule, with jobs that only move indexes. It checks that a snapshot is
//! saved in time.

use super::Process;
use crate::disk::State;
use rusd::simulation::ToRaft;
use rusd_base::clock::Clock as _;
use rusd_storage::checkpointer::schedule::{Facts, Job, MemberStatus, Schedule};
use std::time::{Duration, Instant};

/// Entries after which a member requests a snapshot, in the seeds where it takes any.
const SNAPSHOT_ENTRIES: u64 = 40;
/// What each entry counts as. It is so much that the budget and the limit on the lag matter.
const ENTRY_BYTES: u64 = 512 * 1024;
/// The longest time that a checkpoint is said to have taken, in milliseconds.
const CHECKPOINT_MILLIS_MAX: u64 = 100;
const CHECKPOINT_FAILS_ONE_IN: u64 = 30;
/// Rounds in which a snapshot may wait although nothing keeps it from being saved.
const WAITING_ROUNDS_MAX: u64 = 20;

pub(super) struct Checkpointer {
    schedule: Schedule,
    /// The snapshots that are requested, the oldest first.
    snapshots: Vec<State>,
    /// The last entry in the database file.
    file_index: u64,
    /// The last entry in the checkpoint that waits for a durable commit index.
    prepared: Option<u64>,
    backoff_until: Instant,
    waiting_rounds: u64,
}

impl Checkpointer {
    pub(super) fn new(now: Instant) -> Checkpointer {
        Checkpointer {
            schedule: Schedule::new(now),
            snapshots: Vec::new(),
            file_index: 0,
            prepared: None,
            backoff_until: now,
            waiting_rounds: 0,
        }
    }
}

impl Process {
    /// As StoreActor's trigger does.
    pub(super) fn request_snapshot_if_due(&mut self) {
        let is_due =
            self.facts.plan.snapshots && self.applied() >= self.ports.snapped + SNAPSHOT_ENTRIES;
        if is_due && !self.store.repair.is_under_way() && !self.store.replica.is_installing() {
            let state = self.copy().file;
            self.ports.snapped = state.index;
            self.checkpointer.snapshots.push(state);
        }
    }

    /// Runs one round of the schedule.
    pub fn run_checkpointer(&mut self) -> Result<(), String> {
        let (now, applied) = (self.runtime.now(), self.applied());
        if self.store.replica.is_installing() {
            self.checkpointer = Checkpointer::new(now);
            return Ok(());
        }
        let facts = self.checkpointer_facts();
        while self.checkpointer.prepared.is_none()
            && let Some(job) = self.checkpointer.schedule.next(&facts, now)
        {
            match job {
                Job::Checkpoint(_) => self.checkpointer.prepared = Some(applied),
                Job::SaveSnapshots => self.save_snapshots(),
                Job::Housekeeping(_) => {}
                Job::Rewrite | Job::Defragment => return Err(format!("nobody wants {job:?}")),
            }
        }
        let is_committed = |index: &mut u64| *index <= facts.member.durable_commit;
        if let Some(index) = self.checkpointer.prepared.take_if(is_committed) {
            self.publish_checkpoint(index, &facts.member, now);
            // The rest of the round.
            assert_eq!(self.checkpointer.schedule.next(&facts, now), None);
        }
        let it = &mut self.checkpointer;
        let may_wait = it.snapshots.is_empty()
            || facts.member.is_store_lost
            || it.prepared.is_some()
            || now < it.backoff_until;
        it.waiting_rounds = if may_wait { 0 } else { it.waiting_rounds + 1 };
        if it.waiting_rounds > WAITING_ROUNDS_MAX {
            return Err(format!("a snapshot is not saved: {facts:?}, {:?}", it.schedule));
        }
        Ok(())
    }

    fn checkpointer_facts(&self) -> Facts {
        let Checkpointer { snapshots, file_index, .. } = &self.checkpointer;
        let indexes = || snapshots.iter().map(|state| state.index);
        let member = MemberStatus {
            log_bytes: self.applied() * ENTRY_BYTES,
            lag_bytes: self.applied().saturating_sub(*file_index) * ENTRY_BYTES,
            durable_commit: self.ports.disk.synced_commit(self.ports.conditions.now),
            compacted: self.state().store.compacted(),
            is_store_lost: self.state().require_store().is_err(),
            is_space_low: self.state().is_disk_full(),
            is_disk_full: self.state().is_disk_full(),
        };
        Facts {
            member,
            snapshots: indexes().min().zip(indexes().max()),
            file_index: Some(*file_index),
            overhead_bytes: Some(0),
            engine_index: self.applied(),
            ..Facts::default()
        }
    }

    fn publish_checkpoint(&mut self, index: u64, member: &MemberStatus, now: Instant) {
        let (it, chance) = (&mut self.checkpointer, &mut self.ports.chance);
        if member.is_store_lost || chance.one_in(CHECKPOINT_FAILS_ONE_IN) {
            it.backoff_until = now + it.schedule.failed(now);
            return;
        }
        let bytes =
            index.saturating_sub(std::mem::replace(&mut it.file_index, index)) * ENTRY_BYTES;
        let took = Duration::from_millis(chance.below(CHECKPOINT_MILLIS_MAX));
        it.schedule.checkpointed(bytes, took, now);
        self.save_snapshots();
    }

    fn save_snapshots(&mut self) {
        let it = &mut self.checkpointer;
        it.schedule.succeeded();
        let covered = it.snapshots.partition_point(|state| state.index <= it.file_index);
        for state in it.snapshots.drain(..covered) {
            let (index, term) = (state.index, state.term);
            let conf_state = state.cluster.members().conf_state();
            self.ports.disk.snapped(state);
            self.handle.send(ToRaft::SnapSaved { index, term, conf_state });
            it.waiting_rounds = 0;
        }
    }
}
