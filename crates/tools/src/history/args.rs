//! The words behind `history`. Those for the cluster are etcdctl's, with its variables.

use crate::etcdctl_flags;
use crate::pflag::{self, Given, Kind, Opt, Stop};
use bytes::Bytes;
use jiff::ZonedDateTime;
use jiff::tz::TimeZone;
use rusd_history::keys::Keys;
use rusd_history::show::Question;
use rusd_history::time_spec::{self, View, When};
use rusd_history::{record, save, show, undo};
use std::time::Duration;

/// Unless less is kept.
const SNAPSHOT_EVERY: Duration = Duration::from_secs(24 * 3600);
/// Least and most time between two pieces.
const INTERVAL: (Duration, Duration) = (Duration::from_millis(10), Duration::from_secs(3600));

const READING: &[Opt] = &[
    Opt("at", Kind::Text, "", "the moment: '2026-12-20 03:12:05', '03:12 UTC', '10m ago', latest"),
    Opt("before-delete", Kind::Text, "", "the moment before this key was last deleted"),
    Opt("branch", Kind::Uint, "0", "only this branch, of those that show lists"),
    Opt("from", Kind::Text, "", "the history: a folder, or s3://BUCKET/PATH"),
    Opt("hex", Kind::Bool, "false", "keys and prefixes are given in hexadecimal"),
    Opt("revision", Kind::Int, "0", "the moment, as a revision"),
    Opt("write-out", Kind::Text, "simple", "simple or json; -w for short"),
    Opt("zone", Kind::Text, "", "zone of times, such as UTC or Asia/Tokyo (default: the local)"),
];
const PREFIX: Opt = Opt("prefix", Kind::Text, "", "all keys that begin so; may be given again");
const RECORD: &[Opt] = &[
    Opt("interval", Kind::Text, "", "how often changes are written (default 1s, to a bucket 5s)"),
    Opt("keep", Kind::Text, "7d", "how far back every moment stays"),
    Opt("snapshot-every", Kind::Text, "", "time between snapshots (default 1d, at most --keep)"),
    Opt("to", Kind::Text, "", "the history: a folder, or s3://BUCKET/PATH"),
];
const SAVE: &[Opt] = &[Opt("history", Kind::Bool, "false", "with the revisions before the moment")];
const SHOW: &[Opt] = &[
    PREFIX,
    Opt("diff", Kind::Bool, "false", "what differs between --since and --until"),
    Opt("keys-only", Kind::Bool, "false", "no values"),
    Opt("print-value-only", Kind::Bool, "false", "the bytes of the value at a moment, as they are"),
    Opt("since", Kind::Text, "", "changes from this time or revision on"),
    Opt("until", Kind::Text, "", "changes up to this time or revision"),
    Opt("verify", Kind::Bool, "false", "read every file, and name those that are damaged"),
];
const UNDO: &[Opt] = &[
    PREFIX,
    Opt("other-cluster", Kind::Bool, "false", "write to a cluster that was not the recorded one"),
    Opt("yes", Kind::Bool, "false", "do it; without this, only say what would be done"),
];

const COMMANDS: &[Subcommand] = &[
    Subcommand {
        name: "record",
        words: "--to TARGET",
        short: "keep a snapshot of a cluster and every change since",
        options: &[etcdctl_flags::CONNECTION, RECORD],
        build: Line::record,
    },
    Subcommand {
        name: "save",
        words: "--from TARGET --at TIME FILE",
        short: "write a snapshot file of any recorded moment",
        options: &[READING, SAVE],
        build: Line::save,
    },
    Subcommand {
        name: "show",
        words: "--from TARGET [KEY…]",
        short: "tell what is recorded, what happened to keys, or what they were at a moment",
        options: &[READING, SHOW],
        build: Line::show,
    },
    Subcommand {
        name: "undo",
        words: "--from TARGET --at TIME [--prefix PREFIX]… [KEY…]",
        short: "create again the keys that were there at a moment and are deleted now",
        options: &[etcdctl_flags::CONNECTION, READING, UNDO],
        build: Line::undo,
    },
];

/// What is to be done, and with which folder or bucket.
#[derive(Debug)]
pub struct History {
    pub target: String,
    pub verb: Verb,
}

#[derive(Debug)]
pub enum Verb {
    Record(record::Options),
    Save(save::Options),
    Show(show::Options),
    Undo(undo::Options),
}

struct Subcommand {
    name: &'static str,
    words: &'static str,
    short: &'static str,
    options: &'static [&'static [Opt]],
    build: fn(&Line) -> Result<History, String>,
}

/// Reads the words behind `history`; times without a day or a zone have those of `now`.
pub fn history(
    words: &[String],
    env: &[(String, String)],
    now: ZonedDateTime,
) -> Result<History, Stop> {
    let first = words.first().map_or("help", String::as_str);
    let Some(command) = COMMANDS.iter().find(|command| command.name == first) else {
        let rows = COMMANDS.iter().map(|it| format!("  {:8}{}\n", it.name, it.short));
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
    let refused = |why| Stop::Refused(format!("Error: {why}\nSee rusd history {name} --help\n"));
    let Some(given) = etcdctl_flags::read(&options, &words[1..], env).map_err(refused)? else {
        let (words, flags) = (command.words, pflag::flag_rows(&options, name));
        let usage = format!("Usage:\n  rusd history {name} {words} [flags]");
        return Err(Stop::Help(format!("{short}\n\n{usage}\n\nFlags:\n{flags}")));
    };
    let now = match given.text("zone") {
        "" => now,
        zone => now.with_time_zone(TimeZone::get(zone).map_err(|why| refused(why.to_string()))?),
    };
    (command.build)(&Line { given, now }).map_err(refused)
}

struct Line {
    given: Given,
    now: ZonedDateTime,
}

impl Line {
    fn record(&self) -> Result<History, String> {
        if let Some(word) = self.given.words().first() {
            return Err(format!("{word:?} is no flag"));
        }
        let keep =
            time_spec::duration(self.given.text("keep")).map_err(|why| format!("--keep: {why}"))?;
        let every = self.value("snapshot-every", time_spec::duration)?;
        let snapshot_every = every.unwrap_or(SNAPSHOT_EVERY.min(keep));
        let interval = self.value("interval", time_spec::duration)?;
        if interval.is_some_and(|interval| !(INTERVAL.0..=INTERVAL.1).contains(&interval)) {
            return Err(format!("--interval is from {:?} to {:?}", INTERVAL.0, INTERVAL.1));
        }
        let options = record::Options {
            access: etcdctl_flags::connect_options(&self.given)?,
            keep,
            snapshot_every,
            interval,
        };
        self.with_target("to", Verb::Record(options))
    }

    fn save(&self) -> Result<History, String> {
        let [file] = self.given.words() else {
            return Err("name one file to write; a time with a space needs quotes".to_owned());
        };
        let options = save::Options {
            when: self.needed_moment()?,
            view: self.view(),
            with_history: self.given.is_on("history"),
            file: file.into(),
            is_json: self.is_json()?,
        };
        self.with_target("from", Verb::Save(options))
    }

    fn show(&self) -> Result<History, String> {
        let (keys, since, until) = (self.keys()?, self.time("since")?, self.time("until")?);
        let [diff, raw, verify, keys_only] =
            ["diff", "print-value-only", "verify", "keys-only"].map(|name| self.given.is_on(name));
        let has_span = since.is_some() || until.is_some() || diff;
        let until = until.unwrap_or(When::Latest);
        if let (Some(When::Time(first)), When::Time(last))
        | (Some(When::Revision(first)), When::Revision(last)) = (&since, &until)
            && first > last
        {
            return Err("--since is after --until".to_owned());
        }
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
        self.with_target("from", Verb::Show(options))
    }

    fn undo(&self) -> Result<History, String> {
        let options = undo::Options {
            access: etcdctl_flags::connect_options(&self.given)?,
            keys: self.keys()?,
            when: self.needed_moment()?,
            view: self.view(),
            yes: self.given.is_on("yes"),
            other_cluster: self.given.is_on("other-cluster"),
            is_json: self.is_json()?,
        };
        if options.keys.is_empty() {
            return Err("name keys, or a --prefix; --prefix '' is all keys".to_owned());
        }
        self.with_target("from", Verb::Undo(options))
    }

    fn with_target(&self, flag: &str, verb: Verb) -> Result<History, String> {
        match self.given.text(flag) {
            "" => Err(format!("--{flag} is needed: a folder, or s3://BUCKET/PATH")),
            target => Ok(History { target: target.to_owned(), verb }),
        }
    }

    fn needed_moment(&self) -> Result<When, String> {
        self.moment()?.ok_or("name a moment, by --at, --revision or --before-delete".to_owned())
    }

    fn moment(&self) -> Result<Option<When>, String> {
        let revision =
            self.value("revision", |_| Ok(When::Revision(self.given.int("revision"))))?;
        let deletion = self.value("before-delete", |key| self.key(key).map(When::BeforeDelete))?;
        let mut named = [self.time("at")?, revision, deletion].into_iter().flatten();
        match (named.next(), named.next()) {
            (only, None) => Ok(only),
            _ => Err("only one of --at, --revision and --before-delete may be given".to_owned()),
        }
    }

    fn time(&self, flag: &str) -> Result<Option<When>, String> {
        self.value(flag, |text| {
            // The rest of it would be taken for a key, and another moment be meant.
            let goes_on =
                |word: &&String| When::parse(&format!("{text} {word}"), &self.now).is_ok();
            match self.given.words().iter().filter(|word| word.contains(':')).find(goes_on) {
                Some(word) => Err(format!("'{text} {word}' needs quotes")),
                None => When::parse(text, &self.now),
            }
        })
    }

    /// What a flag says, if it is given.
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

#[cfg(test)]
mod tests {
    use super::*;

    fn read(line: &str) -> Result<Verb, Stop> {
        let words: Vec<String> = line.split(' ').map(str::to_owned).collect();
        let env = [("ETCDCTL_ENDPOINTS", "a:1"), ("ETCDCTL_USER", "root:se:cret")];
        let env = env.map(|(key, value)| (key.to_owned(), value.to_owned()));
        history(&words, &env, ZonedDateTime::default()).map(|history| history.verb)
    }

    #[test]
    fn flags_go_before_variables() {
        let line = "undo --from h --revision=7 --endpoints b:2 --hex --prefix 2cff -w json -- 61";
        let Ok(Verb::Undo(undo)) = read(line) else { panic!() };
        assert_eq!(undo.access.endpoints, ["b:2"]);
        assert!(!format!("{undo:?}").contains("cret"));
        assert_eq!(undo.access.login.unwrap().password, "se:cret");
        let keys = Keys { named: vec!["a".into()], prefixes: vec![b",\xff"[..].into()] };
        assert_eq!((undo.keys, undo.when), (keys, When::Revision(7)));
        assert!(undo.is_json && !undo.yes);
    }

    #[test]
    fn what_is_wrong_is_said() {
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
        ] {
            let Err(Stop::Refused(text)) = read(line) else { panic!("{line}") };
            assert!(text.contains(why), "{line}: {text}");
        }
    }
}
