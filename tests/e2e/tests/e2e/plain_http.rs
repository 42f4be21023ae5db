//! What Go's HTTP server, its `ServeMux` and its handler of metrics do unasked, on each port of etcd
//! and of Quorate.

use std::io::{Read as _, Write as _};
use std::net::{Shutdown, TcpStream};
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt as _, Full};
use hyper_util::rt::{TokioExecutor, TokioIo};
use testkit::pki::{Authority, Request};
use testkit::{Cluster, Kind, Spec, ports, report_skipped_test};

use crate::load::runtime;

const MISSING: &str = "etcd or etcdctl is missing; run `make tools`";
const TIMEOUT: Duration = Duration::from_secs(20);

/// The headers that are compared, in Go's spelling.
const COMPARED: [&str; 5] =
    ["Allow: ", "Content-Encoding: ", "Content-Type: ", "Location: ", "X-Content-Type-Options: "];

/// A member with all kinds of ports, as `127.0.0.1:port`.
struct Ports {
    _cluster: Cluster,
    http: String,
    metrics: String,
    peer: String,
    http_with_tls: String,
    metrics_with_tls: String,
}

/// When a client closes its side of the connection.
#[derive(Clone, Copy, PartialEq)]
enum Close {
    Never,
    AfterRequest,
    /// etcd's peer port would often keep the connection for five seconds.
    AtResponse,
}

fn start(kind: Kind) -> Option<Ports> {
    let [http, metrics, http_with_tls, metrics_with_tls] =
        [(); 4].map(|()| format!("127.0.0.1:{}", ports::free()));
    let spec = Spec::of(kind, 1)
        .flag("--enable-pprof")
        .flag("--heartbeat-interval=10")
        .flag("--election-timeout=100");
    let mut cluster = Cluster::prepare(&spec)?;
    let files = Authority::new(cluster.dir(), "ca").issue(&Request::default());
    cluster.members[0].flags.extend([
        format!("--listen-client-http-urls=http://{http},https://{http_with_tls}"),
        format!("--listen-metrics-urls=http://{metrics},https://{metrics_with_tls}"),
        format!("--cert-file={}", files.cert()),
        format!("--key-file={}", files.key()),
    ]);
    cluster.start_all();
    let member = &cluster.members[0];
    Some(Ports {
        peer: member.peer_url.trim_start_matches("http://").to_owned(),
        _cluster: cluster,
        http,
        metrics,
        http_with_tls,
        metrics_with_tls,
    })
}

#[test]
fn unusual_http_requests_are_answered_as_by_etcd() {
    let (Some(etcd), Some(quorate)) = (start(Kind::Etcd), start(Kind::Quorate)) else {
        return report_skipped_test("plain_http", MISSING);
    };
    let mut differences = Vec::new();
    for (port, etcd, quorate, close) in [
        ("client", &etcd.http, &quorate.http, Close::Never),
        ("metrics", &etcd.metrics, &quorate.metrics, Close::Never),
        ("peer", &etcd.peer, &quorate.peer, Close::AtResponse),
    ] {
        for request in requests() {
            let expected = summary(&exchange(etcd, &request, close));
            let found = summary(&exchange(quorate, &request, close));
            if found != expected {
                differences.push(format!("{port}: {request:.99?}\n{expected:?}\n{found:?}"));
            }
        }
    }
    assert!(differences.is_empty(), "{}", differences.join("\n\n"));

    for ports in [&etcd, &quorate] {
        closed_side_and_gzip(ports);
        http2_with_tls(ports);
    }
    known_differences(&etcd, &quorate);
}

fn request(line: &str, headers: &str) -> String {
    format!("{line} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n{headers}\r\n")
}

fn requests() -> Vec<String> {
    let mut requests = Vec::new();
    for target in [
        "//version",
        "//health?serializable=true&a='b'",
        "//metrics",
        "//members",
        "//",
        "/./livez",
        "/a/../readyz/",
        "/livez/..",
        "/livez//serializable_read",
        "/debug/pprof",
        "//v3/kv/range",
        "/%76ersion",
        "/%6cive%7A",
        "/livez%2Fserializable_read",
        "/metrics/",
        "/Health",
        "/livez?%76erbose",
        "/livez?verbose&exclude=serializable%5Fread",
        "/livez?verbose=a;b",
        "/livez?a={b}|[c]^`",
        "http://localhost/livez",
    ] {
        for method in ["GET", "HEAD", "POST"] {
            requests.push(request(&format!("{method} {target}"), ""));
        }
    }
    for headers in [
        "Accept-Encoding: gzip",
        "Accept-Encoding: br, gzip;q=0.5",
        "Accept-Encoding: gzip;q=0",
        "Accept-Encoding: identity, gzip",
        "Accept-Encoding: *",
        "Accept: application/json",
        "Accept: application/openmetrics-text;version=1.0.0;escaping=allow-utf-8;q=0.6,text/plain;version=0.0.4;q=0.3",
        "Range: bytes=0-9",
        "Upgrade: h2c",
        &["X: y"; 500].join("\r\n"),
    ] {
        requests.push(request("GET /metrics", &format!("{headers}\r\n")));
    }
    requests.push(request("HEAD /metrics", ""));
    requests.push("GET /livez HTTP/1.1\nHost: localhost\nConnection: close\n\n".to_owned());
    requests
}

/// A probe such as `nc -N` closes its side after the request, and Prometheus asks for gzip.
fn closed_side_and_gzip(ports: &Ports) {
    let version = "GET /version HTTP/1.1\r\nHost: localhost\r\n\r\n";
    let response = summary(&exchange(&ports.http, version, Close::AfterRequest));
    assert!(response.starts_with("HTTP/1.1 200 OK"), "{response}");
    // With HTTP/1.0 the body has no chunks.
    let scrape = "GET /metrics HTTP/1.0\r\nAccept-Encoding: gzip\r\n\r\n";
    let response = exchange(&ports.metrics, scrape, Close::AfterRequest);
    let text = std::io::read_to_string(flate2::read::GzDecoder::new(split(&response).1));
    assert!(text.expect("gzip").contains("etcd_server_has_leader 1"));
}

/// A proxy may offer only HTTP/2. That gives it no more than HTTP/1 does.
fn http2_with_tls(ports: &Ports) {
    const PUT: &str = "/etcdserverpb.KV/Put";
    for (address, path, expected) in [
        (&ports.http_with_tls, "/version", 200),
        (&ports.http_with_tls, "//livez", 307),
        (&ports.http_with_tls, PUT, 404),
        (&ports.metrics_with_tls, "/livez", 200),
        (&ports.metrics_with_tls, "/version", 404),
        (&ports.metrics_with_tls, "/v3/kv/put", 404),
        (&ports.metrics_with_tls, PUT, 404),
    ] {
        let method = if path.ends_with("ut") { "POST" } else { "GET" };
        let request = http::Request::builder()
            .method(method)
            .uri(format!("https://{address}{path}"))
            .header("content-type", "application/grpc");
        let request = request.body(Full::<Bytes>::default()).unwrap();
        runtime().block_on(async {
            let settings =
                tls::Settings { skip_server_verification: true, ..tls::Settings::default() };
            let connector = tls::Connector::new(settings, tls::Protocols::Http2);
            let socket = tokio::net::TcpStream::connect(address).await.unwrap();
            let stream = connector.connect("127.0.0.1", socket).await.unwrap();
            let handshake =
                hyper::client::conn::http2::handshake(TokioExecutor::new(), TokioIo::new(stream));
            let (mut sender, connection) = handshake.await.unwrap();
            tokio::spawn(connection);
            let response = sender.send_request(request).await.unwrap();
            assert_eq!(response.status(), expected, "{path}");
            assert!(response.headers().contains_key("date"), "{path}");
            response.into_body().collect().await.unwrap();
        });
    }
}

/// The rows of docs/reference/known-differences*.md.
fn known_differences(etcd: &Ports, quorate: &Ports) {
    for (request, of_etcd, of_quorate) in [
        (request("GET /livez", "X: a\r\n b\r\n"), 200, 400),
        (request("GET /livez?\"<a>\"", ""), 200, 400),
        (request("GET /livez", &"X: y\r\n".repeat(2000)), 200, 431),
        (request("GET /livez", "Expect: more\r\n"), 417, 200),
        (request("GET /livez%", ""), 400, 404),
        (request("GET /livez", "").replace("Host", "X"), 400, 200),
    ] {
        for (ports, status) in [(etcd, of_etcd), (quorate, of_quorate)] {
            let response = summary(&exchange(&ports.http, &request, Close::Never));
            let expected = format!("HTTP/1.1 {status} ");
            assert!(response.starts_with(&expected), "{request:.99}: {response}");
        }
    }
    let protobuf = "Accept: application/vnd.google.protobuf;proto=io.prometheus.client.MetricFamily;encoding=delimited\r\n";
    let scrape = request("GET /metrics", protobuf);
    for (ports, expected) in [(etcd, "protobuf"), (quorate, "text/plain")] {
        assert!(summary(&exchange(&ports.metrics, &scrape, Close::Never)).contains(expected));
    }
}

/// Sends a request, and reads until the member closes the connection.
fn exchange(address: &str, request: &str, close: Close) -> Vec<u8> {
    let mut socket = TcpStream::connect(address).expect("the member listens");
    socket.set_read_timeout(Some(TIMEOUT)).unwrap();
    socket.write_all(request.as_bytes()).unwrap();
    if close == Close::AtResponse {
        socket.peek(&mut [0]).unwrap();
    }
    if close != Close::Never {
        // It fails if the member has closed the connection already.
        let _ = socket.shutdown(Shutdown::Write);
    }
    let mut response = Vec::new();
    // A member that rejects a request may reset the connection after its response.
    if let Err(error) = socket.read_to_end(&mut response) {
        assert_eq!(error.kind(), std::io::ErrorKind::ConnectionReset);
    }
    response
}

/// The head and the body of a response.
fn split(response: &[u8]) -> (String, &[u8]) {
    let end = response.windows(4).position(|bytes| bytes == b"\r\n\r\n");
    let (head, body) = response.split_at(end.map_or(response.len(), |at| at + 4));
    (String::from_utf8_lossy(head).into_owned(), body)
}

/// The status, the compared headers, and the body unless it has versions or metrics.
fn summary(response: &[u8]) -> String {
    let (head, body) = split(response);
    let mut lines = head.lines();
    let status = lines.next().unwrap_or_default();
    let is_compared = |line: &&str| COMPARED.iter().any(|name| line.starts_with(name));
    let mut headers: Vec<&str> = lines.filter(is_compared).collect();
    headers.sort_unstable();
    let body = if body.len() > 1000 || body.starts_with(b"{\"etcdserver\"") {
        "…".into()
    } else {
        String::from_utf8_lossy(body)
    };
    format!("{status}\n{}\n{body}", headers.join("\n"))
}
