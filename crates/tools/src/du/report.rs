//! Prints the usage as text or JSON. Keys are untrusted, and stay text in both.

use super::DuOptions;
use super::scan::{KeyUsage, StoreUsage};
use super::tree::{PrefixNode, largest_keys};
use crate::display::{printable, size};
use serde_json::{Value, json};
use std::fmt::Write as _;

const DEPTH: usize = 3;
pub const LARGEST_KEYS: usize = 10;
/// Children of a prefix that the text shows. The rest share one line.
const TEXT_CHILDREN_MAX: usize = 10;

fn tree<'a>(usage: &'a StoreUsage, options: &'a DuOptions) -> PrefixNode<'a> {
    PrefixNode::build(options.prefix.as_bytes(), &usage.keys, options.depth.unwrap_or(DEPTH))
}

pub fn text(usage: &StoreUsage, options: &DuOptions) -> String {
    let mut out = format!(
        "The database has {} at revision {}.\nCompaction would free about {}{}, for reuse. \
         Defragmentation would return {} now.\n",
        size(usage.size.total),
        usage.revision,
        size(usage.compactable_bytes),
        if options.prefix.is_empty() { "" } else { " of these keys" },
        size(usage.size.free),
    );
    let heading =
        |last| format!("\n     KEYS        LIVE         OLD  OLD REVS  PUTS/KEY  {last}\n");
    out += &heading("PREFIX");
    push_tree(&mut out, &tree(usage, options), 0);
    out += &heading("LARGEST KEYS");
    for (key, usage) in largest_keys(&usage.keys, LARGEST_KEYS) {
        push_row(&mut out, usage, 0, &printable(key));
    }
    out
}

fn push_tree(out: &mut String, node: &PrefixNode<'_>, level: usize) {
    let name = if node.prefix.is_empty() { "(all)".to_owned() } else { printable(node.prefix) };
    push_row(out, &node.usage, level, &name);
    let (shown, rest) = node.children.split_at(node.children.len().min(TEXT_CHILDREN_MAX));
    let own = node.own_usage;
    let (larger, smaller) =
        shown.split_at(shown.partition_point(|it| it.usage.bytes() >= own.bytes()));
    larger.iter().for_each(|child| push_tree(out, child, level + 1));
    // Without children, this row would repeat that of the prefix.
    if own.bytes() > 0 && !shown.is_empty() {
        push_row(out, &own, level + 1, "(other keys)");
    }
    smaller.iter().for_each(|child| push_tree(out, child, level + 1));
    if !rest.is_empty() {
        let mut usage = KeyUsage::default();
        rest.iter().for_each(|child| usage += child.usage);
        push_row(out, &usage, level + 1, &format!("({} more)", rest.len()));
    }
}

fn push_row(out: &mut String, usage: &KeyUsage, level: usize, name: &str) {
    let KeyUsage { keys, old_revisions, versions, .. } = *usage;
    let (live, old) = (size(usage.live_bytes), size(usage.old_bytes));
    let puts = if keys == 0 { "-".into() } else { format!("{:.1}", versions as f64 / keys as f64) };
    let indent = "  ".repeat(level);
    let _ = writeln!(
        out,
        "{keys:>9} {live:>11} {old:>11} {old_revisions:>9} {puts:>9}  {indent}{name}"
    );
}

pub fn json(usage: &StoreUsage, options: &DuOptions) -> Value {
    let largest = largest_keys(&usage.keys, LARGEST_KEYS).into_iter();
    let mut document = json_totals(usage);
    document["tree"] = json_node(&tree(usage, options));
    document["largest_keys"] =
        largest.map(|it| json_usage("key", printable(&it.0), &it.1)).collect();
    document
}

pub fn json_totals(usage: &StoreUsage) -> Value {
    json!({
        "revision": usage.revision,
        "file_bytes": usage.size.total,
        "compaction_frees_bytes": usage.compactable_bytes,
        "defragmentation_frees_bytes": usage.size.free,
    })
}

fn json_node(node: &PrefixNode<'_>) -> Value {
    let mut value = json_usage("prefix", printable(node.prefix), &node.usage);
    value["children"] = node.children.iter().map(json_node).collect();
    value
}

pub fn json_usage(field: &str, name: String, usage: &KeyUsage) -> Value {
    json!({
        field: name,
        "keys": usage.keys,
        "live_bytes": usage.live_bytes,
        "old_bytes": usage.old_bytes,
        "old_revisions": usage.old_revisions,
        "puts": usage.versions,
        "stored_bytes": usage.stored_bytes,
    })
}

#[cfg(test)]
mod tests {
    use super::super::page::html;
    use super::super::scan::{scan, tests::database};
    use super::*;

    fn options(words: &[&str]) -> DuOptions {
        let words: Vec<String> = words.iter().map(|word| word.to_string()).collect();
        super::super::parse(&words, &[]).unwrap()
    }

    #[test]
    fn hostile_keys_stay_text() {
        let key = b"/\x1b[2J\xc2\x9b\\\n</script><img src=x>\xff/k";
        let usage = scan(database(&[(key, Some("secret"))]), b"", |_, _| {}).unwrap();
        let options = options(&[]);
        let (text, page) = (text(&usage, &options), html(&usage, &options));
        let shown = "/\\x1b[2J\\xc2\\x9b\\x5c\\x0a</script><img src=x>\\xff/k";
        assert!(text.contains(shown) && text.bytes().all(|it| it == b'\n' || it >= b' '), "{text}");
        assert_eq!(json(&usage, &options)["largest_keys"][0]["key"], shown);
        assert!(!page.contains("<img") && !page.contains("secret") && page.contains("u003cimg"));
    }

    #[test]
    fn text_sums_up_the_smaller_prefixes() {
        let keys: Vec<String> = (0..13).map(|number| format!("/{number:02}/k")).collect();
        let writes: Vec<_> = keys.iter().map(|key| (key.as_bytes(), Some("12345"))).collect();
        let text = text(&scan(database(&writes), b"", |_, _| {}).unwrap(), &options(&[]));
        let words = |row: &str| row.split_whitespace().collect::<Vec<_>>().join(" ");
        let rows: Vec<String> = text.lines().map(words).collect();
        for row in ["13 130 B 0 B 0 1.0 (all)", "3 30 B 0 B 0 1.0 (3 more)"] {
            assert!(rows.iter().any(|it| it == row), "{text}");
        }
        assert_eq!([1023, 1024, 3 << 29].map(size), ["1023 B", "1.0 KiB", "1.5 GiB"]);
    }
}
