//! The gRPC status codes of etcd's errors.

use crate::error::Error;
use crate::release;
use tonic::{Code, Status};

/// The code of an error, as etcd v3.5.17 puts it on the wire.
///
/// etcd answers `MemberNotEnoughStarted` and `TooManyRequests` with Unknown: its table translates
/// them to the client's error values, which carry no gRPC status.
pub fn code(error: Error) -> Code {
    use Code::*;
    match error {
        // (etcd v3.6.17 `rpctypes/error.go`)
        Error::NotCapable | Error::NotSupportedForLearner | Error::ClusterVersionUnavailable
            if release::minor().refuses_for_good =>
        {
            FailedPrecondition
        }
        Error::EmptyKey
        | Error::KeyNotFound
        | Error::ValueProvided
        | Error::LeaseProvided
        | Error::TooManyOps
        | Error::DuplicateKey
        | Error::InvalidClientApiVersion
        | Error::InvalidSortOption
        | Error::MemberBadUrls
        | Error::RequestTooLarge
        | Error::UserEmpty
        | Error::RoleEmpty
        | Error::AuthFailed
        | Error::PermissionNotGiven
        | Error::InvalidAuthMgmt
        | Error::AuthOldRevision
        | Error::WrongDowngradeVersionFormat
        | Error::InvalidDowngradeTargetVersion => InvalidArgument,
        Error::Compacted | Error::FutureRev | Error::LeaseTtlTooLarge => OutOfRange,
        Error::NoSpace => ResourceExhausted,
        Error::LeaseNotFound | Error::MemberNotFound => NotFound,
        Error::LeaseExist
        | Error::MemberExist
        | Error::PeerUrlExist
        | Error::MemberNotLearner
        | Error::LearnerNotReady
        | Error::TooManyLearners
        | Error::RootUserNotExist
        | Error::RootRoleNotExist
        | Error::UserAlreadyExist
        | Error::UserNotFound
        | Error::RoleAlreadyExist
        | Error::RoleNotFound
        | Error::RoleNotGranted
        | Error::PermissionNotGranted
        | Error::AuthNotEnabled
        | Error::NotLeader
        | Error::BadLeaderTransferee
        | Error::DowngradeInProcess
        | Error::NoInflightDowngrade => FailedPrecondition,
        Error::WatchCanceled | Error::CanceledByClient => Cancelled,
        Error::MemberNotEnoughStarted
        | Error::TooManyRequests
        | Error::TimeoutLeaderTransfer
        | Error::UnknownMethod
        | Error::NoPasswordUser
        | Error::PasswordTooLong
        | Error::VerifyOnlyKey => Unknown,
        Error::PermissionDenied => PermissionDenied,
        Error::InvalidAuthToken => Unauthenticated,
        Error::NoLeader
        | Error::LeaderChanged
        | Error::NotCapable
        | Error::Stopped
        | Error::Timeout
        | Error::TimeoutDueToLeaderFail
        | Error::TimeoutDueToConnectionLost
        | Error::TimeoutWaitAppliedIndex
        | Error::Unhealthy
        | Error::NotSupportedForLearner
        | Error::ClusterVersionUnavailable => Unavailable,
        Error::Corrupt => DataLoss,
        Error::DeadlineExceeded => DeadlineExceeded,
        Error::NotImplemented => Unimplemented,
    }
}

impl From<Error> for Status {
    fn from(error: Error) -> Status {
        Status::new(code(error), error.text())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Name, code as Go prints it, text; extracted from etcd v3.5.17 `v3rpc/rpctypes/error.go`.
    const FACTS: &str = include_str!("status_facts.txt");

    /// Go's names, where they differ from `Debug` of tonic's.
    fn go_name(code: Code) -> String {
        match code {
            Code::Cancelled => "Canceled".to_owned(),
            code => format!("{code:?}"),
        }
    }

    #[test]
    fn the_table_is_etcds() {
        let table: Vec<String> = Error::ALL
            .iter()
            .map(|error| format!("{error:?}\t{}\t{}", go_name(code(*error)), error.text()))
            .collect();
        assert_eq!(table, FACTS.lines().collect::<Vec<_>>());
    }
}
