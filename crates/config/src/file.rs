//! The `--config-file`: YAML with the flags' names as keys, read as Go's JSON decoder fills etcd's
//! structures.

use super::flags::{FLAGS, Flag, Kind, find};
use super::settings::ConfigError;
use super::values::Values;
use super::yaml::{self, Value};
use rusd_base::error::in_go;
use rusd_base::release::Minor;
use rusd_base::url::{self, Url};
use rusd_obs::log::Note;

/// Keys whose values are mappings, with the types that etcd has for them.
const GROUPS: &[(&str, &str)] = &[
    ("client-transport-security", "embed.securityConfig"),
    ("peer-transport-security", "embed.securityConfig"),
    ("socket-options", "transport.SocketOpts"),
    (DISCOVERY, "v3discovery.DiscoveryConfig"),
];
/// Since 3.6; it has groups within.
const DISCOVERY: &str = "discovery-config";
const WITHIN_DISCOVERY: &[(&str, &str)] = &[
    ("discovery-config.client", "clientv3.ConfigSpec"),
    ("discovery-config.client.secure", "clientv3.SecureConfig"),
    ("discovery-config.client.auth", "clientv3.AuthConfig"),
];

/// Reads the file into values.
pub fn read(
    path: &str,
    minor: &'static Minor,
    notes: &mut Vec<Note>,
) -> Result<Values, ConfigError> {
    let bytes = std::fs::read(path).map_err(|why| {
        // A directory can be opened.
        let is_dir = why.kind() == std::io::ErrorKind::IsADirectory;
        format!("{} {path}: {}", if is_dir { "read" } else { "open" }, in_go(&why))
    })?;
    values(&bytes, path, minor, notes)
}

/// Reads the file's text into values. Keys that are absent or null stay unset.
pub fn values(
    bytes: &[u8],
    path: &str,
    minor: &'static Minor,
    notes: &mut Vec<Note>,
) -> Result<Values, ConfigError> {
    let root = yaml::read(bytes).map_err(|why| format!("error converting YAML to JSON: {why}"))?;
    let mut values = Values::of(minor);
    if let Some(flag) = find("config-file") {
        values.put(flag, path.into());
    }
    let pairs = match root {
        Value::Null => return Ok(values),
        Value::Map(pairs) => pairs,
        other => return Err(decoding(&other, "Go value", "embed.configYAML").into()),
    };
    let mut unknown = Vec::new();
    for (key, found) in &pairs {
        let groups =
            GROUPS.iter().copied().filter(|(group, _)| minor.has_gates || *group != DISCOVERY);
        if let Some((group, type_name)) = of_name(groups, key, |group| group.0) {
            set_group(&mut values, group, type_name, found)?;
        } else if let Some(flag) = flag_of(key, minor) {
            set(&mut values, flag, found)?;
        } else {
            unknown.push(key.as_str());
        }
    }
    if !unknown.is_empty() {
        let keys = unknown.join(", ");
        // DEVIATION: etcd starts with its defaults, as an empty member beside its data.
        if unknown.len() == pairs.len() {
            return Err(
                format!("{path} has no key that is a setting of the server, only: {keys}").into()
            );
        }
        let note = Note::warn("the configuration file has keys that mean nothing to the server");
        notes.push(note.text("path", path).text("keys", &keys));
    }
    Ok(values)
}

/// As Go's decoder finds a field: by its exact name, else in any letter case.
fn of_name<T: Copy>(
    all: impl Iterator<Item = T> + Clone,
    name: &str,
    name_of: impl Fn(T) -> &'static str,
) -> Option<T> {
    let exact = all.clone().find(|one| name_of(*one) == name);
    exact.or_else(|| all.clone().find(|one| name_of(*one).eq_ignore_ascii_case(name)))
}

/// The flag with this key, `a.b` for `b` in the group `a`.
fn flag_of(key: &str, minor: &Minor) -> Option<&'static Flag> {
    let keyed = |same: fn(&str, &str) -> bool| {
        FLAGS.iter().find(|flag| flag.keys(minor).any(|known| same(&known, key)))
    };
    keyed(|a, b| a == b).or_else(|| keyed(str::eq_ignore_ascii_case))
}

fn set_group(
    values: &mut Values,
    group: &str,
    type_name: &str,
    found: &Value,
) -> Result<(), ConfigError> {
    let pairs = match found {
        Value::Null => return Ok(()),
        Value::Map(pairs) => pairs,
        other => {
            let field = format!("Go struct field {}", place(group));
            return Err(decoding(other, &field, type_name).into());
        }
    };
    for (key, found) in pairs {
        let key = format!("{group}.{key}");
        // What is not known here means nothing, as in etcd.
        if let Some(flag) = flag_of(&key, values.minor()) {
            set(values, flag, found)?;
        } else if let Some((group, type_name)) =
            of_name(WITHIN_DISCOVERY.iter().copied(), &key, |group| group.0)
        {
            set_group(values, group, type_name, found)?;
        }
    }
    Ok(())
}

/// The part of etcd's structure that has a key.
fn owner(key: &str) -> &'static str {
    match key {
        "listen-peer-urls"
        | "listen-client-urls"
        | "listen-client-http-urls"
        | "initial-advertise-peer-urls"
        | "advertise-client-urls"
        | "cors"
        | "host-whitelist"
        | "client-transport-security"
        | "peer-transport-security" => "configJSON",
        _ => "Config",
    }
}

/// Whether etcd reads the key in a second pass, for its v2 proxy, where numbers and booleans become
/// texts.
fn is_of_proxy(flag: &Flag) -> bool {
    flag.name.starts_with("proxy") || flag.name == "discovery-fallback"
}

/// Whether etcd's structure has a list where the flag's value is a text with commas.
fn is_list(flag: &Flag) -> bool {
    matches!(flag.name, "log-outputs" | "discovery-endpoints")
}

fn set(values: &mut Values, flag: &'static Flag, found: &Value) -> Result<(), ConfigError> {
    let number = || match found {
        Value::Number(text) => Some(text.as_str()),
        _ => None,
    };
    let signed = || number().and_then(|text| text.parse::<i64>().ok());
    let text = match (flag.kind, found) {
        (_, Value::Null) => return Ok(()),
        (Kind::Bool, Value::Bool(value)) => Some(value.to_string()),
        (Kind::Int, _) => signed().map(|n| n.to_string()),
        (Kind::Uint, _) => number().and_then(|n| n.parse::<u64>().ok()).map(|n| n.to_string()),
        (Kind::Uint32, _) => number().and_then(|n| n.parse::<u32>().ok()).map(|n| n.to_string()),
        (Kind::Memory, Value::Number(text)) => Some(text.clone()),
        (Kind::Duration, _) => signed().map(|n| format!("{n}ns")),
        (Kind::Texts, Value::List(items)) => return set_list(values, flag, items),
        (Kind::UniqueTexts, Value::List(items)) if is_list(flag) => {
            return set_list(values, flag, items);
        }
        // etcd rejects a string for its own lists. This one is rusd's.
        (Kind::Texts, Value::Text(text)) if flag.name == "audit-log-exclude-prefixes" => {
            Some(text.clone())
        }
        (Kind::Bool | Kind::Texts, _) => None,
        (Kind::UniqueTexts, _) if is_list(flag) => None,
        (_, Value::Text(text)) => Some(text.clone()),
        (_, Value::Number(text)) if is_of_proxy(flag) => Some(text.clone()),
        (_, Value::Bool(value)) if is_of_proxy(flag) => Some(value.to_string()),
        _ => None,
    };
    let Some(text) = text else {
        return Err(mismatch(flag, found).into());
    };
    match flag.kind {
        Kind::Urls(_) | Kind::UniqueTexts if text.is_empty() => {}
        Kind::Gates => values.set(flag, &text)?,
        Kind::Memory => values
            .set(flag, &text)
            .map_err(|why| format!("invalid value {text:?} for {}: {why}", flag.name))?,
        Kind::Urls("") => {
            let urls = Url::parse_list(&text).map_err(|why| {
                let name = match flag.name {
                    // etcd names the wrong flag here.
                    "advertise-client-urls" => "advertise-peer-urls",
                    name => name,
                };
                ConfigError::Plain(format!("unexpected error setting up {name}: {why}\n"))
            })?;
            values.put(flag, url::join(&urls));
        }
        Kind::Urls(_) => values.set(flag, &text).map_err(|why| {
            ConfigError::Panic(format!("new UniqueURLs should never fail: {why}"))
        })?,
        Kind::OneOf(_) if flag.name != "initial-cluster-state" && !text.is_empty() => {
            let name = if flag.name == "proxy" { "proxyFlag" } else { "discovery-fallback flag" };
            values.set(flag, &text).map_err(|why| {
                ConfigError::Plain(format!("unexpected error setting up {name}: {why}\n"))
            })?;
        }
        _ => values.put(flag, text),
    }
    Ok(())
}

fn set_list(values: &mut Values, flag: &'static Flag, items: &[Value]) -> Result<(), ConfigError> {
    let mut words = Vec::new();
    for (at, item) in items.iter().enumerate() {
        match item {
            // Go leaves what is there already.
            Value::Null => words.push(if at == 0 { flag.default } else { "" }.to_owned()),
            Value::Text(text) => words.push(text.clone()),
            other => return Err(decoding(other, &field(flag), "string").into()),
        }
    }
    if !words.is_empty() {
        values.put_list(flag, words);
    }
    Ok(())
}

/// Where a flag's value belongs in etcd's structure.
fn field(flag: &Flag) -> String {
    let key = flag.yaml().unwrap_or_default();
    let path = if is_of_proxy(flag) { format!("configProxy.{key}") } else { place(&key) };
    format!("Go struct field {path}")
}

/// The same for a key: the structure that has it, and the way there.
fn place(key: &str) -> String {
    let Some((group, _)) = key.rsplit_once('.') else {
        return format!("configYAML.{}.{key}", owner(key));
    };
    let groups = GROUPS.iter().chain(WITHIN_DISCOVERY);
    let type_name =
        groups.into_iter().find(|(known, _)| *known == group).map_or("", |found| found.1);
    let structure = type_name.rsplit('.').next().unwrap_or_default();
    format!("{structure}.{}.{key}", owner(key.split('.').next().unwrap_or_default()))
}

/// The text of Go's JSON decoder for a value of the wrong type.
fn mismatch(flag: &Flag, found: &Value) -> String {
    let wants = match flag.kind {
        Kind::Bool => "bool",
        Kind::Int if flag.name == "quota-backend-bytes" => "int64",
        Kind::Int => "int",
        Kind::Uint if flag.name.contains("snapshot-c") => "uint64",
        Kind::Uint => "uint",
        Kind::Uint32 => "uint32",
        Kind::Duration => "time.Duration",
        Kind::Texts => "[]string",
        Kind::UniqueTexts if is_list(flag) => "[]string",
        Kind::SomeOf(_) => "config.V2DeprecationEnum",
        _ => "string",
    };
    let takes_numbers = matches!(flag.kind, Kind::Int | Kind::Uint | Kind::Uint32 | Kind::Duration);
    match found {
        Value::Number(text) if takes_numbers => {
            decoding_text(&format!("number {text}"), &field(flag), wants)
        }
        _ => decoding(found, &field(flag), wants),
    }
}

fn decoding(found: &Value, place: &str, wants: &str) -> String {
    let is = match found {
        Value::Null => "null",
        Value::Bool(_) => "bool",
        Value::Number(_) => "number",
        Value::Text(_) => "string",
        Value::List(_) => "array",
        Value::Map(_) => "object",
    };
    decoding_text(is, place, wants)
}

fn decoding_text(is: &str, place: &str, wants: &str) -> String {
    format!(
        "error unmarshaling JSON: while decoding JSON: json: cannot unmarshal {is} into {place} of \
         type {wants}"
    )
}

#[cfg(test)]
mod tests;
