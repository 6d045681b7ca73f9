//! Classic mistakes that the simulation must find when they are put back, one at a time.

/// All of them.
pub const BUGS: &[Bug] = &[
    Bug::VoteNotSaved,
    Bug::SaveNotAwaited,
    Bug::ReadContextReused,
    Bug::RevokesByAnyone,
    Bug::AppliedTwice,
    Bug::ReadNotAwaited,
    Bug::HistorySkipped,
    Bug::MembersNotSecured,
    Bug::PermissionsKept,
    Bug::LeasesForgotten,
    Bug::EntriesNotHeld,
    Bug::OnePosition,
    Bug::PeersForgotten,
    Bug::CommitBeforeEntries,
    Bug::CutLogTrusted,
    Bug::ReadsWithoutStore,
    Bug::AppliedOtherwise,
    Bug::LostEntryForgotten,
    Bug::SkipNotReported,
    Bug::LeasesNotRestored,
    Bug::FullNoticeSentOnce,
    Bug::RevokesForgotten,
    Bug::RenewalWaitsForApply,
    Bug::WithoutSelfJoin,
    Bug::FounderServesAlone,
    Bug::FailedFetchIgnored,
    Bug::DivergenceNotMarked,
    Bug::DivergedStoreSalvaged,
];

/// What is wrong.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Bug {
    /// The vote is not written down: a member that restarts may vote twice in a term.
    VoteNotSaved,
    /// Writes are said to be on disk before they are (what etcd#14370 came down to).
    SaveNotAwaited,
    /// A retried read index keeps its context, so that old heartbeat answers count (etcd#20418).
    ReadContextReused,
    /// A leader that was deposed still has its expired leases revoked (etcd#15247).
    RevokesByAnyone,
    /// A start applies entries again that the store already has.
    AppliedTwice,
    /// A linearizable read does not wait until its index is applied.
    ReadNotAwaited,
    /// A watcher that comes back misses what happened meanwhile.
    HistorySkipped,
    /// A member does not write down for good who the members are before it acts on it.
    MembersNotSecured,
    /// What a user was permitted counts although users or roles have changed since.
    PermissionsKept,
    /// A snapshot for a member has no leases.
    LeasesForgotten,
    /// Entries that follow a leader's snapshot do not wait until that is in place, and are lost.
    EntriesNotHeld,
    /// A start has members begin where the store does, and not at their snapshot.
    OnePosition,
    /// The transport does not hear who the members are that a leader's snapshot has.
    PeersForgotten,
    /// A commit index is written down before the entries that came with it.
    CommitBeforeEntries,
    /// A member starts on a log that has lost what was synced.
    CutLogTrusted,
    /// A member that has given up its store goes on reading from it.
    ReadsWithoutStore,
    /// One member stores another value for one put, and nothing else goes wrong. This one the
    /// members must find themselves: it is a violation if they take more than a second, or do not
    /// heal.
    AppliedOtherwise,
    /// A restart forgets the proof that the log has lost entries.
    LostEntryForgotten,
    /// WatchHub does not learn of events that did not fit into its feed.
    SkipNotReported,
    /// LeaseKeeper does not learn of the leases in a leader's snapshot.
    LeasesNotRestored,
    /// DiskKeeper does not repeat the notice that its disk is full.
    FullNoticeSentOnce,
    /// A LeaseKeeper that was restarted renews a lease whose revoke is still on its way.
    RevokesForgotten,
    /// A renewal counts only once the leader has applied all that is committed.
    RenewalWaitsForApply,
    /// A wiped member whose peers are down starts under its old ID, as without `--self-join`.
    WithoutSelfJoin,
    /// A founder serves clients before a majority of the seeds vote.
    FounderServesAlone,
    /// A repair goes on waiting for a donor that has refused.
    FailedFetchIgnored,
    /// A repair does not record that the store was outvoted, so a restart serves it again.
    DivergenceNotMarked,
    /// A repair takes an outvoted store for a corrupt one, and salvages it.
    DivergedStoreSalvaged,
}

impl Bug {
    /// Whether one member stores another value for one put, and no random fault occurs.
    pub fn plants_difference(self) -> bool {
        matches!(
            self,
            Bug::AppliedOtherwise | Bug::DivergenceNotMarked | Bug::DivergedStoreSalvaged
        )
    }
}
