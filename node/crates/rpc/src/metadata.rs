//! The metadata of calls: converts between HTTP headers and the values that handlers use.

use std::sync::Arc;

use http::{HeaderMap, HeaderName, HeaderValue};
use server::member::access::Credentials;
use server::reconfig_check::digest::Digest;
use telemetry::trace::Span;

use crate::context::{Call, ChangeOptions};
use crate::status::Status;

/// The digest of the membership (`docs/membership.md`): response metadata of `MemberList`, and
/// request metadata that makes a membership call conditional.
const DIGEST: HeaderName = HeaderName::from_static("quorate-expected-membership");

/// Request metadata of `MemberAdd`; `true`: promote the learner as soon as it is ready.
const PROMOTE: HeaderName = HeaderName::from_static("quorate-promote-when-ready");

/// The version of the client's API, for the metrics.
pub(crate) fn client_version(headers: &HeaderMap) -> &str {
    let version = headers.get("client-api-version");
    let version = version.and_then(|version| version.to_str().ok());
    version.unwrap_or("unknown")
}

/// Reads the metadata that every call can have. `common_name` is that of the client's certificate.
pub(crate) fn read_call(
    headers: &HeaderMap,
    common_name: Option<Arc<str>>,
    span: Span,
) -> Result<Call, Status> {
    if let Some(version) = headers.get("client-api-version")
        && std::str::from_utf8(version.as_bytes()).is_err()
    {
        return Err(api::Error::InvalidClientApiVersion.into());
    }
    let require_leader = headers
        .get("hasleader")
        .is_some_and(|value| value == "true");
    Ok(Call {
        require_leader,
        credentials: Credentials::new(headers, common_name),
        span,
    })
}

/// Reads the metadata of a membership change.
///
/// # Errors
/// The condition is invalid. The call must not be executed without it.
pub(crate) fn read_change_options(headers: &HeaderMap) -> Result<ChangeOptions, Status> {
    Ok(ChangeOptions {
        expected: expected(headers)?,
        promote_when_ready: headers.get(PROMOTE).is_some_and(|value| value == "true"),
    })
}

fn expected(headers: &HeaderMap) -> Result<Option<Digest>, Status> {
    let mut values = headers.get_all(DIGEST).iter();
    let Some(value) = values.next() else {
        return Ok(None);
    };
    let digest = value.to_str().ok().and_then(Digest::parse);
    match (digest, values.next()) {
        (Some(digest), None) => Ok(Some(digest)),
        _ => Err(Status::new(
            api::Code::InvalidArgument,
            format!(
                "{}metadata {DIGEST} is {value:?}, expected 16 hexadecimal digits once",
                api::QUORATE_PREFIX
            ),
        )),
    }
}

/// A text as the value of metadata, which client libraries do not decode.
pub(crate) fn printable(text: &str) -> HeaderValue {
    let printable = |char: char| if matches!(char, ' '..='~') { char } else { '?' };
    let text: String = text.chars().map(printable).collect();
    HeaderValue::try_from(text).expect("the text is printable ASCII")
}

/// Adds the digest of the membership to the metadata of a response.
pub(crate) fn write_digest(headers: &mut HeaderMap, digest: Digest) {
    let value = HeaderValue::from_str(&digest.to_string());
    headers.insert(
        DIGEST,
        value.expect("hexadecimal digits are a valid header"),
    );
}
