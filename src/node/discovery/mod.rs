//! Who the members of a new cluster are, where the flags name a place that knows instead of a list:
//! `srv` asks DNS (`--discovery-srv`), `token` meets the others at a discovery service
//! (`--discovery`), `registry` at an etcd (`--discovery-endpoints`). All are rules over a trait;
//! what they ask with is here and in `etcd`.

mod etcd;
mod registry;
mod srv;
mod token;

use etcd::Etcd;
use rusd_base::ids::MemberId;
use rusd_base::url;
use rusd_cluster::identity;
use rusd_config::settings::{ClusterState, Config, parse_cluster};
use rusd_transport::addresses;
use rusd_transport::dns::{Dns, Target};
use rusd_transport::web::{Answer, Question, Web};
use std::borrow::Cow;
use std::fmt::Display;
use std::net::SocketAddr;
use std::time::Duration;
use token::{Service, Token};
use tokio::runtime::Handle;

/// The flags, with the cluster that was found if they ask for one. Blocks, with `--discovery` until
/// all members are there; to be called on a thread of the runtime that may block.
pub(super) fn settle(config: &Config) -> Result<Cow<'_, Config>, String> {
    let meeting = &config.discovery_config;
    let (text, token) = if !config.discovery.is_empty() {
        (meet(config, &config.discovery)?, &config.discovery)
    } else if !meeting.endpoints.is_empty() {
        (meet(config, &meeting.token)?, &meeting.token)
    } else if !config.discovery_srv.is_empty() {
        let found = srv::members(config, &System);
        let found = found.map_err(|why| format!("error setting up initial cluster: {why}"))?;
        (found, &config.initial_cluster_token)
    } else {
        return Ok(Cow::Borrowed(config));
    };
    let mut settled = config.clone();
    settled.initial_cluster = parse_cluster(&text)?;
    settled.initial_cluster_text = text;
    settled.initial_cluster_token.clone_from(token);
    Ok(Cow::Owned(settled))
}

/// Registers at the place of the meeting and waits for the others. The URL of a discovery service
/// is the cluster's token.
fn meet(config: &Config, cluster_token: &str) -> Result<String, String> {
    if config.initial_cluster_state == ClusterState::Existing {
        return Err("discovery URL should not be set when joining existing initial cluster".into());
    }
    let urls: Vec<String> =
        config.initial_advertise_peer_urls.iter().map(ToString::to_string).collect();
    let own: MemberId = identity::member_id(&urls, cluster_token);
    let pairs: Vec<String> = urls.iter().map(|url| format!("{}={url}", config.name)).collect();
    let failed = |why: &dyn Display| format!("failed to join discovery cluster ({why})");
    let joined = if config.discovery.is_empty() {
        tracing::info!("Bootstrapping cluster using v3 discovery.");
        let mut etcd = Etcd::new(&config.discovery_config).map_err(|why| failed(&why))?;
        registry::join(cluster_token, own, &pairs.join(","), &mut etcd)
    } else {
        let token = Token::parse(&config.discovery)?;
        let web = Web::new(&config.discovery_proxy).map_err(|error| error.to_string())?;
        if !config.discovery_proxy.is_empty() {
            tracing::info!("running proxy with discovery");
        }
        token::join(&token, own, &pairs.join(","), &mut Remote(web))
    };
    joined.map_err(|error| {
        token::explain(&error, &config.name, cluster_token);
        failed(&error)
    })
}

/// The discovery service, over the network.
struct Remote(Web);

impl Service for Remote {
    fn ask(&mut self, question: &Question) -> Result<Answer, String> {
        Handle::current().block_on(self.0.ask(question)).map_err(|error| error.to_string())
    }

    fn pause(&mut self, time: Duration) {
        std::thread::sleep(time);
    }
}

/// The names that this machine knows.
struct System;

impl srv::Names for System {
    fn targets(&self, record: &str) -> Result<Vec<Target>, String> {
        Handle::current().block_on(async { Dns::system()?.targets(record).await })
    }

    fn address(&self, host: &str) -> Result<SocketAddr, String> {
        let port = host.rsplit_once(':').and_then(|(_, port)| port.parse().ok());
        let port = port.ok_or_else(|| format!("address {host}: missing port in address"))?;
        let found = addresses::find_blocking(url::hostname(host), port);
        let found = found.map_err(|error| error.to_string())?;
        // As Go chooses where it wants one address of several.
        let first = found.iter().find(|address| address.is_ipv4()).or(found.first());
        first.copied().ok_or_else(|| format!("lookup {host}: no such host"))
    }
}

#[cfg(test)]
mod tests;
