//! What hyper does for a request of HTTP/1, and Go's server also for one of HTTP/2.

use http::uri::PathAndQuery;
use http::{HeaderMap, HeaderValue, header};
use http2::Block;
use jiff::Timestamp;
use jiff::fmt::rfc2822::DateTimePrinter;
use tokio::sync::SemaphorePermit;

use crate::limits::intake::Intake;
use crate::limits::memory::{Level, SMALL_BYTES_MAX};
use crate::transport::link::{Inbound, Outbound};

/// Parses `:path`. Characters that Go accepts and the crate `http` does not are escaped.
pub(crate) fn target(path: &[u8]) -> Option<PathAndQuery> {
    PathAndQuery::try_from(path).ok().or_else(|| {
        let mut escaped = Vec::new();
        for byte in path {
            match byte {
                b'"' | b'<' | b'>' | b'`' | 0x80.. => {
                    escaped.extend(format!("%{byte:02X}").bytes())
                }
                _ => escaped.push(*byte),
            }
        }
        PathAndQuery::try_from(escaped).ok()
    })
}

/// Returns the body of a request, after it has let the client send it: with `100 Continue` if the
/// client waits for that, and with a window for up to `bytes_max`. The caller keeps the
/// permit until it has the response.
pub(crate) fn invite_body<'a>(
    to: &Outbound,
    headers: &HeaderMap,
    bytes_max: usize,
    intake: &'a Intake,
) -> (Inbound, Option<SemaphorePermit<'a>>) {
    let is_continue = |value: &HeaderValue| value.as_bytes().eq_ignore_ascii_case(b"100-continue");
    if headers.get(header::EXPECT).is_some_and(is_continue) {
        to.headers(&Block::status(100), false);
    }
    let length = headers.get(header::CONTENT_LENGTH);
    let length = length.and_then(|length| length.to_str().ok()?.parse().ok());
    let body = to.inbound();
    let expected = length.unwrap_or(bytes_max).min(bytes_max);
    let needs_window = expected > SMALL_BYTES_MAX && !intake.memory.has_reached(Level::Scarce);
    let permit = needs_window.then(|| intake.large_windows.try_acquire().ok()).flatten();
    if permit.is_some() {
        body.expect(expected);
    }
    (body, permit)
}

/// The beginning of the headers of a response: its status and the date.
pub(crate) fn begin_response(status: http::StatusCode) -> Block {
    let block = Block::status(status.as_u16());
    match DateTimePrinter::new().timestamp_to_rfc9110_string(&Timestamp::now()) {
        Ok(date) => block.with(header::DATE, date),
        Err(_) => block,
    }
}
