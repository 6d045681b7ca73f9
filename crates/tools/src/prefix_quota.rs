//! A member's prefix quotas, as its metrics show them.

use crate::display::{printable, unescape};
use crate::member_metrics::MemberMetrics;
use std::collections::BTreeMap;

const SERIES: &str = "rusd_prefix_quota_";
/// The label `mode` of `--prefix-quota-auto`.
pub const AUTOMATIC: &str = "auto";

/// The numbers of one prefix, by the end of their series' name, such as `used_bytes`.
pub type PrefixNumbers = BTreeMap<String, f64>;

/// The numbers of each mode and prefix. Prefixes are printable ASCII.
pub type PrefixUsage = BTreeMap<(String, String), PrefixNumbers>;

pub fn usage(metrics: &MemberMetrics) -> PrefixUsage {
    let mut usage = PrefixUsage::new();
    for (series, value) in &metrics.series {
        let parts = || {
            let (name, labels) = series.strip_prefix(SERIES)?.split_once("{mode=\"")?;
            let (mode, prefix) = labels.strip_suffix("\"}")?.split_once("\",prefix=\"")?;
            let prefix = prefix.replace("\\\"", "\"").replace("\\\\", "\\");
            Some((name, mode, printable(&unescape(&prefix))))
        };
        if let Some((name, mode, prefix)) = parts() {
            usage.entry((mode.to_owned(), prefix)).or_default().insert(name.to_owned(), *value);
        }
    }
    usage
}

/// The used part of the limit that is nearer; `None` without a limit.
pub fn share(numbers: &PrefixNumbers) -> Option<f64> {
    let of = |used, limit| Some(numbers.get(used)? / numbers.get(limit)?.max(1.0));
    let shares = [of("used_bytes", "limit_bytes"), of("used_keys", "limit_keys")];
    shares.into_iter().flatten().reduce(f64::max)
}

/// Orders the prefixes of the automatic mode: by their growth, then by their size.
pub fn suspicion(numbers: &PrefixNumbers) -> [u64; 2] {
    ["growth_bytes", "used_bytes"].map(|name| numbers.get(name).map_or(0, |bytes| *bytes as u64))
}

/// The prefix of the automatic mode that is most likely to be filling the store. Only its limit is
/// worth an operator's attention: in a full store, all prefixes are at theirs.
pub fn suspect(usage: &PrefixUsage) -> Option<&(String, String)> {
    let automatic = usage.iter().filter(|((mode, _), _)| mode == AUTOMATIC);
    automatic.max_by_key(|(_, numbers)| suspicion(numbers)).map(|(name, _)| name)
}

/// A text that is equal for members with the same flags and rules; `None` without prefix quotas.
pub fn rules(metrics: &MemberMetrics) -> Option<&str> {
    let mut series = metrics.series.keys();
    series.find_map(|series| series.strip_prefix(SERIES)?.strip_prefix("rules_info"))
}

/// Whether the member has rejected the current content of its file.
pub fn has_failed_reload(metrics: &MemberMetrics) -> bool {
    metrics.series.get(&format!("{SERIES}reload_failed{{mode=\"rule\"}}")) == Some(&1.0)
}
