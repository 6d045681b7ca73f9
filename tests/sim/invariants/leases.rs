//! A lease lives at least as long as its owner was told, and expires once nobody renews it.
//! However slow a leader is, it does not expire a lease whose renewal has reached it in time.

use super::Check;
use std::collections::{BTreeMap, BTreeSet};

struct Lease {
    ttl: u64,
    /// When it was granted or, so that a quorum knew, renewed, in microseconds.
    since: u64,
    /// By term: when the last timely renewal reached that leader, whatever its response.
    arrivals: BTreeMap<u64, u64>,
}

#[derive(Default)]
pub struct Leases {
    leases: BTreeMap<i64, Lease>,
    /// When the first lease of each revoked ID was due to end, in microseconds. A duplicated
    /// message can grant the ID again. As in etcd, an expiry names only the ID, so that of the
    /// first lease may then revoke the second.
    first_ends: BTreeMap<i64, u64>,
    /// The IDs whose last lease has expired.
    expired_ids: BTreeSet<i64>,
    pub expired: usize,
    /// By how much clocks may have jumped ahead while a lease lived.
    pub jumped: u64,
}

impl Leases {
    /// The first time that a grant is applied; the TTL in seconds.
    pub fn granted(&mut self, id: i64, ttl: i64, now: u64) {
        let ttl = u64::try_from(ttl).unwrap_or(0) * 1_000_000;
        self.expired_ids.remove(&id);
        self.leases.insert(id, Lease { ttl, since: now, arrivals: BTreeMap::new() });
    }

    /// A renewal that began at `since` was acknowledged.
    pub fn renewed(&mut self, id: i64, since: u64) {
        if let Some(lease) = self.leases.get_mut(&id) {
            lease.since = lease.since.max(since);
        }
    }

    /// A renewal reaches the leader of `term`.
    pub fn renewal_arrived(&mut self, id: i64, term: u64, now: u64) {
        let Some(lease) = self.leases.get_mut(&id) else { return };
        let since = lease.arrivals.get(&term).map_or(lease.since, |at| lease.since.max(*at));
        if now + self.jumped < since + lease.ttl && !self.first_ends.contains_key(&id) {
            lease.arrivals.insert(term, now);
        }
    }

    /// LeaseKeeper of the leader of `term` crashes. As with a crash of the member, only renewals
    /// that were acknowledged must last: the others may still wait to clear a lease's checkpoint.
    pub fn keeper_crashed(&mut self, term: u64) {
        for lease in self.leases.values_mut() {
            lease.arrivals.remove(&term);
        }
    }

    /// The first time that an expiry by the leader of `term` is applied.
    pub fn expired_by(&self, id: i64, term: u64, now: u64) -> Check {
        let Some(lease) = self.leases.get(&id) else { return Ok(()) };
        let Some(at) = lease.arrivals.get(&term) else { return Ok(()) };
        let is_over = now + self.jumped >= at + lease.ttl;
        ensure!(is_over, "lease {id} is revoked before its time, despite a renewal at {at}");
        Ok(())
    }

    /// The first time that a revoke is applied: a client asked for it, or the time was over.
    pub fn revoked(&mut self, id: i64, now: u64, expired: bool) -> Check {
        let Some(lease) = self.leases.remove(&id) else { return Ok(()) };
        self.expired += usize::from(expired);
        self.expired_ids.extend(expired.then_some(id));
        let end = *self.first_ends.entry(id).or_insert(lease.since + lease.ttl);
        let is_early = expired && now + self.jumped < end;
        ensure!(!is_early, "lease {id} is revoked {} µs before its time", end - now);
        Ok(())
    }

    /// Whether the lease has expired, by clocks that have not jumped.
    pub fn has_expired(&self, id: i64) -> bool {
        self.jumped == 0 && self.expired_ids.contains(&id)
    }

    /// Long after the last renewal.
    pub fn end(&self) -> Check {
        self.leases.keys().next().map_or(Ok(()), |id| Err(format!("leases: {id} never expires")))
    }
}

#[test]
fn an_id_that_is_granted_again_may_expire_at_the_end_of_its_first_lease() {
    let expire_second_at = |now| {
        let mut leases = Leases::default();
        leases.granted(1, 3, 0);
        leases.revoked(1, 1_000_000, false).unwrap();
        leases.granted(1, 3, 2_000_000);
        leases.revoked(1, now, true)
    };
    assert!(expire_second_at(2_999_999).is_err());
    assert!(expire_second_at(3_000_000).is_ok());
}

#[test]
fn only_acknowledged_renewals_must_outlast_a_crash_of_the_keeper() {
    let mut leases = Leases::default();
    leases.granted(1, 3, 0);
    leases.renewed(1, 1_000_000);
    leases.renewal_arrived(1, 5, 2_000_000);
    leases.keeper_crashed(4);
    assert!(leases.expired_by(1, 5, 4_000_000).is_err());
    leases.keeper_crashed(5);
    assert!(leases.expired_by(1, 5, 4_000_000).is_ok());
    assert!(leases.revoked(1, 3_999_999, true).is_err());
}
