//! The former API of the replica, as views of its present types. The server uses none of it.

#![allow(deprecated)]

use crate::apply::{Effect, Event, Machine, Reply, TokenChange};
use crate::consistency::digest_log::{DigestLog, DigestRange};
use crate::consistency::digests::{DigestCheck, DigestResponse, Finding};
use crate::lease;
use crate::replica::{
    AppliedChange, AppliedEntry, ApplyError, CatchUp, EntryContent, Recovery, Replica,
    ReplicatedState, SnapshotState, StoreEffect, StoreLoss,
};
use bytes::Bytes;
use rusd_base::error::Error;
use rusd_base::ids::MemberId;
use rusd_cluster::members::{Members, PeerChange, Rejected};
use rusd_cluster::v2::{Image, Time};
use rusd_mvcc::backend::{BackendError, Bucket};
use rusd_mvcc::{CompactionScan, RemovedVersions};
use rusd_pb::etcdserverpb::AlarmMember;
use rusd_pb::raftpb::{Entry, Message};
use rusd_raft::effect::StoreWork;
use std::collections::BTreeMap;
use std::ops::Range;

/// `rusd::replica`, with its items under the former names.
pub mod replica {
    pub use self::{consistency_check as agreement, digest_log as trail};
    pub use crate::consistency::history as history_check;
    pub use crate::deprecated::{Deed, Done};
    pub use crate::replica::{
        AppliedChange, CatchUp, Changed, EntryContent, Gap, OTHER_HISTORY, Recovery, Replica,
        ReplicatedState as Agreed, SnapshotState as Point,
    };

    pub mod consistency_check {
        pub use crate::consistency::digests::{
            DigestCheck as Agreement, DigestResponse as Heard, Finding, ROUND,
        };
    }

    pub mod digest_log {
        pub use crate::consistency::digest_log::{
            DigestLog as Trail, DigestRange as Stretch, EntryDigest as Mark,
        };
    }
}

#[deprecated]
#[derive(Clone)]
pub struct Done {
    pub id: u64,
    pub asked: EntryContent,
    pub result: Result<Reply, Error>,
    pub effects: Vec<Effect>,
    pub members_changed: bool,
    pub version_fell: bool,
}

fn done_of(applied: AppliedEntry) -> Done {
    let AppliedEntry { id, content, result, effects, members_changed, version_fell } = applied;
    Done { id, asked: content, result, effects, members_changed, version_fell }
}

#[deprecated]
pub enum Deed<W> {
    Changed(Result<PeerChange, Rejected>),
    Members(Box<Members>),
    Alarms(Vec<AlarmMember>),
    Downgrade(Option<String>),
    Tokens(TokenChange),
    AuthChanged,
    RaiseNoSpace,
    Leases(Vec<lease::Change>),
    Promoted(u64),
    Events(Vec<(i64, Vec<Event>)>),
    Applied(u64, u64),
    Answers(Vec<(W, Result<Reply, Error>)>),
    Removed,
    Changes(Vec<AppliedChange<W>>),
    Compact,
    Open { index: u64, term: u64 },
    Restored,
    Installed(u64),
    Send(Box<Message>, Image),
    GaveUp(String),
    Diverged(String),
    Healed,
}

fn deeds_of<W>(effects: Vec<StoreEffect<W>>) -> Vec<Deed<W>> {
    let mut deeds = Vec::new();
    for effect in effects {
        let deed = match effect {
            StoreEffect::LogMemberChange(outcome) => Deed::Changed(outcome),
            StoreEffect::PublishMembers(members) => Deed::Members(members),
            StoreEffect::PublishAlarms(alarms) => Deed::Alarms(alarms),
            StoreEffect::PublishDowngrade(target) => Deed::Downgrade(target),
            StoreEffect::PublishAuthChange => Deed::AuthChanged,
            StoreEffect::PublishPromotion(term) => Deed::Promoted(term),
            StoreEffect::PublishApplied(index, term) => Deed::Applied(index, term),
            StoreEffect::ToAuthActor(change) => Deed::Tokens(change),
            StoreEffect::ToLeaseKeeper(changes) => Deed::Leases(changes),
            StoreEffect::ToWatchHub(events) => Deed::Events(events),
            StoreEffect::ToRaft(changes) => Deed::Changes(changes),
            StoreEffect::Respond(responses) => Deed::Answers(responses),
            StoreEffect::RaiseNoSpace => Deed::RaiseNoSpace,
            StoreEffect::StartCompaction => Deed::Compact,
            StoreEffect::Leave => Deed::Removed,
            StoreEffect::SendSnapshot(message, tree) => Deed::Send(message, tree),
            StoreEffect::OpenSnapshot { index, term } => Deed::Open { index, term },
            StoreEffect::StoreReplaced => Deed::Restored,
            StoreEffect::SnapshotInstalled(index) => Deed::Installed(index),
            StoreEffect::StoreLost(loss) => {
                deeds.extend(loss.has_diverged().then(|| Deed::Diverged(loss.reason.clone())));
                Deed::GaveUp(loss.reason)
            }
            StoreEffect::StoreRepaired => Deed::Healed,
        };
        deeds.push(deed);
    }
    deeds
}

#[doc(hidden)]
impl<W> Replica<W> {
    #[deprecated]
    pub fn take(
        &mut self,
        work: StoreWork<W>,
        now: Time,
        mut observe: impl FnMut(&Entry, &Done),
    ) -> Result<Vec<Deed<W>>, String> {
        let effects = self.apply(work, now, |entry, it| observe(entry, &done_of(it.clone())));
        effects.map(deeds_of).map_err(|error| error.to_string())
    }

    #[deprecated]
    pub fn installed(&mut self, machine: Machine) -> (Vec<Deed<W>>, Machine, Vec<StoreWork<W>>) {
        let (effects, before, waiting) = self.replace_store(machine);
        (deeds_of(effects), before, waiting)
    }

    #[deprecated]
    pub fn give_up(&mut self, reason: BackendError) -> Option<Deed<W>> {
        let loss = StoreLoss::from(reason);
        self.lose_store(&loss).then_some(Deed::GaveUp(loss.reason))
    }

    #[deprecated]
    pub fn exchange(&mut self, index: u64) -> Option<CatchUp> {
        self.begin_install(index)
    }

    #[deprecated]
    pub fn not_exchanged(&mut self) -> Vec<StoreWork<W>> {
        self.cancel_install()
    }

    #[deprecated]
    pub fn point(&mut self) -> SnapshotState {
        self.snapshot_state()
    }

    #[deprecated]
    pub fn agreement(&self) -> &DigestCheck {
        self.digest_check()
    }

    #[deprecated]
    pub fn questions(&mut self) -> Vec<(MemberId, Range<u64>)> {
        self.digest_requests()
    }

    #[deprecated]
    pub fn answer(&self, entries: Range<u64>) -> DigestResponse {
        self.digests(entries)
    }

    #[deprecated]
    pub fn hear(&mut self, from: MemberId, response: &DigestResponse) -> Vec<Finding> {
        self.compare_digests(from, response)
    }
}

#[doc(hidden)]
impl lease::LeaseTable {
    #[deprecated]
    pub fn hang(&mut self, key: &[u8], lease: i64) {
        self.attach(key, lease);
    }
}

#[doc(hidden)]
impl Machine {
    #[deprecated]
    pub fn give_up(&mut self, reason: BackendError) {
        self.mark_damaged(reason);
    }

    #[deprecated]
    pub fn mend(
        &mut self,
        rows: BTreeMap<(Bucket, Bytes), Option<Bytes>>,
    ) -> Result<usize, BackendError> {
        self.restore_rows(rows)
    }

    #[deprecated]
    pub fn flaw(&self) -> Option<BackendError> {
        self.bad_page()
    }

    #[deprecated]
    pub fn mend_members(&mut self, members: &Members) -> Result<usize, BackendError> {
        self.write_member_rows(members)
    }

    #[deprecated]
    pub fn compaction_look(&mut self, limit: usize) -> Option<CompactionScan> {
        self.next_scan(limit)
    }

    #[deprecated]
    pub fn take_cut_off(&mut self) -> RemovedVersions {
        self.take_removed()
    }
}

#[doc(hidden)]
impl ReplicatedState {
    #[deprecated]
    pub fn apply(&mut self, entry: &Entry, now: Time) -> Result<Done, String> {
        let applied = self.apply_entry(entry, now).map_err(|error| match error {
            ApplyError::BadEntry(_, error) => error.to_string(),
            error => error.to_string(),
        })?;
        self.machine.damage().map_or(Ok(done_of(applied)), |error| Err(error.to_string()))
    }
}

#[doc(hidden)]
impl Recovery {
    #[deprecated]
    pub fn feed(
        &mut self,
        state: &mut ReplicatedState,
        entry: &Entry,
        now: Time,
    ) -> Result<Done, String> {
        self.replay(state, entry, now).map(done_of).map_err(|error| error.to_string())
    }
}

#[doc(hidden)]
impl CatchUp {
    #[deprecated]
    pub fn feed(machine: &mut Machine, entry: &Entry) -> Result<(), String> {
        CatchUp::replay(machine, entry).map_err(|error| error.to_string())
    }
}

#[doc(hidden)]
impl DigestCheck {
    #[deprecated]
    pub fn questions(&mut self, log: &DigestLog, voters: &[u64]) -> Vec<(MemberId, Range<u64>)> {
        self.requests(log, voters)
    }

    #[deprecated]
    pub fn hear(
        &mut self,
        log: &DigestLog,
        from: MemberId,
        heard: &DigestResponse,
    ) -> Vec<Finding> {
        self.on_response(log, from, heard)
    }
}

#[doc(hidden)]
impl DigestLog {
    #[deprecated]
    pub fn behind(applied: u64) -> DigestLog {
        DigestLog::after(applied)
    }

    #[deprecated]
    pub fn stretch(&self, entries: Range<u64>) -> DigestRange {
        self.range(entries)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::replica::tests::{machine, put, replica, told};

    #[test]
    fn replica_reports_entries_and_a_replaced_store_as_deeds() {
        let (mut replica, mut ids) = (replica(0), Vec::new());
        let deeds = replica.take(told(&[1], vec![put(1, 0)]), Time(0), |_, done| ids.push(done.id));
        let deeds = deeds.unwrap();
        assert!(matches!(deeds[..], [Deed::Events(_), Deed::Applied(1, 2), Deed::Answers(_)]));
        assert_eq!(ids, [1]);
        let error = || BackendError("bad".to_owned());
        assert!(matches!(replica.give_up(error()), Some(Deed::GaveUp(reason)) if reason == "bad"));
        assert!(replica.give_up(error()).is_none());
        assert!(replica.state.apply(&put(2, 0), Time(0)).is_err());
        assert_eq!(replica.exchange(0).unwrap().entries, 1..2);
        assert!(matches!(replica.installed(machine(0)).0.last(), Some(Deed::Healed)));
    }

    #[test]
    fn store_of_another_history_diverges_and_is_given_up() {
        let mut replica = replica(0);
        assert_eq!(replica.state.apply(&put(9, 0), Time(0)).unwrap().id, 9);
        replica.resume_after((1, 2));
        let deeds = replica.take(told(&[2], vec![put(2, 0)]), Time(0), |_, _| ()).unwrap();
        assert!(matches!(&deeds[..2], [Deed::Diverged(a), Deed::GaveUp(b)] if a == b));
    }

    #[test]
    fn errors_name_the_entry_where_they_did() {
        let torn = Entry { index: 1, data: "\u{1}\u{1}torn".into(), ..Entry::default() };
        let bare = replica(0).state.apply(&torn, Time(0)).err().unwrap();
        assert_eq!(CatchUp::feed(&mut machine(0), &torn), Err(format!("entry 1: {bare}")));
    }
}
