//! etcd's auth tokens of the type `jwt`: JSON Web Tokens (RFC 7519).
//!
//! ```text
//! {"alg":"RS256","typ":"JWT"} . {"exp":1798740000,"revision":7,"username":"root"} . signature
//! ```
//!
//! Each of the three parts is encoded as base64url. A token is valid on every member that has the
//! key, also after a restart, and nobody can revoke it before it expires.
//!
//! etcd verifies tokens with the library golang-jwt. [`Jwt::verify`] accepts and rejects the same
//! tokens, including those of other issuers that have the key; `docs/reference/known-differences.md` lists
//! the exceptions.
#![forbid(unsafe_code)]

use std::fmt;

use base64::Engine as _;
use base64::engine::{GeneralPurpose, general_purpose};
use serde_json::{Map, Value};

use crate::keys::{Signer, Verifier};

mod key_files;
mod keys;
mod options;
#[cfg(test)]
mod tests;

/// A longer token is rejected before it is decoded, because the signature can only be checked after
/// parsing the header. etcd's tokens have less than 1 KiB; the rest is for issuers that add claims.
pub(crate) const TOKEN_BYTES_MAX: usize = 64 * 1024;

/// Go represents a time as seconds since the year 1; this is 1970.
const UNIX_EPOCH_IN_GO_SECONDS: i64 = 62_135_596_800;

/// As golang-jwt, ignores unused bits at the end of a part.
const BASE64: GeneralPurpose = GeneralPurpose::new(
    &base64::alphabet::URL_SAFE,
    general_purpose::NO_PAD.with_decode_allow_trailing_bits(true),
);

/// Signs and verifies tokens.
pub struct Jwt {
    method: &'static str,
    /// `None` if only a public key is configured.
    signer: Option<Signer>,
    verifier: Verifier,
    ttl_seconds: i64,
}

/// The claims of a valid token that etcd uses.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Claims {
    pub username: String,
    /// The auth revision at which the token was issued.
    pub revision: u64,
    /// The token is invalid from this time on; `None` if it does not expire.
    pub expiry_unix_seconds: Option<i64>,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The member cannot start with these options or key files.
    #[error("{0}")]
    Options(String),
    /// Only a public key is configured, so this member cannot issue tokens.
    #[error("auth: token signing attempted with verify-only key")]
    VerifyOnly,
    #[error("auth: cannot sign the token: the system returned no random numbers")]
    Signing,
    /// The token is invalid. The reason is for the log, not for the client.
    #[error("{0}")]
    Token(&'static str),
}

impl Jwt {
    /// Reads the key files of `options`, which is the value of `--auth-token` after `jwt,`, for
    /// example `pub-key=a.pem,priv-key=b.pem,sign-method=RS256,ttl=10m`. Adds a warning for each
    /// option that etcd ignores too.
    pub fn from_options(options: &str, warnings: &mut Vec<String>) -> Result<Self, Error> {
        options::parse(options, warnings)
    }

    /// Issues a token that expires after the configured `ttl`.
    pub fn sign(
        &self,
        username: &str,
        auth_revision: u64,
        now_unix_seconds: u64,
    ) -> Result<String, Error> {
        let signer = self.signer.as_ref().ok_or(Error::VerifyOnly)?;
        let header = format!(r#"{{"alg":"{}","typ":"JWT"}}"#, self.method);
        let claims = serde_json::json!({
            "exp": now_unix_seconds.saturating_add_signed(self.ttl_seconds),
            "revision": auth_revision,
            "username": username,
        });
        let signed = format!("{}.{}", BASE64.encode(header), BASE64.encode(claims.to_string()));
        let signature = signer.sign(signed.as_bytes()).ok_or(Error::Signing)?;
        Ok(format!("{signed}.{}", BASE64.encode(signature)))
    }

    /// Returns the claims of a token with a valid signature that has not expired. A token without
    /// `exp` does not expire.
    pub fn verify(&self, token: &str, now_unix_seconds: u64) -> Result<Claims, Error> {
        if token.len() > TOKEN_BYTES_MAX {
            return Err(Error::Token("token is malformed: longer than 64 KiB"));
        }
        let (signed, signature) = token.rsplit_once('.').ok_or(PARTS)?;
        let (header, claims) = signed.split_once('.').ok_or(PARTS)?;
        if claims.contains('.') {
            return Err(PARTS);
        }
        // The token must not choose how it is verified: the key of another method would be misused.
        if json(header)?.get("alg").and_then(Value::as_str) != Some(self.method) {
            return Err(Error::Token(
                "token is unverifiable: its alg is not the configured sign-method",
            ));
        }
        let signature = BASE64.decode(signature).map_err(|_| ENCODING)?;
        if !self.verifier.verify(signed.as_bytes(), &signature) {
            return Err(Error::Token("token signature is invalid"));
        }
        let claims = json(claims)?;
        let now = i64::try_from(now_unix_seconds).unwrap_or(i64::MAX);
        let expiry = date(&claims, "exp")?;
        if expiry.is_some_and(|expiry| now >= expiry) {
            return Err(Error::Token("token has invalid claims: token is expired"));
        }
        if date(&claims, "nbf")?.is_some_and(|start| now < start) {
            return Err(Error::Token("token has invalid claims: token is not valid yet"));
        }
        let username = claims.get("username").and_then(Value::as_str);
        let revision = claims.get("revision").and_then(Value::as_f64);
        Ok(Claims {
            username: username
                .ok_or(Error::Token("token has no username claim that is a string"))?
                .to_owned(),
            // Go parses each JSON number as a float64.
            revision: revision
                .ok_or(Error::Token("token has no revision claim that is a number"))?
                as u64,
            expiry_unix_seconds: expiry,
        })
    }
}

impl fmt::Debug for Jwt {
    /// Contains no key.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Jwt")
            .field("method", &self.method)
            .field("can_sign", &self.signer.is_some())
            .field("ttl_seconds", &self.ttl_seconds)
            .finish_non_exhaustive()
    }
}

const PARTS: Error =
    Error::Token("token is malformed: token contains an invalid number of segments");
const ENCODING: Error = Error::Token("token is malformed: a segment is not base64url");

fn json(segment: &str) -> Result<Map<String, Value>, Error> {
    let bytes = BASE64.decode(segment).map_err(|_| ENCODING)?;
    serde_json::from_slice(&bytes)
        .map_err(|_| Error::Token("token is malformed: a segment is not a JSON object"))
}

/// A date in Unix seconds. As in golang-jwt, fractions of a second are cut off and 0 means that the
/// claim is absent.
fn date(claims: &Map<String, Value>, name: &str) -> Result<Option<i64>, Error> {
    let Some(value) = claims.get(name) else {
        return Ok(None);
    };
    let seconds = value
        .as_f64()
        .ok_or(Error::Token("token has invalid claims: exp or nbf is not a number"))?;
    if seconds == 0.0 {
        return Ok(None);
    }
    let seconds = seconds.floor() as i64;
    // Go's time overflows, so that a date beyond its end is long ago.
    let overflows = seconds.checked_add(UNIX_EPOCH_IN_GO_SECONDS).is_none();
    Ok(Some(if overflows { i64::MIN } else { seconds }))
}
