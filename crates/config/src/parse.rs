//! From the server's arguments to its configuration: Go's flag grammar, then `ETCD_*` or the file.

use serde_json::Value;

use super::file;
use super::flags::{self, FLAGS, Flag, Kind, USAGE, help};
use super::govalue;
use super::prefix_quota::PrefixQuotaConfig;
use super::self_join::SelfJoinConfig;
use super::settings::{ADVERTISE_UNSET, Config, ConfigError, DefaultHost};
use super::startup_log;
use super::values::Values;
use rusd_base::release::{GIT_SHA, GO_VERSION, Release, go_arch};
use rusd_obs::log::{Level, Note};

/// The variables that stand for `--etcd-version`, by precedence. The second is for managers such as
/// kops, which pass on only `ETCD_*`.
pub const VERSION_VARIABLES: [&str; 2] = ["RUSD_ETCD_VERSION", "ETCD_ETCD_VERSION"];

/// What the server's command line asks for.
#[derive(Debug)]
pub enum ServerCommand {
    Serve(Box<Config>),
    /// Print this to stdout and exit with 0.
    Print(String),
    /// Print `stderr`, which has its own newlines, and exit with `code`.
    Exit {
        stderr: String,
        code: i32,
    },
}

/// The settings that stand beside a [`Config`], which programs may construct, and which therefore
/// cannot gain a field.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Extensions {
    pub self_join: Option<SelfJoinConfig>,
    pub prefix_quota: Option<PrefixQuotaConfig>,
    /// `--close-when-gone`.
    pub close_when_gone: bool,
    /// `--low-latency-reads=false`.
    pub no_low_latency_reads: bool,
}

impl Extensions {
    fn of(values: &Values, config: Config) -> Result<(Config, Extensions), ConfigError> {
        let self_join = SelfJoinConfig::of(values, &config)?;
        let prefix_quota = PrefixQuotaConfig::of(values, &config)?;
        let close_when_gone = values.bool("close-when-gone");
        let no_low_latency_reads = !values.bool("low-latency-reads");
        Ok((config, Extensions { self_join, prefix_quota, close_when_gone, no_low_latency_reads }))
    }
}

/// Reads the command line, whose first word is the program, and the environment. It rejects
/// the flags that a [`Config`] cannot carry: see [`parse_with_extensions`].
pub fn parse(
    args: &[String],
    env: &[(String, String)],
    default_host: DefaultHost<'_>,
) -> ServerCommand {
    match parse_with_self_join(args, env, default_host) {
        (command, None) => command,
        (_, Some(_)) => exit("this program does not support --self-join\n".to_owned(), 1),
    }
}

/// [`parse`], which also returns the settings of `--self-join` if the server is to run with it.
pub fn parse_with_self_join(
    args: &[String],
    env: &[(String, String)],
    default_host: DefaultHost<'_>,
) -> (ServerCommand, Option<SelfJoinConfig>) {
    match parse_with_extensions(args, env, default_host) {
        (_, Extensions { close_when_gone: true, .. }) => {
            (exit("this program does not support --close-when-gone\n".to_owned(), 1), None)
        }
        (_, Extensions { no_low_latency_reads: true, .. }) => {
            (exit("this program does not support --low-latency-reads=false\n".to_owned(), 1), None)
        }
        (command, Extensions { self_join, prefix_quota: None, .. }) => (command, self_join),
        _ => (exit("this program does not support prefix quotas\n".to_owned(), 1), None),
    }
}

/// [`parse`], which accepts all flags.
pub fn parse_with_extensions(
    args: &[String],
    env: &[(String, String)],
    default_host: DefaultHost<'_>,
) -> (ServerCommand, Extensions) {
    let alone = |command| (command, Extensions::default());
    let words = args.get(1..).unwrap_or_default();
    let release = release_of(words, env);
    let minor = release.as_ref().map_or_else(|_| Release::default().minor(), Release::minor);
    let mut values = Values::of(minor);
    let junk = match read_flags(words, &mut values, |name| flags::find_in(minor, name)) {
        Ok(junk) => junk,
        Err(Stop::Help) => return alone(ServerCommand::Print(help(minor))),
        Err(Stop::Bad(why)) => return alone(exit(format!("{why}\n{USAGE}\n"), 2)),
    };
    let mut notes = Vec::new();
    let outcome = match junk {
        Some(word) => Err(ConfigError::Flags(format!("'{word}' is not a valid flag"))),
        None => match release {
            Err(why) => Err(ConfigError::Flags(why)),
            Ok(release) if values.bool("version") => {
                return alone(ServerCommand::Print(version(release.name())));
            }
            Ok(release) => configure(values, env, &mut notes, default_host)
                .map(|(config, extensions)| (Config { release, ..config }, extensions)),
        },
    };
    match outcome {
        Ok((mut config, extensions)) => {
            notes.push(running(args));
            notes.push(startup_log::identity(&config));
            notes.extend(config.release.newest_known().map(|known| {
                Note::warn("this rusd does not know the etcd release: using the newest known rules")
                    .text("etcd-version", config.release.name())
                    .text("newest-known-version", &known)
            }));
            config.startup_notes = notes;
            (ServerCommand::Serve(Box::new(config)), extensions)
        }
        Err(refusal) => alone(refuse(refusal, args, notes)),
    }
}

fn exit(stderr: String, code: i32) -> ServerCommand {
    ServerCommand::Exit { stderr, code }
}

/// Which flags there are depends on it. The configuration file says nothing of it: packages choose
/// it, whatever their users configure.
fn release_of(words: &[String], env: &[(String, String)]) -> Result<Release, String> {
    let Some((source, text)) = given_release(words, env) else { return Ok(Release::default()) };
    Release::parse(&text).map_err(|why| format!("invalid value for {source}: {why}"))
}

/// Whether a flag or a variable names the etcd release.
pub fn names_release(args: &[String], env: &[(String, String)]) -> bool {
    given_release(args.get(1..).unwrap_or_default(), env).is_some()
}

/// The flag or the variable that names the release, and its text.
fn given_release(words: &[String], env: &[(String, String)]) -> Option<(String, String)> {
    let mut values = Values::of(Release::default().minor());
    // Whatever is wrong before the flag is found again by whoever reads them all.
    let any = |name: &str| {
        FLAGS.iter().find(|flag| [Some(flag.name), flag.newer()].contains(&Some(name)))
    };
    let _ = read_flags(words, &mut values, any);
    if values.is_set("etcd-version") {
        return Some(("--etcd-version".to_owned(), values.text("etcd-version").to_owned()));
    }
    let is_set = |wanted: &&str| env.iter().find(|(name, text)| name == wanted && !text.is_empty());
    VERSION_VARIABLES.iter().find_map(is_set).cloned()
}

/// The text of `--version`.
pub fn version(release: &str) -> String {
    format!(
        "etcd Version: {release}\nGit SHA: {GIT_SHA}\nGo Version: {GO_VERSION}\nGo OS/Arch: \
         {}/{}\nrusd Version: {}\n",
        std::env::consts::OS,
        go_arch(),
        env!("CARGO_PKG_VERSION")
    )
}

/// The log line with which etcd records its arguments.
pub fn running(args: &[String]) -> Note {
    Note::info("Running: ").field("args", Value::from(args.to_vec()))
}

/// etcd's last words for each kind of refusal.
fn refuse(refusal: ConfigError, args: &[String], mut notes: Vec<Note>) -> ServerCommand {
    let lines = |notes: &[Note]| notes.iter().map(Note::line).collect::<String>();
    match refusal {
        ConfigError::Flags(why) => {
            notes.push(running(args));
            notes.push(Note::warn("failed to verify flags").text("error", &why));
        }
        ConfigError::AdvertiseUnset => {
            notes.push(running(args));
            notes.push(Note::warn("failed to verify flags").text("error", ADVERTISE_UNSET));
            notes.push(
                Note::warn("advertise client URLs are not set").text("error", ADVERTISE_UNSET),
            );
        }
        ConfigError::Panic(why) => return exit(format!("{}panic: {why}\n", lines(&notes)), 2),
        ConfigError::Plain(why) => return exit(why, 1),
        ConfigError::Shadowed(variable) => {
            let text = "conflicting environment variable is shadowed by corresponding \
             command-line flag (either unset environment variable or disable flag))";
            notes.push(Note::new(Level::Fatal, text).text("environment-variable", &variable));
        }
        ConfigError::Start(why) => {
            notes.push(running(args));
            notes.push(Note::warn("failed to start etcd").text("error", &why));
            notes.push(Note::new(Level::Fatal, "discovery failed").text("error", &why));
        }
    }
    exit(lines(&notes), 1)
}

enum Stop {
    Help,
    Bad(String),
}

/// Go's flag grammar. Returns the first word that is not a flag.
fn read_flags(
    words: &[String],
    values: &mut Values,
    find: impl Fn(&str) -> Option<&'static Flag>,
) -> Result<Option<String>, Stop> {
    let mut words = words.iter();
    while let Some(word) = words.next() {
        let body = match word.strip_prefix("--").or_else(|| word.strip_prefix('-')) {
            Some("") if word == "--" => return Ok(words.next().cloned()),
            None | Some("") => return Ok(Some(word.clone())),
            Some(body) => body,
        };
        if body.starts_with(['-', '=']) {
            return Err(Stop::Bad(format!("bad flag syntax: {word}")));
        }
        let (name, given) = match body.split_once('=') {
            Some((name, text)) => (name, Some(text)),
            None => (body, None),
        };
        let Some(flag) = find(name) else {
            if name == "help" || name == "h" {
                return Err(Stop::Help);
            }
            let why = format!("flag provided but not defined: -{name}");
            return Err(Stop::Bad(why));
        };
        let text = match (flag.kind, given) {
            (_, Some(text)) => text,
            (Kind::Bool | Kind::Ignored, None) => "true",
            (_, None) => match words.next() {
                Some(next) => next.as_str(),
                None => return Err(Stop::Bad(format!("flag needs an argument: -{name}"))),
            },
        };
        values.named(flag, name);
        values.set(flag, text).map_err(|why| {
            Stop::Bad(match flag.kind {
                Kind::Bool => format!("invalid boolean value {text:?} for -{name}: {why}"),
                _ => format!("invalid value {text:?} for flag -{name}: {why}"),
            })
        })?;
    }
    Ok(None)
}

fn configure(
    mut values: Values,
    env: &[(String, String)],
    notes: &mut Vec<Note>,
    default_host: DefaultHost<'_>,
) -> Result<(Config, Extensions), ConfigError> {
    let variable = env.iter().find(|(name, _)| name == "ETCD_CONFIG_FILE");
    let path = match (values.text("config-file"), variable) {
        ("", Some((_, path))) => path.clone(),
        (path, _) => path.to_string(),
    };
    if !path.is_empty() {
        let from_file = file::read(&path, values.minor(), notes)?;
        let config = Config::from_values(&from_file, notes, default_host)?;
        notes.extend(startup_log::overridden_by_file(&values, env));
        notes.extend(startup_log::without_effect(&from_file));
        notes.push(
            Note::info(
                "loaded server configuration, other configuration command line flags and \
             environment variables will be ignored if provided",
            )
            .text("path", &path),
        );
        return Extensions::of(&from_file, config);
    }
    read_env(env, &mut values, notes)?;
    for name in ["raft-read-timeout", "raft-write-timeout"] {
        if values.nanos(name) < 5_000_000_000 {
            let least = govalue::duration_text(5_000_000_000);
            notes.push(Note::info(format!("{name} increased to minimum value: {least}")));
        }
    }
    let config = Config::from_values(&values, notes, default_host)?;
    notes.extend(startup_log::without_effect(&values));
    Extensions::of(&values, config)
}

/// Sets flags from ETCD_*. As in etcd, a variable whose flag is also given ends the program.
fn read_env(
    env: &[(String, String)],
    values: &mut Values,
    notes: &mut Vec<Note>,
) -> Result<(), ConfigError> {
    let version = "ETCD_VERSION";
    if let Some((_, text)) = env.iter().find(|(name, text)| name == version && !text.is_empty()) {
        notes.push(
            Note::warn("cannot set special environment variable")
                .text("key", version)
                .text("value", text),
        );
    }
    // `release_of` reads the variables of `--etcd-version`, which may stand beside the flag.
    let minor = values.minor();
    let flags = FLAGS.iter().filter(|flag| flag.name != "etcd-version" && flag.is_in(minor));
    let mut flags: Vec<&'static Flag> = flags.collect();
    flags.sort_unstable_by_key(|flag| flag.name);
    let (mut used, mut shadowed, mut failure) = (vec![version.to_string()], Vec::new(), None);
    for flag in flags {
        let names: Vec<String> = flag.names(minor).map(flags::variable).collect();
        if values.is_set(flag.name) {
            shadowed.extend(names);
            continue;
        }
        let found = env.iter().find(|(known, text)| names.contains(known) && !text.is_empty());
        let Some((name, text)) = found else { continue };
        let name = name.clone();
        if name == version {
            continue;
        }
        match values.set(flag, text) {
            Ok(()) => notes.push(
                Note::info("recognized and used environment variable")
                    .text("variable-name", &name)
                    .text("variable-value", text),
            ),
            Err(why) => failure = Some(format!("invalid value {text:?} for {name}: {why}")),
        }
        used.push(name);
    }
    for (name, text) in env.iter().filter(|(name, _)| !used.contains(name)) {
        if shadowed.contains(name) {
            return Err(ConfigError::Shadowed(name.clone()));
        }
        if name.starts_with("ETCD_") && !VERSION_VARIABLES.contains(&name.as_str()) {
            notes.push(
                Note::warn("unrecognized environment variable")
                    .text("environment-variable", &format!("{name}={text}")),
            );
        }
    }
    failure.map_or(Ok(()), |why| Err(ConfigError::Flags(why)))
}
