//! StoreActor's part of comparing and exchanging stores, and the difference that is planted.

use super::start::open;
use super::store::NOON;
use super::{Applied, Deed, Env, Life, News};
use crate::bug::Bug;
use crate::disk::{Engine, State};
use prost::Message as _;
use rusd_mvcc::backend::BackendError;
use rusd_raft::log::Archive as _;
use rusd_raft::node::StoreWork;
use rusd_state::apply::{Payload, payload};
use rusd_state::replica::{Agreed, CatchUp, EntryContent, Replica};
use std::sync::Arc;

/// Who applies a put in another way, and from which index on.
const PLANTED_MEMBER: u64 = 2;
const PLANTED_FROM: u64 = 100;
/// What it takes at most to make a machine of a store, in microseconds.
const OPENING_MAX: u64 = 1_000_000;

impl Life {
    pub fn replica(&mut self) -> &mut Replica<u64> {
        &mut self.replica
    }

    pub fn engine(&self) -> Arc<Engine> {
        self.engine.clone()
    }

    pub fn has_store(&self) -> bool {
        self.replica.has_store()
    }

    /// Index of the entry that this member has applied in another way.
    pub fn planted(&self) -> Option<u64> {
        self.planted
    }

    fn is_to_plant(&self) -> bool {
        self.facts.bug == Some(Bug::AppliedOtherwise)
            && self.id == PLANTED_MEMBER
            && self.planted.is_none()
    }

    /// Clients are kept from a member that is to be wrong: until it is found out it tells them so.
    pub(super) fn may_be_read(&self) -> bool {
        let has_store = self.has_store() || self.facts.bug == Some(Bug::ReadsWithoutStore);
        has_store && !self.is_wrong && !self.is_to_plant()
    }

    /// Changes the value of one put, if that is still to be done; its index.
    pub(super) fn tamper(&self, told: &mut StoreWork<u64>) -> Option<u64> {
        let (StoreWork::Apply(apply), true) = (told, self.is_to_plant()) else { return None };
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

    pub fn give_up(&mut self) {
        self.replica.give_up(BackendError("it is damaged or wrong".to_owned()));
    }

    /// The entry that another member's store must have, if one is wanted.
    pub fn wants_store(&mut self) -> Option<u64> {
        if self.replica.state.machine.failure().is_some() {
            self.give_up();
        }
        (!self.has_store() && self.fetched.is_none()).then_some(self.snapped.max(1))
    }

    /// Its store, if that is sound and has the entry at `index_min`.
    pub fn offer(&mut self, index_min: u64) -> Option<State> {
        let is_sound = self.has_store() && !self.replica.is_installing();
        (is_sound && self.applied >= index_min).then(|| self.state(None))
    }

    /// Has a machine made of the store that came, now or before, once the log is as far.
    pub fn exchange(&mut self, came: Option<State>, env: &mut Env<'_>) {
        let Some(state) = self.fetched.take().or(came) else { return };
        if state.index <= self.disk.synced_commit(env.micros)
            && let Some(catch_up) = self.replica.exchange(state.index)
        {
            let opened = env.took + env.chance.below(OPENING_MAX);
            return env.deeds.push((opened, Deed::Exchange(Box::new(state), catch_up)));
        }
        self.fetched = Some(state);
    }

    /// As the checkpointer does.
    pub fn exchanged(
        &mut self,
        state: State,
        catch_up: &CatchUp,
        env: &mut Env<'_>,
    ) -> Result<News, String> {
        let wanted = &catch_up.entries;
        let entries = self.disk.entries(wanted.start, wanted.end, u64::MAX)?;
        if env.save_fails || entries.len() != wanted.clone().count() {
            let mut news = News::default();
            for told in self.replica.not_exchanged() {
                self.take_into(told, &mut news, env)?;
            }
            return Ok(news);
        }
        let engine = Arc::new(state.engine.copy(None));
        let mut machine = open(&engine)?;
        // The history may not have seen these entries on any sound store yet.
        let mut witness = Agreed { machine: open(&state.engine)?, cluster: state.cluster };
        catch_up.begin(&mut machine).map_err(|error| error.to_string())?;
        let mut caught_up = Vec::new();
        for entry in &entries {
            CatchUp::feed(&mut machine, entry)?;
            caught_up.push(Applied::new(entry, &witness.apply(entry, NOON)?));
        }
        Ok(News { caught_up, ..self.swap(machine, engine, env)? })
    }
}
