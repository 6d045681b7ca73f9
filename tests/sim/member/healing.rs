//! StoreActor's part of comparing and exchanging stores, and the difference that is planted.

use super::start::open;
use super::store::{NOON, OPENING_MAX};
use super::{Applied, News, Process, Task};
use crate::bug::Bug;
use crate::disk::State;
use prost::Message as _;
use rusd::simulation::Waiter;
use rusd_mvcc::backend::BackendError;
use rusd_raft::log::Archive as _;
use rusd_raft::node::StoreWork;
use rusd_state::apply::{Payload, payload};
use rusd_state::replica::{Agreed, CatchUp, EntryContent};
use std::sync::Arc;

/// Who applies a put in another way, and from which index on.
const PLANTED_MEMBER: u64 = 2;
const PLANTED_FROM: u64 = 100;

impl Process {
    pub fn has_store(&self) -> bool {
        self.store.replica.has_store()
    }

    fn is_to_plant(&self) -> bool {
        self.facts.bug == Some(Bug::AppliedOtherwise)
            && self.facts.id == PLANTED_MEMBER
            && self.planted.is_none()
    }

    /// Clients are kept from a member that is to be wrong: until it is found out it tells them so.
    pub fn may_be_read(&self) -> bool {
        !self.is_wrong && !self.is_to_plant()
    }

    /// Changes the value of one put, if that is still to be done; its index.
    pub(super) fn tamper(&self, work: &mut StoreWork<Waiter>) -> Option<u64> {
        let (StoreWork::Apply(apply), true) = (work, self.is_to_plant()) else { return None };
        apply.entries.iter_mut().filter(|entry| entry.index >= PLANTED_FROM).find_map(|entry| {
            let Ok(Payload::V3(mut request)) = payload(entry) else { return None };
            request.put.as_mut()?.value = "planted".into();
            entry.data = request.encode_to_vec().into();
            Some(entry.index)
        })
    }

    /// Keeps out of the history what no sound store has applied.
    pub(super) fn mark_void(&mut self, tampered: Option<u64>, done: &mut [Applied]) {
        let is_void = self.is_to_plant() || self.is_wrong || !self.has_store();
        // What came before the damage in its batch was answered.
        let sound = match self.is_to_plant() || self.is_wrong {
            true => 0,
            false => done
                .iter()
                .rposition(|one| matches!(one.done.asked, EntryContent::V3(_)) && !one.is_void)
                .map_or(0, |at| at + 1),
        };
        for one in &mut done[sound..] {
            one.is_void = is_void;
            if Some(one.entry.index) == tampered && one.done.result.is_ok() {
                (self.planted, self.is_wrong) = (tampered, true);
            }
        }
    }

    pub fn give_up(&mut self) -> Result<(), String> {
        let effect = self.store.replica.give_up(BackendError("it is damaged or wrong".to_owned()));
        self.run_effects(effect)
    }

    /// The entry that another member's store must have, if one is wanted.
    pub fn wants_store(&mut self) -> Result<Option<u64>, String> {
        if self.machine().failure().is_some() {
            self.give_up()?;
        }
        Ok((!self.has_store() && self.fetched.is_none()).then_some(self.snapped.max(1)))
    }

    /// Its store, if that is sound and has the entry at `index_min`.
    pub fn offer(&mut self, index_min: u64) -> Option<State> {
        let is_sound = self.has_store() && !self.store.replica.is_installing();
        (is_sound && self.applied() >= index_min).then(|| self.copy(None))
    }

    /// Has a machine made of the store that came, now or before, once the log is as far.
    pub fn exchange(&mut self, came: Option<State>) {
        let Some(state) = self.fetched.take().or(came) else { return };
        if state.index <= self.ports.disk.synced_commit(self.ports.conditions.now)
            && let Some(catch_up) = self.store.replica.exchange(state.index)
        {
            let opening = self.ports.chance.below(OPENING_MAX);
            return self.runtime.post_after(opening, Task::StoreOpened(Box::new(state), catch_up));
        }
        self.fetched = Some(state);
    }

    /// As the checkpointer does.
    pub(super) fn exchanged(
        &mut self,
        state: State,
        catch_up: &CatchUp,
        news: &mut News,
    ) -> Result<(), String> {
        let wanted = &catch_up.entries;
        let entries = self.ports.disk.entries(wanted.start, wanted.end, u64::MAX)?;
        if self.ports.conditions.save_fails || entries.len() != wanted.clone().count() {
            let held = self.store.replica.not_exchanged();
            return held.into_iter().try_for_each(|work| self.apply(work, news));
        }
        let engine = Arc::new(state.engine.copy(None));
        let mut machine = open(&engine)?;
        // The history may not have seen these entries on any sound store yet.
        let mut witness = Agreed { machine: open(&state.engine)?, cluster: state.cluster };
        catch_up.begin(&mut machine).map_err(|error| error.to_string())?;
        for entry in &entries {
            CatchUp::feed(&mut machine, entry)?;
            news.caught_up.push(Applied::new(entry, &witness.apply(entry, NOON)?));
        }
        self.install(machine, engine, news)
    }
}

/// A restart would otherwise decide the change anew, by its own `--max-learners`.
#[test]
fn a_membership_change_that_a_new_store_catches_up_with_outlasts_a_crash() {
    let (disk, engine) = (crate::disk::Disk::default(), Arc::default());
    super::found(&disk, 1);
    CatchUp::feed(&mut open(&engine).unwrap(), &disk.read().tail[0]).unwrap();
    for seed in 1..10 {
        let left = Arc::new(engine.after_crash(&mut rusd_testkit::TestRng::new(seed)));
        assert_eq!(open(&left).unwrap().position().0, 1);
    }
}
