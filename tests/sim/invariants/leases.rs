//! A lease lives at least as long as its owner was told, and expires once nobody renews it.

use super::Check;
use std::collections::BTreeMap;

struct Lease {
    ttl: u64,
    /// When it was granted or, so that a quorum knew, renewed, in microseconds.
    since: u64,
}

#[derive(Default)]
pub struct Leases {
    leases: BTreeMap<i64, Lease>,
    pub expired: usize,
    /// By how much clocks may have jumped ahead while a lease lived.
    jumped: u64,
}

impl Leases {
    /// The first time that a grant is applied; the TTL in seconds.
    pub fn granted(&mut self, id: i64, ttl: i64, now: u64) {
        let ttl = u64::try_from(ttl).unwrap_or(0) * 1_000_000;
        self.leases.insert(id, Lease { ttl, since: now });
    }

    /// A renewal that began at `since` was acknowledged.
    pub fn renewed(&mut self, id: i64, since: u64) {
        if let Some(lease) = self.leases.get_mut(&id) {
            lease.since = lease.since.max(since);
        }
    }

    /// The first time that a revoke is applied: a client asked for it, or the time was over.
    pub fn revoked(&mut self, id: i64, now: u64, expired: bool) -> Check {
        let Some(lease) = self.leases.remove(&id) else { return Ok(()) };
        self.expired += usize::from(expired);
        if expired && now + self.jumped < lease.since + lease.ttl {
            let early = lease.since + lease.ttl - now;
            return Err(format!("lease {id} is revoked {early} µs before its time"));
        }
        Ok(())
    }

    /// The clock of some member jumps ahead: leases may end earlier by as much.
    pub fn jumps(&mut self, ahead: u64) {
        self.jumped += ahead;
    }

    /// Long after the last renewal.
    pub fn end(&self) -> Check {
        self.leases.keys().next().map_or(Ok(()), |id| Err(format!("leases: {id} never expires")))
    }
}
