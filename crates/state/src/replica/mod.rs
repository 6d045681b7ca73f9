//! Applies what Raft commits, in order. [`Replica`] returns the [`StoreEffect`]s that StoreActor
//! must run. At a start there is nobody to notify yet, and [`Recovery`] applies the entries.

mod effect;
mod entry;
mod loss;
mod recovery;
mod snapshot;
mod store_ahead;
mod store_replacement;

pub use effect::{AppliedChange, StoreEffect};
pub use entry::{AppliedEntry, ApplyError, Changed, EntryContent, ReplicatedState};
pub use loss::{LossCause, OTHER_HISTORY, StoreLoss};
pub use recovery::{Gap, Recovery};
pub use snapshot::SnapshotState;
pub use store_replacement::CatchUp;

use crate::apply::{Effect, Event, Reply};
use crate::consistency::digest_log::{DigestLog, EntryDigest};
use crate::consistency::digests::{DigestCheck, DigestResponse, Finding};
use crate::lease;
use rusd_base::error::{Error, Result};
use rusd_base::ids::MemberId;
use rusd_cluster::members::PeerChange;
use rusd_cluster::v2::Time;
use rusd_pb::raftpb::Entry;
use rusd_raft::driver::NodeStatus;
use rusd_raft::effect::{CommittedBatch, StoreWork};
use snapshot::Installing;
use std::collections::HashMap;
use std::ops::Range;
use store_ahead::StoreAhead;
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// See the module. `W` waits for a proposal's result.
pub struct Replica<W> {
    own: MemberId,
    /// Public for compaction and reads. Entries reach it only through [`Replica::apply`].
    pub state: ReplicatedState,
    /// By request ID.
    waiters: HashMap<u64, W>,
    /// Writes beyond the quota. They get their error after the NOSPACE alarm is applied, so that a
    /// client which sees the one also sees the other (etcd v3.5.17 `server.go` applyEntryNormal).
    over_quota: Vec<W>,
    is_alarm_proposed: bool,
    installing: Option<Installing<W>>,
    /// Index and term of the newest entry that the members and the v2 tree have.
    applied: (u64, u64),
    has_store: bool,
    store_ahead: Option<StoreAhead>,
    digest_log: DigestLog,
    digest_check: DigestCheck,
}

/// The effects of a batch of entries. Most kinds are gathered, and emitted once at its end.
struct Batch<W> {
    status: NodeStatus,
    effects: Vec<StoreEffect<W>>,
    leases: Vec<lease::Change>,
    events: Vec<(i64, Vec<Event>)>,
    responses: Vec<(W, Result<Reply>)>,
    changes: Vec<AppliedChange<W>>,
}

impl<W> Batch<W> {
    fn emit_leases(&mut self) {
        if !self.leases.is_empty() {
            self.effects.push(StoreEffect::ToLeaseKeeper(std::mem::take(&mut self.leases)));
        }
    }
}

impl<W> Replica<W> {
    /// Takes over the recovered state.
    pub fn new(own: MemberId, state: ReplicatedState) -> Replica<W> {
        let applied = state.machine.position();
        Replica {
            own,
            state,
            waiters: HashMap::new(),
            over_quota: Vec::new(),
            is_alarm_proposed: false,
            installing: None,
            applied,
            has_store: true,
            store_ahead: None,
            digest_log: DigestLog::after(applied.0),
            digest_check: DigestCheck::new(own),
        }
    }

    /// Index of the newest applied entry. The store may be further.
    pub fn applied_index(&self) -> u64 {
        self.applied.0
    }

    /// Drops the waiters of cancelled calls. Returns whether to propose the NOSPACE alarm again: a
    /// write still waits for it, so it was lost with a leader.
    pub fn sweep(&mut self, is_cancelled: impl Fn(&W) -> bool) -> bool {
        self.waiters.retain(|_, waiter| !is_cancelled(waiter));
        self.over_quota.retain(|waiter| !is_cancelled(waiter));
        self.is_alarm_proposed = !self.over_quota.is_empty();
        self.is_alarm_proposed
    }

    /// Does the work, or keeps it until an installation has ended. `now` is the time of day, and
    /// `observe` sees each entry once it is applied.
    pub fn apply(
        &mut self,
        work: StoreWork<W>,
        now: Time,
        observe: impl FnMut(&Entry, &AppliedEntry),
    ) -> std::result::Result<Vec<StoreEffect<W>>, ApplyError> {
        if let Some(installing) = &mut self.installing {
            installing.waiting.push(work);
            return Ok(Vec::new());
        }
        match work {
            StoreWork::Apply(batch) => self.apply_batch(batch, now, observe),
            StoreWork::Install(snapshot) => Ok(vec![self.install(&snapshot)?]),
            StoreWork::Send(message) => Ok(vec![self.send(message)]),
        }
    }

    fn apply_batch(
        &mut self,
        CommittedBatch { waiters, entries, standing: status }: CommittedBatch<W>,
        now: Time,
        mut observe: impl FnMut(&Entry, &AppliedEntry),
    ) -> std::result::Result<Vec<StoreEffect<W>>, ApplyError> {
        self.waiters.extend(waiters);
        let was_compacting = self.state.machine.compaction_pending().is_some();
        let mut batch = Batch {
            status,
            effects: Vec::with_capacity(3),
            leases: Vec::new(),
            events: Vec::new(),
            responses: Vec::with_capacity(self.waiters.len().min(entries.len())),
            changes: Vec::new(),
        };
        let has_others = self.state.cluster.members().iter().nth(1).is_some();
        for entry in &entries {
            // The database of an etcd's snapshot may be ahead of its message.
            let is_new = entry.index > self.state.machine.position().0;
            let mut applied = self.state.apply_entry(entry, now)?;
            self.applied = (entry.index, entry.term);
            let diverged = self.check_store_ahead(entry, applied.id);
            let damage = || Some(self.state.machine.damage()?.clone().into());
            if let Some(loss) = diverged.or_else(damage) {
                let is_new_loss = self.lose_store(&loss);
                batch.effects.extend(is_new_loss.then_some(StoreEffect::StoreLost(loss)));
                if let EntryContent::V3(_) = applied.content {
                    // The other members have applied it, so its outcome is unknown, not an error.
                    (applied.result, applied.effects) = (Err(Error::Timeout), Vec::new());
                }
            } else if is_new && has_others {
                self.record_digest(entry, applied.id);
            }
            observe(entry, &applied);
            self.gather(entry, applied, &mut batch);
        }
        let Some(last) = entries.last() else { return Ok(Vec::new()) };
        // Before the responses, so that a renewal that follows one finds its lease.
        batch.emit_leases();
        let Batch { mut effects, events, responses, changes, .. } = batch;
        // IMPORTANT: before the responses, so that a later progress notification covers the write.
        if !events.is_empty() {
            effects.push(StoreEffect::ToWatchHub(events));
        }
        effects.push(StoreEffect::PublishApplied(last.index, last.term));
        if !responses.is_empty() {
            effects.push(StoreEffect::Respond(responses));
        }
        if !changes.is_empty() {
            entry::persist_membership(&mut self.state.machine);
            let own = Ok(PeerChange::Remove(self.own));
            let is_removed = changes.iter().any(|change| change.changed.outcome == own);
            effects.extend(is_removed.then_some(StoreEffect::Leave));
            effects.push(StoreEffect::ToRaft(changes));
        }
        // A compaction that is running takes this one over.
        if !was_compacting && self.state.machine.compaction_pending().is_some() {
            effects.push(StoreEffect::StartCompaction);
        }
        Ok(effects)
    }

    /// Adds the outcome of an entry to its batch.
    fn gather(&mut self, entry: &Entry, applied: AppliedEntry, batch: &mut Batch<W>) {
        let AppliedEntry { id, content, result, effects, members_changed, .. } = applied;
        effects.into_iter().for_each(|effect| self.gather_effect(effect, batch));
        if let EntryContent::Change(changed) = &content {
            batch.effects.push(StoreEffect::LogMemberChange(changed.outcome.clone()));
        }
        let ReplicatedState { machine, cluster } = &self.state;
        if members_changed {
            batch.effects.push(StoreEffect::PublishMembers(Box::new(cluster.members().clone())));
        }
        let waiter = self.waiters.remove(&id);
        match content {
            EntryContent::Nothing => {
                if batch.status.is_leader && batch.status.term == entry.term {
                    batch.emit_leases();
                    batch.effects.push(StoreEffect::PublishPromotion(entry.term));
                }
                return;
            }
            EntryContent::Change(changed) => {
                let (index, answer) = (entry.index, waiter.map(|waiter| (waiter, result)));
                return batch.changes.push(AppliedChange { index, changed: *changed, answer });
            }
            EntryContent::V3(request) if request.downgrade_info_set.is_some() => {
                let target = machine.downgrade().map(str::to_owned);
                batch.effects.push(StoreEffect::PublishDowngrade(target));
            }
            EntryContent::V2(_) | EntryContent::V3(_) => {}
        }
        if result == Err(Error::NoSpace) && !machine.no_space() {
            self.over_quota.extend(waiter);
            if !std::mem::replace(&mut self.is_alarm_proposed, true) {
                batch.effects.push(StoreEffect::RaiseNoSpace);
            }
        } else if let Some(waiter) = waiter {
            batch.responses.push((waiter, result));
        }
    }

    fn gather_effect(&mut self, effect: Effect, batch: &mut Batch<W>) {
        match effect {
            Effect::Events { revision, events } => batch.events.push((revision, events)),
            Effect::Lease(change) => batch.leases.push(change),
            Effect::AlarmsChanged => {
                batch.effects.push(StoreEffect::PublishAlarms(self.state.machine.alarms()));
                if self.state.machine.no_space() {
                    self.is_alarm_proposed = false;
                    let over_quota = self.over_quota.drain(..);
                    batch.responses.extend(over_quota.map(|waiter| (waiter, Err(Error::NoSpace))));
                }
            }
            Effect::Tokens(change) => batch.effects.push(StoreEffect::ToAuthActor(change)),
            Effect::AuthChanged => batch.effects.push(StoreEffect::PublishAuthChange),
        }
    }
}

/// The replica's part of [`crate::consistency::digests`].
impl<W> Replica<W> {
    pub fn digest_check(&self) -> &DigestCheck {
        &self.digest_check
    }

    /// The entries whose digests to request from each voter.
    pub fn digest_requests(&mut self) -> Vec<(MemberId, Range<u64>)> {
        let voters = self.state.cluster.members().conf_state().voters;
        self.digest_check.requests(&self.digest_log, &voters)
    }

    /// Responds to a peer's request.
    pub fn digests(&self, entries: Range<u64>) -> DigestResponse {
        let range = self.has_store.then(|| self.digest_log.range(entries));
        range.map_or(DigestResponse::NoStore, DigestResponse::Marks)
    }

    pub fn compare_digests(&mut self, from: MemberId, response: &DigestResponse) -> Vec<Finding> {
        self.digest_check.on_response(&self.digest_log, from, response)
    }

    fn record_digest(&mut self, entry: &Entry, request_id: u64) {
        let identity = xxh3_64_with_seed(&request_id.to_be_bytes(), entry.term) as u32;
        // The first entry of a term, or of a cluster, is the same in every log.
        let digest = if request_id == 0 { 0 } else { self.state.machine.digest() };
        self.digest_log.push(entry.index, EntryDigest { entry: identity, digest });
    }

    fn reset_digests(&mut self) {
        self.digest_log = DigestLog::after(self.applied.0);
        self.digest_check = DigestCheck::new(self.own);
    }
}

#[cfg(test)]
pub(crate) mod tests;
