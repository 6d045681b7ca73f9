//! What StoreActor does with committed entries, and with the effects that [`Replica`] returns.
//!
//! It needs no runtime. What takes the disk, the network or a timer is returned as a [`StoreIo`].

use super::{alarm_log, member_log};
use crate::actors::auth::TokenSink;
use crate::actors::lease_keeper::LeaseHandle;
use crate::actors::lease_keeper::expiries::AppliedRevoke;
use crate::actors::node_state::{PublishedStore, Publisher};
use crate::actors::raft::{RaftHandle, ToRaft, Waiter};
use crate::actors::watch_hub::feed::Feed;
use rusd_base::{failpoint, pinned_path, release};
use rusd_cluster::members::{Member, Subject, subject};
use rusd_cluster::v2::{Image, Time};
use rusd_obs::metrics::metrics;
use rusd_pb::etcdserverpb::{AlarmType, alarm_request::AlarmAction};
use rusd_pb::raftpb::{Entry, Message};
use rusd_raft::node::StoreWork;
use rusd_state::lease;
use rusd_state::replica::{Agreed, Deed, Done, EntryContent, Replica};

/// An effect of applying entries, for [`StoreState::run_effect`].
pub type StoreEffect = Deed<Waiter>;

/// What StoreActor writes to.
pub struct StoreLinks {
    pub state: Publisher<PublishedStore>,
    pub raft: RaftHandle,
    pub leases: LeaseHandle,
    pub tokens: TokenSink,
}

/// The part of an effect that the caller must carry out, before it runs the next effect.
pub enum StoreIo {
    /// Start the next step of a compaction.
    Compact,
    /// Open the database of the leader's snapshot at this index.
    OpenSnapshot(u64),
    /// The store is another one, with its own v2 tree and compaction.
    Replaced,
    /// It is that of the leader's snapshot at this index.
    SnapshotInstalled(u64),
    /// Send the store as it is now, with this message and v2 tree.
    SendSnapshot(Box<Message>, Image),
    /// The store was given up: get another.
    Lost,
    /// Record on the disk that the store is wrong, for this reason.
    Diverged(String),
    /// The store that was given up for this reason is replaced, and clients are served again.
    Repaired(String),
    /// The cluster has removed this member.
    Removed,
    /// Exit with this error.
    Fatal(String),
}

/// StoreActor's state.
pub struct StoreState {
    pub replica: Replica<Waiter>,
    pub links: StoreLinks,
    /// `None` while there are no watchers; no events are made then.
    feed: Option<Feed>,
}

impl StoreState {
    /// Takes over the recovered state, whose position must be published already.
    pub fn new(recovered: Agreed, links: StoreLinks) -> StoreState {
        let published = &links.state.store;
        let mut replica = Replica::new(links.state.member_id, recovered);
        replica.state.machine.want_events(false);
        replica.resume_after((published.applied_index(), published.applied_term()));
        StoreState { replica, links, feed: None }
    }

    /// Applies what Raft has committed, and calls `observe` after each entry. The effects are to be
    /// run in order. After an error the member must exit.
    pub fn apply(
        &mut self,
        work: StoreWork<Waiter>,
        mut observe: impl FnMut(&Entry, &Done),
    ) -> Result<Vec<StoreEffect>, String> {
        let (state, mut revokes) = (&self.links.state, Vec::new());
        let now = Time::of_day(self.links.raft.clock().unix());
        let effects = self.replica.take(work, now, |entry, done| {
            failpoint::hit(failpoint::STORE_APPLY);
            revokes.extend(AppliedRevoke::of(entry, done));
            if is_outdated(&done.asked) {
                state.publish_outdated(entry.index);
            }
            if done.version_fell {
                state.publish_version_fell(entry.index);
            }
            observe(entry, done);
        });
        if !revokes.is_empty() {
            self.links.leases.revokes_applied(revokes);
        }
        effects
    }

    /// Publishes an effect or sends it to its actor, and returns what is left to do.
    pub fn run_effect(&mut self, effect: StoreEffect) -> Option<StoreIo> {
        let StoreLinks { state, raft, leases, tokens } = &self.links;
        match effect {
            Deed::Events(events) => self.feed.as_ref()?.tell(events),
            Deed::Applied(index, term) => state.publish_applied(index, term),
            Deed::Answers(responses) => {
                for (waiter, result) in responses {
                    let _ = waiter.send(result);
                }
            }
            Deed::Leases(changes) => {
                count_leases(&changes);
                leases.changed(changes);
            }
            Deed::Promoted(term) => {
                state.publish_promoted(term);
                leases.promoted(term);
            }
            Deed::Tokens(change) => {
                state.count_token_change();
                tokens.send(change);
            }
            // The machine has published the users and roles themselves.
            Deed::AuthChanged => state.count_auth_change(),
            Deed::Changed(outcome) => member_log::applied(state, &outcome),
            Deed::Members(members) => state.publish_members(*members),
            Deed::Changes(changes) => raft.send(ToRaft::Changed(changes)),
            Deed::Removed => return Some(StoreIo::Removed),
            Deed::Downgrade(target) => state.publish_downgrade(target),
            Deed::Alarms(alarms) => {
                alarm_log::changed(&state.store.alarms(), &alarms);
                state.publish_alarms(alarms);
            }
            Deed::RaiseNoSpace => {
                tracing::warn!("a write exceeded the space quota: raising the NOSPACE alarm");
                self.raise_no_space();
            }
            Deed::Compact => return Some(StoreIo::Compact),
            Deed::Send(message, tree) => return Some(StoreIo::SendSnapshot(message, tree)),
            Deed::Open { index, term } => {
                tracing::info!(
                    "current-applied-index" = state.store.applied_index(),
                    "incoming-leader-snapshot-index" = index,
                    "incoming-leader-snapshot-term" = term,
                    "applying snapshot"
                );
                metrics().apply_snapshot_in_progress.set(1);
                return Some(StoreIo::OpenSnapshot(index));
            }
            Deed::Restored => {
                leases.restored();
                if let Some(feed) = &self.feed {
                    feed.skip_to(self.replica.state.machine.revision());
                }
                return Some(StoreIo::Replaced);
            }
            Deed::Installed(index) => {
                self.snapshot_installed(index);
                return Some(StoreIo::SnapshotInstalled(index));
            }
            Deed::GaveUp(reason) => return Some(self.lost(&reason)),
            Deed::Diverged(reason) => {
                state.publish_divergence();
                return Some(StoreIo::Diverged(reason));
            }
            Deed::Healed => {
                let reason = state.store.loss_reason().unwrap_or_default();
                if let Some(term) = state.promoted_term() {
                    leases.promoted(term);
                }
                state.publish_loss(None);
                return Some(StoreIo::Repaired(reason));
            }
        }
        None
    }

    /// Sends events to `feed` from the current revision on, or stops making them.
    pub fn set_feed(&mut self, epoch: u64, feed: Option<Feed>) {
        let machine = &mut self.replica.state.machine;
        machine.want_events(feed.is_some());
        if let Some(feed) = &feed {
            feed.begin(epoch, machine.revision());
        }
        self.feed = feed;
    }

    /// Drops waiters whose callers have gone, and hands an idle position to the engine.
    pub fn sweep(&mut self) {
        if self.replica.sweep(Waiter::is_closed) {
            self.raise_no_space();
        }
        self.replica.state.machine.flush_position();
    }

    /// The other members.
    pub fn others(&self) -> Vec<Member> {
        let members = self.replica.state.cluster.members().iter();
        members.filter(|member| member.id != self.links.state.member_id.0).cloned().collect()
    }

    fn raise_no_space(&self) {
        let member = self.links.state.member_id;
        self.links.raft.submit_alarm(AlarmAction::Activate, member, AlarmType::Nospace);
    }

    fn snapshot_installed(&self, index: u64) {
        let Agreed { machine, cluster } = &self.replica.state;
        let members = cluster.members().iter().cloned().collect();
        self.links.raft.send(ToRaft::Installed { index, members });
        self.links.state.publish_installed();
        metrics().apply_snapshot_in_progress.set(0);
        let revision = machine.revision();
        tracing::info!("incoming-leader-snapshot-index" = index, revision, "applied snapshot");
    }

    fn lost(&self, reason: &str) -> StoreIo {
        let reason = pinned_path::resolve(reason).into_owned();
        // A start rebuilds the engine, and there is no peer to copy from.
        if self.others().is_empty() && self.replica.state.machine.is_rebuildable() {
            return StoreIo::Fatal(reason);
        }
        self.links.state.publish_loss(Some(reason.clone()));
        tracing::error!(reason, "gave up the store: no client is served until another is here");
        metrics().store_damaged.set(1);
        StoreIo::Lost
    }
}

/// Whether a member that joins must not get this entry from the log.
fn is_outdated(content: &EntryContent) -> bool {
    match content {
        // 3.6 accepts v2 entries with members' attributes, and 3.7 not always.
        EntryContent::V2(request) => !release::minor().has_v2 || subject(request) == Subject::Tree,
        EntryContent::Change(changed) => changed.depends_on_max_learners(),
        _ => false,
    }
}

fn count_leases(changes: &[lease::Change]) {
    for change in changes {
        match change {
            lease::Change::Granted { ttl, .. } => {
                metrics().lease_granted.inc();
                metrics().lease_ttl.observe(*ttl as f64);
            }
            lease::Change::Revoked { .. } => metrics().lease_revoked.inc(),
            lease::Change::Checkpointed { .. } => {}
        }
    }
}
