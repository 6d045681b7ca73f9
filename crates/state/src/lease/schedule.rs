//! When leases end, while this member leads. Derived from the table and from renewals; the time is
//! a parameter.

use super::renewals::Renewals;
use rusd_base::ids::LeaseId;
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// A revoke or a checkpoint that did not come through is asked for again after this long (etcd
/// v3.5.17 `lease/lessor.go` defaultExpiredleaseRetryInterval).
pub const RETRY: Duration = Duration::from_secs(3);

/// A lease as the table has it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Granted {
    pub id: LeaseId,
    /// Granted TTL in seconds.
    pub ttl: i64,
    /// Checkpointed remaining TTL in seconds; 0 if there is none.
    pub remaining: i64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    /// This member does not lead.
    Forever,
    /// It ends at this time, or later if it was renewed past the schedule.
    Until(Instant),
    /// Its time is over; since when its revoke is on the way, and what it weighs.
    Revoking(Instant, usize),
}

#[derive(Debug)]
struct Entry {
    ttl: i64,
    remaining: i64,
    phase: Phase,
    /// The time under which the queue holds it; at or before the end of the lease.
    queued: Option<Instant>,
    /// When its remaining time is to be checkpointed.
    checkpoint: Option<Instant>,
    /// A checkpoint was proposed since the last removal, and may be in the log.
    has_proposed_checkpoint: bool,
    /// Since when the removal of its checkpoint is on the way.
    clearing: Option<Instant>,
    /// It was granted before this member's leadership, so an earlier leader may renew it.
    is_inherited: bool,
}

impl Entry {
    fn new(ttl: i64, remaining: i64) -> Entry {
        let phase = Phase::Forever;
        Entry {
            ttl,
            remaining,
            phase,
            queued: None,
            checkpoint: None,
            has_proposed_checkpoint: false,
            clearing: None,
            is_inherited: false,
        }
    }

    fn life(&self) -> Duration {
        let left = if self.remaining > 0 { self.remaining } else { self.ttl };
        Duration::from_secs(left.max(0).unsigned_abs())
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Renewal {
    /// The lease has its whole TTL again, in seconds.
    Renewed(i64),
    /// This member does not lead.
    NotLeading,
    /// There is no such lease.
    Absent,
    /// Its revoke is on the way: it ends, unless leadership ends before.
    Revoking,
    /// Its checkpoint is to be removed first, so that no later leader goes by it; whether the
    /// caller is to ask for that.
    Clearing { ask: bool },
}

/// What the appearance of a checkpoint calls for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Checkpointed {
    /// Nothing.
    Noted,
    /// A renewal waited for its removal: the lease has its whole TTL again, in seconds.
    Renewed(i64),
    /// The lease was renewed while its checkpoint was on the way: ask for its removal.
    Outdated,
}

type Queue = BTreeSet<(Instant, LeaseId)>;

#[derive(Debug, Default)]
pub struct Schedule {
    leases: HashMap<LeaseId, Entry>,
    /// One pair for each lease with an end, with a time that is never too late. A renewal changes
    /// the entry only: the pair is put right when its time comes.
    ends: Queue,
    /// By the time when they are due.
    checkpoints: Queue,
    /// Leases whose revoke is on the way, by the time it was asked for.
    revoking: Queue,
    revoking_weight: usize,
    /// The term in which this member leads.
    leads: Option<u64>,
    /// The newest term in which it has ceased to lead.
    over: u64,
    /// Until then an earlier leader may renew inherited leases.
    predecessor_until: Option<Instant>,
    /// How long after a grant or a checkpoint the next checkpoint is due; none are made without.
    checkpoint_interval: Option<Duration>,
    renewals: Arc<Renewals>,
    /// The leading schedule that [`Schedule::restart`] has replaced, until the next promotion or
    /// demotion. It knows what this member has proposed.
    replaced: Option<Box<Schedule>>,
}

impl Schedule {
    /// The leases there are, while this member does not lead. What is left in `renewals` belongs to
    /// another schedule and is forgotten.
    pub fn new(
        leases: impl IntoIterator<Item = Granted>,
        checkpoint_interval: Option<Duration>,
        renewals: Arc<Renewals>,
    ) -> Schedule {
        renewals.clear();
        let mut schedule = Schedule { checkpoint_interval, renewals, ..Schedule::default() };
        for Granted { id, ttl, remaining } in leases {
            schedule.leases.insert(id, Entry::new(ttl, remaining));
        }
        schedule
    }

    /// Starts again from other leases, as [`Schedule::new`] would. A leader that has repaired its
    /// store is promoted again in the same term, and then inherits its own proposals.
    pub fn restart(&mut self, leases: impl IntoIterator<Item = Granted>) {
        let fresh = Schedule::new(leases, self.checkpoint_interval, self.renewals.clone());
        let earlier = std::mem::replace(self, fresh);
        self.over = earlier.over;
        self.replaced =
            if earlier.is_leading() { Some(Box::new(earlier)) } else { earlier.replaced };
    }

    /// Takes over the revokes and checkpoints that an `earlier` schedule has proposed in the same
    /// term. They may still commit, so a renewal must not pass them.
    ///
    /// Such a revoke may also have been applied, and its ID granted again. So it is repeated only
    /// after the lease's new deadline, and does not count against the limit on revokes in flight.
    pub fn inherit_proposals(&mut self, earlier: &Schedule) {
        let earlier = earlier.replaced.as_deref().unwrap_or(earlier);
        for (&id, entry) in self.leases.iter_mut().filter(|_| self.leads == earlier.leads) {
            let Some(before) = earlier.leases.get(&id) else { continue };
            entry.has_proposed_checkpoint = before.has_proposed_checkpoint;
            let (Phase::Revoking(..), Phase::Until(end)) = (before.phase, entry.phase) else {
                continue;
            };
            if let Some(queued) = entry.queued.take() {
                self.ends.remove(&(queued, id));
            }
            entry.phase = Phase::Revoking(end, 0);
            self.revoking.insert((end, id));
        }
    }

    /// Whether this member leads.
    pub fn is_leading(&self) -> bool {
        self.leads.is_some()
    }

    /// This member leads from now on. Every lease has its remaining time and `extension` more,
    /// since renewals may have been missed. False, and nothing, if that leadership is over, and if
    /// it leads in that term already: an empty entry stands also where raft has dropped a change of
    /// members, and a revoke on its way must go on being one.
    pub fn promote(&mut self, term: u64, now: Instant, extension: Duration) -> bool {
        if self.leads == Some(term) || term <= self.over {
            return false;
        }
        let replaced = self.replaced.take();
        self.demote(self.over);
        self.leads = Some(term);
        let mut ends = Vec::with_capacity(self.leases.len());
        for (&id, entry) in &mut self.leases {
            let end = now + entry.life() + extension;
            entry.phase = Phase::Until(end);
            entry.queued = Some(end);
            entry.is_inherited = true;
            ends.push((end, id));
            plan_checkpoint(&mut self.checkpoints, self.checkpoint_interval, id, entry, now);
        }
        self.ends = ends.into_iter().collect();
        if let Some(replaced) = replaced {
            self.inherit_proposals(&replaced);
        }
        true
    }

    /// An earlier leader that has not learned of this one may grant renewals up to `until`. No
    /// lease from before the promotion expires until its TTL has passed since then, even if it was
    /// renewed here meanwhile.
    pub fn allow_predecessor_until(&mut self, until: Instant) {
        self.predecessor_until = Some(until);
    }

    /// This member no longer leads in `term`, even if it is told later that it came to: leases have
    /// no end, and revokes on the way are another's.
    pub fn demote(&mut self, term: u64) {
        self.over = self.over.max(term);
        self.leads = None;
        self.replaced = None;
        self.predecessor_until = None;
        self.renewals.clear();
        self.ends.clear();
        self.checkpoints.clear();
        self.revoking.clear();
        self.revoking_weight = 0;
        for entry in self.leases.values_mut() {
            *entry = Entry::new(entry.ttl, entry.remaining);
        }
    }

    /// A lease was granted. It may be known already, to one that was made from a newer table.
    pub fn granted(&mut self, id: LeaseId, ttl: i64, now: Instant) {
        self.revoked(id);
        self.leases.insert(id, Entry::new(ttl, 0));
        self.start(id, now);
    }

    fn start(&mut self, id: LeaseId, now: Instant) {
        let Some(entry) = self.leases.get_mut(&id).filter(|_| self.leads.is_some()) else {
            return;
        };
        let end = now + entry.life();
        entry.phase = Phase::Until(end);
        if entry.queued.is_none_or(|queued| queued > end) {
            if let Some(queued) = entry.queued.replace(end) {
                self.ends.remove(&(queued, id));
            }
            self.ends.insert((end, id));
        }
        plan_checkpoint(&mut self.checkpoints, self.checkpoint_interval, id, entry, now);
    }

    /// A lease is gone: whether its time was over.
    pub fn revoked(&mut self, id: LeaseId) -> bool {
        self.renewals.close(id);
        let Some(entry) = self.leases.remove(&id) else {
            return false;
        };
        if let Some(queued) = entry.queued {
            self.ends.remove(&(queued, id));
        }
        if let Some(at) = entry.checkpoint {
            self.checkpoints.remove(&(at, id));
        }
        let Phase::Revoking(since, weight) = entry.phase else {
            return false;
        };
        self.revoking.remove(&(since, id));
        self.revoking_weight -= weight;
        true
    }

    /// A lease's remaining time was checkpointed, or its checkpoint removed (0).
    pub fn checkpointed(&mut self, id: LeaseId, remaining: i64, now: Instant) -> Checkpointed {
        let Some(entry) = self.leases.get_mut(&id) else {
            return Checkpointed::Noted;
        };
        if let Some(end) = self.renewals.close(id) {
            entry.phase = Phase::Until(end);
        }
        entry.remaining = remaining;
        let Phase::Until(end) = entry.phase else {
            return Checkpointed::Noted;
        };
        plan_checkpoint(&mut self.checkpoints, self.checkpoint_interval, id, entry, now);
        if remaining > 0 {
            if end.saturating_duration_since(now) <= entry.life() || entry.clearing.is_some() {
                return Checkpointed::Noted;
            }
            entry.clearing = Some(now);
            return Checkpointed::Outdated;
        }
        if entry.clearing.take().is_none() {
            return Checkpointed::Noted;
        }
        entry.has_proposed_checkpoint = false;
        let ttl = entry.ttl;
        self.start(id, now);
        Checkpointed::Renewed(ttl)
    }

    /// Starts a lease's time anew.
    pub fn renew(&mut self, id: LeaseId, now: Instant) -> Renewal {
        if !self.is_leading() {
            return Renewal::NotLeading;
        }
        let Some(entry) = self.leases.get_mut(&id) else {
            return Renewal::Absent;
        };
        if matches!(entry.phase, Phase::Revoking(..)) {
            return Renewal::Revoking;
        }
        if entry.remaining > 0 || entry.has_proposed_checkpoint {
            // The removal takes as long as the disk does, and the lease must outlast it.
            if let Phase::Until(end) = &mut entry.phase {
                *end = (*end).max(now + Duration::from_secs(entry.ttl.unsigned_abs()));
            }
            let ask = entry.clearing.is_none();
            entry.clearing.get_or_insert(now);
            return Renewal::Clearing { ask };
        }
        let ttl = entry.ttl;
        self.start(id, now);
        self.open(id);
        Renewal::Renewed(ttl)
    }

    /// Later renewals of a lease need not come by here, unless its checkpoints go by them.
    fn open(&self, id: LeaseId) {
        if let Some(&Entry { ttl, phase: Phase::Until(end), checkpoint: None, .. }) =
            self.leases.get(&id)
        {
            self.renewals.open(id, ttl, end);
        }
    }

    /// Whether the removal of a lease's checkpoint has to be asked for again: it takes too long.
    pub fn clears_again(&mut self, id: LeaseId, now: Instant) -> bool {
        let Some(entry) = self.leases.get_mut(&id) else {
            return false;
        };
        let late = entry.clearing.is_some_and(|since| now.duration_since(since) >= RETRY);
        if late {
            entry.clearing = Some(now);
        }
        late
    }

    /// Granted TTL and remaining time of a lease; `None` if there is no such lease.
    pub fn remaining(&self, id: LeaseId, now: Instant) -> Option<(i64, Duration)> {
        let entry = self.leases.get(&id)?;
        let left = match entry.phase {
            Phase::Forever => Duration::MAX,
            Phase::Until(end) => {
                self.renewals.end(id).unwrap_or(end).saturating_duration_since(now)
            }
            Phase::Revoking(..) => Duration::ZERO,
        };
        Some((entry.ttl, left))
    }

    /// Pairs in the queues.
    #[cfg(test)]
    pub(super) fn queued(&self) -> usize {
        self.ends.len() + self.checkpoints.len() + self.revoking.len()
    }

    /// Whether there may be leases whose time is over and whose revoke is not on the way.
    pub fn has_expired(&self, now: Instant) -> bool {
        self.ends.first().is_some_and(|&(at, _)| at <= now)
    }

    /// What the revokes on the way weigh.
    pub fn revoking_weight(&self) -> usize {
        self.revoking_weight
    }

    /// The leases to revoke now. First come those whose revoke seems lost; they still count as in
    /// flight, and so need no room. Then come expired ones, oldest first: as many as weigh `room`
    /// together, or one that weighs more if nothing else is in flight.
    pub fn take_expired(
        &mut self,
        now: Instant,
        room: usize,
        weigh: impl Fn(LeaseId) -> usize,
    ) -> Vec<LeaseId> {
        let mut taken = self.take_lost(now);
        let mut left = room;
        while let Some(&(at, id)) = self.ends.first() {
            if at > now || left == 0 {
                break;
            }
            let Some(entry) = self.leases.get_mut(&id) else { break };
            let Phase::Until(known) = entry.phase else { break };
            let mut end = self.renewals.end_closing_if_over(id, now).unwrap_or(known);
            if let Some(until) = self.predecessor_until.filter(|_| entry.is_inherited && end <= now)
            {
                end = end.max(until + entry.life());
            }
            if end > at {
                // It was renewed since.
                entry.phase = Phase::Until(end);
                self.ends.pop_first();
                entry.queued = Some(end);
                self.ends.insert((end, id));
                continue;
            }
            let weight = weigh(id).max(1);
            if weight > left && self.revoking_weight > 0 {
                break;
            }
            self.ends.pop_first();
            entry.queued = None;
            entry.phase = Phase::Revoking(now, weight);
            self.revoking.insert((now, id));
            self.revoking_weight += weight;
            left = left.saturating_sub(weight);
            taken.push(id);
        }
        taken
    }

    /// Leases whose revoke was asked for too long ago.
    fn take_lost(&mut self, now: Instant) -> Vec<LeaseId> {
        let mut taken = Vec::new();
        while let Some(&(since, id)) = self.revoking.first() {
            if now.saturating_duration_since(since) < RETRY {
                break;
            }
            self.revoking.pop_first();
            self.revoking.insert((now, id));
            if let Some(Entry { phase: Phase::Revoking(since, _), .. }) = self.leases.get_mut(&id) {
                *since = now;
            }
            taken.push(id);
        }
        taken
    }

    /// Leases whose remaining time is to be checkpointed, and that time in seconds; at most
    /// `count`. If a checkpoint is lost, the next one tells.
    pub fn take_checkpoints(&mut self, now: Instant, count: usize) -> Vec<(LeaseId, i64)> {
        let mut taken = Vec::new();
        while let Some(&(at, id)) = self.checkpoints.first() {
            if at > now || taken.len() >= count {
                break;
            }
            self.checkpoints.pop_first();
            let Some(entry) = self.leases.get_mut(&id) else { continue };
            entry.checkpoint = None;
            plan_checkpoint(&mut self.checkpoints, self.checkpoint_interval, id, entry, now);
            let Phase::Until(end) = entry.phase else { continue };
            let left = end.saturating_duration_since(now);
            let seconds = left.as_secs() + u64::from(left.subsec_nanos() > 0);
            let seconds = i64::try_from(seconds).unwrap_or(i64::MAX);
            // After a removal it would outlast the renewal that waits for that.
            if seconds > 0 && seconds < entry.ttl && entry.clearing.is_none() {
                entry.has_proposed_checkpoint = true;
                taken.push((id, seconds));
            }
        }
        taken
    }

    /// All lease ids, the first to expire first; those without an end last, by id.
    pub fn by_end(&self) -> Vec<LeaseId> {
        let mut leases: Vec<(u8, Option<Instant>, LeaseId)> = self
            .leases
            .iter()
            .map(|(&id, entry)| match entry.phase {
                Phase::Revoking(since, _) => (0, Some(since), id),
                Phase::Until(end) => (1, Some(self.renewals.end(id).unwrap_or(end)), id),
                Phase::Forever => (2, None, id),
            })
            .collect();
        leases.sort_unstable();
        leases.into_iter().map(|(_, _, id)| id).collect()
    }
}

/// Only what has longer to live than the interval is worth a checkpoint.
fn plan_checkpoint(
    checkpoints: &mut Queue,
    interval: Option<Duration>,
    id: LeaseId,
    entry: &mut Entry,
    now: Instant,
) {
    let Some(interval) = interval else { return };
    if entry.phase != Phase::Forever && entry.checkpoint.is_none() && entry.life() > interval {
        entry.checkpoint = Some(now + interval);
        checkpoints.insert((now + interval, id));
    }
}
