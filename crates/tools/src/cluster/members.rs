//! Lists the members of a cluster, and checks their health.

use futures_util::future::{join_all, select_ok};
use rusd_base::error::Error;
use rusd_client::{Client, ConnectOptions};
use rusd_pb::etcdserverpb as rpc;
use rusd_pb::etcdserverpb::cluster_client::ClusterClient;
use rusd_pb::etcdserverpb::kv_client::KvClient;
use rusd_transport::web::{Question, Web};
use std::net::IpAddr;

/// A voter that has just served a linearizable read.
pub struct HealthyVoter {
    pub client: Client,
    /// The ID of its leader.
    pub leader: u64,
}

/// Connects to one endpoint and makes `calls` there. An error names the endpoint.
pub async fn call_endpoint<T>(
    options: &ConnectOptions,
    endpoint: &str,
    calls: impl AsyncFnOnce(Client) -> Result<T, String>,
) -> Result<T, String> {
    let client = Client::connect(options, &[endpoint.to_owned()]).map_err(|it| it.to_string())?;
    let url = client.members().urls().concat();
    match calls(client).await {
        Ok(result) => Ok(result),
        Err(error) => Err(format!("{url}: {}", options.explain(&url, &error).await)),
    }
}

/// The results of the endpoints that responded, or all errors if none did.
pub fn successes<T>(results: Vec<Result<T, String>>) -> Result<Vec<T>, String> {
    if results.iter().any(Result::is_ok) {
        return Ok(results.into_iter().flatten().collect());
    }
    Err(Vec::from_iter(results.into_iter().filter_map(Result::err)).join("; "))
}

/// The members that any endpoint lists, sorted by name.
pub async fn list(
    options: &ConnectOptions,
    linearizable: bool,
) -> Result<Vec<rpc::Member>, String> {
    let list = async |client: Client| {
        let call = async |channel, request| ClusterClient::new(channel).member_list(request).await;
        let request = rpc::MemberListRequest { linearizable };
        // A login needs a quorum even while authentication is disabled, so it comes second.
        let anonymous = Client::new(client.members().clone(), options.command_timeout);
        match anonymous.unary(options.command_timeout, request, call).await {
            Err(error) if is_auth_error(&error) => {
                client.unary(options.command_timeout, request, call).await
            }
            result => result,
        }
    };
    let calls = options.endpoints.iter().map(|endpoint| call_endpoint(options, endpoint, list));
    let lists = successes(join_all(calls).await)?;
    let cluster_id = |list: &rpc::MemberListResponse| list.header.map(|it| it.cluster_id);
    if lists.windows(2).any(|pair| cluster_id(&pair[0]) != cluster_id(&pair[1])) {
        return Err("the endpoints belong to different clusters".to_owned());
    }
    let mut members = Vec::from_iter(lists.into_iter().flat_map(|list| list.members));
    members.sort_by_key(|member| member.id);
    members.dedup_by_key(|member| member.id);
    members.sort_by_key(name);
    Ok(members)
}

/// The member's name. Before its first start it has none, and is named after its peer URL.
pub fn name(member: &rpc::Member) -> String {
    match member.peer_ur_ls.first() {
        Some(url) if member.name.is_empty() => host_label(url).to_owned(),
        _ => member.name.clone(),
    }
}

/// Those of `names` that no member has.
pub fn missing_names<'a>(all: &[rpc::Member], names: &'a [String]) -> Vec<&'a str> {
    let missing = names.iter().filter(|wanted| all.iter().all(|it| name(it) != **wanted));
    missing.map(String::as_str).collect()
}

/// Whether a member that has not published its name yet may turn out to be one of `names`. Its host
/// rules that out only in a cluster whose members are all named after their hosts.
pub fn may_get_name(member: &rpc::Member, all: &[rpc::Member], names: &[String]) -> bool {
    let follows_host =
        |it: &rpc::Member| it.peer_ur_ls.iter().any(|url| host_label(url) == name(it));
    member.name.is_empty() && !missing_names(all, names).is_empty() && !all.iter().all(follows_host)
}

/// Whether a member advertises this endpoint, or is named after its host.
pub fn has_endpoint(member: &rpc::Member, endpoint: &str) -> bool {
    let is_advertised = member.client_ur_ls.iter().any(|url| authority(url) == authority(endpoint));
    is_advertised || member.name == host_label(endpoint)
}

/// Whether the process at an endpoint has `--self-join` and no data, and so will add itself.
pub async fn is_about_to_join(options: &ConnectOptions, endpoint: &str) -> bool {
    let metrics = async {
        let url = Client::connect(options, &[endpoint.to_owned()]).ok()?.members().urls().concat();
        let (method, uri) = (http::Method::GET, format!("{url}/metrics").parse().ok()?);
        let request = Question { method, uri, form: String::new(), wait: options.command_timeout };
        Web::trusting(options.tls(), "").ok()?.ask(&request).await.ok()
    };
    let Some(response) = metrics.await else { return false };
    let text = String::from_utf8_lossy(&response.body);
    // Only a process with data has an ID.
    text.contains("\nrusd_self_join_waiting{")
        && !text.contains("\netcd_server_id{")
        && !text.contains("reason=\"removed\"")
}

/// Whether a learner serves serializable reads, as an operator's does and a joining one does not.
pub async fn serves_as_learner(options: &ConnectOptions, learner: &rpc::Member) -> bool {
    // A learner accepts no login.
    let options = &ConnectOptions { login: None, ..options.clone() };
    let read = async |client: Client| {
        let key = "health".into();
        let request = rpc::RangeRequest { key, serializable: true, ..Default::default() };
        let range = async |channel, request| KvClient::new(channel).range(request).await;
        Ok(match client.unary(options.command_timeout, request, range).await {
            Ok(response) => response.header.is_some_and(|it| it.member_id == learner.id),
            Err(error) => is_auth_error(&error),
        })
    };
    let reads = learner.client_ur_ls.iter().map(|url| call_endpoint(options, url, read));
    join_all(reads).await.contains(&Ok(true))
}

/// The `host:port` of a URL or an endpoint.
pub fn authority(url: &str) -> &str {
    url.split_once("://").map_or(url, |(_, rest)| rest).trim_end_matches('/')
}

/// The first DNS label of a URL's host, or its whole IP address.
pub fn host_label(url: &str) -> &str {
    let authority = authority(url);
    let host = authority.rsplit_once(':').map_or(authority, |(host, _)| host);
    match host.split_once('.') {
        Some((label, _)) if host.parse::<IpAddr>().is_err() => label,
        _ => host,
    }
}

/// Checks a member at the client URLs that it advertises. An error names the member.
pub async fn check_health(
    options: &ConnectOptions,
    member: &rpc::Member,
) -> Result<HealthyVoter, String> {
    let name = name(member);
    if member.is_learner {
        return Err(format!("{name} is still a learner"));
    }
    if member.client_ur_ls.is_empty() {
        return Err(format!("{name} has not started"));
    }
    let read = async |client| read_from(options, client, member.id).await;
    let checks = member.client_ur_ls.iter().map(|url| Box::pin(call_endpoint(options, url, read)));
    let healthy = select_ok(checks).await.map(|(voter, _)| voter);
    healthy.map_err(|error| format!("{name} is unhealthy: {error}"))
}

/// Checks the ID in each response, because a URL may be that of a load balancer.
async fn read_from(
    options: &ConnectOptions,
    client: Client,
    id: u64,
) -> Result<HealthyVoter, String> {
    let check_id = |header: Option<rpc::ResponseHeader>| match header {
        Some(header) if header.member_id == id => Ok(()),
        _ => Err("another member responds there".to_owned()),
    };
    let request = rpc::RangeRequest { key: "health".into(), ..Default::default() };
    let range = async |channel, request| KvClient::new(channel).range(request).await;
    match client.unary(options.command_timeout, request, range).await {
        Ok(response) => check_id(response.header)?,
        // Permissions are checked after the member has got a read index.
        Err(error) if is_auth_error(&error) => {}
        Err(error) => return Err(error),
    }
    let status = client.status().await?;
    check_id(status.header)?;
    match status.leader {
        0 => Err("it has no leader".to_owned()),
        leader => Ok(HealthyVoter { client, leader }),
    }
}

fn is_auth_error(error: &str) -> bool {
    [Error::PermissionDenied, Error::UserEmpty].iter().any(|denial| error == denial.text())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unstarted_member_may_get_a_missing_name_unless_hosts_give_the_names() {
        let member = |name: &str, host: &str| {
            let peer_ur_ls = vec![format!("http://{host}:2380")];
            rpc::Member { name: name.to_owned(), peer_ur_ls, ..Default::default() }
        };
        for (hosts, names, expected) in [
            (["10.0.0.1", "10.0.0.2"], "a,b", true),
            (["10.0.0.1", "10.0.0.2"], "a", false),
            (["node-1.example", "node-2.example"], "a,b", true),
            (["a.example", "c.example"], "a,b", false),
        ] {
            let all = [member("a", hosts[0]), member("", hosts[1])];
            let names = Vec::from_iter(names.split(',').map(str::to_owned));
            assert_eq!(may_get_name(&all[1], &all, &names), expected, "{hosts:?} {names:?}");
        }
    }

    #[test]
    fn host_label_is_the_first_label_or_the_address() {
        assert_eq!(host_label("https://etcd-1.etcd.default.svc:2380"), "etcd-1");
        assert_eq!(host_label("etcd-10:2379"), "etcd-10");
        assert_eq!(host_label("http://10.0.0.1:2380/"), "10.0.0.1");
        assert_eq!(host_label("http://[::1]:2380"), "[::1]");
    }
}
