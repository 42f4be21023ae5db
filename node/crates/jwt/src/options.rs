//! The options of `--auth-token=jwt,…`.
//!
//! Unlike in etcd, options with which no login would give a usable token are an error.

use std::collections::BTreeMap;

use crate::key_files::{self, KeyFile};
use crate::keys::Method;
use crate::{Error, Jwt};

/// etcd's default for `ttl`.
const TTL_SECONDS_DEFAULT: i64 = 5 * 60;

const KNOWN: [&str; 4] = ["sign-method", "pub-key", "priv-key", "ttl"];

pub(crate) fn parse(text: &str, warnings: &mut Vec<String>) -> Result<Jwt, Error> {
    let mut options = BTreeMap::new();
    for option in text.split(',') {
        let (name, value) =
            option.split_once('=').filter(|(_, value)| !value.contains('=')).ok_or_else(|| {
                invalid(&format!(
                    "expected NAME=VALUE, for example sign-method=RS256, found {option:?}"
                ))
            })?;
        if options.insert(name, value).is_some() {
            return Err(invalid(&format!("{name} is set twice")));
        }
    }
    // As in etcd, an empty value means that the option is not set.
    let get = |name| options.get(name).copied().filter(|value| !value.is_empty());

    let ttl_seconds = match get("ttl") {
        None => TTL_SECONDS_DEFAULT,
        Some(ttl) => duration::parse_signed(ttl)
            .map(|nanoseconds| nanoseconds / 1_000_000_000)
            // With less, every token would have expired when the client receives it.
            .filter(|seconds| *seconds >= 1)
            .ok_or_else(|| {
                invalid(&format!(
                    "ttl={ttl} is not a duration of at least 1s; an example is ttl=10m"
                ))
            })?,
    };
    let private = get("priv-key").map(KeyFile::read).transpose()?.flatten();
    let public = get("pub-key").map(KeyFile::read).transpose()?.flatten();
    let name = get("sign-method").unwrap_or_default();
    let method = Method::find(name).ok_or_else(|| {
        let names = Method::names();
        invalid(&format!("sign-method={name:?} is unknown; use one of {names}"))
    })?;

    for name in options.keys().filter(|name| !KNOWN.contains(name)) {
        warnings.push(format!(
            "--auth-token: the unknown JWT option {name} is ignored; known options are {}",
            KNOWN.join(", ")
        ));
    }
    let (signer, verifier) = key_files::load(method, private, public)?;
    Ok(Jwt { method: method.name, signer, verifier, ttl_seconds })
}

pub(crate) fn invalid(reason: &str) -> Error {
    Error::Options(format!("auth: invalid auth options: {reason}"))
}
