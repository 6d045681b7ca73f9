//! Questions to DNS: addresses of hosts, SRV records for discovery, and PTR records for
//! certificates with wildcards. The servers are those of `/etc/resolv.conf`; for the last two
//! `RUSD_DNS_SERVER` can name one as `ADDRESS:PORT`: a Consul beside this member, or a test's.

use super::dns_query;
use super::resolv_conf::ResolvConf;
use hickory_resolver::proto::op::Query;
use hickory_resolver::proto::rr::{Name, RData, RecordType};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::pin::pin;
use std::time::Duration;
use tokio::time::timeout;

const SERVER: &str = "RUSD_DNS_SERVER";
const RESOLV_CONF: &str = "/etc/resolv.conf";
/// This host's name, with its domain if it was given one.
const HOST_NAME: &str = "/proc/sys/kernel/hostname";

/// Go's word for a name that nobody knows.
const NO_SUCH_HOST: &str = "no such host";

/// How long the AAAA records are awaited once the A records are there. Some firewalls drop them.
const AAAA_WAIT_MAX: Duration = Duration::from_millis(300);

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
    conf: ResolvConf,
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
        Ok(Dns { conf })
    }

    pub fn at(address: SocketAddr) -> Result<Dns, String> {
        Ok(Dns { conf: ResolvConf { servers: vec![address], ..ResolvConf::default() } })
    }

    /// Asks one server after the other, until one has the records or says that there are none
    /// (Go `net/dnsclient_unix.go` tryOneName). Each gets the configured timeout.
    async fn in_turn(&self, name: Name, kind: RecordType) -> Result<Vec<RData>, String> {
        let (query, mut error) = (Query::query(name, kind), String::new());
        for _ in 0..self.conf.attempts {
            for server in &self.conf.servers {
                let response = dns_query::query(*server, &query, self.conf.tcp);
                error = match timeout(self.conf.timeout, response).await {
                    Ok(Ok(records)) if records.is_empty() => return Err(NO_SUCH_HOST.to_owned()),
                    Ok(Ok(records)) => return Ok(records),
                    Ok(Err(error)) => error.to_string(),
                    Err(_) => "i/o timeout".to_owned(),
                };
            }
        }
        Err(error)
    }

    /// The A and AAAA records of a name, which are asked for at the same time.
    async fn both_families(&self, name: Name) -> Result<Vec<RData>, String> {
        let mut v4 = pin!(self.in_turn(name.clone(), RecordType::A));
        let mut v6 = pin!(self.in_turn(name, RecordType::AAAA));
        let (v4, v6) = tokio::select! {
            v6 = &mut v6 => (v4.await, v6.ok()),
            v4 = &mut v4 => match v4 {
                Ok(_) => (v4, timeout(AAAA_WAIT_MAX, v6).await.ok().and_then(Result::ok)),
                Err(_) => (v4, v6.await.ok()),
            },
        };
        match v6 {
            Some(v6) => Ok([v4.unwrap_or_default(), v6].concat()),
            None => v4,
        }
    }

    /// Asks for a name, and behind it for those that the configuration makes of it. The error is
    /// that of the name as it was given.
    async fn search<F: Future<Output = Result<Vec<RData>, String>>>(
        &self,
        name: &str,
        ask: impl Fn(Name) -> F,
    ) -> Result<Vec<RData>, String> {
        let mut told = None;
        for whole in if is_domain_name(name) { self.conf.names(name) } else { Vec::new() } {
            let labels = whole.split_terminator('.').map(str::as_bytes);
            let found = match Name::from_labels(labels) {
                Ok(name) => ask(name).await,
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
        let found = self.search(name, |name| self.in_turn(name, RecordType::SRV)).await?;
        let mut records = Vec::new();
        for record in found {
            if let RData::SRV(srv) = record {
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
        // RFC 6761. A container may have no hosts file. Only the name as it is given counts, since
        // a search list may have the domain `localhost`.
        if Name::from_ascii(name).is_ok_and(|name| name.is_localhost()) {
            return Ok(vec![Ipv4Addr::LOCALHOST.into(), Ipv6Addr::LOCALHOST.into()]);
        }
        let found = self.search(name, |name| self.both_families(name)).await?;
        Ok(found.iter().filter_map(RData::ip_addr).collect())
    }

    /// The names of an address. Those of loopback are not asked for.
    pub async fn names_of(&self, address: IpAddr) -> Result<Vec<String>, String> {
        if address.is_loopback() {
            return Ok(vec!["localhost".to_owned()]);
        }
        let found = self.in_turn(address.into(), RecordType::PTR).await;
        let found = found.map_err(|error| format!("lookup {address}: {error}"))?;
        let name = |data: &RData| if let RData::PTR(name) = data { Some(text(name)) } else { None };
        Ok(found.iter().filter_map(name).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use hickory_resolver::proto::op::{Message, MessageType, ResponseCode};
    use hickory_resolver::proto::rr::Record;
    use tokio::net::UdpSocket;

    const ADDRESS: Ipv4Addr = Ipv4Addr::new(10, 0, 0, 7);

    /// Changes a right response. Returns whether it is sent.
    type Fault = fn(&mut Message) -> bool;

    /// Starts a name server that knows every name as [`ADDRESS`].
    async fn server(fault: Fault) -> SocketAddr {
        let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let address = socket.local_addr().unwrap();
        tokio::spawn(async move {
            let mut buffer = [0; 512];
            while let Ok((length, from)) = socket.recv_from(&mut buffer).await {
                let mut message = Message::from_vec(&buffer[..length]).unwrap();
                let query = message.queries[0].clone();
                message.metadata.message_type = MessageType::Response;
                message.metadata.recursion_available = true;
                if query.query_type() == RecordType::A {
                    let data = RData::A(ADDRESS.into());
                    message.answers.push(Record::from_rdata(query.name().clone(), 60, data));
                }
                if fault(&mut message) {
                    socket.send_to(&message.to_vec().unwrap(), from).await.unwrap();
                }
            }
        });
        address
    }

    async fn lookup(servers: Vec<SocketAddr>, seconds: u64) -> Result<Vec<IpAddr>, String> {
        let timeout = Duration::from_secs(seconds);
        let conf = ResolvConf { servers, timeout, attempts: 1, ..ResolvConf::default() };
        Dns { conf }.addresses_of("m1.cluster.test").await
    }

    fn fail(message: &mut Message, code: ResponseCode) -> bool {
        (message.metadata.response_code, message.metadata.recursion_available) = (code, false);
        message.answers.clear();
        true
    }

    #[tokio::test]
    async fn the_second_server_is_asked_after_any_useless_response() {
        let faults: [(Fault, &str); 5] = [
            (|_| false, "i/o timeout"),
            (|it| fail(it, ResponseCode::ServFail), "server misbehaving"),
            (|it| fail(it, ResponseCode::Refused), "server misbehaving"),
            (|it| fail(it, ResponseCode::NoError), "lame referral"),
            (|it| it.queries.pop().is_some(), "i/o timeout"),
        ];
        let cases = faults.map(async |(fault, error)| {
            let (first, second) = (server(fault).await, server(|_| true).await);
            assert_eq!(lookup(vec![first, second], 1).await, Ok(vec![ADDRESS.into()]), "{error}");
            let alone = lookup(vec![first], 1).await;
            assert_eq!(alone, Err(format!("lookup m1.cluster.test: {error}")));
        });
        futures_util::future::join_all(cases).await;
    }

    #[tokio::test]
    async fn no_such_host_is_final() {
        let first = server(|it| fail(it, ResponseCode::NXDomain)).await;
        let found = lookup(vec![first, server(|_| true).await], 1).await;
        assert_eq!(found, Err("lookup m1.cluster.test: no such host".to_owned()));
    }

    #[tokio::test]
    async fn a_lost_aaaa_response_is_not_awaited() {
        let server = server(|it| it.queries[0].query_type() == RecordType::A).await;
        let found = timeout(Duration::from_secs(10), lookup(vec![server], 60)).await;
        assert_eq!(found, Ok(Ok(vec![ADDRESS.into()])));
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

    #[tokio::test]
    async fn a_search_domain_localhost_makes_no_name_local() {
        let silent = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
        let mut conf = ResolvConf::parse("search localhost\noptions ndots:5 attempts:1\n", "");
        (conf.servers, conf.timeout) =
            (vec![silent.local_addr().unwrap()], Duration::from_millis(50));
        let dns = Dns { conf };
        assert_eq!(dns.addresses_of("m1.test").await.unwrap_err(), "lookup m1.test: i/o timeout");
        for name in ["localhost", "a.LocalHost."] {
            assert!(dns.addresses_of(name).await.unwrap().iter().all(IpAddr::is_loopback));
        }
    }
}
