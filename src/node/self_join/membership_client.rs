//! etcd's membership calls, made as root at another member's client URL.

use super::{AddedLearner, identify};
use rpc::cluster_client::ClusterClient;
use rusd_base::ids::{ClusterId, MemberId};
use rusd_client::{Client, ConnectOptions, Login};
use rusd_cluster::members::Member;
use rusd_cluster::self_join::WaitReason;
use rusd_config::Config;
use rusd_config::self_join::SelfJoinConfig;
use rusd_pb::etcdserverpb as rpc;
use std::io::Read as _;
use std::time::Duration;

pub const ROOT: &str = "root";
/// A call may take this much longer than two election timeouts. It is shorter than etcd's request
/// timeout, because a call that went to a dead leader gets no response.
const CALL_TIMEOUT_BASE: Duration = Duration::from_secs(2);
/// Bytes of the password file that are read. bcrypt takes 72.
const PASSWORD_FILE_BYTES_MAX: u64 = 4096;

/// Reads `--self-join-password-file`, without the line end and the byte order mark that editors
/// add. It is read for each attempt, so a corrected file needs no restart.
pub fn root_password(settings: &SelfJoinConfig) -> Result<Option<String>, WaitReason> {
    let Some(path) = &settings.password_file else { return Ok(None) };
    let unusable = |why: String| WaitReason::Credentials(format!("{}: {why}", path.display()));
    let text = std::fs::File::open(path)
        .and_then(|file| std::io::read_to_string(file.take(PASSWORD_FILE_BYTES_MAX)))
        .map_err(|error| unusable(error.to_string()))?;
    match text.trim_start_matches('\u{feff}').trim_end_matches(['\r', '\n']) {
        "" => Err(unusable("the file is empty".to_owned())),
        password => Ok(Some(password.to_owned())),
    }
}

pub fn call_timeout(config: &Config) -> Duration {
    CALL_TIMEOUT_BASE + 2 * Duration::from_millis(config.election_timeout_ms)
}

/// A connection to one client URL of the cluster with a known ID.
pub struct MembershipClient {
    client: Client,
    url: String,
    cluster: ClusterId,
    timeout: Duration,
}

impl MembershipClient {
    /// Connects, and checks that `url` leads to `cluster`, which has these `voters` or more.
    pub async fn connect(
        config: &Config,
        settings: &SelfJoinConfig,
        url: &str,
        (cluster, voters): (ClusterId, &[Member]),
    ) -> Result<MembershipClient, WaitReason> {
        let timeout = call_timeout(config);
        let is_self_signed = config.client_tls.auto_tls && config.client_tls.is_empty();
        let options = ConnectOptions {
            endpoints: vec![url.to_owned()],
            cacert: settings.trusted_ca_file.clone(),
            cert: settings.cert_file.clone(),
            key: settings.key_file.clone(),
            insecure_transport: true,
            // No client can verify the certificates of --auto-tls.
            insecure_skip_tls_verify: is_self_signed && settings.trusted_ca_file.is_none(),
            login: root_password(settings)?.map(|password| Login { name: ROOT.into(), password }),
            dial_timeout: CALL_TIMEOUT_BASE,
            command_timeout: timeout,
        };
        let client = Client::connect(&options, &options.endpoints)
            .map_err(|error| WaitReason::Credentials(error.to_string()))?;
        let client = MembershipClient { client, url: url.to_owned(), cluster, timeout };
        client.check_identity(voters.len() <= config.initial_cluster.len() / 2).await?;
        Ok(client)
    }

    /// IMPORTANT: before the first call of `self.client`, which sends the password.
    async fn check_identity(&self, may_await_voters: bool) -> Result<(), WaitReason> {
        let status = identify::status_header(self.client.members(), self.timeout).await;
        match status.map_err(|error| self.failure(&error, WaitReason::Unreachable)) {
            Err(WaitReason::Credentials(_)) => {}
            header => return self.check_cluster(header?),
        }
        match identify::watch_header(self.client.members(), self.timeout).await {
            // The members of a new cluster serve no watch until enough others have joined.
            None if may_await_voters => Ok(()),
            None => Err(self.failure("it does not name its cluster", WaitReason::Unreachable)),
            header => self.check_cluster(header),
        }
    }

    /// The linearizable member list.
    pub async fn list(&self) -> Result<Vec<Member>, WaitReason> {
        let call = async |members, request| ClusterClient::new(members).member_list(request).await;
        let request = rpc::MemberListRequest { linearizable: true };
        let response = self.client.unary(self.timeout, request, call).await;
        let response = response.map_err(|error| self.failure(&error, WaitReason::Unreachable))?;
        self.check_cluster(response.header)?;
        Ok(response.members.into_iter().map(Member::from).collect())
    }

    pub async fn remove(&self, id: MemberId) -> Result<(), WaitReason> {
        let call =
            async |members, request| ClusterClient::new(members).member_remove(request).await;
        let response = self.client.unary(self.timeout, rpc::MemberRemoveRequest { id: id.0 }, call);
        response.await.map(drop).map_err(|error| self.failure(&error, WaitReason::Rejected))
    }

    pub async fn add_learner(&self, peer_urls: &[String]) -> Result<AddedLearner, WaitReason> {
        let call = async |members, request| ClusterClient::new(members).member_add(request).await;
        let request = rpc::MemberAddRequest { peer_ur_ls: peer_urls.to_vec(), is_learner: true };
        let response = self.client.unary(self.timeout, request, call).await;
        let response = response.map_err(|error| self.failure(&error, WaitReason::Rejected))?;
        self.check_cluster(response.header)?;
        let Some(added) = response.member else {
            return Err(self.failure("the response names no member", WaitReason::Rejected));
        };
        let members = response.members.into_iter().map(Member::from).collect();
        Ok(AddedLearner { cluster: self.cluster, id: MemberId(added.id), members })
    }

    pub async fn promote(&self, id: MemberId) -> Result<(), WaitReason> {
        let call =
            async |members, request| ClusterClient::new(members).member_promote(request).await;
        let request = rpc::MemberPromoteRequest { id: id.0 };
        let response = self.client.unary(self.timeout, request, call).await;
        response.map(drop).map_err(|error| self.failure(&error, WaitReason::Rejected))
    }

    /// A client URL such as `localhost:2379` may lead to another cluster than the peer URL does.
    fn check_cluster(&self, header: Option<rpc::ResponseHeader>) -> Result<(), WaitReason> {
        let found = ClusterId(header.unwrap_or_default().cluster_id);
        if found == self.cluster {
            return Ok(());
        }
        let both = vec![("the peer URLs".to_owned(), self.cluster), (self.url.clone(), found)];
        Err(WaitReason::ClustersDiffer(both))
    }

    fn failure(&self, error: &str, otherwise: fn(String) -> WaitReason) -> WaitReason {
        WaitReason::of_failed_call(format!("{}: {error}", self.url), otherwise)
    }
}
