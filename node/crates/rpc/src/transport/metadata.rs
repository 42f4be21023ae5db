//! The metadata of calls: converts between HTTP headers and the values that handlers use.

use std::sync::{Arc, LazyLock};
use std::time::Instant;

use http::{HeaderMap, HeaderName, HeaderValue};
use server::TEST_DISKS_METADATA;
use server::member::access::Credentials;
use server::reconfig_check::digest::Digest;
use telemetry::trace::Span;

use crate::call::context::{CallInfo, ChangeOptions};
use crate::call::relay;
use crate::observation::call_metrics::{ClientVersion, ClientVersions};
use crate::origin::Origin;
use crate::status::Status;

/// The digest of the membership (`docs/machines/membership.md`): response metadata of `MemberList`, and
/// request metadata that makes a membership call conditional.
pub(crate) const DIGEST: &str = "quorate-expected-membership";

/// Request metadata of `MemberAdd`; `true`: promote the learner as soon as it is ready.
const PROMOTE: &str = "quorate-promote-when-ready";

/// The metadata of a request that has an effect. Of several values the first counts.
#[derive(Default)]
pub(crate) struct Metadata {
    /// `client-api-version`, and whether it is UTF-8.
    version: Option<(ClientVersion, bool)>,
    /// Whether `user-agent` names grpc-go.
    is_go: bool,
    /// `hasleader`
    require_leader: Option<bool>,
    /// `token`, or `authorization` as clients of the JSON gateway send it.
    token: Option<HeaderValue>,
    /// `token` has precedence.
    has_token_field: bool,
    /// A gateway marks the calls that it forwards, and its certificate is not that of their user.
    is_forwarded: bool,
    /// `user-agent` is that of the crate `client`, so the caller is one of Quorate's programs.
    is_quorate: bool,
    /// The fields that few calls have.
    rare: Option<Box<HeaderMap>>,
}

impl Metadata {
    /// The metadata in these headers.
    pub(crate) fn of(headers: &HeaderMap, versions: &ClientVersions) -> Self {
        let mut metadata = Self::default();
        for (name, value) in headers {
            metadata.add(name.as_str().as_bytes(), value.as_bytes(), versions);
        }
        metadata
    }

    /// Adds a field whose name is in lower case.
    pub(crate) fn add(&mut self, name: &[u8], value: &[u8], versions: &ClientVersions) {
        let header = || HeaderValue::from_bytes(value).ok();
        match name {
            b"client-api-version" if self.version.is_none() => {
                let text = str::from_utf8(value).ok();
                let version = versions.find(text.filter(|text| text.is_ascii()));
                self.version = Some((version, text.is_some()));
            }
            b"hasleader" if self.require_leader.is_none() => {
                self.require_leader = Some(value == b"true")
            }
            b"token" if !self.has_token_field => {
                self.token = header();
                self.has_token_field = true;
            }
            b"authorization" if self.token.is_none() => self.token = header(),
            b"grpcgateway-accept" => self.is_forwarded = true,
            b"user-agent" => {
                self.is_quorate = value.starts_with(b"quorate/");
                self.is_go = value.windows(7).any(|part| part == b"grpc-go");
            }
            b"traceparent" | b"tracestate" if telemetry::trace::is_on() => self.keep(name, value),
            _ if name == DIGEST.as_bytes() || name == PROMOTE.as_bytes() => self.keep(name, value),
            _ if name == TEST_DISKS_METADATA.as_bytes() => self.keep(name, value),
            _ if name == relay::USER_METADATA.as_bytes() => self.keep(name, value),
            _ => {}
        }
    }

    /// The version of the client's API, for the metrics.
    pub(crate) fn client_version(&self, versions: &ClientVersions) -> ClientVersion {
        self.version.map_or_else(|| versions.find(None), |(version, _)| version)
    }

    /// The fields of tracing, of membership changes, of `Status` and of tunnels.
    pub(crate) fn rare(&self) -> &HeaderMap {
        static NONE: LazyLock<HeaderMap> = LazyLock::new(HeaderMap::new);
        self.rare.as_deref().unwrap_or_else(|| &NONE)
    }

    /// The metadata that every call can have. `common_name` is that of the client's certificate,
    /// if it may identify the user.
    pub(crate) fn call(
        &self,
        common_name: Option<&Arc<str>>,
        origin: &Arc<Origin>,
        deadline: Option<Instant>,
        span: Span,
    ) -> Result<CallInfo, Status> {
        if matches!(self.version, Some((_, false))) {
            return Err(api::Error::InvalidClientApiVersion.into());
        }
        let common_name = common_name.filter(|_| !self.is_forwarded).cloned();
        let mut credentials = Credentials::new(self.token.clone(), common_name);
        if origin.is_relayed
            && let Some(vouched) = self.rare().get(relay::USER_METADATA).and_then(relay::vouched)
        {
            credentials = credentials.vouched(vouched);
        }
        Ok(CallInfo {
            require_leader: self.require_leader == Some(true),
            credentials,
            span,
            origin: origin.clone(),
            // Only etcd's client sends its version, and plain stubs of grpc-go repeat nothing.
            is_repeated: self.is_go && self.version.is_some(),
            deadline,
        })
    }

    /// The metadata of a membership change, or of `Status`.
    ///
    /// # Errors
    /// The condition is invalid. The call must not be executed without it.
    pub(crate) fn change_options(&self) -> Result<ChangeOptions, Status> {
        let headers = self.rare();
        let tests_disks = headers.get(TEST_DISKS_METADATA).is_some_and(|value| value == "true");
        Ok(ChangeOptions {
            expected: expected(headers)?,
            tests_disks,
            wants_findings: tests_disks || self.is_quorate,
            promote_when_ready: headers.get(PROMOTE).is_some_and(|value| value == "true"),
        })
    }

    fn keep(&mut self, name: &[u8], value: &[u8]) {
        // HTTP/2 and HTTP/1 have rejected the requests for which this fails.
        if let (Ok(name), Ok(value)) =
            (HeaderName::from_bytes(name), HeaderValue::from_bytes(value))
        {
            self.rare.get_or_insert_default().append(name, value);
        }
    }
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
