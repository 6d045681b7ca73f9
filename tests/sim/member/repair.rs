//! What a repair does on the simulated disk, and the difference that is planted for it to find.

use super::start::open;
use super::store::NOON;
use super::{Applied, News, Process, SAVE_FAILED};
use crate::bug::Bug;
use crate::disk::State;
use prost::Message as _;
use rusd::simulation::{StoreEvent, Waiter};
use rusd_mvcc::backend::BackendError;
use rusd_raft::effect::StoreWork;
use rusd_raft::log::LogReader as _;
use rusd_state::apply::{Payload, payload};
use rusd_state::consistency::digests::Finding;
use rusd_state::repair::{RepairError, RepairEvent, StoreCopy};
use rusd_state::replica::{CatchUp, EntryContent, ReplicatedState, SnapshotState};
use std::sync::Arc;

/// The member that applies a put in another way, and from which index on.
const PLANTED_MEMBER: u64 = 2;
const PLANTED_FROM: u64 = 100;

impl Process {
    pub fn has_store(&self) -> bool {
        self.store.replica.has_store()
    }

    fn is_to_plant(&self) -> bool {
        let is_chosen = (self.facts.id, self.facts.incarnation) == (PLANTED_MEMBER, 0);
        self.facts.bug.is_some_and(Bug::plants_difference) && is_chosen && self.planted.is_none()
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
        let is_void = !self.may_be_read() || !self.has_store();
        // What came before the damage in its batch was answered.
        let is_answered =
            |it: &Applied| matches!(it.done.content, EntryContent::V3(_)) && !it.is_void;
        let last = done.iter().rposition(is_answered).filter(|_| self.may_be_read());
        let sound = last.map_or(0, |at| at + 1);
        for one in &mut done[sound..] {
            one.is_void = is_void;
            if Some(one.entry.index) == tampered && one.done.result.is_ok() {
                (self.planted, self.is_wrong) = (tampered, true);
            }
        }
    }

    /// Passes an event to StoreActor's state.
    pub fn handle_store(&mut self, event: StoreEvent<State>) -> Result<Vec<Finding>, String> {
        let is_error = matches!(event, StoreEvent::Repair(RepairEvent::Fetched(Err(_))));
        if is_error && self.facts.bug == Some(Bug::FailedFetchIgnored) {
            return Ok(Vec::new());
        }
        if let StoreEvent::Digests(peer, Some(response)) = &event
            && self.is_wrong
            && self.facts.bug == Some(Bug::DivergedStoreSalvaged)
            && !self.store.replica.compare_digests(*peer, response).is_empty()
        {
            let loss = BackendError("digests differ".to_owned()).into();
            self.handle_store(StoreEvent::Repair(RepairEvent::Lost(loss)))?;
        }
        self.store.handle(event, &mut self.ports).map_err(|error| self.exit(&error))
    }

    /// StoreActor's periodic check.
    pub fn check_store(&mut self) -> Result<(), String> {
        let checked = self.store.check_store(&mut self.ports);
        self.plant_store_bugs();
        checked.map_err(|error| self.exit(&error))
    }

    /// A new member that knows no peer yet exits and is restarted. Any other exit is a violation.
    pub(super) fn exit(&self, error: &RepairError) -> String {
        if self.store.others().is_empty() { SAVE_FAILED.to_owned() } else { error.to_string() }
    }

    /// A copy of the store as it is now.
    pub fn copy(&mut self) -> StoreCopy<State> {
        let SnapshotState { index, term, .. } = self.store.replica.snapshot_state();
        let cluster = self.store.replica.state.cluster.clone();
        let file = State { index, term, engine: Arc::new(self.ports.engine.copy(None)), cluster };
        StoreCopy { file, index: self.machine().position().0, donor: self.state().member_id }
    }

    /// Opens a copy and has it catch up, as the installer does.
    pub(super) fn install_copy(
        &mut self,
        state: State,
        catch_up: &CatchUp,
        news: &mut News,
    ) -> Result<(), String> {
        let wanted = &catch_up.entries;
        let entries = self.ports.disk.entries(wanted.start, wanted.end, u64::MAX)?;
        if self.ports.conditions.save_fails || entries.len() != wanted.clone().count() {
            self.handle_store(StoreEvent::Repair(RepairEvent::InstallFailed(String::new())))?;
            let waiting = self.store.replica.cancel_install();
            return waiting.into_iter().try_for_each(|work| self.apply(work, news));
        }
        let engine = Arc::new(state.engine.copy(None));
        let mut machine = open(&engine)?;
        // The history may not have seen these entries on any sound store yet.
        let mut witness = ReplicatedState { machine: open(&state.engine)?, cluster: state.cluster };
        catch_up.begin(&mut machine).map_err(|error| error.to_string())?;
        for entry in &entries {
            CatchUp::replay(&mut machine, entry).map_err(|error| error.to_string())?;
            let applied = witness.apply_entry(entry, NOON).map_err(|error| error.to_string())?;
            news.caught_up.push(Applied::new(entry, &applied));
        }
        self.install(machine, engine, news)
    }
}

/// A restart would otherwise decide the change anew, by its own `--max-learners`.
#[test]
fn a_membership_change_that_a_new_store_catches_up_with_outlasts_a_crash() {
    let (disk, engine) = (crate::disk::Disk::default(), Arc::default());
    super::found(&disk, 1);
    CatchUp::replay(&mut open(&engine).unwrap(), &disk.read().tail[0]).unwrap();
    for seed in 1..10 {
        let left = Arc::new(engine.after_crash(&mut rusd_testkit::TestRng::new(seed)));
        assert_eq!(open(&left).unwrap().position().0, 1);
    }
}
