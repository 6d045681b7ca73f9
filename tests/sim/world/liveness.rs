//! The liveness phase: a quorum is healed, every other fault stays, and the cluster must work.
//!
//! Healing everything would hide a cluster that only waits for its broken members. The phase ends
//! after its checks, so that the broken members can then be checked for catching up.

use super::{ELECTION_TIMEOUT, Event, WATCHERS, World};
use crate::clients::{Answer, LEASE_TTL_MAX};
use crate::invariants::Check;
use crate::net::DELAY_MAX_SLOW;
use std::collections::{BTreeMap, BTreeSet};

/// The promise: this long after the last temporary fault, the quorum works. In microseconds, as
/// are all times here.
const RECOVERY: u64 = 12 * ELECTION_TIMEOUT;
/// For how long every probe must then succeed.
const STEADY: u64 = 5 * ELECTION_TIMEOUT;
/// Time for the last probes and their events.
const DRAIN: u64 = super::calls::CALL_TIMEOUT + 1;
/// Between two probes of a member. Each is a write and a linearizable read.
const PROBE_INTERVAL: u64 = ELECTION_TIMEOUT / 2;
/// The least and the most that each write of a slow disk takes: never long enough to count as hung.
const SLOW_SAVE: (u64, u64) = (100_000, 1_000_000);
/// The most with tight limits. A slow leader then revokes two leases per commit, instead of 256,
/// and [`RECOVERY`] must still be enough for all of them.
const SLOW_SAVE_WITH_TIGHT_LIMITS: u64 = 250_000;

/// What stays wrong with a member outside the quorum, besides its links.
#[derive(Clone, Copy, Debug)]
pub(super) enum LastingFault {
    HungDisk,
    SlowDisk,
    FailingDisk,
    FullDisk,
    Paused,
    Down,
}

/// A member's draw. With `None`, only its links are bad.
const LASTING_FAULTS: [Option<LastingFault>; 12] = {
    use LastingFault::*;
    let (hung, full) = (Some(HungDisk), Some(FullDisk));
    let (slow, failing, paused) = (Some(SlowDisk), Some(FailingDisk), Some(Paused));
    [hung, hung, hung, hung, full, full, slow, failing, paused, Some(Down), None, None]
};

/// The state of the phase while it lasts.
pub(super) struct LivenessPhase {
    quorum: Vec<u64>,
    /// Probes that begin in this time must succeed.
    steady: std::ops::Range<u64>,
    /// The member of each such probe that is under way, by operation.
    probes: BTreeMap<u64, u64>,
    /// The members at which one has failed.
    failed: BTreeSet<u64>,
}

impl LivenessPhase {
    /// The member that a watcher must use.
    pub(super) fn member_of_watcher(&self, watcher: u64) -> u64 {
        self.quorum[watcher as usize % self.quorum.len()]
    }

    /// Whether both members are in the healed quorum.
    pub(super) fn has_healed_link(&self, from: u64, to: u64) -> bool {
        self.quorum.contains(&from) && self.quorum.contains(&to)
    }

    /// Records the end of an operation, which need not be a probe.
    pub(super) fn call_ended(&mut self, op: u64, answer: Option<&Answer>) {
        let has_succeeded = matches!(answer, Some(Answer::Applied(Ok(_)) | Answer::Read));
        self.failed.extend(self.probes.remove(&op).filter(|_| !has_succeeded));
    }
}

impl World {
    /// Plays the phase, unless too many members have lost data for any quorum to be healthy.
    pub(super) fn liveness_phase(&mut self) -> Check {
        self.ids().into_iter().try_for_each(|id| self.start(id))?;
        let Some(quorum) = self.choose_quorum() else {
            self.count("no healthy quorum");
            return Ok(());
        };
        let quiet_from = self.end_of_temporary_faults();
        let steady = quiet_from + RECOVERY..quiet_from + RECOVERY + STEADY;
        let end = steady.end + DRAIN;
        self.say(|| format!("{quorum:?} are healed, and must work during {steady:?}"));
        let broken = self.break_all_but(&quorum, quiet_from, end);
        let (probes, failed) = Default::default();
        self.liveness = Some(LivenessPhase { quorum, steady: steady.clone(), probes, failed });
        self.watchers.clear();
        self.after(1, Event::Probe);

        self.until(quiet_from)?;
        self.clients.pause();
        self.until(steady.start)?;
        let leadership = (self.leader(), self.checks.elections.leaders.len());
        self.until(steady.start + LEASE_TTL_MAX * 1_000_000)?;
        let leases_ended = self.checks.leases.end();
        self.until(steady.end)?;
        let revision = self.checks.reads.known;
        self.until(end)?;

        let LivenessPhase { quorum, failed, .. } = self.liveness.as_ref().expect("it was set");
        if !self.is_still_quorum(quorum, &broken) {
            self.count("quorum outgrown");
            return Ok(());
        }
        ensure!(failed.len() < quorum.len(), "no progress: {quorum:?} fail; {}", self.leaders());
        let is_stable = leadership == (self.leader(), self.checks.elections.leaders.len());
        ensure!(is_stable, "no progress: the leader keeps changing; {}", self.leaders());
        leases_ended.map_err(|violation| format!("no progress: {violation}"))?;
        for watcher in 0..WATCHERS {
            if !failed.contains(&quorum[watcher as usize % quorum.len()]) {
                let has_all = self.checks.watches.progress(watcher, revision);
                has_all.map_err(|_| format!("no progress: watcher {watcher} lacks events"))?;
            }
        }
        self.count("progress");
        Ok(())
    }

    /// When the pauses, slow writes and delayed messages of the random phase are over.
    fn end_of_temporary_faults(&self) -> u64 {
        let ends = self.nodes.values().flat_map(|node| {
            let write = node.process.as_ref().map_or(0, |it| it.ports.idle_from());
            node.threads.iter().map(|(_, blocked)| *blocked).chain([node.paused_until, write])
        });
        ends.fold(self.now + DELAY_MAX_SLOW, u64::max)
    }

    /// Heals the quorum, and gives the others faults that begin before `onset` and last until
    /// `end`. Returns those others.
    fn break_all_but(&mut self, quorum: &[u64], onset: u64, end: u64) -> BTreeSet<u64> {
        let ids = self.ids();
        let broken = BTreeSet::from_iter(ids.iter().copied().filter(|id| !quorum.contains(id)));
        self.net.cut_only_links_of(&broken, &ids, &mut self.chance);
        self.say(|| format!("{:?} stays", self.net));
        for id in ids {
            self.node(id).heal_disk();
            let fault = LASTING_FAULTS[self.chance.below(LASTING_FAULTS.len() as u64) as usize];
            if let Some(fault) = fault.filter(|_| broken.contains(&id)) {
                let delay = self.chance.below(onset - self.now);
                self.after(delay, Event::Break(id, fault, end));
            }
        }
        broken
    }

    pub(super) fn begin_lasting_fault(&mut self, id: u64, fault: LastingFault, end: u64) {
        self.say(|| format!("{id} has {fault:?} from now on"));
        let (now, variant) = (self.now, self.chance.one_in(3));
        let most = if self.plan.tight_limits { SLOW_SAVE_WITH_TIGHT_LIMITS } else { SLOW_SAVE.1 };
        let save_delay = self.chance.between(SLOW_SAVE.0, most);
        let node = self.node(id);
        match fault {
            LastingFault::HungDisk => node.hung_until = end,
            LastingFault::SlowDisk => node.save_delay = save_delay,
            LastingFault::FailingDisk => node.saves_fail_until = end,
            LastingFault::FullDisk => (node.out_of_space_until, node.is_exhausted) = (end, variant),
            LastingFault::Paused => {
                node.paused_until = end;
                if variant {
                    node.clock.stand_still(now, end - now);
                    self.after(end - now, Event::WakeUp(id));
                }
            }
            LastingFault::Down => {
                node.down_until = end;
                self.crash(id);
            }
        }
    }

    /// Sends a write and a read to each member of the quorum.
    pub(super) fn probe_quorum(&mut self) -> Check {
        let Some(phase) = self.liveness.as_ref().filter(|it| self.now < it.steady.end) else {
            return Ok(());
        };
        let (quorum, counts) = (phase.quorum.clone(), phase.steady.contains(&self.now));
        self.after(PROBE_INTERVAL, Event::Probe);
        for (id, is_write) in quorum.into_iter().flat_map(|id| [(id, true), (id, false)]) {
            let (op, call) = self.clients.probe(is_write, self.checks.reads.known, self.now);
            let phase = self.liveness.as_mut().expect("just seen");
            phase.probes.extend(counts.then_some((op, id)));
            // The gRPC layer rejects puts while the quorum seems to need a full member.
            let takes_puts = |it: &super::Process| it.state().disk.status().needed.is_empty();
            match self.serves(id) && self.process(id).is_some_and(takes_puts) {
                true => self.send_call(op, 0, id, call)?,
                false => self.finish(op, None),
            }
        }
        Ok(())
    }

    /// Each running member's term and leader, for a violation's text.
    fn leaders(&self) -> String {
        let statuses = self.nodes.keys().filter_map(|id| Some((id, self.process(*id)?.status())));
        let texts = statuses.map(|(id, it)| format!("{id} follows {} in {}", it.leader.0, it.term));
        Vec::from_iter(texts).join(", ")
    }
}
