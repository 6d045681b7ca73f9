//! How long StoreActor's work took, for `/metrics`: the histograms are found once, at the start.

use prometheus::Histogram;
use rusd_base::error::{Error, Result};
use rusd_obs::metrics::metrics;
use rusd_pb::etcdserverpb as rpc;
use rusd_state::apply::{Reply, describe};
use rusd_state::replica::{AppliedEntry, EntryContent};
use std::time::Duration;

type Is = fn(&rpc::InternalRaftRequest) -> bool;

/// What etcd calls the requests that rusd applies (v3.5.17 `etcdserver/apply.go` Apply), and which
/// they are.
const OPS: [(&str, Is); 28] = [
    ("Range", |request| request.range.is_some()),
    ("Put", |request| request.put.is_some()),
    ("DeleteRange", |request| request.delete_range.is_some()),
    ("Txn", |request| request.txn.is_some()),
    ("Compaction", |request| request.compaction.is_some()),
    ("LeaseGrant", |request| request.lease_grant.is_some()),
    ("LeaseRevoke", |request| request.lease_revoke.is_some()),
    ("LeaseCheckpoint", |request| request.lease_checkpoint.is_some()),
    ("Alarm", |request| request.alarm.is_some()),
    ("ClusterVersionSet", |request| request.cluster_version_set.is_some()),
    ("ClusterMemberAttrSet", |request| request.cluster_member_attr_set.is_some()),
    ("Authenticate", |request| request.authenticate.is_some()),
    ("AuthEnable", |request| request.auth_enable.is_some()),
    ("AuthDisable", |request| request.auth_disable.is_some()),
    ("AuthUserAdd", |request| request.auth_user_add.is_some()),
    ("AuthUserDelete", |request| request.auth_user_delete.is_some()),
    ("AuthUserChangePassword", |request| request.auth_user_change_password.is_some()),
    ("AuthUserGrantRole", |request| request.auth_user_grant_role.is_some()),
    ("AuthUserGet", |request| request.auth_user_get.is_some()),
    ("AuthUserRevokeRole", |request| request.auth_user_revoke_role.is_some()),
    ("AuthRoleAdd", |request| request.auth_role_add.is_some()),
    ("AuthRoleGrantPermission", |request| request.auth_role_grant_permission.is_some()),
    ("AuthRoleGet", |request| request.auth_role_get.is_some()),
    ("AuthRoleRevokePermission", |request| request.auth_role_revoke_permission.is_some()),
    ("AuthRoleDelete", |request| request.auth_role_delete.is_some()),
    ("AuthUserList", |request| request.auth_user_list.is_some()),
    ("AuthRoleList", |request| request.auth_role_list.is_some()),
    // etcd has no name for this one.
    ("unknown", |request| request.auth_status.is_some()),
];

const V2_METHODS: [&str; 5] = ["POST", "PUT", "DELETE", "QGET", "SYNC"];

/// What etcd calls a request that is proposed.
pub(crate) fn name(request: &rpc::InternalRaftRequest) -> &'static str {
    let name = OPS.iter().find(|(_, is)| is(request)).map_or("unknown", |(name, _)| name);
    if request.auth_status.is_some() { "AuthStatus" } else { name }
}

/// Notes how long a request of that name took from its proposal to its answer. A refusal is an
/// answer, too (etcd v3.7.4 `etcdserver/v3_server.go` processInternalRaftRequestOnce).
pub(crate) fn answered(name: &str, took: Duration, answer: &Result<Reply>) {
    use Error::{DeadlineExceeded, Stopped, Timeout, TimeoutDueToLeaderFail};
    let is_lost =
        matches!(answer, Err(DeadlineExceeded | Stopped | Timeout | TimeoutDueToLeaderFail));
    let success = if is_lost { "false" } else { "true" };
    metrics().request_duration.with_label_values(&[name, success]).observe(took.as_secs_f64());
}

/// The histograms of applies.
#[derive(Default)]
pub(super) struct Timings {
    /// By place in [`OPS`]: failed, succeeded. Made when first needed, as in etcd.
    applies: [[Option<Histogram>; 2]; OPS.len()],
}

impl Timings {
    /// Notes that an entry took so long to apply, which is worth a warning if it is more than
    /// `expected`.
    pub(super) fn applied(&mut self, took: Duration, applied: &AppliedEntry, expected: Duration) {
        match &applied.content {
            EntryContent::V3(request) => {
                if took > expected {
                    warn_slow(took, expected, request, &applied.result);
                }
                let Some(op) = OPS.iter().position(|(_, is)| is(request)) else { return };
                let success = matches!(applied.result, Ok(_) | Err(Error::Compacted));
                let histogram = &mut self.applies[op][usize::from(success)];
                let histogram =
                    histogram.get_or_insert_with(|| durations("v3", OPS[op].0, success));
                histogram.observe(took.as_secs_f64());
            }
            EntryContent::V2(request) => {
                let refused = matches!(&applied.result, Ok(Reply::Tree(told)) if told.is_err());
                let method = V2_METHODS.into_iter().find(|it| *it == request.method);
                durations("v2", method.unwrap_or("unknown"), !refused).observe(took.as_secs_f64());
            }
            EntryContent::Nothing | EntryContent::Change(_) => {}
        }
    }
}

fn durations(api: &str, operation: &str, success: bool) -> Histogram {
    metrics().apply_duration.with_label_values(&[api, operation, &success.to_string()])
}

/// (etcd v3.5.17 `server/etcdserver/util.go` warnOfExpensiveRequest)
fn warn_slow(
    took: Duration,
    expected: Duration,
    request: &rpc::InternalRaftRequest,
    result: &Result<Reply>,
) {
    metrics().slow_apply.inc();
    let size = result.as_ref().map_or(0, Reply::encoded_len);
    tracing::warn!(
        took = ?took,
        "expected-duration" = ?expected,
        prefix = "",
        request = %describe::request(request),
        response = %format_args!("size:{size}"),
        error = result.as_ref().err().map(tracing::field::debug),
        "apply request took too long"
    );
}
