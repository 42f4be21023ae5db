//! The error of a call: a gRPC code and a message, whichever protocol carries them.

use api::Code;

/// The end of the error for memory that other clients hold.
pub(crate) const TRY_AGAIN: &str = ": try again later";

/// Go's text for invalid protobuf, whatever the cause.
const UNREADABLE: &str = "proto: cannot parse invalid wire-format data";

/// The status of a failed call.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Status {
    pub code: Code,
    /// `grpc-message`
    pub message: String,
    /// Sent as the metadata `quorate-reason`, since clients compare the message.
    pub reason: Option<String>,
}

impl Status {
    pub(crate) fn new(code: Code, message: impl Into<String>) -> Self {
        Self { code, message: message.into(), reason: None }
    }

    /// grpc-go's error for an unknown method.
    pub(crate) fn unknown_method(service: &str, method: &str) -> Self {
        Self::new(Code::Unimplemented, format!("unknown method {method} for service {service}"))
    }

    /// grpc-go's error for an unknown service.
    pub(crate) fn unknown_service(service: &str) -> Self {
        Self::new(Code::Unimplemented, format!("unknown service {service}"))
    }

    /// grpc-go's error for a request of `bytes` that exceeds the size limit.
    pub(crate) fn too_large(bytes: usize, max: usize) -> Self {
        let text = format!("grpc: received message larger than max ({bytes} vs. {max})");
        Self::new(Code::ResourceExhausted, text)
    }

    /// grpc-go's error for a unary request that is not valid protobuf.
    pub(crate) fn undecodable() -> Self {
        let text = format!("grpc: error unmarshalling request: {UNREADABLE}");
        Self::new(Code::Internal, text)
    }

    /// grpc-go's error for a message of a stream that is not valid protobuf.
    pub(crate) fn undecodable_in_stream() -> Self {
        let text = format!("grpc: failed to unmarshal the received message: {UNREADABLE}");
        Self::new(Code::Internal, text)
    }

    /// The error for a write that has had its effect, if its response fails with this one.
    pub(crate) fn after_write(self) -> Self {
        // The advice after the cause is for requests without an effect.
        let cause = self.message.trim_start_matches(api::QUORATE_PREFIX);
        let cause = cause.trim_end_matches(TRY_AGAIN);
        let text = format!(
            "quorate: the request was applied, but its response cannot be sent; do not repeat it, and request fewer keys or previous values in a write: {cause}"
        );
        Self::new(self.code, text)
    }
}

impl From<api::Error> for Status {
    fn from(error: api::Error) -> Self {
        Self {
            code: error.code(),
            message: error.to_string(),
            reason: error.reason().map(str::to_owned),
        }
    }
}
