//! StoreActor's I/O on the simulated disk and network. It also notes what is applied.

use super::checkpointer::Checkpointer;
use super::ports::Ports;
use super::start::open;
use super::{Process, Task};
use crate::bug::Bug;
use crate::disk::{Engine, State};
use rusd::simulation::{StoreEvent, StoreIo, ToRaft, Waiter};
use rusd_base::clock::Clock as _;
use rusd_base::error::Error;
use rusd_base::ids::MemberId;
use rusd_cluster::members::Member;
use rusd_cluster::v2::{Image, Time};
use rusd_mvcc::backend::Bucket;
use rusd_mvcc::{CompactionScan, RemovedVersions};
use rusd_pb::raftpb::{Entry, Message, SnapshotMetadata};
use rusd_raft::effect::{CommittedBatch, StoreWork};
use rusd_state::apply::Machine;
use rusd_state::repair::RepairEffect;
use rusd_state::replica::{AppliedEntry, Replica, ReplicatedState};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

/// A member ends so long after its own removal was applied, in microseconds: others hear of the
/// removal from it.
const LEAVE_AFTER: u64 = 1_000_000;
/// What it takes at most to make a machine of a leader's snapshot, in microseconds.
const OPENING_MAX: u64 = 1_000_000;
/// The rows of members are compared after entries whose index this divides.
pub const HASHED: u64 = 32;
/// The time of day, which nothing here depends on.
pub(super) const NOON: Time = Time(0);

/// An entry that was applied.
pub struct Applied {
    pub entry: Entry,
    pub done: AppliedEntry,
    /// Hash of the rows, now and then.
    pub hash: Option<u32>,
    /// The store has not taken it, or is wrong on purpose: what came of it tells nothing.
    pub is_void: bool,
}

impl Applied {
    pub(super) fn new(entry: &Entry, done: &AppliedEntry) -> Applied {
        let is_void = done.result == Err(Error::Timeout);
        Applied { entry: entry.clone(), done: done.clone(), hash: None, is_void }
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

/// A call that only the world can respond to.
pub enum PeerCall {
    Digests(MemberId, Range<u64>),
    Repair(Box<RepairEffect<State>>),
}

/// The same in batches that end where rows are compared.
fn pieces(work: StoreWork<Waiter>) -> Vec<StoreWork<Waiter>> {
    let StoreWork::Apply(CommittedBatch { mut waiters, entries, standing }) = work else {
        return vec![work];
    };
    let ends = |entry: &Entry, _: &Entry| !entry.index.is_multiple_of(HASHED);
    let batches = entries.chunk_by(ends).map(|entries| {
        let (waiters, entries) = (std::mem::take(&mut waiters), entries.to_vec());
        StoreWork::Apply(CommittedBatch { waiters, entries, standing })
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
                self.store.apply(work, |entry, done| news.done.push(Applied::new(entry, done)));
            self.mark_void(tampered, &mut news.done[before..]);
            let effects = effects.map_err(|error| error.to_string())?;
            self.store.run_effects(effects, &mut self.ports).map_err(|error| self.exit(&error))?;
            self.plant_store_bugs();
            if let Some(last) =
                news.done[before..].last_mut().filter(|it| it.entry.index % HASHED == 0)
            {
                last.hash = Some(self.hash_of_entry());
                let reader = self.machine().reader();
                reader.save_index(reader.next_part(), || true).map_err(|e| e.to_string())?;
            }
        }
        self.request_snapshot_if_due();
        Ok(())
    }

    pub(super) fn plant_store_bugs(&self) {
        if self.facts.bug == Some(Bug::ReadsWithoutStore) {
            self.store.links.state.publish_loss(None);
        }
    }

    pub fn machine(&self) -> &Machine {
        &self.store.replica.state.machine
    }

    /// Of all rows.
    pub fn hash(&mut self) -> u32 {
        self.store.replica.state.machine.flush_position();
        self.ports.engine.hash()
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
        self.checkpointer = Checkpointer::new(self.runtime.now());
        (self.ports.engine, self.ports.is_marked, self.is_wrong) = (engine, false, false);
        let (effects, _, held) = self.store.replica.replace_store(machine);
        self.store.run_effects(effects, &mut self.ports).map_err(|error| self.exit(&error))?;
        news.installed = Some((self.applied(), self.hash_of_entry()));
        held.into_iter().try_for_each(|work| self.apply(work, news))
    }
}

impl StoreIo<State> for Ports {
    fn schedule_compaction(&mut self, delay: Duration) {
        self.runtime
            .post_after(delay.as_micros() as u64, Task::StoreEvent(StoreEvent::CompactionDue));
    }

    fn scan(&mut self, _: RemovedVersions, scan: Option<CompactionScan>) {
        let scanned = scan.map(|scan| StoreEvent::CompactionScanned(scan.run()));
        scanned.into_iter().for_each(|event| self.runtime.post(Task::StoreEvent(event)));
    }

    fn open_snapshot(&mut self, index: u64) {
        self.runtime.post_after(self.chance.below(OPENING_MAX), Task::SnapshotOpened(index));
    }

    fn snapshot_installed(&mut self, index: u64) {
        self.snapped = index;
    }

    fn send_snapshot(&mut self, mut message: Message, tree: Image, state: &ReplicatedState) {
        if !self.dials(message.to) {
            let to = MemberId(message.to);
            return self.raft.send(ToRaft::SnapStatus { to, delivered: false });
        }
        let without = (self.bug == Some(Bug::LeasesForgotten)).then_some(Bucket::Lease);
        let SnapshotMetadata { index, term, .. } = *message.get_snapshot().get_metadata();
        let (engine, cluster) = (Arc::new(self.engine.copy(without)), state.cluster.clone());
        message.mut_snapshot().data = tree.json().into();
        self.runtime
            .post(Task::SendSnapshot(message, State { index, term, engine, cluster }.into()));
    }

    fn request_snapshot(&mut self) {}

    fn log_bounds(&self) -> (u64, u64) {
        (self.snapped, self.disk.synced_commit(self.conditions.now))
    }

    fn is_connected(&self, peer: MemberId) -> bool {
        self.dials(peer.0)
    }

    fn request_digests(&mut self, peer: Member, entries: Range<u64>) {
        self.calls.push(PeerCall::Digests(MemberId(peer.id), entries));
    }

    fn repair(&mut self, effect: RepairEffect<State>, replica: &mut Replica<Waiter>) {
        match effect {
            RepairEffect::Install(copy) => {
                let catch_up =
                    replica.begin_install(copy.index).expect("the repair has checked it");
                let opened = Task::StoreOpened(Box::new(copy.file), catch_up);
                self.runtime.post_after(self.chance.below(OPENING_MAX), opened);
            }
            RepairEffect::MarkDiverged(_) => {
                self.is_marked = self.bug != Some(Bug::DivergenceNotMarked)
            }
            RepairEffect::MarkUnverified(_) | RepairEffect::MarkOldFilesRedundant => {}
            call => self.calls.push(PeerCall::Repair(Box::new(call))),
        }
    }

    fn leave(&mut self) {
        self.runtime.post_after(LEAVE_AFTER, Task::Exit);
    }
}
