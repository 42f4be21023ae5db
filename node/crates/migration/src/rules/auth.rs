//! Rules for credentials and tokens.

use std::ops::RangeInclusive;

use crate::cluster::Cluster;
use crate::finding::{Code, Findings};
use crate::observed::{Access, Login, Observed, Token};

/// The sizes of RSA keys with which Quorate signs tokens.
const RSA_BITS: RangeInclusive<usize> = 2048..=8192;

pub(super) fn check(observed: &Observed, cluster: &Cluster, findings: &mut Findings) {
    let Access::Granted(login) = &observed.access else {
        return credentials(&observed.access, findings);
    };
    if !login.is_root {
        findings.add(
            Code::RootRequired,
            None,
            "the user does not have the role root, which adding and removing members requires",
            "pass a user with this role; the snapshot before a move needs it too",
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
pub(super) fn credentials(access: &Access, findings: &mut Findings) {
    match access {
        Access::Open | Access::Granted(_) => {}
        Access::Required => findings.add(
            Code::CredentialsRequired,
            None,
            "auth is enabled, and no user was given",
            "pass a user with the role root: --user with ETCDCTL_PASSWORD, or its certificate with --cert and --key",
        ),
        Access::Rejected => findings.add(
            Code::CredentialsRejected,
            None,
            "the cluster rejects the user or the password",
            "correct --user and --password, or ETCDCTL_USER and ETCDCTL_PASSWORD",
        ),
        Access::Unknown(error) => findings.add(
            Code::AuthUnknown,
            None,
            format!("the requests for auth have failed: {error}"),
            "a login needs a voter and a quorum: pass the endpoint of a voter, and start the members that are down",
        ),
    }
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
