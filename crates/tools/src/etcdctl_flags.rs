//! etcdctl's connection flags and `ETCDCTL_*` variables, for every command that calls a cluster.
//!
//! They follow etcdctl's grammar ([`pflag`]), which argh lacks: `--name=value`, lists that may be
//! repeated, and booleans with a value. A flag takes precedence over its variable.

use crate::pflag::{self, Given, Kind, Opt, Stop};
use argh::FromArgs;
use rusd_client::{ConnectOptions, Login};
use std::time::Duration;

/// The flags, sorted by name.
pub const CONNECTION: &[Opt] = &[
    Opt("cacert", Kind::Text, "", "CA that verifies the members' certificates"),
    Opt("cert", Kind::Text, "", "certificate of this client"),
    Opt("command-timeout", Kind::Duration, "5s", "timeout of each request"),
    Opt("dial-timeout", Kind::Duration, "2s", "additional time for the first request"),
    Opt("endpoints", Kind::List, "127.0.0.1:2379", "comma-separated members of the cluster"),
    Opt("insecure-skip-tls-verify", Kind::Bool, "false", "do not verify the members' certificates"),
    Opt("insecure-transport", Kind::Bool, "true", "no TLS unless a URL or a flag requires it"),
    Opt("key", Kind::Text, "", "private key of this client's certificate"),
    Opt("password", Kind::Text, "", "password of the user; prefer ETCDCTL_PASSWORD"),
    Opt("user", Kind::Text, "", "NAME or NAME:PASSWORD"),
];

/// etcdctl's flags that only tune it. They are accepted and ignored, so that one list of flags
/// serves etcdctl and rusd.
const IGNORED: &[Opt] = &[
    Opt("debug", Kind::Bool, "", ""),
    Opt("insecure-discovery", Kind::Bool, "", ""),
    Opt("keepalive-time", Kind::Duration, "", ""),
    Opt("keepalive-timeout", Kind::Duration, "", ""),
    Opt("max-recv-bytes", Kind::Int, "", ""),
    Opt("max-request-bytes", Kind::Int, "", ""),
];

/// etcdctl's flags that choose the cluster or the credentials and are not supported, each with the
/// flag to use instead. Ignoring one could send a write to the wrong cluster.
const UNSUPPORTED: &[(&str, &str)] = &[
    ("auth-jwt-token", "user"),
    ("discovery-srv", "endpoints"),
    ("discovery-srv-name", "endpoints"),
];

/// The same for etcdctl v2. Environments often set both generations, so one of these is an error
/// only if its replacement is not given.
const V2_FLAGS: &[(&str, &str)] = &[
    ("ca-file", "cacert"),
    ("cert-file", "cert"),
    ("endpoint", "endpoints"),
    ("key-file", "key"),
    ("peers", "endpoints"),
    ("username", "user"),
];

/// Parses `words` as [`pflag::read`] does, with the flags of [`CONNECTION`] added to `options`.
/// Those that are not given are taken from their variables, and `-w` stands for `--write-out`.
pub fn read(
    options: &[Opt],
    words: &[String],
    env: &[(String, String)],
) -> Result<Option<Given>, String> {
    let (flags, rest) = words.split_at(words.iter().take_while(|word| *word != "--").count());
    let flags: Vec<String> = flags.iter().map(|word| spell_out(word)).collect();
    if flags.iter().any(|word| word == "-h" || word == "--help") {
        return Ok(None);
    }
    reject_unsupported(&flags, env)?;
    let mut full = Vec::new();
    for Opt(name, ..) in CONNECTION.iter().filter(|option| !has_flag(&flags, option.0)) {
        full.extend(variable(env, name).map(|value| format!("--{name}={value}")));
    }
    full.extend(flags);
    full.extend_from_slice(rest);
    pflag::read(&[options, CONNECTION, IGNORED].concat(), &full)
}

/// The part of a command's help that lists [`CONNECTION`].
pub fn help() -> String {
    let rows = pflag::flag_rows(CONNECTION, "");
    let rows = rows.split_inclusive('\n').filter(|row| !row.contains("--help"));
    format!(
        "Connection flags, as for etcdctl (or ETCDCTL_* variables):\n{}",
        String::from_iter(rows)
    )
}

fn reject_unsupported(flags: &[String], env: &[(String, String)]) -> Result<(), String> {
    let is_given = |name| has_flag(flags, name) || variable(env, name).is_some();
    let unreplaced = V2_FLAGS.iter().filter(|(_, replacement)| !is_given(replacement));
    match UNSUPPORTED.iter().chain(unreplaced).find(|(name, _)| is_given(name)) {
        None => Ok(()),
        Some((name, replacement)) if has_flag(flags, name) => {
            Err(format!("--{name} is not supported; use --{replacement}"))
        }
        Some((name, replacement)) => Err(format!(
            "{} is not supported; unset it, and use --{replacement} or {}",
            variable_name(name),
            variable_name(replacement)
        )),
    }
}

/// Replaces etcdctl's short flags by their long names.
pub(crate) fn spell_out(word: &str) -> String {
    match word.strip_prefix("-w") {
        Some("") => "--write-out".to_owned(),
        Some("json" | "=json") => "--write-out=json".to_owned(),
        Some("simple" | "=simple") => "--write-out=simple".to_owned(),
        _ if word == "-d" || word.starts_with("-d=") => word.replacen("-d", "--discovery-srv", 1),
        _ => word.to_owned(),
    }
}

fn has_flag(words: &[String], name: &str) -> bool {
    let mut names = words.iter().filter_map(|word| word.strip_prefix("--")?.split('=').next());
    names.any(|given| given == name)
}

fn variable_name(flag: &str) -> String {
    format!("ETCDCTL_{}", flag.to_uppercase().replace('-', "_"))
}

/// The value of a flag's variable. An empty one counts as unset.
fn variable<'a>(env: &'a [(String, String)], flag: &str) -> Option<&'a str> {
    let name = variable_name(flag);
    let found = env.iter().find(|(key, value)| *key == name && !value.is_empty());
    found.map(|(_, value)| value.as_str())
}

/// Checks the values of [`CONNECTION`] against each other.
pub fn connect_options(given: &Given) -> Result<ConnectOptions, String> {
    let file = |name| Some(given.text(name)).filter(|path| !path.is_empty()).map(Into::into);
    let timeout = |name| match u64::try_from(given.nanos(name)) {
        Ok(nanos @ 1..) => Ok(Duration::from_nanos(nanos)),
        _ => Err(format!("--{name} must be above zero")),
    };
    let login = match (given.text("user"), given.text("password")) {
        ("", "") => None,
        ("", _) => return Err("--password needs --user".to_owned()),
        (user, "") => Some(user.split_once(':').ok_or("--user needs a password")?),
        both => Some(both),
    };
    let endpoints = Vec::from_iter(given.list("endpoints").iter().map(|it| it.trim().to_owned()));
    if endpoints.is_empty() || endpoints.iter().any(String::is_empty) {
        return Err("--endpoints has an empty endpoint".to_owned());
    }
    if given.text("cert").is_empty() != given.text("key").is_empty() {
        return Err("--cert and --key must be given together for TLS".to_owned());
    }
    Ok(ConnectOptions {
        endpoints,
        cacert: file("cacert"),
        cert: file("cert"),
        key: file("key"),
        insecure_transport: given.is_on("insecure-transport"),
        insecure_skip_tls_verify: given.is_on("insecure-skip-tls-verify"),
        login: login.map(|(name, word)| Login { name: name.into(), password: word.into() }),
        dial_timeout: timeout("dial-timeout")?,
        command_timeout: timeout("command-timeout")?,
    })
}

/// The connection flags of a command line, not yet checked: a command that turns out to need no
/// cluster must not fail for a stray variable.
pub struct ConnectionArgs<'a> {
    words: Vec<String>,
    env: &'a [(String, String)],
}

impl ConnectionArgs<'_> {
    pub fn has_endpoints_flag(&self) -> bool {
        has_flag(&self.words, "endpoints")
    }

    /// Whether a cluster is meant: a connection flag is given, or a variable names a cluster.
    pub fn names_a_cluster(&self) -> bool {
        let others = UNSUPPORTED.iter().chain(V2_FLAGS).filter(|(_, flag)| *flag == "endpoints");
        let mut names = others.map(|(name, _)| *name).chain(["endpoints"]);
        !self.words.is_empty() || names.any(|name| variable(self.env, name).is_some())
    }

    pub fn options(&self) -> Result<ConnectOptions, Stop> {
        let given = read(&[], &self.words, self.env);
        let given = given.and_then(|given| given.ok_or_else(|| "unexpected --help".to_owned()));
        let options = given.and_then(|given| connect_options(&given));
        options.map_err(|why| Stop::Refused(format!("Error: {why}\n")))
    }
}

/// Parses a command whose own options are argh's `T`, and sets its connection flags aside.
pub fn parse_with<'a, T: FromArgs>(
    command: &str,
    words: &[String],
    env: &'a [(String, String)],
) -> Result<(T, ConnectionArgs<'a>), Stop> {
    let (mut own, mut connection) = (Vec::new(), Vec::new());
    let mut words = words.iter();
    while let Some(word) = words.next() {
        if word == "--" {
            own.extend([word].into_iter().chain(words.by_ref()).cloned());
        } else if let Some(flag) = spell_out(word).strip_prefix("--") {
            let (name, value) = flag.split_once('=').map_or((flag, None), |(n, v)| (n, Some(v)));
            reject_unsupported(&[format!("--{name}")], &[])
                .map_err(|why| Stop::Refused(format!("Error: {why}\n")))?;
            match CONNECTION.iter().chain(IGNORED).find(|option| option.0 == name) {
                Some(Opt(_, kind, ..)) => {
                    connection.push(word.clone());
                    if value.is_none() && *kind != Kind::Bool {
                        let missing = format!("Error: flag needs an argument: --{name}\n");
                        connection.push(words.next().ok_or(Stop::Refused(missing))?.clone());
                    }
                }
                // argh wants a value as a word of its own.
                None => own.extend([format!("--{name}")].into_iter().chain(value.map(Into::into))),
            }
        } else {
            own.push(word.clone());
        }
    }
    let own: Vec<&str> = own.iter().map(String::as_str).collect();
    match T::from_args(&["rusd", command], &own) {
        Ok(args) => Ok((args, ConnectionArgs { words: connection, env })),
        Err(early) if early.status.is_ok() => {
            Err(Stop::Help(format!("{}\n{}", early.output, help())))
        }
        Err(early) => Err(Stop::Refused(early.output)),
    }
}
