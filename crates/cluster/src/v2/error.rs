//! Why an operation was refused.

use rusd_base::gojson;

/// etcd's numbers for errors of the store and of requests to it
/// (etcd v3.5.17 `server/etcdserver/api/v2error/error.go`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u16)]
pub enum Code {
    KeyNotFound = 100,
    TestFailed = 101,
    NotFile = 102,
    NotDir = 104,
    NodeExist = 105,
    RootReadOnly = 107,
    DirNotEmpty = 108,
    Unauthorized = 110,
    PrevValueRequired = 201,
    TtlNotANumber = 202,
    IndexNotANumber = 203,
    InvalidField = 209,
    InvalidForm = 210,
    RefreshValue = 211,
    RefreshTtlRequired = 212,
    RaftInternal = 300,
    EventIndexCleared = 401,
}

impl Code {
    /// etcd's words for it.
    pub fn message(self) -> &'static str {
        match self {
            Code::KeyNotFound => "Key not found",
            Code::TestFailed => "Compare failed",
            Code::NotFile => "Not a file",
            Code::NotDir => "Not a directory",
            Code::NodeExist => "Key already exists",
            Code::RootReadOnly => "Root is read only",
            Code::DirNotEmpty => "Directory not empty",
            Code::Unauthorized => "The request requires user authentication",
            Code::PrevValueRequired => "PrevValue is Required in POST form",
            Code::TtlNotANumber => "The given TTL in POST form is not a number",
            Code::IndexNotANumber => "The given index in POST form is not a number",
            Code::InvalidField => "Invalid field",
            Code::InvalidForm => "Invalid POST form",
            Code::RefreshValue => "Value provided on refresh",
            Code::RefreshTtlRequired => "A TTL must be provided on refresh",
            Code::RaftInternal => "Raft Internal Error",
            Code::EventIndexCleared => "The event in requested index is outdated and cleared",
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// One that etcd has a number for.
    #[error("{} ({cause})", code.message())]
    Coded {
        code: Code,
        /// Where, mostly a path.
        cause: String,
        /// The store's index at that moment.
        index: u64,
    },
    /// An update of a directory, for which etcd 3.5 has no number.
    #[error("nodePath {path} : Not a file ()")]
    UpdateOfDir { path: String },
    /// More than [`super::LEVELS_MAX`] levels. Only rusd says so.
    #[error("the path has more than {} levels", super::LEVELS_MAX)]
    TooDeep,
    /// A request of the kind that members make for each other.
    #[error("received response with no Event/Watcher")]
    NoAnswer,
    /// A request whose method is none.
    #[error("etcdserver: unknown method")]
    UnknownMethod,
}

impl Error {
    /// `index` is the store's; 0 where it was not asked.
    pub fn new(code: Code, cause: &[u8], index: u64) -> Error {
        Error::Coded { code, cause: gojson::readable(cause).into_owned(), index }
    }

    /// The same at another index.
    pub(super) fn at(self, at: u64) -> Error {
        match self {
            Error::Coded { code, cause, .. } => Error::Coded { code, cause, index: at },
            other => other,
        }
    }

    /// etcd's number for it, if it has one.
    pub fn code(&self) -> Option<Code> {
        match self {
            Error::Coded { code, .. } => Some(*code),
            _ => None,
        }
    }
}
