//! The errors of connections and logins, each with its meaning and its remedy.

use std::fmt;

use client::Error;

/// Texts that this crate puts into a [`client::Error`], and finds there again.
pub(crate) const TLS_EXPECTED: &str = "the endpoint expects TLS, but was called without it";
pub(crate) const TLS_NOT_SERVED: &str = "the endpoint serves no TLS, but was called with it";
pub(crate) const PASSWORD_UNREADABLE: &str = "cannot read the password from";
pub(crate) const TOKEN_WITHHELD: &str = "it requires a user, and was called without one";

/// How the text of an alert from the other side of a TLS connection begins.
pub(crate) const TLS_ALERT: &str = "remote error: tls";

/// Parts of the members' errors. Their gRPC codes do not distinguish them.
const STATUS_TEXTS: [(&str, Cause); 7] = [
    ("user name is empty", Cause::UserRequired),
    ("authentication failed", Cause::LoginRejected),
    ("invalid auth token", Cause::TokenRejected),
    ("revision of auth store is old", Cause::TokenRejected),
    ("revision in header is old", Cause::TokenRejected),
    ("permission denied", Cause::PermissionDenied),
    ("user name not found", Cause::PermissionDenied),
];

/// Parts of the errors of a connection. The first match counts.
const BROKEN_TEXTS: [(&str, Cause); 14] = [
    (TOKEN_WITHHELD, Cause::TokenWithheld),
    (PASSWORD_UNREADABLE, Cause::PasswordUnreadable),
    (TLS_EXPECTED, Cause::TlsExpected),
    (TLS_NOT_SERVED, Cause::TlsNotServed),
    ("does not look like a TLS handshake", Cause::TlsNotServed),
    ("signed by unknown authority", Cause::UnknownAuthority),
    ("has no certificate authorities", Cause::UnknownAuthority),
    ("failed to verify certificate", Cause::MemberCertificate),
    (TLS_ALERT, Cause::ClientCertificate),
    ("Connection refused", Cause::Refused),
    ("no answer within", Cause::Timeout),
    ("failed to lookup address", Cause::Address),
    ("invalid socket address", Cause::Address),
    ("invalid port value", Cause::Address),
];

/// Why a member does not serve a command.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cause {
    /// Auth is enabled, and the request had no user.
    UserRequired,
    /// The user or the password is wrong.
    LoginRejected,
    /// The login has failed for another reason, usually for the lack of a quorum.
    LoginFailed,
    PasswordUnreadable,
    /// The token has expired, or is older than a change of users or roles.
    TokenRejected,
    /// The endpoint is only advertised, and may belong to another cluster or lacks the TLS of the login.
    TokenWithheld,
    PermissionDenied,
    TlsExpected,
    TlsNotServed,
    UnknownAuthority,
    /// The member's certificate has expired, or lacks the name of the endpoint.
    MemberCertificate,
    /// The member has ended the TLS handshake.
    ClientCertificate,
    Refused,
    Timeout,
    /// The endpoint is invalid, or its name has no address.
    Address,
    Other,
}

/// An error of one endpoint. Its texts are safe for a terminal.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Failure {
    pub endpoint: String,
    pub cause: Cause,
    /// The error of the member or of the system, without the endpoint.
    pub seen: String,
    /// Whether there was no connection.
    is_dial: bool,
}

impl Cause {
    /// Classifies an error.
    pub fn of(error: &Error) -> Cause {
        let (text, table) = match error {
            Error::Status { text, .. } => (text, &STATUS_TEXTS[..]),
            Error::Broken(text) => (text, &BROKEN_TEXTS[..]),
        };
        let found = table.iter().find(|(part, _)| text.contains(part));
        found.map_or(Cause::Other, |(_, cause)| *cause)
    }

    /// Whether the member works, but not with these credentials.
    pub fn is_denial(self) -> bool {
        self.meaning().is_some() || self == Cause::PasswordUnreadable
    }

    /// Whether the endpoint answers, but its TLS settings and the command's do not match.
    pub fn is_tls(self) -> bool {
        matches!(
            self,
            Cause::TlsExpected
                | Cause::TlsNotServed
                | Cause::UnknownAuthority
                | Cause::MemberCertificate
                | Cause::ClientCertificate
        )
    }

    /// Whether all members would return the same. A wrong password would cost each a hash.
    pub fn is_final(self) -> bool {
        matches!(self, Cause::LoginRejected | Cause::PasswordUnreadable | Cause::PermissionDenied)
    }

    /// A denial in plain words, which etcd's texts are not.
    fn meaning(self) -> Option<&'static str> {
        Some(match self {
            Cause::UserRequired => "auth is enabled, and no user was given",
            Cause::LoginRejected => "the user or the password is wrong",
            Cause::LoginFailed => "auth is enabled, and the login has failed",
            Cause::TokenRejected => "the token is invalid or has expired",
            Cause::TokenWithheld => {
                "the token is not sent to an advertised URL that may be another cluster, or that lacks the TLS of the given endpoints"
            }
            Cause::PermissionDenied => "the user lacks the permission",
            _ => return None,
        })
    }

    /// What to do.
    pub fn remedy(self) -> Option<&'static str> {
        Some(match self {
            Cause::UserRequired => {
                "set --user or ETCDCTL_USER, or --cert and --key, to a user with the role root"
            }
            Cause::LoginRejected => {
                "correct --user and --password, or ETCDCTL_USER and ETCDCTL_PASSWORD; a user with the role root may do everything"
            }
            Cause::LoginFailed => {
                "a login needs a voter with a quorum; without one, use a client certificate (--cert, --key) or an earlier token (--auth-jwt-token)"
            }
            Cause::PasswordUnreadable => "correct --password-file",
            Cause::TokenRejected => {
                "replace --auth-jwt-token if it is set; otherwise give all members the same --auth-token"
            }
            Cause::TokenWithheld => {
                "add an endpoint of that member to --endpoints, if possible one with TLS"
            }
            Cause::PermissionDenied => "set --user or --cert to a user with the role root",
            Cause::TlsExpected => {
                "write https://host:port and set --cacert, and also --cert and --key if the member requires a client certificate"
            }
            Cause::TlsNotServed => {
                "write http://host:port; without a scheme, each TLS flag or its variable selects TLS"
            }
            Cause::UnknownAuthority => {
                "set --cacert or ETCDCTL_CACERT to the authority of the members' certificates"
            }
            Cause::MemberCertificate => {
                "use a name that the member's certificate contains, or renew that certificate"
            }
            Cause::ClientCertificate => {
                "set --cert and --key to a valid client certificate from an authority in the member's --trusted-ca-file"
            }
            Cause::Refused => "check that the member runs, and --endpoints or ETCDCTL_ENDPOINTS",
            Cause::Timeout => {
                "check the member, its quorum and the network, or raise --dial-timeout and --command-timeout"
            }
            Cause::Address => "write the endpoint as host:port, with a host that has an address",
            Cause::Other => return None,
        })
    }
}

impl Failure {
    /// The failure of a connection or a call to an endpoint.
    pub fn new(endpoint: &str, error: &Error) -> Failure {
        let text = error.to_string();
        let short = text.strip_prefix(&format!("cannot connect to {endpoint}: "));
        Failure {
            endpoint: readable::printable(endpoint),
            cause: Cause::of(error),
            seen: readable::printable(short.unwrap_or(&text)),
            is_dial: short.is_some(),
        }
    }

    /// What was seen and what it means, without the endpoint and the remedy.
    pub fn reason(&self) -> String {
        match self.cause.meaning() {
            Some(meaning) => format!("{meaning}: {}", self.seen),
            None => self.seen.clone(),
        }
    }

    fn line(&self, endpoints: &str) -> String {
        let start = if self.is_dial { "cannot connect to " } else { "" };
        let line = format!("{start}{endpoints}: {}", self.reason());
        match self.cause.remedy() {
            Some(remedy) => format!("{line}; {remedy}"),
            None => line,
        }
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.line(&self.endpoint))
    }
}

impl std::error::Error for Failure {}

/// One text for each distinct error, with all endpoints that have it.
pub fn summarize(failures: &[Failure]) -> Vec<String> {
    let mut groups: Vec<(&Failure, Vec<&str>)> = Vec::new();
    for failure in failures {
        let mut known = groups.iter_mut();
        match known.find(|(first, _)| first.seen == failure.seen && first.cause == failure.cause) {
            Some((_, endpoints)) => endpoints.push(&failure.endpoint),
            None => groups.push((failure, vec![&failure.endpoint])),
        }
    }
    let lines = groups.iter();
    lines.map(|(first, endpoints)| first.line(&endpoints.join(", "))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_errors_of_auth_are_recognized() {
        for (error, cause) in [
            (api::Error::UserEmpty, Cause::UserRequired),
            (api::Error::AuthFailed, Cause::LoginRejected),
            (api::Error::NoPasswordUser, Cause::LoginRejected),
            (api::Error::InvalidAuthToken, Cause::TokenRejected),
            (api::Error::AuthOldRevision, Cause::TokenRejected),
            (api::Error::PermissionDenied, Cause::PermissionDenied),
            (api::Error::NoLeader, Cause::Other),
        ] {
            let text = error.to_string();
            assert_eq!(Cause::of(&Error::Status { code: 2, text }), cause);
        }
    }

    #[test]
    fn an_error_of_several_endpoints_is_shown_once_and_without_control_characters() {
        let refused = |endpoint| {
            let text = format!("cannot connect to {endpoint}: Connection refused");
            Failure::new(endpoint, &Error::Broken(text))
        };
        let odd = Failure::new("b:1", &Error::Broken("\x1b[2J".to_owned()));
        assert_eq!(
            summarize(&[refused("a:1"), odd, refused("c:1")]),
            [
                "cannot connect to a:1, c:1: Connection refused; check that the member runs, and --endpoints or ETCDCTL_ENDPOINTS",
                r"b:1: \x1b[2J"
            ]
        );
    }
}
