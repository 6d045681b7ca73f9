//! The way of a store that is exchanged (why so: docs/decisions/exchange-of-a-store.md).
//!
//! A store that is outvoted, or cannot take an entry, is given up at once. One in which a reader
//! has met damage is given up when another member offers a sound one: until then it answers rightly
//! or not at all, and the others' may be damaged, too. A task fetches the offer. Once this member's
//! log commits what that has, the checkpointer makes a machine of it, as of a leader's snapshot.
//! If nobody offers one, the member repairs its own file where it can (`self_repair.rs`).

use super::StoreActor;
use super::self_repair::{self, NotRepaired};
use crate::actors::checkpointer::Replacement;
use crate::actors::history_guard::HistoryGuard;
use crate::actors::rt;
use actix::{Addr, AsyncContext, Context, Handler, Message};
use rusd_base::ids::MemberId;
use rusd_base::threads;
use rusd_cluster::advice;
use rusd_cluster::members::Member;
use rusd_cluster::space::Quorum;
use rusd_mvcc::backend::BackendError;
use rusd_obs::metrics::metrics;
use rusd_rafthttp::stores::{Fetched, NotFetched, Stores};
use rusd_state::replica::OTHER_HISTORY;
use rusd_state::replica::history_check::Verdict;
use rusd_storage::quarantine;
use rusd_storage::salvage::Fidelity;
use std::time::{Duration, Instant};

/// Pauses between attempts: doubled from the first to the last.
const RETRY_MIN: Duration = Duration::from_millis(200);
const RETRY_MAX: Duration = Duration::from_secs(8);
/// A member whose engine has failed exits when nobody has offered a store for so long, if the
/// quorum can do without it: a start rebuilds the engine. Any other waits, and votes, for as long
/// as it takes.
const NO_OFFER_MAX: Duration = Duration::from_secs(60);

/// Why a member that is alone exits without a store.
const NO_DONOR: &str = "there is no other member. Restore a backup, or see rusd salvage --help";

#[derive(Default)]
enum Stage {
    #[default]
    Idle,
    Fetching,
    /// It waits until this member's log is as far.
    Fetched(Fetched),
}

#[derive(Default)]
pub(super) struct Healing {
    stage: Stage,
    /// When the store was given up.
    since: Option<Instant>,
    /// When an attempt last failed that had got an offer.
    offered_at: Option<Instant>,
    retry_at: Option<Instant>,
    pause: Duration,
    /// Whose stores are right; empty: anybody's.
    donors: Vec<MemberId>,
    /// The last donor's log was shown to be of this member's history.
    is_same_history: bool,
    /// The member's own file was found to be beyond repair.
    is_beyond_repair: bool,
}

impl Healing {
    pub(super) fn is_under_way(&self) -> bool {
        self.since.is_some() || !matches!(self.stage, Stage::Idle)
    }

    /// The store was given up at `now`.
    pub(super) fn begin(&mut self, now: Instant) {
        // The file may have been changing during the last attempt.
        (self.since, self.is_beyond_repair, self.retry_at) = (Some(now), false, None);
    }

    pub(super) fn take_only_from(&mut self, donors: Vec<MemberId>) {
        self.donors = donors;
    }
}

/// What the task tells.
#[derive(Message)]
#[rtype(result = "()")]
enum Fetch {
    /// How the log of the donor that is asked next compares with this member's.
    Compared(MemberId, Verdict),
    Offered,
    Ended(Result<Fetched, NotFetched>),
    /// A repair of the member's own file has ended. It was tried since no store came.
    Repaired(Result<Fetched, NotRepaired>, NotFetched),
}

/// Asks one member after another. `Foreign` only if all are that, `NoOffer` if none has offered.
async fn fetch(
    stores: &Stores,
    history: Option<&HistoryGuard>,
    donors: Vec<Member>,
    index_min: u64,
    to: &Addr<StoreActor>,
) -> Result<Fetched, NotFetched> {
    let mut outcome = NotFetched::Foreign;
    for donor in donors {
        let id = MemberId(donor.id);
        let verdict = match history {
            _ if !stores.reaches(id) => None,
            Some(history) => history.compare(&donor).await,
            None => Some(Verdict::Unknown),
        };
        verdict.into_iter().for_each(|verdict| to.do_send(Fetch::Compared(id, verdict)));
        let fetched = match verdict {
            None => Err(NotFetched::NoOffer("it cannot be reached".to_owned())),
            Some(Verdict::Differs { .. }) => {
                Err(NotFetched::NoOffer("its log has another history".to_owned()))
            }
            Some(_) => stores.fetch(&donor, index_min, || to.do_send(Fetch::Offered)).await,
        };
        outcome = match (fetched, outcome) {
            (Ok(fetched), _) => {
                let index = fetched.index;
                tracing::info!("remote-peer-id" = %id, index, "fetched another member's store");
                return Ok(fetched);
            }
            (Err(NotFetched::Foreign), before) | (_, before @ NotFetched::Failed(_)) => before,
            (Err(NotFetched::NoOffer(why)), _) => {
                NotFetched::NoOffer(format!("member {id}: {why}"))
            }
            (Err(NotFetched::Failed(why)), _) => NotFetched::Failed(format!("member {id}: {why}")),
        };
    }
    Err(outcome)
}

impl StoreActor {
    pub(super) fn give_up(&mut self, reason: BackendError, ctx: &mut Context<Self>) {
        let effect = self.store.replica.give_up(reason);
        self.run_effects(effect, ctx);
    }

    /// Takes the next step, if the store needs one.
    pub(super) fn heal(&mut self, ctx: &mut Context<Self>) {
        if let Some(failure) = self.store.replica.state.machine.failure() {
            self.give_up(failure, ctx);
        }
        let is_damaged =
            !self.store.replica.has_store() || self.store.replica.state.machine.flaw().is_some();
        metrics().store_damaged.set(is_damaged.into());
        let now = self.pace.clock.now();
        if self.shared.is_disk_full() && self.healing.since.is_some() {
            // No store would fit, and a restart would not help: the time limit waits for space.
            self.healing.since = Some(now);
        }
        let is_due = self.healing.retry_at.is_none_or(|at| now >= at);
        self.healing.stage = match std::mem::take(&mut self.healing.stage) {
            stage if self.store.replica.is_installing() => stage,
            Stage::Idle if is_damaged && is_due => self.begin_fetching(ctx),
            Stage::Fetched(fetched) => self.exchange(fetched, ctx),
            stage => stage,
        };
    }

    fn begin_fetching(&self, ctx: &mut Context<Self>) -> Stage {
        let (mut donors, right) = (self.store.others(), &self.healing.donors);
        donors.retain(|donor| right.is_empty() || right.contains(&MemberId(donor.id)));
        // The leader has the most to do.
        let leader = self.shared.raft.standing().leader;
        donors.sort_by_key(|donor| donor.id == leader.0);
        // The log has all entries behind its newest snapshot.
        let index_min = self.snapshots.trigger.index().max(1);
        let (stores, to) = (self.snapshots.stores.clone(), ctx.address());
        let history = self.history.as_ref().map(|(guard, _)| guard.clone());
        self.snapshots.stores.runtime().spawn(async move {
            let fetched = fetch(&stores, history.as_deref(), donors, index_min, &to).await;
            to.do_send(Fetch::Ended(fetched));
        });
        Stage::Fetching
    }

    /// No store has come. Repairs the member's own file if that may help.
    fn begin_repairing(&mut self, no_store: NotFetched, ctx: &mut Context<Self>) {
        let is_wrong = !self.healing.donors.is_empty()
            || self.snapshots.outvoted.read().is_some()
            || self.shared.store.loss_reason().is_some_and(|why| why.contains(OTHER_HISTORY));
        let is_due = !is_wrong
            && !self.healing.is_beyond_repair
            && !matches!(no_store, NotFetched::Failed(_));
        let Some((_, member_dir)) = self.history.as_ref().filter(|_| is_due) else {
            return self.failed(&no_store);
        };
        // Stores that are compared must be equal, and a peer may yet have the lost values.
        let fidelity =
            if self.store.others().is_empty() { Fidelity::Keys } else { Fidelity::Exact };
        let (snap_dir, shared, to) = (member_dir.join("snap"), self.shared.clone(), ctx.address());
        let runtime = self.snapshots.stores.runtime().clone();
        self.healing.stage = Stage::Fetching;
        drop(threads::blocking(move || {
            let give_up = || {
                // Fails only if the actor has ended.
                let _ = runtime.block_on(to.send(Fetch::Offered));
            };
            let repaired = self_repair::repair(&snap_dir, shared.member_id, fidelity, give_up);
            to.do_send(Fetch::Repaired(repaired, no_store));
        }));
    }

    fn exchange(&mut self, fetched: Fetched, ctx: &mut Context<Self>) -> Stage {
        // A leader's snapshot has come first. The log goes on from the member's own file in any
        // case, which may lack snapshots that were only asked for.
        let is_own = fetched.donor == self.shared.member_id;
        let index_min = if is_own { 0 } else { self.snapshots.trigger.index() };
        if self.store.replica.has_store() || fetched.index < index_min {
            return Stage::Idle;
        }
        // IMPORTANT: the database file is never ahead of what the log durably commits.
        if fetched.index <= self.shared.wal.commit_durable()
            && let Some(catch_up) = self.store.replica.exchange(fetched.index)
        {
            self.require_verification(fetched.donor);
            let replacement = Replacement::Store(Box::new(fetched.file), catch_up);
            self.snapshots.trigger.install(replacement, ctx.address().recipient());
            return Stage::Idle;
        }
        Stage::Fetched(fetched)
    }

    pub(super) fn not_exchanged(&mut self, error: &str, ctx: &mut Context<Self>) {
        if self.store.others().is_empty() {
            self.end_without_store(error);
        }
        self.healing.is_beyond_repair = true;
        self.failed(&NotFetched::Failed(error.to_owned()));
        self.store.replica.not_exchanged().into_iter().for_each(|told| self.apply(told, ctx));
    }

    fn failed(&mut self, error: &NotFetched) {
        let is_alone = self.store.others().is_empty();
        let (now, healing) = (self.pace.clock.now(), &mut self.healing);
        healing.pause = (healing.pause * 2).clamp(RETRY_MIN, RETRY_MAX);
        healing.retry_at = Some(now + healing.pause);
        let waited =
            healing.since.map(|since| now - since.max(healing.offered_at.unwrap_or(since)));
        let may_exit = self.store.replica.state.machine.is_rebuildable()
            && self.shared.disk.status().quorum() != Quorum::NeedsMember;
        match (error, waited) {
            (NotFetched::Foreign, None) => return,
            (NotFetched::Foreign, Some(_)) if is_alone => self.end_without_store(NO_DONOR),
            (NotFetched::Foreign, Some(_)) if may_exit => {
                self.end_without_store("no other member is a rusd that gives its own")
            }
            (NotFetched::NoOffer(why), Some(waited)) if may_exit && waited >= NO_OFFER_MAX => {
                self.end_without_store(why)
            }
            (NotFetched::Foreign | NotFetched::NoOffer(_), _) => {}
            (NotFetched::Failed(_), _) => healing.offered_at = Some(now),
        }
        tracing::warn!(%error, retry = ?self.healing.pause, "failed to get another member's store");
    }

    fn end_without_store(&self, why: &str) -> ! {
        let reason = self.shared.store.loss_reason().unwrap_or_default();
        rt::fatal(&format!("{reason}; the store was not exchanged: {why}"))
    }

    pub(super) fn healed(&mut self, loss_reason: &str) {
        let now = self.pace.clock.now();
        let Healing { stage, since, is_same_history, .. } = std::mem::take(&mut self.healing);
        self.healing.stage = stage;
        let has_own_writes = loss_reason.contains(OTHER_HISTORY);
        if is_same_history
            && !has_own_writes
            && let Some((_, member_dir)) = &self.history
            && let Err(error) = quarantine::mark_redundant(member_dir)
        {
            tracing::warn!(%error, "failed to mark the old store as redundant");
        }
        // Snapshots that were wanted of the store before were dropped.
        self.snapshots.trigger.insist();
        metrics().store_damaged.set(0);
        metrics().store_exchanges.inc();
        let (index, took) = (self.shared.store.applied_index(), now - since.unwrap_or(now));
        tracing::info!(index, ?took, "exchanged the store: clients are served again");
    }
}

impl Handler<Fetch> for StoreActor {
    type Result = ();

    fn handle(&mut self, told: Fetch, ctx: &mut Self::Context) {
        rt::or_abort("StoreActor", || match told {
            // Those who have outvoted this store are a majority with another history.
            Fetch::Compared(id, Verdict::Differs { index, .. })
                if self.healing.donors.contains(&id) =>
            {
                rt::fatal(&advice::other_history(self.shared.member_id, index, "its cluster"))
            }
            Fetch::Compared(_, verdict) => self.healing.is_same_history = verdict == Verdict::Same,
            Fetch::Offered => {
                if let Some(flaw) = self.store.replica.state.machine.flaw() {
                    self.give_up(flaw, ctx);
                }
            }
            Fetch::Ended(Ok(fetched)) => self.healing.stage = self.exchange(fetched, ctx),
            Fetch::Ended(Err(error)) => {
                self.healing.stage = Stage::Idle;
                self.begin_repairing(error, ctx);
            }
            Fetch::Repaired(Ok(repaired), _) => {
                // The old file has nothing that the new one lacks.
                self.healing.is_same_history = true;
                self.healing.stage = self.exchange(repaired, ctx);
            }
            Fetch::Repaired(Err(NotRepaired::Retry(why)), _) => {
                self.healing.stage = Stage::Idle;
                self.failed(&NotFetched::Failed(format!("repairing the database file: {why}")));
            }
            Fetch::Repaired(Err(NotRepaired::Impossible(why)), no_store) => {
                tracing::warn!(reason = why, "the database file cannot be repaired by itself");
                (self.healing.stage, self.healing.is_beyond_repair) = (Stage::Idle, true);
                self.failed(&no_store);
            }
        });
    }
}
