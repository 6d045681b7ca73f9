//! Chooses the command that the process runs.

use crate::audit::{self, AuditOptions};
use crate::check::args::{self as check, CheckTarget, UNCHECKED};
use crate::cluster::{self, ClusterOptions};
use crate::du::{self, DuOptions};
use crate::gateway::args::{self as gateway, GatewayConfig};
use crate::grpc_proxy_args::{self, GrpcProxyConfig};
use crate::help;
use crate::history::HistoryCommand;
use crate::history::args::{self as history, History};
use crate::pflag::Stop;
use crate::salvage::{self, SalvageOptions};
use crate::top::{self, TopOptions};
use jiff::tz::TimeZone;
use rusd_base::clock::{Clock, SystemClock};
use rusd_base::release::Release;
use rusd_client::ConnectOptions;
use rusd_config::parse::running;
use rusd_config::settings::DefaultHost;
use rusd_config::{Config, ServerCommand};
use rusd_obs::log::Note;
use std::path::PathBuf;

/// What the process is asked to do.
#[derive(Debug)]
pub enum Command {
    Serve(Box<Config>),
    /// Print this to stdout and end with 0.
    Print(String),
    /// Print this to stderr and end.
    Exit {
        /// The whole text, with its newlines.
        stderr: String,
        code: i32,
    },
    CheckData {
        dir: PathBuf,
        /// Its log, if that is elsewhere.
        wal_dir: Option<PathBuf>,
        /// Whether a member of this release could go on with it.
        to: Option<Release>,
    },
    /// Ask the members of a cluster how they are.
    CheckCluster(ConnectOptions),
    /// Write a snapshot of what is intact in a damaged database.
    Salvage(SalvageOptions),
    /// Show what fills a store.
    Du(Box<DuOptions>),
    /// Show what loads a cluster.
    Top(Box<TopOptions>),
    /// Carry connections to the members.
    Gateway {
        config: GatewayConfig,
        /// The first line of its log.
        running: Note,
    },
    /// Record a cluster's changes, or give a moment back.
    History(Box<History>),
    /// Speak etcd's API before the members.
    GrpcProxy {
        config: Box<GrpcProxyConfig>,
        /// The first line of its log.
        running: Note,
    },
}

/// Any command of the program. New ones go here, because the library's [`Command`] is exhaustive.
#[derive(Debug)]
pub enum Invocation {
    Command(Box<Command>),
    Audit(Box<AuditOptions>),
    Cluster(Box<ClusterOptions>),
    History(Box<HistoryCommand>),
}

impl Invocation {
    /// Parses the command line, whose first word is the program, and the environment.
    pub fn parse(args: &[String], env: &[(String, String)], default_host: DefaultHost<'_>) -> Self {
        let rest = args.get(2..).unwrap_or_default();
        let parsed = match args.get(1).map(String::as_str) {
            Some("audit") => audit::parse(rest, &local_now(env)).map(Box::new).map(Self::Audit),
            Some("cluster") => cluster::parse(rest, env).map(Box::new).map(Self::Cluster),
            Some("history") => {
                crate::history::parse(rest, env, local_now(env)).map(Box::new).map(Self::History)
            }
            Some("help") => Ok(help::of(rest, |args| Self::parse(args, env, default_host))),
            _ => Ok(Self::Command(parse(args, env, default_host).into())),
        };
        parsed.unwrap_or_else(|stop| Self::Command(early_exit(stop, 1).into()))
    }
}

/// Parses a command line as [`Invocation::parse`] does, but only for the commands of [`Command`].
pub fn parse(args: &[String], env: &[(String, String)], default_host: DefaultHost<'_>) -> Command {
    let rest = args.get(2..).unwrap_or_default();
    let (parsed, usage_error_code) = match args.get(1).map(String::as_str) {
        Some(name @ ("check" | "check-data")) => {
            (check::parse(name, rest, env).map(Command::from), UNCHECKED)
        }
        Some("salvage") => (salvage::parse(rest).map(Command::Salvage), salvage::FAILED),
        Some("du") => (du::parse(rest, env).map(Box::new).map(Command::Du), 1),
        Some("top") => (top::parse(rest, env).map(Box::new).map(Command::Top), 1),
        Some("gateway") => {
            let command = |config| Command::Gateway { config, running: running(args) };
            (gateway::gateway(rest).map(command), 1)
        }
        Some("grpc-proxy") => {
            let command = |config| Command::GrpcProxy { config, running: running(args) };
            (grpc_proxy_args::grpc_proxy(rest).map(Box::new).map(command), 1)
        }
        Some("history") => {
            (history::history(rest, env, local_now(env)).map(Box::new).map(Command::History), 1)
        }
        Some("help") => return help::of(rest, |args| parse(args, env, default_host)),
        Some(word) if !word.is_empty() && !word.starts_with('-') => return help::unknown(word),
        _ => return rusd_config::parse(args, env, default_host).into(),
    };
    parsed.unwrap_or_else(|stop| early_exit(stop, usage_error_code))
}

fn early_exit(stop: Stop, usage_error_code: i32) -> Command {
    match stop {
        Stop::Help(text) => Command::Print(text),
        Stop::Refused(stderr) => Command::Exit { stderr, code: usage_error_code },
    }
}

fn local_now(env: &[(String, String)]) -> jiff::ZonedDateTime {
    (jiff::Timestamp::UNIX_EPOCH + SystemClock.unix()).to_zoned_datetime(local_zone(env))
}

/// The system's zone, which is UTC if none is configured. If `TZ` names one that cannot be found it
/// is the unknown zone, in which local times are rejected.
fn local_zone(env: &[(String, String)]) -> TimeZone {
    let is_named = env.iter().any(|(name, value)| name == "TZ" && !value.is_empty());
    TimeZone::try_system().unwrap_or(if is_named { TimeZone::unknown() } else { TimeZone::UTC })
}

impl From<ServerCommand> for Command {
    fn from(command: ServerCommand) -> Command {
        match command {
            ServerCommand::Serve(config) => Command::Serve(config),
            ServerCommand::Print(text) => Command::Print(text),
            ServerCommand::Exit { stderr, code } => Command::Exit { stderr, code },
        }
    }
}

impl From<CheckTarget> for Command {
    fn from(target: CheckTarget) -> Command {
        match target {
            CheckTarget::Files { dir, wal_dir, to } => Command::CheckData { dir, wal_dir, to },
            CheckTarget::Cluster(options) => Command::CheckCluster(options),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn run(words: &[&str], env: &[(&str, &str)]) -> Command {
        let args: Vec<String> = ["rusd"].iter().chain(words).map(|w| w.to_string()).collect();
        let env: Vec<_> = env.iter().map(|(n, t)| (n.to_string(), t.to_string())).collect();
        match Invocation::parse(&args, &env, &|| None) {
            Invocation::Command(command) => *command,
            Invocation::History(_) => parse(&args, &env, &|| None),
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn cli_prints_and_subcommands() {
        assert!(matches!(run(&["--version"], &[]), Command::Print(_)));
        assert!(matches!(run(&["grpc-proxy", "start"], &[]), Command::GrpcProxy { .. }));
        let Command::CheckData { dir, wal_dir, to: None } =
            run(&["check-data", "--wal-dir", "w", "d"], &[])
        else {
            panic!()
        };
        assert_eq!((dir.to_str(), wal_dir), (Some("d"), Some("w".into())));
        assert!(matches!(run(&["check-data", "--help"], &[]), Command::Print(_)));
        for words in [&["check-data"][..], &["check-data", "a", "b"], &["check-data", "--odd", "a"]]
        {
            assert!(matches!(run(words, &[]), Command::Exit { code: 3, .. }));
        }
    }

    #[test]
    fn check_and_history_read_connection_flags_alike() {
        let env = [("ETCDCTL_USER", "root"), ("ETCDCTL_PASSWORD", "a:b"), ("ETCDCTL_CACERT", "x")];
        let flags = ["--endpoints=a:1", "--endpoints", "b:2", "--cacert", "y", "--dial-timeout=9s"];
        let Command::CheckCluster(check) = run(&[&["check"], &flags[..]].concat(), &env) else {
            panic!()
        };
        let Command::History(record) =
            run(&[&["history", "record", "--to=h"], &flags[..]].concat(), &env)
        else {
            panic!()
        };
        let history::Verb::Record(record) = record.verb else { panic!() };
        assert_eq!(check, record.access);
        assert_eq!(check.endpoints, ["a:1", "b:2"]);
        assert_eq!(check.cacert, Some("y".into()));
        assert_eq!(check.login.unwrap().password, "a:b");
    }

    #[test]
    fn commands_reject_unsupported_cluster_and_credential_variables() {
        let undo = ["history", "undo", "--from=h", "--at=latest", "key"];
        for words in [&["check", "--debug"][..], &["history", "record", "--to=h"], &undo] {
            for name in ["DISCOVERY_SRV", "AUTH_JWT_TOKEN", "ENDPOINT", "CA_FILE", "USERNAME"] {
                let name = format!("ETCDCTL_{name}");
                let Command::Exit { stderr, .. } = run(words, &[(&name, "x")]) else { panic!() };
                assert!(stderr.contains(&format!("{name} is not supported")), "{stderr}");
            }
            let harmless = [
                ("ETCDCTL_API", "3"),
                ("ETCDCTL_DEBUG", "yes"),
                ("ETCDCTL_DISCOVERY_SRV", ""),
                ("ETCDCTL_CA_FILE", "ca"),
                ("ETCDCTL_CACERT", "ca"),
            ];
            assert!(!matches!(run(words, &harmless), Command::Exit { .. }), "{words:?}");
        }
        let offline = run(&["history", "show", "--from=h"], &[("ETCDCTL_DISCOVERY_SRV", "x")]);
        assert!(matches!(offline, Command::History(_)));
    }

    #[test]
    fn help_lists_every_command() {
        for words in [&["help"][..], &["-h"], &["--help"], &["chek"], &["help", "chek"]] {
            let text = match run(words, &[]) {
                Command::Print(text) => text,
                Command::Exit { stderr, code: 1 } if stderr.contains("'rusd check'?") => stderr,
                other => panic!("{words:?}: {other:?}"),
            };
            for command in help::COMMANDS {
                assert!(text.contains(&format!("rusd {command}")), "{command} in {text}");
            }
        }
        for command in help::COMMANDS {
            let words: Vec<&str> = ["help"].into_iter().chain(command.split(' ')).collect();
            assert!(matches!(run(&words, &[]), Command::Print(_)), "{command}");
        }
    }

    #[test]
    fn check_of_a_directory_ignores_the_connection() {
        let env = [("ETCDCTL_ENDPOINTS", "a:1"), ("ETCDCTL_DIAL_TIMEOUT", "soon")];
        for words in [&["check", "d"][..], &["check", "--cacert", "ca", "--to=3.7", "--", "d"]] {
            assert!(matches!(run(words, &env), Command::CheckData { .. }), "{words:?}");
        }
        assert!(matches!(run(&["check"], &env[..1]), Command::CheckCluster(_)));
        for words in [&["check", "d", "--endpoints=a:1"][..], &["check", "--to=3.7"], &["check"]] {
            assert!(matches!(run(words, &env), Command::Exit { code: 3, .. }), "{words:?}");
        }
    }
}
