//! The flags that were given, by whichever way, as checked text.

use std::collections::{BTreeMap, BTreeSet};

use super::flags::{Flag, Kind, NOT_YET, find};
use super::gates;
use super::govalue;
use rusd_base::memory_limit;
use rusd_base::release::Minor;
use rusd_base::url::{self, Url};

/// Text of every flag that was set; the others have their default.
#[derive(Clone, Debug)]
pub struct Values {
    /// Whose defaults they are.
    minor: &'static Minor,
    texts: BTreeMap<&'static str, String>,
    touched: BTreeSet<&'static str>,
    /// The names by which flags were given on the command line.
    names: BTreeSet<&'static str>,
    /// What was given as a list; its items may have commas.
    lists: BTreeMap<&'static str, Vec<String>>,
}

impl Values {
    /// No flag of `minor` is set.
    pub fn of(minor: &'static Minor) -> Values {
        let (texts, touched, names, lists) = Default::default();
        Values { minor, texts, touched, names, lists }
    }

    /// A flag was given by this name.
    pub fn named(&mut self, flag: &'static Flag, name: &str) {
        self.names.extend(flag.names(self.minor).filter(|known| *known == name));
    }

    /// Whether a flag was given by both of its names.
    pub fn is_named_twice(&self, name: &str) -> bool {
        let names = find(name).into_iter().flat_map(|flag| flag.names(self.minor));
        names.filter(|name| self.names.contains(name)).count() > 1
    }

    pub fn minor(&self) -> &'static Minor {
        self.minor
    }

    /// Checks `text` as the flag's kind demands and keeps it. The error is Go's.
    pub fn set(&mut self, flag: &'static Flag, text: &str) -> Result<(), String> {
        let kept = match flag.kind {
            Kind::Bool => {
                govalue::boolean(text).ok_or("parse error")?;
                text.to_string()
            }
            Kind::Int => govalue::signed(text)?.to_string(),
            Kind::Uint => govalue::unsigned(text)?.to_string(),
            Kind::Memory => memory_limit::parse_limit(text)?.to_string(),
            Kind::Uint32 => {
                let wrong = |why: &str| format!("strconv.ParseUint: parsing {text:?}: {why}");
                match govalue::unsigned(text) {
                    Ok(n) if n <= u64::from(u32::MAX) => n.to_string(),
                    Ok(_) | Err("value out of range") => {
                        return Err(wrong("value out of range"));
                    }
                    Err(_) => return Err(wrong("invalid syntax")),
                }
            }
            Kind::Duration => {
                govalue::duration(text).map_err(|_| "parse error")?;
                text.to_string()
            }
            Kind::Text | Kind::Texts => text.to_string(),
            Kind::Urls(exception) => self.merge_urls(flag, text, exception)?,
            Kind::UniqueTexts => {
                let words: BTreeSet<&str> = text.split(',').collect();
                words.into_iter().collect::<Vec<_>>().join(",")
            }
            Kind::OneOf(words) if words.contains(&text) => text.to_string(),
            Kind::OneOf(_) => return Err("invalid value".into()),
            Kind::SomeOf(words) => {
                let gone = |word: &&str| *word == NOT_YET && !self.minor.has_v2;
                let mut given = text.split(',');
                if let Some(bad) = given.find(|word| !words.contains(word) || gone(word)) {
                    return Err(format!("invalid value {bad:?}"));
                }
                let before = self.text(flag.name).to_string();
                let mut all: Vec<&str> = before.split(',').filter(|w| !w.is_empty()).collect();
                all.extend(text.split(','));
                all.sort_unstable();
                all.join(",")
            }
            Kind::Gates => {
                gates::parse(text, self.minor)?;
                let before = self.text(flag.name);
                if before.is_empty() { text.to_string() } else { format!("{before},{text}") }
            }
            Kind::Ignored => String::new(),
        };
        self.put(flag, kept);
        Ok(())
    }

    /// Keeps `text` without a check.
    pub fn put(&mut self, flag: &'static Flag, text: String) {
        self.touched.insert(flag.name);
        self.texts.insert(flag.name, text);
    }

    /// Keeps a list without a check.
    pub fn put_list(&mut self, flag: &'static Flag, words: Vec<String>) {
        self.put(flag, words.join(","));
        self.lists.insert(flag.name, words);
    }

    /// etcd's URL sets: an empty text or a repeat of a member changes nothing.
    fn merge_urls(&self, flag: &Flag, text: &str, exception: &str) -> Result<String, String> {
        let before = self.text(flag.name);
        if before.split(',').any(|url| url == text) {
            return Ok(before.into());
        }
        if text == exception {
            return Ok(match (before, text) {
                ("", text) => text.into(),
                (before, "") => before.into(),
                (before, text) => format!("{text},{before}"),
            });
        }
        let mut urls = Url::parse_list(text)?;
        urls.dedup();
        Ok(url::join(&urls))
    }

    /// Sets the flags that `--feature-gates` stands for.
    pub fn follow_gates(&mut self) -> Result<(), String> {
        let gates = gates::parse(self.text("feature-gates"), self.minor)?;
        for gates::Gate { name: gate, stage, flag: name, .. } in gates::GATES {
            let (all, own) = (stage.all(), gates.get(*gate));
            let Some(name) = name else { continue };
            if let Some(on) = own.filter(|_| self.is_set(name)) {
                let given = self.bool(name);
                return Err(format!(
                    "cannot specify both flags: --{name}={given} and --feature-gates={gate}={on} \
                     at the same time, please just use --feature-gates={gate}={on}"
                ));
            }
            if let Some(on) = own.or_else(|| gates.get(all).filter(|_| !self.is_set(name)))
                && let Some(flag) = find(name)
            {
                self.put(flag, on.to_string());
            }
        }
        Ok(())
    }

    /// Whether a feature is on that has no flag of its own.
    pub fn gate(&self, gate: &str) -> bool {
        let gates = gates::parse(self.text("feature-gates"), self.minor).unwrap_or_default();
        gates::GATES.iter().any(|known| known.name == gate && known.is_on(&gates))
    }

    /// Whether the flag was given.
    pub fn is_set(&self, name: &str) -> bool {
        self.touched.contains(name)
    }

    /// The flag's text, or its default.
    pub fn text(&self, name: &str) -> &str {
        let default = || find(name).map_or("", |flag| flag.default_in(self.minor));
        self.texts.get(name).map_or_else(default, String::as_str)
    }

    pub fn bool(&self, name: &str) -> bool {
        govalue::boolean(self.text(name)).unwrap_or_default()
    }

    /// The flag as an unsigned number.
    pub fn u64(&self, name: &str) -> u64 {
        govalue::unsigned(self.text(name)).unwrap_or_default()
    }

    /// The flag as a signed number.
    pub fn i64(&self, name: &str) -> i64 {
        govalue::signed(self.text(name)).unwrap_or_default()
    }

    /// The flag as nanoseconds.
    pub fn nanos(&self, name: &str) -> i64 {
        govalue::duration(self.text(name)).unwrap_or_default()
    }

    pub fn urls(&self, name: &str) -> Vec<Url> {
        match self.text(name) {
            "" => Vec::new(),
            text => Url::parse_list(text).unwrap_or_default(),
        }
    }

    /// The flag as a list of words; empty if it was not given.
    pub fn list(&self, name: &str) -> Vec<String> {
        if let Some(words) = self.lists.get(name) {
            return words.clone();
        }
        if !self.is_set(name) && self.text(name).is_empty() {
            return Vec::new();
        }
        self.text(name).split(',').map(String::from).collect()
    }
}
