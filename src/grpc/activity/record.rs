//! The record of one call: its client, keys, bytes and phases.

use super::audit_rules::{AuditClass, result_of_status};
use super::member::{Activity, unix_micros};
use super::write_plan::{WriteOutcome, WritePlan, audit_key, txn_keys};
use parking_lot::Mutex;
use rusd_base::clock::{Clock as _, SystemClock};
use rusd_base::error::Error;
use rusd_obs::audit::{AuditEvent, AuditKey, AuditLog, AuditResult};
use rusd_obs::metrics::GRPC_CODES;
use rusd_pb::etcdserverpb as rpc;
use rusd_pb::methods::{Kind, Method};
use rusd_pb::rusdpb::{Deletion, SlowRequest};
use rusd_stats::{CallCounts, Client, InlineKey, Sample, prefix_of};
use rusd_transport::app::PeerInfo;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tonic::{Code, Status};

/// A stream is sampled with its first response after this time, and when it ends.
const STREAM_SAMPLE_INTERVAL: Duration = Duration::from_millis(100);

/// A part of a call's duration.
#[derive(Clone, Copy)]
pub enum Phase {
    Admission,
    Raft,
    Fsync,
    Apply,
}

pub struct CallRecord {
    activity: Arc<Activity>,
    method: &'static Method,
    arrived: Instant,
    /// Uncontended: one task at a time works on a call.
    state: Mutex<CallState>,
}

#[derive(Default)]
struct CallState {
    client: Client,
    scope: KeyScope,
    key: InlineKey,
    range_end: InlineKey,
    /// Since the previous sample.
    counts: CallCounts,
    /// Microseconds by [`Phase`].
    phases: [u64; 4],
    /// When a large response began to be sent.
    responded: Option<Instant>,
    /// When a stream was last sampled.
    sampled: Option<Instant>,
    /// The plan of the pending proposal. A call has one at a time.
    plan: Option<WritePlan>,
    has_ended: bool,
    audit: AuditState,
}

/// What [`CallState::key`] stands for.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum KeyScope {
    #[default]
    NoKey,
    /// The call's first key or range.
    First,
    /// The stream has watchers under several prefixes, so its bytes count for none.
    Mixed,
}

/// What only the audit log needs. Without one, nothing here is allocated.
#[derive(Default)]
struct AuditState {
    keys: Vec<AuditKey>,
    target: String,
    /// Replaces the method's class.
    class: Option<AuditClass>,
    /// The call has a proposal, which writes its own line.
    has_proposed: bool,
    has_logged_denial: bool,
}

impl CallState {
    fn set_first_key(&mut self, key: &[u8], range_end: &[u8]) {
        if self.scope == KeyScope::NoKey {
            self.scope = KeyScope::First;
            self.key.set(key);
            self.range_end.set(range_end);
        }
    }
}

impl CallRecord {
    pub fn new(
        activity: Arc<Activity>,
        method: &'static Method,
        peer: Option<&PeerInfo>,
        arrived: Instant,
    ) -> CallRecord {
        let common_name = peer.and_then(|peer| peer.common_name.clone());
        let client = Client { user: None, common_name, address: peer.map(|p| p.addr.clone()) };
        let state = Mutex::new(CallState { client, ..CallState::default() });
        CallRecord { activity, method, arrived, state }
    }

    pub fn activity(&self) -> &Activity {
        &self.activity
    }

    pub fn is_audited(&self) -> bool {
        self.activity.audit_log().is_some()
    }

    pub fn client(&self) -> Client {
        self.state.lock().client.clone()
    }

    pub fn set_user(&self, user: &Arc<str>) {
        self.state.lock().client.user = Some(user.clone());
    }

    /// Records the key or range of a request; `op` is as in [`AuditKey::op`].
    pub fn set_key(&self, op: &'static str, key: &[u8], range_end: &[u8]) {
        let mut state = self.state.lock();
        state.set_first_key(key, range_end);
        if self.is_audited() {
            state.audit.keys = vec![audit_key(op, key, range_end)];
        }
    }

    /// Records the keys of a transaction, which is counted under `first`.
    pub fn set_txn(&self, txn: &rpc::TxnRequest, first: Option<(&[u8], &[u8])>, writes: bool) {
        let mut state = self.state.lock();
        if let Some((key, range_end)) = first {
            state.set_first_key(key, range_end);
        }
        if self.is_audited() {
            state.audit.keys.clear();
            txn_keys(txn, &mut state.audit.keys);
            state.audit.class = writes.then_some(AuditClass::Write).or(state.audit.class);
        }
    }

    /// Marks the call as administrative, and names its subject for the audit log.
    pub fn set_admin_target(&self, target: impl FnOnce() -> Option<String>) {
        if let Some(target) = self.is_audited().then(target).flatten() {
            let audit = &mut self.state.lock().audit;
            (audit.target, audit.class) = (target, Some(AuditClass::Admin));
        }
    }

    pub fn add_phases(&self, phases: &[(Phase, u64)]) {
        let mut state = self.state.lock();
        for (phase, micros) in phases {
            state.phases[*phase as usize] += micros;
        }
    }

    pub fn begin_sending(&self) {
        self.state.lock().responded = Some(SystemClock.now());
    }

    pub fn received(&self, bytes: usize) {
        let counts = &mut self.state.lock().counts;
        counts.bytes_in += bytes as u64;
        counts.calls += u64::from(self.method.kind == Kind::BidiStream);
    }

    pub fn sent(&self, bytes: usize) {
        let mut state = self.state.lock();
        state.counts.bytes_out += bytes as u64;
        if self.method.kind != Kind::Unary {
            let now = SystemClock.now();
            if state.sampled.is_none_or(|sampled| now >= sampled + STREAM_SAMPLE_INTERVAL) {
                state.sampled = Some(now);
                self.sample(&mut state, now);
            }
        }
    }

    /// Records a request for a watcher, and why it was denied if it was.
    pub fn watcher_requested(&self, key: &[u8], range_end: &[u8], denial: Option<Error>) {
        let mut state = self.state.lock();
        let now = SystemClock.now();
        if state.scope == KeyScope::First && prefix_of(state.key.as_slice()) != prefix_of(key) {
            state.scope = KeyScope::Mixed;
        }
        state.set_first_key(key, range_end);
        // The request counts under its own prefix, whatever else the stream watches.
        let counts = CallCounts {
            calls: std::mem::take(&mut state.counts.calls),
            bytes_in: std::mem::take(&mut state.counts.bytes_in),
            errors: denial.is_some().into(),
            ..CallCounts::default()
        };
        self.record(state.client.clone(), Some(key), false, counts, now);
        drop(state);
        self.audit_watcher(key, range_end, denial);
    }

    /// Writes the line of a new watcher, or of one that has lost its permission.
    pub(crate) fn audit_watcher(&self, key: &[u8], range_end: &[u8], denial: Option<Error>) {
        if let Some(log) = self.activity.audit_log()
            && (denial.is_some() || log.includes_reads())
        {
            let event = AuditEvent {
                keys: &[audit_key("watch", key, range_end)],
                result: denial.map_or(AuditResult::Ok, |_| AuditResult::Denied),
                error: denial.map_or("", |error| error.text()),
                ..AuditEvent::default()
            };
            self.audit(log, &self.client(), event);
        }
    }

    /// Writes the line of a denied step at once, for a call that may still end without an error.
    pub(crate) fn step_failed(&self, status: &Status) {
        if let Some(log) = self.activity.audit_log()
            && result_of_status(status) == AuditResult::Denied
        {
            let mut state = self.state.lock();
            self.audit_end(log, &state, status);
            state.audit.has_logged_denial = true;
        }
    }

    /// Records that a write was proposed. [`CallRecord::proposal_ended`] must follow.
    pub fn proposed(&self, plan: WritePlan) {
        let mut state = self.state.lock();
        (state.plan, state.audit.has_proposed) = (Some(plan), true);
    }

    pub fn take_plan(&self) -> Option<WritePlan> {
        self.state.lock().plan.take()
    }

    pub fn proposal_ended(&self, outcome: WriteOutcome, result: AuditResult, error: &str) {
        let mut state = self.state.lock();
        state.counts.writes.add(&outcome.counts);
        let deleted = outcome.counts.deleted + outcome.revoked_keys;
        if let Some((range, _)) = &outcome.largest_deletion {
            let deletion = Deletion {
                client: Some(state.client.to_message()),
                method: self.method.name.to_owned(),
                keys_deleted: deleted,
                revision: outcome.revision,
                lease: if outcome.revoked_keys > 0 { outcome.lease } else { 0 },
                ..Deletion::default()
            };
            self.activity.deleted(range, deletion);
        }
        if let Some(log) = self.activity.audit_log() {
            state.audit.has_logged_denial |= result == AuditResult::Denied;
            let WriteOutcome { ref keys, keys_omitted, lease, succeeded, revision, .. } = outcome;
            let event = AuditEvent {
                keys,
                keys_omitted,
                lease,
                deleted,
                succeeded,
                result,
                error,
                revision,
                ..AuditEvent::default()
            };
            self.audit(log, &state.client, event);
        }
    }

    /// Ends the call; later ends are ignored. `status` is called only for the audit log.
    pub fn end(&self, code: Code, status: impl FnOnce() -> Status) {
        let mut state = self.state.lock();
        if std::mem::replace(&mut state.has_ended, true) {
            return;
        }
        if let Some(log) = self.activity.audit_log() {
            let status = if code == Code::Ok { Status::ok("") } else { status() };
            self.audit_end(log, &state, &status);
        }
        // An observer should not find itself at the top of the tables.
        if matches!(self.method.name, "Stats" | "Report") && code == Code::Ok {
            return;
        }
        let now = SystemClock.now();
        let waits = self.method.kind == Kind::BidiStream
            || matches!(self.method.name, "Lock" | "Campaign" | "Observe" | "Watch");
        state.counts.calls += u64::from(self.method.kind != Kind::BidiStream);
        // Cancelling is the usual way to end a call that waits.
        state.counts.errors += u64::from(code != Code::Ok && !(waits && code == Code::Cancelled));
        if !waits {
            let duration = now.saturating_duration_since(self.arrived);
            state.counts.micros = Some(duration.as_micros() as u64);
            state.counts.throttled_micros = state.phases[Phase::Admission as usize];
            if self.method.kind == Kind::Unary && duration >= self.activity.config.slow_threshold {
                let slow = self.slow_request(&state, code, now);
                self.activity.slow_requests.lock().push(slow);
            }
        }
        self.sample(&mut state, now);
    }

    /// Moves the counts since the previous sample to the tables.
    fn sample(&self, state: &mut CallState, now: Instant) {
        let counts = std::mem::take(&mut state.counts);
        let key = (state.scope == KeyScope::First).then(|| state.key.as_slice());
        let is_single_key =
            self.method.kind == Kind::Unary && state.range_end.as_slice().is_empty();
        self.record(state.client.clone(), key, is_single_key, counts, now);
    }

    fn record(
        &self,
        client: Client,
        key: Option<&[u8]>,
        is_single_key: bool,
        counts: CallCounts,
        now: Instant,
    ) {
        let (now, method) = (self.activity.uptime(now), self.method);
        self.activity.calls.record(Sample { now, method, client, key, is_single_key, counts });
    }

    fn slow_request(&self, state: &CallState, code: Code, now: Instant) -> SlowRequest {
        let since = |start: Instant| now.saturating_duration_since(start).as_micros() as u64;
        let [admission_micros, raft_micros, fsync_micros, apply_micros] = state.phases;
        SlowRequest {
            time: unix_micros(),
            client: Some(state.client.to_message()),
            method: self.method.name.to_owned(),
            key: state.key.to_bytes(),
            range_end: state.range_end.to_bytes(),
            code: GRPC_CODES[code as usize].to_owned(),
            bytes_in: state.counts.bytes_in,
            bytes_out: state.counts.bytes_out,
            total_micros: since(self.arrived),
            admission_micros,
            raft_micros,
            fsync_micros,
            apply_micros,
            send_micros: state.responded.map_or(0, since),
        }
    }

    fn audit_end(&self, log: &AuditLog, state: &CallState, status: &Status) {
        let audit = &state.audit;
        let class = audit.class.unwrap_or_else(|| AuditClass::of(self.method));
        let result = class.result(self.method, status);
        let is_wanted = match class {
            _ if result == AuditResult::Denied => !audit.has_logged_denial,
            AuditClass::Write => !audit.has_proposed,
            AuditClass::Admin => true,
            AuditClass::Read => log.includes_reads() && !audit.has_logged_denial,
            AuditClass::Routine => false,
        };
        if is_wanted {
            let (keys, target, error) = (&audit.keys, &audit.target, status.message());
            let event = AuditEvent { keys, target, result, error, ..AuditEvent::default() };
            self.audit(log, &state.client, event);
        }
    }

    fn audit(&self, log: &AuditLog, client: &Client, event: AuditEvent<'_>) {
        let [user, common_name, address] = client.names();
        log.record(&AuditEvent { user, common_name, address, method: self.method.name, ..event });
    }
}
