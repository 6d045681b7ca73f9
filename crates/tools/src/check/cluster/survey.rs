//! What the members of a cluster tell: by gRPC, on their pages of metrics, and in handshakes.

use crate::member_metrics::MemberMetrics;
use futures_util::future::join_all;
use rusd_base::clock::{Clock as _, SystemClock};
use rusd_base::error::Error;
use rusd_base::url::Url;
use rusd_client::{Client, ConnectOptions, Members};
use rusd_pb::etcdserverpb as rpc;
use rusd_transport::tls::{Connector, TlsInfo};
use std::cell::Cell;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// A member reads its whole store for a hash.
const HASH_TIMEOUT: Duration = Duration::from_secs(120);
/// The pause between two requests for the hash of a learner that has not reached the revision.
const CATCH_UP_PAUSE: Duration = Duration::from_millis(50);
/// How the series begin in which a rusd tells of its files of certificates.
const EXPIRY_SERIES: &str = "rusd_certificate_expiry_timestamp_seconds{file=\"";

/// Times are seconds since 1970.
#[derive(Debug, Default)]
pub struct Survey {
    pub now: i64,
    pub members: Vec<Seen>,
    /// An index that was committed before any member's status was taken.
    pub committed: u64,
    /// Up to which stores were hashed.
    pub revision: i64,
    /// Certificates by where they are, and when they end.
    pub expiries: BTreeMap<String, i64>,
    /// Endpoints at which a member of another cluster answers.
    pub strangers: Vec<String>,
    /// Endpoints that have no leader, if none returned the member list.
    pub leaderless: Vec<String>,
}

/// One member.
#[derive(Debug)]
pub struct Seen {
    pub listed: rpc::Member,
    pub status: Result<rpc::StatusResponse, String>,
    pub hash: Result<rpc::HashKvResponse, String>,
    pub page: Result<MemberMetrics, String>,
}

/// An endpoint that has answered.
struct Reached {
    client: Client,
    url: String,
    header: rpc::ResponseHeader,
    committed: u64,
    has_leader: bool,
}

struct Asker<'a> {
    access: &'a ConnectOptions,
    tls: TlsInfo,
}

/// Surveys all members, and counts them in `progress` as (done, total). Fails if no endpoint
/// returns the member list or reports that it has no leader.
pub async fn take(access: &ConnectOptions, progress: &Cell<(u64, u64)>) -> Result<Survey, String> {
    let tls = access.tls();
    tls.client_config(&[]).map_err(|error| error.to_string())?;
    let asker = Asker { access, tls };
    let given = join_all(access.endpoints.iter().map(|endpoint| asker.reach(endpoint, None))).await;
    let (list, voter) = match member_list(access, &given).await {
        Ok(found) => found,
        Err(error) => return leaderless_survey(access).await.ok_or(error),
    };
    let cluster_id = list.header.unwrap_or_default().cluster_id;
    let (ours, strangers): (Vec<_>, Vec<_>) =
        given.into_iter().flatten().partition(|one| one.header.cluster_id == cluster_id);
    let mut ours = BTreeMap::from_iter(ours.into_iter().map(|one| (one.header.member_id, one)));
    let finds = list.members.iter().map(|member| {
        asker.find(member, ours.remove(&member.id), member.is_learner.then_some(&voter))
    });
    let all = join_all(finds).await;

    let voters = all.iter().zip(&list.members).filter(|(_, member)| !member.is_learner);
    let revisions = voters.filter_map(|(one, _)| Some(one.as_ref().ok()?.header.revision));
    let mut survey = Survey {
        now: SystemClock.unix().as_secs() as i64,
        committed: all.iter().flatten().map(|one| one.committed).max().unwrap_or(0),
        revision: revisions.min().unwrap_or(0),
        strangers: strangers.into_iter().map(|one| one.url).collect(),
        ..Survey::default()
    };
    progress.set((0, all.len() as u64));
    let inspect = async |(listed, one)| {
        let seen = asker.ask(listed, one, survey.revision).await;
        progress.update(|(done, total)| (done + 1, total));
        seen
    };
    survey.members = join_all(list.members.into_iter().zip(all).map(&inspect)).await;
    let theirs = join_all(survey.members.iter().map(|seen| asker.expiries(seen))).await;
    let own =
        asker.tls.expiries().into_iter().map(|(file, end)| (format!("in {}", file.display()), end));
    survey.expiries = own.chain(theirs.into_iter().flatten()).collect();
    Ok(survey)
}

/// Finds the endpoints without a leader by their metrics. Since etcd 3.5.28 even the status needs a
/// login, which needs a leader.
async fn leaderless_survey(access: &ConnectOptions) -> Option<Survey> {
    let probe = async |endpoint: &String| {
        let client = Client::connect(access, std::slice::from_ref(endpoint)).ok()?;
        let url = client.members().urls().concat();
        let metrics = MemberMetrics::at(access, &url).await.ok()?;
        metrics.lacks_leader().then_some(url)
    };
    let urls = join_all(access.endpoints.iter().map(&probe)).await;
    let leaderless = Vec::from_iter(urls.into_iter().flatten());
    (!leaderless.is_empty()).then(|| Survey { leaderless, ..Survey::default() })
}

/// The first member list, and the endpoint that returned it. That is a voter: learners return none.
async fn member_list(
    access: &ConnectOptions,
    given: &[Result<Reached, String>],
) -> Result<(rpc::MemberListResponse, Members), String> {
    let mut refusals = Vec::new();
    for one in given {
        match one {
            Ok(one) => match one.member_list(access).await {
                Ok(list) => return Ok((list, one.client.members().clone())),
                Err(error) => refusals.push(format!("{}: {error}", one.url)),
            },
            Err(error) => refusals.push(error.clone()),
        }
    }
    Err(refusals.join("; "))
}

impl Reached {
    /// Logs in only if there is a leader, without which a login times out.
    async fn member_list(
        &self,
        access: &ConnectOptions,
    ) -> Result<rpc::MemberListResponse, String> {
        if self.has_leader {
            return self.client.member_list().await;
        }
        Client::new(self.client.members().clone(), access.command_timeout).member_list().await
    }
}

fn with_login_at(client: Client, voter: Option<&Members>) -> Client {
    match voter {
        Some(voter) => client.with_login_at(voter.clone()),
        None => client,
    }
}

impl Asker<'_> {
    /// Logs in at `voter`, if that is given, and else at the endpoint.
    async fn reach(&self, endpoint: &str, voter: Option<&Members>) -> Result<Reached, String> {
        let client = Client::connect(self.access, &[endpoint.to_owned()]);
        let client = with_login_at(client.map_err(|error| error.to_string())?, voter);
        let url = client.members().urls().concat();
        let status = match client.status().await {
            Ok(status) => status,
            Err(error) => {
                return Err(format!("{url}: {}", self.access.explain(&url, &error).await));
            }
        };
        Ok(Reached {
            client,
            url,
            header: status.header.unwrap_or_default(),
            committed: status.raft_index,
            has_leader: status.leader != 0,
        })
    }

    /// At the endpoint that was given for a member, or else at those that it advertises.
    async fn find(
        &self,
        member: &rpc::Member,
        given: Option<Reached>,
        voter: Option<&Members>,
    ) -> Result<Reached, String> {
        let given = given.map(|one| Reached { client: with_login_at(one.client, voter), ..one });
        let mut found = given.ok_or_else(|| "it has never started".to_owned());
        for url in &member.client_ur_ls {
            if found.is_err() {
                found = self.reach(url, voter).await.and_then(|one| {
                    match one.header.member_id == member.id {
                        true => Ok(one),
                        false => Err(format!("another member answers at {url}")),
                    }
                });
            }
        }
        found
    }

    async fn ask(
        &self,
        listed: rpc::Member,
        reached: Result<Reached, String>,
        revision: i64,
    ) -> Seen {
        match reached {
            Ok(Reached { client, url, .. }) => Seen {
                status: client.status().await,
                hash: match listed.is_learner {
                    true => self.learner_hash(&client, revision).await,
                    false => client.hash_kv(revision, HASH_TIMEOUT).await,
                },
                // Behind the hash, which has met any damage that there is.
                page: MemberMetrics::at(self.access, &url).await,
                listed,
            },
            Err(why) => {
                // It may run, and only lack the leader for a login.
                let page = MemberMetrics::of(self.access, &listed).await;
                Seen { listed, status: Err(why.clone()), hash: Err(why), page }
            }
        }
    }

    /// Gives a learner the command timeout to reach `revision`, which the voters have.
    async fn learner_hash(
        &self,
        learner: &Client,
        revision: i64,
    ) -> Result<rpc::HashKvResponse, String> {
        let deadline = SystemClock.now() + self.access.command_timeout;
        loop {
            match learner.learner_hash_kv(revision, HASH_TIMEOUT).await {
                Err(error) if error == Error::FutureRev.text() => {}
                result => return result,
            }
            if SystemClock.now() >= deadline {
                return Err(format!("it has not reached revision {revision}"));
            }
            tokio::time::sleep(CATCH_UP_PAUSE).await;
        }
    }

    /// A rusd tells of all its files. Of others the certificates are seen that their ports show.
    async fn expiries(&self, seen: &Seen) -> Vec<(String, i64)> {
        let rpc::Member { name, client_ur_ls: client_urls, peer_ur_ls: peer_urls, .. } =
            &seen.listed;
        let told = seen.page.iter().flat_map(|page| &page.series).filter_map(|(series, end)| {
            let file = series.strip_prefix(EXPIRY_SERIES)?.strip_suffix("\"}")?;
            Some((format!("of {name} in {file}"), *end as i64))
        });
        let mut expiries: Vec<_> = told.collect();
        if expiries.is_empty() {
            // Nothing is sent: one that has ended is to be seen, too.
            let tls = TlsInfo { insecure_skip_verify: true, ..self.tls.clone() };
            let connector = Connector::new(Arc::new(tls), Vec::new());
            let urls = client_urls.iter().chain(peer_urls).filter_map(|url| Url::parse(url).ok());
            for url in urls.filter(|url| url.scheme == "https") {
                expiries.extend(
                    connector.expiry(&url).await.map(|end| (format!("of {name} at {url}"), end)),
                );
            }
        }
        expiries
    }
}
