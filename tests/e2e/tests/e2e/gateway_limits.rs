//! The JSON gateway with bad input, with clients that do not read or that disconnect, with web pages,
//! and over websockets.

mod websockets;

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpStream;
use std::time::Duration;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use serde_json::{Value, json};
use testkit::{Cluster, Kind, Spec, eventually, metric, report_skipped_test};

use crate::api::wire::http1_with;

/// Time limit of each step, on two busy cores.
const TIMEOUT: Duration = Duration::from_secs(30);

const MISSING: &str = "etcd or etcdctl is missing; run `make tools`";
const HELD: &str = "quorate_client_held_bytes";
const WATCHERS: &str = "etcd_debugging_mvcc_watcher_total";
const MIB: usize = 1 << 20;

/// A member whose clients may hold 32 MiB.
fn small_member(flags: &[&str]) -> Option<(Cluster, String)> {
    let spec = flags.iter().fold(Spec::of(Kind::Quorate, 1), |spec, flag| spec.flag(flag));
    let Some(mut cluster) = Cluster::prepare(&spec) else {
        report_skipped_test("gateway", MISSING);
        return None;
    };
    cluster.members[0].limit_memory(128 << 20);
    cluster.start_all();
    let endpoint = cluster.members[0].endpoint();
    Some((cluster, endpoint))
}

fn base64(bytes: impl AsRef<[u8]>) -> String {
    BASE64_STANDARD.encode(bytes)
}

/// The status and the body of a POST with these further header lines.
fn post(endpoint: &str, path: &str, headers: &[&str], body: &str) -> (u16, String) {
    let headers = [&[format!("Host: {endpoint}").as_str()], headers].concat().join("\r\n");
    let response = http1_with(endpoint, "POST", path, &headers, body.as_bytes());
    let status = response.split(' ').nth(1).expect("a response");
    let (_, body) = response.split_once("\n\n").unwrap();
    (status.parse().unwrap(), body.to_owned())
}

fn succeed(endpoint: &str, path: &str, request: &Value) -> Value {
    let (status, body) = post(endpoint, path, &[], &request.to_string());
    assert_eq!(status, 200, "{path}: {body}");
    serde_json::from_str(&body).unwrap()
}

fn put(endpoint: &str, key: &str, value: impl AsRef<[u8]>) {
    let request = json!({"key": base64(key), "value": base64(value)});
    succeed(endpoint, "/v3/kv/put", &request);
}

#[track_caller]
fn assert_response((status, body): (u16, String), expected: u16, text: &str) {
    assert!(status == expected && body.contains(text), "{status} {body:.500}");
}

/// Sends the headers of a POST whose body has this length, and the beginning of the body.
fn begin(endpoint: &str, path: &str, length: usize, body: &str) -> TcpStream {
    let mut socket = connect(endpoint);
    let head =
        format!("POST {path} HTTP/1.1\r\nHost: {endpoint}\r\nContent-Length: {length}\r\n\r\n");
    socket.write_all((head + body).as_bytes()).unwrap();
    socket
}

fn connect(endpoint: &str) -> TcpStream {
    let socket = TcpStream::connect(endpoint).unwrap();
    socket.set_read_timeout(Some(TIMEOUT)).unwrap();
    socket.set_write_timeout(Some(TIMEOUT)).unwrap();
    socket
}

/// Reads the headers of a response and nothing more, and returns the status with them.
fn read_head(mut socket: &TcpStream) -> (u16, String) {
    let mut head = String::new();
    let mut byte = [0];
    while !head.ends_with("\r\n\r\n") {
        socket.read_exact(&mut byte).unwrap();
        head.push(byte[0].into());
    }
    (head.split(' ').nth(1).unwrap().parse().unwrap(), head)
}

fn over_limit(endpoint: &str, limit: &str) -> f64 {
    let name = format!("quorate_client_requests_over_limit_total{{limit=\"{limit}\"}}");
    metric(endpoint, &name)
}

fn wait_for_metric(endpoint: &str, name: &str, is_reached: impl Fn(usize) -> bool) {
    eventually(name, TIMEOUT, || {
        let value = metric(endpoint, name) as usize;
        is_reached(value).then_some(()).ok_or(value.to_string())
    });
}

fn watch_of(key: &str) -> String {
    json!({"create_request": {"key": base64(key)}}).to_string()
}

#[test]
fn deep_huge_and_endless_json_is_rejected_before_its_end() {
    let Some((_cluster, endpoint)) = small_member(&[]) else {
        return;
    };
    for (limit, status, start) in [
        ("json_depth", 400, r#"{"a":"#.repeat(121)),
        ("json_values", 400, format!(r#"{{"a":[{}"#, "{},".repeat(40_000))),
        ("json_size", 429, format!(r#"{{"key":"{}"#, "A".repeat(6 * MIB))),
    ] {
        for (path, count) in [("/v3/kv/txn", 1.0), ("/v3/watch", 2.0)] {
            let socket = begin(&endpoint, path, 1 << 40, &start);
            assert_eq!(read_head(&socket).0, status, "{limit} {path}");
            assert_eq!(over_limit(&endpoint, limit), count, "{limit} {path}");
        }
    }
    let after_the_end = format!("{{}}{}", " ".repeat(7 * MIB));
    assert_response(post(&endpoint, "/v3/kv/put", &[], &after_the_end), 429, "--max-request-bytes");
    for path in ["/v3/kv/put", "/v3/watch"] {
        let invalid = r#"{"key":"!","create_request":{"key":"!"}}"#;
        assert_response(post(&endpoint, path, &[], invalid), 400, "invalid base64");
    }
    wait_for_metric(&endpoint, HELD, |bytes| bytes == 0);
}

#[test]
fn the_gateway_has_the_limits_of_grpc_for_valid_requests() {
    let Some((_cluster, endpoint)) = small_member(&[]) else {
        return;
    };
    // The longest text for the largest value: only slashes, each escaped.
    let value = base64(vec![0xff; 3 * MIB / 2 - 100]);
    let largest = format!(r#"{{"key":"YQ==","value":"{}"}}"#, value.replace('/', "\\/"));
    assert_response(post(&endpoint, "/v3/kv/put", &[], &largest), 200, "revision");
    let range = succeed(&endpoint, "/v3/kv/range", &json!({"key": "YQ=="}));
    assert!(range["kvs"][0]["value"] == value);

    let read = json!({"request_range": {"key": "Yg=="}});
    let nested = |depth| {
        (1..depth).fold(
            json!({"success": [read]}),
            |inner, _| json!({"success": [{"request_txn": inner}]}),
        )
    };
    let wide = |count| json!({"success": vec![&read; count]});
    succeed(&endpoint, "/v3/kv/txn", &nested(32));
    succeed(&endpoint, "/v3/kv/txn", &wide(128));
    for txn in [nested(33), nested(39), wide(129), wide(4097)] {
        let response = post(&endpoint, "/v3/kv/txn", &[], &txn.to_string());
        assert_response(response, 400, "too many operations");
    }
    let too_large = json!({"key": "YQ==", "value": "AAAA".repeat(MIB / 4 * 3)}).to_string();
    assert_response(post(&endpoint, "/v3/kv/put", &[], &too_large), 429, "larger than max");
}

#[test]
fn slow_bodies_are_ended_when_they_hold_much_memory() {
    let Some((_cluster, endpoint)) = small_member(&[]) else {
        return;
    };
    let start = format!(r#"{{"key":"{}"#, "A".repeat(3 * MIB));
    let slow = ["/v3/kv/put", "/v3/watch"].repeat(3).into_iter();
    let slow: Vec<_> = slow.map(|path| begin(&endpoint, path, 4 * MIB, &start)).collect();
    put(&endpoint, "other", vec![0; MIB / 4]);
    // Only as many are ended as are needed to fall below half of the limit.
    let ended = eventually("a response", TIMEOUT, || {
        let has_response = |socket: &&TcpStream| {
            socket.set_nonblocking(true).unwrap();
            socket.peek(&mut [0]).is_ok()
        };
        slow.iter().find(has_response).ok_or_else(String::new)
    });
    ended.set_nonblocking(false).unwrap();
    assert_eq!(read_head(ended).0, 429);
    drop(slow);
    wait_for_metric(&endpoint, HELD, |bytes| bytes == 0);
}

#[test]
fn a_client_that_disconnects_cancels_its_call() {
    let Some((_cluster, endpoint)) = small_member(&[]) else {
        return;
    };
    // With a complete body, an open one, and one whose rest is ignored.
    let watch = watch_of("k");
    let with_text = watch_of("k") + "ping";
    let watches = [(&watch, 0), (&watch, 100), (&with_text, 100)].map(|(body, missing)| {
        let socket = begin(&endpoint, "/v3/watch", body.len() + missing, body);
        assert_eq!(read_head(&socket).0, 200);
        socket
    });
    put(&endpoint, "k", "v");
    for socket in &watches {
        let mut lines = BufReader::new(socket).lines();
        assert!(lines.any(|line| line.unwrap().contains("\"events\"")));
    }
    assert_eq!(metric(&endpoint, WATCHERS), 3.0);
    drop(watches);
    wait_for_metric(&endpoint, WATCHERS, |count| count == 0);

    let lock = |id: u64| {
        succeed(&endpoint, "/v3/lease/grant", &json!({"ID": id, "TTL": 300}));
        json!({"name": base64("lock"), "lease": id})
    };
    succeed(&endpoint, "/v3/lock/lock", &lock(1));
    let second = lock(2).to_string();
    let wait_for_keys = |count: &str| {
        let all = json!({"key": base64("lock/"), "range_end": base64("lock0")});
        eventually("the keys of the lock", TIMEOUT, || {
            let range = succeed(&endpoint, "/v3/kv/range", &all);
            (range["count"] == count).then_some(()).ok_or(range.to_string())
        });
    };
    for after_body in ["", "\r\n", "GET /version HTTP/1.1\r\n\r\n"] {
        let sent = second.clone() + after_body;
        let waiter = begin(&endpoint, "/v3/lock/lock", second.len(), &sent);
        wait_for_keys("2");
        drop(waiter);
        wait_for_keys("1");
    }

    let socket = begin(&endpoint, "/v3/watch", watch.len(), &(watch + "\r\n"));
    assert_eq!(read_head(&socket).0, 200);
    drop(socket);
    wait_for_metric(&endpoint, WATCHERS, |count| count == 0);

    // A request that arrives during the wait is answered after it.
    let sent = second.clone() + "GET /ver";
    let mut waiter = begin(&endpoint, "/v3/lock/lock", second.len(), &sent);
    wait_for_keys("2");
    let rest = b"sion HTTP/1.1\r\nConnection: close\r\n\r\n";
    waiter.write_all(rest).unwrap();
    let unlock = json!({"key": base64("lock/1")});
    succeed(&endpoint, "/v3/lock/unlock", &unlock);
    let responses = std::io::read_to_string(waiter).unwrap();
    assert_eq!(responses.matches("200 OK").count(), 2, "{responses}");
}

#[test]
fn web_pages_use_the_gateway_only_if_their_origin_is_listed() {
    const LISTED: &str = "Origin: https://ui.example";
    const OTHER: &str = "Origin: https://page.example";
    let write = r#"{"key":"YQ=="}"#;
    let Some((_cluster, endpoint)) = small_member(&[]) else {
        return;
    };
    let own = format!("Origin: http://{endpoint}");
    for origin in [OTHER, "Origin: null", &own] {
        for path in ["/v3/kv/put", "/v3beta/kv/put", "/v3/kv/%70ut"] {
            let form = [origin, "Content-Type: text/plain"];
            assert_response(post(&endpoint, path, &form, write), 403, "--cors");
        }
        let browser = [origin, "User-Agent: Mozilla/5.0"];
        let socket = websockets::request(&endpoint, "/v3/kv/put?method=POST", &browser);
        assert_eq!(read_head(&socket).0, 403);
    }
    let preflight = http1_with(
        &endpoint,
        "OPTIONS",
        "/v3/kv/put",
        &format!("Host: {endpoint}\r\n{OTHER}"),
        &[],
    );
    assert!(!preflight.contains("access-control-allow"), "{preflight}");
    assert_eq!(over_limit(&endpoint, "web_page"), 13.0);
    assert_eq!(succeed(&endpoint, "/v3/kv/range", &json!({"key": "YQ=="}))["kvs"], Value::Null);

    for (flag, other) in [("--cors=https://ui.example", 403), ("--cors=*", 200)] {
        let (_cluster, endpoint) = small_member(&[flag]).unwrap();
        assert_eq!(post(&endpoint, "/v3/kv/put", &[LISTED], write).0, 200, "{flag}");
        assert_eq!(post(&endpoint, "/v3/kv/put", &[OTHER], write).0, other, "{flag}");
    }
}

#[test]
fn a_learner_serves_only_serializable_reads_through_the_gateway() {
    let Some((mut cluster, endpoint)) = small_member(&[]) else {
        return;
    };
    let learner = cluster.add_member(Kind::Quorate, &[]);
    let add = json!({"peerURLs": [learner.peer_url], "isLearner": true});
    succeed(&endpoint, "/v3/cluster/member/add", &add);
    learner.start();
    let endpoint = learner.endpoint();
    succeed(&endpoint, "/v3/kv/range", &json!({"key": "YQ==", "serializable": true}));
    for path in ["/v3/kv/range", "/v3/kv/put", "/v3/watch"] {
        let (_, body) = post(&endpoint, path, &[], r#"{"key":"YQ=="}"#);
        assert!(body.contains("rpc not supported for learner"), "{path}: {body}");
    }
}
