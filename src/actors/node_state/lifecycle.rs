//! The member's published [`Lifecycle`]. Each part of the member reports the facts that it owns,
//! and any thread may read the result or wait for a change.
//!
//! No actor is in between: the reports are needed most while a disk hangs, which may block any.

use arc_swap::ArcSwap;
use rusd_base::error::{Error, Result};
use rusd_cluster::lifecycle::{Availability, CallKind, Event, JOINING, Lifecycle, State};
use rusd_obs::metrics::metrics;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::sync::watch;

/// See the module.
pub struct PublishedLifecycle {
    /// Orders the reports, and wakes the tasks that wait. Reading it takes a lock.
    changes: watch::Sender<Lifecycle>,
    /// A copy for the checks of each call.
    current: ArcSwap<Lifecycle>,
    /// Its receivers are the [`ShutdownGuard`]s.
    shutdown_guards: watch::Sender<()>,
    /// The number of the latest fault. It grows with each change of a member that is slow or gone.
    last_fault: AtomicU64,
    /// The number of the latest fault after which the member has been seen to catch up.
    caught_up_from: AtomicU64,
}

/// Held by a call that has a last step to take when the member is [`State::Stopping`].
pub(crate) type ShutdownGuard = watch::Receiver<()>;

impl PublishedLifecycle {
    pub(super) fn new() -> PublishedLifecycle {
        export(Lifecycle::default());
        PublishedLifecycle {
            changes: watch::Sender::default(),
            current: ArcSwap::default(),
            shutdown_guards: watch::Sender::default(),
            last_fault: AtomicU64::new(0),
            caught_up_from: AtomicU64::new(0),
        }
    }

    pub fn get(&self) -> Lifecycle {
        **self.current.load()
    }

    /// Applies an event. Returns whether it changed anything.
    pub(super) fn report(&self, event: Event) -> bool {
        self.update(|lifecycle| lifecycle.after(event))
    }

    /// Applies a change of one fact. Returns whether it changed anything.
    pub(super) fn update(&self, change: impl Fn(Lifecycle) -> Lifecycle) -> bool {
        let current = self.get();
        change(current) != current
            && self.changes.send_if_modified(|lifecycle| {
                let before = std::mem::replace(lifecycle, change(*lifecycle));
                if before.availability() != Availability::Serving {
                    self.last_fault.fetch_add(1, Ordering::SeqCst);
                }
                self.current.store(Arc::new(*lifecycle));
                export(*lifecycle);
                log_faults(before, *lifecycle);
                *lifecycle != before
            })
    }

    /// `Unhealthy` unless the member serves such calls now.
    pub fn require(&self, kind: CallKind) -> Result<()> {
        if self.get().rules().serves(kind) { Ok(()) } else { Err(Error::Unhealthy) }
    }

    /// Returns once `holds` does.
    pub async fn wait_for(&self, holds: impl Fn(Lifecycle) -> bool) {
        // The sender lives as long as `self`.
        let _ = self.changes.subscribe().wait_for(|lifecycle| holds(*lifecycle)).await;
    }

    /// Whether the member has this availability now.
    pub(crate) fn is(&self, availability: Availability) -> bool {
        self.get().availability() == availability
    }

    /// Returns once the member is not slow: it serves, or is gone.
    pub(crate) async fn stall_ended(&self) {
        self.wait_for(|lifecycle| lifecycle.availability() != Availability::Slow).await;
    }

    /// The number of the latest fault, unless the member has been seen to catch up since.
    pub(crate) fn fault_to_catch_up_from(&self) -> Option<u64> {
        let fault = self.last_fault.load(Ordering::SeqCst);
        (fault > self.caught_up_from.load(Ordering::SeqCst)).then_some(fault)
    }

    /// Records that the member has applied what was committed during `fault` and earlier ones.
    pub(crate) fn caught_up_from(&self, fault: u64) {
        self.caught_up_from.fetch_max(fault, Ordering::SeqCst);
    }

    /// Returns once the process begins to shut down. That waits briefly while the guard lives.
    pub(crate) async fn stopping(&self) -> ShutdownGuard {
        let guard = self.shutdown_guards.subscribe();
        self.wait_for(|lifecycle| lifecycle.is(State::Stopping)).await;
        guard
    }

    /// Returns once no call holds or awaits a [`ShutdownGuard`].
    pub(crate) async fn shutdown_guards_dropped(&self) {
        self.shutdown_guards.closed().await;
    }

    /// Returns once the member does not serve such calls.
    pub async fn stops_serving(&self, kind: CallKind) {
        self.wait_for(|lifecycle| !lifecycle.rules().serves(kind)).await;
    }
}

fn export(lifecycle: Lifecycle) {
    for state in State::ALL {
        metrics().member_state.with_label_values(&[state.name()]).set(lifecycle.is(state).into());
    }
    let is_joining = lifecycle.join_phase().is_some();
    metrics().member_state.with_label_values(&[JOINING]).set(is_joining.into());
}

fn log_faults(before: Lifecycle, after: Lifecycle) {
    for state in after.faults().filter(|state| before.faults().all(|other| other != *state)) {
        tracing::warn!(state = state.name(), "not serving clients: {}", state.description());
    }
    if before.faults().next().is_some() && after.faults().next().is_none() {
        tracing::info!("serving clients again");
    }
}
