//! Rules for credentials and tokens.

use std::ops::RangeInclusive;

use crate::cause::Cause;
use crate::cluster::Cluster;
use crate::finding::{Code, Findings};
use crate::observed::{Access, Login, Observed, Rejection, Token};

/// The sizes of RSA keys with which Quorate signs tokens.
const RSA_BITS: RangeInclusive<usize> = 2048..=8192;

pub(super) fn check(observed: &Observed, cluster: &Cluster, findings: &mut Findings) {
    let Access::Granted(login) = &observed.access else {
        return credentials(observed, findings);
    };
    if !login.is_root {
        let next_step = if login.token.is_some() {
            "pass a user with this role; the snapshot before a move needs it too"
        } else {
            "pass a certificate whose common name is a user with this role, or such a user with --user"
        };
        findings.add(
            Code::RootRequired,
            None,
            "the user does not have the role root, which adding and removing members requires",
            next_step,
        );
    }
    if login.lacks_root_role {
        findings.add(
            Code::RootRoleMissing,
            None,
            "the role root is granted, but was never created; it has all permissions nevertheless, also in Quorate",
            "run `etcdctl role add root` if your tools expect it in the list of roles",
        );
    }
    tokens(login, cluster, findings);
}

/// Reports why there is no login.
pub(super) fn credentials(observed: &Observed, findings: &mut Findings) {
    match &observed.access {
        Access::Open | Access::Granted(_) => {}
        Access::Required => findings.add(
            Code::CredentialsRequired,
            None,
            "auth is enabled, and no user was given",
            "pass a user with the role root: --user with ETCDCTL_PASSWORD, or its certificate with --cert and --key",
        ),
        Access::Rejected => rejected(observed.rejection, findings),
        Access::Unknown(error) => findings.add(
            Code::AuthUnknown,
            None,
            format!("the requests for auth have failed: {error}"),
            "a login needs a voter and a quorum: pass the endpoint of a voter, and start the members that are down",
        ),
    }
}

fn rejected(rejection: Option<Rejection>, findings: &mut Findings) {
    let (cause, message, next_step) = match rejection {
        None => (
            None,
            "the cluster rejects the user or the password",
            "correct --user and --password, or ETCDCTL_USER and ETCDCTL_PASSWORD",
        ),
        Some(Rejection::PaddedPassword) => (
            Some(Cause::PaddedPassword),
            "the cluster rejects the user or the password, which begins or ends with a line break or other white space",
            "remove that from the password, or from its file",
        ),
        Some(Rejection::PasswordlessUser) => (
            Some(Cause::PasswordlessUser),
            "the user was created with --no-password, which `etcdctl user passwd` does not change",
            "pass its certificate with --cert and --key in place of --user, or another user with the role root",
        ),
    };
    findings.add_caused(Code::CredentialsRejected, cause, None, message, next_step);
}

fn tokens(login: &Login, cluster: &Cluster, findings: &mut Findings) {
    let mut flags = cluster.statuses().filter_map(|status| status.flags.as_ref());
    let by_flag = flags.find_map(|flags| match flags.settings.get("auth-token")?.as_str() {
        "simple" => Some(Token::Simple),
        "jwt" => Some(Token::Jwt { rsa_bits: None }),
        _ => None,
    });
    match login.token.clone().or(by_flag) {
        Some(Token::Simple) => findings.add(
            Code::TokensSimple,
            None,
            "the cluster issues simple tokens, which a restarted or a new member may not know",
            "make sure that the clients log in again after `invalid auth token`, as etcd's Go client does",
        ),
        Some(Token::Jwt {
            rsa_bits: Some(bits),
        }) if !RSA_BITS.contains(&bits) => findings.add(
            Code::JwtKeyUnsupported,
            None,
            format!(
                "the tokens are signed with an RSA key of {bits} bits; Quorate needs {} to {}",
                RSA_BITS.start(),
                RSA_BITS.end()
            ),
            "restart the members with a new key in --auth-token first",
        ),
        Some(Token::Jwt { .. }) => findings.add(
            Code::TokensJwt,
            None,
            "the cluster issues JSON Web Tokens, which only members with the same key accept",
            "give each new member the --auth-token of the old ones, and copies of its key files",
        ),
        None => findings.add(
            Code::TokensUnknown,
            None,
            "the type of the tokens is unknown, because a login with a certificate returns none",
            "check again with --user; if the old members have --auth-token=jwt, new ones need the same key",
        ),
    }
}
