//! `/etc/resolv.conf` as Go reads it (Go `net/dnsconfig_unix.go`): a line that makes no sense is
//! passed over, and the others count.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::time::Duration;

/// Servers that are asked; further ones are passed over, as everywhere.
const SERVERS_MAX: usize = 3;
/// The longest name that can be asked for, with the dot at its end.
const NAME_BYTES_MAX: usize = 254;

/// Whom to ask, and for what.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ResolvConf {
    /// At least one.
    pub servers: Vec<IpAddr>,
    /// What is put behind a name that is not whole, each with a dot at its end.
    pub search: Vec<String>,
    /// A name with so many dots is asked for as it is before anything else.
    pub ndots: usize,
    /// How long a server may take.
    pub timeout: Duration,
    /// How often all servers are asked.
    pub attempts: usize,
    /// Not by UDP.
    pub tcp: bool,
}

impl Default for ResolvConf {
    /// Without a file.
    fn default() -> ResolvConf {
        ResolvConf {
            servers: vec![Ipv4Addr::LOCALHOST.into(), Ipv6Addr::LOCALHOST.into()],
            search: Vec::new(),
            ndots: 1,
            timeout: Duration::from_secs(5),
            attempts: 2,
            tcp: false,
        }
    }
}

fn rooted(name: &str) -> String {
    if name.ends_with('.') { name.to_owned() } else { format!("{name}.") }
}

/// The number that a text begins with; 0 without one.
fn number(text: &str) -> usize {
    let end = text.find(|c: char| !c.is_ascii_digit()).unwrap_or(text.len());
    text[..end].parse().unwrap_or(0)
}

impl ResolvConf {
    /// Reads a file's text. The domain of the host's own name is searched if the file names none.
    pub fn parse(text: &str, host: &str) -> ResolvConf {
        let mut conf = ResolvConf::default();
        let mut servers = Vec::new();
        for line in text.lines().filter(|line| !line.starts_with([';', '#'])) {
            let mut words = line.split_ascii_whitespace();
            match words.next() {
                Some("nameserver") if servers.len() < SERVERS_MAX => {
                    servers.extend(words.next().and_then(|word| word.parse::<IpAddr>().ok()));
                }
                Some("domain") => conf.search.splice(.., words.next().map(rooted)).for_each(drop),
                Some("search") => {
                    conf.search = words.map(rooted).filter(|name| name != ".").collect();
                }
                Some("options") => words.for_each(|option| conf.set(option)),
                _ => {}
            }
        }
        if !servers.is_empty() {
            conf.servers = servers;
        }
        if conf.search.is_empty() {
            let domain = host.split_once('.').map(|(_, domain)| domain);
            conf.search =
                domain.filter(|domain| !domain.is_empty()).map(rooted).into_iter().collect();
        }
        conf
    }

    fn set(&mut self, option: &str) {
        match option.split_once(':') {
            Some(("ndots", value)) => self.ndots = number(value).min(15),
            Some(("timeout", value)) => {
                self.timeout = Duration::from_secs(number(value).max(1) as u64);
            }
            Some(("attempts", value)) => self.attempts = number(value).max(1),
            None if ["use-vc", "usevc", "tcp"].contains(&option) => self.tcp = true,
            _ => {}
        }
    }

    /// The whole names to ask for, one after the other, when somebody asks for this one.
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
                    nameserver\noptions ndots:x timeout:0 rotate\nnamesever 10.0.0.9\n\
                    nameserver fd00::2\nnameserver 10.0.0.4\nnameserver 10.0.0.5\n";
        let conf = ResolvConf::parse(text, "m1");
        let servers: Vec<String> = conf.servers.iter().map(ToString::to_string).collect();
        assert_eq!(servers, ["10.0.0.2", "fd00::2", "10.0.0.4"]);
        assert_eq!((conf.ndots, conf.timeout), (0, Duration::from_secs(1)));
        assert_eq!(ResolvConf::parse("nameserver x", "m1"), ResolvConf::default());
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
