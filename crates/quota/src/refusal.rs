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

/// The limit that a write would exceed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Limit {
    Keys(i64),
    Bytes(i64),
    /// Bytes that the automatic mode allows, while the store is at this percentage of its quota.
    Growth(i64, i64),
    /// The same, while the database file is at this percentage.
    FileSize(i64, i64),
}

/// A write that exceeds a limit. Its text is the client's error, and must not resemble that of
/// NOSPACE, which tools match to disarm alarms.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refusal {
    pub mode: Mode,
    pub prefix: Bytes,
    pub(crate) usage: Usage,
    pub(crate) limit: Limit,
    /// Of the write.
    pub(crate) bytes: i64,
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let size = |bytes: i64| format_size(bytes.max(0) as u64);
        write!(f, "rusd: prefix quota exceeded: \"{}\" ", printable(&self.prefix))?;
        let limit = match self.limit {
            Limit::Keys(limit) => {
                let keys = self.usage.keys;
                return write!(f, "has {keys} keys, and its limit is {limit}. Delete some of them");
            }
            Limit::Bytes(limit) | Limit::Growth(limit, _) | Limit::FileSize(limit, _) => limit,
        };
        let [used, old, more, limit] =
            [self.usage.bytes(), self.usage.old_bytes, self.bytes, limit].map(size);
        write!(f, "uses {used} ({old} in old revisions), the write needs {more}, ")?;
        write!(f, "and its limit is {limit}")?;
        match self.limit {
            Limit::FileSize(_, percent) => {
                return write!(
                    f,
                    " while the database file is at {percent}% of the quota. \
                                  A defragmentation frees space"
                );
            }
            Limit::Growth(_, percent) => write!(f, " while the store is {percent}% full")?,
            _ => {}
        }
        f.write_str(". The next compaction frees old revisions and deleted keys")
    }
}
