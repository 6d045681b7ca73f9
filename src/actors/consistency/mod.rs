//! Calls peers to compare stores. `rusd_state::consistency` says what each check catches.
//!
//! [`history`] and [`periodic`] run by themselves. StoreActor requests digests, and has
//! [`compare_copy`] called when its repair asks for that.

pub(crate) mod history;
pub mod periodic;

use rusd_base::threads;
use rusd_cluster::members::Member;
use rusd_mvcc::Reader;
use rusd_rafthttp::HashError;
use rusd_rafthttp::stores::Stores;
use rusd_state::consistency::copy;
use rusd_state::consistency::periodic::KvHash;
use std::time::Duration;

/// How often, and at what interval, a voter is asked that has not reached the revision yet.
const LAG_TRIES_MAX: usize = 20;
const LAG_PAUSE: Duration = Duration::from_millis(100);

/// Whether the local HashKV equals that of any of `voters`. `None` if none has a comparable one.
pub(crate) async fn compare_copy(own: Reader, stores: &Stores, voters: &[Member]) -> Option<bool> {
    let (hash, revision, compact_revision) =
        threads::blocking(move || own.hash_kv(0)).await.ok()?.ok()?;
    let (own, mut is_equal) = (KvHash { hash, revision, compact_revision }, None);
    for voter in voters {
        let mut theirs = stores.hash_kv(voter, copy::revision_to_request(own)).await;
        for _ in 0..LAG_TRIES_MAX {
            if !matches!(theirs, Err(HashError::FutureRev)) {
                break;
            }
            tokio::time::sleep(LAG_PAUSE).await;
            theirs = stores.hash_kv(voter, copy::revision_to_request(own)).await;
        }
        is_equal = theirs.ok().and_then(|theirs| copy::is_equal(own, theirs)).or(is_equal);
        if is_equal == Some(true) {
            break;
        }
    }
    is_equal
}
