//! The contents of an audit line. No field can hold a value, a password or a token.

use bytes::Bytes;

/// The outcome of an audited call.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum AuditResult {
    #[default]
    Ok,
    /// Authentication or authorization failed.
    Denied,
    /// The call was rejected for another reason.
    Failed,
    /// The member stopped waiting for the outcome. The call may still take effect.
    Unknown,
}

/// One operation on a key or range.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AuditKey {
    /// `put`, `delete`, `range`, `compare` or `watch`.
    pub op: &'static str,
    pub key: Bytes,
    /// As in etcd's requests: empty for one key, and a zero byte for all keys from `key` on.
    pub range_end: Bytes,
}

impl AuditKey {
    /// Whether every key of the range has `prefix`.
    pub(super) fn is_within(&self, prefix: &str) -> bool {
        let (prefix, end) = (prefix.as_bytes(), &self.range_end[..]);
        let Some((last, stem)) = prefix.split_last() else { return false };
        // UTF-8 has no byte 0xff, so the last byte has a successor.
        let ends_with_prefix = end.split_last() == Some((&(last + 1), stem));
        self.key.starts_with(prefix)
            && (end.is_empty() || end != [0] && end.starts_with(prefix) || ends_with_prefix)
    }
}

/// One audited call or lease expiry. Empty and zero fields are left out of its line.
#[derive(Debug, Default)]
pub struct AuditEvent<'a> {
    pub user: &'a str,
    /// The common name in the client's certificate.
    pub common_name: &'a str,
    pub address: &'a str,
    pub method: &'a str,
    /// The subject of an administrative call, such as `user alice`.
    pub target: &'a str,
    pub keys: &'a [AuditKey],
    /// The number of further keys, which `keys` lacks.
    pub keys_omitted: u64,
    pub lease: i64,
    /// The number of deleted keys.
    pub deleted: u64,
    /// Whether the compares of a transaction held.
    pub succeeded: Option<bool>,
    pub result: AuditResult,
    pub error: &'a str,
    pub revision: i64,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn audit_key_is_within_a_prefix_only_with_its_whole_range() {
        for (key, range_end, want) in [
            ("/a/x", "", true),
            ("/a/", "/a0", true),
            ("/a/x", "/a/y", true),
            ("/a/", "/a00", false),
            ("/a/", "/b", false),
            ("/a/", "\0", false),
            ("/a", "/a0", false),
        ] {
            let range = AuditKey { op: "delete", key: key.into(), range_end: range_end.into() };
            assert_eq!(range.is_within("/a/"), want, "{range:?}");
        }
    }
}
