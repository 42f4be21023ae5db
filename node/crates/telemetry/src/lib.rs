//! Distributed tracing and CPU profiles of a member (`docs/on-call/profiling.md`).
//!
//! - [`trace`] records spans and sends them to an OpenTelemetry collector.
//! - [`profile`] samples the stacks of all threads, and encodes them for `go tool pprof`.
//!
//! Neither starts a thread, installs a signal handler or allocates until it is used.
//!
//! Not in this crate: flags, HTTP routes, and the names and attributes of spans.
#![forbid(unsafe_code)]

pub mod profile;
pub mod trace;

// For `quorate reference limits`.
pub use profile::{PROFILE_DURATION_MAX, PROFILE_MEMORY_BYTES_MIN, PROFILE_PEAK_BYTES};
pub use trace::{EXPORT_TIMEOUT, QUEUED_SPANS_MAX, SPAN_TEXT_BYTES_MAX, SPANS_FLUSH_TIMEOUT};
