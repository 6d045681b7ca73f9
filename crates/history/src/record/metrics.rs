//! The recorder's metrics for Prometheus. docs/history.md describes them.

use super::environment::steady_ms;
use crate::run::Run;
use prometheus::core::Collector;
use prometheus::{Gauge, IntCounter, IntCounterVec, IntGauge, Opts, Registry, TextEncoder};

/// What has failed: the values of the label `operation`.
#[derive(Clone, Copy)]
pub(crate) enum Operation {
    Watch,
    Write,
    Snapshot,
    Survey,
}

const OPERATIONS: [&str; 4] = ["watch", "write", "snapshot", "survey"];

/// The metrics of one recorder. Clones are the same.
#[derive(Clone)]
pub struct RecorderMetrics {
    registry: Registry,
    lag: Gauge,
    errors: IntCounterVec,
    gaps: IntGauge,
    last_gap: Gauge,
    /// The steady time up to which the target has all changes. The lag is computed from it at each
    /// scrape, so that it also grows while the recorder hangs.
    pub(super) durable_ms: IntGauge,
    pub(super) revision: IntGauge,
    pub(super) backlog_bytes: IntGauge,
    pub(super) last_snapshot: Gauge,
    pub(super) snapshot_interval: Gauge,
    pub(super) clock_steps: IntCounter,
}

impl Default for RecorderMetrics {
    fn default() -> RecorderMetrics {
        fn add<M: Collector + Clone + 'static>(to: &Registry, metric: prometheus::Result<M>) -> M {
            let metric = metric.expect("the names are valid");
            to.register(Box::new(metric.clone())).expect("the names differ");
            metric
        }
        let registry = Registry::new();
        let gauge = |name: &str, help: &str| add(&registry, Gauge::new(name, help));
        let int_gauge = |name: &str, help: &str| add(&registry, IntGauge::new(name, help));
        let errors =
            Opts::new("rusd_history_errors_total", "Failed operations, which are retried.");
        let errors = add(&registry, IntCounterVec::new(errors, &["operation"]));
        for operation in OPERATIONS {
            errors.with_label_values(&[operation]);
        }
        let steps = Opts::new(
            "rusd_history_clock_steps_total",
            "Jumps of the recorder's clock by a second or more.",
        );
        RecorderMetrics {
            lag: gauge(
                "rusd_history_lag_seconds",
                "Time since the target was last known to have all changes.",
            ),
            errors,
            gaps: int_gauge(
                "rusd_history_gaps",
                "Ranges of revisions that are missing from the history.",
            ),
            last_gap: gauge(
                "rusd_history_last_gap_timestamp_seconds",
                "When the newest gap was found, or 0.",
            ),
            durable_ms: IntGauge::new("durable_ms", "Not exported.").expect("the name is valid"),
            revision: int_gauge("rusd_history_revision", "The newest revision in the target."),
            backlog_bytes: int_gauge(
                "rusd_history_backlog_bytes",
                "Changes that wait to be written.",
            ),
            last_snapshot: gauge(
                "rusd_history_last_snapshot_timestamp_seconds",
                "When the newest snapshot was complete; 0 while new changes cannot be restored.",
            ),
            snapshot_interval: gauge(
                "rusd_history_snapshot_interval_seconds",
                "The value of --snapshot-every.",
            ),
            clock_steps: add(&registry, IntCounter::with_opts(steps)),
            registry,
        }
    }
}

impl RecorderMetrics {
    /// The body of a response to `/metrics`.
    pub fn encode(&self) -> String {
        self.lag.set((steady_ms() - self.durable_ms.get()) as f64 / 1000.0);
        TextEncoder::new().encode_to_string(&self.registry.gather()).unwrap_or_default()
    }

    pub(super) fn count_error(&self, operation: Operation) {
        self.errors.with_label_values(&[OPERATIONS[operation as usize]]).inc();
    }

    /// Takes the gaps from the history, since most are found just after a restart, when a counter
    /// would show no increase.
    pub(super) fn set_gaps(&self, runs: &[Run]) {
        let follows_gap = |(at, run): &(usize, &Run)| {
            let first = run.snapshots.first().map_or(run.end.revision, |it| it.revision);
            let before = runs[..*at].iter().rfind(|it| it.end.branch == run.end.branch);
            before.is_some_and(|before| first > before.newest() + 1)
        };
        let gaps: Vec<_> = runs.iter().enumerate().filter(follows_gap).collect();
        let began_ms = |run: &Run| run.snapshots.first().map_or(run.end.time_ms, |it| it.time_ms);
        self.gaps.set(gaps.len() as i64);
        self.last_gap.set(gaps.last().map_or(0, |(_, run)| began_ms(run)) as f64 / 1000.0);
    }
}
