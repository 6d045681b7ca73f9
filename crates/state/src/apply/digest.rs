//! What an entry has done to the state, as a number that is the same on all members that are right.
//! What members may lawfully have in different ways is left out, or it would be a false alarm.

use super::Effect;
use crate::lease::Change;
use rusd_mvcc::backend::{Bucket, Op};
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// To be raised whenever the same entries give other digests, by a change here or in how they are
/// applied: members with different numbers do not compare their stores.
pub const RULES: u32 = 1;

/// Of an entry that has left the store at `revision`.
pub(super) fn of(revision: i64, ops: &[Op], effects: &[Effect]) -> u32 {
    let mut hash = 0;
    let mut add = |bytes: &[u8]| hash = xxh3_64_with_seed(bytes, hash);
    add(&revision.to_be_bytes());
    for (bucket, key, value) in ops {
        match bucket {
            Bucket::Key | Bucket::Alarm | Bucket::Auth => {
                add(key);
                value.iter().for_each(|value| add(value));
            }
            // An etcd may have left a salt of its own, or permissions in another order.
            Bucket::AuthUsers | Bucket::AuthRoles => {
                add(key);
                value.iter().for_each(|value| add(&(value.len() as u64).to_be_bytes()));
            }
            // Rows of leases depend on flags, and the others are mended at each start.
            Bucket::Lease
            | Bucket::Meta
            | Bucket::Cluster
            | Bucket::Members
            | Bucket::MembersRemoved => {}
        }
    }
    for effect in effects {
        if let Effect::Lease(Change::Granted { id, .. } | Change::Revoked { id }) = effect {
            add(&id.0.to_be_bytes());
        }
    }
    hash as u32
}
