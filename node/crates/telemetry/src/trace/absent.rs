//! The replacement of `recording.rs` in a build without the cargo feature `opentelemetry`.

use http::HeaderMap;

use super::{Attribute, Settings};

/// Exports nothing.
#[derive(Debug)]
pub struct Exporter;

/// No span is recorded.
#[derive(Debug, Clone)]
pub(super) enum Recording {}

/// Logs that this program cannot trace.
pub fn start(_: &Settings) -> std::io::Result<Exporter> {
    tracing::warn!(
        "--enable-distributed-tracing has no effect: this program was built without OpenTelemetry; use a release, or build it with `--features opentelemetry`"
    );
    Ok(Exporter)
}

#[inline]
pub(super) fn is_on() -> bool {
    false
}

impl Recording {
    pub(super) fn of_call(
        _: &HeaderMap,
        _: impl FnOnce() -> (String, Vec<Attribute>),
    ) -> Option<Self> {
        None
    }

    pub(super) fn child(&self, _: &'static str, _: Vec<Attribute>) -> Option<Self> {
        match *self {}
    }

    pub(super) fn set_error(&self, _: String) {
        match *self {}
    }

    pub(super) fn end(&self, _: Attribute) {
        match *self {}
    }
}
