//! Finds out whether auth is enabled and what the user may do, and logs in.
//!
//! A login, the status of auth and the list of roles pass through the raft log, although they change
//! no data. A read of one key does not, so it comes first: if it succeeds without any credentials,
//! auth is off and the others are not needed.

use std::time::Duration;

use api::etcdserverpb as pb;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use client::{Connection, Error, Security};
use migration::{Access, Login, Token};
use tokio::task::JoinSet;

const NO_USER: &str = "etcdserver: user name is empty";
const NOT_ENABLED: &str = "etcdserver: authentication is not enabled";
const WRONG_PASSWORD: &str = "etcdserver: authentication failed";
/// etcd 3.4 has no call for the status of auth.
const UNIMPLEMENTED: u32 = 12;

/// The errors of a member that works, but not for this user.
const DENIALS: [&str; 4] = [
    NO_USER,
    "etcdserver: permission denied",
    "etcdserver: user name not found",
    "etcdserver: invalid auth token",
];

#[derive(Clone)]
pub(super) struct Credentials {
    pub(super) security: Security,
    /// The common name of a client certificate can be a user.
    pub(super) has_certificate: bool,
    pub(super) user: Option<User>,
}

/// Has no `Debug`, so that the password cannot be printed.
#[derive(Clone)]
pub(super) struct User {
    name: String,
    password: String,
}

/// A token of `Authenticate`.
#[derive(Clone)]
pub(super) struct Issued {
    token: String,
    is_from_tls: bool,
}

impl User {
    /// As in etcdctl, the name can contain a colon if the password is given separately.
    pub(super) fn new(
        user: Option<String>,
        password: Option<String>,
    ) -> Result<Option<User>, clap::Error> {
        let Some(user) = user.filter(|user| !user.is_empty()) else {
            return Ok(None);
        };
        let (name, password) = match (&password, user.split_once(':')) {
            (Some(password), _) => (user.as_str(), password.as_str()),
            (None, Some(parts)) => parts,
            (None, None) => {
                let text = "--user needs a password: set ETCDCTL_PASSWORD, or pass --password";
                return Err(cli::usage(text));
            }
        };
        Ok(Some(User {
            name: name.to_owned(),
            password: password.to_owned(),
        }))
    }
}

impl Issued {
    /// The token, unless it was received with TLS and would be sent without.
    pub(super) fn for_url(&self, url: &str) -> Option<&str> {
        (!self.is_from_tls || url.starts_with("https://")).then_some(&self.token)
    }
}

/// Whether the text of an error is that of a member that does not serve this user.
pub(super) fn is_denial(error: &str) -> bool {
    DENIALS.iter().any(|denial| error.starts_with(denial))
}

/// Returns the first decision of one of the endpoints. Only they receive the password.
pub(super) async fn find(
    urls: &[String],
    credentials: &Credentials,
    timeout: Duration,
) -> (Access, Option<Issued>) {
    let mut attempts = JoinSet::new();
    for url in urls {
        let attempt = ask(url.clone(), credentials.clone());
        attempts.spawn(tokio::time::timeout(timeout, attempt));
    }
    let mut error = String::new();
    while let Some(Ok(attempt)) = attempts.join_next().await {
        error = match attempt {
            Ok(Ok(decided)) => return decided,
            Ok(Err(error)) => error.to_string(),
            Err(_) => format!("no answer within {timeout:?}"),
        };
    }
    (Access::Unknown(error), None)
}

async fn ask(url: String, credentials: Credentials) -> Result<(Access, Option<Issued>), Error> {
    let security = &credentials.security;
    let is_tls = url.starts_with("https://");
    let mut connection = Connection::open_with(&security.endpoint(&url), security).await?;
    let read = pb::RangeRequest {
        key: b"\0".to_vec().into(),
        serializable: true,
        count_only: true,
        ..pb::RangeRequest::default()
    };
    let read = connection.unary::<pb::RangeResponse>("/etcdserverpb.KV/Range", &read);
    let denial = match read.await {
        Ok(_) if !(is_tls && credentials.has_certificate) => return Ok((Access::Open, None)),
        Ok(_) => None,
        Err(Error::Status { text, .. }) if is_denial(&text) => Some(text),
        Err(error) => return Err(error),
    };

    let mut issued = None;
    if let Some(User { name, password }) = credentials.user {
        let request = pb::AuthenticateRequest { name, password };
        let path = "/etcdserverpb.Auth/Authenticate";
        let token = match connection
            .unary::<pb::AuthenticateResponse>(path, &request)
            .await
        {
            Ok(response) => response.token,
            Err(error) if is(&error, NOT_ENABLED) => return Ok((Access::Open, None)),
            Err(error) if is(&error, WRONG_PASSWORD) => return Ok((Access::Rejected, None)),
            Err(error) => return Err(error),
        };
        connection.authorize(&token)?;
        issued = Some(Issued {
            token,
            is_from_tls: is_tls,
        });
    } else if let Some(denial) = denial {
        if denial.starts_with(NO_USER) {
            return Ok((Access::Required, None));
        }
    } else if !is_enabled(&mut connection).await? {
        return Ok((Access::Open, None));
    }

    let request = pb::AuthRoleListRequest::default();
    let path = "/etcdserverpb.Auth/RoleList";
    let roles = match connection
        .unary::<pb::AuthRoleListResponse>(path, &request)
        .await
    {
        Ok(response) => Some(response.roles),
        Err(Error::Status { text, .. }) if is_denial(&text) => None,
        Err(error) => return Err(error),
    };
    let login = Login {
        is_root: roles.is_some(),
        lacks_root_role: roles.is_some_and(|roles| roles.iter().all(|role| role != "root")),
        token: issued.as_ref().map(|issued| kind(&issued.token)),
    };
    Ok((Access::Granted(login), issued))
}

/// For a certificate that may read: either its user has this permission, or auth is off.
async fn is_enabled(connection: &mut Connection) -> Result<bool, Error> {
    let request = pb::AuthStatusRequest::default();
    let path = "/etcdserverpb.Auth/AuthStatus";
    match connection
        .unary::<pb::AuthStatusResponse>(path, &request)
        .await
    {
        Ok(status) => Ok(status.enabled),
        Err(Error::Status { text, .. }) if is_denial(&text) => Ok(true),
        Err(Error::Status {
            code: UNIMPLEMENTED,
            ..
        }) => Ok(false),
        Err(error) => Err(error),
    }
}

fn is(error: &Error, start: &str) -> bool {
    matches!(error, Error::Status { text, .. } if text.starts_with(start))
}

/// A simple token has two parts and a JSON Web Token three. An RSA signature is as long as its key.
fn kind(token: &str) -> Token {
    let [header, _, signature] = token.split('.').collect::<Vec<_>>()[..] else {
        return Token::Simple;
    };
    let rsa_bits = || {
        let header = URL_SAFE_NO_PAD.decode(header).ok()?;
        let header: serde_json::Value = serde_json::from_slice(&header).ok()?;
        let is_rsa = matches!(header["alg"].as_str()?.get(..2)?, "RS" | "PS");
        is_rsa.then_some(URL_SAFE_NO_PAD.decode(signature).ok()?.len() * 8)
    };
    Token::Jwt {
        rsa_bits: rsa_bits(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_shows_its_type_and_the_size_of_an_rsa_key() {
        let jwt = |method: &str, bytes: usize| {
            let header = URL_SAFE_NO_PAD.encode(format!(r#"{{"alg":"{method}"}}"#));
            kind(&format!(
                "{header}.e30.{}",
                URL_SAFE_NO_PAD.encode(vec![7; bytes])
            ))
        };
        let with = |rsa_bits| Token::Jwt { rsa_bits };
        assert_eq!(kind("wXyZabcdEFGHijkl.17"), Token::Simple);
        assert_eq!(jwt("RS256", 128), with(Some(1024)));
        assert_eq!(jwt("PS512", 512), with(Some(4096)));
        assert_eq!(jwt("ES512", 132), with(None));
        assert_eq!(kind("\u{e9}.."), with(None));
    }

    #[test]
    fn a_token_from_a_tls_port_is_not_sent_without_tls() {
        let issued = |is_from_tls| Issued {
            token: "t".to_owned(),
            is_from_tls,
        };
        assert_eq!(issued(true).for_url("https://a:1"), Some("t"));
        assert_eq!(issued(true).for_url("http://a:1"), None);
        assert_eq!(issued(false).for_url("http://a:1"), Some("t"));
    }
}
