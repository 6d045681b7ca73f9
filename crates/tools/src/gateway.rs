//! `gateway start`: a TCP proxy before the members, for programs that know one address. It finds
//! out who the members are, and has a proxy carry the connections (etcd v3.5.17
//! `server/etcdmain/gateway.go`).

pub mod args;

use crate::daemon;
use crate::srv_discovery::Discovery;
use args::GatewayConfig;
use rusd_obs::log::known;
use rusd_obs::log::{Json, LogConfig, Note};
use rusd_obs::systemd;
use rusd_transport::addresses;
use rusd_transport::dns::Target;
use rusd_transport::tcpproxy;
use std::net::IpAddr;
use tokio::net::TcpListener;

/// Runs until the process is ended. Otherwise what went wrong, in etcd's words.
pub fn run(config: &GatewayConfig, running: &Note) -> Result<(), String> {
    daemon::run(LogConfig::default(), running, proxy(config))
}

async fn proxy(config: &GatewayConfig) -> Result<(), String> {
    let discovery = Discovery {
        domain: &config.discovery_srv,
        name: &config.discovery_srv_name,
        insecure: config.insecure_discovery,
        trusted_ca_file: config.trusted_ca_file.as_ref(),
    };
    let discovered = discovery.members().await.map_err(|error| format!("{error}\n"))?;
    let mut targets: Vec<Target> = discovered.into_iter().map(|(_, target)| target).collect();
    if targets.is_empty() {
        targets = config.endpoints.iter().map(|one| target(one)).collect::<Result<_, _>>()?;
    }
    let listen = &config.listen_addr;
    let (host, port) =
        split(listen).ok_or_else(|| format!("failed to validate listen address: {listen}\n"))?;
    let own = known(host).await;
    let own = own.ok_or_else(|| format!("failed to resolve listen host: {host}\n"))?;
    for Target { host, port: to, .. } in &targets {
        let found = known(host).await;
        let found = found.ok_or_else(|| format!("failed to resolve endpoint host: {host}\n"))?;
        if let Some(same) = found.iter().find(|one| to.to_string() == port && own.contains(one)) {
            return Err(format!(
                "SRV or endpoint ({host}:{to}->{same}:{to}) should not resolve to the gateway \
                 listen addr ({listen})\n"
            ));
        }
    }
    if targets.is_empty() {
        return Err("no endpoints found\n".to_owned());
    }
    // As Go reads an address, one without a host is every address of the machine.
    let all = if host.is_empty() { format!("[::]:{port}") } else { listen.clone() };
    let listener = TcpListener::bind(all).await;
    let listener = listener.map_err(|error| format!("listen tcp {listen}: {error}\n"))?;
    let endpoints: Vec<String> = targets.iter().map(Target::address).collect();
    systemd::notify("READY=1");
    tracing::info!(endpoints = ?Json(endpoints.into()), "{}", known::GATEWAY_SERVES);
    tcpproxy::run(listener, targets, config.retry_delay).await;
    Ok(())
}

/// An endpoint, which may be a URL.
fn target(endpoint: &str) -> Result<Target, String> {
    let address = endpoint.split_once("://").map_or(endpoint, |(_, rest)| rest);
    let address = address.split('/').next().unwrap_or_default();
    let parsed = split(address).and_then(|(host, port)| Some((host, port.parse().ok()?)));
    let (host, port) = parsed.ok_or_else(|| format!("error parsing endpoint {address:?}"))?;
    Ok(Target { host: host.to_owned(), port, priority: 0, weight: 0 })
}

/// Host, without the brackets of an IPv6 address, and port.
fn split(address: &str) -> Option<(&str, &str)> {
    let (host, port) = address.rsplit_once(':')?;
    match host.strip_prefix('[') {
        Some(rest) => Some((rest.strip_suffix(']')?, port)),
        None => (!host.contains(':')).then_some((host, port)),
    }
}

async fn known(host: &str) -> Option<Vec<IpAddr>> {
    let found = addresses::find(host, 0).await.ok()?;
    Some(found.iter().map(|address| address.ip()).collect())
}
