//! The grammar of `gateway start` and `grpc-proxy start`, which is not that of the server's flags:
//! etcd v3.5.17 reads them with cobra v1.1.3 and pflag v1.0.5. `history` has it too, as etcdctl.

use rusd_base::govalue;

/// A program in this binary beside the server: its subcommand `start`, which is all it has.
pub struct Program {
    /// `gateway`.
    pub name: &'static str,
    /// What `start` does.
    pub short: &'static str,
    /// The options of `start`, sorted by name.
    pub options: &'static [Opt],
}

/// An option: its name, kind, default and meaning.
#[derive(Clone, Copy)]
pub struct Opt(pub &'static str, pub Kind, pub &'static str, pub &'static str);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Text,
    /// Texts with commas between them; given again, more of them.
    List,
    /// Nothing, or a Go boolean behind `=`.
    Bool,
    Duration,
    /// A number of 64 bits.
    Int,
    /// One without a sign.
    Uint,
    /// One of 32 bits without a sign.
    Uint32,
}

/// The options of a command line.
#[derive(Debug)]
pub struct Given {
    options: Vec<(&'static str, String)>,
    /// So many of them were written; defaults follow.
    written: usize,
    words: Vec<String>,
    /// For each of the `words` before `--`, the number of options that precede it.
    positions: Vec<usize>,
}

/// Why there are none.
#[derive(Debug, PartialEq, Eq)]
pub enum Stop {
    Help(String),
    /// To print as an error.
    Refused(String),
}

impl Given {
    pub fn text(&self, name: &str) -> &str {
        let found = self.options.iter().rfind(|(known, _)| *known == name);
        found.map_or("", |(_, text)| text)
    }

    pub fn list(&self, name: &str) -> Vec<String> {
        let all = self.options.iter().filter(|(known, _)| *known == name);
        let all = all.filter(|(_, text)| !text.is_empty());
        all.flat_map(|(_, text)| text.split(',')).map(str::to_owned).collect()
    }

    /// The text of each time that an option is written; not its default.
    pub fn each(&self, name: &str) -> impl Iterator<Item = &str> {
        let written = self.options[..self.written].iter().filter(move |(known, _)| *known == name);
        written.map(|(_, text)| text.as_str())
    }

    /// The words that are no options.
    pub fn words(&self) -> &[String] {
        &self.words
    }

    /// The words between the last occurrence of an option and `--`: those that follow the option
    /// directly, and those that follow a later one.
    pub fn words_after(&self, name: &str) -> (&[String], &[String]) {
        let written = &self.options[..self.written];
        let Some(index) = written.iter().rposition(|(known, _)| *known == name) else {
            return (&[], &[]);
        };
        let start = self.positions.partition_point(|position| *position <= index);
        let end = self.positions.partition_point(|position| *position <= index + 1);
        (&self.words[start..end], &self.words[end..self.positions.len()])
    }

    pub fn is_on(&self, name: &str) -> bool {
        govalue::boolean(self.text(name)).unwrap_or_default()
    }

    /// A number; the largest that there is for larger ones.
    pub fn int(&self, name: &str) -> i64 {
        govalue::signed(self.text(name)).unwrap_or(i64::MAX)
    }

    /// The nanoseconds of a duration.
    pub fn nanos(&self, name: &str) -> i64 {
        govalue::duration(self.text(name)).unwrap_or_default()
    }
}

impl Kind {
    /// What stands behind an option in its help.
    fn name(self) -> &'static str {
        match self {
            Kind::Text => " string",
            Kind::List => " strings",
            Kind::Bool => "",
            Kind::Duration => " duration",
            Kind::Int => " int",
            Kind::Uint => " uint",
            Kind::Uint32 => " uint32",
        }
    }
}

/// Go's words for a number that cannot be read.
fn of_number(function: &str, text: &str, why: Option<&'static str>) -> Option<String> {
    let why = if why? == "parse error" { "invalid syntax" } else { "value out of range" };
    Some(format!("strconv.{function}: parsing {text:?}: {why}"))
}

impl Program {
    /// Reads what follows the program's name.
    pub fn parse(&self, words: &[String]) -> Result<Given, Stop> {
        match first_word(words) {
            Some(at) if words[at] == "start" => {
                let rest = [&words[..at], &words[at + 1..]].concat();
                self.options_in(&rest)
            }
            _ => Err(match words.iter().find(|word| word.starts_with('-') && !is_help(word)) {
                Some(word) => refused(&unknown(word), &self.usage()),
                None => Stop::Help(format!("{} related command\n\n{}", self.name, self.usage())),
            }),
        }
    }

    fn options_in(&self, words: &[String]) -> Result<Given, Stop> {
        let given = read(self.options, words).map_err(|why| refused(&why, &self.start_usage()))?;
        given.ok_or_else(|| Stop::Help(format!("{}\n\n{}", self.short, self.start_usage())))
    }

    fn usage(&self) -> String {
        let name = self.name;
        format!(
            "Usage:\n  etcd {name} [command]\n\nAvailable Commands:\n  start       {}\n\nFlags:\n  \
             -h, --help   help for {name}\n\nUse \"etcd {name} [command] --help\" for more \
             information about a command.\n",
            self.short
        )
    }

    fn start_usage(&self) -> String {
        let rows = flag_rows(self.options, "start");
        format!("Usage:\n  etcd {} start [flags]\n\nFlags:\n{rows}", self.name)
    }
}

/// Reads a command's words; nothing if they ask for help. An error says what is wrong with them.
pub fn read(options: &[Opt], words: &[String]) -> Result<Option<Given>, String> {
    let (mut given, mut others, mut positions) = (Vec::new(), Vec::new(), Vec::new());
    let mut words = words.iter();
    while let Some(word) = words.next() {
        if word == "--" {
            others.extend(words.cloned());
            break;
        }
        if is_help(word) {
            return Ok(None);
        }
        let Some(body) = word.strip_prefix("--") else {
            if word.len() > 1 && word.starts_with('-') {
                return Err(unknown(word));
            }
            others.push(word.clone());
            positions.push(given.len());
            continue;
        };
        let (name, text) = match body.split_once('=') {
            Some((name, text)) => (name, Some(text)),
            None => (body, None),
        };
        if name.is_empty() || name.starts_with('-') {
            return Err(format!("bad flag syntax: {word}"));
        }
        let Some(Opt(name, kind, ..)) = options.iter().find(|known| known.0 == name) else {
            return Err(unknown(word));
        };
        let text = match (text, kind) {
            (Some(text), _) => text,
            (None, Kind::Bool) => "true",
            (None, _) => {
                let next = words.next();
                next.ok_or_else(|| format!("flag needs an argument: --{name}"))?
            }
        };
        let why = match kind {
            Kind::Bool if govalue::boolean(text).is_none() => {
                Some(format!("strconv.ParseBool: parsing {text:?}: invalid syntax"))
            }
            Kind::Duration => govalue::duration(text).err(),
            Kind::Int => of_number("ParseInt", text, govalue::signed(text).err()),
            Kind::Uint => of_number("ParseUint", text, govalue::unsigned(text).err()),
            Kind::Uint32 => {
                let read = govalue::unsigned(text)
                    .and_then(|number| u32::try_from(number).map_err(|_| "value out of range"));
                of_number("ParseUint", text, read.err())
            }
            _ => None,
        };
        if let Some(why) = why {
            return Err(format!("invalid argument {text:?} for \"--{name}\" flag: {why}"));
        }
        given.push((*name, text.to_owned()));
    }
    let written = given.len();
    for Opt(name, _, default, _) in options {
        if !given.iter().any(|(known, _)| known == name) {
            given.push((*name, (*default).to_owned()));
        }
    }
    Ok(Some(Given { options: given, written, words: others, positions }))
}

/// The lines of a command's help that list its options.
pub fn flag_rows(options: &[Opt], command: &str) -> String {
    let mut rows = vec![("  -h, --help".to_owned(), format!("help for {command}"), "help")];
    for Opt(name, kind, default, meaning) in options {
        let (kind, default) = match kind {
            _ if default.is_empty() => (kind.name(), String::new()),
            Kind::Text => (kind.name(), format!(" (default {default:?})")),
            Kind::List => (kind.name(), format!(" (default [{default}])")),
            Kind::Bool => ("", String::new()),
            _ if ["0", "0s"].contains(default) => (kind.name(), String::new()),
            _ => (kind.name(), format!(" (default {default})")),
        };
        rows.push((format!("      --{name}{kind}"), format!("{meaning}{default}"), name));
    }
    rows.sort_by_key(|(.., name)| *name);
    let width = rows.iter().map(|(left, ..)| left.len()).max().unwrap_or_default() + 3;

    rows.iter().map(|(left, right, _)| format!("{left:width$}{right}\n")).collect()
}

/// The first that is neither an option nor an option's value: what takes a value is not known yet.
fn first_word(words: &[String]) -> Option<usize> {
    let mut at = 0;
    while let Some(word) = words.get(at) {
        match word.as_str() {
            "--" => return None,
            word if is_help(word) => {}
            word if word.starts_with("--") && !word.contains('=') => at += 1,
            word if word.starts_with('-') => {}
            _ => return Some(at),
        }
        at += 1;
    }
    None
}

fn is_help(word: &str) -> bool {
    word == "-h" || word == "--help"
}

fn unknown(word: &str) -> String {
    match word.strip_prefix("--") {
        Some(body) => {
            let name = body.split('=').next().unwrap_or_default();
            format!("unknown flag: --{name}")
        }
        None => {
            let letter = word.chars().nth(1).unwrap_or_default();
            format!("unknown shorthand flag: {letter:?} in {word}")
        }
    }
}

fn refused(why: &str, usage: &str) -> Stop {
    Stop::Refused(format!("Error: {why}\n{usage}\n{why}"))
}
