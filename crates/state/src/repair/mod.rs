//! Store repair, as a state machine: [`RepairEvent`]s in, [`RepairEffect`]s out. The reasons for
//! the design are in docs/decisions/exchange-of-a-store.md.
//!
//! 1. **Quarantine.** A store that is outvoted, or cannot apply an entry, stops serving at once.
//!    One with a bad page serves until another is on offer: it responds correctly or with an error,
//!    and the peers' stores may have bad pages too.
//! 2. **Fetch** a copy from each donor in turn, unless its log has another history.
//! 3. **Salvage** the member's own file if no donor offers one, and the store has not diverged.
//! 4. **Install** the copy, once the WAL durably commits its index.
//! 5. **Verify** it against a third voter.
//!
//! A failed attempt is repeated after a pause. The member votes all the while.

mod messages;
#[cfg(test)]
mod tests;

pub use messages::{
    FetchError, RepairEffect, RepairError, RepairEvent, RepairFacts, SalvageFailure, StoreCopy,
};

use crate::consistency::copy::UnverifiedCopy;
use crate::consistency::digests::Finding;
use crate::consistency::history::Verdict;
use crate::replica::{LossCause, StoreLoss};
use rusd_base::ids::MemberId;
use rusd_cluster::members::Member;
use std::time::{Duration, Instant};

/// Pauses between attempts, doubled from the first to the last.
const RETRY_MIN: Duration = Duration::from_millis(200);
const RETRY_MAX: Duration = Duration::from_secs(8);
/// A member whose engine has failed exits after this time without an offer, if the quorum can do
/// without it: a start rebuilds the engine. Any other member waits for as long as it takes.
const NO_OFFER_MAX: Duration = Duration::from_secs(60);
const NO_DONOR: &str = "there is no other member. Restore a backup, or see rusd salvage --help";

#[derive(Default)]
enum Stage<F> {
    #[default]
    Idle,
    /// The donors that are left, of which the first is being asked, and the error of the others.
    Fetching(Vec<Member>, FetchError),
    /// With the donors' error.
    Salvaging(FetchError),
    /// The copy waits for the WAL.
    Fetched(StoreCopy<F>),
}

/// What is known about the store under repair. It is forgotten when the store is replaced.
#[derive(Default)]
struct Progress {
    /// Why and when the store was quarantined. It is set exactly while the replica has no store.
    loss: Option<(StoreLoss, Instant)>,
    /// The cause in the marker of a diverged store, if the start has found one.
    marker: Option<LossCause>,
    /// The members that have outvoted it. If there are any, only they may be donors.
    majority: Vec<MemberId>,
    /// When an attempt last failed that had got an offer.
    offered_at: Option<Instant>,
    retry_at: Option<Instant>,
    pause: Duration,
    /// The replacement is known to be of this member's history.
    is_same_history: bool,
    is_beyond_salvage: bool,
}

/// See the module. `F` is the file of a copy.
pub struct Repair<F> {
    own: MemberId,
    /// An operator who turns on etcd's periodic checks counts on their alarm, which a repair would
    /// prevent.
    has_periodic_checks: bool,
    stage: Stage<F>,
    progress: Progress,
    unverified: Option<UnverifiedCopy>,
    effects: Vec<RepairEffect<F>>,
}

impl<F> Repair<F> {
    /// `marker` and `unverified` are what the start has found on the disk.
    pub fn new(
        own: MemberId,
        has_periodic_checks: bool,
        marker: Option<LossCause>,
        unverified: Option<UnverifiedCopy>,
    ) -> Repair<F> {
        let (stage, progress) = (Stage::Idle, Progress { marker, ..Progress::default() });
        Repair { own, has_periodic_checks, stage, progress, unverified, effects: Vec::new() }
    }

    /// Whether the WAL must keep its entries, for a copy to catch up with.
    pub fn is_under_way(&self) -> bool {
        self.progress.loss.is_some() || !matches!(self.stage, Stage::Idle)
    }

    pub fn unverified(&self) -> Option<&UnverifiedCopy> {
        self.unverified.as_ref()
    }

    /// Returns the effects of an event, which must be run in order.
    pub fn handle(&mut self, event: RepairEvent<F>, facts: &RepairFacts) -> Vec<RepairEffect<F>> {
        match event {
            RepairEvent::Timer => self.on_timer(facts),
            RepairEvent::Lost(loss) => self.quarantine(loss, facts),
            RepairEvent::DigestsDiffer(finding) => self.on_finding(finding, facts),
            RepairEvent::HistoryCompared(verdict) => self.on_history(verdict, facts),
            RepairEvent::Offered => {
                let loss = facts.bad_page.clone().map(StoreLoss::from);
                loss.into_iter().for_each(|loss| self.quarantine(loss, facts));
            }
            RepairEvent::Fetched(Ok(copy)) => {
                let (id, index) = (copy.donor, copy.index);
                tracing::info!("remote-peer-id" = %id, index, "fetched another member's store");
                self.install(copy, facts);
            }
            RepairEvent::Fetched(Err(error)) => self.on_fetch_error(error, facts),
            RepairEvent::Salvaged(result) => self.on_salvaged(result, facts),
            RepairEvent::InstallFailed(why) if facts.peers.is_empty() => self.exit(&why),
            RepairEvent::InstallFailed(why) => {
                self.progress.is_beyond_salvage = true;
                self.retry(&FetchError::Failed(why), facts);
            }
            RepairEvent::SnapshotReceived => self.require_verification(facts.status.leader, facts),
            RepairEvent::Replaced => self.on_replaced(facts),
            RepairEvent::Verified { copied_at, is_equal } => {
                self.on_verified(copied_at, is_equal, facts);
            }
        }
        std::mem::take(&mut self.effects)
    }

    fn on_timer(&mut self, facts: &RepairFacts) {
        let Progress { loss, retry_at, majority, .. } = &mut self.progress;
        if let Some((_, since)) = loss.as_mut().filter(|_| facts.is_disk_full) {
            // No copy would fit, and a restart would not help: the time limit waits for space.
            *since = facts.now;
        }
        if facts.is_installing {
            return;
        }
        let (has_store, is_due) = (loss.is_none(), retry_at.is_none_or(|at| facts.now >= at));
        match std::mem::take(&mut self.stage) {
            Stage::Idle if is_due && (!has_store || facts.bad_page.is_some()) => {
                let mut donors = facts.peers.clone();
                donors.retain(|it| majority.is_empty() || majority.contains(&MemberId(it.id)));
                // The leader has the most to do.
                donors.sort_by_key(|donor| donor.id == facts.status.leader.0);
                self.ask_next(donors, FetchError::Foreign, facts);
            }
            Stage::Fetched(copy) => self.install(copy, facts),
            stage => self.stage = stage,
        }
        if has_store {
            self.verify(facts);
        }
    }

    fn quarantine(&mut self, mut loss: StoreLoss, facts: &RepairFacts) {
        let progress = &mut self.progress;
        // During an installation the store is about to be replaced in any case.
        if progress.loss.is_some() || facts.is_installing {
            return;
        }
        let mark = loss.has_diverged().then(|| RepairEffect::MarkDiverged(loss.reason.clone()));
        // After a restart every loss looks like corruption, and only the marker knows better.
        loss.cause = progress.marker.unwrap_or(loss.cause);
        if facts.peers.is_empty() && facts.is_rebuildable {
            let exit = RepairEffect::Exit(RepairError::Rebuildable(loss.reason));
            return self.effects.extend(mark.into_iter().chain([exit]));
        }
        progress.loss = Some((loss.clone(), facts.now));
        // The file may have been changing during the last attempt.
        (progress.is_beyond_salvage, progress.retry_at) = (false, None);
        self.effects.extend([RepairEffect::Quarantine(loss)].into_iter().chain(mark));
    }

    fn on_finding(&mut self, finding: Finding, facts: &RepairFacts) {
        match finding {
            Finding::Differs(index, id) => tracing::error!(
                index,
                "remote-peer-id" = %id,
                "stores differ: an entry has done something else on another member"
            ),
            _ if self.has_periodic_checks => {
                tracing::warn!("the difference is left to etcd's periodic checks, which are on");
            }
            Finding::Outvoted(..) if facts.is_installing => {}
            Finding::Outvoted(index, majority) => {
                let names = Vec::from_iter(majority.iter().map(ToString::to_string)).join(", ");
                let reason = format!("entry {index} has done something else on members {names}");
                self.progress.majority = majority;
                self.quarantine(StoreLoss { cause: LossCause::Outvoted, reason }, facts);
            }
            // A learner's store serves no quorum, and must not stop the cluster's writes.
            Finding::NobodyRight(index) if facts.status.is_learner => {
                tracing::error!(index, "no majority of stores agrees; a learner raises no alarm");
            }
            Finding::NobodyRight(_) if facts.has_corrupt_alarm => {}
            Finding::NobodyRight(index) => {
                tracing::error!(index, "no majority of stores agrees: raising the CORRUPT alarm");
                self.effects.push(RepairEffect::RaiseCorruptAlarm);
            }
        }
    }

    /// Turns to the first of `donors`, or to the member's own file. `error` is that of the others.
    fn ask_next(&mut self, donors: Vec<Member>, error: FetchError, facts: &RepairFacts) {
        if let Some(donor) = donors.first() {
            self.effects.push(RepairEffect::CompareHistory(donor.clone()));
            self.stage = Stage::Fetching(donors, error);
            return;
        }
        let Progress { loss, marker, is_beyond_salvage, .. } = &self.progress;
        let has_diverged = marker.is_some() || loss.as_ref().is_some_and(|it| it.0.has_diverged());
        if has_diverged || *is_beyond_salvage || matches!(error, FetchError::Failed(_)) {
            return self.retry(&error, facts);
        }
        // Stores that are compared must be equal, and a peer may yet have the lost values.
        self.effects.push(RepairEffect::Salvage { may_lose_values: facts.peers.is_empty() });
        self.stage = Stage::Salvaging(error);
    }

    fn on_history(&mut self, verdict: Option<Verdict>, facts: &RepairFacts) {
        let Stage::Fetching(donors, _) = &self.stage else { unreachable!("a donor was asked") };
        let (donor, progress) = (donors[0].clone(), &mut self.progress);
        progress.is_same_history =
            verdict.map_or(progress.is_same_history, |it| it == Verdict::Same);
        let why = match verdict {
            None => "it cannot be reached",
            // The members that have outvoted this store are a majority with another history.
            Some(Verdict::Differs { index, .. })
                if progress.majority.contains(&MemberId(donor.id)) =>
            {
                let error = RepairError::OtherHistory(self.own, index);
                return self.effects.push(RepairEffect::Exit(error));
            }
            Some(Verdict::Differs { .. }) => "its log has another history",
            Some(Verdict::Same | Verdict::Unknown) => {
                let index_min = facts.snapshot_index.max(1);
                return self.effects.push(RepairEffect::Fetch { donor, index_min });
            }
        };
        self.on_fetch_error(FetchError::NoOffer(why.to_owned()), facts);
    }

    /// Keeps the error that says the most: a failed transfer, else the last donor without an offer.
    fn on_fetch_error(&mut self, error: FetchError, facts: &RepairFacts) {
        let Stage::Fetching(mut donors, before) = std::mem::take(&mut self.stage) else {
            unreachable!("a donor was asked");
        };
        let id = MemberId(donors.remove(0).id);
        let error = match (error, before) {
            (FetchError::Foreign, before) | (_, before @ FetchError::Failed(_)) => before,
            (FetchError::NoOffer(why), _) => FetchError::NoOffer(format!("member {id}: {why}")),
            (FetchError::Failed(why), _) => FetchError::Failed(format!("member {id}: {why}")),
        };
        self.ask_next(donors, error, facts);
    }

    fn on_salvaged(&mut self, result: Result<StoreCopy<F>, SalvageFailure>, facts: &RepairFacts) {
        let Stage::Salvaging(donors_error) = std::mem::take(&mut self.stage) else {
            unreachable!("a salvage was begun");
        };
        match result {
            Ok(copy) => {
                // The old file has nothing that the new one lacks.
                self.progress.is_same_history = true;
                self.install(copy, facts);
            }
            Err(SalvageFailure::Transient(why)) => {
                let error = FetchError::Failed(format!("repairing the database file: {why}"));
                self.retry(&error, facts);
            }
            Err(SalvageFailure::Impossible(why)) => {
                tracing::warn!(reason = why, "the database file cannot be repaired by itself");
                self.progress.is_beyond_salvage = true;
                self.retry(&donors_error, facts);
            }
        }
    }

    fn install(&mut self, copy: StoreCopy<F>, facts: &RepairFacts) {
        // The WAL always continues the member's own file, which may lack a requested snapshot.
        let is_too_old = copy.donor != self.own && copy.index < facts.snapshot_index;
        self.stage = Stage::Idle;
        if self.progress.loss.is_none() || is_too_old {
            // A leader's snapshot has come first.
            return;
        }
        // IMPORTANT: the database file is never ahead of what the WAL durably commits.
        if facts.is_installing || copy.index > facts.durable_commit.min(facts.applied_index) {
            self.stage = Stage::Fetched(copy);
            return;
        }
        self.require_verification(copy.donor, facts);
        self.effects.push(RepairEffect::Install(copy));
    }

    /// Schedules the next attempt, or exits if waiting cannot help, or a restart would.
    fn retry(&mut self, error: &FetchError, facts: &RepairFacts) {
        let Progress { loss, offered_at, retry_at, pause, .. } = &mut self.progress;
        *pause = (*pause * 2).clamp(RETRY_MIN, RETRY_MAX);
        *retry_at = Some(facts.now + *pause);
        let waited = loss.as_ref().map(|(_, at)| facts.now - offered_at.unwrap_or(*at).max(*at));
        let may_exit = facts.is_rebuildable && !facts.is_needed_for_quorum;
        match (error, waited) {
            (FetchError::Foreign, None) => return,
            (FetchError::Foreign, Some(_)) if facts.peers.is_empty() => return self.exit(NO_DONOR),
            (FetchError::Foreign, Some(_)) if may_exit => {
                return self.exit("no other member is a rusd that gives its own");
            }
            (FetchError::NoOffer(why), Some(waited)) if may_exit && waited >= NO_OFFER_MAX => {
                return self.exit(why);
            }
            (FetchError::Foreign | FetchError::NoOffer(_), _) => {}
            (FetchError::Failed(_), _) => *offered_at = Some(facts.now),
        }
        tracing::warn!(%error, retry = ?pause, "failed to get another member's store");
    }

    fn exit(&mut self, why: &str) {
        let reason = self.progress.loss.as_ref().map(|(loss, _)| loss.reason.clone());
        let error = RepairError::NotReplaced(reason.unwrap_or_default(), why.to_owned());
        self.effects.push(RepairEffect::Exit(error));
    }

    fn on_replaced(&mut self, facts: &RepairFacts) {
        let Progress { loss, is_same_history, .. } = std::mem::take(&mut self.progress);
        let Some((loss, since)) = loss else { return };
        if is_same_history && loss.cause != LossCause::OtherHistory {
            self.effects.push(RepairEffect::MarkOldFilesRedundant);
        }
        let (index, took) = (facts.applied_index, facts.now - since);
        tracing::info!(index, ?took, "exchanged the store: clients are served again");
    }

    fn require_verification(&mut self, donor: MemberId, facts: &RepairFacts) {
        self.unverified = Some(UnverifiedCopy::new(donor, facts.now));
        self.effects.push(RepairEffect::MarkUnverified(Some(donor)));
    }

    fn verify(&mut self, facts: &RepairFacts) {
        let is_due = |copy: &&mut UnverifiedCopy| copy.due.is_some_and(|at| facts.now >= at);
        let Some(copy) = self.unverified.as_mut().filter(is_due) else { return };
        let mut voters = facts.peers.clone();
        voters.retain(|member| !member.is_learner && member.id != copy.donor.0);
        if voters.is_empty() {
            // There is nobody whom the copy could outvote.
            self.unverified = None;
            return self.effects.push(RepairEffect::MarkUnverified(None));
        }
        voters.retain(|member| facts.connected.contains(&MemberId(member.id)));
        if !voters.is_empty() {
            copy.due = None;
            self.effects.push(RepairEffect::Verify { voters, copied_at: copy.copied_at });
        }
    }

    fn on_verified(&mut self, copied_at: Instant, is_equal: Option<bool>, facts: &RepairFacts) {
        let Some(copy) = self.unverified.as_mut().filter(|it| it.copied_at == copied_at) else {
            return;
        };
        if is_equal == Some(true) {
            tracing::info!("donor-member-id" = %copy.donor, "verified the copied store");
            self.unverified = None;
            return self.effects.push(RepairEffect::MarkUnverified(None));
        }
        if is_equal == Some(false) {
            copy.differs = true;
            tracing::error!(
                "donor-member-id" = %copy.donor,
                "the copied store differs from the other voters': they or the donor are wrong"
            );
        }
        copy.retry(facts.now);
    }
}
