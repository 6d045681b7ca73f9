//! Rules of discovery, against a service and a DNS that are made up.

use super::registry::{self, Registry};
use super::srv::{self, Names};
use super::token::{self, Error, Service, Token};
use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Method, StatusCode};
use rusd_base::ids::MemberId;
use rusd_client::Stored;
use rusd_config::testing::serve as config_of;
use rusd_transport::dns::Target;
use rusd_transport::web::{Answer, Question};
use std::net::SocketAddr;
use std::time::Duration;

/// A discovery service with one directory.
#[derive(Default)]
struct Keys {
    size: &'static str,
    /// Names and values, in order of registration.
    members: Vec<(String, String)>,
    /// Register one after the other while this member waits.
    late: Vec<(String, String)>,
    /// So many questions, from this one on, are not answered.
    silent: (usize, usize),
    /// Whether the first registration arrives although it is not answered.
    loses_answer: bool,
    asked: Vec<String>,
    paused: Vec<u64>,
}

fn member(name: &str, value: &str) -> (String, String) {
    (name.to_owned(), value.to_owned())
}

impl Keys {
    fn new(size: &'static str, members: &[(&str, &str)]) -> Keys {
        let members = members.iter().map(|(name, value)| member(name, value)).collect();
        Keys { size, members, ..Keys::default() }
    }

    fn node(&self, at: usize) -> String {
        let (name, value) = &self.members[at];
        let created = at + 5;
        format!(r#"{{"key":"/t/{name}","value":"{value}","createdIndex":{created}}}"#)
    }

    fn dir(&self) -> String {
        // Not in order.
        let nodes: Vec<String> = (0..self.members.len()).rev().map(|at| self.node(at)).collect();
        // As etcd tells of its root, which has no key.
        format!(r#"{{"node":{{"dir":true,"nodes":[{}]}}}}"#, nodes.join(","))
    }

    fn put(&mut self, name: &str, form: &str) -> (StatusCode, String) {
        if self.members.iter().any(|(known, _)| known == name) {
            let body = r#"{"errorCode":105,"message":"Key already exists","cause":"","index":9}"#;
            return (StatusCode::PRECONDITION_FAILED, body.to_owned());
        }
        let value = form.strip_prefix("value=").unwrap();
        let value = value.replace("%3D", "=").replace("%3A", ":").replace("%2F", "/");
        self.members.push(member(name, &value));
        (StatusCode::CREATED, format!(r#"{{"node":{}}}"#, self.node(self.members.len() - 1)))
    }
}

impl Service for Keys {
    fn ask(&mut self, question: &Question) -> Result<Answer, String> {
        let uri = question.uri.to_string();
        self.asked.push(format!("{} {uri}", question.method));
        let at = self.asked.len();
        let silent = (self.silent.0..self.silent.0 + self.silent.1).contains(&at);
        let path = question.uri.path();
        if question.method == Method::PUT && self.loses_answer {
            self.loses_answer = false;
            self.put(path.rsplit('/').next().unwrap(), &question.form);
            return Err("no answer in time".to_owned());
        }
        if silent {
            return Err("connection refused".to_owned());
        }
        let (status, body) = match path.strip_prefix("/v2/t").unwrap() {
            "/_config/size" if self.size.is_empty() => {
                let body = r#"{"errorCode":100,"message":"Key not found","cause":"/t","index":5}"#;
                (StatusCode::NOT_FOUND, body.to_owned())
            }
            "/_config/size" if self.size == "<html>" => (StatusCode::OK, self.size.to_owned()),
            "/_config/size" => {
                (StatusCode::OK, format!(r#"{{"node":{{"key":"s","value":"{}"}}}}"#, self.size))
            }
            "" if uri.contains("wait=true") => {
                let next = self.late.remove(0);
                self.members.push(next);
                (StatusCode::OK, format!(r#"{{"node":{}}}"#, self.node(self.members.len() - 1)))
            }
            "" => (StatusCode::OK, self.dir()),
            name => self.put(name.trim_start_matches('/'), &question.form),
        };
        let index = HeaderValue::from_str(&(self.members.len() + 4).to_string()).unwrap();
        let headers = HeaderMap::from_iter([("x-etcd-index".parse().unwrap(), index)]);
        Ok(Answer { status, headers, body: Bytes::from(body) })
    }

    fn pause(&mut self, time: Duration) {
        self.paused.push(time.as_secs());
    }
}

fn join(keys: &mut Keys) -> Result<String, Error> {
    let token = Token::parse("http://d:1/v2/t/").unwrap();
    token::join(&token, MemberId(0xab), "a=http://a:1", keys)
}

#[test]
fn discovery_waits_for_all_members() {
    let mut keys = Keys::new("3", &[("7", "b=http://b:1")]);
    keys.late = vec![member("1", "c=http://c:1")];
    assert_eq!(join(&mut keys).unwrap(), "b=http://b:1,a=http://a:1,c=http://c:1");
    let look = [
        "GET http://d:1/v2/t/_config/size?quorum=false&recursive=false&sorted=false",
        "GET http://d:1/v2/t?quorum=false&recursive=false&sorted=false",
    ];
    let put = "PUT http://d:1/v2/t/ab?prevExist=false";
    let wait = "GET http://d:1/v2/t?recursive=true&wait=true&waitIndex=7";
    let want = [look[0], look[1], put, look[0], look[1], wait, look[0], look[1]];
    assert_eq!(keys.asked, want);
    assert!(keys.paused.is_empty());
}

#[test]
fn discovery_refuses_what_makes_no_cluster() {
    let refused = |size, members: &[(&str, &str)]| {
        let mut keys = Keys::new(size, members);
        let before = keys.members.len();
        (join(&mut keys).unwrap_err().to_string(), keys.members.len() - before)
    };
    let two = [("1", "b=http://b:1"), ("2", "c=http://c:1")];
    assert_eq!(refused("2", &two), ("discovery: cluster is full".to_owned(), 0));
    let own = [("ab", "a=http://a:1")];
    assert_eq!(refused("2", &own), ("discovery: found duplicate id".to_owned(), 0));
    let name = [("1", "a=http://b:1")];
    assert_eq!(refused("2", &name), ("discovery: found duplicate name".to_owned(), 1));
    assert_eq!(refused("2", &[("1", "b=b")]), ("discovery: invalid URL".to_owned(), 1));
    for size in ["three", "-1", "0"] {
        assert_eq!(refused(size, &[]), ("discovery: size key is bad".to_owned(), 0));
    }
    assert_eq!(refused("<html>", &[]), ("discovery: bad discovery endpoint".to_owned(), 0));
    assert_eq!(refused("", &[]), ("100: Key not found (/t) [5]".to_owned(), 0));
}

#[test]
fn discovery_tries_again_ever_more_slowly() {
    let mut keys = Keys { silent: (1, 10), ..Keys::new("1", &[]) };
    assert_eq!(join(&mut keys).unwrap(), "a=http://a:1");
    assert_eq!(keys.paused, [2, 4, 8, 16, 32, 64, 128, 256, 256, 256]);
    // An answer ends it; while waiting for others, too.
    let mut keys = Keys { silent: (6, 1), ..Keys::new("2", &[]) };
    keys.late = vec![member("1", "c=http://c:1")];
    assert_eq!(join(&mut keys).unwrap(), "a=http://a:1,c=http://c:1");
    assert_eq!(keys.paused, [2, 1]);
}

#[test]
fn discovery_knows_its_own_registration_again() {
    let mut keys = Keys { loses_answer: true, ..Keys::new("1", &[]) };
    assert_eq!(join(&mut keys).unwrap(), "a=http://a:1");
    assert_eq!(keys.paused, [2]);
    // One that was there before is another life's, whose data may be lost.
    let mut keys = Keys { loses_answer: true, ..Keys::new("2", &[("ab", "a=http://a:1")]) };
    assert_eq!(join(&mut keys), Err(Error::DuplicateId));
}

#[test]
fn discovery_urls() {
    for text in ["discovery.example/t", "ftp://d/t", "/t", "http://a b/t", "d"] {
        assert!(Token::parse(text).is_err(), "{text}");
    }
    assert!(Token::parse("https://discovery.example/t?key=1").is_ok());
}

/// An etcd as a meeting place.
#[derive(Default)]
struct Rows {
    rows: Vec<(String, String)>,
    /// Come one after the other while the member waits.
    late: Vec<(String, String)>,
    /// So many questions are not answered.
    silent: usize,
    paused: Vec<u64>,
}

impl Rows {
    fn new(size: &str, members: &[(&str, &str)]) -> Rows {
        let size = member("/_etcd/registry/t/_config/size", size);
        let key = |name: &str| format!("/_etcd/registry/t/members/{name}");
        let members = members.iter().map(|(name, value)| (key(name), (*value).to_owned()));
        Rows { rows: [size].into_iter().chain(members).collect(), ..Rows::default() }
    }

    fn join(&mut self) -> Result<String, Error> {
        registry::join("x/../t/", MemberId(0xab), "a=http://a:1", self)
    }

    fn answer(&mut self) -> Result<(), String> {
        let is_silent = self.silent > 0;
        self.silent = self.silent.saturating_sub(1);
        if is_silent { Err("there is no connection available".to_owned()) } else { Ok(()) }
    }
}

impl Registry for Rows {
    fn get(&mut self, key: &str, is_prefix: bool) -> Result<(Vec<Stored>, i64), String> {
        self.answer()?;
        let is_wanted = |row: &str| row == key || is_prefix && row.starts_with(key);
        let rows = self.rows.iter().enumerate().filter(|(_, row)| is_wanted(&row.0));
        let stored = |(at, (key, value)): (usize, &(String, String))| Stored {
            key: key.clone(),
            value: value.clone(),
            created: at as i64,
        };
        // Not in order.
        Ok((rows.rev().map(stored).collect(), self.rows.len() as i64))
    }

    fn put(&mut self, key: &str, value: &str) -> Result<(), String> {
        self.answer()?;
        self.rows.retain(|row| row.0 != key);
        self.rows.push(member(key, value));
        Ok(())
    }

    fn await_change(&mut self, _: &str, revision: i64) -> Result<(), String> {
        assert_eq!(revision, self.rows.len() as i64);
        self.answer()?;
        self.rows.push(self.late.remove(0));
        Ok(())
    }

    fn pause(&mut self, time: Duration) {
        self.paused.push(time.as_secs());
    }
}

#[test]
fn members_meet_at_an_etcd() {
    let mut rows = Rows::new("3", &[("7", "b=http://b:1"), ("8", "nonsense")]);
    rows.late = vec![member("/_etcd/registry/t/members/1", "c=http://c:1")];
    assert_eq!(rows.join().unwrap(), "b=http://b:1,a=http://a:1,c=http://c:1");
    assert!(rows.paused.is_empty());
    let mut rows = Rows { silent: 10, ..Rows::new("1", &[]) };
    assert_eq!(rows.join().unwrap(), "a=http://a:1");
    assert_eq!(rows.paused, [2, 4, 8, 16, 32, 64, 128, 256, 256, 256]);
    // Whoever comes back finds its place.
    let mut rows = Rows::new("1", &[("ab", "a=http://a:1")]);
    assert_eq!(rows.join().unwrap(), "a=http://a:1");
}

#[test]
fn no_cluster_is_made_where_none_can_be() {
    for (size, members, why) in [
        ("2", &[("1", "b=http://b:1"), ("2", "c=http://c:1")][..], "cluster is full"),
        ("three", &[], "size key is bad"),
        ("0", &[], "size key is bad"),
        ("2", &[("1", "b=b")], "invalid peer URL"),
    ] {
        let why = format!("discovery: {why}");
        assert_eq!(Rows::new(size, members).join().unwrap_err().to_string(), why);
    }
    assert_eq!(Rows::default().join(), Err(Error::SizeNotFound));
}

/// Record, host and port; a host that begins with `x` has no address.
struct Zone(&'static [(&'static str, &'static str, u16)]);

impl Names for Zone {
    fn targets(&self, record: &str) -> Result<Vec<Target>, String> {
        let found = self.0.iter().filter(|(name, ..)| *name == record);
        let target = |(_, host, port): &(_, &str, u16)| Target {
            host: (*host).into(),
            port: *port,
            priority: 0,
            weight: 0,
        };
        let found: Vec<Target> = found.map(target).collect();
        if found.is_empty() { Err(format!("lookup {record}: no such host")) } else { Ok(found) }
    }

    fn address(&self, host: &str) -> Result<SocketAddr, String> {
        let (name, port) = host.split_once(':').unwrap();
        let last = match name.split('.').next().unwrap() {
            "me" | "a" => 1,
            "b" => 2,
            "c" => 3,
            _ => return Err(format!("lookup {name}: no such host")),
        };
        Ok(SocketAddr::from(([10, 0, 0, last], port.parse().unwrap())))
    }
}

fn found(zone: Zone, more: &[&str]) -> Result<String, String> {
    let words = ["--discovery-srv=d", "--name=n", "--initial-advertise-peer-urls=http://me:1"];
    srv::members(&config_of(&[&words[..], more].concat()), &zone)
}

#[test]
fn srv_members_are_found_by_address() {
    const PLAIN: &str = "_etcd-server._tcp.d";
    const SECURE: &str = "_etcd-server-ssl._tcp.d";
    let zone = Zone(&[(PLAIN, "b.d", 1), (PLAIN, "a.d", 1), (PLAIN, "c.d", 7), (PLAIN, "x.d", 1)]);
    assert_eq!(found(zone, &[]).unwrap(), "0=http://b.d:1,n=http://a.d:1,1=http://c.d:7");
    let zone = Zone(&[(PLAIN, "b.d", 1), (PLAIN, "a.d", 1)]);
    assert_eq!(found(zone, &["--name=0"]).unwrap(), "1=http://b.d:1,0=http://a.d:1");
    let zone = Zone(&[(SECURE, "b.d", 1), (SECURE, "a.d", 1)]);
    let secure = "--initial-advertise-peer-urls=https://me:1";
    assert_eq!(found(zone, &[secure]).unwrap(), "0=https://b.d:1,n=https://a.d:1");
    let zone = Zone(&[("_etcd-server-x._tcp.d", "a.d", 1), (PLAIN, "b.d", 1)]);
    assert_eq!(found(zone, &["--discovery-srv-name=x"]).unwrap(), "n=http://a.d:1");
}

#[test]
fn srv_refusals() {
    const PLAIN: &str = "_etcd-server._tcp.d";
    const SECURE: &str = "_etcd-server-ssl._tcp.d";
    let none = "error querying DNS SRV records for _etcd-server-ssl lookup \
                _etcd-server-ssl._tcp.d: no such host; error querying DNS SRV records for \
                _etcd-server lookup _etcd-server._tcp.d: no such host";
    assert_eq!(found(Zone(&[]), &[]).unwrap_err(), none);
    let other = found(Zone(&[(PLAIN, "b.d", 1)]), &[]).unwrap_err();
    assert_eq!(other, "cannot find local etcd member \"n\" in SRV records");
    let scheme = found(Zone(&[(SECURE, "a.d", 1)]), &[]).unwrap_err();
    let want = "bootstrap at https://a.d:1 from DNS for etcd-server-ssl has scheme mismatch with \
                expected peer http://me:1";
    assert!(scheme.contains(want), "{scheme}");
}
