//! Generates what surrounds the body of a request: the HTTP version, method, path and headers.

use ::fuzz::{Rng as _, SeededRng, pick};
use http::Version;

use super::wire::{Framing, Port, Request};

#[rustfmt::skip]
const HEADERS: &[(&str, &[&str])] = &[
    ("content-type", &[
        "application/json", "application/json; charset=utf-8", "application/x-www-form-urlencoded",
        "text/plain", "application/octet-stream", "application/x-protobuf", "multipart/form-data", "", ";",
    ]),
    ("accept", &["*/*", "application/json", "text/html", "application/x-protobuf", ""]),
    ("accept-encoding", &["gzip", "identity"]),
    ("content-encoding", &["gzip"]),
    ("user-agent", &["Patroni/4.1.5", "é"]),
    ("te", &["trailers"]),
    ("grpc-timeout", &["60S", "1H", "2M", "60000m", "999999999999n", "+60S", "0S", "", "60", "S", "1.5S", "60s"]),
    ("grpc-metadata-hasleader", &["true", "false"]),
    ("grpc-metadata-client-api-version", &["3.7", "é"]),
    ("grpc-metadata-other", &["x", ""]),
    ("grpc-metadata-other-bin", &["YQ==", "YQ"]),
    ("expect", &["100-continue"]),
    ("origin", &["http://listed.test:8080"]),
    ("x-forwarded-for", &["127.0.0.1"]),
    ("host", &["localhost", "localhost:2379", "[::1]:2379", "listed.test", "listed.test:80", "LISTED.test", "other.test"]),
];

/// Changes the request in ways that keep its meaning.
pub(super) fn vary_transport(rng: &mut SeededRng, request: &mut Request) {
    match rng.below(16) {
        0 => request.version = Version::HTTP_10,
        1 => request.port = Port::Tls,
        2 => *request = request.clone().http2(),
        3 => request.framing = Framing::Chunks(*pick(rng, &[3, 20, 1000])),
        4 => request.target = request.target.replacen("/v3/", "/v3beta/", 1),
        _ => {}
    }
}

/// Changes the method or the path, and adds headers.
pub(super) fn vary(rng: &mut SeededRng, request: &mut Request) {
    if rng.one_in(6) {
        let methods = ["GET", "PUT", "DELETE", "PATCH", "HEAD", "OPTIONS", "OPTIONS", "post"];
        request.method = *pick(rng, &methods);
        request.framing = Framing::Whole;
    }
    if rng.one_in(3) {
        let path = &request.target;
        let (parent, last) = path.rsplit_once('/').unwrap();
        let (first, rest) = last.split_at(1);
        let targets = [
            format!("{path}/"),
            format!("{path}x"),
            format!("{path}/x"),
            format!("{path}:x"),
            format!("{path}%20"),
            format!("{path}?"),
            format!("{path}?key=Yg==&ID=2&limit=1"),
            format!("{path}?%zz;"),
            format!("/{path}"),
            format!("{parent}//{last}?a=b"),
            format!("{parent}/./{last}"),
            format!("{parent}/x/../{last}"),
            format!("{parent}%2F{last}"),
            format!("{parent}/%{:02x}{rest}", first.as_bytes()[0]),
            format!("{parent}/"),
            parent.to_owned(),
            path.to_uppercase(),
            format!("{parent}/{}", last.to_uppercase()),
            path.replacen("/v3", "/v3alpha", 1),
            path.replacen("/v3", "/v2", 1),
            "/v3".to_owned(),
            "/v3beta".to_owned(),
            "/v3/kv/rangestream".to_owned(),
        ];
        request.target = pick(rng, &targets).clone();
    }
    if rng.one_in(6) && !request.target.contains('?') {
        request.headers.push(("x-http-method-override", "get".to_owned()));
    }
    for (name, values) in HEADERS {
        if rng.one_in(6) {
            request.headers.push((name, (*pick(rng, values)).to_owned()));
        }
    }
}

/// Adds the token of a user or a wrong one, in one of the places and forms that clients use.
pub(super) fn add_token(rng: &mut SeededRng, request: &mut Request) {
    // Without this header, etcd may take the user from its own certificate.
    request.headers.push(("accept", "*/*".to_owned()));
    if rng.one_in(12) {
        request.port = Port::TlsAsRoot;
    }
    for _ in 0..*pick(rng, &[0, 1, 1, 1, 1, 1, 1, 2]) {
        let token =
            *pick(rng, &["$root", "$root", "$root", "$user", "$user", "wrong.1", "wrong", ""]);
        let (name, prefix) = match rng.below(12) {
            0 => ("grpc-metadata-token", ""),
            1 => ("token", ""),
            2 => ("authorization", *pick(rng, &["bearer ", "Bearer  ", "Basic "])),
            3..6 => ("authorization", "Bearer "),
            _ => ("authorization", ""),
        };
        request.headers.push((name, format!("{prefix}{token}").trim().to_owned()));
    }
}
