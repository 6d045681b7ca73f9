//! Parses the command lines of `rusd history`.

use super::command::{Action, BootstrapFlags, HistoryCommand, RecorderFlags};
use super::point_flags::PointFlags;
use crate::etcdctl_flags;
use crate::pflag::{self, Given, Kind, Opt, Stop};
use bytes::Bytes;
use jiff::ZonedDateTime;
use jiff::tz::TimeZone;
use rusd_base::url::Url;
use rusd_base::{govalue, units};
use rusd_history::command_api::VerifyOptions;
use rusd_history::keys::Keys;
use rusd_history::show::Question;
use rusd_history::time_spec::{View, When};
use rusd_history::{record, save, show, undo};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The default of `--snapshot-every`, unless `--keep` is shorter.
const SNAPSHOT_EVERY: Duration = Duration::from_secs(24 * 3600);
/// The bounds of `--interval`.
const INTERVAL: (Duration, Duration) = (Duration::from_millis(10), Duration::from_secs(3600));

const READING: &[Opt] = &[
    Opt("at", Kind::Text, "", "point in time: '2026-12-20 03:12', '03:12 UTC', '10m ago', latest"),
    Opt("before-delete", Kind::Text, "", "select the revision before this key's last deletion"),
    Opt("branch", Kind::Uint, "0", "use only this branch; 'show' lists the branches"),
    Opt("from", Kind::Text, "", "history to read: a directory, or s3://BUCKET/PATH"),
    Opt("hex", Kind::Bool, "false", "keys and prefixes are given in hexadecimal"),
    Opt("identity", Kind::Text, "", "file with private keys of an encrypted history; repeatable"),
    Opt("revision", Kind::Int, "0", "select this revision"),
    Opt("write-out", Kind::Text, "simple", "output format, simple or json; -w for short"),
    Opt("zone", Kind::Text, "", "time zone, such as UTC or Asia/Tokyo (default: local)"),
];
const PREFIX: Opt = Opt("prefix", Kind::Text, "", "select all keys with this prefix; repeatable");
const RECORD: &[Opt] = &[
    Opt("interval", Kind::Text, "", "how often changes are written (default 1s, 5s for a bucket)"),
    Opt("keep", Kind::Text, "7d", "how long the history is retained"),
    Opt("listen-metrics-urls", Kind::List, "", "serve /metrics here, such as http://0.0.0.0:9090"),
    Opt("recipient", Kind::Text, "", "encrypt to this age public key, or file of them; repeatable"),
    Opt("recipients-file", Kind::Text, "", "encrypt to the public keys in this file; repeatable"),
    Opt("snapshot-every", Kind::Text, "", "time between snapshots (default 1d, at most --keep)"),
    Opt("to", Kind::Text, "", "history to write: a directory, or s3://BUCKET/PATH"),
];
const SAVE: &[Opt] = &[
    Opt("bump", Kind::Bool, "false", "raise the file's revision and mark it compacted"),
    Opt("history", Kind::Bool, "false", "include earlier revisions"),
];
const BOOTSTRAP: &[Opt] = &[
    Opt(
        "data-dir",
        Kind::Text,
        "",
        "this member's data directory; nothing is saved if it has data",
    ),
    Opt("founder", Kind::Text, "", "the member that founds the cluster; empty once that exists"),
    Opt("name", Kind::Text, "", "this member's name"),
];
const SHOW: &[Opt] = &[
    PREFIX,
    Opt("diff", Kind::Bool, "false", "print the keys that differ between --since and --until"),
    Opt("keys-only", Kind::Bool, "false", "omit values"),
    Opt("print-value-only", Kind::Bool, "false", "print only the raw value; needs --at or similar"),
    Opt("since", Kind::Text, "", "list changes from this time or revision"),
    Opt("until", Kind::Text, "", "list changes up to this time or revision"),
    Opt("verify", Kind::Bool, "false", "check every file for corruption"),
];
const UNDO: &[Opt] = &[
    PREFIX,
    Opt("other-cluster", Kind::Bool, "false", "allow a cluster other than the recorded one"),
    Opt("overwrite", Kind::Bool, "false", "also restore keys that have another value now"),
    Opt("yes", Kind::Bool, "false", "write the keys; without this flag it is a dry run"),
];

const COMMANDS: &[Subcommand] = &[
    Subcommand {
        name: "bootstrap",
        words: "--from TARGET --at TIME --founder NAME --name NAME --data-dir DIR FILE",
        short: "Run 'save --bump' if this member is about to found a cluster",
        options: &[READING, BOOTSTRAP],
        connects: false,
        build: Line::bootstrap,
    },
    Subcommand {
        name: "record",
        words: "--to TARGET",
        short: "Record snapshots of a cluster and every change between them",
        options: &[RECORD],
        connects: true,
        build: Line::record,
    },
    Subcommand {
        name: "save",
        words: "--from TARGET --at TIME FILE",
        short: "Write a snapshot file of any recorded revision",
        options: &[READING, SAVE],
        connects: false,
        build: Line::save,
    },
    Subcommand {
        name: "show",
        words: "--from TARGET [KEY...]",
        short: "List what is recorded, the changes to keys, or their values at a point in time",
        options: &[READING, SHOW],
        connects: false,
        build: Line::show,
    },
    Subcommand {
        name: "undo",
        words: "--from TARGET --at TIME [--prefix PREFIX]... [KEY...]",
        short: "Restore deleted or overwritten keys in a running cluster",
        options: &[READING, UNDO],
        connects: true,
        build: Line::undo,
    },
    Subcommand {
        name: "verify",
        words: "--from TARGET",
        short: "Rebuild the newest revision, and compare every key with the running cluster",
        options: &[READING],
        connects: true,
        build: Line::verify,
    },
];

struct Subcommand {
    name: &'static str,
    words: &'static str,
    short: &'static str,
    options: &'static [&'static [Opt]],
    /// Whether it calls a cluster. The others accept the connection flags and ignore them.
    connects: bool,
    build: fn(&Line) -> Result<HistoryCommand, String>,
}

/// Parses the arguments after `history`. Incomplete times are relative to `now`, and in its zone.
pub fn parse(
    words: &[String],
    env: &[(String, String)],
    now: ZonedDateTime,
) -> Result<HistoryCommand, Stop> {
    if let [help, name] = words
        && help == "help"
    {
        return parse(&[name.clone(), "--help".to_owned()], env, now);
    }
    let first = words.first().map_or("help", String::as_str);
    let Some(command) = COMMANDS.iter().find(|command| command.name == first) else {
        let rows = COMMANDS.iter().map(|it| format!("  {:11}{}\n", it.name, it.short));
        let usage = format!(
            "Usage:\n  rusd history COMMAND [--help]\n\nCommands:\n{}",
            rows.collect::<String>()
        );
        return Err(match first {
            "help" | "-h" | "--help" => Stop::Help(usage),
            _ => Stop::Refused(format!("Error: unknown command {first:?}\n{usage}")),
        });
    };
    let Subcommand { name, short, .. } = command;
    let options = command.options.concat();
    let env = if command.connects { env } else { &[] };
    let refused = |why| Stop::Refused(format!("Error: {why}\nSee rusd history {name} --help\n"));
    let Some(given) = etcdctl_flags::read(&options, &words[1..], env).map_err(refused)? else {
        let (words, flags) = (command.words, pflag::flag_rows(&options, name));
        let usage = format!("Usage:\n  rusd history {name} {words} [flags]");
        let mut help = format!("{short}\n\n{usage}\n\nFlags:\n{flags}");
        if command.connects {
            help = format!("{help}\n{}", etcdctl_flags::help());
        }
        return Err(Stop::Help(help));
    };
    reject_misplaced_values(&options, &given).map_err(refused)?;
    let now = match given.text("zone") {
        "" => now,
        zone => now.with_time_zone(TimeZone::get(zone).map_err(|why| refused(why.to_string()))?),
    };
    (command.build)(&Line { given, now }).map_err(refused)
}

/// Rejects `--yes false`, where `false` would be a key, and `KEY --prefix --yes`, which is
/// etcdctl's order and would make `--yes` the prefix.
fn reject_misplaced_values(options: &[Opt], given: &Given) -> Result<(), String> {
    let is_boolean = |word: &&String| {
        (word.len() > 1 && govalue::boolean(word).is_some()) || ["yes", "no"].contains(&&word[..])
    };
    let is_flag = |value: &&str| {
        let name = value.strip_prefix("--").and_then(|flag| flag.split('=').next());
        options.iter().chain(etcdctl_flags::CONNECTION).any(|option| Some(option.0) == name)
    };
    for Opt(name, kind, ..) in options {
        if *kind == Kind::Bool
            && let Some(word) = given.words_after(name).0.first().filter(is_boolean)
        {
            return Err(format!(
                "'--{name} {word}' is ambiguous: write --{name}=true or --{name}=false, or put a \
                 key called {word} last, after --"
            ));
        }
        if let Some(flag) = given.each(name).find(is_flag) {
            return Err(format!("--{name} needs a value, and {flag} is a flag"));
        }
    }
    Ok(())
}

/// A command line whose flags are known, and whose values are yet to be checked.
struct Line {
    given: Given,
    now: ZonedDateTime,
}

impl Line {
    fn record(&self) -> Result<HistoryCommand, String> {
        self.reject_arguments()?;
        let keep =
            units::duration(self.given.text("keep")).map_err(|why| format!("--keep: {why}"))?;
        let every = self.value("snapshot-every", units::duration)?;
        let snapshot_every = every.unwrap_or(SNAPSHOT_EVERY.min(keep));
        let interval = self.value("interval", units::duration)?;
        if interval.is_some_and(|interval| !(INTERVAL.0..=INTERVAL.1).contains(&interval)) {
            return Err(format!("--interval is from {:?} to {:?}", INTERVAL.0, INTERVAL.1));
        }
        let options = record::Options {
            access: etcdctl_flags::connect_options(&self.given)?,
            keep,
            snapshot_every,
            interval,
        };
        // A text that names no file is reported as a bad key.
        let is_file = |text: &&str| Path::new(text).exists();
        let (files, keys): (Vec<_>, Vec<_>) = self.given.each("recipient").partition(is_file);
        let files = files.into_iter().chain(self.given.each("recipients-file"));
        let urls = self.given.list("listen-metrics-urls");
        let flags = RecorderFlags {
            recipients: keys.into_iter().map(str::to_owned).collect(),
            recipient_files: files.map(key_file).collect::<Result<_, _>>()?,
            metrics_urls: urls.iter().map(|url| metrics_url(url)).collect::<Result<_, _>>()?,
        };
        self.with_target("to", Action::Record(options, flags))
    }

    fn bootstrap(&self) -> Result<HistoryCommand, String> {
        let [name, founder, data_dir] =
            ["name", "founder", "data-dir"].map(|it| self.given.text(it));
        if name.is_empty() || data_dir.is_empty() {
            return Err("--name and --data-dir are needed".to_owned());
        }
        let flags = BootstrapFlags {
            name: name.into(),
            founder: founder.into(),
            data_dir: data_dir.into(),
        };
        self.with_target("from", Action::Bootstrap(self.save_options()?, flags))
    }

    fn verify(&self) -> Result<HistoryCommand, String> {
        let when = self.moment()?.unwrap_or(When::Latest);
        self.reject_arguments()?;
        let access = etcdctl_flags::connect_options(&self.given)?;
        let options = VerifyOptions { access, when, view: self.view(), is_json: self.is_json()? };
        self.with_target("from", Action::Verify(options))
    }

    fn save(&self) -> Result<HistoryCommand, String> {
        let (options, bump) = (self.save_options()?, self.given.is_on("bump"));
        if bump && options.with_history {
            return Err("--bump compacts the file, so it goes without --history".to_owned());
        }
        self.with_target("from", Action::Save { options, bump })
    }

    fn save_options(&self) -> Result<save::Options, String> {
        let when = self.needed_moment()?;
        let [file] = self.given.words() else {
            return Err("name one file to write; a time with a space needs quotes".to_owned());
        };
        Ok(save::Options {
            when,
            view: self.view(),
            with_history: self.given.is_on("history"),
            file: file.into(),
            is_json: self.is_json()?,
        })
    }

    fn show(&self) -> Result<HistoryCommand, String> {
        let (keys, (since, until)) = (self.keys()?, self.points().range()?);
        let [diff, raw, verify, keys_only] =
            ["diff", "print-value-only", "verify", "keys-only"].map(|name| self.given.is_on(name));
        let has_span = since.is_some() || until.is_some() || diff;
        let until = until.unwrap_or(When::Latest);
        let question = match self.moment()? {
            None if raw => return Err("--print-value-only needs a moment, such as --at".into()),
            None if keys.is_empty() && !has_span => Question::Overview { verify },
            _ if verify => return Err("--verify goes without keys and moments".into()),
            Some(_) if has_span => return Err("a moment goes without --since and --until".into()),
            Some(at) => Question::Values { at, raw },
            None if diff => {
                Question::Difference { since: since.ok_or("--diff needs --since")?, until }
            }
            None => Question::Changes { since, until },
        };
        let keys = if keys.is_empty() { Keys::all() } else { keys };
        let (view, is_json) = (self.view(), self.is_json()?);
        let options = show::Options { question, keys, view, is_json, keys_only };
        self.with_target("from", Action::Show(options))
    }

    fn undo(&self) -> Result<HistoryCommand, String> {
        let options = undo::Options {
            access: etcdctl_flags::connect_options(&self.given)?,
            keys: self.keys()?,
            when: self.needed_moment()?,
            view: self.view(),
            yes: self.given.is_on("yes"),
            overwrite: self.given.is_on("overwrite"),
            other_cluster: self.given.is_on("other-cluster"),
            is_json: self.is_json()?,
        };
        if options.keys.is_empty() {
            return Err("name keys, or a --prefix; --prefix '' is all keys".to_owned());
        }
        self.with_target("from", Action::Undo(options))
    }

    fn reject_arguments(&self) -> Result<(), String> {
        self.given
            .words()
            .first()
            .map_or(Ok(()), |word| Err(format!("unexpected argument {word:?}")))
    }

    fn with_target(&self, flag: &str, action: Action) -> Result<HistoryCommand, String> {
        let identities = self.given.each("identity").map(key_file).collect::<Result<_, _>>()?;
        match self.given.text(flag) {
            "" => Err(format!("--{flag} is needed: a directory, or s3://BUCKET/PATH")),
            target => Ok(HistoryCommand { target: target.to_owned(), identities, action }),
        }
    }

    fn needed_moment(&self) -> Result<When, String> {
        self.moment()?.ok_or("name a moment, by --at, --revision or --before-delete".to_owned())
    }

    fn moment(&self) -> Result<Option<When>, String> {
        let revision =
            self.value("revision", |_| Ok(When::Revision(self.given.int("revision"))))?;
        let deletion = self.value("before-delete", |key| self.key(key).map(When::BeforeDelete))?;
        let mut named = [self.points().get("at")?, revision, deletion].into_iter().flatten();
        match (named.next(), named.next()) {
            (only, None) => Ok(only),
            _ => Err("only one of --at, --revision and --before-delete may be given".to_owned()),
        }
    }

    fn points(&self) -> PointFlags<'_> {
        PointFlags { given: &self.given, now: &self.now }
    }

    /// The parsed value of a flag, if it is given.
    fn value<T>(
        &self,
        flag: &str,
        read: impl Fn(&str) -> Result<T, String>,
    ) -> Result<Option<T>, String> {
        self.given.each(flag).last().map(read).transpose().map_err(|why| format!("--{flag}: {why}"))
    }

    fn keys(&self) -> Result<Keys, String> {
        let named = self.given.words().iter().map(|key| self.key(key)).collect::<Result<_, _>>()?;
        let prefixes = self.given.each("prefix").map(|prefix| self.key(prefix));
        Ok(Keys { named, prefixes: prefixes.collect::<Result<_, _>>()? })
    }

    fn key(&self, text: &str) -> Result<Bytes, String> {
        if !self.given.is_on("hex") {
            return match text.contains(char::REPLACEMENT_CHARACTER) {
                true => Err(format!("{text:?} is no text: give it with --hex")),
                false => Ok(text.to_owned().into()),
            };
        }
        let digit = |at: usize| char::from(*text.as_bytes().get(at)?).to_digit(16);
        let byte = |at| Some((digit(at)? * 16 + digit(at + 1)?) as u8);
        let bytes: Option<Bytes> = (0..text.len()).step_by(2).map(byte).collect();
        bytes.ok_or_else(|| format!("{text:?} is not hexadecimal"))
    }

    fn view(&self) -> View {
        let branch = Some(self.given.int("branch").unsigned_abs()).filter(|branch| *branch > 0);
        View { branch, zone: self.now.time_zone().clone() }
    }

    fn is_json(&self) -> Result<bool, String> {
        match self.given.text("write-out") {
            "simple" => Ok(false),
            "json" => Ok(true),
            other => Err(format!("--write-out is simple or json, not {other:?}")),
        }
    }
}

/// Keeps a pasted private key out of the error about a missing file.
fn key_file(path: &str) -> Result<PathBuf, String> {
    match path {
        "" => Err("the name of a file of keys is empty".to_owned()),
        _ if path.contains("AGE-SECRET-KEY-") => {
            Err("name a file, not the private key itself".to_owned())
        }
        _ => Ok(path.into()),
    }
}

fn metrics_url(text: &str) -> Result<Url, String> {
    match Url::parse(text) {
        Ok(url) if url.is_tls() => Err("--listen-metrics-urls: the recorder has no TLS".to_owned()),
        url => url.map_err(|why| format!("--listen-metrics-urls: {why}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(line: &str) -> Result<Action, Stop> {
        let words: Vec<String> = line.split(' ').map(str::to_owned).collect();
        let env = [("ETCDCTL_ENDPOINTS", "a:1"), ("ETCDCTL_USER", "root:se:cret")];
        let env = env.map(|(key, value)| (key.to_owned(), value.to_owned()));
        parse(&words, &env, ZonedDateTime::default()).map(|command| command.action)
    }

    #[test]
    fn flags_go_before_variables() {
        let line = "undo --from h --revision=7 --endpoints b:2 --hex --prefix 2cff -w json -- 61";
        let Ok(Action::Undo(undo)) = read(line) else { panic!() };
        assert_eq!(undo.access.endpoints, ["b:2"]);
        assert!(!format!("{undo:?}").contains("cret"));
        assert_eq!(undo.access.login.unwrap().password, "se:cret");
        let keys = Keys { named: vec!["a".into()], prefixes: vec![b",\xff"[..].into()] };
        assert_eq!((undo.keys, undo.when), (keys, When::Revision(7)));
        assert!(undo.is_json && !undo.yes);
    }

    #[test]
    fn history_rejects_invalid_options() {
        for (line, why) in [
            ("replay", "unknown command"),
            ("record", "--to is needed"),
            ("record --to h --keep 7", "--keep: \"7\" is no length"),
            ("record --to h --interval 9d", "--interval is from"),
            ("record --to h --user me", "needs a password"),
            ("save --from h file", "name a moment"),
            ("save --from h --at 2026-12-20 03:12 file", "needs quotes"),
            ("save --from h --at latest --revision 3 file", "only one of"),
            ("show --from h --since 9 --until 3", "is after"),
            ("show --from h --diff", "needs --since"),
            ("show --from h --hex 6", "not hexadecimal"),
            ("undo --from h --at latest", "name keys"),
            ("undo --from h --at 2026-12-20 03:12:05 --prefix a", "needs quotes"),
            ("undo --from h --prefix a --at 16:58:28 UTC --yes", "'16:58:28 UTC' needs quotes"),
            ("undo --from h --prefix a --at=16:58 --yes UTC", "needs quotes"),
            ("undo --from h --at 16:58 +09:00 a", "'16:58 +09:00' needs quotes"),
            ("undo --from h --at 4:58 pm a", "needs quotes"),
            ("undo --from h --at 16:58 Asia/Tokio a", "needs quotes"),
            ("undo --from h --at 10 minutes ago a", "'10 minutes ago' needs quotes"),
            ("undo --from h --at 1658 UTC a", "needs quotes"),
            ("undo --from h --at yesterday 25:54 a", "needs quotes"),
            ("show --from h --since Sat Dec 26 13:21:18 UTC 2026", "UTC 2026' needs quotes"),
            ("undo --from h --at 16:58 a UTC", "'16:58 UTC' needs quotes"),
            ("undo --from h --at 03/04/2026 a", "day and month is ambiguous"),
            ("save --from h --at 16:58 UTC", "needs quotes"),
            ("show --from h --at 16:58 --at 17:58", "more than once"),
            ("undo --from h --at latest --yes false", "is ambiguous"),
            ("undo --from h --at latest a --prefix --yes", "--prefix needs a value"),
            ("undo --from h --at latest a -d example.com", "--discovery-srv is not supported"),
            ("record --to h --keep 1M", "ambiguous"),
            ("record --to h --listen-metrics-urls https://a:1", "no TLS"),
            ("record --to h --listen-metrics-urls 9090", "--listen-metrics-urls:"),
            ("show --from h --identity AGE-SECRET-KEY-1X", "not the private key"),
            ("save --from h --at latest --bump --history file", "without --history"),
            ("verify --from h key", "unexpected argument"),
            ("bootstrap --from h --at latest --founder a file", "--name and --data-dir"),
        ] {
            let Err(Stop::Refused(text)) = read(line) else { panic!("{line}") };
            assert!(text.contains(why), "{line}: {text}");
        }
    }

    #[test]
    fn history_accepts_keys_beside_times() {
        for line in [
            "show --from h --at 16:58 key other/key 42",
            "show --from h UTC --at 16:58",
            "show --from h --at now-5m key",
            "show --from h --at 16:58 -- UTC",
            "show --from h --revision 7 UTC",
            "show --from h --at 2026-12-20T03:12:05Z cat 12:30",
            "show --from h --since 1h --endpoints a:1 --keepalive-time 3s --debug",
            // At midnight, the first is today's and the second would be yesterday's.
            "show --from h --since 00:00 --until 01:00",
        ] {
            assert!(read(line).is_ok(), "{line}: {:?}", read(line));
        }
    }
}
