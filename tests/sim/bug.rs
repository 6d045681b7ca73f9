//! Classic mistakes that the simulation must find when they are put back, one at a time.

use crate::plan::{DAMAGE_FROM, LIFECYCLE_FROM, Plan, SLOW_LEADERS_FROM, WIPES_FROM};

/// Seeds within which a bug must be found.
const SEEDS_MAX: usize = 1_000;

/// Declares [`Bug`], and a test for each row that says where to search and for which violations.
macro_rules! bugs {
    ($($(#[$doc:meta])* $name:ident $(: $searches:expr, $violations:literal)?;)*) => {
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Bug { $($(#[$doc])* $name),* }
        pub const BUGS: &[Bug] = &[$(Bug::$name),*];
        $($(#[test] #[allow(non_snake_case)] fn $name() {
            $searches.into_iter().for_each(|search| Bug::$name.is_found(search, $violations));
        })?)*
    };
}

bugs! {
    /// The vote is not written down: a member that restarts may vote twice in a term.
    VoteNotSaved: twice(5, 34), "election safety, log matching, leader completeness, members";
    /// Writes are said to be on disk before they are (what etcd#14370 came down to).
    SaveNotAwaited: twice(1, 1),
        "durability, the log ends at, election safety, log matching, leader completeness";
    /// A retried read index keeps its context, so that old heartbeat answers count (etcd#20418).
    ReadContextReused: twice(1, 1), "stale read, members";
    /// A leader that was deposed still has its expired leases revoked (etcd#15247).
    RevokesByAnyone: twice(391, 959), "before its time";
    /// A start applies entries again that the store already has.
    AppliedTwice: twice(1, 1), "machine, order, leases, watcher, wrong read, the log ends at";
    /// A linearizable read does not wait until its index is applied.
    ReadNotAwaited: twice(1, 1), "stale read";
    /// A watcher that comes back misses what happened meanwhile.
    HistorySkipped: twice(1, 1), "watcher";
    /// A member does not write down for good who the members are before it acts on it.
    MembersNotSecured: from(1, |it| it.churn),
        "election safety, log matching, leader completeness, members";
    /// What a user was permitted counts although users or roles have changed since.
    PermissionsKept: from(1401, |it| it.users), "permission";
    /// A snapshot for a member has no leases.
    LeasesForgotten: twice(1, 1), "leases, machine";
    /// Entries that follow a leader's snapshot do not wait until that is in place, and are lost.
    EntriesNotHeld: twice(1, 1), "order";
    /// A start has members begin where the store does, and not at their snapshot.
    OnePosition: twice(1, 1), "machine, members";
    /// The transport does not hear who the members are that a leader's snapshot has.
    PeersForgotten: from(241, |it| it.churn && it.snapshots), "liveness";
    /// A commit index is written down before the entries that came with it.
    CommitBeforeEntries: any(52), "the log ends at";
    /// A member starts on a log that has lost what was synced.
    CutLogTrusted: from(DAMAGE_FROM, |it| !it.snapshots && !it.churn),
        "election safety, log matching, leader completeness, lost write";
    /// A member that has given up its store goes on reading from it.
    ReadsWithoutStore: from(DAMAGE_FROM, |it| !it.users), "stale read, wrong read";
    /// One member stores another value for one put, and nothing else goes wrong. This one the
    /// members must find themselves: it is a violation if they take more than a second, or do not
    /// heal.
    AppliedOtherwise;
    /// A restart forgets the proof that the log has lost entries.
    LostEntryForgotten: from(LIFECYCLE_FROM + 454, rolls_back),
        "leader completeness, log matching, lost write, another history";
    /// WatchHub does not learn of events that did not fit into its feed.
    SkipNotReported: twice(27, 385), "watcher";
    /// LeaseKeeper does not learn of the leases in a leader's snapshot.
    LeasesNotRestored: from(442, |it| it.snapshots), "never expires";
    /// DiskKeeper does not repeat the notice that its disk is full.
    FullNoticeSentOnce: from(LIFECYCLE_FROM, |it| !it.churn), "full disks";
    /// A full member stays out of Raft although the others have no quorum without it.
    LackOfQuorumIgnored: from(LIFECYCLE_FROM + 454, |it| it.calm_end && rolls_back(it)),
        "full disks";
    /// A LeaseKeeper that was restarted renews a lease whose revoke is still on its way.
    RevokesForgotten: any(SLOW_LEADERS_FROM + 515), "before its time";
    /// A renewal counts only once the leader has applied all that is committed.
    RenewalWaitsForApply: any(SLOW_LEADERS_FROM), "despite a renewal";
    /// A wiped member whose peers are down starts under its old ID, as without `--self-join`.
    WithoutSelfJoin: any(WIPES_FROM + 3), "election safety, leader completeness";
    /// A founder serves clients before a majority of the seeds vote.
    FounderServesAlone: from(WIPES_FROM + 404, |it| it.starts_empty && !it.spares_quorum),
        "lost write";
    /// A repair goes on waiting for a donor that has refused.
    FailedFetchIgnored: any(DAMAGE_FROM + 82), "liveness";
    /// A repair does not record that the store was outvoted, so a restart serves it again.
    DivergenceNotMarked: any(DAMAGE_FROM), "machine, wrong read, agreement";
    /// A repair takes an outvoted store for a corrupt one, and salvages it.
    DivergedStoreSalvaged: any(DAMAGE_FROM), "machine, wrong read, agreement";
    /// Revokes that were lost still fill the limit, and so leave no room to repeat them.
    LostRevokesStayInFlight: from(1, |it| it.lost_proposals && it.tight_limits), "never expires";
    /// A leader whose write hangs transfers its leadership only if the others have committed that.
    HungLeaderStays: from(1, |it| it.calm_end), "fail";
    /// A follower whose write hangs responds to every heartbeat, which keeps a useless leader.
    HungFollowerResponds: from(3303, |it| it.calm_end && it.founders == 5), "fail";
    /// A leader does not notice that its machine was suspended.
    SuspensionNotNoticed: any(160), "after its expiry";
    /// A follower's request for a read index counts as its response to the leader's heartbeats.
    RequestConfirmsOtherReads: from(125, |it| it.splits_readers && it.founders == 3), "stale read";
    /// Such a request has its term in the message's own field.
    TermInReadRequest: from(1, |it| it.founders == 3), "peers refuse";
    /// A leader of five voters responds to it without heartbeats.
    TwoOfFiveConfirmRead: from(4384, |it| it.splits_readers && it.founders == 5), "stale read";
    /// A leader does so to a member that is no voter.
    LearnerConfirmsRead: from(10_734, |it| it.splits_readers && it.churn), "stale read";
    /// A leader does so before it has committed an entry of its term.
    ReadBeforeFirstCommit: from(1, |it| it.founders == 3), "stale read";
    /// The response has the leader's last index.
    ReadIndexUncommitted: from(1, |it| it.founders == 3), "uncommitted";
}

/// The first seed, and the plans that are tried. It is close to where the bug was found before, so
/// that the tests are quick; after a change, `make sim SEEDS=5000 BUG=…` shows where that is.
type Search = (u64, fn(Plan) -> bool);

fn from(first: u64, wanted: fn(Plan) -> bool) -> [Search; 1] {
    [(first, wanted)]
}

fn any(first: u64) -> [Search; 1] {
    from(first, |_| true)
}

/// Among the seeds whose members stay, and among those where they come and go.
fn twice(stable: u64, churning: u64) -> [Search; 2] {
    [(stable, |plan| !plan.churn), (churning, |plan| plan.churn)]
}

fn rolls_back(plan: Plan) -> bool {
    plan.founders == 3 && !plan.snapshots && !plan.churn
}

impl Bug {
    /// Whether one member stores another value for one put, and no random fault occurs.
    pub fn plants_difference(self) -> bool {
        [Bug::AppliedOtherwise, Bug::DivergenceNotMarked, Bug::DivergedStoreSalvaged]
            .contains(&self)
    }

    /// Asserts that some seed has a violation of one of `kinds`, which commas separate.
    ///
    /// A bug can have other effects too, and any change to the server changes which one a seed
    /// shows. Such a seed is passed over, if it has no violation without the bug.
    fn is_found(self, (first, wanted): Search, kinds: &str) {
        for seed in (first..).filter(|seed| wanted(Plan::of(*seed))).take(SEEDS_MAX) {
            let Some(violation) = crate::world::run(seed, Some(self)).violation else { continue };
            crate::eprint(&format!("{self:?} is found by seed {seed}: {violation}"));
            if kinds.split(", ").any(|kind| violation.contains(kind)) {
                return;
            }
            assert_eq!(
                crate::world::run(seed, None).violation,
                None,
                "seed {seed} without the bug"
            );
        }
        panic!("no seed shows one of: {kinds}");
    }
}
