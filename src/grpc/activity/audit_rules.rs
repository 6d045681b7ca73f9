//! Which calls the audit log has, and how it names their subjects and results.

use rusd_base::error::Error;
use rusd_obs::audit::AuditResult;
use rusd_pb::etcdserverpb as rpc;
use rusd_pb::methods::Method;
use tonic::{Code, Status};

/// When a call is audited. A denied call always is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum AuditClass {
    /// Always. It changes keys or leases, and does so only through proposals.
    Write,
    /// Always.
    Admin,
    /// With `--audit-log-reads`.
    Read,
    /// Never: health checks and renewals, and watch streams, whose watchers are audited instead.
    Routine,
}

impl AuditClass {
    /// A Txn is a read until its handler finds a write in it, and likewise an Alarm.
    pub(super) fn of(method: &Method) -> AuditClass {
        match method.name {
            "Put" | "DeleteRange" | "LeaseGrant" | "LeaseRevoke" | "Lock" | "Unlock"
            | "Campaign" | "Proclaim" | "Resign" => AuditClass::Write,
            "Range" | "RangeStream" | "Txn" | "LeaseTimeToLive" | "LeaseLeases" | "Leader"
            | "Observe" | "MemberList" | "Alarm" | "Status" | "Hash" | "HashKV" | "AuthStatus"
            | "Stats" | "Report" => AuditClass::Read,
            "Watch" | "LeaseKeepAlive" | "Check" => AuditClass::Routine,
            _ => AuditClass::Admin,
        }
    }

    /// The result of a call of this class that ended with `status`, apart from its proposals.
    pub(super) fn result(self, method: &Method, status: &Status) -> AuditResult {
        match result_of_status(status) {
            _ if is_caller_unknown(method, status) => AuditResult::Denied,
            AuditResult::Unknown if self != AuditClass::Admin => AuditResult::Failed,
            result => result,
        }
    }
}

/// The result of a proposal that ended with `error`.
pub fn result_of_proposal(error: Error) -> AuditResult {
    match error {
        // As in etcd, the write that exceeds the quota is applied, and still gets this error.
        Error::NoSpace => AuditResult::Unknown,
        _ => result_of_status(&error.into()),
    }
}

/// Whether the user that was not found is the caller, as when a certificate names no user.
fn is_caller_unknown(method: &Method, status: &Status) -> bool {
    let looks_up_a_user =
        method.name.starts_with("User") && !matches!(method.name, "UserAdd" | "UserList");
    !looks_up_a_user
        && [Error::UserNotFound.text(), "auth: user not found"].contains(&status.message())
}

pub(super) fn result_of_status(status: &Status) -> AuditResult {
    use Error::{
        AuthFailed, AuthOldRevision, InvalidAuthToken, NoPasswordUser, PermissionDenied, UserEmpty,
    };
    // By text: the Lock, Election and Maintenance services give these errors the code Unknown, and
    // the last one has `auth:` before them.
    let text = |message: &'static str| message.trim_start_matches("etcdserver:");
    let denials = [
        AuthFailed,
        AuthOldRevision,
        InvalidAuthToken,
        NoPasswordUser,
        PermissionDenied,
        UserEmpty,
    ];
    match status.code() {
        Code::Ok => AuditResult::Ok,
        Code::Unauthenticated => AuditResult::Denied,
        _ if denials.iter().any(|error| status.message().ends_with(text(error.text()))) => {
            AuditResult::Denied
        }
        Code::InvalidArgument
        | Code::NotFound
        | Code::AlreadyExists
        | Code::FailedPrecondition
        | Code::OutOfRange
        | Code::ResourceExhausted
        | Code::Unimplemented => AuditResult::Failed,
        _ => AuditResult::Unknown,
    }
}

/// The user or role that an entry of the Auth service is about.
pub fn admin_target(entry: &rpc::InternalRaftRequest) -> Option<String> {
    let range = |key: &[u8], end: &[u8]| {
        format!("key \"{}\" range_end \"{}\"", key.escape_ascii(), end.escape_ascii())
    };
    macro_rules! describe {
        ($($field:ident($request:ident) => $text:expr,)*) => {$(
            if let Some($request) = &entry.$field {
                return Some($text);
            }
        )*};
    }
    describe! {
        auth_user_add(r) => format!("user {}", r.name),
        auth_user_get(r) => format!("user {}", r.name),
        auth_user_delete(r) => format!("user {}", r.name),
        auth_user_change_password(r) => format!("user {}", r.name),
        auth_user_grant_role(r) => format!("user {} role {}", r.user, r.role),
        auth_user_revoke_role(r) => format!("user {} role {}", r.name, r.role),
        auth_role_add(r) => format!("role {}", r.name),
        auth_role_get(r) => format!("role {}", r.role),
        auth_role_delete(r) => format!("role {}", r.role),
        auth_role_grant_permission(r) => {
            let perm = r.perm.clone().unwrap_or_default();
            let access = perm.perm_type().as_str_name();
            format!("role {} {access} {}", r.name, range(&perm.key, &perm.range_end))
        },
        auth_role_revoke_permission(r) => {
            format!("role {} {}", r.role, range(&r.key, &r.range_end))
        },
    }
    None
}
