//! Shares for writes. The log takes them in order, so that one waits for all that are before it.
//! While several parties write, each may have only so much under way, and the rest of a flood waits
//! here, where others pass it.

use super::brake::Brake;
use super::edge::Edge;
use super::heavy;
use crate::base::clock::{Clock as _, SystemClock};
use crate::base::light::LIGHT_CALLS;
use crate::pb::etcdserverpb as rpc;
use foldhash::fast::RandomState;
use rpc::request_op::Request as Op;
use std::hash::BuildHasher as _;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};
use tokio::sync::{Semaphore, SemaphorePermit};
use tonic::Request;

/// A write takes one unit, and one more for so many bytes.
const UNIT_BYTES: u64 = 1024;
/// Units that a caller may have under way for one prefix, and for all. Writes that share a sync are
/// hardly cheaper for being more.
const PREFIX_UNITS: u32 = 1024;
const CALLER_UNITS: u32 = 4 * PREFIX_UNITS;
/// However large writes are, the next one may follow while one is synced.
const WRITE_UNITS_MAX: u32 = PREFIX_UNITS / 2;
/// Parties are spread over so many lanes by a hash; two that meet in one share it.
const LANES: usize = 1024;
/// Shares hold for so many seconds after another party has written.
const SHARED_SECONDS: u64 = 10;
/// Who has waited so long goes without a turn: no write is refused here, and without a leader each
/// still gets etcd's error.
const WAIT_MAX: Duration = Duration::from_secs(2);

/// Room for one write, until this is dropped.
pub(super) type Turn<'a> = Option<[SemaphorePermit<'a>; 2]>;

pub(super) struct WriteShares {
    prefixes: Vec<Semaphore>,
    callers: Vec<Semaphore>,
    brakes: Vec<Brake>,
    hasher: RandomState,
    begun: Instant,
    /// Hash of the party that wrote last; 0 before the first.
    last: AtomicU64,
    /// In seconds since `begun`.
    shared_until: AtomicU64,
}

impl WriteShares {
    pub(super) fn new() -> WriteShares {
        let lanes = |units: u32| (0..LANES).map(|_| Semaphore::new(units as usize)).collect();
        WriteShares {
            prefixes: lanes(PREFIX_UNITS),
            callers: lanes(CALLER_UNITS),
            brakes: (0..LANES).map(|_| Brake::default()).collect(),
            hasher: RandomState::default(),
            begun: SystemClock.now(),
            last: AtomicU64::new(0),
            shared_until: AtomicU64::new(0),
        }
    }

    /// `lag`: bytes that the database file lacks.
    async fn turn(
        &self,
        caller: &str,
        prefix: &[u8],
        bytes: u64,
        lag: u64,
        now: Instant,
    ) -> Turn<'_> {
        let (party, second) =
            (self.hasher.hash_one((caller, prefix)), (now - self.begun).as_secs());
        if self.last.load(Relaxed) != party && self.last.swap(party, Relaxed) != 0 {
            self.shared_until.store(second + SHARED_SECONDS, Relaxed);
        }
        let braked =
            self.brakes[party as usize % LANES].wait(bytes, lag, now - self.begun, WAIT_MAX);
        if !braked.is_zero() {
            tokio::time::sleep(braked).await;
        }
        if second >= self.shared_until.load(Relaxed) {
            return None;
        }
        let units = (1 + bytes / UNIT_BYTES).min(WRITE_UNITS_MAX.into()) as u32;
        let prefix = &self.prefixes[party as usize % LANES];
        let caller = &self.callers[self.hasher.hash_one(caller) as usize % LANES];
        // In this order, so that a flood of one prefix is not before the caller's others.
        let both = async {
            Some([prefix.acquire_many(units).await.ok()?, caller.acquire_many(units).await.ok()?])
        };
        tokio::time::timeout(WAIT_MAX - braked, both).await.ok()?
    }
}

impl Edge {
    /// Waits until a call may write so many bytes, beginning with this key.
    pub(super) async fn turn<T>(&self, call: &Request<T>, key: &[u8], bytes: u64) -> Turn<'_> {
        LIGHT_CALLS.note();
        let caller = self.caller_name(call);
        let caller = caller.as_deref().unwrap_or_default();
        let lag = self.node.core().map_or(0, |core| core.shared.checkpoint_lag());
        self.write_shares.turn(caller, heavy::prefix(key), bytes, lag, SystemClock.now()).await
    }
}

/// The first key that a transaction may write.
pub(super) fn written_key(txn: &rpc::TxnRequest) -> Option<&[u8]> {
    txn.success.iter().chain(&txn.failure).find_map(|op| match op.request.as_ref()? {
        Op::RequestPut(put) => Some(&put.key[..]),
        Op::RequestDeleteRange(delete) => Some(&delete.key[..]),
        Op::RequestTxn(inner) => written_key(inner),
        Op::RequestRange(_) => None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt as _;

    /// The large writes, out of twenty, that may go at once.
    fn flood(shares: &WriteShares, prefix: fn(u8) -> u8, now: Instant) -> Vec<Turn<'_>> {
        let write = |n| shares.turn("mad", &[prefix(n)], 1 << 20, 0, now).now_or_never();
        (0..20).filter_map(write).collect()
    }

    /// Of several parties, since one may meet the flood in its lane.
    fn passes(shares: &WriteShares, parties: [(&str, &str); 3]) -> bool {
        parties.iter().any(|(caller, prefix)| {
            shares.turn(caller, prefix.as_bytes(), 100, 0, shares.begun).now_or_never().is_some()
        })
    }

    #[tokio::test(start_paused = true)]
    async fn a_flood_waits_only_beside_others_and_they_pass_it() {
        let shares = WriteShares::new();
        let (now, prefixes) = (shares.begun, [("mad", "a"), ("mad", "b"), ("mad", "c")]);
        assert_eq!(flood(&shares, |_| 0, now).len(), 20);
        assert!(passes(&shares, prefixes));
        let under_way = flood(&shares, |_| 0, now);
        assert_eq!(under_way.len(), 2);
        assert!(passes(&shares, prefixes));
        assert!(shares.turn("mad", &[0], 1, 0, now).await.is_none(), "it goes after a while");
        assert_eq!(flood(&shares, |_| 0, now + Duration::from_secs(SHARED_SECONDS)).len(), 20);
    }

    #[tokio::test]
    async fn many_prefixes_get_a_caller_no_more_than_four() {
        let (shares, others) = (WriteShares::new(), [("a", ""), ("b", ""), ("c", "")]);
        assert!(passes(&shares, others));
        let under_way = flood(&shares, |n| n, shares.begun);
        assert_eq!(under_way.len(), 8);
        assert!(passes(&shares, others));
    }
}
