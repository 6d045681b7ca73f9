//! What a member does once raft runs: it tells the cluster its name and client URLs, and as leader
//! it decides the cluster version.

use crate::actors::handle::{Downgrades, LocalNode, Node as _};
use rusd_base::clock::{Clock as _, SystemClock};
use rusd_base::error::Result;
use rusd_base::ids::MemberId;
use rusd_base::release;
use rusd_base::url::Url;
use rusd_cluster::lifecycle::CallKind;
use rusd_cluster::members::{Member, publish_request, version_request};
use rusd_cluster::version::{self, Rule, Version};
use rusd_config::settings::Config;
use rusd_obs::log::known;
use rusd_pb::etcdserverpb as rpc;
use rusd_pb::membershippb::{Attributes, ClusterMemberAttrSetRequest, ClusterVersionSetRequest};
use rusd_rafthttp as rafthttp;
use rusd_state::apply::Reply;
use rusd_transport::tls::Connector;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::watch;

/// How often the leader compares versions (etcd v3.5.17 monitorVersionInterval).
const VERSION_INTERVAL: Duration = Duration::from_secs(5);
/// How soon a new leader looks again, if it could not ask all members; then ever more rarely.
const VERSION_INTERVAL_FIRST: Duration = Duration::from_millis(200);
/// A member that does not answer in this time counts as unreachable.
const VERSION_TIMEOUT: Duration = Duration::from_secs(2);
/// How often members are asked for their release, by whose rules they apply entries.
const RULES_INTERVAL: Duration = Duration::from_secs(60);

/// Ticks of the first election timeout that are never skipped.
const TICKS_LEFT: usize = 2;
/// How often reachable peers are counted at the start, and how many times: five seconds.
const PEER_LOOK_INTERVAL: Duration = Duration::from_millis(50);
const PEER_LOOKS: usize = 100;

/// Publishes name and client URLs, however long it takes to find a leader. A new cluster of one
/// then has its version, too: clients ask for it, and members join, as soon as they are served.
pub async fn publish(
    core: &LocalNode,
    config: &Config,
    connector: &Connector,
    owes_version: &AtomicBool,
) {
    let urls: Vec<String> = config.advertise_client_urls.iter().map(ToString::to_string).collect();
    loop {
        core.state().lifecycle.wait_for(|now| now.rules().serves(CallKind::Replicated)).await;
        let announced = tokio::select! {
            announced = announce(core, &config.name, &urls) => announced,
            // It may have come within the snapshot, and would be waited for until its time is over.
            () = core.state().store.next_install() => continue,
        };
        match announced {
            Ok(_) => break,
            Err(error) => {
                tracing::warn!(?error, "failed to publish local member to cluster through raft");
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        }
    }
    tracing::info!(
        "local-member-id" = %core.state().member_id,
        "cluster-id" = %core.state().cluster_id,
        "published local member to cluster through raft"
    );
    if let Some(quotas) = &core.prefix_quotas {
        quotas.start_measuring().await;
    }
    if core.cluster_version().is_none() && core.state().leads_alone() {
        decide_version(core, connector, owes_version).await;
    }
}

/// Tells the cluster a member's name and client URLs.
async fn announce(core: &LocalNode, name: &str, urls: &[String]) -> Result<Reply> {
    if release::minor().has_v2 {
        return core.raft.propose_v2(publish_request(core.state().member_id, name, urls)).await;
    }
    let attributes = Attributes { name: name.to_owned(), client_urls: urls.to_vec() };
    let set = ClusterMemberAttrSetRequest {
        member_id: core.state().member_id.0,
        member_attributes: Some(attributes),
    };
    let request =
        rpc::InternalRaftRequest { cluster_member_attr_set: Some(set), ..Default::default() };
    core.propose(request).await
}

/// Gives the cluster this version.
async fn set_version(core: &LocalNode, version: Version) -> Result<Reply> {
    let ver = version.to_string();
    if release::minor().has_v2 {
        return core.raft.propose_v2(version_request(&ver)).await;
    }
    let set = ClusterVersionSetRequest { ver };
    let request = rpc::InternalRaftRequest { cluster_version_set: Some(set), ..Default::default() };
    core.propose(request).await
}

/// Starts what looks at the others from now on, until the member stops.
pub fn spawn_monitors(
    core: &Arc<LocalNode>,
    config: &Config,
    connector: &Connector,
    owes_version: &Arc<AtomicBool>,
    stopping: &watch::Receiver<bool>,
) {
    spawn_tick_advance(core.clone(), config);
    tokio::spawn(monitor_version(
        core.clone(),
        connector.clone(),
        owes_version.clone(),
        stopping.clone(),
    ));
    if config.auto_defrag {
        let quota = match config.quota_backend_bytes {
            0 => Some(rusd_state::apply::QUOTA_BYTES_DEFAULT),
            bytes => u64::try_from(bytes).ok(),
        };
        let is_eager = core.prefix_quotas.as_ref().is_some_and(|quotas| quotas.is_automatic());
        let (core, mut stopping) = (core.clone(), stopping.clone());
        tokio::spawn(async move {
            tokio::select! {
                () = core.defragmenter.run_on_schedule(core.state(), quota, is_eager) => {}
                _ = stopping.wait_for(|is_stopping| *is_stopping) => {}
            }
        });
    }
    let interval = config.experimental_downgrade_check_time;
    if !interval.is_zero() {
        let (core, connector, stopping) = (core.clone(), connector.clone(), stopping.clone());
        tokio::spawn(monitor_downgrade(core, connector, interval, stopping));
    }
}

/// Skips most of the first election timeout once two peers are reachable, so that a cluster that
/// starts as a whole has a leader sooner; a leader that is there makes itself heard within what is
/// left (etcd v3.5.17 `server.go` adjustTicks).
fn spawn_tick_advance(core: Arc<LocalNode>, config: &Config) {
    let ticks = config.election_ticks().saturating_sub(TICKS_LEFT);
    if !config.initial_election_tick_advance || core.state().store.members().iter().count() < 3 {
        return;
    }
    tokio::spawn(async move {
        for _ in 0..PEER_LOOKS {
            tokio::time::sleep(PEER_LOOK_INTERVAL).await;
            if core.state().raft.status().leader.0 != 0 {
                return;
            }
            if core.transport.active_peers() > 1 {
                tracing::info!("forward-ticks" = ticks, "initialized peer connections");
                core.raft.advance_ticks(ticks);
                return;
            }
        }
    });
}

/// Watches over the cluster version while this member leads, and for members beside which this one
/// must not go by its rules.
async fn monitor_version(
    core: Arc<LocalNode>,
    connector: Connector,
    owes_version: Arc<AtomicBool>,
    mut stopping: watch::Receiver<bool>,
) {
    let (mut warned, mut look_at) = (BTreeSet::new(), SystemClock.now() + VERSION_INTERVAL);
    let mut pause = VERSION_INTERVAL_FIRST;
    loop {
        if SystemClock.now() >= look_at {
            look_at += RULES_INTERVAL;
            warn_of_other_rules(&core, &connector, &mut warned).await;
        }
        tokio::select! {
            () = tokio::time::sleep(pause) => {
                let decided = core.cluster_version().as_deref().and_then(Version::parse);
                pause = next_pause(pause, decided);
            }
            () = core.state().store.promotion() => {
                pause = VERSION_INTERVAL_FIRST;
                // One that leads alone decides while it publishes itself.
                if core.state().leads_alone() {
                    continue;
                }
            }
            _ = stopping.changed() => return,
        }
        decide_version(&core, &connector, &owes_version).await;
    }
}

/// How long the leader waits after a look that came `last` after the one before it. A member may
/// stay away for days, and the others are not asked five times a second until it comes.
fn next_pause(last: Duration, decided: Option<Version>) -> Duration {
    let is_found = decided.is_some_and(|decided| decided > version::LOWEST);
    if is_found { VERSION_INTERVAL } else { (last * 2).min(VERSION_INTERVAL) }
}

/// Tells once of each member of a release that applies entries by other rules.
async fn warn_of_other_rules(core: &LocalNode, connector: &Connector, warned: &mut BTreeSet<u64>) {
    let members = core.state().store.members();
    warned.retain(|id| members.get(MemberId(*id)).is_some());
    for member in members.iter().filter(|member| member.id != core.state().member_id.0) {
        let Some((server, _)) = versions(member, connector).await else { continue };
        if !release::applies_like(&server) && warned.insert(member.id) {
            tracing::warn!(
                "remote-peer-id" = %MemberId(member.id),
                "remote-peer-server-version" = server,
                "local-member-server-version" = release::name(),
                "a member applies some transactions by other rules than this one, so that the \
                 stores may come to differ: --etcd-version must name its release here, 3.5 for \
                 the newest"
            );
        }
    }
}

/// If this member leads, gives the cluster the version that it is to have, if another one. With
/// `owes_version` it is proposed in any case, since 3.5 learns it only from an entry.
async fn decide_version(core: &LocalNode, connector: &Connector, owes_version: &AtomicBool) {
    if !core.state().raft.status().is_leader {
        return;
    }
    let version = |text: Option<&str>| text.and_then(Version::parse);
    let decided = version(core.cluster_version().as_deref());
    let lowest = lowest_version(core, connector).await;
    let downgrade = version(core.state().store.downgrade().as_deref());
    let owed = decided.filter(|_| owes_version.load(Ordering::Relaxed));
    let next = version::next(Rule::of_release(), decided, lowest, downgrade);
    let Some(wanted) = next.or(owed) else { return };
    match set_version(core, wanted).await {
        Ok(_) => {
            owes_version.store(false, Ordering::Relaxed);
            tracing::info!("cluster-version" = %wanted, "set the cluster version");
        }
        Err(error) => tracing::warn!(?error, "failed to update cluster version"),
    }
}

/// The version of the oldest member, or `None` while one cannot be asked.
async fn lowest_version(core: &LocalNode, connector: &Connector) -> Option<Version> {
    let mut lowest = Version::parse(release::name())?;
    for member in core.state().store.members().iter() {
        if member.id == core.state().member_id.0 {
            continue;
        }
        let (server, _) = versions(member, connector).await?;
        lowest = lowest.min(Version::parse(&server)?);
    }
    Some(lowest)
}

/// A member's server version and the cluster version that it knows.
async fn versions(member: &Member, connector: &Connector) -> Option<(String, String)> {
    let urls: Vec<Url> = member.peer_urls.iter().filter_map(|url| Url::parse(url).ok()).collect();
    rafthttp::get_version(connector, &urls, VERSION_TIMEOUT).await.ok()
}

/// While this member leads, ends a downgrade that has arrived: one after which all members know
/// the cluster to have its version (etcd v3.5.17 `etcdserver/server.go` monitorDowngrade), or,
/// since 3.6, have it themselves.
async fn monitor_downgrade(
    core: Arc<LocalNode>,
    connector: Connector,
    interval: Duration,
    mut stopping: watch::Receiver<bool>,
) {
    loop {
        tokio::select! {
            () = tokio::time::sleep(interval) => {}
            _ = stopping.changed() => return,
        }
        let target = core.state().store.downgrade();
        let Some(target) = target.as_deref() else { continue };
        if !core.state().raft.status().is_leader || !has_arrived(target, &core, &connector).await {
            continue;
        }
        tracing::info!("cluster-version" = target, "{}", known::DOWNGRADED);
        if let Err(error) = Downgrades(core.raft.clone()).cancel_downgrade().await {
            tracing::warn!(?error, "failed to cancel downgrade");
        }
    }
}

async fn has_arrived(target: &str, core: &LocalNode, connector: &Connector) -> bool {
    let target = Version::parse(target);
    let arrived = |at: &str| Version::parse(at).is_some_and(|at| Some(at) == target);
    let own = (release::name().to_owned(), core.cluster_version().unwrap_or_default());
    for member in core.state().store.members().iter() {
        let versions = match member.id == core.state().member_id.0 {
            true => Some(own.clone()),
            false => versions(member, connector).await,
        };
        let at = versions.map(|(server, cluster)| match Rule::of_release() {
            Rule::Members => cluster,
            Rule::Downgrade => server,
        });
        if !at.as_deref().is_some_and(arrived) {
            return false;
        }
    }
    true
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_that_stays_away_is_soon_asked_as_rarely_as_any() {
        let pauses = |decided| {
            std::iter::successors(Some(VERSION_INTERVAL_FIRST), move |last| {
                Some(next_pause(*last, decided))
            })
        };
        for decided in [None, Some(version::LOWEST)] {
            let first_minute: Duration = pauses(decided).take(16).sum();
            assert!(first_minute >= Duration::from_secs(60), "{first_minute:?}");
            let soon: Duration = pauses(decided).take(3).sum();
            assert!(soon < Duration::from_secs(2), "{soon:?}");
        }
        assert_eq!(pauses(Version::parse("3.5.0")).nth(1), Some(VERSION_INTERVAL));
    }
}
