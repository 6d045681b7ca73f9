//! The HTML page: chooses the prefixes and keys that `treemap.html` gets, and names them.

use super::DuOptions;
use super::report::{LARGEST_KEYS, json_totals, json_usage};
use super::scan::StoreUsage;
use super::tree::{Keys, PrefixNode, largest_keys};
use crate::display::printable;
use serde_json::{Value, json};

/// Levels at which the keys branch.
const DEPTH: usize = 8;
/// A prefix or key with less than one in this many of all bytes is left out, which bounds the size
/// of the page.
const SHARE_MIN: u64 = 5_000;
/// A prefix with one in this many of all bytes lists [`ENTRIES_OF_LARGE_PREFIX`], however small.
const LARGE_PREFIX_SHARE: u64 = 20;
const ENTRIES_OF_LARGE_PREFIX: usize = 100;
/// A longer name loses its middle.
const NAME_CHARS_MAX: usize = 100;

pub fn html(usage: &StoreUsage, options: &DuOptions) -> String {
    let total = usage.keys.iter().map(|(_, usage)| usage.bytes()).sum();
    let mut data = json_totals(usage);
    let depth = options.depth.unwrap_or(DEPTH);
    data["tree"] = node(options.prefix.as_bytes(), 0, &usage.keys, depth, total);
    // Without a "<", no key can end the script element that holds it.
    include_str!("treemap.html").replace("USAGE_JSON", &data.to_string().replace('<', "\\u003c"))
}

/// A prefix with its longer prefixes, its own keys, and the largest keys at any depth. Each name
/// continues that of its parent, whose prefix has `parent_bytes`.
fn node(prefix: &[u8], parent_bytes: usize, keys: Keys<'_>, depth: usize, total: u64) -> Value {
    let tree = PrefixNode::build(prefix, keys, depth.min(1));
    let is_large = tree.usage.bytes() >= total / LARGE_PREFIX_SHARE;
    let is_listed =
        |rank, bytes| bytes >= total / SHARE_MIN || is_large && rank < ENTRIES_OF_LARGE_PREFIX;
    let key = |(key, usage): &(Box<[u8]>, _)| json_usage("name", name(&key[prefix.len()..]), usage);

    let children = tree.children.iter().enumerate();
    let children = children.take_while(|(rank, child)| is_listed(*rank, child.usage.bytes()));
    let children = children
        .map(|(_, it)| node(common_prefix(it.keys), prefix.len(), it.keys, depth - 1, total));
    let own = keys.iter().filter(|(key, _)| depth == 0 || tree.child_prefix(key).is_none());
    let own = largest_keys(own, ENTRIES_OF_LARGE_PREFIX).into_iter().enumerate();
    let own = own.take_while(|(rank, it)| *rank < LARGEST_KEYS || is_listed(*rank, it.1.bytes()));

    let mut value = json_usage("name", name(&prefix[parent_bytes..]), &tree.usage);
    value["children"] = children.chain(own.map(|(_, it)| key(it))).collect();
    // Without longer prefixes, the children are the largest keys already.
    if !tree.children.is_empty() {
        value["largest"] =
            json!(Vec::from_iter(largest_keys(keys, LARGEST_KEYS).into_iter().map(key)));
    }
    value
}

/// The longest prefix of all the sorted `keys`, so that levels which do not branch become one.
fn common_prefix(keys: Keys<'_>) -> &[u8] {
    let Some(((first, _), (last, _))) = keys.first().zip(keys.last()) else { return b"" };
    let shared = first.iter().zip(last).take_while(|(a, b)| a == b).count();
    &first[..first[..shared].iter().rposition(|byte| *byte == b'/').map_or(0, |at| at + 1)]
}

/// UTF-8 as text. Other bytes are `\xNN`, as are characters that are invisible or reorder text.
fn name(bytes: &[u8]) -> String {
    let mut characters = Vec::new();
    for chunk in bytes.utf8_chunks() {
        for character in chunk.valid().chars() {
            let is_hidden = matches!(character, '\u{200b}' | '\u{200e}' | '\u{200f}' | '\u{feff}')
                || matches!(character, '\u{2028}'..='\u{202e}' | '\u{2060}'..='\u{2069}');
            match is_hidden || character.is_control() || character == '\\' {
                true => characters.extend(printable(character.to_string().as_bytes()).chars()),
                false => characters.push(character),
            }
        }
        characters.extend(printable(chunk.invalid()).chars());
    }
    if characters.len() > NAME_CHARS_MAX {
        characters.splice(NAME_CHARS_MAX / 2..characters.len() - NAME_CHARS_MAX / 2, ['…']);
    }
    characters.into_iter().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn page_names_keep_utf8_and_are_short() {
        assert_eq!(name("größe/設定".as_bytes()), "größe/設定");
        assert_eq!(name(b"\xff\n\xe2\x80\xae"), "\\xff\\x0a\\xe2\\x80\\xae");
        let short = name(format!("a{}z", "é".repeat(9000)).as_bytes());
        assert!(short.chars().count() == NAME_CHARS_MAX + 1 && short.ends_with("éz"), "{short}");
    }
}
