//! The headers and status codes of the gateway, as grpc-gateway reads and writes them.

use std::time::Duration;

use api::Code;
use http::{HeaderMap, HeaderName, HeaderValue, StatusCode, header};
use server::reconfig_check::digest::Digest;

use crate::status::Status;
use crate::transport::grpc::headers::unit_nanos;
use crate::transport::http::response::JSON;

/// Headers with this prefix are the metadata of a call, in both directions.
const METADATA: &str = "grpc-metadata-";

const GRPC_TIMEOUT: HeaderName = HeaderName::from_static("grpc-timeout");
const METHOD_OVERRIDE: HeaderName = HeaderName::from_static("x-http-method-override");
const GRPC_CONTENT_TYPE: HeaderName = HeaderName::from_static("grpc-metadata-content-type");
const REASON: HeaderName = HeaderName::from_static("grpc-metadata-quorate-reason");

/// The metadata that a client of gRPC would send for these headers. Unlike etcd, it includes the W3C
/// trace context, which instrumented HTTP clients send without a prefix.
pub(super) fn metadata(headers: &HeaderMap) -> HeaderMap {
    let mut metadata = HeaderMap::new();
    for (name, value) in headers {
        if name == header::AUTHORIZATION || name == "traceparent" || name == "tracestate" {
            metadata.append(name, value.clone());
        } else if let Some(key) = name.as_str().strip_prefix(METADATA)
            && let Ok(key) = HeaderName::try_from(key)
            && value.to_str().is_ok()
        {
            metadata.append(key, value.clone());
        }
    }
    metadata
}

/// `Grpc-Timeout`. Unlike in gRPC it may have a sign and more digits, and zero means no limit.
pub(super) fn timeout(headers: &HeaderMap) -> Result<Option<Duration>, Status> {
    let Some(value) = headers.get(GRPC_TIMEOUT).filter(|value| !value.is_empty()) else {
        return Ok(None);
    };
    let text = String::from_utf8_lossy(value.as_bytes());
    let nanos = text.split_at_checked(text.len() - 1).and_then(|(digits, unit)| {
        let unit = i64::try_from(unit_nanos(unit)?).ok()?;
        Some(digits.parse::<i64>().ok()?.saturating_mul(unit))
    });
    let invalid = || Status::new(Code::InvalidArgument, format!("invalid grpc-timeout: {text}"));
    let nanos = nanos.ok_or_else(invalid)?;
    Ok((nanos != 0).then(|| Duration::from_nanos(nanos.try_into().unwrap_or(0))))
}

/// Whether a form asks to be treated as another method than POST.
pub(super) fn overrides_method(headers: &HeaderMap) -> bool {
    let is_other = |method: &HeaderValue| {
        !method.is_empty() && !method.as_bytes().eq_ignore_ascii_case(b"POST")
    };
    let is_form = |given: &HeaderValue| given == "application/x-www-form-urlencoded";
    headers.get(METHOD_OVERRIDE).is_some_and(is_other)
        && headers.get(header::CONTENT_TYPE).is_some_and(is_form)
}

/// Writes the headers of a response with messages.
pub(super) fn write_success(headers: &mut HeaderMap, digest: Option<Digest>) {
    headers.insert(header::CONTENT_TYPE, JSON);
    headers.insert(GRPC_CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
    let Some(digest) = digest else {
        return;
    };
    let name = HeaderName::try_from(format!("{METADATA}{}", crate::transport::metadata::DIGEST));
    let value = crate::transport::metadata::printable(&digest.to_string());
    headers.insert(name.expect("two valid names"), value);
}

/// Writes the metadata `quorate-reason` of an error.
pub(super) fn write_reason(headers: &mut HeaderMap, status: &Status) {
    if let Some(reason) = &status.reason {
        headers.insert(REASON, crate::transport::metadata::printable(reason));
    }
}

/// grpc-gateway's `HTTPStatusFromCode`
pub(super) fn http_status(code: Code) -> StatusCode {
    match code {
        Code::OK => StatusCode::OK,
        Code::Canceled => StatusCode::from_u16(499).expect("three digits"),
        Code::InvalidArgument | Code::FailedPrecondition | Code::OutOfRange => {
            StatusCode::BAD_REQUEST
        }
        Code::Unauthenticated => StatusCode::UNAUTHORIZED,
        Code::PermissionDenied => StatusCode::FORBIDDEN,
        Code::NotFound => StatusCode::NOT_FOUND,
        Code::AlreadyExists | Code::Aborted => StatusCode::CONFLICT,
        Code::ResourceExhausted => StatusCode::TOO_MANY_REQUESTS,
        Code::Unknown | Code::Internal | Code::DataLoss => StatusCode::INTERNAL_SERVER_ERROR,
        Code::Unimplemented => StatusCode::NOT_IMPLEMENTED,
        Code::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
        Code::DeadlineExceeded => StatusCode::GATEWAY_TIMEOUT,
    }
}

#[cfg(test)]
mod tests {
    use http::HeaderValue;

    use super::*;

    fn headers(pairs: &[(&'static str, &str)]) -> HeaderMap {
        let pair = |&(name, value): &(_, &str)| {
            (HeaderName::from_static(name), HeaderValue::from_bytes(value.as_bytes()).unwrap())
        };
        pairs.iter().map(pair).collect()
    }

    #[test]
    fn only_the_token_the_trace_and_prefixed_headers_are_metadata() {
        let given = headers(&[
            ("authorization", "abc.1"),
            ("grpc-metadata-hasleader", "true"),
            ("grpc-metadata-", "no name"),
            ("token", "no prefix"),
        ]);
        let expected = headers(&[("authorization", "abc.1"), ("hasleader", "true")]);
        assert_eq!(metadata(&given), expected);
    }

    #[test]
    fn a_timeout_of_zero_is_none_and_a_negative_one_has_passed() {
        let of = |value| timeout(&headers(&[("grpc-timeout", value)]));
        assert_eq!(of("1000000000n"), Ok(Some(Duration::from_secs(1))));
        assert_eq!(of("-1S"), Ok(Some(Duration::ZERO)));
        assert_eq!((of("0S"), of("")), (Ok(None), Ok(None)));
        for bad in ["S", "1", "1s", "1é"] {
            assert_eq!(of(bad).unwrap_err().code, Code::InvalidArgument, "{bad}");
        }
    }
}
