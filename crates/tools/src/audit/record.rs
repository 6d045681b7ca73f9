//! A parsed line of an audit log. docs/operations/audit.md describes the fields.

use serde::Deserialize;

/// The beginning of each line that a member writes. No key can contain it, since quotes are
/// escaped.
const LINE_START: &str = "{\"time\":\"";

/// The outcome of a transaction that took its failure branch. Its line has the result `ok`.
pub const COMPARE_FAILED: &str = "compare-failed";

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct AuditRecord {
    pub time: String,
    pub user: String,
    pub common_name: String,
    pub address: String,
    pub method: String,
    pub target: String,
    pub result: String,
    pub error: String,
    pub revision: i64,
    succeeded: Option<bool>,
    pub lease: String,
    pub deleted: u64,
    pub keys: Vec<KeyOperation>,
    pub keys_omitted: u64,
    /// Above zero in the line that marks a gap.
    pub dropped: u64,
}

/// One entry of a line's `keys`.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct KeyOperation {
    pub op: String,
    key: String,
    key_hex: Option<String>,
    /// The whole length, if the key was cut.
    pub key_bytes: Option<u64>,
    range_end: String,
    range_end_hex: Option<String>,
    pub range_end_bytes: Option<u64>,
}

impl AuditRecord {
    /// Splits a line before its JSON object. A log collector may have put a prefix there, and a
    /// crash the first half of another line.
    pub fn split_line(line: &str) -> (&str, &str) {
        line.split_at(line.rfind(LINE_START).unwrap_or(0))
    }

    /// `None` for anything but an audit line.
    pub fn parse(json: &str) -> Option<AuditRecord> {
        let record: AuditRecord = serde_json::from_str(json).ok()?;
        (json.ends_with('}') && (!record.result.is_empty() || record.dropped > 0)).then_some(record)
    }

    /// The result, or [`COMPARE_FAILED`].
    pub fn outcome(&self) -> &str {
        match (self.result.as_str(), self.succeeded) {
            ("ok", Some(false)) => COMPARE_FAILED,
            (result, _) => result,
        }
    }

    pub fn ends_a_lease(&self) -> bool {
        matches!(self.method.as_str(), "LeaseRevoke" | "LeaseExpire")
    }
}

impl KeyOperation {
    pub fn key(&self) -> Vec<u8> {
        exact_bytes(&self.key, self.key_hex.as_deref())
    }

    pub fn range_end(&self) -> Vec<u8> {
        exact_bytes(&self.range_end, self.range_end_hex.as_deref())
    }

    pub fn is_cut(&self) -> bool {
        self.key_bytes.or(self.range_end_bytes).is_some()
    }
}

fn exact_bytes(text: &str, hex: Option<&str>) -> Vec<u8> {
    let byte = |pair| u8::from_str_radix(str::from_utf8(pair).ok()?, 16).ok();
    hex.and_then(|hex| hex.as_bytes().chunks(2).map(byte).collect()).unwrap_or_else(|| text.into())
}
