//! The state that the recorder's loops share, on one thread, while it writes one run.

use super::backlog::{Backlog, Break};
use super::environment::{ClockReading, Environment};
use super::metrics::RecorderMetrics;
use super::rules::Retention;
use crate::Error;
use crate::archive::Archive;
use crate::format::BLOCK_BYTES;
use crate::run::RunId;
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;
use tokio::sync::Notify;

/// With so much waiting for a target that works, the watch is not read on: the cluster keeps the
/// rest.
const WAITING_BYTES_MAX: usize = 3 * BLOCK_BYTES;
/// A write that takes longer counts as an outage of the target.
const OUTAGE_AFTER_MS: i64 = 3000;

/// The recorder's options, and the limits that the simulation shortens.
#[derive(Clone, Debug)]
pub struct Settings {
    pub endpoints: Vec<String>,
    pub retention: Retention,
    pub snapshot_every_ms: i64,
    /// Between two segments.
    pub interval: Duration,
    pub survey_interval_ms: i64,
    /// What the backlog may weigh during an outage of the target.
    pub outage_bytes_max: usize,
}

/// What a recorder is given.
pub struct Context<'a, E> {
    pub env: &'a E,
    pub archive: &'a Archive,
    pub settings: &'a Settings,
    pub metrics: &'a RecorderMetrics,
}

/// Why the recorder leaves a member, or its run.
pub enum StopReason {
    /// The run can be continued, perhaps with another member.
    Failed(Error),
    Broken(Break),
    /// The target has changed, and must be surveyed for the run to write to.
    Superseded(&'static str),
    /// The recorder must exit.
    Fatal(Error),
}

/// A member, and what its version means for the recorder.
pub struct Connection<M> {
    pub member: M,
    pub may_lose_deletions: bool,
}

pub struct Recording<'a, E: Environment> {
    pub context: &'a Context<'a, E>,
    pub run: RunId,
    pub backlog: RefCell<Backlog>,
    /// The newest one. It stays after it has failed, for the last segment's leases.
    pub connection: RefCell<Rc<Connection<E::Member>>>,
    /// The steady time since which the pending segment has been tried.
    pub writing_since_ms: Cell<Option<i64>>,
    /// Wake the writer before its interval ends, and the reader of the watch after a write.
    pub segment_urgent: Notify,
    pub segment_written: Notify,
    /// Calls of [`Recording::in_a_hurry`] under way.
    hurried: Cell<u32>,
    /// Clock steps that have been logged and counted.
    reported_steps: Cell<u64>,
}

impl<T: Into<Error>> From<T> for StopReason {
    fn from(error: T) -> StopReason {
        StopReason::Failed(error.into())
    }
}

impl<E: Environment> Context<'_, E> {
    pub async fn with_archive<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Archive) -> T + Send + 'static,
    ) -> T {
        let archive = self.archive.clone();
        self.env.blocking(move || work(&archive)).await
    }
}

impl<'a, E: Environment> Recording<'a, E> {
    pub fn new(
        context: &'a Context<'a, E>,
        run: RunId,
        backlog: Backlog,
        connection: Rc<Connection<E::Member>>,
    ) -> Self {
        Recording {
            context,
            run,
            backlog: RefCell::new(backlog),
            connection: RefCell::new(connection),
            writing_since_ms: Cell::new(None),
            segment_urgent: Notify::new(),
            segment_written: Notify::new(),
            hurried: Cell::new(0),
            reported_steps: Cell::new(0),
        }
    }

    pub fn now(&self) -> ClockReading {
        self.context.env.now()
    }

    /// Whether the watch must wait for the target.
    pub fn is_full(&self) -> bool {
        let bytes = self.backlog.borrow().bytes();
        let is_outage = |since_ms| self.now().steady_ms - since_ms >= OUTAGE_AFTER_MS;
        bytes >= self.context.settings.outage_bytes_max
            || bytes >= WAITING_BYTES_MAX && !self.writing_since_ms.get().is_some_and(is_outage)
    }

    /// Follows a change of the backlog or the clock: updates the metrics, and wakes the writer if
    /// it is needed.
    pub fn publish(&self) {
        self.backlog.borrow_mut().observe_clock(self.now());
        let (backlog, metrics) = (self.backlog.borrow(), self.context.metrics);
        if backlog.is_urgent() {
            self.segment_urgent.notify_one();
        }
        metrics.durable_ms.set(metrics.durable_ms.get().max(backlog.durable_ms().unwrap_or(0)));
        metrics.revision.set(backlog.end().revision);
        metrics.backlog_bytes.set(backlog.bytes() as i64);
        let steps = backlog.step_count() - self.reported_steps.replace(backlog.step_count());
        if steps > 0 {
            tracing::warn!("the clock has jumped");
            metrics.clock_steps.inc_by(steps);
        }
    }

    pub fn is_in_a_hurry(&self) -> bool {
        self.hurried.get() > 0
    }

    /// Does work of many steps, none of which is to wait while events gather.
    pub async fn in_a_hurry<T>(&self, work: impl Future<Output = T>) -> T {
        /// Also counts down if the work is dropped.
        struct Hurry<'a>(&'a Cell<u32>);
        impl Drop for Hurry<'_> {
            fn drop(&mut self) {
                self.0.update(|count| count - 1);
            }
        }
        self.hurried.update(|count| count + 1);
        let _hurry = Hurry(&self.hurried);
        work.await
    }
}
