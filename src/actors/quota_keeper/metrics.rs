//! The metrics and log lines of prefix quotas. Clients choose prefixes, so all labels are bounded.

use bytes::Bytes;
use rusd_base::clock::{Clock as _, SystemClock};
use rusd_base::printable::printable;
use rusd_obs::metrics::metrics;
use rusd_quota::{Mode, OTHER_PREFIXES, PrefixReport, Refusal, Rules};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// Prefixes of each mode whose usage is shown, beside one for each rule.
pub(super) const PREFIXES_MAX: usize = 50;
/// Prefixes with counters of their own. Later ones share one.
const COUNTED_PREFIXES_MAX: usize = 100;
/// Time between two log lines about one prefix.
const LOG_INTERVAL: Duration = Duration::from_secs(60);

pub(super) fn set_usage(report: &[PrefixReport], untracked_bytes: i64) {
    let metrics = metrics();
    let gauges = [
        &metrics.prefix_used_bytes,
        &metrics.prefix_old_bytes,
        &metrics.prefix_limit_bytes,
        &metrics.prefix_used_keys,
        &metrics.prefix_limit_keys,
        &metrics.prefix_growth_bytes,
    ];
    gauges.iter().for_each(|gauge| gauge.reset());
    for PrefixReport { mode, prefix, usage, bytes_limit, keys_limit, growth } in report {
        let (bytes, prefix) = (usage.bytes(), printable(prefix));
        let values = [
            Some(bytes),
            Some(usage.old_bytes),
            *bytes_limit,
            Some(usage.keys),
            *keys_limit,
            *growth,
        ];
        for (gauge, value) in gauges.iter().zip(values).filter_map(|(it, value)| Some((it, value?)))
        {
            gauge.with_label_values(&[mode.name(), &prefix]).set(value);
        }
    }
    metrics.prefix_untracked_bytes.with_label_values(&[Mode::Rule.name()]).set(untracked_bytes);
}

/// Shows which rules are in force, and whether the file has others that were not accepted.
pub(super) fn set_rules(rules: &Rules, is_automatic: bool, has_failed: bool) {
    let (metrics, digest) = (metrics(), format!("{:016x}", rules.digest()));
    metrics.prefix_rules.reset();
    metrics.prefix_rules.with_label_values(&[is_automatic.to_string(), digest]).set(1);
    metrics.prefix_reload_failed.with_label_values(&[Mode::Rule.name()]).set(has_failed.into());
}

/// Counts writes beyond a limit, and logs some.
#[derive(Default)]
pub(super) struct RefusalCounter {
    logged_at: BTreeMap<(Mode, Bytes), Option<Instant>>,
}

impl RefusalCounter {
    pub fn refused(&mut self, refusal: &Refusal) {
        let (prefix, logs) = self.count(refusal);
        metrics().prefix_refusals.with_label_values(&[refusal.mode.name(), &prefix]).inc();
        if logs {
            tracing::warn!(error = %refusal, "refusing writes for a prefix quota");
        }
    }

    pub fn warned(&mut self, warning: &Refusal) {
        let (prefix, logs) = self.count(warning);
        metrics().prefix_warnings.with_label_values(&[warning.mode.name(), &prefix]).inc();
        if logs {
            tracing::warn!(error = %warning, "accepting writes beyond a prefix quota");
        }
    }

    /// Returns the label of the prefix, and whether a log line is due.
    fn count(&mut self, refusal: &Refusal) -> (String, bool) {
        let (mut name, now) = ((refusal.mode, refusal.prefix.clone()), SystemClock.now());
        if self.logged_at.len() >= COUNTED_PREFIXES_MAX && !self.logged_at.contains_key(&name) {
            name.1 = Bytes::from_static(OTHER_PREFIXES);
        }
        let (prefix, logged_at) = (printable(&name.1), self.logged_at.entry(name).or_default());
        let logs = logged_at.is_none_or(|at| now - at >= LOG_INTERVAL);
        if logs {
            *logged_at = Some(now);
        }
        (prefix, logs)
    }
}
