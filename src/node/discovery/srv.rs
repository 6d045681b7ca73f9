//! The members by DNS SRV records (etcd v3.5.17 `client/pkg/srv/srv.go` GetCluster and
//! `server/embed/config.go` GetDNSClusterNames).

use rusd_base::url::{self, Url};
use rusd_config::settings::{Config, parse_cluster};
use rusd_transport::dns::Target;
use std::net::SocketAddr;

/// Services whose records are looked for, each with the scheme of its members' URLs.
const SERVICES: [(&str, &str); 2] = [("https", "etcd-server-ssl"), ("http", "etcd-server")];

pub(super) trait Names {
    /// The SRV records of this name, at least one, in order of their priority.
    fn targets(&self, record: &str) -> Result<Vec<Target>, String>;
    /// The address of a `host:port`.
    fn address(&self, host: &str) -> Result<SocketAddr, String>;
}

/// The members as `--initial-cluster` would have them. This one is the target that has the address
/// of one of its peer URLs; the others are called by numbers until they tell their names.
pub(super) fn members(config: &Config, names: &dyn Names) -> Result<String, String> {
    let (mut pairs, mut errors) = (Vec::new(), Vec::new());
    let mut number = 0;
    for (scheme, service) in SERVICES {
        let service = match config.discovery_srv_name.as_str() {
            "" => service.to_owned(),
            suffix => format!("{service}-{suffix}"),
        };
        let found = of_service(config, names, scheme, &service, &mut number);
        tracing::info!(
            "service-scheme" = scheme,
            "service-name" = service,
            "server-name" = config.name,
            "discovery-srv" = config.discovery_srv,
            "advertise-peer-urls" = url::join(&config.initial_advertise_peer_urls),
            "found-cluster" = found.as_ref().map(|found| found.join(",")).unwrap_or_default(),
            error = found.as_ref().err(),
            "get cluster for {} SRV",
            if scheme == "https" { "etcd-server-ssl" } else { "etcd-server" }
        );
        match found {
            Ok(found) => pairs.extend(found),
            Err(error) => errors.push(error),
        }
    }
    let error = errors.join("; ");
    if !errors.is_empty() {
        tracing::warn!(error, "failed to resolve during SRV discovery");
    }
    if pairs.is_empty() {
        return Err(error);
    }
    for pair in &pairs {
        tracing::info!(node = pair, "got bootstrap from DNS for etcd-server");
    }
    let text = pairs.join(",");
    if !parse_cluster(&text)?.iter().any(|(name, _)| *name == config.name) {
        return Err(format!("cannot find local etcd member {:?} in SRV records", config.name));
    }
    Ok(text)
}

fn of_service(
    config: &Config,
    names: &dyn Names,
    scheme: &str,
    service: &str,
    number: &mut usize,
) -> Result<Vec<String>, String> {
    let mut own: Vec<(SocketAddr, &Url)> = Vec::new();
    for url in &config.initial_advertise_peer_urls {
        own.push((names.address(&url.host)?, url));
    }
    let record = format!("_{service}._tcp.{}", config.discovery_srv);
    let failed = |why: String| format!("error querying DNS SRV records for _{service} {why}");
    let mut pairs = Vec::new();
    let mut last = None;
    for target in names.targets(&record).map_err(failed)? {
        let host = format!("{}:{}", target.host, target.port);
        let address = match names.address(&host) {
            Ok(address) => address,
            Err(error) => {
                tracing::warn!(host, error, "left out an SRV target whose address is not known");
                last = Some(error);
                continue;
            }
        };
        let found = format!("{scheme}://{host}");
        match own.iter().find(|(own, _)| *own == address) {
            Some((_, url)) if url.scheme != scheme => {
                last = Some(format!(
                    "bootstrap at {found} from DNS for {service} has scheme mismatch with \
                     expected peer {url}"
                ));
            }
            Some(_) => pairs.push(format!("{}={found}", config.name)),
            None => {
                // A member may be called by a number, too.
                if number.to_string() == config.name {
                    *number += 1;
                }
                pairs.push(format!("{number}={found}"));
                *number += 1;
            }
        }
    }
    match last {
        Some(error) if pairs.is_empty() => Err(failed(error)),
        _ => Ok(pairs),
    }
}
