//! A tunnel: a connection to the peer port that leaves HTTP/1.1, and then carries the calls of one
//! client of a sick member. etcd has no such path.
//!
//! ```text
//!   GET /quorate/tunnel ── X-Quorate-Tunnel: request ──▶ PeerApi::tunnel
//!                       ◀─ 101 Switching Protocols ───── or its refusal
//!   HTTP/2, as on the client port ◀────────────────────▶
//! ```

use http::{HeaderValue, Method, Request, StatusCode, header as names};
use hyper::body::Incoming;
use hyper_util::rt::TokioIo;

use crate::error::chain;
use crate::request::allow;
use crate::response::{Answer, empty, text};
use crate::traits::PeerApi;

pub(crate) const PATH: &str = "/quorate/tunnel";

/// The header with the request, which `server` defines. It is in hexadecimal digits.
const REQUEST: &str = "x-quorate-tunnel";

/// Answers a request for a tunnel, and passes the connection to the member once the response is sent.
pub(crate) async fn accept(api: &dyn PeerApi, mut request: Request<Incoming>) -> Answer {
    if let Err(refused) = allow(request.method(), Method::GET) {
        return *refused;
    }
    let Some(content) = request.headers().get(REQUEST).and_then(|hex| from_hex(hex.as_bytes()))
    else {
        return text(StatusCode::BAD_REQUEST, "expected hexadecimal digits in X-Quorate-Tunnel");
    };
    let serve = match api.tunnel(content.into()).await {
        Ok(serve) => serve,
        Err(refusal) => return text(refusal.status, &refusal.text),
    };
    let upgrade = hyper::upgrade::on(&mut request);
    tokio::spawn(async move {
        match upgrade.await {
            Ok(upgraded) => serve(Box::new(TokioIo::new(upgraded))),
            Err(error) => tracing::debug!(error = %chain(&error), "a tunnel was not opened"),
        }
    });
    let mut answer = empty(StatusCode::SWITCHING_PROTOCOLS);
    announce(answer.headers_mut());
    answer
}

/// Makes `request` one for a tunnel.
pub(crate) fn ask<B>(request: &mut Request<B>, content: &[u8]) {
    let hex: String = content.iter().map(|byte| format!("{byte:02x}")).collect();
    let hex = HeaderValue::try_from(hex).expect("hexadecimal digits are a valid header");
    request.headers_mut().insert(REQUEST, hex);
    announce(request.headers_mut());
}

fn announce(headers: &mut http::HeaderMap) {
    headers.insert(names::CONNECTION, HeaderValue::from_static("upgrade"));
    headers.insert(names::UPGRADE, HeaderValue::from_static("quorate-tunnel"));
}

fn from_hex(hex: &[u8]) -> Option<Vec<u8>> {
    hex.chunks(2).map(|pair| u8::from_str_radix(str::from_utf8(pair).ok()?, 16).ok()).collect()
}
