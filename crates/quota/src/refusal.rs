//! The error of a write that exceeds a prefix's limit.

use bytes::Bytes;
use rusd_base::printable::printable;
use rusd_base::units::format_size;
use rusd_mvcc::usage::Usage;
use std::fmt;

/// Where a limit comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Mode {
    /// `--prefix-quota-file`.
    Rule,
    /// `--prefix-quota-auto`.
    Automatic,
}

impl Mode {
    /// The value of the label `mode`.
    pub fn name(self) -> &'static str {
        match self {
            Mode::Rule => "rule",
            Mode::Automatic => "auto",
        }
    }
}

/// The limit that a write would exceed. Percentages are of `--quota-backend-bytes`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Limit {
    Keys(i64),
    Bytes(i64),
    /// The bytes that the automatic mode allows the prefix, while the store is so full.
    Growth {
        limit: i64,
        percent: i64,
    },
    /// The database file is so full, although its contents are not.
    FileSize {
        percent: i64,
    },
    /// The write is too large for what is left, whatever its prefix.
    StoreFull(Box<FullStore>),
}

/// What fills a store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct FullStore {
    pub percent: i64,
    /// The part of `percent` that is kept for tombstones.
    pub reserve_percent: i64,
    /// Prefixes, with the bytes that they use.
    pub largest: Option<(Bytes, i64)>,
    pub grown_most: Option<(Bytes, i64)>,
}

/// A write that exceeds a limit. Its text is the client's error, and must not resemble that of
/// NOSPACE, which tools match to disarm alarms. `Display` gives the text with all details.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refusal {
    pub mode: Mode,
    pub prefix: Bytes,
    pub(crate) usage: Usage,
    pub(crate) limit: Limit,
    /// Of the write.
    pub(crate) bytes: i64,
}

const COMPACTION_HINT: &str = "The next compaction frees old revisions and deleted keys";

impl Refusal {
    /// The text for a client. It has the usage of a prefix, and the name of another prefix than the
    /// write's, only if `may_read` that prefix.
    pub fn text(&self, may_read: impl Fn(&[u8]) -> bool) -> String {
        let (prefix, Usage { keys, old_bytes, .. }) = (quoted(&self.prefix), self.usage);
        let uses = |limit| match may_read(&self.prefix) {
            true => format!(
                "uses {} ({} in old revisions), the write needs {}, and its limit is {}",
                size(self.usage.bytes()),
                size(old_bytes),
                size(self.bytes),
                size(limit)
            ),
            false => "has no room for the write".to_owned(),
        };
        let reason = match &self.limit {
            Limit::Keys(limit) if may_read(&self.prefix) => {
                format!("{prefix} has {keys} keys, and its limit is {limit}. Delete some of them")
            }
            Limit::Keys(_) => format!("{prefix} is at its limit of keys. Delete some of them"),
            Limit::Bytes(limit) => format!("{prefix} {}. {COMPACTION_HINT}", uses(*limit)),
            Limit::Growth { limit, percent } => {
                let uses = uses(*limit);
                format!("{prefix} {uses} while the store is {percent}% full. {COMPACTION_HINT}")
            }
            Limit::FileSize { percent } => format!(
                "{prefix} has no room for the write while the database file is at {percent}% of \
                 the quota. A defragmentation frees space"
            ),
            Limit::StoreFull(store) => {
                let FullStore { percent, reserve_percent, largest, grown_most } = &**store;
                let mut text = format!("the store is full ({percent}% of the quota");
                if *reserve_percent > 0 {
                    text += &format!(", with {reserve_percent}% kept for deletions");
                }
                text += &format!("), and has no room for a write of {}. ", size(self.bytes));
                let readable = |(prefix, _): &&(Bytes, i64)| may_read(prefix);
                if let Some((prefix, used)) = grown_most.as_ref().filter(readable) {
                    text += &format!("{} has grown most, to {}. ", quoted(prefix), size(*used));
                }
                if let Some((prefix, used)) = largest.as_ref().filter(readable)
                    && largest != grown_most
                {
                    text += &format!("{} is the largest, with {}. ", quoted(prefix), size(*used));
                }
                text + COMPACTION_HINT
            }
        };
        format!("rusd: prefix quota exceeded: {reason}")
    }
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text(|_| true))
    }
}

fn quoted(prefix: &[u8]) -> String {
    format!("\"{}\"", printable(prefix))
}

fn size(bytes: i64) -> String {
    format_size(bytes.max(0) as u64)
}
