//! Adds up the usage of keys by prefix. A prefix ends in a slash.

use super::scan::KeyUsage;
use std::cmp::Reverse;

pub type Keys<'a> = &'a [(Box<[u8]>, KeyUsage)];

/// The keys that begin with one prefix.
#[derive(Debug)]
pub struct PrefixNode<'a> {
    pub prefix: &'a [u8],
    pub keys: Keys<'a>,
    pub usage: KeyUsage,
    /// The part of `usage` that is in no child.
    pub own_usage: KeyUsage,
    /// The longer prefixes, largest first. Keys without a further slash are in none of them.
    pub children: Vec<PrefixNode<'a>>,
}

impl<'a> PrefixNode<'a> {
    /// Builds `depth` levels below `prefix`, from keys that are sorted and all begin with it.
    pub fn build(prefix: &'a [u8], keys: Keys<'a>, depth: usize) -> PrefixNode<'a> {
        let usage = KeyUsage::default();
        let mut node = PrefixNode { prefix, keys, usage, own_usage: usage, children: Vec::new() };
        let mut rest = keys;
        while let Some((key, usage)) = rest.first() {
            let Some(longer) = node.child_prefix(key).filter(|_| depth > 0) else {
                node.usage += *usage;
                node.own_usage += *usage;
                rest = &rest[1..];
                continue;
            };
            let (below, after) = rest.split_at(rest.partition_point(|it| it.0.starts_with(longer)));
            let child = PrefixNode::build(longer, below, depth - 1);
            node.usage += child.usage;
            node.children.push(child);
            rest = after;
        }
        node.children.sort_by_key(|child| Reverse(child.usage.bytes()));
        node
    }

    /// The prefix of `key` on the next level, if it has a further slash.
    pub fn child_prefix(&self, key: &'a [u8]) -> Option<&'a [u8]> {
        // A leading slash belongs to the first level: "/registry/", not "/".
        let from = self.prefix.len().max(1);
        key.iter().skip(from).position(|byte| *byte == b'/').map(|at| &key[..=from + at])
    }
}

/// The `count` keys that take the most bytes with their old revisions, largest first.
pub fn largest_keys<'a>(
    keys: impl IntoIterator<Item = &'a (Box<[u8]>, KeyUsage)>,
    count: usize,
) -> Vec<&'a (Box<[u8]>, KeyUsage)> {
    let mut largest: Vec<&(Box<[u8]>, KeyUsage)> = Vec::with_capacity(count + 1);
    for key in keys {
        let rank = largest.partition_point(|other| other.1.bytes() >= key.1.bytes());
        largest.insert(rank, key);
        largest.truncate(count);
    }
    largest
}

#[cfg(test)]
mod tests {
    use super::*;

    fn keys() -> Vec<(Box<[u8]>, KeyUsage)> {
        let sizes = [("/r/a/1", 1), ("/r/a/2", 2), ("/r/b", 4), ("/r/b/1", 8), ("/r0", 16)];
        let usage = |live_bytes| KeyUsage { keys: 1, live_bytes, ..KeyUsage::default() };
        let all = sizes.into_iter().chain([("flat", 32), ("x//y", 64)]);
        all.map(|(key, bytes)| (key.as_bytes().into(), usage(bytes))).collect()
    }

    fn outline(node: &PrefixNode<'_>) -> String {
        let children: Vec<String> = node.children.iter().map(outline).collect();
        format!("{}={}[{}]", node.prefix.escape_ascii(), node.usage.bytes(), children.join(" "))
    }

    #[test]
    fn tree_groups_keys_at_slashes_largest_first() {
        let keys = keys();
        let tree = |depth| outline(&PrefixNode::build(b"", &keys, depth));
        assert_eq!(tree(0), "=127[]");
        assert_eq!(tree(1), "=127[x/=64[] /r/=15[]]");
        assert_eq!(tree(9), "=127[x/=64[x//=64[]] /r/=15[/r/b/=8[] /r/a/=3[]]]");
        assert_eq!(outline(&PrefixNode::build(b"/r", &keys[..5], 1)), "/r=31[/r/=15[]]");
    }

    #[test]
    fn largest_keys_are_the_top_ones_in_order() {
        let keys = keys();
        let top: Vec<&[u8]> = largest_keys(&keys, 2).iter().map(|key| &*key.0).collect();
        assert_eq!(top, [b"x//y", b"flat"]);
    }
}
