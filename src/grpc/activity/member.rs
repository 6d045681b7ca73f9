//! The statistics and the audit log of one member.

use crate::actors::handle::lease::{ExpiredLease, LeaseKeys};
use parking_lot::Mutex;
use rusd_base::clock::{Clock as _, SystemClock};
use rusd_base::ids::LeaseId;
use rusd_obs::audit::{AuditEvent, AuditKey, AuditLog};
use rusd_pb::rusdpb::stats_request::Section;
use rusd_pb::rusdpb::{Deletion, ReportResponse, SlowRequest, StatsResponse};
use rusd_state::lease::LeaseReader;
use rusd_stats::{CallRecorder, Client, Deletions, InlineKey, LeaseHolders, LeaseState, Recent};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Stands for the method in the records of an expired lease.
const LEASE_EXPIRE: &str = "LeaseExpire";

/// What an [`Activity`] is built from.
pub struct ActivityConfig {
    pub member_name: String,
    /// Whether the statistics service is offered.
    pub has_statistics: bool,
    /// Calls that take at least this long are listed as slow.
    pub slow_threshold: Duration,
    pub audit_log: Option<Arc<AuditLog>>,
}

/// The tables that calls are counted in. Each lock is held for one update or one copy.
pub struct Activity {
    pub(super) config: ActivityConfig,
    started: Instant,
    start_time: i64,
    pub(super) calls: CallRecorder,
    pub(super) slow_requests: Mutex<Recent<SlowRequest>>,
    deletions: Mutex<Deletions>,
    lease_holders: Mutex<LeaseHolders>,
}

/// The wall clock, in microseconds since the Unix epoch.
pub(super) fn unix_micros() -> i64 {
    SystemClock.unix().as_micros() as i64
}

/// A lease's keys as the audit log lists them.
pub(super) fn deleted_keys(keys: &LeaseKeys) -> Vec<AuditKey> {
    let deleted = |key: &_| AuditKey { op: "delete", key: Clone::clone(key), ..Default::default() };
    keys.first.iter().map(deleted).collect()
}

impl Activity {
    pub fn new(config: ActivityConfig) -> Activity {
        Activity {
            config,
            started: SystemClock.now(),
            start_time: unix_micros(),
            calls: CallRecorder::default(),
            slow_requests: Mutex::default(),
            deletions: Mutex::default(),
            lease_holders: Mutex::default(),
        }
    }

    pub fn has_statistics(&self) -> bool {
        self.config.has_statistics
    }

    /// Whether calls need a record, for the statistics or the audit log.
    pub fn records_calls(&self) -> bool {
        self.config.has_statistics || self.config.audit_log.is_some()
    }

    pub fn audit_log(&self) -> Option<&Arc<AuditLog>> {
        self.config.audit_log.as_ref()
    }

    /// Microseconds from the member's start until `now`.
    pub(super) fn uptime(&self, now: Instant) -> u64 {
        now.saturating_duration_since(self.started).as_micros() as u64
    }

    /// Records `deletion`, whose time, key and range end are filled in here.
    pub(super) fn deleted(&self, range: &AuditKey, deletion: Deletion) {
        let [key, range_end] = [&range.key, &range.range_end].map(|k| InlineKey::new(k).to_bytes());
        let deletion = Deletion { time: unix_micros(), key, range_end, ..deletion };
        self.deletions.lock().push(deletion);
    }

    pub fn lease_granted(&self, lease: i64, client: &Client, leases: &LeaseReader) {
        let now = self.uptime(SystemClock.now());
        let is_live = |id| leases.get(LeaseId(id)).is_some();
        self.lease_holders.lock().granted(lease, client, now, is_live);
    }

    pub fn lease_expired(&self, expired: ExpiredLease) {
        let ExpiredLease { id: LeaseId(lease), keys, revision } = expired;
        let listed = deleted_keys(&keys);
        if let Some(first) = listed.first() {
            let (method, keys_deleted) = (LEASE_EXPIRE.to_owned(), keys.count);
            let deletion = Deletion { method, keys_deleted, revision, lease, ..<_>::default() };
            self.deleted(first, deletion);
        }
        if let Some(log) = self.audit_log() {
            log.record(&AuditEvent {
                method: LEASE_EXPIRE,
                keys: &listed,
                keys_omitted: keys.omitted(),
                lease,
                deleted: keys.count,
                revision,
                ..AuditEvent::default()
            });
        }
    }

    /// All sections but the watchers, each with up to `rows(section)` rows. It blocks for
    /// milliseconds, and longer with many leases.
    pub fn report(
        &self,
        rows: impl Fn(Section) -> usize,
        leases: Option<&LeaseReader>,
    ) -> StatsResponse {
        self.extended_report(rows, 0, leases).stats.unwrap_or_default()
    }

    /// [`Activity::report`], and up to `client_prefixes` rows by client and prefix.
    pub(crate) fn extended_report(
        &self,
        rows: impl Fn(Section) -> usize,
        client_prefixes: usize,
        leases: Option<&LeaseReader>,
    ) -> ReportResponse {
        let uptime_micros = self.uptime(SystemClock.now());
        let tables = self.calls.snapshot(uptime_micros);
        let mut report = StatsResponse {
            member_name: self.config.member_name.clone(),
            start_time: self.start_time,
            uptime_micros,
            time: unix_micros(),
            clients: tables.clients(rows(Section::Clients)),
            prefixes: tables.prefixes(rows(Section::Prefixes)),
            hot_keys: tables.hot_keys(rows(Section::HotKeys)),
            slow_threshold_micros: self.config.slow_threshold.as_micros() as u64,
            ..tables.summary()
        };
        let client_prefixes = tables.client_prefixes(client_prefixes);
        let client_prefixes_evicted = tables.client_prefixes_evicted();
        drop(tables);
        report.deletions = self.deletions.lock().newest(rows(Section::Deletions));
        {
            let slow = self.slow_requests.lock();
            report.slow_requests = slow.newest(rows(Section::SlowRequests));
            report.slow_request_count = slow.count();
        }
        if let Some(leases) = leases.filter(|_| rows(Section::Leases) > 0) {
            let state_of = |id| {
                let ttl = leases.get(LeaseId(id))?;
                Some(LeaseState { ttl, keys: leases.count_keys(LeaseId(id), usize::MAX) as u64 })
            };
            let holders = self.lease_holders.lock().clone();
            report.lease_holders = holders.report(rows(Section::Leases), state_of);
            report.lease_count = leases.list().len() as u64;
        }
        ReportResponse {
            stats: Some(report),
            health: None,
            client_prefixes,
            client_prefixes_evicted,
        }
    }
}
