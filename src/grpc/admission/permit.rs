//! What an admitted request holds, from its reads to the last byte of its response.

use super::driver::{Listener, Ticket};
use super::{Admission, CHUNK_BYTES, Flow, Result};
use crate::grpc::activity::Phase;
use crate::grpc::activity::current_call::PhaseTimer;
use http::Response;
use rusd_base::fair_queue::FlowKey;
use rusd_mvcc::backend::PinMeter;
use rusd_transport::progress::ProgressBody;
use rusd_transport::reset::ResetSignal;
use std::sync::Arc;
use std::time::Instant;
use tokio::sync::oneshot;

/// The right to execute one request. Its memory is released when the last clone is dropped.
#[derive(Clone)]
pub struct Permit {
    admission: Arc<Admission>,
    pub(super) flow: Flow,
    /// `None` for a small request.
    pub(super) memory: Option<Arc<Ticket>>,
    /// A write's part of its flow's window in the Raft log.
    pub(super) proposal: Option<Arc<Ticket>>,
    /// The cost of a read that has to run on a worker.
    pub(super) scanned_bytes: Option<u64>,
}

impl Permit {
    pub(super) fn new(admission: &Arc<Admission>, flow: Flow) -> Permit {
        let admission = admission.clone();
        Permit { admission, flow, memory: None, proposal: None, scanned_bytes: None }
    }

    /// The key of the request's flow in the fair queues.
    pub(crate) fn flow_key(&self) -> FlowKey {
        self.admission.key(&self.flow)
    }

    /// Whether the read was admitted without a reservation, and runs on the caller's thread.
    pub(crate) fn is_small_read(&self) -> bool {
        self.scanned_bytes.is_none()
    }

    /// Executes the admitted read: on this thread if it is small, or else on a worker.
    pub async fn read<T: Send + 'static>(
        &self,
        read: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T> {
        match self.scanned_bytes {
            None => Ok(read()),
            Some(bytes) => {
                let _timer = PhaseTimer::start(Phase::Apply);
                self.run(bytes, read).await
            }
        }
    }

    /// Queues further work on the response, which scans about `bytes`, for a worker. The memory
    /// stays reserved while it runs, even if the client goes away.
    pub fn run<T: Send + 'static, W: FnOnce() -> T + Send + 'static>(
        &self,
        bytes: u64,
        work: W,
    ) -> impl Future<Output = Result<T>> + Send + use<T, W> {
        let memory = self.memory.clone();
        self.admission.run(&self.flow, bytes, move || {
            let _memory = memory;
            work()
        })
    }

    /// Ends the execution, whose response holds `bytes`. If that is more than was estimated, the
    /// pool is overdrawn: a write has been applied by now, and its response must not be rejected.
    pub fn executed(&mut self, bytes: u64) {
        self.proposal = None;
        let admission = &self.admission;
        if let Some(ticket) = &self.memory {
            admission.update(|state, _| state.policy.grow(ticket.id, bytes));
        } else if bytes > CHUNK_BYTES {
            let key = admission.key(&self.flow);
            let id = admission.update(|state, _| state.policy.overdraw(key, bytes));
            self.memory =
                Some(Arc::new(Ticket { admission: admission.clone(), id, is_job: false }));
        }
    }

    /// Has the response reset when `meter` is over its limit.
    pub fn limit_pins(&self, meter: PinMeter) {
        if let Some(ticket) = &self.memory {
            self.admission.state.lock().pins.insert(ticket.id, meter);
        }
    }

    /// Ties the permit to a response, which the timer resets soon after `deadline`, or earlier if
    /// it stalls or pins too much. The transport then drops the body, and with it the permit.
    pub fn guard<B>(
        self,
        response: Response<B>,
        deadline: Option<Instant>,
    ) -> Response<ProgressBody<B>> {
        let Some(ticket) = self.memory else {
            return response.map(|body| ProgressBody::new(body, CHUNK_BYTES as usize, drop));
        };
        let ((mut head, body), (sender, reset)) = (response.into_parts(), oneshot::channel());
        head.extensions.insert(ResetSignal::new(reset));
        self.admission.update(|state, now| {
            state.policy.begin_transfer(ticket.id, deadline, now);
            state.listeners.insert(ticket.id, Listener::Transfer(self.flow, sender));
        });
        let report = move |is_stalled: bool| {
            let since = is_stalled.then(|| ticket.admission.config.clock.now());
            ticket.admission.state.lock().policy.set_stalled_since(ticket.id, since);
        };
        Response::from_parts(head, ProgressBody::new(body, CHUNK_BYTES as usize, report))
    }
}
