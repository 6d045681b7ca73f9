//! The members, by the DNS records that are there for clients (etcd v3.5.17
//! `server/etcdmain/util.go` discoverEndpoints).

use rusd_base::url::Url;
use rusd_obs::log::Json;
use rusd_transport::dns::{Dns, Target};
use rusd_transport::tls::{Connector, TlsInfo};
use std::path::PathBuf;
use std::sync::Arc;

/// Services whose records are looked for, each with the scheme of its members' URLs.
const SERVICES: [(&str, &str); 2] = [("https", "etcd-client-ssl"), ("http", "etcd-client")];

/// Where to look, and whom to believe.
pub struct Discovery<'a> {
    /// Whose records; empty for nobody's.
    pub domain: &'a str,
    /// Suffix of the services' names.
    pub name: &'a str,
    /// Members without TLS are taken, too, and nothing is checked.
    pub insecure: bool,
    /// Checks those with TLS.
    pub trusted_ca_file: Option<&'a PathBuf>,
}

impl Discovery<'_> {
    /// Those found, each with the scheme of its URL.
    pub async fn members(&self) -> Result<Vec<(&'static str, Target)>, String> {
        let domain = self.domain;
        if domain.is_empty() {
            return Ok(Vec::new());
        }
        let dns = Dns::system()?;
        let (mut found, mut errors) = (Vec::new(), Vec::new());
        for (scheme, service) in SERVICES {
            let suffix = match self.name {
                "" => String::new(),
                name => format!("-{name}"),
            };
            match dns.targets(&format!("_{service}{suffix}._tcp.{domain}")).await {
                Ok(targets) => found.extend(targets.into_iter().map(|target| (scheme, target))),
                Err(error) => errors.push(error),
            }
        }
        if errors.len() == SERVICES.len() {
            return Err(format!("dns lookup errors: {}", errors.join(" and ")));
        }
        let urls: Vec<String> = found.iter().map(url).collect();
        tracing::info!(
            "srv-server" = domain,
            endpoints = ?Json(urls.into()),
            "discovered cluster from SRV"
        );
        if self.insecure {
            return Ok(found);
        }
        let tls = TlsInfo {
            trusted_ca_file: self.trusted_ca_file.cloned(),
            server_name: Some(domain.to_owned()),
            ..TlsInfo::default()
        };
        let connector = Connector::new(Arc::new(tls), Vec::new());
        let mut secure = Vec::new();
        for member in found {
            let url = url(&member);
            let checked = match Url::parse(&url) {
                _ if member.0 == "http" => Err("is insecure".to_owned()),
                Ok(to) => connector
                    .connect(&to)
                    .await
                    .map_err(|error| format!("failed to dial ({error})")),
                Err(error) => Err(error.to_string()),
            };
            match checked {
                Ok(_) => secure.push(member),
                Err(error) => tracing::warn!(
                    "srv-server" = domain,
                    endpoint = url,
                    error,
                    "failed to validate discovered endpoints"
                ),
            }
        }
        Ok(secure)
    }
}

/// A member's URL.
pub fn url((scheme, target): &(&str, Target)) -> String {
    format!("{scheme}://{}", target.address())
}
