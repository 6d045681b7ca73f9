//! Damage to stores and logs, and the responses to members that compare and repair their stores.

use super::members::DONORS;
use super::{TICK, World};
use crate::disk::State;
use crate::invariants::Check;
use crate::member::{PeerCall, Process, Thread};
use rusd::simulation::StoreEvent;
use rusd_mvcc::backend::{Backend as _, BackendError};
use rusd_pb::etcdserverpb::RangeRequest;
use rusd_state::consistency::copy;
use rusd_state::consistency::digests::{Finding, ROUND};
use rusd_state::consistency::history::Verdict;
use rusd_state::consistency::periodic::{KvHash, PeerHash};
use rusd_state::repair::{FetchError, RepairEffect, RepairEvent, SalvageFailure};
use std::sync::Arc;

/// Within which a member knows that it is wrong, in microseconds.
const TOLD_WITHIN: u64 = 1_000_000;
/// For how long after a planted difference no donor offers a store.
const NO_DONOR_FOR: u64 = 3_000_000;

type Responses = Vec<RepairEvent<State>>;

impl World {
    fn process_mut(&mut self, id: u64) -> Option<&mut Process> {
        self.nodes.get_mut(&id)?.process.as_mut()
    }

    /// A member's log is cut, or its store fails or has a bad page: one store at a time.
    pub(super) fn damage(&mut self, id: u64) {
        if self.process(id).is_some() && self.chance.one_in(2) {
            self.crash(id);
            self.say(|| format!("the log of {id} is cut"));
            let node = self.nodes.get_mut(&id).expect("an id of ours");
            node.disk.cut(&mut self.chance);
            // An engine that is ahead of the log would give the cut away.
            (node.engine, node.kept.applied) = (Arc::default(), 0);
        } else if self.nodes.values().all(|it| it.gone || !it.kept.damaged) && self.has_copy(id) {
            self.say(|| format!("the store of {id} is damaged"));
            let node = self.nodes.get_mut(&id).expect("an id of ours");
            node.kept.damaged = node.joined;
            if let Some(engine) = node.process.as_ref().map(|process| &process.ports.engine) {
                let error = if self.chance.one_in(3) { &engine.bad_page } else { &engine.failure };
                error.get_or_init(|| BackendError("a checksum differs".to_owned()));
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

    /// If a round is due at this tick, delivers the responses to the last one, and runs it.
    pub(super) fn check_store(&mut self, id: u64) -> Check {
        let is_due = (self.now / TICK).is_multiple_of(ROUND.as_micros() as u64 / TICK);
        if !is_due || !self.has_idle_store(id) {
            return Ok(());
        }
        let calls = std::mem::take(&mut self.process_mut(id).expect("it is awake").ports.calls);
        let mut events = Vec::new();
        for call in calls {
            match call {
                PeerCall::Digests(peer, entries) => {
                    let response =
                        self.responder(id, peer.0).and_then(|it| it.store.digests(entries));
                    events.push(StoreEvent::Digests(peer, response));
                }
                PeerCall::Repair(call) => {
                    events.extend(self.respond(id, *call)?.into_iter().map(StoreEvent::Repair));
                }
            }
        }
        let findings = self.with(id, |process| {
            let findings = events.into_iter().map(|event| process.handle_store(event));
            let findings = findings.collect::<Result<Vec<_>, _>>()?.concat();
            process.check_store().map(|()| findings)
        })?;
        findings.iter().try_for_each(|finding| self.found(id, finding))
    }

    /// A peer that would respond to a call now.
    fn responder(&mut self, id: u64, peer: u64) -> Option<&mut Process> {
        let responds = self.net.connects(id, peer) && self.has_idle_store(peer);
        self.process_mut(peer).filter(|_| responds)
    }

    fn respond(&mut self, id: u64, call: RepairEffect<State>) -> Result<Responses, String> {
        let is_withheld = self.planted.is_some_and(|(_, _, at)| self.now < at + NO_DONOR_FOR);
        Ok(match call {
            RepairEffect::CompareHistory(donor) => {
                let verdict = self.responder(id, donor.id).map(|_| Verdict::Same);
                vec![RepairEvent::HistoryCompared(verdict)]
            }
            RepairEffect::Fetch { donor, index_min } => {
                let donor = self.responder(id, donor.id).filter(|_| !is_withheld);
                match donor.and_then(|it| it.store.may_donate(index_min).then(|| it.copy())) {
                    Some(copy) => vec![RepairEvent::Offered, RepairEvent::Fetched(Ok(copy))],
                    None => vec![RepairEvent::Fetched(Err(FetchError::NoOffer(String::new())))],
                }
            }
            RepairEffect::Salvage { .. } => {
                let process = self.process_mut(id).expect("it is awake");
                let has_bad_page = process.has_store() && process.machine().bad_page().is_some();
                if process.may_be_read() && !has_bad_page {
                    let failure = SalvageFailure::Impossible(String::new());
                    return Ok(vec![RepairEvent::Salvaged(Err(failure))]);
                }
                let copy = process.copy();
                self.count("salvaged");
                vec![RepairEvent::Offered, RepairEvent::Salvaged(Ok(copy))]
            }
            RepairEffect::Verify { voters, copied_at } => {
                let is_equal = voters.iter().find_map(|voter| self.has_equal_hash(id, voter.id));
                let differs = is_equal == Some(false) && self.bug.is_none() && self.has_keys(id);
                ensure!(!differs, "false alarm: the copy of {id} differs");
                vec![RepairEvent::Verified { copied_at, is_equal }]
            }
            _ => unreachable!("the member runs the others itself"),
        })
    }

    /// As in etcd, HashKV of a store without keys covers the rows that a compaction has yet to
    /// remove, so equal stores may differ in it for a moment.
    fn has_keys(&self, id: u64) -> bool {
        let all = RangeRequest { key: "\0".into(), range_end: "\0".into(), ..Default::default() };
        self.process(id)
            .is_some_and(|it| it.machine().reader().range(&all).is_ok_and(|it| it.count > 0))
    }

    fn has_equal_hash(&mut self, id: u64, voter: u64) -> Option<bool> {
        let hash_kv = |process: &Process, revision| {
            process.machine().reader().hash_kv(revision).ok().filter(|_| process.has_store())
        };
        let (hash, revision, compact_revision) = hash_kv(self.process(id)?, 0)?;
        let own = KvHash { hash, revision, compact_revision };
        let (hash, revision, compact_revision) =
            hash_kv(self.responder(id, voter)?, copy::revision_to_request(own))?;
        copy::is_equal(own, PeerHash { hash, revision, compact_revision })
    }

    fn found(&mut self, id: u64, finding: &Finding) -> Check {
        self.say(|| format!("{id} finds: {finding:?}"));
        match (finding, self.planted) {
            (Finding::Differs(index, _), Some((_, planted, _))) if *index >= planted => Ok(()),
            (Finding::Outvoted(index, _), Some((wrong, planted, at)))
                if (id, *index) == (wrong, planted) =>
            {
                if self.seed.is_multiple_of(2) {
                    // The worst moment for a crash: the wrong row is on disk.
                    self.nodes[&id].engine.flush().map_err(|error| error.0)?;
                    self.crash(id);
                }
                ensure!(self.now - at <= TOLD_WITHIN, "agreement: {id} is told too late");
                Ok(())
            }
            // What other mistakes come to is for the other invariants to say.
            _ if self.bug.is_some_and(|bug| !bug.plants_difference()) => Ok(()),
            _ => Err(format!("false alarm: {id} finds {finding:?}")),
        }
    }
}
