//! Distributed tracing through OpenTelemetry (etcd `embed/config_tracing.go`).
//!
//! ```text
//! Span ─ recording (sampler) ─ queue ─ thread of `export` ─ OTLP over gRPC ─ collector
//! ```
//!
//! The interface is the same with and without the cargo feature `opentelemetry`, so that no other
//! crate depends on it. Without the feature, every [`Span`] is empty.

#[cfg(feature = "opentelemetry")]
mod export;
#[cfg_attr(not(feature = "opentelemetry"), path = "trace/absent.rs")]
mod recording;

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use http::HeaderMap;

use self::recording::Recording;
pub use self::recording::{Exporter, start};

/// Longer keys and texts are cut off in a span. This bounds the memory of the queue, and keeps a
/// batch below the 4 MiB that a collector accepts by default.
pub const SPAN_TEXT_BYTES_MAX: usize = 512;

/// Spans that wait for their export; further ones are dropped. The number is that of etcd.
pub const QUEUED_SPANS_MAX: usize = 2048;

/// The time for one batch, including the connection and retries. After it the batch is dropped.
pub const EXPORT_TIMEOUT: Duration = Duration::from_secs(10);

/// How long a stopping member waits for the collector to accept the last spans.
pub const SPANS_FLUSH_TIMEOUT: Duration = Duration::from_secs(2);

static SENT: AtomicU64 = AtomicU64::new(0);
static DROPPED: AtomicU64 = AtomicU64::new(0);

/// `--distributed-tracing-*`
#[derive(Debug, Clone)]
pub struct Settings {
    /// The collector, as a target of gRPC such as `localhost:4317`.
    pub address: String,
    pub service_name: String,
    /// Empty: spans have no instance ID.
    pub instance_id: String,
    /// Applies to calls without a parent; for the others, the client has decided.
    pub samples_per_million: u32,
}

/// A handle of a span; empty if tracing is off or the call was not sampled. The span ends at
/// [`Span::end`], or when its last handle is dropped.
///
/// Attributes are passed as functions, which run only for a span that is recorded.
#[derive(Debug, Clone, Default)]
pub struct Span(Option<Box<Recording>>);

/// The name and the value of an attribute.
pub type Attribute = (&'static str, Value);

/// The value of an attribute.
#[derive(Debug, PartialEq, Eq)]
pub enum Value {
    Text(String),
    Int(i64),
    Bool(bool),
}

/// Whether [`start`] has switched tracing on.
#[inline]
pub fn is_on() -> bool {
    recording::is_on()
}

/// The number of spans that the collector has accepted.
pub fn spans_sent() -> u64 {
    SENT.load(Ordering::Relaxed)
}

/// The number of spans that were lost because the queue was full or their export failed.
pub fn spans_dropped() -> u64 {
    DROPPED.load(Ordering::Relaxed)
}

impl Span {
    /// Starts the span of a call, with the parent in its W3C header `traceparent`. `describe` returns
    /// the name and the attributes.
    #[inline]
    pub fn of_call(
        headers: &HeaderMap,
        describe: impl FnOnce() -> (String, Vec<Attribute>),
    ) -> Self {
        if !is_on() {
            return Self(None);
        }
        Self(Recording::of_call(headers, describe).map(Box::new))
    }

    /// Starts a span within this one. `describe` returns the name and the attributes.
    #[inline]
    #[must_use = "the span ends when it is dropped"]
    pub fn child(&self, describe: impl FnOnce() -> Option<(&'static str, Vec<Attribute>)>) -> Self {
        let child = self.0.as_ref().and_then(|parent| {
            let (name, attributes) = describe()?;
            parent.child(name, attributes)
        });
        Self(child.map(Box::new))
    }

    /// Sets the status of the span to an error with this description.
    pub fn set_error(&self, description: &str) {
        if let Some(recording) = &self.0 {
            recording.set_error(text(description.as_bytes()));
        }
    }

    /// Ends the span, also for its other handles. `last` returns one more attribute.
    #[inline]
    pub fn end(&self, last: impl FnOnce() -> Attribute) {
        if let Some(recording) = &self.0 {
            recording.end(last());
        }
    }
}

impl Value {
    /// A key or a text of a client, which may have any length and need not be UTF-8.
    pub fn text(bytes: impl AsRef<[u8]>) -> Self {
        Self::Text(text(bytes.as_ref()))
    }
}

/// A collector rejects the whole batch if one string is not UTF-8.
fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(&bytes[..bytes.len().min(SPAN_TEXT_BYTES_MAX)]).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nothing_is_described_while_tracing_is_off() {
        let span = Span::of_call(&HeaderMap::new(), || unreachable!());
        let child = span.child(|| unreachable!());
        child.end(|| unreachable!());
        assert_eq!(size_of::<Span>(), size_of::<usize>());
    }

    #[test]
    fn a_key_becomes_short_and_valid_text() {
        assert_eq!(text(b"a\xffb"), "a\u{fffd}b");
        assert_eq!(text(&[b'k'; 1 << 20]).len(), SPAN_TEXT_BYTES_MAX);
    }
}
