//! The errors that etcd's clients recognize by their text, and the methods that are not served.

use quorate_core::internal::etcd::Fault;
use tonic::{Code, Status};

macro_rules! errors {
    ($($name:ident = $code:ident $text:literal,)+) => {
        /// An error of etcd. Code and text are part of its protocol.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub enum Error {
            $(#[doc = $text] $name,)+
        }

        impl From<Error> for Status {
            fn from(error: Error) -> Self {
                match error {
                    $(Error::$name => Self::new(Code::$code, $text),)+
                }
            }
        }
    };
}

errors! {
    EmptyKey = InvalidArgument "etcdserver: key is not provided",
    KeyNotFound = InvalidArgument "etcdserver: key not found",
    ValueProvided = InvalidArgument "etcdserver: value is provided",
    LeaseProvided = InvalidArgument "etcdserver: lease is provided",
    TooManyOperations = InvalidArgument "etcdserver: too many operations in txn request",
    DuplicateKey = InvalidArgument "etcdserver: duplicate key given in txn request",
    InvalidSort = InvalidArgument "etcdserver: invalid sort option",
    TooLarge = InvalidArgument "etcdserver: request is too large",
    Compacted = OutOfRange "etcdserver: mvcc: required revision has been compacted",
    FutureRevision = OutOfRange "etcdserver: mvcc: required revision is a future revision",
    NoSpace = ResourceExhausted "etcdserver: mvcc: database space exceeded",
    TooManyRequests = ResourceExhausted "etcdserver: too many requests",
    LeaseNotFound = NotFound "etcdserver: requested lease not found",
    LeaseExists = FailedPrecondition "etcdserver: lease already exists",
    TtlTooLarge = OutOfRange "etcdserver: too large lease TTL",
    NoUser = InvalidArgument "etcdserver: user name is empty",
    AuthenticationFailed = InvalidArgument "etcdserver: authentication failed, invalid user ID or password",
    AuthenticationOff = FailedPrecondition "etcdserver: authentication is not enabled",
    InvalidToken = Unauthenticated "etcdserver: invalid auth token",
    PermissionDenied = PermissionDenied "etcdserver: permission denied",
    NoLeader = Unavailable "etcdserver: no leader",
    Timeout = Unavailable "etcdserver: request timed out",
    SessionExpired = Unknown "mutex: session is expired",
    ElectionNotLeader = Unknown "election: not leader",
    ElectionNoLeader = Unknown "election: no leader",
    MissingLeaderKey = Unknown "\"leader\" field must be provided",
}

impl From<Fault> for Error {
    fn from(fault: Fault) -> Self {
        match fault {
            Fault::Compacted => Self::Compacted,
            Fault::FutureRevision => Self::FutureRevision,
            Fault::KeyNotFound => Self::KeyNotFound,
            Fault::LeaseNotFound => Self::LeaseNotFound,
            Fault::LeaseExists => Self::LeaseExists,
            Fault::TtlTooLarge => Self::TtlTooLarge,
        }
    }
}

/// The gRPC and HTTP path prefixes of unsupported methods, with the command to use instead.
const INSTEAD: [(&str, &str, &str); 11] = [
    ("Cluster/MemberAdd", "cluster/member/add", "quorate member add --help"),
    ("Cluster/MemberRemove", "cluster/member/remove", "quorate member remove --help"),
    ("Cluster/MemberPromote", "cluster/member/promote", "quorate member promote --help"),
    ("Cluster/", "cluster/", "quorate member --help"),
    ("Maintenance/MoveLeader", "maintenance/transfer-leadership", "quorate member transfer --help"),
    ("Maintenance/Snapshot", "maintenance/snapshot", "quorate snapshot save --help"),
    ("Maintenance/Hash", "maintenance/hash", "quorate status"),
    ("Maintenance/Alarm", "maintenance/alarm", "quorate quota set --help"),
    ("Auth/User", "auth/user/", "quorate account --help"),
    ("Auth/Role", "auth/role/", "quorate role --help"),
    ("Auth/", "auth/", "quorate account --help"),
];

/// Returns the error for an unsupported method, given its gRPC path or its HTTP path after the
/// version.
#[must_use]
pub fn unsupported(path: &str) -> Status {
    let method = path.strip_prefix("/etcdserverpb.").unwrap_or(path);
    let instead =
        INSTEAD.iter().find(|(grpc, http, _)| method.starts_with(grpc) || method.starts_with(http));
    let hint = instead.map_or("see docs/guides/etcd.md".to_owned(), |it| format!("see `{}`", it.2));
    let method: String = method.chars().take(100).collect();
    Status::unimplemented(format!("Quorate does not serve etcd's {method}: {hint}"))
}
