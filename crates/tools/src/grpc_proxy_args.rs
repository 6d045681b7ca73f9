//! The options of `grpc-proxy start` (etcd v3.5.17 `server/etcdmain/grpc_proxy.go`).

use crate::pflag::{Given, Kind, Opt, Program, Stop};
use rusd_config::settings::TlsVersion;
use std::path::PathBuf;
use std::time::Duration;

/// `grpc-proxy`. One row for each option, however long.
#[rustfmt::skip]
pub const GRPC_PROXY: Program = Program {
    name: "grpc-proxy",
    short: "start the grpc proxy",
    options: &[
        Opt("advertise-client-url", Kind::Text, "127.0.0.1:23790", "address that clients are told; empty shows them the members"),
        Opt("auto-tls", Kind::Bool, "false", "TLS for clients with a certificate made by the proxy"),
        Opt("cacert", Kind::Text, "", "CA that the members are checked with"),
        Opt("cert", Kind::Text, "", "certificate shown to the members, without a common name"),
        Opt("cert-file", Kind::Text, "", "certificate shown to clients"),
        Opt("client-crl-file", Kind::Text, "", "list of revoked client certificates"),
        Opt("data-dir", Kind::Text, "default.proxy", "directory for certificates made by the proxy"),
        Opt("debug", Kind::Bool, "false", "log debug lines too"),
        Opt("dial-keepalive-time", Kind::Duration, "0s", "interval of pings to the members (0 for none)"),
        Opt("dial-keepalive-timeout", Kind::Duration, "20s", "how long a member may take to answer a ping"),
        Opt("discovery-srv", Kind::Text, "", "DNS domain whose records name the members"),
        Opt("discovery-srv-name", Kind::Text, "", "suffix of the service's name in those records"),
        Opt("enable-pprof", Kind::Bool, "false", "no effect: only members serve profiles"),
        Opt("endpoints", Kind::List, "127.0.0.1:2379", "members of the cluster, with commas"),
        Opt("endpoints-auto-sync-interval", Kind::Duration, "0s", "how often the members are asked for their endpoints (0 for never)"),
        Opt("experimental-enable-grpc-logging", Kind::Bool, "false", "log each call, as --debug does"),
        Opt("experimental-leasing-prefix", Kind::Text, "", "not supported: prefix for keys that the proxy owns for a while"),
        Opt("experimental-serializable-ordering", Kind::Bool, "false", "serializable reads never go back to an older revision"),
        Opt("grpc-keepalive-interval", Kind::Duration, "2h0m0s", "interval of pings to clients (0 for none)"),
        Opt("grpc-keepalive-min-time", Kind::Duration, "5s", "shortest interval at which clients may ping"),
        Opt("grpc-keepalive-timeout", Kind::Duration, "20s", "how long a client may take to answer a ping"),
        Opt("insecure-discovery", Kind::Bool, "false", "take records whose members have no TLS"),
        Opt("insecure-skip-tls-verify", Kind::Bool, "false", "take any certificate of the members (for tests only)"),
        Opt("key", Kind::Text, "", "key of --cert"),
        Opt("key-file", Kind::Text, "", "key of --cert-file"),
        Opt("listen-addr", Kind::Text, "127.0.0.1:23790", "address to listen on"),
        Opt("listen-cipher-suites", Kind::List, "", "TLS cipher suites for clients, with commas (empty for all)"),
        Opt("max-concurrent-streams", Kind::Uint32, "4294967295", "streams that a client may have open at a time"),
        Opt("max-recv-bytes", Kind::Int, "2147483647", "largest message from a member"),
        Opt("max-send-bytes", Kind::Int, "1572864", "largest message to a member"),
        Opt("metrics-addr", Kind::Text, "", "URL of one more port for metrics and health"),
        Opt("namespace", Kind::Text, "", "prefix of all keys, which clients do not see"),
        Opt("permit-without-stream", Kind::Bool, "false", "ping members also while there is no call"),
        Opt("resolver-prefix", Kind::Text, "", "prefix of the keys under which proxies register"),
        Opt("resolver-ttl", Kind::Int, "0", "seconds that the registration of a lost proxy stays"),
        Opt("self-signed-cert-validity", Kind::Uint, "1", "years that a certificate made by the proxy is valid"),
        Opt("tls-max-version", Kind::Text, "", "highest TLS version for clients: TLS1.2 or TLS1.3 (empty for the newest)"),
        Opt("tls-min-version", Kind::Text, "TLS1.2", "lowest TLS version for clients: TLS1.2 or TLS1.3"),
        Opt("trusted-ca-file", Kind::Text, "", "CA that clients are checked with"),
    ],
};

/// The options of `grpc-proxy start`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GrpcProxyConfig {
    /// Where clients connect.
    pub listen_addr: String,
    /// One more port for pages.
    pub metrics_addr: String,
    pub advertise_client_url: String,
    pub resolver_prefix: String,
    /// Seconds.
    pub resolver_ttl: i64,
    /// The members, as `host:port` or URL.
    pub endpoints: Vec<String>,
    /// `None` for never.
    pub endpoints_auto_sync_interval: Option<Duration>,
    /// The members are found by the SRV records of this domain, if there is one.
    pub discovery_srv: String,
    pub discovery_srv_name: String,
    pub insecure_discovery: bool,
    /// Interval of pings to the members, and how long one may take.
    pub dial_keepalive: Option<(Duration, Duration)>,
    pub permit_without_stream: bool,
    /// Interval of pings to clients, and how long one may take; 0 as it was given.
    pub grpc_keepalive: (Duration, Duration),
    pub max_concurrent_streams: u32,
    pub max_send_bytes: usize,
    pub max_recv_bytes: usize,
    pub namespace: String,
    pub is_ordered: bool,
    /// Log debug lines too.
    pub debug: bool,
    pub data_dir: PathBuf,
    pub dial_tls: DialTls,
    pub listen_tls: ListenTls,
}

/// TLS to the members.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DialTls {
    pub cacert: Option<PathBuf>,
    pub cert: Option<PathBuf>,
    pub key: Option<PathBuf>,
    pub insecure_skip_tls_verify: bool,
}

/// TLS for clients.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ListenTls {
    pub trusted_ca_file: Option<PathBuf>,
    pub cert_file: Option<PathBuf>,
    pub key_file: Option<PathBuf>,
    pub client_crl_file: Option<PathBuf>,
    /// Go's names.
    pub cipher_suites: Vec<String>,
    pub min_version: TlsVersion,
    pub max_version: TlsVersion,
    pub auto_tls: bool,
    /// Years.
    pub self_signed_cert_validity: u32,
}

/// Reads the words behind `grpc-proxy`.
pub fn grpc_proxy(words: &[String]) -> Result<GrpcProxyConfig, Stop> {
    let given: Given = GRPC_PROXY.parse(words)?;
    let text = |name| given.text(name).to_owned();
    let path = |name| Some(given.text(name)).filter(|text| !text.is_empty()).map(PathBuf::from);
    let time = |name| Duration::from_nanos(u64::try_from(given.nanos(name)).unwrap_or_default());
    let some = |time: Duration| (!time.is_zero()).then_some(time);
    // What is not above 0 leaves etcd's client its own limits, which are the defaults here.
    let bytes = |name, unset: usize| match usize::try_from(given.int(name)) {
        Ok(bytes) if bytes > 0 => bytes,
        _ => unset,
    };
    let version = |name| {
        let version = TlsVersion::parse(given.text(name));
        version.map_err(|why| Stop::Refused(format!("{name} is invalid: {why}\n")))
    };
    let config = GrpcProxyConfig {
        listen_addr: text("listen-addr"),
        metrics_addr: text("metrics-addr"),
        advertise_client_url: text("advertise-client-url"),
        resolver_prefix: text("resolver-prefix"),
        resolver_ttl: given.int("resolver-ttl"),
        endpoints: given.list("endpoints"),
        endpoints_auto_sync_interval: some(time("endpoints-auto-sync-interval")),
        discovery_srv: text("discovery-srv"),
        discovery_srv_name: text("discovery-srv-name"),
        insecure_discovery: given.is_on("insecure-discovery"),
        dial_keepalive: some(time("dial-keepalive-time"))
            .map(|interval| (interval, time("dial-keepalive-timeout"))),
        permit_without_stream: given.is_on("permit-without-stream"),
        grpc_keepalive: (time("grpc-keepalive-interval"), time("grpc-keepalive-timeout")),
        max_concurrent_streams: u32::try_from(given.int("max-concurrent-streams"))
            .unwrap_or(u32::MAX),
        max_send_bytes: bytes("max-send-bytes", 2 * 1024 * 1024),
        max_recv_bytes: bytes("max-recv-bytes", i32::MAX as usize),
        namespace: text("namespace"),
        is_ordered: given.is_on("experimental-serializable-ordering"),
        debug: given.is_on("debug") || given.is_on("experimental-enable-grpc-logging"),
        data_dir: text("data-dir").into(),
        dial_tls: DialTls {
            cacert: path("cacert"),
            cert: path("cert"),
            key: path("key"),
            insecure_skip_tls_verify: given.is_on("insecure-skip-tls-verify"),
        },
        listen_tls: ListenTls {
            trusted_ca_file: path("trusted-ca-file"),
            cert_file: path("cert-file"),
            key_file: path("key-file"),
            client_crl_file: path("client-crl-file"),
            cipher_suites: given.list("listen-cipher-suites"),
            min_version: version("tls-min-version")?,
            max_version: version("tls-max-version")?,
            auto_tls: given.is_on("auto-tls"),
            self_signed_cert_validity: u32::try_from(given.int("self-signed-cert-validity"))
                .unwrap_or(u32::MAX),
        },
    };
    match wrong(&config, given.text("experimental-leasing-prefix")) {
        Some(why) => Err(Stop::Refused(format!("{why}\n"))),
        None => Ok(config),
    }
}

/// Options that do not go together, in etcd's words.
fn wrong(config: &GrpcProxyConfig, leasing_prefix: &str) -> Option<String> {
    let GrpcProxyConfig { resolver_prefix: prefix, resolver_ttl: ttl, listen_tls, .. } = config;
    let (min, max) = (listen_tls.min_version, listen_tls.max_version);
    if !prefix.is_empty() && *ttl < 1 {
        Some(format!("invalid resolver-ttl {ttl}"))
    } else if prefix.is_empty() && *ttl > 0 {
        Some("invalid resolver-prefix \"\"".to_owned())
    } else if !prefix.is_empty() && config.advertise_client_url.is_empty() {
        Some("invalid advertise-client-url \"\"".to_owned())
    } else if config.listen_tls.auto_tls && config.listen_tls.self_signed_cert_validity == 0 {
        Some("selfSignedCertValidity is invalid,it should be greater than 0".to_owned())
    } else if let (Some(low), Some(high)) = (min.name(), max.name())
        && min > max
    {
        Some(format!("min version ({low}) is greater than max version ({high})"))
    } else if !leasing_prefix.is_empty() {
        Some("--experimental-leasing-prefix is not supported".to_owned())
    } else {
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(words: &str) -> Result<GrpcProxyConfig, Stop> {
        grpc_proxy(&words.split_whitespace().map(str::to_owned).collect::<Vec<_>>())
    }

    #[test]
    fn options_and_defaults() {
        let default = read("start").unwrap();
        assert_eq!(default.endpoints, ["127.0.0.1:2379"]);
        assert_eq!(default.advertise_client_url, "127.0.0.1:23790");
        assert_eq!((default.max_send_bytes, default.dial_keepalive), (1_572_864, None));
        let config = read(
            "start --advertise-client-url= --dial-keepalive-time 3s --max-send-bytes=0x10 \
             --resolver-prefix p --resolver-ttl 60 --advertise-client-url a:1 --cacert ca",
        );
        let config = config.unwrap();
        let times = (Duration::from_secs(3), Duration::from_secs(20));
        assert_eq!(config.dial_keepalive, Some(times));
        assert_eq!((config.max_send_bytes, config.resolver_ttl), (16, 60));
        assert_eq!(config.dial_tls.cacert, Some("ca".into()));
        assert!(!config.debug && read("start --experimental-enable-grpc-logging").unwrap().debug);
        assert!(GRPC_PROXY.options.is_sorted_by_key(|option| option.0));
    }

    /// The texts are those of etcd v3.5.36, but for the last.
    #[test]
    fn what_does_not_go_together_is_refused() {
        for (words, why) in [
            ("--resolver-prefix p", "invalid resolver-ttl 0\n"),
            ("--resolver-ttl 5", "invalid resolver-prefix \"\"\n"),
            (
                "--resolver-prefix p --resolver-ttl 5 --advertise-client-url=",
                "invalid advertise-client-url \"\"\n",
            ),
            (
                "--auto-tls --self-signed-cert-validity 0",
                "selfSignedCertValidity is invalid,it should be greater than 0\n",
            ),
            (
                "--tls-min-version 1.2",
                "tls-min-version is invalid: unexpected TLS version \"1.2\" (must be one of: \
                 TLS1.2, TLS1.3)\n",
            ),
            (
                "--tls-min-version TLS1.3 --tls-max-version TLS1.2",
                "min version (TLS1.3) is greater than max version (TLS1.2)\n",
            ),
            ("--experimental-leasing-prefix l", "--experimental-leasing-prefix is not supported\n"),
        ] {
            assert_eq!(read(&format!("start {words}")), Err(Stop::Refused(why.to_owned())));
        }
        for (words, why) in [
            (
                "--resolver-ttl x",
                "invalid argument \"x\" for \"--resolver-ttl\" flag: strconv.ParseInt: parsing \
                 \"x\": invalid syntax",
            ),
            (
                "--max-concurrent-streams 4294967296",
                "invalid argument \"4294967296\" for \"--max-concurrent-streams\" flag: \
                 strconv.ParseUint: parsing \"4294967296\": value out of range",
            ),
            (
                "--self-signed-cert-validity=-1",
                "invalid argument \"-1\" for \"--self-signed-cert-validity\" flag: \
                 strconv.ParseUint: parsing \"-1\": invalid syntax",
            ),
        ] {
            let Err(Stop::Refused(text)) = read(&format!("start {words}")) else {
                panic!("{words}")
            };
            assert!(text.starts_with(&format!("Error: {why}\nUsage:\n")), "{text}");
        }
    }
}
