//! The headers of a gRPC call, parsed like in grpc-go.

use std::time::{Duration, Instant};

use api::Code;
use http::StatusCode;
use http2::Block;

use super::response::{self, CONTENT_TYPE};
use crate::method::Method;
use crate::methods;
use crate::observation::call_metrics::ClientVersions;
use crate::status::Status;
use crate::transport::metadata::Metadata;

/// gRPC's `TimeoutValue` has at most eight digits and one letter for the unit.
const TIMEOUT_BYTES_MAX: usize = 9;

/// What the headers of a call request.
pub(crate) struct Head {
    pub(super) path: Path,
    pub(super) metadata: Metadata,
    pub(super) encoding: Encoding,
    /// The part of the content type after `+` or `;`, which the response repeats.
    pub(super) subtype: Option<Box<str>>,
    /// When the headers arrived.
    pub(super) began: Instant,
    /// The end of `grpc-timeout`.
    pub deadline: Option<Instant>,
}

/// `:path`
pub(super) enum Path {
    Known(&'static Method),
    Unknown(Box<str>),
}

impl Path {
    /// The method, if it is known.
    pub(super) fn method(&self) -> Option<&'static Method> {
        match self {
            Self::Known(method) => Some(method),
            Self::Unknown(_) => None,
        }
    }
}

/// `grpc-encoding`
#[derive(PartialEq, Eq)]
pub(super) enum Encoding {
    Identity,
    Gzip,
    Unknown(Box<str>),
}

/// The answer to headers that begin no call.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Refusal {
    Response(Block),
    /// The stream is reset.
    Malformed,
}

impl Refusal {
    /// A response that has only this status.
    pub(crate) fn status(http: StatusCode, status: &Status, subtype: Option<&str>) -> Self {
        Self::Response(response::trailers_only(http, status, subtype))
    }
}

impl Head {
    /// Whether it is a unary call of the KV service, which needs the least memory.
    pub(crate) fn is_simple(&self) -> bool {
        let method = self.path.method();
        method.is_some_and(|method| method.is_unary() && method.service == "etcdserverpb.KV")
    }

    /// Parses the fields of a request that has arrived `now`. The checks and their order are those of
    /// grpc-go's `operateHeaders`, which accepts any `:authority`, `:scheme` and `te`. Unless the
    /// port `is_grpc_go`, etcd uses Go's HTTP/2 server, which needs no authority, allows several
    /// hosts and ignores a query.
    pub(crate) fn parse<'a>(
        fields: impl Iterator<Item = (&'a [u8], &'a [u8])>,
        is_grpc_go: bool,
        now: Instant,
        versions: &ClientVersions,
    ) -> Result<Self, Refusal> {
        let [mut method, mut path, mut encoding, mut bad_type]: [&[u8]; 4] = Default::default();
        let mut authorities = 0;
        let mut hosts = 0;
        let mut has_connection = false;
        let mut subtype = None;
        let mut deadline = None;
        let mut invalid = None;
        let mut metadata = Metadata::default();
        for (name, value) in fields {
            match name {
                b":method" => method = value,
                b":path" => path = value,
                b":authority" => authorities += 1,
                b":scheme" | b"te" => {}
                b"host" => hosts += 1,
                b"connection" => has_connection = true,
                b"content-type" => match content_subtype(value) {
                    Some(valid) => subtype = Some(valid),
                    None => bad_type = value,
                },
                b"grpc-encoding" => encoding = value,
                b"grpc-timeout" => match timeout(value) {
                    Ok(timeout) => deadline = now.checked_add(timeout),
                    Err(status) => invalid = Some(status),
                },
                _ if name.ends_with(b"-bin") => {
                    invalid = check_binary(name, value).err().or(invalid)
                }
                _ => metadata.add(name, value, versions),
            }
        }
        let is_grpc = subtype.is_some();
        let subtype = subtype.flatten();
        let refuse = |http, code, text: String| {
            Err(Refusal::status(http, &Status::new(code, text), subtype.as_deref()))
        };
        if is_grpc_go && hosts > 1 {
            let text = format!(
                "num values of :authority: {authorities}, num values of host: {hosts}, both must only have 1 value as per HTTP/2 spec"
            );
            return refuse(StatusCode::BAD_REQUEST, Code::Internal, text);
        }
        if has_connection {
            return Err(Refusal::Malformed);
        }
        if !is_grpc {
            let text = format!("invalid gRPC request content-type {:?}", lossy(bad_type));
            return refuse(StatusCode::UNSUPPORTED_MEDIA_TYPE, Code::InvalidArgument, text);
        }
        if let Some(status) = invalid {
            return refuse(StatusCode::BAD_REQUEST, status.code, status.message);
        }
        if is_grpc_go && authorities + hosts == 0 {
            let text = "no host or :authority header present".to_owned();
            return refuse(StatusCode::BAD_REQUEST, Code::Internal, text);
        }
        if method != b"POST" {
            let method = lossy(method);
            let text =
                format!("Received a HEADERS frame with :method {method:?} which should be POST");
            return refuse(StatusCode::METHOD_NOT_ALLOWED, Code::Internal, text);
        }
        if !is_grpc_go && let Some(query) = path.iter().position(|byte| *byte == b'?') {
            path = &path[..query];
        }
        Ok(Self {
            path: methods::of_path(path).map_or_else(|| Path::Unknown(lossy(path)), Path::Known),
            metadata,
            encoding: match encoding {
                b"" | b"identity" => Encoding::Identity,
                b"gzip" => Encoding::Gzip,
                other => Encoding::Unknown(lossy(other)),
            },
            subtype,
            began: now,
            deadline,
        })
    }
}

fn lossy(bytes: &[u8]) -> Box<str> {
    String::from_utf8_lossy(bytes).into()
}

/// Whether a content type is meant as gRPC's, even if it is invalid.
pub(crate) fn is_grpc(content_type: &[u8]) -> bool {
    let base = content_type.get(..CONTENT_TYPE.len());
    base.is_some_and(|base| base.eq_ignore_ascii_case(CONTENT_TYPE.as_bytes()))
}

/// The subtype of `application/grpc`, which may follow after `+` or `;`. `None` for another type.
fn content_subtype(content_type: &[u8]) -> Option<Option<Box<str>>> {
    if !is_grpc(content_type) {
        return None;
    }
    match &content_type[CONTENT_TYPE.len()..] {
        [] | [b'+' | b';'] => Some(None),
        [b'+' | b';', subtype @ ..] => Some(Some(lossy(&subtype.to_ascii_lowercase()))),
        _ => None,
    }
}

/// Checks that binary metadata is base64, with or without padding. The error has Go's position.
fn check_binary(name: &[u8], value: &[u8]) -> Result<(), Status> {
    let is_digit = |byte: &u8| byte.is_ascii_alphanumeric() || b"+/".contains(byte);
    let position = match value.iter().position(|byte| !is_digit(byte)) {
        None => (value.len() % 4 == 1).then(|| value.len() - 1),
        Some(at) => match (value.len() % 4, at % 4, &value[at..]) {
            (0, 2, [b'=', b'=', rest @ ..]) | (0, 3, [b'=', rest @ ..]) => {
                (!rest.is_empty()).then(|| value.len() - rest.len())
            }
            _ => Some(at),
        },
    };
    let Some(position) = position else {
        return Ok(());
    };
    let name = lossy(name);
    let value = lossy(value);
    let text = format!(
        "malformed binary metadata {value:?} in header {name:?}: illegal base64 data at input byte {position}"
    );
    Err(Status::new(Code::Internal, text))
}

/// grpc-go's error for a path without service and method.
pub(super) fn malformed_path(path: &str) -> Status {
    Status::new(Code::Unimplemented, format!("malformed method name: {path:?}"))
}

/// `grpc-timeout`: how long the client waits.
///
/// # Errors
/// The value cannot be parsed. The text is grpc-go's; the HTTP status is 400.
fn timeout(value: &[u8]) -> Result<Duration, Status> {
    let text = str::from_utf8(value).ok().filter(|text| text.is_ascii());
    let text = text.unwrap_or_default();
    let malformed = |why: String| {
        Status::new(Code::Internal, format!("malformed grpc-timeout: transport: {why}"))
    };
    if text.len() < 2 {
        return Err(malformed(format!("timeout string is too short: {text:?}")));
    }
    if text.len() > TIMEOUT_BYTES_MAX {
        return Err(malformed(format!("timeout string is too long: {text:?}")));
    }
    let (digits, unit) = text.split_at(text.len() - 1);
    let nanos = unit_nanos(unit)
        .ok_or_else(|| malformed(format!("timeout unit is not recognized: {text:?}")))?;
    let count: u64 = digits.parse().map_err(|_| {
        let why = format!("strconv.ParseUint: parsing {digits:?}: invalid syntax");
        Status::new(Code::Internal, format!("malformed grpc-timeout: {why}"))
    })?;
    Ok(Duration::from_nanos(count.saturating_mul(nanos)))
}

/// The nanoseconds of the last letter of a timeout.
pub(crate) fn unit_nanos(unit: &str) -> Option<u64> {
    match unit {
        "H" => Some(3_600_000_000_000),
        "M" => Some(60_000_000_000),
        "S" => Some(1_000_000_000),
        "m" => Some(1_000_000),
        "u" => Some(1000),
        "n" => Some(1),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timeouts_have_eight_digits_and_a_unit() {
        let of = |value: &str| timeout(value.as_bytes());
        assert_eq!(of("10S"), Ok(Duration::from_secs(10)));
        assert_eq!(of("99999999n"), Ok(Duration::from_nanos(99_999_999)));
        assert_eq!(of("99999999H"), Ok(Duration::from_nanos(u64::MAX)));
        for bad in ["", "S", "100000000n", "10x", "xxS", "-1S", "1é"] {
            let error = of(bad).expect_err(bad);
            assert!(error.message.starts_with("malformed grpc-timeout: "), "{error:?}");
        }
    }

    #[test]
    fn a_subtype_is_returned_and_a_longer_type_is_invalid() {
        let of = |value: &str| content_subtype(value.as_bytes());
        assert_eq!(of("application/grpc"), Some(None));
        assert_eq!(of("application/gRPC+Proto"), Some(Some("proto".into())));
        assert_eq!(of("application/grpc;x"), Some(Some("x".into())));
        assert_eq!(of("application/grpcx"), None);
        assert!(is_grpc(b"application/grpcx") && !is_grpc(b"application/json"));
    }
}
