//! Table of all errors that a client can receive, with gRPC code and text.
//!
//! Clients compare the text, so it is etcd's byte for byte, including capital letters. The code is
//! the one that etcd 3.7.3 sends, which is not always the one that it declares: etcd returns `not
//! enough started members` and `too many requests` as an error type without a gRPC status, so gRPC
//! sends them as `Unknown`. The same applies to errors for which etcd declares no code.

use std::borrow::Cow;

macro_rules! codes {
    ($($(#[$doc:meta])* $name:ident = $number:literal,)*) => {
        /// The codes of gRPC.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
        #[repr(i32)]
        pub enum Code {
            $($(#[$doc])* $name = $number,)*
        }

        impl Code {
            /// Returns gRPC's name of the code, as Go prints it.
            pub fn name(self) -> &'static str {
                match self {
                    $(Code::$name => stringify!($name),)*
                }
            }

            /// Returns the code for a number, or `Unknown` if gRPC does not define it.
            pub fn from_number(number: i32) -> Code {
                match number {
                    $($number => Code::$name,)*
                    _ => Code::Unknown,
                }
            }
        }
    };
}

codes! {
    OK = 0,
    Canceled = 1,
    Unknown = 2,
    /// The request is invalid in any state.
    InvalidArgument = 3,
    DeadlineExceeded = 4,
    NotFound = 5,
    AlreadyExists = 6,
    /// The client is authenticated, but may not do this.
    PermissionDenied = 7,
    ResourceExhausted = 8,
    /// The current state does not allow the request.
    FailedPrecondition = 9,
    Aborted = 10,
    /// A compacted or future revision.
    OutOfRange = 11,
    Unimplemented = 12,
    Internal = 13,
    /// A transient condition; the client may retry.
    Unavailable = 14,
    DataLoss = 15,
    Unauthenticated = 16,
}

/// Prefix of the texts of errors that etcd does not have.
pub const QUORATE_PREFIX: &str = "quorate: ";

macro_rules! errors {
    ($($(#[$doc:meta])* $name:ident, $code:ident, $text:literal;)*) => {
        /// An error for a client. `code()` returns its gRPC code, `Display` writes its text.
        #[derive(Clone, Debug, PartialEq, Eq, Hash)]
        pub enum Error {
            $($(#[$doc])* #[doc = concat!("`", $text, "`")] $name,)*
            /// A rejected request for which etcd has no error. The code is `FailedPrecondition`;
            /// the text begins with [`QUORATE_PREFIX`].
            Refused(Cow<'static, str>),
            /// The same with the code `ResourceExhausted`, which no client repeats by itself.
            Exhausted(Cow<'static, str>),
            /// An error of the table together with its reason. Clients compare code and text, so
            /// these do not change; the reason is sent in the metadata of the response.
            Explained {
                /// Never an `Explained` itself.
                error: Box<Error>,
                /// One line of text.
                reason: String,
            },
            /// Any other error. The code is `Unknown`.
            Other(Cow<'static, str>),
        }

        impl Error {
            /// All errors of the table, in its order.
            pub const ALL: &'static [Error] = &[$(Error::$name,)*];

            /// Returns the gRPC code that etcd sends.
            pub fn code(&self) -> Code {
                match self {
                    $(Error::$name => Code::$code,)*
                    Error::Explained { error, .. } => error.code(),
                    Error::Refused(_) => Code::FailedPrecondition,
                    Error::Exhausted(_) => Code::ResourceExhausted,
                    Error::Other(_) => Code::Unknown,
                }
            }

            /// Returns the text that etcd sends.
            pub fn text(&self) -> &str {
                match self {
                    $(Error::$name => $text,)*
                    Error::Explained { error, .. } => error.text(),
                    Error::Refused(text) | Error::Exhausted(text) | Error::Other(text) => text,
                }
            }
        }
    };
}

errors! {
    // Invalid requests.
    EmptyKey, InvalidArgument, "etcdserver: key is not provided";
    KeyNotFound, InvalidArgument, "etcdserver: key not found";
    ValueProvided, InvalidArgument, "etcdserver: value is provided";
    LeaseProvided, InvalidArgument, "etcdserver: lease is provided";
    TooManyOps, InvalidArgument, "etcdserver: too many operations in txn request";
    DuplicateKey, InvalidArgument, "etcdserver: duplicate key given in txn request";
    InvalidClientApiVersion, InvalidArgument, "etcdserver: invalid client api version";
    InvalidSortOption, InvalidArgument, "etcdserver: invalid sort option";
    RequestTooLarge, InvalidArgument, "etcdserver: request is too large";
    /// Only Quorate; etcd would send the response, or run out of memory.
    ResponseTooLarge, ResourceExhausted,
        "response is too large: request fewer keys, with a limit or in a range stream";
    /// RangeStream only.
    RangeStreamSortOrder, Unimplemented, "RangeStream does not support custom sort orders";
    /// RangeStream only.
    RangeStreamRevisionFilters, Unimplemented, "RangeStream does not support revision filters";

    // Store.
    Compacted, OutOfRange, "etcdserver: mvcc: required revision has been compacted";
    FutureRevision, OutOfRange, "etcdserver: mvcc: required revision is a future revision";
    NoSpace, ResourceExhausted, "etcdserver: mvcc: database space exceeded";
    Corrupt, DataLoss, "etcdserver: corrupt cluster";

    // Leases.
    LeaseNotFound, NotFound, "etcdserver: requested lease not found";
    LeaseExists, FailedPrecondition, "etcdserver: lease already exists";
    LeaseTtlTooLarge, OutOfRange, "etcdserver: too large lease TTL";
    /// A member that is no longer the leader received a renewal. etcd's text has no prefix.
    NotPrimary, Unknown, "not a primary lessor";

    // Watches.
    WatchCanceled, Canceled, "etcdserver: watch canceled";

    // Members.
    MemberExists, FailedPrecondition, "etcdserver: member ID already exist";
    PeerUrlExists, FailedPrecondition, "etcdserver: Peer URLs already exists";
    /// Declared as FailedPrecondition, sent as Unknown.
    MemberNotEnoughStarted, Unknown,
        "etcdserver: re-configuration failed due to not enough started members";
    MemberBadUrls, InvalidArgument, "etcdserver: given member URLs are invalid";
    MemberNotFound, NotFound, "etcdserver: member not found";
    MemberNotLearner, FailedPrecondition, "etcdserver: can only promote a learner member";
    LearnerNotReady, FailedPrecondition,
        "etcdserver: can only promote a learner member which is in sync with leader";
    TooManyLearners, FailedPrecondition, "etcdserver: too many learner members in cluster";
    ClusterIdMismatch, FailedPrecondition, "etcdserver: cluster ID mismatch";

    // Auth.
    RootUserNotExist, FailedPrecondition, "etcdserver: root user does not exist";
    RootRoleNotExist, FailedPrecondition, "etcdserver: root user does not have root role";
    UserAlreadyExists, FailedPrecondition, "etcdserver: user name already exists";
    UserEmpty, InvalidArgument, "etcdserver: user name is empty";
    UserNotFound, FailedPrecondition, "etcdserver: user name not found";
    RoleAlreadyExists, FailedPrecondition, "etcdserver: role name already exists";
    RoleNotFound, FailedPrecondition, "etcdserver: role name not found";
    RoleEmpty, InvalidArgument, "etcdserver: role name is empty";
    AuthFailed, InvalidArgument,
        "etcdserver: authentication failed, invalid user ID or password";
    /// The text of etcd's auth store, which declares no code.
    NoPasswordUser, Unknown,
        "auth: authentication failed, password was given for no password user";
    PermissionNotGiven, InvalidArgument, "etcdserver: permission not given";
    PermissionDenied, PermissionDenied, "etcdserver: permission denied";
    RoleNotGranted, FailedPrecondition, "etcdserver: role is not granted to the user";
    PermissionNotGranted, FailedPrecondition,
        "etcdserver: permission is not granted to the role";
    AuthNotEnabled, FailedPrecondition, "etcdserver: authentication is not enabled";
    InvalidAuthToken, Unauthenticated, "etcdserver: invalid auth token";
    InvalidAuthMgmt, InvalidArgument, "etcdserver: invalid auth management";
    AuthOldRevision, InvalidArgument, "etcdserver: revision of auth store is old";

    // Transient conditions: leader, timeouts, load.
    NoLeader, Unavailable, "etcdserver: no leader";
    NotLeader, FailedPrecondition, "etcdserver: not leader";
    LeaderChanged, Unavailable, "etcdserver: leader changed";
    NotCapable, FailedPrecondition, "etcdserver: not capable";
    Stopped, Unavailable, "etcdserver: server stopped";
    Timeout, Unavailable, "etcdserver: request timed out";
    TimeoutDueToLeaderFail, Unavailable,
        "etcdserver: request timed out, possibly due to previous leader failure";
    TimeoutDueToConnectionLost, Unavailable,
        "etcdserver: request timed out, possibly due to connection lost";
    TimeoutWaitAppliedIndex, Unavailable,
        "etcdserver: request timed out, waiting for the applied index took too long";
    /// MoveLeader only; etcd declares no code.
    TimeoutLeaderTransfer, Unknown,
        "etcdserver: request timed out, leader transfer took too long";
    /// Declared as ResourceExhausted, sent as Unknown.
    TooManyRequests, Unknown, "etcdserver: too many requests";
    Unhealthy, Unavailable, "etcdserver: unhealthy cluster";
    /// Only Quorate. A write that fails with it may have been executed.
    Withdrawn, Unavailable,
        "quorate: this member is out of service; use another endpoint, and run `quorate explain` for the cause";
    /// Only Quorate, and only before a handler runs. The text is grpc-go's, for a call that it has not
    /// sent; after it, etcd's Go client repeats even a write.
    NotExecuted, Unavailable, "there is no connection available";
    /// Only Quorate: the call needs bytes that do not match their checksum. A write that fails
    /// with it may be executed by the other members.
    Damaged, Unavailable,
        "quorate: the database of this member is damaged; use another endpoint, and see the member's log";
    /// Only Quorate: for streams, which a client would repeat forever after `Unavailable`.
    DamagedForGood, DataLoss,
        "quorate: this call needs damaged data of this member; use another member or a backup, and see the member's log";
    NotSupportedForLearner, FailedPrecondition, "etcdserver: rpc not supported for learner";
    BadLeaderTransferee, FailedPrecondition, "etcdserver: bad leader transferee";
    /// The client canceled a proposal.
    RequestCanceled, Canceled, "etcdserver: request canceled";
    /// Declared, but etcd 3.7.3 sends [`Error::ContextDeadlineExceeded`] instead.
    DeadlineExceeded, DeadlineExceeded, "etcdserver: context deadline exceeded";
    /// The client canceled a request that was waiting, but not for raft; Go's own text.
    ContextCanceled, Canceled, "context canceled";
    /// The deadline of a request passed while it was waiting, but not for raft; Go's own text.
    ContextDeadlineExceeded, DeadlineExceeded, "context deadline exceeded";

    // Downgrade.
    WrongDowngradeVersionFormat, InvalidArgument,
        "etcdserver: wrong downgrade target version format";
    InvalidDowngradeTargetVersion, InvalidArgument,
        "etcdserver: invalid downgrade target version";
    ClusterVersionUnavailable, FailedPrecondition,
        "etcdserver: cluster version not found during downgrade";
    DowngradeInProcess, FailedPrecondition,
        "etcdserver: cluster has a downgrade job in progress";
    NoInflightDowngrade, FailedPrecondition, "etcdserver: no inflight downgrade job";

    /// The request does not say which method to call; etcd declares no code.
    UnknownMethod, Unknown, "etcdserver: unknown method";
}

impl Error {
    /// Returns the error for a text from a server, or `Other` if the table does not have it.
    pub fn from_text(text: &str) -> Error {
        match Error::ALL.iter().find(|error| error.text() == text) {
            Some(error) => error.clone(),
            None if text.starts_with(QUORATE_PREFIX) => Error::Refused(Cow::Owned(text.to_owned())),
            None => Error::Other(Cow::Owned(text.to_owned())),
        }
    }

    /// Adds a reason to the error, or replaces an earlier one.
    #[must_use]
    pub fn with_reason(self, reason: impl std::fmt::Display) -> Error {
        let error = match self {
            Error::Explained { error, .. } => error,
            error => Box::new(error),
        };
        let reason = reason.to_string().replace('\n', " ");
        Error::Explained { error, reason }
    }

    /// Returns the reason, if there is one.
    pub fn reason(&self) -> Option<&str> {
        match self {
            Error::Explained { reason, .. } => Some(reason),
            _ => None,
        }
    }

    /// Returns the error without its reason, for comparisons.
    pub fn without_reason(&self) -> &Error {
        match self {
            Error::Explained { error, .. } => error,
            error => error,
        }
    }

    /// Returns text and reason in one string, for [`Error::from_lines`].
    pub fn to_lines(&self) -> String {
        match self.reason() {
            Some(reason) => format!("{}\n{reason}", self.text()),
            None => self.text().to_owned(),
        }
    }

    /// Parses the result of [`Error::to_lines`].
    pub fn from_lines(lines: &str) -> Error {
        match lines.split_once('\n') {
            Some((text, reason)) => Error::from_text(text).with_reason(reason),
            None => Error::from_text(lines),
        }
    }

    /// Returns an [`Error::Refused`] with this reason.
    pub fn refused(reason: impl std::fmt::Display) -> Error {
        Error::Refused(Cow::Owned(format!("{QUORATE_PREFIX}{reason}")))
    }

    /// Returns the text with the code in front, as Go prints a gRPC status. etcd uses this form in
    /// the `cancel_reason` of a watch that failed the permission check.
    pub fn status_text(&self) -> String {
        format!("rpc error: code = {} desc = {}", self.code().name(), self)
    }
}

impl std::fmt::Display for Error {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.text())
    }
}

impl std::error::Error for Error {}

#[cfg(feature = "client")]
impl From<Error> for tonic::Status {
    fn from(error: Error) -> tonic::Status {
        tonic::Status::new(tonic::Code::from_i32(error.code() as i32), error.text())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Code and text of each `ErrGRPC…` that etcd 3.7.3 declares, printed by a Go program from its
    /// package `rpctypes`.
    const DECLARED: &str = include_str!("../testdata/errors.txt");

    /// Errors that etcd declares with a code, but sends as `Unknown`.
    const SENT_AS_UNKNOWN: [Error; 2] = [Error::MemberNotEnoughStarted, Error::TooManyRequests];

    #[test]
    fn the_table_has_every_error_that_etcd_declares() {
        let mut seen = 0;
        for line in DECLARED.lines().filter(|line| !line.starts_with('#')) {
            let (code, text) = line.split_once(' ').expect("a line has a code and a text");
            let error = Error::from_text(text);
            assert!(!matches!(error, Error::Other(_)), "{text} is missing");
            if SENT_AS_UNKNOWN.contains(&error) {
                assert_eq!(error.code(), Code::Unknown);
            } else {
                assert_eq!(error.code().name(), code, "{text}");
            }
            seen += 1;
        }
        assert_eq!(seen, 63);
    }

    #[test]
    fn texts_are_unique() {
        for error in Error::ALL {
            assert_eq!(&Error::from_text(error.text()), error);
        }
        assert_eq!(
            Error::from_text("open db: no such file"),
            Error::Other("open db: no such file".into())
        );
    }

    #[test]
    fn a_reason_does_not_change_code_and_text() {
        let plain = Error::LearnerNotReady;
        let explained = plain.clone().with_reason("it has\nno disk");
        assert_eq!(explained.code(), plain.code());
        assert_eq!(explained.text(), plain.text());
        assert_eq!(explained.without_reason(), &plain);
        assert_eq!(explained.reason(), Some("it has no disk"));
        for error in [plain, explained, Error::refused("no")] {
            assert_eq!(Error::from_lines(&error.to_lines()), error);
        }
    }

    #[test]
    fn status_text_matches_go() {
        assert_eq!(
            Error::PermissionDenied.status_text(),
            "rpc error: code = PermissionDenied desc = etcdserver: permission denied"
        );
    }

    #[test]
    fn codes_have_grpcs_numbers() {
        for number in 0..=16 {
            assert_eq!(Code::from_number(number) as i32, number);
        }
        assert_eq!(Code::from_number(17), Code::Unknown);
        assert_eq!(Code::from_number(-1), Code::Unknown);
    }

    #[cfg(feature = "client")]
    #[test]
    fn a_tonic_status_has_code_and_text() {
        for error in Error::ALL {
            let status = tonic::Status::from(error.clone());
            assert_eq!(status.code() as i32, error.code() as i32);
            assert_eq!(status.message(), error.text());
        }
    }
}
