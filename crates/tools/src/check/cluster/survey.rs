//! What the members of a cluster tell: by gRPC, on their pages of metrics, and in handshakes.

use futures_util::future::join_all;
use rusd_base::clock::{Clock as _, SystemClock};
use rusd_base::url::Url;
use rusd_client::{Client, ConnectOptions};
use rusd_pb::etcdserverpb as rpc;
use rusd_transport::tls::{Connector, TlsInfo};
use rusd_transport::web::{Question, Web};
use std::cell::Cell;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

/// A member reads its whole store for a hash.
const HASH_TIMEOUT: Duration = Duration::from_secs(120);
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
}

/// One member.
#[derive(Debug)]
pub struct Seen {
    pub listed: rpc::Member,
    pub status: Result<rpc::StatusResponse, String>,
    pub hash: Result<rpc::HashKvResponse, String>,
    pub page: Result<Page, String>,
}

/// Its page of metrics.
#[derive(Debug, Default)]
pub struct Page {
    pub series: BTreeMap<String, f64>,
    /// Between how many seconds its clock is ahead of this machine's.
    pub clock: Option<Range<f64>>,
}

/// An endpoint that has answered.
struct Reached {
    client: Client,
    url: String,
    header: rpc::ResponseHeader,
    committed: u64,
}

struct Asker<'a> {
    access: &'a ConnectOptions,
    tls: TlsInfo,
}

/// Surveys all members, and counts them in `progress` as (done, total). Fails if no endpoint
/// returns the member list.
pub async fn take(access: &ConnectOptions, progress: &Cell<(u64, u64)>) -> Result<Survey, String> {
    let tls = access.tls();
    tls.client_config(&[]).map_err(|error| error.to_string())?;
    let asker = Asker { access, tls };
    let given = join_all(access.endpoints.iter().map(|endpoint| asker.reach(endpoint))).await;
    let list = member_list(&given).await?;
    let cluster_id = list.header.unwrap_or_default().cluster_id;
    let (ours, strangers): (Vec<_>, Vec<_>) =
        given.into_iter().flatten().partition(|one| one.header.cluster_id == cluster_id);
    let mut ours = BTreeMap::from_iter(ours.into_iter().map(|one| (one.header.member_id, one)));
    let all =
        join_all(list.members.iter().map(|member| asker.find(member, ours.remove(&member.id))))
            .await;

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

async fn member_list(given: &[Result<Reached, String>]) -> Result<rpc::MemberListResponse, String> {
    let mut refusals = Vec::new();
    for one in given {
        match one {
            Ok(one) => match one.client.member_list().await {
                Ok(list) => return Ok(list),
                Err(error) => refusals.push(format!("{}: {error}", one.url)),
            },
            Err(error) => refusals.push(error.clone()),
        }
    }
    Err(refusals.join("; "))
}

impl Asker<'_> {
    async fn reach(&self, endpoint: &str) -> Result<Reached, String> {
        let client = Client::connect(self.access, &[endpoint.to_owned()]);
        let client = client.map_err(|error| error.to_string())?;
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
        })
    }

    /// At the endpoint that was given for a member, or else at those that it advertises.
    async fn find(&self, member: &rpc::Member, given: Option<Reached>) -> Result<Reached, String> {
        let mut found = given.ok_or_else(|| "it has never started".to_owned());
        for url in &member.client_ur_ls {
            if found.is_err() {
                found =
                    self.reach(url).await.and_then(|one| match one.header.member_id == member.id {
                        true => Ok(one),
                        false => Err(format!("another member answers at {url}")),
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
                listed,
                status: client.status().await,
                hash: client.hash_kv(revision, HASH_TIMEOUT).await,
                // Behind the hash, which has met any damage that there is.
                page: self.page(&url).await.map_err(|error| format!("{url}/metrics: {error}")),
            },
            Err(why) => {
                Seen { listed, status: Err(why.clone()), hash: Err(why.clone()), page: Err(why) }
            }
        }
    }

    async fn page(&self, url: &str) -> Result<Page, Box<dyn std::error::Error>> {
        let uri = format!("{url}/metrics").parse()?;
        let question = Question {
            method: ::http::Method::GET,
            uri,
            form: String::new(),
            wait: self.access.command_timeout,
        };
        let asked = SystemClock.unix().as_secs_f64();
        let answer = Web::trusting(self.tls.clone(), "")?.ask(&question).await?;
        let answered = SystemClock.unix().as_secs_f64();
        if !answer.status.is_success() {
            return Err(answer.status.to_string().into());
        }
        let date = answer
            .headers
            .get("date")
            .and_then(|date| httpdate::parse_http_date(date.to_str().ok()?).ok());
        let date = date.and_then(|date| Some(date.duration_since(UNIX_EPOCH).ok()?.as_secs_f64()));
        let text = String::from_utf8_lossy(&answer.body);
        let series = text.lines().filter_map(|line| {
            let (name, value) = line.rsplit_once(' ')?;
            Some((name.to_owned(), value.parse().ok()?))
        });
        // The date has whole seconds.
        Ok(Page {
            series: series.collect(),
            clock: date.map(|date| date - answered..date + 1.0 - asked),
        })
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
