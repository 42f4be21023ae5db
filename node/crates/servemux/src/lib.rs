//! The rules by which Go's `ServeMux` reads the target of a request.
//!
//! etcd serves the HTTP of all its ports through it, and tools rely on what it does unasked: a base URL
//! that ends with a slash leads to `//health`, which is redirected. The routes are not in this crate.
#![forbid(unsafe_code)]

use bytes::Bytes;
use http::{HeaderValue, Method, Request, Response, StatusCode, Uri, header};

/// The meaning of the path of a request.
#[derive(Debug)]
pub enum Found {
    /// The decoded path, to be compared with the routes.
    Path(String),
    /// The redirect to the [`clean`] path.
    Moved(Response<Bytes>),
}

/// Returns the path by which `request` is routed, or its redirect.
pub fn find<B>(request: &Request<B>) -> Found {
    let path = request.uri().path();
    let cleaned = clean(path);
    // The targets of `OPTIONS *` and `CONNECT` are no paths.
    if cleaned != path && path.starts_with('/') {
        return Found::Moved(redirect(request.method(), request.uri(), &cleaned));
    }
    let decoded = percent_decode(path);
    // An escaped slash does not separate segments.
    if decoded.matches('/').count() == path.matches('/').count() {
        Found::Path(decoded)
    } else {
        Found::Path(path.to_owned())
    }
}

/// The same path without `//`, `.` and `..`. A slash at the end stays.
pub fn clean(path: &str) -> String {
    let mut segments = Vec::new();
    for segment in path.split('/') {
        match segment {
            "" | "." => {}
            ".." => drop(segments.pop()),
            _ => segments.push(segment),
        }
    }
    if path.ends_with('/') {
        segments.push("");
    }
    format!("/{}", segments.join("/"))
}

/// The response that moves a request to `path`, with the query of `uri`.
pub fn redirect(method: &Method, uri: &Uri, path: &str) -> Response<Bytes> {
    // A browser would take `/\name` for another host.
    let mut location = path.replace('\\', "%5C");
    if let Some(query) = uri.query().filter(|query| !query.is_empty()) {
        location = format!("{location}?{query}");
    }
    let mut response = Response::new(Bytes::new());
    *response.status_mut() = StatusCode::TEMPORARY_REDIRECT;
    if method == Method::GET || method == Method::HEAD {
        let html = HeaderValue::from_static("text/html; charset=utf-8");
        response.headers_mut().insert(header::CONTENT_TYPE, html);
    }
    if method == Method::GET {
        let link = html_escape(&location);
        *response.body_mut() = format!("<a href=\"{link}\">Temporary Redirect</a>.\n\n").into();
    }
    if let Ok(location) = HeaderValue::from_bytes(location.as_bytes()) {
        response.headers_mut().insert(header::LOCATION, location);
    }
    response
}

/// The decoded values of a parameter in a query. As in Go, a pair with a semicolon is ignored.
pub fn values<'a>(query: &'a str, name: &'a str) -> impl Iterator<Item = String> + 'a {
    let decode = |text: &str| percent_decode(&text.replace('+', " "));
    let pairs = query.split('&').filter(|pair| !pair.contains(';'));
    pairs.filter_map(move |pair| {
        let (key, value) = pair.split_once('=').unwrap_or((pair, ""));
        (decode(key) == name).then(|| decode(value))
    })
}

/// Replaces each `%XX`. Only for ASCII, since no route or parameter has other characters.
pub fn percent_decode(text: &str) -> String {
    let mut parts = text.split('%');
    let mut decoded = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let mut digits = part.chars().map(|digit| digit.to_digit(16));
        if let Some(high) = digits.next().flatten()
            && let Some(low) = digits.next().flatten()
        {
            decoded.push(char::from((16 * high + low) as u8));
            decoded.push_str(&part[2..]);
        } else {
            decoded.push('%');
            decoded.push_str(part);
        }
    }
    decoded
}

fn html_escape(text: &str) -> String {
    text.replace('&', "&amp;")
        .replace('<', "&lt;")
        .replace('>', "&gt;")
        .replace('"', "&#34;")
        .replace('\'', "&#39;")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_target_is_decoded_or_redirected() {
        for (target, expected) in [
            ("/", "/"),
            ("*", "*"),
            ("/a/", "/a/"),
            ("/%61%6", "/a%6"),
            ("/a%2Fb", "/a%2Fb"),
            ("//", "to /"),
            ("/a/..", "to /"),
            ("//a/./b/../?c=d", "to /a/?c=d"),
            ("//\\host", "to /%5Chost"),
        ] {
            let found = match find(&Request::get(target).body(()).unwrap()) {
                Found::Path(path) => path,
                Found::Moved(moved) => {
                    format!("to {}", moved.headers()["location"].to_str().unwrap())
                }
            };
            assert_eq!(found, expected, "{target}");
        }
    }
}
