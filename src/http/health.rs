//! `/health`, `/livez` and `/readyz`.

use crate::actors::handle::NodeHandle;
use crate::actors::handle::tree::Refusal;
use crate::http::text::query;
use axum::body::Body;
use axum::http::{HeaderValue, Method, Response, StatusCode, Uri, header};
use rusd_base::error::{Error, Result};
use rusd_base::release;
use rusd_cluster::lifecycle::{Lifecycle, State};
use rusd_obs::metrics::metrics;
use rusd_pb::etcdserverpb::{AlarmType, Request};
use rusd_transport::response::{Answer, allow, failure, plain};
use std::fmt::Write;
use std::sync::Arc;
use std::time::Duration;

/// etcd's request timeout at default flags: 5 s and two election timeouts.
pub const REQUEST_TIMEOUT: Duration = Duration::from_secs(7);

/// How long the v2 tree may take.
const V2_TIMEOUT: Duration = Duration::from_secs(1);

/// A serializable read of at most one key from the local store.
pub type LocalRead = Arc<dyn Fn() -> Result<()> + Send + Sync>;

const CORRUPTION: &str = "data_corruption";
const SERIALIZABLE: &str = "serializable_read";
const LINEARIZABLE: &str = "linearizable_read";
const NON_LEARNER: &str = "non_learner";
/// Checks of `/livez`.
pub(crate) const LIVEZ: [&str; 1] = [SERIALIZABLE];
/// Checks of `/readyz`, the last one in newer releases only.
const READYZ: [&str; 4] = [CORRUPTION, SERIALIZABLE, LINEARIZABLE, NON_LEARNER];

/// Checks of `/readyz` in this release.
pub(crate) fn readyz() -> &'static [&'static str] {
    &READYZ[..if release::since(19) { 4 } else { 3 }]
}

/// What the checks look at.
#[derive(Clone)]
pub(crate) struct Health {
    pub node: NodeHandle,
    pub local_read: LocalRead,
    pub request_timeout: Duration,
    /// Whether `/health` asks the v2 tree.
    pub v2: bool,
}

/// The page of `/health`: well without a reason against it.
pub(crate) fn answer(reason: Option<String>) -> Response<Body> {
    let healthy = reason.is_none();
    let body = serde_json::json!({
        "health": healthy.to_string(),
        "reason": reason.unwrap_or_default(),
    })
    .to_string();
    if healthy {
        metrics().health_success.inc();
        return plain(StatusCode::OK, body);
    }
    metrics().health_failures.inc();
    tracing::warn!(output = %body, "status-code" = 503, "/health error");
    failure(StatusCode::SERVICE_UNAVAILABLE, &body)
}

impl Health {
    fn lifecycle(&self) -> Lifecycle {
        self.node.state().lifecycle.get()
    }

    async fn read(&self, serializable: bool) -> Result<()> {
        // A restart would not help a member that waits for a store, so it counts as alive.
        if serializable && self.lifecycle().is(State::Repairing) {
            return Ok(());
        }
        if !serializable {
            let wait = self.node.linearizable_read_notify();
            tokio::time::timeout(self.request_timeout, wait)
                .await
                .unwrap_or(Err(Error::DeadlineExceeded))?;
        }
        (self.local_read)()
    }

    /// Reads the root of the v2 tree through the log (etcd v3.5.17 `etcdhttp/health.go`
    /// checkV2API).
    async fn read_v2(&self) -> std::result::Result<(), String> {
        let Some(tree) = self.node.v2_tree() else { return Ok(()) };
        let request = Request { method: "QGET".to_owned(), ..Request::default() };
        match tokio::time::timeout(V2_TIMEOUT, tree.apply_to_tree(request)).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(Refusal::Member(error))) => Err(error.text().to_owned()),
            Ok(Err(Refusal::Tree(error))) => Err(error.to_string()),
            Err(_) => Err(Error::Timeout.text().to_owned()),
        }
    }

    /// `None` when healthy, else the reason.
    async fn reason(&self, excluded: &[String], serializable: bool) -> Option<String> {
        for alarm in self.node.alarms() {
            let kind = AlarmType::try_from(alarm.alarm).ok();
            if kind.is_some_and(|kind| excluded.iter().any(|name| name == kind.as_str_name())) {
                continue;
            }
            let reason = match kind {
                Some(AlarmType::Nospace) => "ALARM NOSPACE",
                Some(AlarmType::Corrupt) => "ALARM CORRUPT",
                _ => "ALARM UNKNOWN",
            };
            tracing::warn!(alarm = reason, "serving /health false due to an alarm");
            return Some(reason.to_owned());
        }
        let faults = self.lifecycle().faults();
        let (full, others): (Vec<_>, Vec<_>) =
            faults.partition(|state| *state == State::OutOfSpace);
        if !full.is_empty() && !excluded.iter().any(|name| name == AlarmType::Nospace.as_str_name())
        {
            tracing::warn!("serving /health false; no space left on device");
            return Some("ALARM NOSPACE".to_owned());
        }
        if !serializable && let Some(state) = others.first() {
            return Some(state.description().to_owned());
        }
        if let Some(phase) = self.lifecycle().join_phase() {
            return (!serializable).then(|| phase.description().to_owned());
        }
        if !serializable && self.node.raft_status().leader.0 == 0 {
            tracing::warn!("serving /health false; no leader");
            return Some("RAFT NO LEADER".to_owned());
        }
        // A liveness probe must pass while nothing goes through the log.
        if self.v2 && (!serializable || full.is_empty() && others.is_empty()) {
            let error = self.read_v2().await.err()?;
            tracing::warn!(%error, "serving /health false; QGET fails");
            return Some(format!("QGET ERROR:{error}"));
        }
        let error = self.read(serializable).await.err()?.text();
        tracing::warn!(%error, "serving /health false; Range fails");
        Some(format!("RANGE ERROR:{error}"))
    }

    pub async fn health(&self, method: &Method, uri: &Uri) -> Answer {
        allow(method, "GET")
            .inspect_err(|_| tracing::warn!("status-code" = 405, "/health error"))?;
        let excluded = query(uri.query(), "exclude");
        let serializable = query(uri.query(), "serializable").first().is_some_and(|v| v == "true");
        let reason = self.reason(&excluded, serializable).await;
        Ok(answer(reason))
    }

    async fn check(&self, name: &str) -> std::result::Result<(), String> {
        match name {
            CORRUPTION => {
                let raised = self.node.alarms();
                if raised.iter().any(|one| one.alarm == AlarmType::Corrupt as i32) {
                    return Err("alarm activated: CORRUPT".to_owned());
                }
                Ok(())
            }
            NON_LEARNER if self.node.raft_status().is_learner => {
                Err("not supported for learner".to_owned())
            }
            NON_LEARNER => Ok(()),
            LINEARIZABLE => {
                if let Some(phase) = self.lifecycle().join_phase() {
                    return Err(phase.description().to_owned());
                }
                // A read at a stalled member would outlast the probe's timeout.
                let fault = self.node.state().lifecycle.wait_for(|now| now.unready().is_some());
                let read = tokio::select! {
                    biased;
                    () = fault => Err(Error::Unhealthy),
                    read = self.read(false) => read,
                };
                let read = read.map_err(|error| error.text());
                let unready = self.lifecycle().unready();
                unready.map_or(read, |state| Err(state.description())).map_err(str::to_owned)
            }
            _ => self.read(true).await.map_err(|error| error.text().to_owned()),
        }
    }

    /// Answers `/livez`, `/readyz` and the pages of single checks.
    pub async fn checks(
        &self,
        kind: &str,
        names: &[&str],
        single: bool,
        method: &Method,
        uri: &Uri,
    ) -> Answer {
        allow(method, "GET").inspect_err(|_| {
            tracing::warn!(path = uri.path(), "status-code" = 405, "Health request error");
        })?;
        let excluded = if single { Vec::new() } else { query(uri.query(), "exclude") };
        let missing: Vec<_> = excluded
            .iter()
            .filter(|name| !name.is_empty() && !names.contains(&name.as_str()))
            .map(|name| format!("{name:?}"))
            .collect();
        if !missing.is_empty() {
            tracing::warn!(
                "missing-health-checks" = %missing.join(","),
                "some health checks cannot be excluded"
            );
        }
        let (mut report, mut failed) = (String::new(), false);
        for name in names.iter().filter(|name| !excluded.iter().any(|one| one == *name)) {
            let result = self.check(name).await;
            let status = if result.is_ok() { "success" } else { "error" };
            // Writing to a String cannot fail.
            let _ = match &result {
                Ok(()) => writeln!(report, "[+]{name} ok"),
                Err(error) => writeln!(report, "[-]{name} failed: {error}"),
            };
            failed |= result.is_err();
            metrics().healthcheck.with_label_values(&[kind, name]).set(result.is_ok().into());
            metrics().healthchecks.with_label_values(&[kind, name, status]).inc();
        }
        if failed {
            tracing::error!(
                path = uri.path(),
                reason = %report,
                "status-code" = 503,
                "Health check error"
            );
            return Ok(failure(StatusCode::SERVICE_UNAVAILABLE, &report));
        }
        if query(uri.query(), "verbose").is_empty() {
            report.clear();
        }
        report.push_str("ok\n");
        let mut response = plain(StatusCode::OK, report);
        let nosniff = HeaderValue::from_static("nosniff");
        response.headers_mut().insert(header::X_CONTENT_TYPE_OPTIONS, nosniff);
        Ok(response)
    }
}
