//! The resolver's settings. The `resolv-conf` crate parses `/etc/resolv.conf`; the limits and
//! defaults are Go's (Go `net/dnsconfig_unix.go`).

use crate::address_literal::literal;
use resolv_conf::Config;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;

const PORT: u16 = 53;
/// Further name servers are ignored.
const SERVERS_MAX: usize = 3;
const NDOTS_MAX: u32 = 15;
/// Maximum length of a fully qualified name, with its final dot.
const NAME_BYTES_MAX: usize = 254;

/// The name servers, and how to query them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ResolvConf {
    /// At least one.
    pub servers: Vec<SocketAddr>,
    /// The search domains, each with a final dot.
    pub search: Vec<String>,
    /// A name with at least this many dots is tried as it is before the search domains.
    pub ndots: usize,
    /// For one query to one server.
    pub timeout: Duration,
    /// Rounds over all servers.
    pub attempts: usize,
    /// Use TCP instead of UDP.
    pub tcp: bool,
}

impl Default for ResolvConf {
    /// The settings without a file.
    fn default() -> ResolvConf {
        ResolvConf::parse("", "")
    }
}

fn rooted(name: &str) -> String {
    if name.ends_with('.') { name.to_owned() } else { format!("{name}.") }
}

impl ResolvConf {
    /// Parses the file, ignoring invalid lines and unknown options. If it has no search domain,
    /// that of the host name `host` is used.
    pub fn parse(text: &str, host: &str) -> ResolvConf {
        let (file, _ignored) = Config::parse_with_errors(text.as_bytes());
        let servers = file.nameservers.iter().filter_map(|ip| literal(&ip.to_string(), PORT));
        let mut servers: Vec<SocketAddr> = servers.take(SERVERS_MAX).collect();
        if servers.is_empty() {
            servers = vec![(Ipv4Addr::LOCALHOST, PORT).into(), (Ipv6Addr::LOCALHOST, PORT).into()];
        }
        let domains = file.get_last_search_or_domain().filter(|domain| *domain != ".");
        let mut search: Vec<String> = domains.map(|domain| rooted(domain)).collect();
        if search.is_empty() {
            let domain = host.split_once('.').map(|(_, domain)| domain);
            search.extend(domain.filter(|domain| !domain.is_empty()).map(rooted));
        }
        ResolvConf {
            servers,
            search,
            ndots: file.ndots.min(NDOTS_MAX) as usize,
            timeout: Duration::from_secs(file.timeout.max(1).into()),
            attempts: file.attempts.max(1) as usize,
            tcp: file.use_vc,
        }
    }

    /// The fully qualified names to query for `name`, in order.
    pub fn names(&self, name: &str) -> Vec<String> {
        if name.ends_with('.') {
            return vec![name.to_owned()];
        }
        let whole = rooted(name);
        let searched = self.search.iter().map(|domain| format!("{whole}{domain}"));
        let as_it_is = std::iter::once(whole.clone());
        let names: Vec<String> = match name.matches('.').count() >= self.ndots {
            true => as_it_is.chain(searched).collect(),
            false => searched.chain(as_it_is).collect(),
        };
        names.into_iter().filter(|name| name.len() <= NAME_BYTES_MAX).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_that_makes_no_sense_leaves_the_others() {
        let text = "# written by hand\nnameserver 10.0.0.2 # the first\nnameserver dns.example\n\
                    nameserver\noptions unknown ndots:x timeout:0 rotate\nnamesever 10.0.0.9\n\
                    nameserver fe80::2%lo\nnameserver 10.0.0.4\nnameserver 10.0.0.5\n";
        let conf = ResolvConf::parse(text, "m1");
        let servers: Vec<String> = conf.servers.iter().map(ToString::to_string).collect();
        assert_eq!(servers, ["10.0.0.2:53", "[fe80::2%1]:53", "10.0.0.4:53"]);
        assert_eq!((conf.ndots, conf.timeout), (1, Duration::from_secs(1)));
        assert_eq!(ResolvConf::parse("nameserver x", "m1"), ResolvConf::default());
    }

    #[test]
    fn options_have_the_defaults_and_limits_of_go() {
        let options = |text: &str| {
            let conf = ResolvConf::parse(text, "m1");
            (conf.ndots, conf.timeout.as_secs(), conf.attempts, conf.tcp)
        };
        assert_eq!(options(""), (1, 5, 2, false));
        assert_eq!(options("options ndots:99 attempts:0 use-vc"), (15, 5, 1, true));
        assert_eq!(options("options ndots:3 timeout:9\r\noptions ndots:5"), (5, 9, 2, false));
    }

    #[test]
    fn the_hosts_own_domain_counts_only_without_search() {
        let names = |text: &str, name: &str| ResolvConf::parse(text, "m1.corp.example").names(name);
        assert_eq!(names("", "m2"), ["m2.corp.example.", "m2."]);
        assert_eq!(
            names("search a.example b.example.", "m2"),
            ["m2.a.example.", "m2.b.example.", "m2."]
        );
        assert_eq!(
            names("search a.example\ndomain c.example", "m2.x"),
            ["m2.x.", "m2.x.c.example."]
        );
        assert_eq!(
            names("options ndots:2\nsearch a.example", "m2.x"),
            ["m2.x.a.example.", "m2.x."]
        );
        assert_eq!(names("search a.example", "m2."), ["m2."]);
    }
}
