//! Who a certificate is: common name, alternative names, and whether they fit an address.

use super::invalid;
use crate::addresses;
use crate::dns::Dns;
use rustls_pki_types::CertificateDer;
use std::io;
use std::net::{IpAddr, SocketAddr};
use x509_parser::oid_registry::OID_X509_EXT_SUBJECT_ALT_NAME;
use x509_parser::prelude::{FromDer, GeneralName, X509Certificate, X509Extension};

/// Names for reverse look-ups.
const HOSTS_FILE: &str = "/etc/hosts";

pub(super) fn parse<'a>(der: &'a CertificateDer<'_>) -> io::Result<X509Certificate<'a>> {
    X509Certificate::from_der(der.as_ref())
        .map(|(_, certificate)| certificate)
        .map_err(|error| invalid(format!("x509: malformed certificate: {error}")))
}

/// The subject's common name, `None` when absent or empty.
pub fn common_name(der: &CertificateDer<'_>) -> Option<String> {
    let certificate = parse(der).ok()?;
    // Go keeps the last of several.
    let name = certificate.subject().iter_common_name().last()?.as_str().ok()?.to_owned();
    (!name.is_empty()).then_some(name)
}

/// IP and DNS subject alternative names.
pub fn alternative_names(der: &CertificateDer<'_>) -> (Vec<IpAddr>, Vec<String>) {
    let (mut ips, mut names) = (Vec::new(), Vec::new());
    let Ok(certificate) = parse(der) else { return (ips, names) };
    let Ok(Some(san)) = certificate.subject_alternative_name() else { return (ips, names) };
    for name in &san.value.general_names {
        match name {
            GeneralName::DNSName(name) => names.push((*name).to_owned()),
            GeneralName::IPAddress(raw) => {
                if let Ok(four) = <[u8; 4]>::try_from(*raw) {
                    ips.push(IpAddr::from(four));
                } else if let Ok(sixteen) = <[u8; 16]>::try_from(*raw) {
                    ips.push(IpAddr::from(sixteen));
                }
            }
            _ => {}
        }
    }
    (ips, names)
}

/// The extension with the alternative names, as it is written.
pub(super) fn san<'a>(certificate: &X509Certificate<'a>) -> Option<&'a [u8]> {
    let is_san = |extension: &&X509Extension<'a>| extension.oid == OID_X509_EXT_SUBJECT_ALT_NAME;
    certificate.extensions().iter().find(is_san).map(|extension| extension.value)
}

/// Whether a certificate is good for a host; if not, why, in Go's words (`crypto/x509`
/// VerifyHostname). What is no host name must stand in the certificate letter by letter: a client
/// may be told to expect `*.example.com`.
pub(super) fn check_host(der: &CertificateDer<'_>, host: &str) -> Result<(), String> {
    let (ips, names) = alternative_names(der);
    let bare = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
    if let Ok(ip) = bare.parse::<IpAddr>() {
        if ips.iter().any(|one| one.to_canonical() == ip.to_canonical()) {
            return Ok(());
        }
        if ips.is_empty() {
            return Err(format!(
                "x509: cannot validate certificate for {bare} because it doesn't contain any IP \
                 SANs"
            ));
        }
        let ips: Vec<_> = ips.iter().map(ToString::to_string).collect();
        return Err(format!("x509: certificate is valid for {}, not {bare}", ips.join(", ")));
    }
    let wanted = host.to_ascii_lowercase();
    let labels: Vec<&str> = wanted.strip_suffix('.').unwrap_or(&wanted).split('.').collect();
    let is_host = is_host(&labels);
    let fits = |name: &String| {
        let name = name.to_ascii_lowercase();
        let pattern: Vec<&str> = name.split('.').collect();
        let rest = if pattern[0] == "*" && pattern.len() > 1 { 1 } else { 0 };
        if !is_host || !self::is_host(&pattern[rest..]) {
            return !matches!(name.as_str(), "" | ".") && name == wanted;
        }
        pattern.len() == labels.len() && pattern[rest..] == labels[rest..]
    };
    if names.iter().any(fits) {
        return Ok(());
    }
    let has_san = parse(der).is_ok_and(|certificate| san(&certificate).is_some());
    if !has_san && common_name(der).is_some_and(|name| fits(&name)) {
        return Err("x509: certificate relies on legacy Common Name field, use SANs instead".into());
    }
    if names.is_empty() {
        return Err(format!(
            "x509: certificate is not valid for any names, but wanted to match {host}"
        ));
    }
    Err(format!("x509: certificate is valid for {}, not {host}", names.join(", ")))
}

fn is_host(labels: &[&str]) -> bool {
    labels.iter().all(|label| {
        !label.is_empty()
            && !label.starts_with('-')
            && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
    })
}

/// What a log line calls a certificate.
pub(super) fn shown(der: &CertificateDer<'_>) -> String {
    match parse(der) {
        Ok(certificate) => format!(
            "subject {:?}, serial {}, issuer {:?}",
            certificate.subject().to_string(),
            certificate.raw_serial_as_string(),
            certificate.issuer().to_string()
        ),
        Err(error) => error.to_string(),
    }
}

/// Names of `ip` in the hosts file.
fn reverse_names(hosts: &str, ip: IpAddr) -> Vec<String> {
    hosts
        .lines()
        .filter_map(|line| {
            let mut words = line.split('#').next().unwrap_or_default().split_whitespace();
            let address: IpAddr = words.next()?.parse().ok()?;
            (address == ip).then(|| words.map(str::to_owned).collect::<Vec<_>>())
        })
        .flatten()
        .collect()
}

/// etcd's check of peers: the certificate's names must lead to the address it came from.
/// A certificate without names passes.
pub async fn check_san(der: &CertificateDer<'_>, remote: SocketAddr) -> io::Result<()> {
    check_san_by(der, remote, |ip| async move { Dns::system()?.names_of(ip).await }).await
}

/// `names_of` asks DNS for the names of an address.
pub(crate) async fn check_san_by<F>(
    der: &CertificateDer<'_>,
    remote: SocketAddr,
    names_of: impl Fn(IpAddr) -> F,
) -> io::Result<()>
where
    F: Future<Output = Result<Vec<String>, String>>,
{
    let (ips, names) = alternative_names(der);
    let ip = remote.ip().to_canonical();
    if (ips.is_empty() && names.is_empty()) || ips.contains(&ip) {
        return Ok(());
    }
    if names.is_empty() {
        let list: Vec<_> = ips.iter().map(ToString::to_string).collect();
        return Err(invalid(format!(
            "x509: certificate is valid for {}, not {ip}",
            list.join(", ")
        )));
    }
    let known = reverse_names(&std::fs::read_to_string(HOSTS_FILE).unwrap_or_default(), ip);
    let (wild, exact): (Vec<_>, Vec<_>) = names.iter().partition(|name| name.starts_with("*."));
    let fits = |name: &String| {
        exact.contains(&name)
            || wild.iter().any(|wild| name.ends_with(wild.trim_start_matches('*')))
    };
    if known.iter().any(fits) {
        return Ok(());
    }
    let mut reason = String::new();
    for name in &exact {
        match addresses::find(name, 0).await {
            Ok(found) => {
                if found.iter().any(|address| address.ip().to_canonical() == ip) {
                    return Ok(());
                }
            }
            Err(error) => reason = format!(" ({error})"),
        }
    }
    // Last, since it is seldom needed and may take long. DNS is not asked for what the hosts file
    // knows, as in Go.
    if known.is_empty() {
        match names_of(ip).await {
            Ok(found) if found.iter().any(fits) => return Ok(()),
            Ok(_) => {}
            Err(error) if reason.is_empty() => reason = format!(" ({error})"),
            Err(_) => {}
        }
    }
    let quoted: Vec<_> = names.iter().map(|name| format!("{name:?}")).collect();
    Err(invalid(format!(
        "tls: {:?} does not match any of DNSNames [{}]{reason}",
        ip.to_string(),
        quoted.join(" ")
    )))
}
