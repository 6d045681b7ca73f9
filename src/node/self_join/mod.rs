//! `--self-join`: carries out the decisions of `rusd_cluster::self_join`.
//!
//! [`SelfJoin::initialize`] runs before the recovery, and gives an empty directory its first log.
//! [`SelfJoin::finish`] runs beside the actors, until the new member may serve clients.

mod data_paths;
mod empty_dir;
mod finish;
mod identify;
mod membership_client;
mod peer_port;
mod replace;
mod status;

use self::data_paths::DataPaths;
use self::empty_dir::EmptyDir;
use self::peer_port::PeerPort;
use self::status::StatusReporter;
use crate::node::serve::{self, Listeners, Tls};
use futures_util::future::join_all;
use ring::rand::{SecureRandom as _, SystemRandom};
use rusd_base::clock::{Clock as _, SystemClock};
use rusd_base::ids::{ClusterId, MemberId};
use rusd_base::url::Url;
use rusd_cluster::members::Member;
use rusd_cluster::self_join::{EmptyMember, FoundingFlags, ProbeOutcome, SeedState, WaitReason};
use rusd_config::self_join::SelfJoinConfig;
use rusd_config::settings::{ClusterState, Config};
use rusd_rafthttp::seed_probe::{self, EmptyResponse};
use rusd_transport::tls::Connector;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::time::sleep;

/// The pause between attempts grows by the step, up to the maximum. Attempts never end, since a
/// process that exited would only be started again.
const RETRY_PAUSE_STEP: Duration = Duration::from_millis(50);
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(2);
/// The pause after a failed founding, each attempt at which may read a whole snapshot.
const FOUNDING_RETRY_PAUSE: Duration = Duration::from_secs(5);
/// Before a founding, a process listens for Raft dials this much longer than one of them may hang.
const LISTEN_TIME_BASE: Duration = Duration::from_secs(1);
/// Each step of a probe may take this much longer than an election timeout, as a peer's dial does.
const PROBE_TIMEOUT_BASE: Duration = Duration::from_secs(1);

/// The self-join of one process.
pub struct SelfJoin<'a> {
    config: &'a Config,
    settings: SelfJoinConfig,
    connector: Connector,
    status: StatusReporter,
    peer_port: Arc<PeerPort>,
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
        let peer_port = Arc::new(PeerPort::new(DataPaths::of(config)));
        SelfJoin { config, settings, connector, status: StatusReporter::default(), peer_port }
    }

    /// If the data directory is empty, waits until it can found or join the cluster, and writes the
    /// first log. Returns the peers of that new member, or `None` if the directory has data.
    pub async fn initialize(
        &self,
        tls: &Tls,
        listeners: &Listeners,
    ) -> Result<Option<Vec<Member>>, String> {
        let Some(mut dir) = self.open_dir().await? else { return Ok(None) };
        let (mut own, mut pause) = (self.empty_member()?, Duration::ZERO);
        own.set_flags(&self.config.name, Some(self.flags()));
        self.publish_report(&own);
        self.status.wait(WaitReason::Probing);
        let _serving =
            serve::waiting(tls, listeners, self.status.subscribe(), self.peer_port.clone());
        let listen_until = SystemClock.now() + LISTEN_TIME_BASE + self.probe_timeout();
        loop {
            match self.attempt(&mut own, &dir, listen_until).await {
                Ok(peers) => {
                    self.status.set_report(None);
                    return Ok(Some(peers));
                }
                Err(reason) => self.status.wait(reason),
            }
            back_off(&mut pause).await;
            let checked = dir.clone();
            if blocking(move || checked.check_unchanged()).await.is_err() {
                drop(dir);
                let Some(reopened) = self.reopen_dir().await? else { return Ok(None) };
                dir = reopened;
            }
        }
    }

    async fn open_dir(&self) -> Result<Option<EmptyDir>, String> {
        let config = self.config.clone();
        blocking(move || EmptyDir::open(&config)).await
    }

    /// Opens what the configured paths lead to now, once nobody copies files there.
    async fn reopen_dir(&self) -> Result<Option<EmptyDir>, String> {
        self.status.set_report(None);
        loop {
            tracing::warn!(
                "self-join: the data directory has changed; waiting until it is at rest"
            );
            let paths = DataPaths::of(self.config);
            if blocking(move || Ok(paths.are_quiet())).await? {
                return self.open_dir().await;
            }
        }
    }

    fn flags(&self) -> FoundingFlags {
        let SelfJoinConfig { snapshot, password_file, .. } = &self.settings;
        FoundingFlags { has_snapshot: snapshot.is_some(), has_password: password_file.is_some() }
    }

    fn publish_report(&self, own: &EmptyMember) {
        let (report, flags) = (own.report().clone(), Some(self.flags()));
        self.status.set_report(Some(EmptyResponse { report, flags }));
    }

    fn empty_member(&self) -> Result<EmptyMember, String> {
        let config = Config { initial_cluster_state: ClusterState::New, ..self.config.clone() };
        config.check_bootstrap(|_, _| Err("--self-join compares them as text".to_owned()))?;
        let texts = |urls: Vec<Url>| urls.iter().map(Url::to_string).collect();
        let seeds = config.initial_cluster.into_iter().map(|(name, urls)| (name, texts(urls)));
        let (token, nonce) = (&config.initial_cluster_token, u64::from_ne_bytes(random()?));
        Ok(EmptyMember::new(&config.name, seeds.collect(), token, self.settings.may_found, nonce))
    }

    fn probe_timeout(&self) -> Duration {
        PROBE_TIMEOUT_BASE + Duration::from_millis(self.config.election_timeout_ms)
    }

    /// Probes the other seeds, and gives `own` their flags and the dials that have arrived.
    async fn probe_seeds(&self, own: &mut EmptyMember) -> Vec<SeedState> {
        let probes = own.other_seeds().map(async |(name, urls)| {
            let probe = seed_probe::probe_with_flags(&self.connector, urls, self.probe_timeout());
            (name.clone(), probe.await)
        });
        let (responses, mut round) = (join_all(probes).await, Vec::new());
        for (name, (state, flags)) in responses {
            own.set_flags(&name, flags);
            round.push(state);
        }
        own.set_dials(self.peer_port.recent_dials());
        round
    }

    async fn probe_own_urls(&self, own: &EmptyMember) -> Vec<SeedState> {
        let probe = |url| seed_probe::probe(&self.connector, url, self.probe_timeout());
        join_all(own.peer_urls().chunks(1).map(probe)).await
    }

    /// One round of probes, and what follows from it.
    async fn attempt(
        &self,
        own: &mut EmptyMember,
        dir: &EmptyDir,
        listen_until: Instant,
    ) -> Result<Vec<Member>, WaitReason> {
        let round = self.probe_seeds(own).await;
        let outcome = own.after_probes(&round);
        self.publish_report(own);
        match outcome {
            ProbeOutcome::Wait(reason) => Err(reason),
            ProbeOutcome::Found if SystemClock.now() < listen_until => {
                sleep(listen_until.saturating_duration_since(SystemClock.now())).await;
                Err(WaitReason::Probing)
            }
            ProbeOutcome::Found => self.found(own, dir.clone()).await.map(|()| Vec::new()),
            ProbeOutcome::Join(cluster, contacts) => {
                let AddedLearner { cluster, id, members } =
                    self.join(own, dir, &round, (cluster, &contacts)).await?;
                let dir = dir.clone();
                blocking(move || dir.join(cluster, id)).await.map_err(WaitReason::Storage)?;
                if let Some(path) = &self.settings.snapshot {
                    let snapshot = path.display();
                    tracing::info!(%snapshot, "self-join: only a founder reads the snapshot");
                }
                Ok(members)
            }
        }
    }

    async fn found(&self, own: &EmptyMember, dir: EmptyDir) -> Result<(), WaitReason> {
        own.check_own_urls(&self.probe_own_urls(own).await, None)?;
        let mut requests = Vec::new();
        if let Some(password) = membership_client::root_password(&self.settings)? {
            let cost = self.config.bcrypt_cost;
            let hashed = blocking(move || empty_dir::enable_auth(&password, cost)).await;
            requests = hashed.map_err(WaitReason::Credentials)?;
        }
        let (urls, snapshot) = (own.peer_urls().to_vec(), self.settings.snapshot.clone());
        let found = move || dir.found(urls, snapshot.as_deref(), requests);
        let Err(reason) = blocking(found).await.map_err(WaitReason::Storage) else { return Ok(()) };
        self.status.wait(reason.clone());
        sleep(FOUNDING_RETRY_PAUSE).await;
        Err(reason)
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
        let _serving =
            serve::waiting(tls, &listeners, self.status.subscribe(), self.peer_port.clone());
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
