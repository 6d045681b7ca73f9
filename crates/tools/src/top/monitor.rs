//! Finds the members of a cluster and polls each in a task of its own, so that one that hangs
//! delays no other.

use super::member::{MemberReport, MemberStatus, PollError};
use crate::display::printable;
use crate::member_metrics::MemberMetrics;
use crate::prefix_quota;
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use rusd_base::error::Error;
use rusd_client::{Client, ConnectOptions};
use rusd_pb::etcdserverpb::Member;
use rusd_pb::rusdpb::monitor_client::MonitorClient;
use rusd_pb::rusdpb::stats_client::StatsClient;
use rusd_pb::rusdpb::stats_request::Section;
use rusd_pb::rusdpb::{ReportRequest, StatsRequest};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;
use tokio::sync::{Notify, watch};
use tokio::task::{JoinHandle, spawn_local};
use tokio::time::{sleep, timeout};

/// Time between two reads of the member list.
const MEMBER_LIST_INTERVAL: Duration = Duration::from_secs(5);
/// A member that takes longer is shown as not responding, while the call goes on to its timeout.
const OVERDUE_AFTER: Duration = Duration::from_secs(2);
/// Largest response. A member's full tables exceed gRPC's default of 4 MiB.
const RESPONSE_BYTES_MAX: usize = 64 << 20;
const LOGIN_ADVICE: &str = "the login of --user needs a leader, and the member may have none";
const GRPC_UNIMPLEMENTED: i32 = 12;

/// The polling of all members of one cluster. Its tasks need a `LocalSet`, and end with it.
pub struct ClusterMonitor {
    connection: ConnectOptions,
    interval: Duration,
    /// One client for each endpoint of the command line.
    endpoints: Vec<Rc<Client>>,
    /// The sections to request.
    sections: watch::Sender<Vec<Section>>,
    wants_quotas: Cell<bool>,
    /// By member ID.
    members: RefCell<BTreeMap<u64, PolledMember>>,
    changed: Notify,
}

struct PolledMember {
    listed: Member,
    /// Clients of the URLs that it advertises.
    clients: Vec<Rc<Client>>,
    status: MemberStatus,
    task: JoinHandle<()>,
}

impl Drop for PolledMember {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl ClusterMonitor {
    /// Starts polling. Fails if no endpoint returns the member list.
    pub async fn start(
        connection: &ConnectOptions,
        interval: Duration,
        sections: Vec<Section>,
    ) -> Result<Rc<ClusterMonitor>, String> {
        let connect = |endpoint| Client::connect(connection, std::slice::from_ref(endpoint));
        let endpoints = connection.endpoints.iter().map(|endpoint| connect(endpoint).map(Rc::new));
        let monitor = Rc::new(ClusterMonitor {
            connection: connection.clone(),
            interval,
            endpoints: endpoints.collect::<Result<_, _>>().map_err(|error| error.to_string())?,
            sections: watch::Sender::new(sections),
            wants_quotas: Cell::new(false),
            members: RefCell::default(),
            changed: Notify::new(),
        });
        let (cluster_id, members) = monitor.first_member_list().await?;
        monitor.set_members(members);
        spawn_local(monitor.clone().follow_membership(cluster_id));
        Ok(monitor)
    }

    /// All members, sorted by name.
    pub fn members(&self) -> Vec<MemberStatus> {
        let mut members =
            Vec::from_iter(self.members.borrow().values().map(|it| it.status.clone()));
        members.sort_by(|a, b| a.name.cmp(&b.name));
        members
    }

    /// Waits until a member's status has changed.
    pub async fn changed(&self) {
        self.changed.notified().await;
    }

    /// Waits until each member has reported twice, or has failed.
    pub async fn first_results(&self) -> Vec<MemberStatus> {
        let mut results = BTreeMap::new();
        loop {
            for (id, PolledMember { status, .. }) in self.members.borrow().iter() {
                if status.error.is_some() || status.interval().is_some() {
                    results.entry(*id).or_insert_with(|| status.clone());
                }
            }
            if self.members.borrow().keys().all(|id| results.contains_key(id)) {
                let mut members = Vec::from_iter(results.into_values());
                members.sort_by(|a, b| a.name.cmp(&b.name));
                return members;
            }
            self.changed().await;
        }
    }

    /// Requests other sections from now on, beginning at once.
    pub fn request(&self, sections: Vec<Section>) {
        self.sections.send_if_modified(|old| std::mem::replace(old, sections.clone()) != sections);
    }

    /// Reads the members' prefix quotas from now on, or no longer. That takes a scrape each.
    pub fn request_quotas(&self, is_wanted: bool) {
        if self.wants_quotas.replace(is_wanted) != is_wanted {
            self.sections.send_modify(|_| ());
        }
    }

    /// The cluster's ID and members, from the first endpoint that responds.
    async fn first_member_list(&self) -> Result<(u64, Vec<Member>), String> {
        let mut calls = FuturesUnordered::from_iter(self.endpoints.iter().map(async |client| {
            let url = client.members().urls().concat();
            match client.member_list().await {
                // A proxy lists itself, without a header.
                Ok(list) => list.header.map(|it| (it.cluster_id, list.members)).ok_or_else(|| {
                    format!("{url} is a gRPC proxy; top needs the address of a member")
                }),
                Err(error) if self.connection.login.is_some() && is_timeout(&error) => {
                    Err(format!("{url}: {error}; {LOGIN_ADVICE}"))
                }
                Err(error) => {
                    Err(format!("{url}: {}", self.connection.explain(&url, &error).await))
                }
            }
        }));
        let mut errors = Vec::new();
        while let Some(result) = calls.next().await {
            match result {
                Ok(list) => return Ok(list),
                Err(error) => errors.push(printable(error.as_bytes())),
            }
        }
        Err(errors.join("; "))
    }

    /// Follows the list with the highest Raft term, since a member that is cut off has an old one.
    async fn follow_membership(self: Rc<Self>, cluster_id: u64) {
        loop {
            sleep(MEMBER_LIST_INTERVAL).await;
            let mut clients = self.endpoints.clone();
            clients.extend(self.members.borrow().values().flat_map(|it| it.clients.clone()));
            let calls = clients.iter().map(|client| timeout(OVERDUE_AFTER, client.member_list()));
            let lists = futures_util::future::join_all(calls).await.into_iter().flatten().flatten();
            let newest = lists
                .filter_map(|list| Some((list.header?, list.members)))
                .filter(|(header, _)| header.cluster_id == cluster_id)
                .max_by_key(|(header, _)| header.raft_term);
            if let Some((_, members)) = newest {
                self.set_members(members);
            }
        }
    }

    fn set_members(self: &Rc<Self>, listed: Vec<Member>) {
        let mut members = self.members.borrow_mut();
        members.retain(|_, member| listed.contains(&member.listed));
        for listed in listed {
            members.entry(listed.id).or_insert_with(|| self.start_polling(listed));
        }
        self.changed.notify_one();
    }

    fn start_polling(self: &Rc<Self>, listed: Member) -> PolledMember {
        let client = |url: &String| {
            let given = self.endpoints.iter().find(|it| it.members().urls().contains(url));
            let connect = || Client::connect(&self.connection, std::slice::from_ref(url));
            given.cloned().or_else(|| connect().ok().map(Rc::new))
        };
        let clients = Vec::from_iter(listed.client_ur_ls.iter().filter_map(client));
        // A member that was added has no name until it starts.
        let name = match listed.name.as_str() {
            "" => format!("{:x}", listed.id),
            name => printable(name.as_bytes()),
        };
        let task = spawn_local(self.clone().poll(listed.id, clients.clone()));
        PolledMember { listed, clients, status: MemberStatus { name, ..Default::default() }, task }
    }

    async fn poll(self: Rc<Self>, id: u64, advertised: Vec<Rc<Client>>) {
        let mut wanted = self.sections.subscribe();
        let (mut client, mut ends_interval) = (None, true);
        loop {
            let sections = wanted.borrow_and_update().clone();
            let mut call = pin!(async {
                let found = match client.take() {
                    Some(found) => found,
                    None => self.find(id, &advertised).await?,
                };
                let mut response = self.stats(&found, id, &sections).await?;
                if self.wants_quotas.get() {
                    let url = found.members().urls().concat();
                    let metrics = MemberMetrics::at(&self.connection, &url).await;
                    response.lacks_metrics = metrics.is_err();
                    response.prefix_quotas = metrics.as_ref().ok().map(prefix_quota::usage);
                }
                client = Some(found);
                Ok(response)
            });
            let result = match timeout(OVERDUE_AFTER, &mut call).await {
                Ok(result) => result,
                Err(_) => {
                    self.update(id, |status| status.is_overdue = true);
                    call.await
                }
            };
            self.update(id, |status| match result {
                Ok(response) => status.record(response, sections.clone(), ends_interval),
                Err(error) => status.fail(error),
            });
            ends_interval = timeout(self.interval, wanted.changed()).await.is_err();
        }
    }

    fn update(&self, id: u64, change: impl FnOnce(&mut MemberStatus)) {
        if let Some(member) = self.members.borrow_mut().get_mut(&id) {
            change(&mut member.status);
            self.changed.notify_one();
        }
    }

    /// The first client that reaches this member. The endpoints are tried too, since the URLs that
    /// a member advertises are often not reachable from where its operator is.
    async fn find(&self, id: u64, advertised: &[Rc<Client>]) -> Result<Rc<Client>, PollError> {
        let clients = advertised.iter().chain(&self.endpoints);
        let mut calls = FuturesUnordered::from_iter(clients.map(async |client| {
            let identity = match client.status().await {
                Ok(status) if status.header.is_some_and(|it| it.member_id == id) => Ok(()),
                Ok(_) => Err(another_member(client)),
                Err(message) => Err(call_error(client, &message)),
            };
            (client, identity)
        }));
        let (mut error, mut lacks_service) =
            (PollError::Unreachable("it has never started".to_owned()), false);
        while let Some((client, identity)) = calls.next().await {
            let is_advertised = advertised.iter().any(|it| Rc::ptr_eq(it, client));
            match identity {
                Ok(()) if is_advertised => return Ok(client.clone()),
                // A gRPC proxy passes on the member's status, but not its statistics.
                Ok(()) => match self.stats(client, id, &[]).await {
                    Err(PollError::NotRusd) => lacks_service = true,
                    _ => return Ok(client.clone()),
                },
                Err(cause) if is_advertised => error = cause,
                Err(_) => {}
            }
        }
        Err(if lacks_service { PollError::NotRusd } else { error })
    }

    async fn stats(
        &self,
        client: &Client,
        id: u64,
        sections: &[Section],
    ) -> Result<MemberReport, PollError> {
        // No sections would mean all. Rates need every row, which a limit of 0 requests.
        let (sections, limit) = match sections {
            [] => (vec![Section::Clients.into()], 1),
            sections => (sections.iter().map(|section| i32::from(*section)).collect(), 0),
        };
        let request = StatsRequest { sections, limit };
        let timeout = self.connection.command_timeout;
        let report = async |members, request| {
            let mut service =
                MonitorClient::new(members).max_decoding_message_size(RESPONSE_BYTES_MAX);
            Ok(MemberReport::from(service.report(request).await?.into_inner()))
        };
        let stats = async |members, request| {
            let mut service =
                StatsClient::new(members).max_decoding_message_size(RESPONSE_BYTES_MAX);
            Ok(MemberReport::from(service.stats(request).await?.into_inner()))
        };
        let mut result =
            client.call(timeout, || ReportRequest { stats: Some(request.clone()) }, report).await;
        // During an upgrade, some members may have only the older service.
        if result.as_ref().is_err_and(|status| i32::from(status.code()) == GRPC_UNIMPLEMENTED) {
            result = client.call(timeout, || request.clone(), stats).await;
        }
        match result {
            Ok(report) => Some(report)
                .filter(|report| report.stats.header.is_some_and(|header| header.member_id == id))
                .ok_or_else(|| another_member(client)),
            Err(status) if i32::from(status.code()) == GRPC_UNIMPLEMENTED => {
                Err(PollError::NotRusd)
            }
            Err(status) => Err(call_error(client, status.message())),
        }
    }
}

fn is_timeout(error: &str) -> bool {
    [Error::DeadlineExceeded, Error::Timeout].iter().any(|timeout| error == timeout.text())
}

fn another_member(client: &Client) -> PollError {
    PollError::Unreachable(format!(
        "another member responds at {}",
        client.members().urls().concat()
    ))
}

fn call_error(client: &Client, message: &str) -> PollError {
    match message.starts_with("etcdserver:") {
        true => PollError::Rejected(message.to_owned()),
        false => PollError::Unreachable(format!("{}: {message}", client.members().urls().concat())),
    }
}
