//! Takes a new member that has a log through its phases, until it may serve clients.

use super::membership_client::{MembershipClient, call_timeout};
use super::{SelfJoin, back_off, blocking};
use crate::actors::node_state::{NodeState, PublishedLifecycle, Publisher};
use crate::actors::shutdown::{ShutdownHandle, ShutdownReason};
use futures_util::future::join_all;
use rusd_base::url::Url;
use rusd_cluster::self_join::{JoinPhase, SeedState, WaitReason, contact_urls};
use rusd_rafthttp::seed_probe;
use rusd_storage::markers::JoiningMarker;
use std::cell::Cell;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// How often a new member reads the applied membership.
const PHASE_INTERVAL: Duration = Duration::from_millis(50);
/// The pause between two checks that the seeds still list a new member.
const ENTRY_CHECK_PAUSE: Duration = Duration::from_secs(3);

/// A seed's view of a new member's entry. The greatest among the seeds counts.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum EntryState {
    Unknown,
    Listed,
    Removed,
}

impl SelfJoin<'_> {
    /// Promotes a new member once it has caught up, and returns when it serves clients.
    pub async fn finish(
        &self,
        state: &Publisher<PublishedLifecycle>,
        shutdown: &ShutdownHandle,
        marker: JoiningMarker,
    ) {
        let entry = Cell::new(None);
        // A member learns of its removal from the peers that it dials. One whose log names no
        // peer yet dials nobody.
        let check_entry = async {
            loop {
                sleep(ENTRY_CHECK_PAUSE).await;
                let seeds = self.config.initial_cluster.iter();
                let urls = seeds.filter(|(name, _)| *name != self.config.name).flat_map(|it| &it.1);
                let views = join_all(urls.map(|url| self.entry_at(url, state))).await;
                entry.set(views.into_iter().flatten().max());
                if entry.get() == Some(EntryState::Removed) {
                    shutdown.request(ShutdownReason::Removed);
                }
            }
        };
        tokio::select! { () = self.pass_phases(state, &entry) => {}, () = check_entry => {} }
        if let Err(error) = blocking(move || marker.remove().map_err(|it| it.to_string())).await {
            tracing::warn!(error, "failed to remove rusd.joining; the next start tries again");
        }
        self.status.done();
        state.report_join(None);
    }

    async fn pass_phases(
        &self,
        state: &Publisher<PublishedLifecycle>,
        entry: &Cell<Option<EntryState>>,
    ) {
        let (mut pause, seed_count) = (Duration::ZERO, self.config.initial_cluster.len());
        while let Some(phase) = JoinPhase::of(state.member_id, &state.store.members(), seed_count) {
            state.report_join(Some(phase));
            if phase != JoinPhase::Promoting {
                self.status.wait(match (phase, entry.get()) {
                    (JoinPhase::CatchingUp, Some(EntryState::Unknown)) => WaitReason::NotListed,
                    _ => WaitReason::Joining(phase),
                });
                sleep(PHASE_INTERVAL).await;
                continue;
            }
            self.status.wait(self.promote(state).await.err().unwrap_or(WaitReason::Joining(phase)));
            back_off(&mut pause).await;
        }
    }

    /// `None` if the seed at `url` is silent or empty.
    async fn entry_at(&self, url: &Url, state: &NodeState) -> Option<EntryState> {
        let (own, wait) = ((state.cluster_id, state.member_id), self.probe_timeout());
        let seed = seed_probe::probe(&self.connector, &[url.to_string()], wait).await;
        let SeedState::InCluster(_, members) = seed else { return None };
        Some(if members.iter().any(|member| member.id == state.member_id.0) {
            EntryState::Listed
        } else if seed_probe::is_removed(&self.connector, url, own, wait).await {
            EntryState::Removed
        } else {
            EntryState::Unknown
        })
    }

    /// Calls the leader first: with authentication, etcd before 3.5.28 cannot forward a promotion.
    async fn promote(&self, state: &NodeState) -> Result<(), WaitReason> {
        let mut voters = Vec::from_iter(state.store.members().iter().cloned());
        let leader = state.raft.status().leader;
        voters.retain(|member| !member.is_learner);
        voters.sort_by_key(|member| member.id != leader.0);
        let (mut first_failure, mut patience) = (None, Duration::MAX);
        for url in contact_urls(&voters, self.settings.password_file.is_some()) {
            let expected = (state.cluster_id, &voters[..]);
            let connect = MembershipClient::connect(self.config, &self.settings, url, expected);
            let Ok(client) = timeout(patience, connect).await else { continue };
            let promotion = async { client?.promote(state.member_id).await };
            let Err(failure) = promotion.await else { return Ok(()) };
            // The next attempt may succeed there, so a machine that is off must not delay it.
            if matches!(failure, WaitReason::Rejected(_)) {
                patience = call_timeout(self.config);
            }
            first_failure.get_or_insert(failure);
        }
        first_failure.map_or(Ok(()), Err)
    }
}
