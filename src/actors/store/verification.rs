//! Verification of a store that was copied from another member, by an exchange or a snapshot.
//!
//! The donor may be wrong without anyone knowing yet. Its copy would agree with it, and the two
//! would outvote a member that is right. So a copy takes no part in the comparison of stores until
//! its HashKV equals that of a third voter. It serves clients meanwhile, as an etcd would.

use super::StoreActor;
use crate::actors::rt;
use actix::{AsyncContext, Context, Handler, Message};
use rusd_base::ids::MemberId;
use rusd_base::threads;
use rusd_cluster::members::Member;
use rusd_mvcc::Reader;
use rusd_rafthttp::HashError;
use rusd_rafthttp::stores::Stores;
use std::time::{Duration, Instant};

/// Pauses between attempts, doubled from the first to the last. Each reads two stores.
const RETRY_MIN: Duration = Duration::from_secs(1);
const RETRY_MAX: Duration = Duration::from_secs(600);
/// How often, and at what interval, a voter is asked that has not reached the revision yet.
const LAG_TRIES_MAX: usize = 20;
const LAG_PAUSE: Duration = Duration::from_millis(100);

/// The state of a copy that is not verified yet.
pub(super) struct Verification {
    donor: MemberId,
    /// Tells the attempts for this copy from those for an earlier one.
    copied_at: Instant,
    /// `None` while an attempt runs.
    due: Option<Instant>,
    pause: Duration,
    /// A third voter's hash was another.
    pub(super) differs: bool,
}

impl Verification {
    pub(super) fn new(donor: MemberId, now: Instant) -> Verification {
        Verification { donor, copied_at: now, due: Some(now), pause: RETRY_MIN, differs: false }
    }
}

/// The end of an attempt.
#[derive(Message)]
#[rtype(result = "()")]
struct HashCompared {
    copied_at: Instant,
    /// `None` if no voter had a hash of the same revisions.
    is_equal: Option<bool>,
}

/// Whether the local HashKV equals that of any of `voters`.
async fn compare_hash(reader: Reader, stores: &Stores, voters: Vec<Member>) -> Option<bool> {
    let own = threads::blocking(move || reader.hash_kv(0)).await;
    let (hash, revision, compacted) = own.ok()?.ok()?;
    // The revision of a compaction can only be hashed while it is the newest.
    let wanted = if revision > compacted { revision } else { 0 };
    let mut is_equal = None;
    for voter in voters {
        let mut theirs = stores.hash_kv(&voter, wanted).await;
        for _ in 0..LAG_TRIES_MAX {
            if !matches!(theirs, Err(HashError::FutureRev)) {
                break;
            }
            tokio::time::sleep(LAG_PAUSE).await;
            theirs = stores.hash_kv(&voter, wanted).await;
        }
        let Ok(theirs) = theirs else { continue };
        if theirs.compact_revision == compacted && (wanted > 0 || theirs.revision == revision) {
            if theirs.hash == hash {
                return Some(true);
            }
            is_equal = Some(false);
        }
    }
    is_equal
}

impl StoreActor {
    /// The store is about to be replaced by a copy of that of `donor`.
    pub(super) fn require_verification(&mut self, donor: MemberId) {
        self.verification = Some(Verification::new(donor, self.pace.clock.now()));
        if let Err(error) = self.snapshots.unverified.write(donor) {
            tracing::warn!(%error, "cannot note on the disk that the store is an unverified copy");
        }
    }

    /// Starts an attempt if one is due.
    pub(super) fn verify_copy(&mut self, ctx: &mut Context<Self>) {
        let Some(Verification { donor, copied_at, due: Some(due), .. }) = self.verification else {
            return;
        };
        if self.pace.clock.now() < due
            || !self.store.replica.has_store()
            || self.store.replica.is_installing()
        {
            return;
        }
        let mut voters = self.store.others();
        voters.retain(|member| !member.is_learner && member.id != donor.0);
        if voters.is_empty() {
            // There is nobody whom the copy could outvote.
            return self.end_verification();
        }
        let stores = self.snapshots.stores.clone();
        voters.retain(|member| stores.reaches(MemberId(member.id)));
        let Some(verification) = self.verification.as_mut().filter(|_| !voters.is_empty()) else {
            return;
        };
        verification.due = None;
        let (reader, actor) = (self.store.replica.state.machine.reader(), ctx.address());
        self.snapshots.stores.runtime().spawn(async move {
            let is_equal = compare_hash(reader, &stores, voters).await;
            actor.do_send(HashCompared { copied_at, is_equal });
        });
    }

    fn end_verification(&mut self) {
        self.verification = None;
        if let Err(error) = self.snapshots.unverified.remove() {
            tracing::warn!(%error, "cannot remove the note of an unverified copy");
        }
    }

    fn hash_compared(&mut self, HashCompared { copied_at, is_equal }: HashCompared) {
        let now = self.pace.clock.now();
        let Some(verification) = self.verification.as_mut() else { return };
        if verification.copied_at != copied_at {
            return;
        }
        let donor = verification.donor;
        if is_equal == Some(true) {
            tracing::info!("donor-member-id" = %donor, "verified the copied store");
            return self.end_verification();
        }
        if is_equal == Some(false) {
            verification.differs = true;
            tracing::error!(
                "donor-member-id" = %donor,
                "the copied store differs from the other voters': they or the donor are wrong"
            );
        }
        verification.due = Some(now + verification.pause);
        verification.pause = (verification.pause * 2).min(RETRY_MAX);
    }
}

impl Handler<HashCompared> for StoreActor {
    type Result = ();

    fn handle(&mut self, compared: HashCompared, _: &mut Self::Context) {
        rt::or_abort("StoreActor", || self.hash_compared(compared));
    }
}
