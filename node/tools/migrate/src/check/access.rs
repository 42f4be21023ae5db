//! Finds out whether auth is enabled and what the user may do, and logs in.
//!
//! A login, the status of auth and the list of roles pass through the raft log, although they change
//! no data. A read of one key does not, so it comes first: if it succeeds without any credentials,
//! auth is off and the others are not needed.

use std::time::Duration;

use api::etcdserverpb as pb;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use client::{Connection, Error};
use connect::{Cause, Failure, Target, within};
use migration::{Access, Login, Rejection, Token};
use tokio::task::JoinSet;

/// etcd 3.4 has no call for the status of auth.
const UNIMPLEMENTED: u32 = 12;

/// Returns the first decision of one of the given endpoints. Only they receive the password.
pub(super) async fn find(target: &Target, timeout: Duration) -> (Access, Option<Rejection>) {
    let mut attempts = JoinSet::new();
    for endpoint in target.endpoints.clone() {
        let target = target.clone();
        attempts.spawn(async move {
            let access = within(timeout, ask(&endpoint, &target)).await;
            access.map_err(|error| Failure::new(&endpoint, &error))
        });
    }
    let mut error = String::new();
    while let Some(Ok(attempt)) = attempts.join_next().await {
        error = match attempt {
            Ok(access) => return (access, None),
            Err(failure) => match failure.cause {
                Cause::LoginRejected | Cause::TokenRejected => {
                    return (Access::Rejected, rejection(&failure, target));
                }
                _ => format!("{}: {}", failure.endpoint, failure.reason()),
            },
        };
    }
    (Access::Unknown(error), None)
}

fn rejection(failure: &Failure, target: &Target) -> Option<Rejection> {
    if failure.seen.contains("no password user") {
        Some(Rejection::PasswordlessUser)
    } else {
        target.has_padded_password().then_some(Rejection::PaddedPassword)
    }
}

async fn ask(endpoint: &str, target: &Target) -> Result<Access, Error> {
    let has_certificate = endpoint.starts_with("https://") && target.security.has_certificate();
    let link = target.open(endpoint).await?;
    let mut connection = link.with(None)?;
    let read = pb::RangeRequest {
        key: b"\0".to_vec().into(),
        serializable: true,
        count_only: true,
        ..pb::RangeRequest::default()
    };
    let read = connection.unary::<pb::RangeResponse>("/etcdserverpb.KV/Range", &read);
    let denial = match read.await {
        Ok(_) if !has_certificate => return Ok(Access::Open),
        Ok(_) => None,
        Err(error) if Cause::of(&error).is_denial() => Some(Cause::of(&error)),
        Err(error) => return Err(error),
    };

    let token = link.log_in().await?;
    if let Some(token) = &token {
        connection.authorize(token)?;
    } else if target.has_credentials() {
        return Ok(Access::Open);
    } else if denial == Some(Cause::UserRequired) {
        return Ok(Access::Required);
    } else if denial.is_none() && !is_enabled(&mut connection).await? {
        return Ok(Access::Open);
    }

    let request = pb::AuthRoleListRequest::default();
    let path = "/etcdserverpb.Auth/RoleList";
    let roles = match connection.unary::<pb::AuthRoleListResponse>(path, &request).await {
        Ok(response) => Some(response.roles),
        Err(error) if Cause::of(&error) == Cause::PermissionDenied => None,
        // A certificate without a common name.
        Err(error) if Cause::of(&error) == Cause::UserRequired => None,
        Err(error) => return Err(error),
    };
    let login = Login {
        is_root: roles.is_some(),
        lacks_root_role: roles.is_some_and(|roles| roles.iter().all(|role| role != "root")),
        token: token.as_deref().map(kind),
    };
    Ok(Access::Granted(login))
}

/// For a certificate that may read: either its user has this permission, or auth is off.
async fn is_enabled(connection: &mut Connection) -> Result<bool, Error> {
    let request = pb::AuthStatusRequest::default();
    let path = "/etcdserverpb.Auth/AuthStatus";
    match connection.unary::<pb::AuthStatusResponse>(path, &request).await {
        Ok(status) => Ok(status.enabled),
        Err(error) if Cause::of(&error).is_denial() => Ok(true),
        Err(Error::Status { code: UNIMPLEMENTED, .. }) => Ok(false),
        Err(error) => Err(error),
    }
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
    Token::Jwt { rsa_bits: rsa_bits() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_shows_its_type_and_the_size_of_an_rsa_key() {
        let jwt = |method: &str, bytes: usize| {
            let header = URL_SAFE_NO_PAD.encode(format!(r#"{{"alg":"{method}"}}"#));
            kind(&format!("{header}.e30.{}", URL_SAFE_NO_PAD.encode(vec![7; bytes])))
        };
        let with = |rsa_bits| Token::Jwt { rsa_bits };
        assert_eq!(kind("wXyZabcdEFGHijkl.17"), Token::Simple);
        assert_eq!(jwt("RS256", 128), with(Some(1024)));
        assert_eq!(jwt("PS512", 512), with(Some(4096)));
        assert_eq!(jwt("ES512", 132), with(None));
        assert_eq!(kind("\u{e9}.."), with(None));
    }
}
