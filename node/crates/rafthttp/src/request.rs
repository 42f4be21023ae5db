//! Reads a request on the peer port: its method, its headers, and its body within limits.

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use http::{HeaderMap, Method, StatusCode};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use raftpb::MemberId;

use crate::error::chain;
use crate::response::{Refused, put, text};

/// The reason why a body was not read.
pub(crate) enum Unread {
    TooLarge,
    Refused,
    Broken(String),
}

/// Rejects every method but `allowed`.
pub(crate) fn allow(method: &Method, allowed: Method) -> Result<(), Refused> {
    if *method == allowed {
        return Ok(());
    }
    let mut answer = text(StatusCode::METHOD_NOT_ALLOWED, "Method Not Allowed");
    put(answer.headers_mut(), "allow", allowed.as_str());
    Err(answer.into())
}

/// The hexadecimal number in a header.
pub(crate) fn number_in(headers: &HeaderMap, name: &'static str) -> Option<u64> {
    let text = headers.get(name)?.to_str().ok()?;
    MemberId::from_hex(text).map(|number| number.0)
}

/// Reads a body of at most `limit` bytes. `time_limit` is for each frame. `take` receives the size
/// of each frame, and returns false to reject the body.
pub(crate) async fn read_body(
    mut body: Incoming,
    limit: usize,
    time_limit: Duration,
    mut take: impl FnMut(usize) -> bool,
) -> Result<Bytes, Unread> {
    let mut whole = BytesMut::new();
    loop {
        let frame = tokio::time::timeout(time_limit, body.frame())
            .await
            .map_err(|_| Unread::Broken(format!("nothing for {} ms", time_limit.as_millis())))?;
        let Some(frame) = frame else {
            return Ok(whole.freeze());
        };
        let frame = frame.map_err(|error| Unread::Broken(chain(&error)))?;
        let Ok(data) = frame.into_data() else {
            continue;
        };
        if whole.len() + data.len() > limit {
            return Err(Unread::TooLarge);
        }
        if !take(data.len()) {
            return Err(Unread::Refused);
        }
        whole.extend_from_slice(&data);
    }
}

/// The next bytes of a body with a database, or `None` at its end.
pub(crate) async fn next_piece(
    body: &mut Incoming,
    stall: Duration,
) -> Result<Option<Bytes>, String> {
    loop {
        let frame = tokio::time::timeout(stall, body.frame())
            .await
            .map_err(|_| format!("nothing arrived for {} ms", stall.as_millis()))?;
        match frame {
            None => return Ok(None),
            Some(Err(error)) => return Err(chain(&error)),
            Some(Ok(frame)) => {
                if let Ok(data) = frame.into_data() {
                    return Ok(Some(data));
                }
            }
        }
    }
}
