//! Decides which audit lines are printed. Where a line leaves that open, it is printed and marked.

use super::record::{AuditRecord, KeyOperation};
use jiff::Timestamp;
use rusd_client::prefix_end;

/// The keys from `start` up to, but without, `end`.
#[derive(Debug)]
pub struct KeyInterval {
    start: Vec<u8>,
    end: Option<Vec<u8>>,
}

impl KeyInterval {
    /// Takes a key and a range end as etcd's requests have them.
    pub fn new(key: &[u8], range_end: &[u8]) -> KeyInterval {
        let end = match range_end {
            [] => Some([key, &[0]].concat()),
            [0] => None,
            end => Some(end.to_vec()),
        };
        KeyInterval { start: key.to_vec(), end }
    }

    pub fn prefix(prefix: &[u8]) -> KeyInterval {
        KeyInterval::new(prefix, &prefix_end(prefix))
    }

    /// All keys that an operation may have touched, however its cut keys go on.
    fn of(operation: &KeyOperation) -> KeyInterval {
        let (key, end) = (operation.key(), operation.range_end());
        match (operation.key_bytes, operation.range_end_bytes) {
            (_, Some(_)) => KeyInterval::new(&key, &prefix_end(&end)),
            (Some(_), None) if end.is_empty() => KeyInterval::prefix(&key),
            _ => KeyInterval::new(&key, &end),
        }
    }

    fn overlaps(&self, other: &KeyInterval) -> bool {
        let start = (&self.start).max(&other.start);
        self.end.iter().chain(&other.end).all(|end| start < end)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MatchKind {
    Certain,
    /// The wanted key may be among those that the line cuts or omits.
    Possible,
}

/// The conditions of a search. An empty list allows everything.
#[derive(Debug)]
pub struct AuditFilter {
    pub keys: Vec<KeyInterval>,
    pub users: Vec<String>,
    pub results: Vec<String>,
    pub only_deletions: bool,
    /// Milliseconds since the Unix epoch. Both are included.
    pub since_ms: i64,
    pub until_ms: i64,
}

impl AuditFilter {
    pub fn overlaps_period(&self, from: Timestamp, to: Timestamp) -> bool {
        from.as_millisecond() <= self.until_ms && to.as_millisecond() >= self.since_ms
    }

    /// Checks a call for everything but its time.
    pub fn check(&self, record: &AuditRecord) -> Option<MatchKind> {
        let is_caller = |name: &String| {
            [&record.user, &record.common_name].contains(&name)
                || record.method == "Authenticate"
                    && record.target.strip_prefix("user ") == Some(name)
        };
        // A failure branch can write, so a search for `ok` must still find it.
        let is_result = |result: &String| *result == record.result || result == record.outcome();
        let passes = (self.users.is_empty() || self.users.iter().any(is_caller))
            && (self.results.is_empty() || self.results.iter().any(is_result))
            && (!self.only_deletions || record.deleted > 0 || record.result == "unknown");
        if !passes {
            return None;
        }
        let needs_an_operation = self.only_deletions || !self.keys.is_empty();
        let is_certain = |operation: &KeyOperation| self.keys.is_empty() || !operation.is_cut();
        if !needs_an_operation || self.operations(record).any(is_certain) {
            return Some(MatchKind::Certain);
        }
        let is_possible = self.operations(record).next().is_some() || self.wants_omitted(record);
        is_possible.then_some(MatchKind::Possible)
    }

    /// The operations of a call that the search is about.
    pub fn operations<'a>(
        &self,
        record: &'a AuditRecord,
    ) -> impl Iterator<Item = &'a KeyOperation> {
        let operations = record.keys.iter().filter(|it| !self.only_deletions || it.op == "delete");
        operations.filter(|operation| self.wants(&KeyInterval::of(operation)))
    }

    fn wants(&self, keys: &KeyInterval) -> bool {
        self.keys.is_empty() || self.keys.iter().any(|wanted| wanted.overlaps(keys))
    }

    /// A lease's keys are listed in order, so the omitted ones come after the last.
    fn wants_omitted(&self, record: &AuditRecord) -> bool {
        let last = record.keys.last().filter(|_| record.ends_a_lease());
        let start = last.map(KeyOperation::key).unwrap_or_default();
        record.keys_omitted > 0 && self.wants(&KeyInterval { start, end: None })
    }
}
