//! Reports why a member waits: to probes, the log, the metrics and systemd.

use crate::http::waiting::WaitStatus;
use rusd_base::clock::{Clock as _, SystemClock};
use rusd_cluster::lifecycle::JOINING;
use rusd_cluster::self_join::WaitReason;
use rusd_obs::metrics::metrics;
use rusd_obs::systemd;
use rusd_rafthttp::seed_probe::EmptyResponse;
use std::cell::Cell;
use std::mem::{Discriminant, discriminant};
use std::time::{Duration, Instant};
use tokio::sync::watch;

/// How often a reason that lasts is logged again.
const REPEAT_INTERVAL: Duration = Duration::from_secs(30);

/// A reason without its details. Some variants share a label, and one has several.
type ReasonKind = (Discriminant<WaitReason>, &'static str);

/// The owner of a process's [`WaitStatus`].
pub struct StatusReporter {
    status: watch::Sender<WaitStatus>,
    /// The kind of reason that was logged last, and when.
    logged: Cell<Option<(ReasonKind, Instant)>>,
}

impl Default for StatusReporter {
    fn default() -> Self {
        let status = watch::Sender::new(WaitStatus { reason: WaitReason::Probing, report: None });
        StatusReporter { status, logged: Cell::default() }
    }
}

impl StatusReporter {
    pub fn subscribe(&self) -> watch::Receiver<WaitStatus> {
        self.status.subscribe()
    }

    pub fn set_report(&self, report: Option<EmptyResponse>) {
        self.status.send_modify(|status| status.report = report);
    }

    /// The member waits for this reason, now or still.
    pub fn wait(&self, reason: WaitReason) {
        let (label, now) = (reason.label(), SystemClock.now());
        let kind = (discriminant(&reason), label);
        if self.logged.get().is_none_or(|(last, at)| last != kind || now - at >= REPEAT_INTERVAL) {
            self.logged.set(Some((kind, now)));
            match reason {
                WaitReason::Probing | WaitReason::Joining(_) => {
                    tracing::info!(reason = label, "self-join: {reason}");
                }
                _ => tracing::warn!(reason = label, "self-join: {reason}"),
            }
            metrics().self_join_waiting.reset();
            metrics().self_join_waiting.with_label_values(&[label]).set(1);
            let is_joining = reason != WaitReason::Removed;
            metrics().member_state.with_label_values(&[JOINING]).set(is_joining.into());
            systemd::set_waiting(Some(&reason.to_string()));
        }
        self.status.send_modify(|status| status.reason = reason);
    }

    /// The member waits no longer.
    pub fn done(&self) {
        tracing::info!("self-join: the member votes and serves clients");
        metrics().self_join_waiting.reset();
        systemd::set_waiting(None);
    }
}
