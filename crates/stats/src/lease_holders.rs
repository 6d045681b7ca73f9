//! The clients that leases were granted to. The store does not record them.
//!
//! Nothing reports the end of a lease here. Ended leases are skipped by a report, and removed when
//! their space is needed.

use crate::client::Client;
use crate::heavy_table::HeavyTable;
use rusd_pb::rusdpb::LeaseHolder;
use std::cmp::Reverse;
use std::collections::{HashMap, HashSet, VecDeque};

/// Leases whose holder is known, of 16 bytes each.
const LEASES_MAX: usize = 128 * 1024;
/// Distinct holders.
const HOLDERS_MAX: u16 = 2048;
/// Old grants that each new one checks. With more than one, ended leases cannot pile up.
const CHECKS_PER_GRANT: usize = 2;
/// Grants below which none is checked, since a check is a lookup in the lease table.
const UNCHECKED_GRANTS: usize = 4096;
/// The weight of a grant: it lasts through several half-lives of [`HeavyTable`].
const GRANT_WEIGHT: u64 = 1 << 20;

/// A live lease, as the store has it.
pub struct LeaseState {
    /// The granted TTL in seconds.
    pub ttl: i64,
    pub keys: u64,
}

#[derive(Clone, Copy)]
struct Grant {
    lease: i64,
    /// The hash of the holder in [`LeaseHolders::holders`].
    holder: u64,
}

#[derive(Clone)]
pub struct LeaseHolders {
    /// Checked from the front. New grants, and those found live, go to the back.
    grants: VecDeque<Grant>,
    holders: HeavyTable<HolderRow>,
}

#[derive(Clone)]
struct HolderRow {
    client: Client,
    newest_lease: i64,
}

impl Default for LeaseHolders {
    fn default() -> LeaseHolders {
        LeaseHolders { grants: VecDeque::new(), holders: HeavyTable::new(HOLDERS_MAX) }
    }
}

impl LeaseHolders {
    /// Records a grant. With [`LEASES_MAX`] live leases, it takes the place of another one.
    pub fn granted(
        &mut self,
        lease: i64,
        client: &Client,
        now: u64,
        is_live: impl Fn(i64) -> bool,
    ) {
        if self.grants.len() >= UNCHECKED_GRANTS {
            for _ in 0..CHECKS_PER_GRANT {
                let oldest = self.grants.pop_front();
                self.grants.extend(oldest.filter(|grant| is_live(grant.lease)));
            }
        }
        if self.grants.len() == LEASES_MAX {
            self.grants.pop_front();
        }
        let holder = self.holders.hash(client.row_key());
        let create = || HolderRow { client: client.clone().bounded(), newest_lease: 0 };
        self.holders.add(holder, GRANT_WEIGHT, now, create).newest_lease = lease;
        self.grants.push_back(Grant { lease, holder });
    }

    /// Up to `limit` holders of live leases, those with the most first.
    pub fn report(
        &self,
        limit: usize,
        state_of: impl Fn(i64) -> Option<LeaseState>,
    ) -> Vec<LeaseHolder> {
        let (mut rows, mut counted) = (HashMap::<u64, LeaseHolder>::new(), HashSet::new());
        // From the back, since an ID can be granted again after its lease has ended.
        for grant in self.grants.iter().rev() {
            let Some(holder) = self.holders.get(grant.holder) else { continue };
            let Some(state) = state_of(grant.lease).filter(|_| counted.insert(grant.lease)) else {
                continue;
            };
            let row = rows.entry(grant.holder).or_insert_with(|| LeaseHolder {
                client: Some(holder.client.to_row_message()),
                newest_lease: grant.lease,
                ..LeaseHolder::default()
            });
            if grant.lease == holder.newest_lease {
                row.newest_lease = grant.lease;
            }
            row.leases += 1;
            row.keys += state.keys;
            row.empty_leases += u64::from(state.keys == 0);
            row.max_ttl = row.max_ttl.max(state.ttl);
        }
        let mut rows: Vec<LeaseHolder> = rows.into_values().collect();
        rows.sort_by_key(|row| Reverse((row.leases, row.newest_lease)));
        rows.truncate(limit);
        rows
    }
}
