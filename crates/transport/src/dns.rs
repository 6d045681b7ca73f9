//! Questions to DNS: addresses of hosts, SRV records for discovery, and PTR records for
//! certificates with wildcards. The servers are those of `/etc/resolv.conf`; for the last two
//! `RUSD_DNS_SERVER` can name one as `ADDRESS:PORT`: a Consul beside this member, or a test's.

use super::resolv_conf::ResolvConf;
use hickory_resolver::config::{NameServerConfig, ResolveHosts, ResolverConfig};
use hickory_resolver::net::runtime::TokioRuntimeProvider;
use hickory_resolver::net::{DnsError, NetError};
use hickory_resolver::proto::rr::{Name, RData};
use hickory_resolver::{Resolver, TokioResolver};
use std::net::{IpAddr, SocketAddr};

const SERVER: &str = "RUSD_DNS_SERVER";
const RESOLV_CONF: &str = "/etc/resolv.conf";
/// This host's name, with its domain if it was given one.
const HOST_NAME: &str = "/proc/sys/kernel/hostname";

/// Go's word for a name that nobody knows.
const NO_SUCH_HOST: &str = "no such host";

/// Where an SRV record leads.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Target {
    /// A name, without the dot at its end.
    pub host: String,
    pub port: u16,
    /// The lowest is to be preferred.
    pub priority: u16,
    /// How often it is to be chosen among those of the same priority.
    pub weight: u16,
}

impl Target {
    /// `host:port`.
    pub fn address(&self) -> String {
        if self.host.contains(':') {
            format!("[{}]:{}", self.host, self.port)
        } else {
            format!("{}:{}", self.host, self.port)
        }
    }
}

/// Servers to ask. Made for each question: there are few, and the configuration may have changed.
pub struct Dns {
    /// One for each server, since a resolver has a single deadline for all of its servers.
    resolvers: Vec<TokioResolver>,
    conf: ResolvConf,
}

/// Go's words, where it has any.
fn words(error: &NetError) -> String {
    match error {
        NetError::Dns(DnsError::NoRecordsFound(_)) => NO_SUCH_HOST.to_owned(),
        NetError::Dns(DnsError::ResponseCode(_)) => "server misbehaving".to_owned(),
        NetError::Timeout => "i/o timeout".to_owned(),
        other => other.to_string(),
    }
}

/// Whether it can be asked for: letters, digits, `_` and `-` between dots, and not only numbers
/// (Go `net/dnsclient.go` isDomainName).
fn is_domain_name(name: &str) -> bool {
    let fits = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'_' || byte == b'-';
    let mut labels = name.strip_suffix('.').unwrap_or(name).split('.');
    labels.all(|label| {
        (1..=63).contains(&label.len())
            && label.bytes().all(fits)
            && !label.starts_with('-')
            && !label.ends_with('-')
    }) && name.bytes().any(|byte| !byte.is_ascii_digit() && byte != b'.')
}

/// Without the dot at its end.
fn text(name: &Name) -> String {
    name.to_ascii().trim_end_matches('.').to_owned()
}

impl Dns {
    /// For SRV and PTR records.
    pub fn system() -> Result<Dns, String> {
        if let Ok(text) = std::env::var(SERVER) {
            let address = text.parse().map_err(|_| format!("{SERVER}={text} is not ADDRESS:PORT"));
            return Dns::at(address?);
        }
        Dns::of_machine()
    }

    /// Those of `/etc/resolv.conf`; without one the server on this machine, as Go has it.
    pub fn of_machine() -> Result<Dns, String> {
        let text =
            |path| std::fs::read(path).map(|text| String::from_utf8_lossy(&text).into_owned());
        let host = text(HOST_NAME).unwrap_or_default();
        let conf = ResolvConf::parse(&text(RESOLV_CONF).unwrap_or_default(), host.trim_end());
        Dns::with(conf, None)
    }

    pub fn at(address: SocketAddr) -> Result<Dns, String> {
        let servers = vec![address.ip()];
        Dns::with(ResolvConf { servers, ..ResolvConf::default() }, Some(address.port()))
    }

    fn with(conf: ResolvConf, port: Option<u16>) -> Result<Dns, String> {
        let resolver = |ip: &IpAddr| {
            let mut server = match conf.tcp {
                true => NameServerConfig::tcp(*ip),
                false => NameServerConfig::udp_and_tcp(*ip),
            };
            for way in &mut server.connections {
                way.port = port.unwrap_or(way.port);
            }
            let config = ResolverConfig::from_parts(None, vec![], vec![server]);
            let mut builder =
                Resolver::builder_with_config(config, TokioRuntimeProvider::default());
            let options = builder.options_mut();
            // `in_turn` repeats the questions.
            (options.timeout, options.attempts) = (conf.timeout, 0);
            options.use_hosts_file = ResolveHosts::Never;
            builder.build().map_err(|error| words(&error))
        };
        let resolvers = conf.servers.iter().map(resolver).collect::<Result<_, _>>()?;
        Ok(Dns { resolvers, conf })
    }

    /// Asks one server after the other, until one has the records or says that there are none
    /// (Go `net/dnsclient_unix.go` tryOneName). Each gets the configured timeout.
    async fn in_turn<'a, T, F: Future<Output = Result<T, NetError>>>(
        &'a self,
        ask: impl Fn(&'a TokioResolver) -> F,
    ) -> Result<T, NetError> {
        let mut last = Err(NetError::Timeout);
        for _ in 0..self.conf.attempts {
            for resolver in &self.resolvers {
                last = ask(resolver).await;
                if matches!(last, Ok(_) | Err(NetError::Dns(DnsError::NoRecordsFound(_)))) {
                    return last;
                }
            }
        }
        last
    }

    /// Asks for a name, and behind it for those that the configuration makes of it. The error is
    /// that of the name as it was given.
    async fn search<'a, T, F: Future<Output = Result<T, NetError>>>(
        &'a self,
        name: &str,
        ask: impl Fn(&'a TokioResolver, Name) -> F,
    ) -> Result<T, String> {
        let mut told = None;
        for whole in if is_domain_name(name) { self.conf.names(name) } else { Vec::new() } {
            let labels = whole.split_terminator('.').map(str::as_bytes);
            let found = match Name::from_labels(labels) {
                Ok(name) => {
                    let found = self.in_turn(|resolver| ask(resolver, name.clone())).await;
                    found.map_err(|error| words(&error))
                }
                Err(error) => Err(error.to_string()),
            };
            match found {
                Ok(found) => return Ok(found),
                Err(error) if told.is_none() || whole.trim_end_matches('.') == name => {
                    told = Some(error);
                }
                Err(_) => {}
            }
        }
        Err(format!("lookup {name}: {}", told.as_deref().unwrap_or(NO_SUCH_HOST)))
    }

    /// The SRV records of a name, at least one, those to be preferred first.
    pub async fn targets(&self, name: &str) -> Result<Vec<Target>, String> {
        let found = self.search(name, |resolver, name| resolver.srv_lookup(name)).await?;
        let mut records = Vec::new();
        for record in found.answers() {
            if let RData::SRV(srv) = &record.data {
                records.push(Target {
                    host: text(&srv.target),
                    port: srv.port,
                    priority: srv.priority,
                    weight: srv.weight,
                });
            }
        }
        records.sort_by_key(|target| target.priority);
        Ok(records)
    }

    /// The addresses of a name, in no order.
    pub async fn addresses_of(&self, name: &str) -> Result<Vec<IpAddr>, String> {
        let found = self.search(name, |resolver, name| resolver.lookup_ip(name)).await?;
        Ok(found.iter().collect())
    }

    /// The names of an address. Those of loopback are not asked for.
    pub async fn names_of(&self, address: IpAddr) -> Result<Vec<String>, String> {
        let found = self.in_turn(|resolver| resolver.reverse_lookup(address)).await;
        let found = found.map_err(|error| format!("lookup {address}: {}", words(&error)))?;
        let name = |data: &RData| if let RData::PTR(name) = data { Some(text(name)) } else { None };
        Ok(found.answers().iter().filter_map(|record| name(&record.data)).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use hickory_resolver::proto::op::{Message, MessageType};
    use hickory_resolver::proto::rr::{Record, RecordType};
    use std::time::Duration;
    use tokio::net::UdpSocket;

    #[tokio::test]
    async fn the_second_server_is_asked_when_the_first_is_silent() {
        let silent = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let port = silent.local_addr().unwrap().port();
        let second = UdpSocket::bind(("127.0.0.2", port)).await.unwrap();
        let address = std::net::Ipv4Addr::new(10, 0, 0, 7);
        tokio::spawn(async move {
            let mut buffer = [0; 512];
            while let Ok((length, from)) = second.recv_from(&mut buffer).await {
                let mut message = Message::from_vec(&buffer[..length]).unwrap();
                let query = message.queries[0].clone();
                message.metadata.message_type = MessageType::Response;
                if query.query_type() == RecordType::A {
                    let data = RData::A(address.into());
                    message.answers.push(Record::from_rdata(query.name().clone(), 60, data));
                }
                second.send_to(&message.to_vec().unwrap(), from).await.unwrap();
            }
        });
        let servers = vec![[127, 0, 0, 1].into(), [127, 0, 0, 2].into()];
        let timeout = Duration::from_secs(1);
        let conf = ResolvConf { servers, timeout, attempts: 1, ..ResolvConf::default() };
        let found = Dns::with(conf, Some(port)).unwrap().addresses_of("m1.cluster.test").await;
        assert_eq!(found, Ok(vec![address.into()]));
    }

    #[test]
    fn names_that_can_be_asked_for() {
        for name in
            ["etcd_0", "shop_etcd_1.", "_etcd-server._tcp.example.com", "m-1.a", "1.a", "_1"]
        {
            assert!(is_domain_name(name), "{name}");
        }
        for name in ["", ".", "a..b", "-a", "a-.b", "1.2", "m\u{fc}nchen", "a b", "a*"] {
            assert!(!is_domain_name(name), "{name}");
        }
    }
}
