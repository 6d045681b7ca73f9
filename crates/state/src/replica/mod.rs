//! What a member does with what raft commits. Values in, deeds out: [`Replica`] says what there is
//! to do, in order, and whoever drives it does that: StoreActor, and the simulation. A start drives
//! [`Recovery`], since nobody is there yet to be told.

pub mod consistency_check;
pub mod digest_log;
mod entry;
pub mod history_check;
mod recovery;
mod snapshot;
mod store_ahead;
mod store_replacement;

pub use entry::{Agreed, Changed, Done, EntryContent};
pub use recovery::{Gap, Recovery};
pub use snapshot::Point;
pub use store_ahead::OTHER_HISTORY;
pub use store_replacement::CatchUp;

use crate::apply::{Effect, Event, Reply, TokenChange};
use crate::lease;
use consistency_check::Agreement;
use digest_log::Trail;
use rusd_base::error::{Error, Result};
use rusd_base::ids::MemberId;
use rusd_cluster::members::{Members, PeerChange, Rejected};
use rusd_cluster::v2::{Image, Time};
use rusd_mvcc::backend::BackendError;
use rusd_pb::etcdserverpb as rpc;
use rusd_pb::raftpb::{Entry, Message};
use rusd_raft::driver::Standing;
use rusd_raft::node::{Apply, StoreWork};
use snapshot::Installing;
use std::collections::HashMap;
use store_ahead::StoreAhead;

/// A conf change that is applied here, for raft.
pub struct AppliedChange<W> {
    pub index: u64,
    pub changed: Changed,
    /// Who asked for it, and the outcome.
    pub answer: Option<(W, Result<Reply>)>,
}

/// What there is to do. The order in which deeds come is the order in which they must be done:
/// whoever has an answer sees everything that led to it.
pub enum Deed<W> {
    /// A change of members had this outcome; the members before it are still published.
    Changed(std::result::Result<PeerChange, Rejected>),
    Members(Box<Members>),
    Alarms(Vec<rpc::AlarmMember>),
    /// Where the cluster is under way down to.
    Downgrade(Option<String>),
    Tokens(TokenChange),
    /// Users, roles or whether authentication is enabled changed.
    AuthChanged,
    /// A NOSPACE alarm is to be raised.
    RaiseNoSpace,
    Leases(Vec<lease::Change>),
    /// This member leads in this term, and has applied everything before its leadership.
    Promoted(u64),
    Events(Vec<(i64, Vec<Event>)>),
    /// Everything up to the entry with this index and term is applied.
    Applied(u64, u64),
    Answers(Vec<(W, Result<Reply>)>),
    /// This member is none of the cluster any more.
    Removed,
    Changes(Vec<AppliedChange<W>>),
    /// There is something to compact.
    Compact,
    /// A machine is wanted of the snapshot that a leader sent.
    Open {
        index: u64,
        term: u64,
    },
    /// The store is another one: leases and watchers begin anew.
    Restored,
    /// For raft: the leader's snapshot at this index is in place.
    Installed(u64),
    /// This message is to leave with the tree, and the rows of this moment.
    Send(Box<Message>, Image),
    /// For this reason the store lacks what is applied from now on: nobody may read it.
    GaveUp(String),
    /// For this reason the store is of another history than the log. A restart could not tell, so
    /// it has to be noted on the disk.
    Diverged(String),
    /// Another one has taken its place, and has all that is applied.
    Healed,
}

/// See the module. `W` waits for answers.
pub struct Replica<W> {
    own: MemberId,
    /// Whoever drives the replica has the state compacted and says who wants events; entries come
    /// to it by [`Replica::take`] alone.
    pub state: Agreed,
    waiters: HashMap<u64, W>,
    /// Who wrote beyond the quota is answered after this member's NOSPACE alarm is in the log, as
    /// in etcd (v3.5.17 `server.go` applyEntryNormal), so that whoever sees the error also sees the
    /// alarm.
    refused: Vec<W>,
    /// That alarm is proposed.
    raising: bool,
    installing: Option<Installing<W>>,
    /// Index and term of the newest entry that members and tree have.
    applied: (u64, u64),
    has_store: bool,
    store_ahead: Option<StoreAhead>,
    trail: Trail,
    agreement: Agreement,
}

struct Batch<W> {
    standing: Standing,
    deeds: Vec<Deed<W>>,
    leases: Vec<lease::Change>,
    events: Vec<(i64, Vec<Event>)>,
    answers: Vec<(W, Result<Reply>)>,
    changes: Vec<AppliedChange<W>>,
}

impl<W> Batch<W> {
    fn tell_leases(&mut self) {
        if !self.leases.is_empty() {
            self.deeds.push(Deed::Leases(std::mem::take(&mut self.leases)));
        }
    }
}

impl<W> Replica<W> {
    /// Takes over the recovered state.
    pub fn new(own: MemberId, state: Agreed) -> Replica<W> {
        let (waiters, refused) = (HashMap::new(), Vec::new());
        let applied = state.machine.position();
        Replica {
            own,
            state,
            waiters,
            refused,
            raising: false,
            installing: None,
            applied,
            has_store: true,
            store_ahead: None,
            trail: Trail::behind(applied.0),
            agreement: Agreement::new(own),
        }
    }

    /// Index of the newest applied entry. The store may be further.
    pub fn applied_index(&self) -> u64 {
        self.applied.0
    }

    /// Forgets who waits in vain. Whether a NOSPACE alarm is to be proposed again: it did not come
    /// although someone still waits for it, so it was lost with a leader. With nobody waiting, the
    /// next write beyond the quota proposes.
    pub fn sweep(&mut self, is_gone: impl Fn(&W) -> bool) -> bool {
        self.waiters.retain(|_, waiter| !is_gone(waiter));
        self.refused.retain(|waiter| !is_gone(waiter));
        self.raising = !self.refused.is_empty();
        self.raising
    }

    /// Does what raft tells, or keeps it until a machine is there that is on its way. `now` is the
    /// time of day; `applied` sees each entry once it is applied. An error is an entry or a
    /// snapshot that cannot be read: the member must end.
    pub fn take(
        &mut self,
        told: StoreWork<W>,
        now: Time,
        applied: impl FnMut(&Entry, &Done),
    ) -> std::result::Result<Vec<Deed<W>>, String> {
        match self.hold(told) {
            Some(StoreWork::Apply(apply)) => self.apply(apply, now, applied),
            Some(StoreWork::Install(snapshot)) => self.install(&snapshot),
            Some(StoreWork::Send(message)) => Ok(vec![self.send(message)]),
            None => Ok(Vec::new()),
        }
    }

    fn apply(
        &mut self,
        Apply { waiters, entries, standing }: Apply<W>,
        now: Time,
        mut applied: impl FnMut(&Entry, &Done),
    ) -> std::result::Result<Vec<Deed<W>>, String> {
        self.waiters.extend(waiters);
        let was_compacting = self.state.machine.compaction_pending().is_some();
        let mut batch = Batch {
            standing,
            deeds: Vec::with_capacity(3),
            leases: Vec::new(),
            events: Vec::new(),
            answers: Vec::with_capacity(self.waiters.len().min(entries.len())),
            changes: Vec::new(),
        };
        let has_others = self.state.cluster.members().iter().nth(1).is_some();
        for entry in &entries {
            // The database of an etcd's snapshot may be ahead of its message.
            let is_new = entry.index > self.state.machine.position().0;
            let done = self.state.apply_despite_damage(entry, now);
            let mut done = done.map_err(|error| format!("entry {}: {error}", entry.index))?;
            self.applied = (entry.index, entry.term);
            if let Some(reason) = self.check_store_ahead(entry, done.id) {
                batch.deeds.push(Deed::Diverged(reason.clone()));
                self.state.machine.give_up(BackendError(reason));
            }
            if let Some(damage) = self.state.machine.damage().cloned() {
                batch.deeds.extend(self.give_up(damage));
                done.forget_outcome();
            } else if is_new && has_others {
                self.mark(entry, &done);
            }
            applied(entry, &done);
            self.follow(entry, done, &mut batch);
        }
        let Some(last) = entries.last() else { return Ok(Vec::new()) };
        // Before the answers, so that a renewal that follows one finds its lease.
        batch.tell_leases();
        let Batch { mut deeds, events, answers, changes, .. } = batch;
        // IMPORTANT: before the answers, so that progress asked for after one covers its write.
        if !events.is_empty() {
            deeds.push(Deed::Events(events));
        }
        deeds.push(Deed::Applied(last.index, last.term));
        if !answers.is_empty() {
            deeds.push(Deed::Answers(answers));
        }
        if !changes.is_empty() {
            entry::persist_membership(&mut self.state.machine);
            let own = Ok(PeerChange::Remove(self.own));
            let is_removed = changes.iter().any(|change| change.changed.outcome == own);
            deeds.extend(is_removed.then_some(Deed::Removed));
            deeds.push(Deed::Changes(changes));
        }
        // Who compacts already goes on with this.
        if !was_compacting && self.state.machine.compaction_pending().is_some() {
            deeds.push(Deed::Compact);
        }
        Ok(deeds)
    }

    /// Sees to what comes of an entry.
    fn follow(&mut self, entry: &Entry, done: Done, batch: &mut Batch<W>) {
        let Done { id, asked, result, effects, members_changed, version_fell: _ } = done;
        for effect in effects {
            self.follow_effect(effect, batch);
        }
        if let EntryContent::Change(changed) = &asked {
            batch.deeds.push(Deed::Changed(changed.outcome.clone()));
        }
        let Agreed { machine, cluster } = &self.state;
        if members_changed {
            batch.deeds.push(Deed::Members(Box::new(cluster.members().clone())));
        }
        let waiter = self.waiters.remove(&id);
        match asked {
            EntryContent::Nothing => {
                if batch.standing.is_leader && batch.standing.term == entry.term {
                    batch.tell_leases();
                    batch.deeds.push(Deed::Promoted(entry.term));
                }
                return;
            }
            EntryContent::Change(changed) => {
                let answer = waiter.map(|waiter| (waiter, result));
                return batch.changes.push(AppliedChange {
                    index: entry.index,
                    changed: *changed,
                    answer,
                });
            }
            EntryContent::V3(request) if request.downgrade_info_set.is_some() => {
                batch.deeds.push(Deed::Downgrade(machine.downgrade().map(str::to_owned)));
            }
            EntryContent::V2(_) | EntryContent::V3(_) => {}
        }
        if result == Err(Error::NoSpace) && !machine.no_space() {
            self.refused.extend(waiter);
            if !std::mem::replace(&mut self.raising, true) {
                batch.deeds.push(Deed::RaiseNoSpace);
            }
        } else if let Some(waiter) = waiter {
            batch.answers.push((waiter, result));
        }
    }

    fn follow_effect(&mut self, effect: Effect, batch: &mut Batch<W>) {
        match effect {
            Effect::Events { revision, events } => batch.events.push((revision, events)),
            Effect::Lease(change) => batch.leases.push(change),
            Effect::AlarmsChanged => {
                batch.deeds.push(Deed::Alarms(self.state.machine.alarms()));
                if self.state.machine.no_space() {
                    self.raising = false;
                    let refused = self.refused.drain(..);
                    batch.answers.extend(refused.map(|waiter| (waiter, Err(Error::NoSpace))));
                }
            }
            Effect::Tokens(change) => batch.deeds.push(Deed::Tokens(change)),
            Effect::AuthChanged => batch.deeds.push(Deed::AuthChanged),
        }
    }
}

#[cfg(test)]
mod tests;
