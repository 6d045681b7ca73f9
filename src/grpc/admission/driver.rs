//! Carries out the policy's decisions: wakes requests, starts reads, resets responses.

use super::policy::{Claim, Event, Policy, Pool, ResetReason, TicketId};
use super::throttle::WriteThrottle;
use super::{Admission, AdmissionError, Flow};
use rusd_base::fair_queue::FlowKey;
use rusd_base::threads;
use rusd_mvcc::backend::PinMeter;
use rusd_obs::metrics::metrics;
use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};
use tokio::sync::oneshot;

/// How often the timers run.
const TICK: Duration = Duration::from_millis(100);

pub(super) struct State {
    pub(super) policy: Policy,
    pub(super) throttle: WriteThrottle,
    /// What waits for the next event of a ticket.
    pub(super) listeners: BTreeMap<TicketId, Listener>,
    pub(super) pins: BTreeMap<TicketId, PinMeter>,
}

type Job = Box<dyn FnOnce() + Send>;

pub(super) enum Listener {
    /// A queued request; dropped if it is rejected.
    Request(oneshot::Sender<()>),
    /// A queued read. The grant itself starts it: its caller may be stalled, and never be polled.
    Job(Job),
    /// An upload or a response on the wire; told when it is reset.
    Transfer(Flow, oneshot::Sender<()>),
}

/// A claim on a pool, queued or granted. Dropping it releases the claim.
pub(super) struct Ticket {
    pub(super) admission: Arc<Admission>,
    pub(super) id: TicketId,
    /// A read that has started keeps its worker until it ends, even if its caller goes away.
    pub(super) is_job: bool,
}

impl Drop for Ticket {
    fn drop(&mut self) {
        // IMPORTANT: dropped after the lock is released, since a job may own another ticket.
        let _removed = self.admission.update(|state, now| {
            let listener = state.listeners.remove(&self.id);
            if listener.is_some() || !self.is_job {
                state.policy.release(self.id, now);
            }
            (listener, state.pins.remove(&self.id))
        });
    }
}

impl Admission {
    /// Waits for a claim that has `waited` elsewhere already; `None` if it is rejected.
    pub(super) async fn acquire(
        self: &Arc<Self>,
        key: FlowKey,
        claim: Claim,
        waited: Duration,
    ) -> Option<Arc<Ticket>> {
        let (sender, granted) = oneshot::channel();
        let id = self.update(|state, now| {
            let id = state.policy.request(key, claim, now - waited, now);
            state.listeners.insert(id, Listener::Request(sender));
            id
        });
        let ticket = Ticket { admission: self.clone(), id, is_job: false };
        granted.await.ok().map(|()| Arc::new(ticket))
    }

    /// Queues `work`, which scans about `bytes`, for a worker. It is queued at once, and cancelled
    /// if the future is dropped before it starts.
    pub(super) fn run<T: Send + 'static, W: FnOnce() -> T + Send + 'static>(
        self: &Arc<Self>,
        flow: &Flow,
        bytes: u64,
        work: W,
    ) -> impl Future<Output = Result<T, AdmissionError>> + Send + use<T, W> {
        let (key, (sender, result)) = (self.key(flow), oneshot::channel());
        let id = self.update(|state, now| {
            let id = state.policy.request(key, Claim::worker(bytes), now, now);
            state.listeners.insert(id, Listener::Job(Box::new(move || drop(sender.send(work())))));
            id
        });
        let ticket = Ticket { admission: self.clone(), id, is_job: true };
        async move {
            let _ticket = ticket;
            result.await.map_err(|_| AdmissionError::ReadPanicked)
        }
    }

    /// Changes the state, and carries out what the policy decides in response.
    pub(super) fn update<R>(self: &Arc<Self>, change: impl FnOnce(&mut State, Instant) -> R) -> R {
        self.step(change, None)
    }

    /// As [`Admission::update`]. A worker that calls it takes one granted read itself, in `own`.
    fn step<R>(
        self: &Arc<Self>,
        change: impl FnOnce(&mut State, Instant) -> R,
        mut own: Option<&mut Option<(TicketId, Job)>>,
    ) -> R {
        let mut state = self.state.lock();
        let now = self.config.clock.now();
        let result = change(&mut state, now);
        let State { policy, listeners, .. } = &mut *state;
        let listened = |(id, event)| Some((id, event, listeners.remove(&id)?));
        let events: Vec<_> = policy.take_events().filter_map(listened).collect();
        drop(state);

        for (id, event, listener) in events {
            if let Event::Granted(pool, wait) | Event::Rejected(pool, wait) = event {
                self.reporter.waited(pool, wait);
            }
            match (listener, event) {
                (Listener::Request(sender), Event::Granted(..)) => _ = sender.send(()),
                (Listener::Job(job), _) => match (own.take(), self.clone()) {
                    (Some(own), _) => *own = Some((id, job)),
                    (None, gate) => drop(self.workers.run(move || gate.work(Some((id, job))))),
                },
                (Listener::Transfer(flow, sender), Event::Reset(reason)) => {
                    self.reporter.reset(&flow, reason, now);
                    let _ = sender.send(());
                }
                (Listener::Request(_) | Listener::Transfer(..), _) => {}
            }
        }
        result
    }

    /// Runs granted reads on this thread until there is none, or a pause is due.
    fn work(self: Arc<Self>, mut next: Option<(TicketId, Job)>) {
        while let Some((id, job)) = next.take() {
            // Without it a put takes two or three times as long while large lists are read.
            std::thread::yield_now();
            let _ = catch_unwind(AssertUnwindSafe(job));
            let is_flooding = self.state.lock().policy.is_flooding(id);
            let pause = is_flooding.then(|| self.config.pacer.after_chunk(self.config.clock.now()));
            if let Some(pause) = pause.flatten() {
                let ticket = Ticket { admission: self.clone(), id, is_job: false };
                return drop(self.runtime.spawn(async move {
                    tokio::time::sleep(pause).await;
                    drop(ticket);
                }));
            }
            self.step(|state, now| state.policy.release(id, now), Some(&mut next));
        }
    }

    /// Two timers, because measuring pins may wait for the disk.
    pub(super) fn start_timers(self: &Arc<Self>) {
        tokio::spawn(every_tick(Arc::downgrade(self), async |gate| gate.tick()));
        tokio::spawn(every_tick(Arc::downgrade(self), Self::check_pins));
    }

    fn tick(self: &Arc<Self>) {
        let usage = self.update(|state, now| {
            state.policy.tick(now);
            state.throttle.forget_idle_flows(now);
            Pool::ALL.map(|pool| (pool, state.policy.usage(pool)))
        });
        self.reporter.usage(&usage, &self.config.watch_pool);
    }

    /// Resets the responses that pin more storage than the engine allows.
    async fn check_pins(self: Arc<Self>) {
        let pins = self.state.lock().pins.clone();
        if pins.is_empty() {
            return metrics().admission_pinned.set(0.0);
        }
        let measure = move || Vec::from_iter(pins.iter().map(|(id, meter)| (*id, meter())));
        let readings = threads::blocking(measure).await.unwrap_or_default();
        for (id, _) in readings.iter().filter(|(_, usage)| usage.is_over_limit) {
            self.update(|state, _| state.policy.reset(*id, ResetReason::Pinned));
        }
        let oldest = readings.iter().map(|(_, usage)| usage.bytes).max();
        metrics().admission_pinned.set(oldest.unwrap_or(0) as f64);
    }
}

async fn every_tick<F: Future>(gate: Weak<Admission>, action: impl Fn(Arc<Admission>) -> F) {
    while let Some(gate) = gate.upgrade() {
        action(gate).await;
        tokio::time::sleep(TICK).await;
    }
}
