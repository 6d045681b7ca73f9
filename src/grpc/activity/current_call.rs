//! The call that the running task serves.
//!
//! Authentication, admission control and proposals each know a part of a call's record. A
//! task-local value lets them add it without a parameter in every function between. Outside a
//! call, as in the v2 API, the functions here do nothing.

use super::{CallRecord, Phase};
use crate::actors::handle::AuthClient;
use crate::actors::handle::auth::{Credentials, Identity};
use crate::grpc::middleware::observer::Call;
use futures_util::future::{BoxFuture, Either};
use rusd_base::clock::{Clock as _, SystemClock};
use rusd_base::error::Result;
use rusd_obs::busy;
use std::future::poll_fn;
use std::sync::Arc;
use std::time::Instant;

tokio::task_local! {
    static CURRENT: Arc<Call>;
}

/// Runs `work` as part of `call`.
pub(crate) fn scope<F: Future>(call: Arc<Call>, work: F) -> impl Future<Output = F::Output> {
    CURRENT.scope(call, work)
}

/// Runs `work` as part of `call`, for the body of a streamed response.
pub(crate) fn sync_scope<T>(call: Arc<Call>, work: impl FnOnce() -> T) -> T {
    CURRENT.sync_scope(call, work)
}

/// Keeps `work` part of the current call when it runs on another task.
pub(crate) fn inherit<F: Future>(work: F) -> impl Future<Output = F::Output> {
    match get() {
        Some(call) => Either::Left(scope(call, work)),
        None => Either::Right(work),
    }
}

pub(crate) fn get() -> Option<Arc<Call>> {
    CURRENT.try_with(Arc::clone).ok()
}

/// Passes the current call's record to `update`.
pub(crate) fn record<T>(update: impl FnOnce(&CallRecord) -> T) -> Option<T> {
    CURRENT.try_with(|call| call.record().map(update)).ok().flatten()
}

/// Names the subject of an administrative call for the audit log.
pub(crate) fn admin_target(target: impl FnOnce() -> String) {
    record(|record| record.set_admin_target(|| Some(target())));
}

/// Authenticates the caller, and records the user.
pub(crate) async fn identify(
    auth: &AuthClient,
    credentials: &Credentials,
) -> Result<Option<Identity>> {
    let identity = auth.identify(credentials).await?;
    if let Some(identity) = &identity {
        record(|record| record.set_user(&identity.name));
    }
    Ok(identity)
}

/// Adds its lifetime to a phase of the current call, also if the call is cancelled meanwhile.
pub(crate) struct PhaseTimer {
    phase: Phase,
    start: Instant,
}

impl PhaseTimer {
    pub(crate) fn start(phase: Phase) -> PhaseTimer {
        PhaseTimer { phase, start: SystemClock.now() }
    }
}

impl Drop for PhaseTimer {
    fn drop(&mut self) {
        let micros = self.start.elapsed().as_micros() as u64;
        record(|record| record.add_phases(&[(self.phase, micros)]));
    }
}

/// Like [`PhaseTimer`], for a wait for Raft. The time during which this member was applying counts
/// as apply; of the rest, the time during which it was syncing its WAL counts as fsync.
struct RaftTimer {
    start: Instant,
    fsync_micros: u64,
    apply_micros: u64,
}

impl RaftTimer {
    fn start() -> RaftTimer {
        let start = SystemClock.now();
        let (fsync_micros, apply_micros) =
            (busy::WAL_FSYNC.micros(start), busy::APPLY.micros(start));
        RaftTimer { start, fsync_micros, apply_micros }
    }
}

impl Drop for RaftTimer {
    fn drop(&mut self) {
        let now = SystemClock.now();
        let total = now.saturating_duration_since(self.start).as_micros() as u64;
        let apply = busy::APPLY.micros(now).saturating_sub(self.apply_micros).min(total);
        let fsync =
            busy::WAL_FSYNC.micros(now).saturating_sub(self.fsync_micros).min(total - apply);
        let raft = total - apply - fsync;
        let phases = [(Phase::Raft, raft), (Phase::Fsync, fsync), (Phase::Apply, apply)];
        record(|record| record.add_phases(&phases));
    }
}

/// Times a proposal or a read index. One that is ready at once reads no clock.
pub(crate) fn raft_wait<T>(mut wait: BoxFuture<'_, T>) -> impl Future<Output = T> {
    let mut timer = None;
    poll_fn(move |cx| {
        let polled = wait.as_mut().poll(cx);
        if polled.is_ready() {
            timer = None;
        } else {
            timer.get_or_insert_with(RaftTimer::start);
        }
        polled
    })
}
