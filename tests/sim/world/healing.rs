//! Damage to stores and logs, and the rounds in which members compare and exchange their stores.

use super::members::DONORS;
use super::{TICK, World};
use crate::bug::Bug;
use crate::invariants::Check;
use crate::member::{Process, Thread};
use rusd_mvcc::backend::BackendError;
use rusd_state::replica::consistency_check::{Finding, ROUND};
use std::sync::Arc;

/// Within which a member knows that it is wrong, in microseconds.
const TOLD_WITHIN: u64 = 1_000_000;

impl World {
    /// Nothing goes wrong but the difference that is planted.
    pub(super) fn is_calm(&self) -> bool {
        self.bug == Some(Bug::AppliedOtherwise)
    }

    fn process_mut(&mut self, id: u64) -> Option<&mut Process> {
        self.nodes.get_mut(&id)?.process.as_mut()
    }

    /// A member's log is cut, or its store becomes unreadable: one store at a time.
    pub(super) fn damage(&mut self, id: u64) {
        if self.process(id).is_some() && self.chance.one_in(2) {
            self.crash(id);
            self.say(|| format!("the log of {id} is cut"));
            let node = self.nodes.get_mut(&id).expect("an id of ours");
            node.disk.cut(&mut self.chance);
            // An engine that is ahead of the log would give the cut away.
            (node.engine, node.applied_before) = (Arc::default(), 0);
        } else if self.nodes.values().all(|node| node.gone || !node.damaged) && self.has_copy(id) {
            self.say(|| format!("the store of {id} is damaged"));
            let node = self.nodes.get_mut(&id).expect("an id of ours");
            node.damaged = node.joined;
            if let Some(process) = &node.process {
                process
                    .engine
                    .failure
                    .get_or_init(|| BackendError("a checksum differs".to_owned()));
            }
        }
    }

    /// Whether another member that stays has what this one's log has let go of. The only copy of a
    /// store cannot be had back from anywhere.
    fn has_copy(&self, id: u64) -> bool {
        let released = self.nodes[&id].disk.snapshot().map_or(0, |state| state.index);
        let mut donors = (1..=DONORS).filter(|other| *other != id);
        donors.any(|other| self.nodes[&other].disk.synced_commit(self.now) >= released)
    }

    fn has_idle_store(&self, id: u64) -> bool {
        self.is_awake(id) && self.nodes[&id].threads[Thread::Store as usize].1 <= self.now
    }

    /// What StoreActor does by itself, if a round is due at this tick.
    pub(super) fn look_after_store(&mut self, id: u64) -> Check {
        let is_due = (self.now / TICK).is_multiple_of(ROUND.as_micros() as u64 / TICK);
        if is_due && self.has_idle_store(id) {
            self.compare(id)?;
            self.fetch(id)?;
        }
        Ok(())
    }

    fn compare(&mut self, id: u64) -> Check {
        for (other, wanted) in self.process_mut(id).expect("it is free").store.replica.questions() {
            if !self.net.connects(id, other.0) || !self.has_idle_store(other.0) {
                continue;
            }
            let heard = self.process_mut(other.0).expect("it is free").store.replica.answer(wanted);
            for finding in
                self.process_mut(id).expect("it is free").store.replica.hear(other, &heard)
            {
                self.found(id, &finding)?;
            }
        }
        Ok(())
    }

    fn found(&mut self, id: u64, finding: &Finding) -> Check {
        self.say(|| format!("{id} finds: {finding:?}"));
        match (finding, self.planted) {
            (Finding::Differs(index, _), Some((_, planted, _))) if *index >= planted => Ok(()),
            (Finding::Outvoted(index, _), Some((wrong, planted, at)))
                if (id, *index) == (wrong, planted) =>
            {
                self.with(id, Process::give_up)?;
                match self.now - at {
                    0..=TOLD_WITHIN => Ok(()),
                    late => Err(format!("agreement: {id} is told after {late} µs")),
                }
            }
            // What other mistakes come to is for the other invariants to say.
            _ if self.bug.is_some() && !self.is_calm() => Ok(()),
            _ => Err(format!("false alarm: {id} finds {finding:?}")),
        }
    }

    fn fetch(&mut self, id: u64) -> Check {
        let wanted = self.with(id, Process::wants_store)?;
        let Some(process) = self.process(id).filter(|it| !it.has_store()) else { return Ok(()) };
        let peers = Vec::from_iter(process.ports.peers.iter().copied());
        let Some(other) = self.any_of(&peers) else { return Ok(()) };
        let wanted = wanted.filter(|_| self.net.connects(id, other));
        let came = wanted.and_then(|index_min| self.process_mut(other)?.offer(index_min));
        self.with(id, |process| {
            process.exchange(came);
            Ok(())
        })
    }

    /// A member has another store, which a crash does not take back.
    pub(super) fn replaced(&mut self, id: u64) {
        let node = self.nodes.get_mut(&id).expect("an id of ours");
        if let (true, Some(process)) = (std::mem::take(&mut node.damaged), &node.process) {
            node.engine = process.engine.clone();
        }
    }
}
