//! The one table of etcd's server flags; parsing, help and docs/flags.md all come from it.

use rusd_base::release::{self, Minor};
use std::fmt::Write as _;

/// How a flag's text is read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// Go boolean; without `=` it means true.
    Bool,
    /// Go `int` or `int64`.
    Int,
    /// Go `uint` or `uint64`.
    Uint,
    /// Go `uint32`.
    Uint32,
    /// Bytes of memory, with or without a unit, or a percentage.
    Memory,
    Duration,
    Text,
    /// Comma-separated URLs; the text given here is also accepted.
    Urls(&'static str),
    /// Comma-separated texts, sorted and without repeats.
    UniqueTexts,
    /// Comma-separated texts as given.
    Texts,
    OneOf(&'static [&'static str]),
    /// Comma-separated words out of these; repeated flags add up.
    SomeOf(&'static [&'static str]),
    /// `Name=bool` pairs; repeated flags add up.
    Gates,
    /// Accepts anything and means nothing.
    Ignored,
}

/// What rusd does with a flag.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Effect {
    /// The flag does what it does in etcd.
    Works,
    /// The flag is read and checked, then has no effect, for this reason.
    AcceptedWithoutEffect(&'static str),
}

#[derive(Clone, Copy, Debug)]
pub struct Flag {
    /// Name without dashes.
    pub name: &'static str,
    pub kind: Kind,
    /// Default, as text the kind can read; that of 3.5 if there are several.
    pub default: &'static str,
    /// What rusd does with it.
    pub effect: Effect,
    /// Heading it is listed under; empty for flags that help leaves out.
    pub section: &'static str,
    pub help: &'static str,
}

impl Flag {
    /// The environment variable that sets the flag.
    pub fn env(&self) -> String {
        match self.name {
            "etcd-version" => "RUSD_ETCD_VERSION".to_owned(),
            name => variable(name),
        }
    }

    /// The first and the last minor version that has the flag by either name.
    fn minors(&self) -> (u32, u32) {
        let some = OF_SOME_MINORS.iter().find(|(names, ..)| names.contains(&self.name));
        some.map_or((5, 7), |(_, first, last)| (*first, *last))
    }

    /// Whether `minor` has the flag by any name.
    pub fn is_in(&self, minor: &Minor) -> bool {
        let (first, last) = self.minors();
        let is_gate = self.newer().is_none() && self.is_experimental();
        (first..=last).contains(&minor.number) && !(is_gate && minor.number > LAST_EXPERIMENTAL)
    }

    fn is_experimental(&self) -> bool {
        self.name.starts_with("experimental-")
    }

    /// The names by which `minor` takes the flag. 3.5 takes those of 3.6, too: who has moved a
    /// configuration on can move the member back.
    pub fn names(&self, minor: &Minor) -> impl Iterator<Item = &'static str> {
        let old = !(self.is_experimental() && minor.number > LAST_EXPERIMENTAL);
        let names = [Some(self.name).filter(|_| old), self.newer()];
        names.into_iter().flatten().filter({
            let is_in = self.is_in(minor);
            move |_| is_in
        })
    }

    /// The default in `minor`.
    pub fn default_in(&self, minor: &Minor) -> &'static str {
        let since = DEFAULTS_SINCE_3_6.iter().find(|(name, _)| *name == self.name);
        since.filter(|_| minor.number >= 6).map_or(self.default, |(_, default)| default)
    }

    /// The flag's name since etcd 3.6, if it has another one since.
    pub fn newer(&self) -> Option<&'static str> {
        let name = self.name.strip_prefix("experimental-")?;
        RENAMED.contains(&name).then_some(name)
    }

    /// The keys by which a configuration file of `minor` has it.
    pub fn keys(&self, minor: &Minor) -> impl Iterator<Item = String> {
        let old = self.yaml().filter(|_| self.names(minor).any(|name| name == self.name));
        let newer = self.newer_yaml().filter(|_| self.is_in(minor)).map(str::to_owned);
        [old, newer].into_iter().flatten()
    }

    /// The key in a configuration file by the newer name.
    fn newer_yaml(&self) -> Option<&'static str> {
        match self.newer()? {
            "peer-skip-client-san-verification" => {
                Some("peer-transport-security.skip-client-san-verification")
            }
            name => Some(name),
        }
    }

    /// The key in a configuration file (`a.b` for a nested one), if there is one.
    pub fn yaml(&self) -> Option<String> {
        let name = self.name;
        Some(match name {
            "config-file" | "version" | "etcd-version" | "raft-read-timeout"
            | "raft-write-timeout" => return None,
            "client-crl-file" | "peer-crl-file" => return None,
            "discovery-token" => "discovery-config.token".into(),
            "discovery-user" => "discovery-config.client.auth.username".into(),
            "discovery-password" => "discovery-config.client.auth.password".into(),
            "discovery-cert"
            | "discovery-key"
            | "discovery-cacert"
            | "discovery-insecure-transport"
            | "discovery-insecure-skip-tls-verify" => {
                format!("discovery-config.client.secure.{}", &name["discovery-".len()..])
            }
            _ if name.starts_with("discovery-") && self.minors().0 == 6 => {
                format!("discovery-config.client.{}", &name["discovery-".len()..])
            }
            "experimental-peer-skip-client-san-verification" => return None,
            _ if self.kind == Kind::Ignored => return None,
            "experimental-snapshot-catchup-entries" => {
                "experimental-snapshot-catch-up-entries".into()
            }
            "socket-reuse-port" => "socket-options.reuse-port".into(),
            "socket-reuse-address" => "socket-options.reuse-address".into(),
            "client-cert-allowed-cn" => "client-transport-security.allowed-cn".into(),
            "client-cert-allowed-hostname" => "client-transport-security.allowed-hostname".into(),
            "cert-file" | "key-file" | "client-cert-file" | "client-key-file"
            | "client-cert-auth" | "trusted-ca-file" | "auto-tls" => {
                format!("client-transport-security.{name}")
            }
            "peer-cert-allowed-cn" => "peer-transport-security.allowed-cn".into(),
            "peer-cert-allowed-hostname" => "peer-transport-security.allowed-hostname".into(),
            "peer-cert-file"
            | "peer-key-file"
            | "peer-client-cert-file"
            | "peer-client-key-file"
            | "peer-client-cert-auth"
            | "peer-trusted-ca-file"
            | "peer-auto-tls" => format!("peer-transport-security.{}", &name["peer-".len()..]),
            _ => name.into(),
        })
    }
}

/// The environment variable of a flag's name.
pub fn variable(name: &str) -> String {
    format!("ETCD_{}", name.to_ascii_uppercase().replace('-', "_"))
}

/// The flag of the table's name.
pub fn find(name: &str) -> Option<&'static Flag> {
    FLAGS.iter().find(|flag| flag.name == name)
}

/// The flag that `minor` takes by this name.
pub fn find_in(minor: &Minor, name: &str) -> Option<&'static Flag> {
    FLAGS.iter().find(|flag| flag.names(minor).any(|known| known == name))
}

/// The last minor version whose flags may begin with `experimental-`.
const LAST_EXPERIMENTAL: u32 = 6;

/// Flags that not every minor version has: the first and the last one that does.
const OF_SOME_MINORS: &[(&[&str], u32, u32)] = &[
    (
        &[
            "enable-v2",
            "experimental-enable-v2v3",
            "proxy",
            "proxy-dial-timeout",
            "proxy-failure-wait",
            "proxy-read-timeout",
            "proxy-refresh-interval",
            "proxy-write-timeout",
        ],
        5,
        5,
    ),
    (&["discovery", "discovery-proxy"], 5, 6),
    (
        &[
            "discovery-cacert",
            "discovery-cert",
            "discovery-dial-timeout",
            "discovery-endpoints",
            "discovery-insecure-skip-tls-verify",
            "discovery-insecure-transport",
            "discovery-keepalive-time",
            "discovery-keepalive-timeout",
            "discovery-key",
            "discovery-password",
            "discovery-request-timeout",
            "discovery-token",
            "discovery-user",
            "experimental-warning-unary-request-duration",
            "log-format",
            "max-learners",
        ],
        6,
        7,
    ),
];

/// Defaults that are others than in 3.5.
const DEFAULTS_SINCE_3_6: &[(&str, &str)] =
    &[("discovery-fallback", "exit"), ("snapshot-count", "10000")];

/// Flags that etcd 3.6 calls so, without `experimental-`.
const RENAMED: &[&str] = &[
    "bootstrap-defrag-threshold-megabytes",
    "compact-hash-check-time",
    "compaction-batch-limit",
    "compaction-sleep-interval",
    "corrupt-check-time",
    "distributed-tracing-address",
    "distributed-tracing-instance-id",
    "distributed-tracing-sampling-rate",
    "distributed-tracing-service-name",
    "downgrade-check-time",
    "enable-distributed-tracing",
    "memory-mlock",
    "peer-skip-client-san-verification",
    "snapshot-catchup-entries",
    "warning-apply-duration",
    "warning-unary-request-duration",
    "watch-progress-notify-interval",
];

const W: Effect = Effect::Works;
const NO_BBOLT: Effect = Effect::AcceptedWithoutEffect("rusd's storage engine is not bbolt");
const NO_FALLBACK: Effect = Effect::AcceptedWithoutEffect("there is no v2 proxy; the member ends");
const NO_PROXY: Effect = Effect::AcceptedWithoutEffect("the v2 proxy is not implemented");
const PROXY_REFUSED: Effect = Effect::AcceptedWithoutEffect(
    "there is no v2 proxy; a start as one ends unless the directory is a member's",
);
const CHECKPOINTS: Effect =
    Effect::AcceptedWithoutEffect("the database file follows at its own pace");
const CLIENT_PINGS: Effect = Effect::AcceptedWithoutEffect(
    "a ping costs next to nothing, so that clients may send any number",
);
const LEGACY: Effect = Effect::AcceptedWithoutEffect("etcd ignores this legacy flag too");

const MEMBER: &str = "Member";
const CLUSTERING: &str = "Clustering";
const SECURITY: &str = "Security";
const AUTH: &str = "Auth";
const MONITORING: &str = "Profiling and Monitoring";
const LOGGING: &str = "Logging";
const TRACING: &str = "Experimental distributed tracing";
const PROXY: &str = "v2 Proxy (to be deprecated in v3.6)";
const EXPERIMENTAL: &str = "Experimental feature";
const UNSAFE: &str = "Unsafe feature";
/// What no etcd has, or 3.5 does not have and takes here.
pub const BEYOND: &str = "Beyond etcd 3.5";
const HIDDEN: &str = "";

/// The stage of `--v2-deprecation` with which the v2 API can be served.
pub const NOT_YET: &str = "not-yet";
/// All stages.
pub const V2_STAGES: &[&str] =
    &[NOT_YET, "write-only", "write-only-skip-check", "write-only-drop-data", "gone"];

const fn f(
    section: &'static str,
    name: &'static str,
    kind: Kind,
    default: &'static str,
    effect: Effect,
    help: &'static str,
) -> Flag {
    Flag { name, kind, default, effect, section, help }
}

const fn legacy(name: &'static str) -> Flag {
    f(HIDDEN, name, Kind::Ignored, "", LEGACY, "")
}

use Kind::{
    Bool, Duration, Gates, Int, Memory, OneOf, SomeOf, Text, Texts, Uint, Uint32, UniqueTexts, Urls,
};

/// Every flag of the server.
#[rustfmt::skip]
pub const FLAGS: &[Flag] = &[
    f(HIDDEN, "config-file", Text, "", W, "YAML file to configure the server from; every other flag and variable is then ignored."),
    f(HIDDEN, "version", Bool, "false", W, "Show the version."),

    f(MEMBER, "name", Text, "default", W, "Name of this member, for people."),
    f(MEMBER, "data-dir", Text, "", W, "Directory that holds the member's data (${name}.etcd if empty)."),
    f(MEMBER, "wal-dir", Text, "", W, "Separate directory for the write-ahead log."),
    f(MEMBER, "snapshot-count", Uint, "100000", W, "Applied entries after which a snapshot is written."),
    f(MEMBER, "heartbeat-interval", Uint, "100", W, "Milliseconds between the leader's heartbeats."),
    f(MEMBER, "election-timeout", Uint, "1000", W, "Milliseconds without a leader before an election."),
    f(MEMBER, "initial-election-tick-advance", Bool, "true", W, "Skip most of the first election timeout at boot."),
    f(MEMBER, "listen-peer-urls", Urls(""), "http://localhost:2380", W, "Addresses to serve other members on."),
    f(MEMBER, "listen-client-urls", Urls(""), "http://localhost:2379", W, "Addresses to serve clients on: gRPC, and HTTP unless --listen-client-http-urls is given."),
    f(MEMBER, "listen-client-http-urls", Urls(""), "", W, "Addresses for HTTP-only clients; takes HTTP off --listen-client-urls."),
    f(MEMBER, "max-snapshots", Uint, "5", W, "Snapshot files to keep (0: all)."),
    f(MEMBER, "max-wals", Uint, "5", W, "Write-ahead log files to keep (0: all)."),
    f(MEMBER, "quota-backend-bytes", Int, "0", W, "Size of the store at which the NOSPACE alarm is raised (0: 2 GiB)."),
    f(MEMBER, "backend-bbolt-freelist-type", Text, "", NO_BBOLT, "Free list of bbolt: array or map (map if empty)."),
    f(MEMBER, "backend-batch-interval", Duration, "0s", CHECKPOINTS, "Longest time before the backend commits a batch (0: the default)."),
    f(MEMBER, "backend-batch-limit", Int, "0", CHECKPOINTS, "Most operations in one backend batch (0: the default)."),
    f(MEMBER, "max-txn-ops", Uint, "128", W, "Most operations in one transaction."),
    f(MEMBER, "max-request-bytes", Uint, "1572864", W, "Largest client request."),
    f(MEMBER, "max-concurrent-streams", Uint32, "4294967295", W, "Most streams one client connection may have open."),
    f(MEMBER, "enable-grpc-gateway", Bool, "true", W, "Serve the JSON gateway."),
    f(MEMBER, "grpc-keepalive-min-time", Duration, "5s", CLIENT_PINGS, "Shortest interval a client may ping at."),
    f(MEMBER, "grpc-keepalive-interval", Duration, "2h", W, "Interval of the server's own pings, at least 1s (0: 2h, and 20s for the timeout)."),
    f(MEMBER, "grpc-keepalive-timeout", Duration, "20s", W, "Time a ping may stay unanswered before the connection is closed (0: 20s, and 2h for the interval)."),
    f(MEMBER, "socket-reuse-port", Bool, "false", W, "Set SO_REUSEPORT on listeners."),
    f(MEMBER, "socket-reuse-address", Bool, "false", W, "Set SO_REUSEADDR on listeners; as in etcd, TCP listeners have it in any case."),
    f(MEMBER, "raft-read-timeout", Duration, "5s", W, "Read timeout of peer connections; at least 5s."),
    f(MEMBER, "raft-write-timeout", Duration, "5s", W, "Write timeout of peer connections; at least 5s."),

    f(CLUSTERING, "initial-advertise-peer-urls", Urls(""), "http://localhost:2380", W, "Peer addresses of this member that the other members are told."),
    f(CLUSTERING, "initial-cluster", Text, "default=http://localhost:2380", W, "Members of the cluster at its first start, as name=url pairs."),
    f(CLUSTERING, "initial-cluster-state", OneOf(&["new", "existing"]), "new", W, "Start a new cluster, or join an existing one; without meaning once the member has data."),
    f(CLUSTERING, "initial-cluster-token", Text, "etcd-cluster", W, "Word that keeps clusters with equal addresses apart at bootstrap."),
    f(CLUSTERING, "advertise-client-urls", Urls(""), "http://localhost:2379", W, "Client addresses of this member that clients are told."),
    f(CLUSTERING, "discovery", Text, "", W, "URL at a discovery service where the members of a new cluster meet."),
    f(CLUSTERING, "discovery-fallback", OneOf(&["proxy", "exit"]), "proxy", NO_FALLBACK, "What to do when the cluster is full: exit or proxy."),
    f(CLUSTERING, "discovery-proxy", Text, "", W, "HTTP proxy for the discovery service."),
    f(CLUSTERING, "discovery-srv", Text, "", W, "DNS domain whose SRV records name the members."),
    f(CLUSTERING, "discovery-srv-name", Text, "", W, "Suffix of the SRV service name."),
    f(CLUSTERING, "discovery-token", Text, "", W, "Word under which the members of a new cluster meet at --discovery-endpoints."),
    f(CLUSTERING, "discovery-endpoints", UniqueTexts, "", W, "Addresses of the etcd at which the members of a new cluster meet."),
    f(CLUSTERING, "discovery-dial-timeout", Duration, "2s", W, "Time to wait for a connection to it."),
    f(CLUSTERING, "discovery-request-timeout", Duration, "5s", W, "Time to wait for its answers."),
    f(CLUSTERING, "discovery-keepalive-time", Duration, "2s", W, "Interval of the pings to it."),
    f(CLUSTERING, "discovery-keepalive-timeout", Duration, "6s", W, "Time that such a ping may stay unanswered."),
    f(CLUSTERING, "discovery-insecure-transport", Bool, "true", W, "Speak to it without TLS."),
    f(CLUSTERING, "discovery-insecure-skip-tls-verify", Bool, "false", W, "Do not check its certificate."),
    f(CLUSTERING, "discovery-cert", Text, "", W, "Certificate to show to it."),
    f(CLUSTERING, "discovery-key", Text, "", W, "Key of that certificate."),
    f(CLUSTERING, "discovery-cacert", Text, "", W, "Authorities that its certificate is checked against."),
    f(CLUSTERING, "discovery-user", Text, "", W, "User at it, as name or name:password."),
    f(CLUSTERING, "discovery-password", Text, "", W, "Password of that user."),
    f(CLUSTERING, "max-learners", Int, "1", W, "Most learners that the cluster may have at once; the same on all members."),
    f(CLUSTERING, "strict-reconfig-check", Bool, "true", W, "Refuse membership changes that would lose quorum."),
    f(CLUSTERING, "pre-vote", Bool, "true", W, "Ask for votes before disturbing the term."),
    f(CLUSTERING, "auto-compaction-retention", Text, "0", W, "History that auto compaction keeps (0: no auto compaction)."),
    f(CLUSTERING, "auto-compaction-mode", Text, "periodic", W, "How the retention is read: periodic (a duration; plain numbers are hours) or revision."),
    f(CLUSTERING, "enable-v2", Bool, "false", W, "Serve the v2 API."),
    f(CLUSTERING, "v2-deprecation", SomeOf(V2_STAGES), "", W, "Stage of the v2 store's removal: not-yet, write-only, write-only-skip-check, write-only-drop-data or gone (not-yet if empty)."),

    f(SECURITY, "cert-file", Text, "", W, "Certificate of the client listeners."),
    f(SECURITY, "key-file", Text, "", W, "Key of the client listeners."),
    f(SECURITY, "client-cert-auth", Bool, "false", W, "Demand certificates of clients."),
    f(SECURITY, "client-cert-file", Text, "", W, "Certificate for the server's own calls to itself, if not the listener's."),
    f(SECURITY, "client-key-file", Text, "", W, "Key for the server's own calls to itself, if not the listener's."),
    f(SECURITY, "client-crl-file", Text, "", W, "Revoked client certificates."),
    f(SECURITY, "client-cert-allowed-hostname", Texts, "", W, "Host names of which a client certificate must have one."),
    f(SECURITY, "trusted-ca-file", Text, "", W, "Authorities that client certificates are checked against."),
    f(SECURITY, "auto-tls", Bool, "false", W, "Use a self-signed certificate on the client listeners."),
    f(SECURITY, "peer-cert-file", Text, "", W, "Certificate of the peer listeners."),
    f(SECURITY, "peer-key-file", Text, "", W, "Key of the peer listeners."),
    f(SECURITY, "peer-client-cert-auth", Bool, "false", W, "Demand certificates of peers."),
    f(SECURITY, "peer-trusted-ca-file", Text, "", W, "Authorities that peer certificates are checked against."),
    f(SECURITY, "peer-cert-allowed-cn", Texts, "", W, "Common names of which a peer certificate must have one."),
    f(SECURITY, "peer-cert-allowed-hostname", Texts, "", W, "Host names of which a peer certificate must have one."),
    f(SECURITY, "peer-auto-tls", Bool, "false", W, "Use a self-signed certificate between peers, unless one is given."),
    f(SECURITY, "peer-client-cert-file", Text, "", W, "Certificate for outgoing peer connections, if not the listener's."),
    f(SECURITY, "peer-client-key-file", Text, "", W, "Key for outgoing peer connections, if not the listener's."),
    f(SECURITY, "self-signed-cert-validity", Uint, "1", W, "Years that a self-signed certificate lasts."),
    f(SECURITY, "peer-crl-file", Text, "", W, "Revoked peer certificates."),
    f(SECURITY, "cipher-suites", Texts, "", W, "TLS 1.2 cipher suites to allow (all supported ones if empty)."),
    f(SECURITY, "cors", Urls("*"), "*", W, "Origins that browsers may call from (empty or *: any)."),
    f(SECURITY, "host-whitelist", UniqueTexts, "*", W, "Host names that plain HTTP requests may be for (empty or *: any)."),
    f(SECURITY, "tls-min-version", Text, "TLS1.2", W, "Lowest TLS version: TLS1.2 or TLS1.3."),
    f(SECURITY, "tls-max-version", Text, "", W, "Highest TLS version: TLS1.2 or TLS1.3 (the newest if empty)."),

    f(AUTH, "auth-token", Text, "simple", W, "Kind of auth tokens, simple or jwt, with its options."),
    f(AUTH, "bcrypt-cost", Uint, "10", W, "Cost of hashing a password, 4 to 31."),
    f(AUTH, "auth-token-ttl", Uint, "300", W, "Seconds that a token lives."),

    f(MONITORING, "enable-pprof", Bool, "false", W, "Serve CPU profiles at /debug/pprof/profile on the client ports."),
    f(MONITORING, "metrics", Text, "basic", W, "Detail of the metrics: basic, or extensive with latency histograms."),
    f(MONITORING, "listen-metrics-urls", Urls(""), "", W, "More addresses for /metrics and /health; https uses the client certificate."),

    f(LOGGING, "logger", Text, "zap", W, "Logger; zap is the only one."),
    f(LOGGING, "log-outputs", UniqueTexts, "default", W, "Where the log goes: default, stderr, stdout, or file paths."),
    f(LOGGING, "log-level", Text, "info", W, "Least level to log: debug, info, warn, error, panic or fatal."),
    f(LOGGING, "log-format", Text, "json", W, "Shape of the log's lines: json or console."),
    f(LOGGING, "enable-log-rotation", Bool, "false", W, "Rotate the log; needs one file path as output."),
    f(LOGGING, "log-rotation-config-json", Text, "{\"maxsize\": 100, \"maxage\": 0, \"maxbackups\": 0, \"localtime\": false, \"compress\": false}", W, "Rotation: maxsize in MB, maxage in days, maxbackups in files (0: no limit)."),

    f(TRACING, "experimental-enable-distributed-tracing", Bool, "false", W, "Send a span of each traced gRPC call to an OpenTelemetry collector."),
    f(TRACING, "experimental-distributed-tracing-address", Text, "localhost:4317", W, "Address of the collector, which gets OTLP by gRPC without TLS."),
    f(TRACING, "experimental-distributed-tracing-service-name", Text, "etcd", W, "Service name in traces, the same on all members."),
    f(TRACING, "experimental-distributed-tracing-instance-id", Text, "", W, "Instance id in traces, different on every member."),
    f(TRACING, "experimental-distributed-tracing-sampling-rate", Int, "0", W, "Calls to trace out of a million; a call whose client is traced always follows it."),

    f(PROXY, "proxy", OneOf(&["off", "readonly", "on"]), "off", PROXY_REFUSED, "Proxy mode: off, readonly or on."),
    f(PROXY, "proxy-failure-wait", Uint, "5000", NO_PROXY, "Milliseconds that a failed endpoint is left alone."),
    f(PROXY, "proxy-refresh-interval", Uint, "30000", NO_PROXY, "Milliseconds between looks at the endpoints."),
    f(PROXY, "proxy-dial-timeout", Uint, "1000", NO_PROXY, "Milliseconds to wait for a dial."),
    f(PROXY, "proxy-write-timeout", Uint, "5000", NO_PROXY, "Milliseconds to wait for a write."),
    f(PROXY, "proxy-read-timeout", Uint, "0", NO_PROXY, "Milliseconds to wait for a read."),

    f(EXPERIMENTAL, "experimental-initial-corrupt-check", Bool, "false", W, "Compare data with the other members before serving."),
    f(EXPERIMENTAL, "experimental-corrupt-check-time", Duration, "0s", W, "Interval of comparing data between members (0: never)."),
    f(EXPERIMENTAL, "experimental-compact-hash-check-enabled", Bool, "false", W, "Let the leader compare hashes taken at compactions."),
    f(EXPERIMENTAL, "experimental-compact-hash-check-time", Duration, "1m", W, "Interval of comparing compaction hashes."),
    f(EXPERIMENTAL, "experimental-enable-v2v3", Text, "", Effect::AcceptedWithoutEffect("v2 on top of v3 is not implemented; with --enable-v2 the member does not start"), "Prefix under which v2 requests are served from v3."),
    f(EXPERIMENTAL, "experimental-enable-lease-checkpoint", Bool, "false", W, "Replicate the remaining life of long leases."),
    f(EXPERIMENTAL, "experimental-enable-lease-checkpoint-persist", Bool, "false", W, "Also store it; needs experimental-enable-lease-checkpoint."),
    f(EXPERIMENTAL, "experimental-compaction-batch-limit", Int, "0", W, "Most revisions removed in one step of a compaction (0: 1000)."),
    f(EXPERIMENTAL, "experimental-compaction-sleep-interval", Duration, "0s", W, "Pause between the steps of a compaction (0: 10ms)."),
    f(EXPERIMENTAL, "experimental-peer-skip-client-san-verification", Bool, "false", W, "Do not check the host names in certificates of connecting peers."),
    f(EXPERIMENTAL, "experimental-watch-progress-notify-interval", Duration, "0s", W, "Interval of progress notices to watchers (0: 10m)."),
    f(EXPERIMENTAL, "experimental-downgrade-check-time", Duration, "5s", W, "Interval of looking at a downgrade's progress."),
    f(EXPERIMENTAL, "experimental-memory-mlock", Bool, "false", NO_BBOLT, "Keep the database's pages in memory."),
    f(EXPERIMENTAL, "experimental-warning-apply-duration", Duration, "100ms", W, "Warn about requests that take longer."),
    f(EXPERIMENTAL, "experimental-warning-unary-request-duration", Duration, "300ms", W, "Warn about calls that take longer."),
    f(EXPERIMENTAL, "experimental-txn-mode-write-with-shared-buffer", Bool, "true", NO_BBOLT, "Share the read buffer with write transactions that check first."),
    f(EXPERIMENTAL, "experimental-bootstrap-defrag-threshold-megabytes", Uint, "0", W, "Defragment at boot if that frees so much (0: never)."),
    f(EXPERIMENTAL, "experimental-stop-grpc-service-on-defrag", Bool, "false", W, "Report not serving while defragmenting."),
    f(HIDDEN, "experimental-snapshot-catchup-entries", Uint, "5000", W, "Entries kept for slow followers after a snapshot."),

    f(UNSAFE, "force-new-cluster", Bool, "false", W, "Make a cluster of one member out of this member's data."),
    f(UNSAFE, "unsafe-no-fsync", Bool, "false", W, "Do not wait for the disk; a crash loses data."),

    f(BEYOND, "audit-log", Text, "", W, "File, or stdout or stderr, that gets a JSON line for each write, administrative call and denied call."),
    f(BEYOND, "audit-log-exclude-prefixes", Texts, "", W, "Key prefixes to leave out of the audit log. Denied calls are still logged."),
    f(BEYOND, "audit-log-reads", Bool, "false", W, "Include reads and new watchers in the audit log."),
    f(BEYOND, "audit-log-rotation-config-json", Text, "{\"maxsize\": 100, \"maxage\": 0, \"maxbackups\": 0, \"localtime\": false, \"compress\": false}", W, "Rotation of the audit log, as in --log-rotation-config-json."),
    f(BEYOND, "auto-defrag", Bool, "true", W, "Defragment in the background when more than half of the database file stays free, or when free space brings it near the quota."),
    f(BEYOND, "call-statistics", Bool, "true", W, "Count calls for rusd top. Benchmarks turn this off to measure its cost."),
    f(BEYOND, "client-cert-allowed-cn", Texts, "", W, "Common names of which a client certificate must have one; etcd has only the key for it."),
    f(BEYOND, "close-when-gone", Bool, "false", W, "Refuse connections on the client ports while the member is out of space, repairing or behind its log, for load balancers that check only the port. The metrics ports stay open."),
    f(BEYOND, "feature-gates", Gates, "", W, "What etcd switches so since 3.6 instead of by experimental flags, as Name=true,Name=false."),
    f(BEYOND, "low-latency-reads", Bool, "true", W, "Confirm a follower's read in one round trip if there are three voters, and tell watch streams of new revisions for 120 ms after they request progress. Reads stay linearizable."),
    f(BEYOND, "memory-limit", Memory, "0", W, "Memory for caches, requests and responses together; the keys come on top. Bytes, a size (512Mi, 1.5GB), or a percentage of what the control group or the machine has (0: 50%)."),
    f(BEYOND, "prefix-quota-auto", Bool, "false", W, "As the store nears --quota-backend-bytes, refuse writes to the prefixes that are filling it, so that no NOSPACE alarm stops the others."),
    f(BEYOND, "prefix-quota-file", Text, "", W, "YAML file with limits of bytes and keys for key prefixes. It is reloaded when it changes."),
    f(BEYOND, "self-join", Text, "", W, "With an empty data directory, join the members of --initial-cluster as a new member, in place of this one's former entry: join, or create, which also founds the cluster if all of them are empty."),
    f(BEYOND, "self-join-cert-file", Text, "", W, "Client certificate for the membership calls of --self-join (empty: --client-cert-file, or else --cert-file)."),
    f(BEYOND, "self-join-key-file", Text, "", W, "Key of --self-join-cert-file."),
    f(BEYOND, "self-join-password-file", Text, "", W, "File with root's password, for the membership calls of --self-join. A cluster that is founded with it has authentication enabled."),
    f(BEYOND, "self-join-snapshot", Text, "", W, "Snapshot file with which --self-join=create founds the cluster. It is read only then."),
    f(BEYOND, "self-join-trusted-ca-file", Text, "", W, "CA of the other members' client URLs (empty: --trusted-ca-file)."),
    f(BEYOND, "etcd-version", Text, release::DEFAULT, W, "The etcd release to emulate: 3.5.N, 3.6.N or 3.7.N, or 3.5, 3.6 or 3.7 for the newest known one. Without the flag, RUSD_ETCD_VERSION sets it, or else ETCD_ETCD_VERSION. All three also apply with a configuration file. With none, a single member of 3.6 or 3.7 starts as that."),

    legacy("cluster-active-size"), legacy("cluster-remove-delay"), legacy("cluster-sync-interval"),
    legacy("config"), legacy("force"), legacy("max-result-buffer"), legacy("max-retry-attempts"),
    legacy("peer-heartbeat-interval"), legacy("peer-election-timeout"), legacy("retry-interval"),
    legacy("snapshot"), legacy("v"), legacy("vv"),
    legacy("test.coverprofile"), legacy("test.outputdir"),
];

/// The short usage text, which bad flags print to stderr.
pub const USAGE: &str = "Usage:

  rusd [flags]
    Start the server.

  rusd --version
    Show the version.

  rusd help [COMMAND] | -h | --help
    List the server's flags, or those of a command.

  rusd --config-file FILE
    Start the server from a YAML file. Other flags and environment variables are then ignored.

  rusd check DATA-DIR | SNAPSHOT-FILE | --endpoints URLS
    Check a stopped member, a snapshot or a running cluster. rusd check-data is an alias.

  rusd salvage DATA-DIR | DATABASE-FILE OUTPUT
    Write a valid snapshot of what is intact in a damaged database, and list what is lost.

  rusd top [--once] [--endpoints URLS]
    Show which clients and keys load a cluster.

  rusd du DATA-DIR | SNAPSHOT-FILE | --endpoints URLS
    Show what fills the store of any etcd, by key prefix.

  rusd audit [--key KEY] FILES
    Merge and search the members' audit logs.

  rusd cluster ready [--members NAMES]
    Wait until every voter of a cluster, rusd or etcd, is healthy.

  rusd cluster shrink --keep NAMES
    Remove all other members without losing the quorum.

  rusd cluster enable-auth --root-password-file FILE
    Create the user root and enable authentication.

  rusd history record
    Record every change in a cluster, rusd or etcd, for point-in-time recovery.

  rusd history show
    List recorded changes, or the values of keys at a point in time.

  rusd history undo
    Restore deleted or overwritten keys in a running cluster.

  rusd history save
    Write a snapshot file of any recorded revision.

  rusd gateway start
    Run the TCP gateway.

  rusd grpc-proxy start
    Run the gRPC proxy.
";

/// The sections of help, in order.
fn sections(minor: Option<&Minor>) -> Vec<&'static str> {
    let flags = FLAGS.iter().filter(|flag| minor.is_none_or(|minor| flag.is_in(minor)));
    let mut sections: Vec<&str> = flags.map(|flag| flag.section).collect();
    sections.dedup();
    sections.retain(|section| !section.is_empty());
    let mut seen = Vec::new();
    sections.retain(|section| !seen.contains(section) && (seen.push(section), true).1);
    sections
}

/// Usage and every flag of `minor` that is not hidden.
pub fn help(minor: &Minor) -> String {
    let mut out = String::from(USAGE);
    for section in sections(Some(minor)) {
        let _ = writeln!(out, "\n{section}:");
        for flag in FLAGS.iter().filter(|flag| flag.section == section) {
            let Some(name) = flag.names(minor).next() else { continue };
            let _ = writeln!(out, "  --{name} '{}'\n    {}", flag.default_in(minor), flag.help);
            let _ = match flag.effect {
                Effect::Works => Ok(()),
                Effect::AcceptedWithoutEffect(why) => {
                    writeln!(out, "    Accepted without effect: {why}.")
                }
            };
        }
    }
    out
}

/// The text of docs/flags.md.
pub fn markdown() -> String {
    let mut out = format!(
        "# Flags\n\nGenerated from the table in `crates/config`; a test compares the two. \
         Names and defaults are etcd {}'s.\n\nEvery flag can be set by its environment \
         variable, or by its key in a `--config-file`. Where etcd 3.6 has dropped \
         `experimental-` from a name, the flag, variable and key are taken by both names; with \
         `--etcd-version=3.7` by the newer one only, and experimental flags without one are \
         `--feature-gates`. Since 3.6 the default of `--snapshot-count` is 10000, and that of \
         `--discovery-fallback` exit.\n\n\
         *Works*: as in etcd. *No effect*: read and checked only.\n",
        release::DEFAULT
    );
    for section in sections(None).into_iter().chain([HIDDEN]) {
        let title = if section == HIDDEN { "Not in help" } else { section };
        let _ = write!(
            out,
            "\n## {title}\n\n| Flag | Default | Variable | File key | In rusd | Meaning \
             |\n|---|---|---|---|---|---|\n"
        );
        for flag in FLAGS.iter().filter(|flag| flag.section == section) {
            let effect = match flag.effect {
                Effect::Works => "works".to_string(),
                Effect::AcceptedWithoutEffect(why) => format!("no effect: {why}"),
            };
            let default = match flag.default {
                "" => String::new(),
                default => format!("`{default}`"),
            };
            let yaml = flag.yaml().map_or("–".into(), |key| format!("`{key}`"));
            let minors = match flag.minors() {
                (5, 7) => String::new(),
                (5, 5) => " Only with 3.5.".to_owned(),
                (5, last) => format!(" Until 3.{last}."),
                (first, _) => format!(" Since 3.{first}."),
            };
            let _ = writeln!(
                out,
                "| `--{}` | {default} | `{}` | {yaml} | {effect} | {}{minors} |",
                flag.name,
                flag.env(),
                flag.help
            );
        }
    }
    out
}
