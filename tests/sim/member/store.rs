//! StoreActor's I/O on the simulated disk: snapshots and compaction. It also notes what is applied.

use super::start::open;
use super::{Process, SAVE_FAILED, Task};
use crate::bug::Bug;
use crate::disk::{Engine, State};
use rusd::simulation::{StoreEffect, StoreIo, ToRaft, Waiter};
use rusd_base::error::Error;
use rusd_base::ids::MemberId;
use rusd_cluster::v2::{Image, Time};
use rusd_mvcc::backend::Bucket;
use rusd_mvcc::{CompactProgress, Looked};
use rusd_pb::raftpb::{Entry, Message};
use rusd_raft::node::{Apply, StoreWork};
use rusd_state::apply::Machine;
use rusd_state::replica::{Done, Point};
use std::sync::Arc;

/// Entries after which a member takes a snapshot, in the seeds where it takes any.
const SNAPSHOT_ENTRIES: u64 = 40;
/// Rows that one step of a compaction looks at; few, so that crashes come between.
const COMPACT_ROWS: usize = 7;
/// A member ends so long after its own removal was applied, in microseconds: others hear of the
/// removal from it.
const LEAVE_AFTER: u64 = 1_000_000;
/// What it takes at most to make a machine of a leader's snapshot, in microseconds.
pub(super) const OPENING_MAX: u64 = 1_000_000;
/// The rows of members are compared after entries whose index this divides.
pub const HASHED: u64 = 32;
/// The time of day, which nothing here depends on.
pub(super) const NOON: Time = Time(0);

/// An entry that was applied.
pub struct Applied {
    pub entry: Entry,
    pub done: Done,
    /// Hash of the rows, now and then.
    pub hash: Option<u32>,
    /// The store has not taken it, or is wrong on purpose: what came of it tells nothing.
    pub is_void: bool,
}

impl Applied {
    pub(super) fn new(entry: &Entry, done: &Done) -> Applied {
        Applied {
            entry: entry.clone(),
            done: done.clone(),
            hash: None,
            is_void: done.result == Err(Error::Timeout),
        }
    }
}

/// What a member tells the world.
#[derive(Default)]
pub struct News {
    pub done: Vec<Applied>,
    /// A leader's snapshot is in place: its index, and the hash of its rows.
    pub installed: Option<(u64, u32)>,
    /// Entries that another member's store has taken on its way to this one.
    pub caught_up: Vec<Applied>,
}

/// The same in batches that end where rows are compared.
fn pieces(work: StoreWork<Waiter>) -> Vec<StoreWork<Waiter>> {
    let StoreWork::Apply(Apply { mut waiters, entries, standing }) = work else {
        return vec![work];
    };
    let ends = |entry: &Entry, _: &Entry| !entry.index.is_multiple_of(HASHED);
    let batches = entries.chunk_by(ends).map(|entries| {
        let (waiters, entries) = (std::mem::take(&mut waiters), entries.to_vec());
        StoreWork::Apply(Apply { waiters, entries, standing })
    });
    batches.collect()
}

impl Process {
    pub(super) fn apply(&mut self, work: StoreWork<Waiter>, news: &mut News) -> Result<(), String> {
        // The invariants need them, also while no feed takes them.
        self.store.replica.state.machine.want_events(true);
        for mut work in pieces(work) {
            if self.facts.bug == Some(Bug::EntriesNotHeld) && self.store.replica.is_installing() {
                return Ok(());
            }
            let (tampered, before) = (self.tamper(&mut work), news.done.len());
            let effects =
                self.store.apply(work, |entry, done| news.done.push(Applied::new(entry, done)))?;
            self.mark_void(tampered, &mut news.done[before..]);
            self.run_effects(effects)?;
            if let Some(last) =
                news.done[before..].last_mut().filter(|it| it.entry.index % HASHED == 0)
            {
                last.hash = Some(self.hash_of_entry());
                let reader = self.machine().reader();
                reader.save_index(reader.next_part(), || true).map_err(|e| e.to_string())?;
            }
        }
        self.snap_if_due();
        Ok(())
    }

    pub(super) fn run_effects(
        &mut self,
        effects: impl IntoIterator<Item = StoreEffect>,
    ) -> Result<(), String> {
        for effect in effects {
            if self.facts.bug == Some(Bug::ReadsWithoutStore)
                && matches!(effect, StoreEffect::GaveUp(_))
            {
                continue;
            }
            match self.store.run_effect(effect) {
                Some(StoreIo::Compact | StoreIo::Replaced) => self.runtime.post(Task::Compact),
                Some(StoreIo::OpenSnapshot(index)) => {
                    let opening = self.ports.chance.below(OPENING_MAX);
                    self.runtime.post_after(opening, Task::SnapshotOpened(index));
                }
                Some(StoreIo::SnapshotInstalled(index)) => self.snapped = index,
                Some(StoreIo::SendSnapshot(message, tree)) => self.send_snapshot(*message, &tree),
                Some(StoreIo::Removed) => self.runtime.post_after(LEAVE_AFTER, Task::Exit),
                Some(StoreIo::Fatal(_)) => return Err(SAVE_FAILED.to_owned()),
                // `world/healing.rs` polls for these.
                Some(StoreIo::Lost | StoreIo::Diverged(_) | StoreIo::Repaired(_)) | None => {}
            }
        }
        Ok(())
    }

    pub fn machine(&self) -> &Machine {
        &self.store.replica.state.machine
    }

    /// Of all rows.
    pub fn hash(&mut self) -> u32 {
        self.store.replica.state.machine.flush_position();
        self.engine.hash()
    }

    /// Only the rows that entries have left: a compaction removes others at its own pace.
    fn hash_of_entry(&mut self) -> u32 {
        if self.machine().compaction_pending().is_some() { 0 } else { self.hash() }
    }

    pub(super) fn install_snapshot(&mut self, index: u64, news: &mut News) -> Result<(), String> {
        let engine = Arc::new(self.ports.disk.database(index).engine.copy(None));
        self.install(open(&engine)?, engine, news)
    }

    /// Replaces the store, and applies the entries that have waited for that.
    pub(super) fn install(
        &mut self,
        machine: Machine,
        engine: Arc<Engine>,
        news: &mut News,
    ) -> Result<(), String> {
        (self.engine, self.fetched, self.is_wrong) = (engine, None, false);
        let (effects, _, held) = self.store.replica.installed(machine);
        self.run_effects(effects)?;
        news.installed = Some((self.applied(), self.hash_of_entry()));
        held.into_iter().try_for_each(|work| self.apply(work, news))
    }

    /// A copy of the store as it is now.
    pub(super) fn copy(&mut self, without: Option<Bucket>) -> State {
        let Point { index, term, .. } = self.store.replica.point();
        let cluster = self.store.replica.state.cluster.clone();
        State { index, term, engine: Arc::new(self.engine.copy(without)), cluster }
    }

    fn snap_if_due(&mut self) {
        let is_due = self.facts.snapshots && self.applied() >= self.snapped + SNAPSHOT_ENTRIES;
        if is_due && self.has_store() && !self.store.replica.is_installing() {
            let state = self.copy(None);
            let (index, term) = (state.index, state.term);
            self.ports.disk.snapped(state);
            self.snapped = index;
            let conf_state = self.members().conf_state();
            self.handle.send(ToRaft::SnapSaved { index, term, conf_state });
        }
    }

    fn send_snapshot(&mut self, mut message: Message, tree: &Image) {
        if !self.ports.dials(message.to) || !self.has_store() {
            let to = MemberId(message.to);
            return self.handle.send(ToRaft::SnapStatus { to, delivered: false });
        }
        let forgets_leases = self.facts.bug == Some(Bug::LeasesForgotten);
        let state = Box::new(self.copy(forgets_leases.then_some(Bucket::Lease)));
        message.mut_snapshot().data = tree.json().into();
        self.runtime.post(Task::SendSnapshot(message, state));
    }

    pub(super) fn scan_for_compaction(&mut self) {
        if let Some(scan) = self.store.replica.state.machine.compaction_look(COMPACT_ROWS) {
            self.runtime.post(Task::CompactionScanned(scan.run()));
        }
    }

    pub(super) fn compact(&mut self, scan: Looked) -> Result<(), String> {
        let progress = self.store.replica.state.machine.compacted(scan);
        if progress.map_err(|error| error.to_string())? == CompactProgress::More {
            self.runtime.post(Task::Compact);
        }
        Ok(())
    }
}
