//! The rules of `--prefix-quota-file`, and their YAML.

use libyaml_safer::{EventData, Parser};
use rusd_base::units;
use rusd_config::yaml;

/// Largest file, in bytes.
pub const RULES_FILE_BYTES_MAX: u64 = 1024 * 1024;
const RULES_MAX: usize = 1000;
/// Longest prefix of a rule, and longest name of a child. Children that agree in this many bytes
/// share a limit.
const NAME_BYTES_MAX: usize = 128;
/// Largest limit. Sums and multiples of limits stay far from overflowing.
const LIMIT_MAX: u64 = 1 << 50;

/// The limits of one prefix, or of each of its children.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Rule {
    pub prefix: Vec<u8>,
    pub is_per_child: bool,
    pub bytes: Option<i64>,
    pub keys: Option<i64>,
    /// Otherwise a write beyond the limit is only reported.
    pub is_enforced: bool,
}

/// Rules, sorted by prefix. No prefix begins with another.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Rules(Vec<Rule>);

/// Why a file of rules is not accepted.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: {reason}")]
pub struct RulesError {
    /// From 1.
    pub line: u64,
    pub reason: String,
}

impl Rules {
    /// Parses a file in UTF-8, or in UTF-16 with a byte-order mark. An empty file is an error,
    /// since an editor may be writing it; `rules: []` has no rules.
    pub fn parse(bytes: &[u8]) -> Result<Rules, RulesError> {
        let text = yaml::decoded(bytes).map_err(|reason| RulesError { line: 1, reason })?;
        let mut input = text.as_bytes();
        let mut parser = Parser::new();
        parser.set_input_string(&mut input);
        let mut rules = YamlReader { parser, line: 1 }.document()?;
        rules.sort_by(|(_, a), (_, b)| a.prefix.cmp(&b.prefix));
        for pair in rules.windows(2) {
            if pair[1].1.prefix.starts_with(&pair[0].1.prefix) {
                let (first, line) = (pair[0].0.min(pair[1].0), pair[0].0.max(pair[1].0));
                let reason = format!("the prefix overlaps that of line {first}; rules cannot nest");
                return Err(RulesError { line, reason });
            }
        }
        Ok(Rules(rules.into_iter().map(|(_, rule)| rule).collect()))
    }

    pub fn count(&self) -> usize {
        self.0.len()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Rule> {
        self.0.iter()
    }

    /// Describes each prefix that is valid, but probably matches other keys than were meant.
    pub fn warnings(&self) -> Vec<String> {
        let describe = |rule: &Rule| {
            let prefix = String::from_utf8_lossy(&rule.prefix);
            Some(format!("the prefix {prefix:?} {}", suspicion(&prefix)?))
        };
        self.0.iter().filter_map(describe).collect()
    }

    /// Equal for equal rules, whatever their order, units and comments.
    pub fn digest(&self) -> u64 {
        let mut bytes = Vec::new();
        for Rule { prefix, is_per_child, bytes: size, keys, is_enforced } in &self.0 {
            let (is_per_child, is_enforced) = (i64::from(*is_per_child), i64::from(*is_enforced));
            let limits = [size, keys].map(|limit| limit.unwrap_or(-1));
            let numbers = [prefix.len() as i64, is_per_child, is_enforced].into_iter();
            bytes.extend(numbers.chain(limits).flat_map(i64::to_le_bytes).chain(prefix.clone()));
        }
        xxhash_rust::xxh3::xxh3_64(&bytes)
    }

    /// The rule for `key`, and the prefix whose usage the key is part of. Keys that are in no child
    /// of a rule per child share one limit.
    pub(crate) fn find<'a>(&self, key: &'a [u8]) -> Option<(&Rule, &'a [u8])> {
        let rule =
            &self.0[self.0.partition_point(|rule| rule.prefix[..] <= *key).checked_sub(1)?];
        let rest = key.strip_prefix(&rule.prefix[..])?;
        let child = match rest.iter().position(|byte| *byte == b'/') {
            Some(slash) if rule.is_per_child => (slash + 1).min(NAME_BYTES_MAX),
            _ => 0,
        };
        Some((rule, &key[..rule.prefix.len() + child]))
    }
}

/// Why `prefix` looks like a mistake, if it does.
fn suspicion(prefix: &str) -> Option<&'static str> {
    let is_invisible = |c: char| {
        c != ' ' && c.is_whitespace() || c.is_control() || "\u{200b}\u{2060}\u{feff}".contains(c)
    };
    if prefix.contains(['“', '”', '„', '‘', '’', '‚', '«', '»', '‹', '›', '`', '´'])
    {
        Some("includes its typographic quotes. Write plain quotes, or none")
    } else if prefix.starts_with(['"', '\'']) || prefix.ends_with(['"', '\'', ',', ';']) {
        Some("includes a quote or a separator, which keys must have too")
    } else if prefix.contains(['*', '?', '[', '{', '^', '$', '<', '…'])
        || prefix.contains(".+")
        || prefix.ends_with(['%'])
        || prefix.ends_with("...")
    {
        Some("is no pattern: keys must begin with these very characters. /a/ covers all below it")
    } else if prefix.contains(is_invisible) || prefix.trim() != prefix {
        Some("includes a space or an invisible character, which keys must have too")
    } else {
        None
    }
}

/// Parses a limit, such as `100000`, `100_000`, `1e5` or `500Mi`. Leading zeros mean nothing,
/// although YAML 1.1 and Go read them as octal.
fn parse_limit(text: &str) -> Option<i64> {
    let text = text.strip_prefix('+').unwrap_or(text);
    if !text.starts_with(|c: char| c.is_ascii_digit() || c == '.') {
        return None;
    }
    let text = text.replace('_', "");
    let number = match text.parse::<f64>() {
        // In many countries, 1.000 is a thousand.
        Ok(number) if number.fract() != 0.0 || text.ends_with(".000") => return None,
        Ok(number) => number as u64,
        Err(_) => units::size(&text)?,
    };
    (number <= LIMIT_MAX).then_some(number as i64)
}

/// Reads YAML's events directly, because an error must name its line.
struct YamlReader<'r, 'b> {
    parser: Parser<&'r mut &'b [u8]>,
    /// Of the latest event.
    line: u64,
}

impl YamlReader<'_, '_> {
    fn fail<T>(&self, reason: impl Into<String>) -> Result<T, RulesError> {
        Err(RulesError { line: self.line, reason: reason.into() })
    }

    fn next(&mut self) -> Result<EventData, RulesError> {
        let Some(event) = yaml::next_event(&mut self.parser) else {
            return self.fail(yaml::MALFORMED);
        };
        let event = event.map_err(|error| RulesError {
            line: error.problem_mark().map_or(self.line, |mark| mark.line + 1),
            reason: error.problem().to_owned(),
        })?;
        self.line = event.start_mark.line + 1;
        match event.data {
            EventData::Alias { .. } => self.fail("aliases are not supported"),
            data => Ok(data),
        }
    }

    /// The rules, each with the line on which it begins.
    fn document(&mut self) -> Result<Vec<(u64, Rule)>, RulesError> {
        const WANTED: &str = "want one key, \"rules\", with a list; an empty list is []";
        self.next()?;
        let is_list = matches!(self.next()?, EventData::DocumentStart { .. })
            && matches!(self.next()?, EventData::MappingStart { .. })
            && matches!(self.next()?, EventData::Scalar { value, .. } if value == "rules")
            && matches!(self.next()?, EventData::SequenceStart { .. });
        if !is_list {
            return self.fail(WANTED);
        }
        let mut rules = Vec::new();
        loop {
            match self.next()? {
                EventData::SequenceEnd => break,
                _ if rules.len() == RULES_MAX => {
                    return self.fail(format!("more than {RULES_MAX} rules"));
                }
                EventData::MappingStart { .. } => rules.push((self.line, self.rule()?)),
                _ => return self.fail("want a rule, such as {prefix: /a/, bytes: 100Mi}"),
            }
        }
        if !matches!(self.next()?, EventData::MappingEnd) {
            return self.fail(WANTED);
        }
        self.next()?;
        match self.next()? {
            EventData::StreamEnd => Ok(rules),
            _ => self.fail("a second document begins"),
        }
    }

    fn rule(&mut self) -> Result<Rule, RulesError> {
        let (line, mut seen, prefix) = (self.line, Vec::new(), Vec::new());
        let mut rule =
            Rule { prefix, is_per_child: false, bytes: None, keys: None, is_enforced: true };
        loop {
            let name = match self.next()? {
                EventData::MappingEnd => break,
                EventData::Scalar { value, .. } => value,
                _ => return self.fail("want the name of a field"),
            };
            if seen.contains(&name) {
                return self.fail(format!("{name} is given twice"));
            }
            let EventData::Scalar { value, .. } = self.next()? else {
                return self.fail(format!("{name} takes a single value"));
            };
            if let Err(wanted) = rule.set(&name, &value) {
                return self.fail(format!("{name}: {value:?}: want {wanted}"));
            }
            seen.push(name);
        }
        self.line = line;
        if rule.prefix.is_empty() {
            return self.fail("the rule has no prefix");
        }
        if rule.bytes.is_none() && rule.keys.is_none() {
            return self.fail("the rule has neither bytes nor keys");
        }
        if rule.is_per_child && !rule.prefix.ends_with(b"/") {
            return self.fail("with each-child, the prefix must end with a slash");
        }
        Ok(rule)
    }
}

impl Rule {
    /// Sets a field. The error says what is wanted.
    fn set(&mut self, field: &str, value: &str) -> Result<(), &'static str> {
        match (field, value.to_ascii_lowercase().as_str()) {
            ("prefix", _) if (1..=NAME_BYTES_MAX).contains(&value.len()) => {
                self.prefix = value.into();
            }
            ("prefix", _) => return Err("1 to 128 bytes"),
            ("each-child", "true" | "yes") => self.is_per_child = true,
            ("each-child", "false" | "no") => self.is_per_child = false,
            ("each-child", _) => return Err("true or false"),
            ("bytes", _) => self.bytes = Some(parse_limit(value).ok_or("a size, such as 500Mi")?),
            ("keys", lower) => {
                let is_size = lower.ends_with(['b', 'i']) && !lower.starts_with("0x");
                let keys = parse_limit(value).filter(|_| !is_size);
                self.keys = Some(keys.ok_or("a whole number, such as 100000 or 100k")?);
            }
            ("action", "enforce") => self.is_enforced = true,
            ("action", "warn") => self.is_enforced = false,
            ("action", _) => return Err("enforce or warn"),
            _ => return Err("a field named prefix, each-child, bytes, keys or action"),
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILE: &str = "# Tenants\nrules:\n  - prefix: /tenants/\n    each-child: true\n    \
                        bytes: 1Mi\n  - {prefix: /ci, keys: 10, action: warn}\n";

    #[test]
    fn a_key_counts_under_its_rule_or_its_child() {
        let rules = Rules::parse(FILE.as_bytes()).unwrap();
        let long = format!("/tenants/{}/k", "x".repeat(500));
        for (key, prefix) in [
            ("/tenants/a/pods/p", Some("/tenants/a/")),
            ("/tenants/a", Some("/tenants/")),
            (&long, Some(&long[..9 + NAME_BYTES_MAX])),
            ("/city/a/b", Some("/ci")),
            ("/c", None),
            ("/d", None),
            ("/tenants", None),
        ] {
            let found = rules.find(key.as_bytes()).map(|(_, prefix)| prefix);
            assert_eq!(found, prefix.map(str::as_bytes), "{key}");
        }
    }

    #[test]
    fn the_digest_ignores_how_a_file_was_saved() {
        let digest = |bytes: &[u8]| Rules::parse(bytes).unwrap().digest();
        let windows = format!("\u{feff}{}", FILE.replace('\n', "\r\n"));
        let utf16 = Vec::from_iter(windows.encode_utf16().flat_map(u16::to_le_bytes));
        let json = r#"{"rules": [{"prefix": "/ci", "keys": 10, "action": "warn"},
            {"prefix": "/tenants/", "each-child": true, "bytes": 1048576}]}"#;
        for same in [windows.as_bytes(), &utf16, json.as_bytes(), FILE.trim_end().as_bytes()] {
            assert_eq!(digest(same), digest(FILE.as_bytes()));
        }
        for (from, to) in [("1Mi", "2Mi"), ("warn", "enforce"), ("true", "false"), ("ci", "cd")] {
            assert_ne!(digest(FILE.replace(from, to).as_bytes()), digest(FILE.as_bytes()));
        }
    }

    #[test]
    fn errors_name_their_line() {
        for (from, to, error) in [
            ("1Mi", "1Mx", "line 5: bytes: \"1Mx\": want a size"),
            ("1Mi", "-1", "line 5: bytes"),
            ("1Mi", "99999T", "line 5: bytes"),
            ("1Mi", "[1]", "line 5: bytes takes a single value"),
            ("bytes", "size", "line 5: size: \"1Mi\": want a field named"),
            ("bytes: 1Mi", "prefix: /b/", "line 5: prefix is given twice"),
            ("    bytes: 1Mi\n", "", "line 3: the rule has neither"),
            ("    bytes", "\tbytes", "line 5: "),
            ("/tenants/", "/tenants", "line 3: with each-child"),
            ("/ci", "/tenants/big/", "line 6: the prefix overlaps that of line 3"),
            ("prefix: /ci, ", "", "line 6: the rule has no prefix"),
            ("rules", "quotas", "line 2: want one key"),
            ("warn}\n", "warn}\n---\nrules: []\n", "line 7: a second document"),
            (FILE, "", "line 1: want one key"),
        ] {
            let text = Rules::parse(FILE.replace(from, to).as_bytes()).unwrap_err().to_string();
            assert!(text.starts_with(error), "{to}: {text}");
        }
        assert_eq!(Rules::parse(b"rules: []"), Ok(Rules::default()));
    }

    #[test]
    fn both_limits_take_numbers_as_people_write_them() {
        let limits = |number: &str| {
            let file = |field| format!("rules:\n- prefix: /a/\n  {field}: {number}");
            let rule = |field| Rules::parse(file(field).as_bytes()).ok().map(|it| it.0[0].clone());
            (rule("bytes").and_then(|it| it.bytes), rule("keys").and_then(|it| it.keys))
        };
        for text in ["100000", "100_000", "0100000", "+100000", "1e5", "1e+05", "100000.0", "100k"]
        {
            assert_eq!(limits(text), (Some(100_000), Some(100_000)), "{text}");
        }
        for (text, number) in [("0", 0), ("0500", 500), ("089", 89), ("0x1b", 27), ("1.5K", 1500)] {
            assert_eq!(limits(text), (Some(number), Some(number)), "{text}");
        }
        assert_eq!(limits("1_000Ki"), (Some(1_024_000), None));
        assert_eq!(limits("0500 KB"), (Some(500_000), None));
        for text in ["100,000", "100.000", "100 000", "1.5", "-1", "_1", "1e99", ".inf", "nan", ""]
        {
            assert_eq!(limits(text), (None, None), "{text}");
        }
    }

    #[test]
    fn a_prefix_that_looks_like_a_mistake_gets_a_warning() {
        for (prefix, warning) in [
            ("/jobs/*", "is no pattern"),
            ("/tenants/*/jobs/", "is no pattern"),
            ("^/jobs/.+", "is no pattern"),
            ("/tenants/{name}/", "is no pattern"),
            ("/jobs/...", "is no pattern"),
            ("“/jobs/”", "typographic quotes"),
            ("„/jobs/“", "typographic quotes"),
            ("‘/jobs/’", "typographic quotes"),
            ("/jobs/\"", "a quote or a separator"),
            ("/jobs/,", "a quote or a separator"),
            ("'/jobs/ '", "a space"),
            ("/jobs/\u{a0}", "invisible"),
        ] {
            let file = format!("rules:\n- prefix: {prefix}\n  keys: 1");
            let warnings = Rules::parse(file.as_bytes()).unwrap().warnings();
            assert!(warnings.len() == 1 && warnings[0].contains(warning), "{prefix}: {warnings:?}");
        }
        let plain = "rules: [{prefix: '/équipe a/v1.2-x_y:z/', keys: 1}]";
        assert_eq!(Rules::parse(plain.as_bytes()).unwrap().warnings(), [""; 0]);
    }

    #[test]
    fn no_damaged_file_panics() {
        for at in 0..FILE.len() {
            let _ = Rules::parse(&FILE.as_bytes()[..at]);
            for byte in *b"\0\xff\xfe\n\t\"'\\!%&*[{|>-?:#" {
                let mut bytes = FILE.as_bytes().to_vec();
                bytes[at] = byte;
                assert!(Rules::parse(&bytes).map_or_else(|error| error.line > 0, |_| true));
            }
        }
    }
}
