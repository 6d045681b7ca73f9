//! The options of `gateway start`.

use crate::pflag::{Given, Kind, Opt, Program, Stop};
use std::path::PathBuf;
use std::time::Duration;

pub const GATEWAY: Program = Program {
    name: "gateway",
    short: "start the gateway",
    options: &[
        Opt("discovery-srv", Kind::Text, "", "DNS domain whose records name the members"),
        Opt("discovery-srv-name", Kind::Text, "", "suffix of the service's name in those records"),
        Opt("endpoints", Kind::List, "127.0.0.1:2379", "members of the cluster, with commas"),
        Opt("insecure-discovery", Kind::Bool, "false", "take records whose members have no TLS"),
        Opt("listen-addr", Kind::Text, "127.0.0.1:23790", "address to listen on"),
        Opt("retry-delay", Kind::Duration, "1m0s", "how long a member that fails is left out"),
        Opt("trusted-ca-file", Kind::Text, "", "CA that the members found by DNS are checked with"),
    ],
};

/// The options of `gateway start`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GatewayConfig {
    /// Where clients connect.
    pub listen_addr: String,
    /// The members, as `host:port` or URL.
    pub endpoints: Vec<String>,
    /// The members are found by the SRV records of this domain, if there is one.
    pub discovery_srv: String,
    pub discovery_srv_name: String,
    pub insecure_discovery: bool,
    pub trusted_ca_file: Option<PathBuf>,
    pub retry_delay: Duration,
}

/// etcd takes 0 for this.
const RETRY_DELAY_UNSET: Duration = Duration::from_secs(300);

/// Reads the words behind `gateway`.
pub fn gateway(words: &[String]) -> Result<GatewayConfig, Stop> {
    let given: Given = GATEWAY.parse(words)?;
    let text = |name| given.text(name).to_owned();
    let ca = given.text("trusted-ca-file");
    let retry_delay = match u64::try_from(given.nanos("retry-delay")) {
        Ok(nanos) if nanos > 0 => Duration::from_nanos(nanos),
        _ => RETRY_DELAY_UNSET,
    };
    Ok(GatewayConfig {
        listen_addr: text("listen-addr"),
        endpoints: given.list("endpoints"),
        discovery_srv: text("discovery-srv"),
        discovery_srv_name: text("discovery-srv-name"),
        insecure_discovery: given.is_on("insecure-discovery"),
        trusted_ca_file: (!ca.is_empty()).then(|| ca.into()),
        retry_delay,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(words: &str) -> Result<GatewayConfig, Stop> {
        gateway(&words.split_whitespace().map(str::to_owned).collect::<Vec<_>>())
    }

    #[test]
    fn options_stand_anywhere() {
        let default = read("start").unwrap();
        assert_eq!(default.endpoints, ["127.0.0.1:2379"]);
        assert_eq!(default.retry_delay, Duration::from_secs(60));
        for words in [
            "--endpoints=a:1,b:2 start --insecure-discovery --retry-delay 2s",
            "--endpoints a:1,b:2 start --retry-delay=2s --insecure-discovery=true more",
            "start --endpoints a:1 --retry-delay 1s --retry-delay 2s --endpoints b:2 \
             --insecure-discovery -- --nothing",
        ] {
            let config = read(words).unwrap();
            assert_eq!(config.endpoints, ["a:1", "b:2"], "{words}");
            assert_eq!(config.retry_delay, Duration::from_secs(2), "{words}");
            assert!(config.insecure_discovery, "{words}");
        }
        assert!(read("start --endpoints=").unwrap().endpoints.is_empty());
    }

    /// The first lines are those of etcd v3.5.17.
    #[test]
    fn what_is_wrong_is_said() {
        for (words, why) in [
            ("start --nope=1", "unknown flag: --nope"),
            ("start -endpoints a", "unknown shorthand flag: 'e' in -endpoints"),
            ("start --retry-delay", "flag needs an argument: --retry-delay"),
            (
                "start --retry-delay x",
                "invalid argument \"x\" for \"--retry-delay\" flag: time: invalid duration \"x\"",
            ),
            (
                "start --insecure-discovery=maybe",
                "invalid argument \"maybe\" for \"--insecure-discovery\" flag: \
                 strconv.ParseBool: parsing \"maybe\": invalid syntax",
            ),
            ("--version", "unknown flag: --version"),
        ] {
            let Err(Stop::Refused(text)) = read(words) else { panic!("{words}") };
            assert!(text.starts_with(&format!("Error: {why}\nUsage:\n  etcd gateway ")), "{text}");
            assert!(text.ends_with(&format!("\n\n{why}")), "{text}");
        }
        for (words, first) in [
            ("", "gateway related command"),
            ("--help", "gateway related command"),
            ("stop", "gateway related command"),
            ("start -h", "start the gateway"),
        ] {
            let Err(Stop::Help(text)) = read(words) else { panic!("{words}") };
            assert!(text.starts_with(&format!("{first}\n\nUsage:\n")), "{text}");
        }
        let Err(Stop::Help(text)) = read("start --help") else { panic!() };
        let row = "\n      --listen-addr string          address to listen on (default \
                   \"127.0.0.1:23790\")\n";
        assert!(text.contains(row), "{text}");
    }
}
