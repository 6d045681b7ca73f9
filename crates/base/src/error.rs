//! What the server may answer instead of a response: etcd's errors, and what each says.
//! [`crate::status`] gives them their codes.

macro_rules! errors {
    ($(#[$doc:meta])* $($name:ident => $text:literal,)*) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
        pub enum Error {
            $($name,)*
        }

        impl Error {
            /// Every error, for tables that must not lack one.
            pub const ALL: &[Error] = &[$(Error::$name,)*];

            /// What clients read.
            pub const fn text(self) -> &'static str {
                match self {
                    $(Error::$name => $text,)*
                }
            }
        }
    };
}

errors! {
    /// etcd's named errors (etcd v3.5.17 `api/v3rpc/rpctypes/error.go`). Those of contexts leave
    /// etcd with grpc-go's own texts.
    EmptyKey => "etcdserver: key is not provided",
    KeyNotFound => "etcdserver: key not found",
    ValueProvided => "etcdserver: value is provided",
    LeaseProvided => "etcdserver: lease is provided",
    TooManyOps => "etcdserver: too many operations in txn request",
    DuplicateKey => "etcdserver: duplicate key given in txn request",
    InvalidClientApiVersion => "etcdserver: invalid client api version",
    InvalidSortOption => "etcdserver: invalid sort option",
    Compacted => "etcdserver: mvcc: required revision has been compacted",
    FutureRev => "etcdserver: mvcc: required revision is a future revision",
    NoSpace => "etcdserver: mvcc: database space exceeded",
    LeaseNotFound => "etcdserver: requested lease not found",
    LeaseExist => "etcdserver: lease already exists",
    LeaseTtlTooLarge => "etcdserver: too large lease TTL",
    WatchCanceled => "etcdserver: watch canceled",
    MemberExist => "etcdserver: member ID already exist",
    PeerUrlExist => "etcdserver: Peer URLs already exists",
    MemberNotEnoughStarted =>
        "etcdserver: re-configuration failed due to not enough started members",
    MemberBadUrls => "etcdserver: given member URLs are invalid",
    MemberNotFound => "etcdserver: member not found",
    MemberNotLearner => "etcdserver: can only promote a learner member",
    LearnerNotReady => "etcdserver: can only promote a learner member which is in sync with leader",
    TooManyLearners => "etcdserver: too many learner members in cluster",
    RequestTooLarge => "etcdserver: request is too large",
    TooManyRequests => "etcdserver: too many requests",
    RootUserNotExist => "etcdserver: root user does not exist",
    RootRoleNotExist => "etcdserver: root user does not have root role",
    UserAlreadyExist => "etcdserver: user name already exists",
    UserEmpty => "etcdserver: user name is empty",
    UserNotFound => "etcdserver: user name not found",
    RoleAlreadyExist => "etcdserver: role name already exists",
    RoleNotFound => "etcdserver: role name not found",
    RoleEmpty => "etcdserver: role name is empty",
    AuthFailed => "etcdserver: authentication failed, invalid user ID or password",
    PermissionNotGiven => "etcdserver: permission not given",
    PermissionDenied => "etcdserver: permission denied",
    RoleNotGranted => "etcdserver: role is not granted to the user",
    PermissionNotGranted => "etcdserver: permission is not granted to the role",
    AuthNotEnabled => "etcdserver: authentication is not enabled",
    InvalidAuthToken => "etcdserver: invalid auth token",
    InvalidAuthMgmt => "etcdserver: invalid auth management",
    AuthOldRevision => "etcdserver: revision of auth store is old",
    NoLeader => "etcdserver: no leader",
    NotLeader => "etcdserver: not leader",
    LeaderChanged => "etcdserver: leader changed",
    NotCapable => "etcdserver: not capable",
    Stopped => "etcdserver: server stopped",
    Timeout => "etcdserver: request timed out",
    TimeoutDueToLeaderFail =>
        "etcdserver: request timed out, possibly due to previous leader failure",
    TimeoutDueToConnectionLost => "etcdserver: request timed out, possibly due to connection lost",
    TimeoutWaitAppliedIndex =>
        "etcdserver: request timed out, waiting for the applied index took too long",
    TimeoutLeaderTransfer => "etcdserver: request timed out, leader transfer took too long",
    Unhealthy => "etcdserver: unhealthy cluster",
    Corrupt => "etcdserver: corrupt cluster",
    NotSupportedForLearner => "etcdserver: rpc not supported for learner",
    BadLeaderTransferee => "etcdserver: bad leader transferee",
    ClusterVersionUnavailable => "etcdserver: cluster version not found during downgrade",
    WrongDowngradeVersionFormat => "etcdserver: wrong downgrade target version format",
    InvalidDowngradeTargetVersion => "etcdserver: invalid downgrade target version",
    DowngradeInProcess => "etcdserver: cluster has a downgrade job in progress",
    NoInflightDowngrade => "etcdserver: no inflight downgrade job",
    UnknownMethod => "etcdserver: unknown method",
    CanceledByClient => "context canceled",
    DeadlineExceeded => "context deadline exceeded",
    NotImplemented => "etcdserver: not implemented",
    NoPasswordUser => "auth: authentication failed, password was given for no password user",
    PasswordTooLong => "bcrypt: password length exceeds 72 bytes",
    VerifyOnlyKey => "auth: token signing attempted with verify-only key",
}

/// Result with etcd's errors.
pub type Result<T> = std::result::Result<T, Error>;

/// An error of the system in Go's words: lower case and without the number.
pub fn in_go(error: &std::io::Error) -> String {
    let text = error.to_string();
    text.split(" (os error").next().unwrap_or_default().to_lowercase()
}
