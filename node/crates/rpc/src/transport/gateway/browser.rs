//! Keeps web pages from using the gateway through their visitor's browser.
//!
//! A page may send a POST or open a websocket to any address, also to 127.0.0.1, and CORS only hides
//! the response of the former. But browsers add `Origin` to both, and a page cannot remove it. So a
//! request with that header is rejected unless its origin is listed. An origin that equals `Host` is
//! no exception, because with DNS rebinding a page has the member's own origin.
//!
//! Some websocket libraries, such as Python's `websocket-client`, send the member's URL as `Origin`.
//! They are recognized by the lack of headers that browsers add to each handshake.

use api::Code;
use http::{HeaderMap, HeaderName, HeaderValue, header};

use super::websocket;
use crate::limits::{Limit, LimitCounts};
use crate::status::Status;

/// Only browsers send it. `Sec-Fetch-Mode` proves nothing: `fetch` of Node.js sends that too.
const FETCH_SITE: HeaderName = HeaderName::from_static("sec-fetch-site");

/// Fails for a request of a web page, unless its origin or `*` is in `allowed`.
pub(super) fn check(
    headers: &HeaderMap,
    allowed: &[String],
    limits: &LimitCounts,
) -> Result<(), Status> {
    let origin = headers.get(header::ORIGIN);
    let is_page = match origin {
        Some(origin) => !is_websocket_library(headers, origin),
        None => headers.contains_key(FETCH_SITE),
    };
    let is_allowed = |listed: &String| listed == "*" || origin.is_some_and(|given| given == listed);
    if !is_page || allowed.iter().any(is_allowed) {
        return Ok(());
    }
    limits.count(Limit::WebPage);
    let seen = match origin {
        Some(origin) => format!("Origin: {}", String::from_utf8_lossy(origin.as_bytes())),
        None => "Sec-Fetch-Site".to_owned(),
    };
    let text = format!(
        "quorate: the request comes from a web page (it has the header {seen}), and the gateway serves only pages whose origin is listed in --cors: add the origin to --cors, or, if the client is no browser, omit the header"
    );
    Err(Status::new(Code::PermissionDenied, text))
}

fn is_websocket_library(headers: &HeaderMap, origin: &HeaderValue) -> bool {
    let text = |name| headers.get(name).map(HeaderValue::as_bytes);
    let origin = origin.to_str().unwrap_or_default().trim_end_matches('/');
    let is_own = origin
        .split_once("://")
        .zip(text(header::HOST))
        .is_some_and(|((_, authority), host)| host.eq_ignore_ascii_case(authority.as_bytes()));
    let is_browser = headers.contains_key(FETCH_SITE)
        || headers.contains_key(header::ACCEPT_LANGUAGE)
        || text(header::USER_AGENT).is_some_and(|agent| agent.starts_with(b"Mozilla/"));
    is_own && !is_browser && websocket::is_requested(headers)
}

#[cfg(test)]
mod tests {
    use super::*;

    const UPGRADE: &str = "connection: keep-alive, Upgrade|upgrade: websocket";

    fn passes(lines: &str, allowed: &[&str]) -> bool {
        let mut headers = HeaderMap::new();
        headers.insert(header::HOST, HeaderValue::from_static("member:2379"));
        for (name, value) in lines.split('|').filter_map(|line| line.split_once(": ")) {
            headers.insert(name.parse::<HeaderName>().unwrap(), value.parse().unwrap());
        }
        let allowed: Vec<String> = allowed.iter().map(|&origin| origin.to_owned()).collect();
        check(&headers, &allowed, &LimitCounts::default()).is_ok()
    }

    #[test]
    fn programs_pass() {
        for headers in [
            "",
            "sec-fetch-mode: cors|accept-language: *|user-agent: node",
            "user-agent: Mozilla/5.0 (Windows NT 10.0) PowerShell/7.4",
            UPGRADE,
            &format!("{UPGRADE}|origin: http://member:2379"),
        ] {
            assert!(passes(headers, &[]), "{headers}");
        }
    }

    #[test]
    fn pages_pass_only_with_consent() {
        for headers in [
            "origin: https://page.example",
            "origin: null",
            "origin: http://member:2379",
            "sec-fetch-site: cross-site",
            &format!("{UPGRADE}|origin: https://page.example"),
            &format!("{UPGRADE}|origin: http://member:8080"),
            &format!("{UPGRADE}|origin: http://member:2379|user-agent: Mozilla/5.0"),
            &format!("{UPGRADE}|origin: http://member:2379|accept-language: en"),
        ] {
            assert!(!passes(headers, &[]), "{headers}");
            assert!(!passes(headers, &["https://ui.example"]), "{headers}");
            assert!(passes(headers, &["*"]), "{headers}");
        }
        assert!(passes("origin: https://ui.example", &["https://ui.example"]));
    }
}
