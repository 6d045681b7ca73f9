//! The members by a discovery service: a v2 keys API with a directory for each new cluster, which
//! its URL names. `_config/size` there says how many members there will be; each writes its name
//! and URLs under its id, and waits until there are enough (etcd v3.5.17
//! `server/etcdserver/api/v2discovery/discovery.go`).

use http::{Method, StatusCode, Uri};
use rusd_base::ids::MemberId;
use rusd_config::settings::parse_cluster;
use rusd_transport::web::{Answer, Question};
use serde::Deserialize;
use std::time::Duration;

/// How long the service may take for an answer (etcd v3.5.17 `client/v2/client.go`
/// DefaultRequestTimeout).
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);
/// How long it may be silent when asked to tell the next change. Then it is asked again: the
/// connection may have died without a word.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(300);
/// Pause after a change that brought no member: a service that does not wait is not to be flooded.
const IDLE_PAUSE: Duration = Duration::from_secs(1);
/// Pauses between tries double up to 2 to the power of this, in seconds (etcd v3.5.17
/// maxExpoentialRetries).
pub(super) const DOUBLINGS_MAX: u32 = 8;
/// The v2 API's number for a key that is there already.
const NODE_EXISTS: u64 = 105;

pub(super) trait Service {
    /// Why there is no answer, if there is none.
    fn ask(&mut self, question: &Question) -> Result<Answer, String>;
    fn pause(&mut self, time: Duration);
}

/// Why there is no cluster.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Error {
    #[error("discovery: invalid URL")]
    InvalidUrl,
    #[error("discovery: size key is bad")]
    BadSizeKey,
    #[error("discovery: found duplicate id")]
    DuplicateId,
    #[error("discovery: found duplicate name")]
    DuplicateName,
    #[error("discovery: cluster is full")]
    FullCluster,
    /// By the v3 API there is no URL of which it could be missing.
    #[error("discovery: size key not found")]
    SizeNotFound,
    #[error("discovery: invalid peer URL")]
    InvalidPeerUrl,
    #[error("discovery: bad discovery endpoint")]
    BadEndpoint,
    #[error("{code}: {message} ({cause}) [{index}]")]
    Refused { code: u64, message: String, cause: String, index: u64 },
}

/// The parts of the discovery URL.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Token {
    /// Scheme, host and port.
    server: String,
    /// The cluster's directory, without a slash at its end.
    dir: String,
    query: String,
}

impl Token {
    pub(super) fn parse(text: &str) -> Result<Token, String> {
        let bad = || format!("the discovery URL {text:?} is not http://HOST/… or https://HOST/…");
        let uri: Uri = text.parse().map_err(|_| bad())?;
        let (Some(scheme @ ("http" | "https")), Some(authority)) =
            (uri.scheme_str(), uri.authority())
        else {
            return Err(bad());
        };
        Ok(Token {
            server: format!("{scheme}://{authority}"),
            dir: uri.path().trim_end_matches('/').to_owned(),
            query: uri.query().map(|query| format!("&{query}")).unwrap_or_default(),
        })
    }
}

#[derive(Deserialize)]
struct Reply {
    node: KeyNode,
}

#[derive(Clone, Debug, Deserialize)]
struct KeyNode {
    /// The root has none.
    #[serde(default)]
    key: String,
    #[serde(default)]
    value: String,
    #[serde(default)]
    nodes: Vec<KeyNode>,
    #[serde(rename = "createdIndex", default)]
    created: u64,
}

impl KeyNode {
    fn name(&self) -> &str {
        self.key.rsplit('/').next().unwrap_or_default()
    }
}

#[derive(Deserialize)]
struct DiscoveryError {
    #[serde(rename = "errorCode")]
    code: u64,
    #[serde(default)]
    message: String,
    #[serde(default)]
    cause: String,
    #[serde(default)]
    index: u64,
}

/// Registers this member, whose `--initial-cluster` would be `text`, and waits for the others: the
/// whole cluster in the same form.
pub(super) fn join(
    token: &Token,
    own: MemberId,
    text: &str,
    service: &mut dyn Service,
) -> Result<String, Error> {
    let mut meeting = Meeting { token, own: own.to_string(), service, tries: 0 };
    // A full cluster is left alone.
    let before = meeting.look()?;
    if before.nodes.iter().any(|node| node.name() == meeting.own) {
        return Err(Error::DuplicateId);
    }
    meeting.register(text)?;
    meeting.wait()
}

struct Meeting<'a> {
    token: &'a Token,
    /// The name of this member's key.
    own: String,
    service: &'a mut dyn Service,
    /// Failures since the service answered last.
    tries: u32,
}

/// The members that count so far, the oldest first.
struct Seen {
    nodes: Vec<KeyNode>,
    size: usize,
    /// The service's state that this is.
    index: u64,
}

impl Meeting<'_> {
    fn look(&mut self) -> Result<Seen, Error> {
        let options = "quorum=false&recursive=false&sorted=false";
        let (size, _) = self.get("/_config/size", options)?;
        let size: usize = size.value.parse().map_err(|_| Error::BadSizeKey)?;
        if size == 0 {
            return Err(Error::BadSizeKey);
        }
        let (dir, index) = self.get("", options)?;
        let mut nodes = dir.nodes;
        nodes.retain(|node| node.name() != "_config");
        nodes.sort_by_key(|node| node.created);
        nodes.truncate(size);
        if nodes.len() == size && !nodes.iter().any(|node| node.name() == self.own) {
            return Err(Error::FullCluster);
        }
        Ok(Seen { nodes, size, index })
    }

    fn register(&mut self, text: &str) -> Result<(), Error> {
        let question = Question {
            method: Method::PUT,
            uri: self.uri(&format!("/{}", self.own), "prevExist=false")?,
            form: format!("value={}", escaped(text)),
            wait: ANSWER_TIMEOUT,
        };
        let mut unsure = false;
        loop {
            match self.try_ask(&question) {
                Ok(answer) => match read(&answer) {
                    // An earlier try has arrived after all.
                    Err(Error::Refused { code: NODE_EXISTS, .. }) if unsure => return Ok(()),
                    Err(Error::Refused { code: NODE_EXISTS, .. }) => {
                        return Err(Error::DuplicateId);
                    }
                    read => return read.map(|_| ()),
                },
                Err(why) => {
                    unsure = true;
                    self.back_off("registration", &why);
                }
            }
        }
    }

    fn wait(&mut self) -> Result<String, Error> {
        let mut told: Vec<String> = Vec::new();
        loop {
            let seen = self.look()?;
            let news: Vec<&KeyNode> =
                seen.nodes.iter().filter(|node| !told.iter().any(|t| t == node.name())).collect();
            for node in &news {
                self.tell(node);
            }
            let found = seen.nodes.len();
            if found == seen.size {
                tracing::info!(
                    "discovery-url" = self.token.server,
                    "found-peers" = found,
                    "found all needed peers from discovery server"
                );
                return cluster(&seen);
            }
            if news.is_empty() {
                self.service.pause(IDLE_PAUSE);
            } else {
                tracing::info!(
                    "discovery-url" = self.token.server,
                    "found-peers" = found,
                    "needed-peers" = seen.size - found,
                    "found peers from discovery server; waiting for more"
                );
            }
            told = seen.nodes.iter().map(|node| node.name().to_owned()).collect();
            self.await_change(seen.index)?;
        }
    }

    fn tell(&self, node: &KeyNode) {
        let server = &self.token.server;
        if node.name() == self.own {
            let text = "found self from discovery server";
            tracing::info!("discovery-url" = server, "self" = node.name(), "{text}");
        } else {
            let text = "found peer from discovery server";
            tracing::info!("discovery-url" = server, peer = node.name(), "{text}");
        }
    }

    /// Waits for anything to happen in the directory after `index`; what, the next look shows.
    fn await_change(&mut self, index: u64) -> Result<(), Error> {
        let options = format!("recursive=true&wait=true&waitIndex={}", index + 1);
        let question = Question {
            method: Method::GET,
            uri: self.uri("", &options)?,
            form: String::new(),
            wait: CHANGE_TIMEOUT,
        };
        if let Err(why) = self.try_ask(&question) {
            self.back_off("waiting for other nodes", &why);
        }
        Ok(())
    }

    /// A node and the service's state, however often it takes to be answered.
    fn get(&mut self, path: &str, options: &str) -> Result<(KeyNode, u64), Error> {
        let uri = self.uri(path, options)?;
        let (method, form) = (Method::GET, String::new());
        let question = Question { method, uri, form, wait: ANSWER_TIMEOUT };
        loop {
            match self.try_ask(&question) {
                Ok(answer) => {
                    let index = answer.headers.get("X-Etcd-Index");
                    let index = index.and_then(|index| index.to_str().ok()?.parse().ok());
                    return Ok((read(&answer)?, index.unwrap_or_default()));
                }
                Err(why) => self.back_off("cluster status check", &why),
            }
        }
    }

    /// A server's error is no answer.
    fn try_ask(&mut self, question: &Question) -> Result<Answer, String> {
        let answer = self.service.ask(question)?;
        if answer.status.is_server_error() {
            return Err(format!("the server answers {}", answer.status));
        }
        self.tries = 0;
        Ok(answer)
    }

    fn back_off(&mut self, step: &'static str, why: &str) {
        let url = &self.token.server;
        tracing::warn!("discovery-url" = url, error = why, "failed to get from discovery server");
        self.tries = (self.tries + 1).min(DOUBLINGS_MAX);
        let backoff = Duration::from_secs(1 << self.tries);
        tracing::info!(
            url,
            reason = step,
            backoff = ?backoff,
            "retry connecting to discovery service"
        );
        self.service.pause(backoff);
    }

    fn uri(&self, path: &str, options: &str) -> Result<Uri, Error> {
        let Token { server, dir, query } = self.token;
        format!("{server}{dir}{path}?{options}{query}").parse().map_err(|_| Error::InvalidUrl)
    }
}

fn read(answer: &Answer) -> Result<KeyNode, Error> {
    if answer.status == StatusCode::OK || answer.status == StatusCode::CREATED {
        let reply: Result<Reply, _> = serde_json::from_slice(&answer.body);
        return reply.map(|reply| reply.node).map_err(|_| Error::BadEndpoint);
    }
    match serde_json::from_slice(&answer.body) {
        Ok(DiscoveryError { code, message, cause, index }) => {
            Err(Error::Refused { code, message, cause, index })
        }
        Err(_) => Err(Error::BadEndpoint),
    }
}

fn cluster(seen: &Seen) -> Result<String, Error> {
    let texts: Vec<&str> = seen.nodes.iter().map(|node| node.value.as_str()).collect();
    let text = texts.join(",");
    let members = parse_cluster(&text).map_err(|_| Error::InvalidUrl)?;
    if members.len() != seen.size {
        return Err(Error::DuplicateName);
    }
    Ok(text)
}

/// As forms have it.
fn escaped(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len() * 2);
    for byte in text.bytes() {
        match byte {
            b'a'..=b'z' | b'A'..=b'Z' | b'0'..=b'9' | b'-' | b'_' | b'.' => {
                escaped.push(char::from(byte));
            }
            _ => escaped.push_str(&format!("%{byte:02X}")),
        }
    }
    escaped
}

/// Says what can be done, before the start fails (etcd v3.5.17 `server/etcdmain/etcd.go`).
pub(super) fn explain(error: &Error, name: &str, url: &str) {
    let warn = |what: &str, then: &str| {
        tracing::warn!(name, "discovery-token" = url, %error, hint = then, "{what}");
    };
    match error {
        Error::DuplicateId => warn(
            "member has been registered with discovery service",
            "if it had started before, its data directory is lost or another one; if its first \
             start was interrupted, all members need a new discovery URL",
        ),
        Error::DuplicateName => warn(
            "member with duplicated name has already been registered",
            "give each member a name of its own, and all of them a new discovery URL",
        ),
        Error::FullCluster => warn(
            "discovery cluster is full",
            "add the member to the running cluster and start it with --initial-cluster and \
             --initial-cluster-state=existing; there is no v2 proxy to fall back to",
        ),
        _ => warn(
            "failed to bootstrap; discovery token was already used",
            "look at the discovery URL or token; a used one cannot make another cluster",
        ),
    }
}
