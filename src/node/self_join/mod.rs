//! `--self-join`: carries out the decisions of `rusd_cluster::self_join`.
//!
//! [`SelfJoin::initialize`] runs before the recovery, and gives an empty directory its first log.
//! [`SelfJoin::finish`] runs beside the actors, until the new member may serve clients.

mod empty_dir;
mod membership_client;
mod status;

use self::empty_dir::EmptyDir;
use self::membership_client::MembershipClient;
use self::status::StatusReporter;
use crate::actors::node_state::{NodeState, PublishedLifecycle, Publisher};
use crate::node::serve::{self, Listeners, Tls};
use crate::node::{glue, join};
use futures_util::StreamExt as _;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use ring::rand::{SecureRandom as _, SystemRandom};
use rusd_base::ids::{ClusterId, MemberId};
use rusd_base::url::Url;
use rusd_cluster::members::Member;
use rusd_cluster::self_join::{EmptyMember, JoinChange, JoinPhase, ProbeOutcome, WaitReason};
use rusd_config::self_join::SelfJoinConfig;
use rusd_config::settings::{ClusterState, Config};
use rusd_rafthttp::seed_probe;
use rusd_storage::markers::JoiningMarker;
use rusd_transport::tls::Connector;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::sleep;

/// The pause between attempts grows by the step, up to the maximum. Attempts never end, since a
/// process that exited would only be started again.
const RETRY_PAUSE_STEP: Duration = Duration::from_millis(50);
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(2);
/// The pause after a failed founding, each attempt at which may read a whole snapshot.
const FOUNDING_RETRY_PAUSE: Duration = Duration::from_secs(5);
/// How often a new member reads the applied membership.
const PHASE_INTERVAL: Duration = Duration::from_millis(50);
/// Each step of a probe may take this much longer than an election timeout, as a peer's dial does.
const PROBE_TIMEOUT_BASE: Duration = Duration::from_secs(1);

/// The self-join of one process.
pub struct SelfJoin<'a> {
    config: &'a Config,
    settings: SelfJoinConfig,
    connector: Connector,
    status: StatusReporter,
}

/// The response to this member's MemberAdd.
struct AddedLearner {
    cluster: ClusterId,
    id: MemberId,
    members: Vec<Member>,
}

impl<'a> SelfJoin<'a> {
    /// `connector` reaches the peer ports.
    pub fn new(config: &'a Config, settings: SelfJoinConfig, connector: Connector) -> Self {
        SelfJoin { config, settings, connector, status: StatusReporter::default() }
    }

    /// If the data directory is empty, waits until it can found or join the cluster, and writes the
    /// first log. Returns the peers of that new member, or `None` if the directory has data.
    pub async fn initialize(
        &self,
        tls: &Tls,
        listeners: &Listeners,
    ) -> Result<Option<Vec<Member>>, String> {
        let config = self.config.clone();
        let Some(dir) = blocking(move || EmptyDir::open(&config)).await? else { return Ok(None) };
        let (mut own, mut pause) = (self.empty_member()?, Duration::ZERO);
        self.status.set_report(Some(own.report()));
        self.status.wait(WaitReason::Probing);
        let _serving = serve::waiting(tls, listeners, self.status.subscribe());
        loop {
            match self.attempt(&mut own, &dir).await {
                Ok(peers) => {
                    self.status.set_report(None);
                    return Ok(Some(peers));
                }
                // The directory is no longer empty, and only the recovery may judge it.
                Err(reason) if dir.has_wal() => return Err(reason.to_string()),
                Err(reason) => self.status.wait(reason),
            }
            back_off(&mut pause).await;
        }
    }

    fn empty_member(&self) -> Result<EmptyMember, String> {
        let config = Config { initial_cluster_state: ClusterState::New, ..self.config.clone() };
        config.check_bootstrap(|_, _| Err("--self-join compares them as text".to_owned()))?;
        let texts = |urls: Vec<Url>| urls.iter().map(Url::to_string).collect();
        let seeds = config.initial_cluster.into_iter().map(|(name, urls)| (name, texts(urls)));
        let (token, nonce) = (&config.initial_cluster_token, u64::from_ne_bytes(random()?));
        Ok(EmptyMember::new(&config.name, seeds.collect(), token, self.settings.may_found, nonce))
    }

    /// One round of probes, and what follows from it.
    async fn attempt(
        &self,
        own: &mut EmptyMember,
        dir: &EmptyDir,
    ) -> Result<Vec<Member>, WaitReason> {
        let timeout = PROBE_TIMEOUT_BASE + Duration::from_millis(self.config.election_timeout_ms);
        let probes =
            own.other_seeds().map(|(_, urls)| seed_probe::probe(&self.connector, urls, timeout));
        let outcome = own.after_probes(&join_all(probes).await);
        self.status.set_report(Some(own.report()));
        match outcome {
            ProbeOutcome::Wait(reason) => Err(reason),
            ProbeOutcome::Found => self.found(own, dir.clone()).await.map(|()| Vec::new()),
            ProbeOutcome::Join(cluster, contacts) => {
                // A learner that cannot start would keep other members from joining.
                let checked = dir.clone();
                blocking(move || checked.check_writable()).await.map_err(WaitReason::Storage)?;
                let AddedLearner { cluster, id, members } =
                    self.join(own, cluster, &contacts).await?;
                let dir = dir.clone();
                blocking(move || dir.join(cluster, id)).await.map_err(WaitReason::Storage)?;
                Ok(members)
            }
        }
    }

    async fn found(&self, own: &EmptyMember, dir: EmptyDir) -> Result<(), WaitReason> {
        let password = membership_client::root_password(&self.settings)?;
        let (config, urls) = (self.config.clone(), own.peer_urls().to_vec());
        let snapshot = self.settings.snapshot.clone();
        let found = move || dir.found(&config, urls, snapshot.as_deref(), password.as_deref());
        let Err(reason) = blocking(found).await.map_err(WaitReason::Storage) else { return Ok(()) };
        self.status.wait(reason.clone());
        sleep(FOUNDING_RETRY_PAUSE).await;
        Err(reason)
    }

    /// Lists the members at all contacts at once, and tries those that respond in turn: each
    /// judges a change by its own connections.
    async fn join(
        &self,
        own: &EmptyMember,
        cluster: ClusterId,
        contacts: &[Member],
    ) -> Result<AddedLearner, WaitReason> {
        let urls = BTreeSet::from_iter(contacts.iter().flat_map(|member| &member.client_urls));
        let mut lists = FuturesUnordered::from_iter(urls.into_iter().map(async |url| {
            let client = MembershipClient::connect(self.config, &self.settings, url, cluster)?;
            client.list().await.map(|members| (client, members))
        }));
        let mut reason = WaitReason::NoQuorum("no other voter has started".to_owned());
        while let Some(listed) = lists.next().await {
            match listed {
                Ok((client, members)) => match self.replace_entry(own, &client, members).await {
                    Ok(added) => return Ok(added),
                    Err(failure) => reason = failure,
                },
                // A member that is down says less than one that has responded.
                Err(failure) if matches!(reason, WaitReason::NoQuorum(_)) => reason = failure,
                Err(_) => {}
            }
        }
        Err(reason)
    }

    async fn replace_entry(
        &self,
        own: &EmptyMember,
        client: &MembershipClient,
        mut members: Vec<Member>,
    ) -> Result<AddedLearner, WaitReason> {
        let change = own.next_change(&members)?;
        members.retain(|member| member.is_started() && !own.is_former_entry(member));
        let peers = glue::AskPeers::new(self.connector.clone());
        if blocking(move || Ok(join::is_joinable(&Vec::from_iter(&members), &peers))).await
            != Ok(true)
        {
            return Err(WaitReason::IncompatibleVersion);
        }
        if let JoinChange::Remove(former) = change {
            client.remove(former).await?;
            tracing::warn!("member-id" = %former, "self-join: removed this member's former entry");
        }
        client.add_learner(own.peer_urls()).await
    }

    /// Promotes a new member once it has caught up, and returns when it serves clients.
    pub async fn finish(&self, state: &Publisher<PublishedLifecycle>, marker: JoiningMarker) {
        let (mut pause, seed_count) = (Duration::ZERO, self.config.initial_cluster.len());
        while let Some(phase) = JoinPhase::of(state.member_id, &state.store.members(), seed_count) {
            state.report_join(Some(phase));
            if phase != JoinPhase::Promoting {
                self.status.wait(WaitReason::Joining(phase));
                sleep(PHASE_INTERVAL).await;
                continue;
            }
            self.status.wait(self.promote(state).await.err().unwrap_or(WaitReason::Joining(phase)));
            back_off(&mut pause).await;
        }
        if let Err(error) = blocking(move || marker.remove().map_err(|it| it.to_string())).await {
            tracing::warn!(error, "failed to remove rusd.joining; the next start tries again");
        }
        self.status.done();
        state.report_join(None);
    }

    /// Calls the leader first: with authentication, etcd before 3.5.28 cannot forward a promotion.
    async fn promote(&self, state: &NodeState) -> Result<(), WaitReason> {
        let mut voters = Vec::from_iter(state.store.members().iter().cloned());
        let leader = state.raft.standing().leader;
        voters.retain(|member| !member.is_learner);
        voters.sort_by_key(|member| member.id != leader.0);
        let mut first_failure = None;
        for url in voters.iter().flat_map(|member| &member.client_urls) {
            let client =
                MembershipClient::connect(self.config, &self.settings, url, state.cluster_id)?;
            let Err(failure) = client.promote(state.member_id).await else { return Ok(()) };
            first_failure.get_or_insert(failure);
        }
        first_failure.map_or(Ok(()), Err)
    }

    /// Keeps a removed member alive and not ready, until `stop`. If it exited, it would be
    /// restarted for ever; if it joined again, it would undo its operator's removal.
    pub async fn stay_removed(&self, tls: &Tls, stop: impl Future) -> Result<(), String> {
        self.status.wait(WaitReason::Removed);
        // The stopped member's tasks may still be closing its ports.
        let mut pause = Duration::ZERO;
        let listeners = loop {
            match serve::bind(self.config) {
                Err(_) if pause < RETRY_PAUSE_MAX => back_off(&mut pause).await,
                bound => break bound?,
            }
        };
        let _serving = serve::waiting(tls, &listeners, self.status.subscribe());
        let report = async {
            loop {
                self.status.wait(WaitReason::Removed);
                sleep(RETRY_PAUSE_MAX).await;
            }
        };
        tokio::select! { () = report => {}, _ = stop => {} }
        Ok(())
    }
}

async fn back_off(pause: &mut Duration) {
    *pause = RETRY_PAUSE_MAX.min(*pause + RETRY_PAUSE_STEP);
    sleep(*pause).await;
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, String> + Send + 'static,
) -> Result<T, String> {
    let result = tokio::task::spawn_blocking(work).await.map_err(|error| error.to_string())?;
    result.map_err(|error| rusd_base::pinned_path::resolve(&error).into_owned())
}

fn random<const N: usize>() -> Result<[u8; N], String> {
    let mut bytes = [0; N];
    SystemRandom::new().fill(&mut bytes).map_err(|_| "the system has no random numbers")?;
    Ok(bytes)
}
