//! Tests that a hostile client cannot make members diverge, use up memory or file descriptors, call
//! gRPC from a web page, or delay health checks.

use bytes::Bytes;
use pb::request_op::Request;

use super::*;
use crate::api::wire::{Response, Step, Wire, framed_bytes, http1, http1_with};

const TXN: &str = "/etcdserverpb.KV/Txn";
const MISSING: &str = "etcd or etcdctl is missing; run `make tools`";

const HELD: &str = "quorate_client_held_bytes";
const REFUSED: &str = "quorate_client_memory_refused_total";

pub(super) fn put(key: &str, value: impl Into<Bytes>) -> pb::PutRequest {
    pb::PutRequest { key: key.to_owned().into(), value: value.into(), ..Default::default() }
}

fn op(request: Request) -> pb::RequestOp {
    pb::RequestOp { request: Some(request) }
}

/// Transactions within each other; the innermost puts `key`.
fn nested(depth: usize, key: &str) -> pb::TxnRequest {
    let mut request = Request::RequestPut(put(key, "v"));
    for _ in 1..depth {
        request = Request::RequestTxn(pb::TxnRequest {
            success: vec![op(request)],
            ..Default::default()
        });
    }
    pb::TxnRequest { success: vec![op(request)], ..Default::default() }
}

pub(super) fn call(
    endpoint: &str,
    path: &str,
    headers: &[(&str, &[u8])],
    message: Bytes,
) -> Response {
    runtime().block_on(async {
        let steps = [Step::Send(message), Step::Close];
        let wire = Wire::connect(endpoint).await;
        wire.call(path, headers, &steps, Duration::ZERO).await
    })
}

/// The value of `grpc-status`, which is a header if the call has failed.
pub(super) fn status(response: &Response) -> Option<&str> {
    let trailers = response.trailers.iter().flatten();
    let mut lines = response.headers.iter().chain(trailers);
    lines.find_map(|line| line.strip_prefix("grpc-status: "))
}

fn requests_over_limit(endpoint: &str, limit: &str) -> f64 {
    let name = format!("quorate_client_requests_over_limit_total{{limit=\"{limit}\"}}");
    metric(endpoint, &name)
}

/// A member that may use little memory: clients may hold 32 MiB, a response may have 16 MiB. The
/// test fails if its process needs more than 128 MiB.
pub(super) fn small_member() -> Option<Cluster> {
    let mut cluster = Cluster::prepare(&Spec::of(Kind::Quorate, 1))?;
    cluster.members[0].limit_memory(128 << 20);
    cluster.start_all();
    Some(cluster)
}

#[test]
fn a_request_that_only_etcd_accepts_has_the_same_effect_on_all_members() {
    let spec = Spec { kinds: vec![Kind::Etcd, Kind::Quorate, Kind::Quorate], flags: Vec::new() };
    let Some(cluster) = Cluster::start(&spec) else {
        return report_skipped_test("nested", MISSING);
    };
    let endpoints = cluster.endpoints();
    // The limit of operations allows 128 levels.
    for (depth, key) in [(60, "a"), (128, "b")] {
        let message = framed(&nested(depth, key));
        let response = call(&endpoints[0], TXN, &[], message.clone());
        assert_eq!(status(&response), Some("0"), "{depth} levels: {response:?}");
        let response = call(&endpoints[1], TXN, &[], message);
        assert_eq!(status(&response), Some("3"), "{depth} levels: {response:?}");
        let text = "grpc-message: etcdserver: too many operations in txn request";
        assert!(response.headers.iter().any(|line| line == text));
    }
    // Field 100, which does not exist, as groups within groups.
    let groups = [[0xa3, 6].repeat(200), [0xa4, 6].repeat(200)].concat();
    let message = [put("c", "v").encode_to_vec(), groups].concat();
    let response = call(&endpoints[0], PUT, &[], framed_bytes(0, &message));
    assert_eq!(status(&response), Some("0"), "{response:?}");

    for member in &cluster.members {
        eventually("the keys", Duration::from_secs(10), || {
            let flags = ["get", "", "--prefix", "--keys-only", "--consistency=s"];
            let keys = member.etcdctl().ok(&flags);
            let keys: String = keys.split_whitespace().collect();
            if keys == "abc" { Ok(()) } else { Err(format!("{} has {keys:?}", member.name)) }
        });
    }
}

#[test]
fn grpc_is_not_served_over_http1_and_not_offered_to_web_pages() {
    let start = |kind| Cluster::start(&Spec::of(kind, 1).flag("--host-whitelist=127.0.0.1"));
    let (Some(etcd), Some(quorate)) = (start(Kind::Etcd), start(Kind::Quorate)) else {
        return report_skipped_test("http1", MISSING);
    };
    let [etcd, quorate] = [&etcd, &quorate].map(|cluster| cluster.members[0].endpoint());
    let body = framed(&put("from a web page", "v"));
    let send = |endpoint: &str, method: &str, host: &str| {
        let headers = format!(
            "Host: {host}\r\nOrigin: http://evil.example\r\nContent-Type: application/grpc"
        );
        http1_with(endpoint, method, PUT, &headers, &body)
    };
    for (host, expected) in [("127.0.0.1", "404"), ("evil.example", "421")] {
        let responses = [&etcd, &quorate].map(|endpoint| send(endpoint, "POST", host));
        for response in &responses {
            let status = response.split_whitespace().nth(1);
            assert_eq!(status, Some(expected), "{response}");
        }
        if expected == "404" {
            assert_eq!(responses[0], responses[1]);
        }
    }
    // docs/reference/known-differences.md: etcd allows the request, which works with TLS and HTTP/2.
    let allows = |endpoint| {
        let response = send(endpoint, "OPTIONS", "127.0.0.1");
        assert!(response.starts_with("HTTP/1.1 200"), "{response}");
        response.contains("access-control-allow-origin")
    };
    assert!(allows(&etcd));
    assert!(!allows(&quorate));
    assert!(http1(&quorate, "OPTIONS", "/health").contains("access-control-allow-origin: *"));
}

#[test]
fn unfinished_requests_hold_a_limited_amount_of_memory() {
    const STREAMS: u32 = 60;
    const FRAMES: usize = 15;
    let Some(cluster) = small_member() else {
        return report_skipped_test("unfinished", MISSING);
    };
    let endpoint = cluster.members[0].endpoint();
    // A message of 2 MB is announced, and an eighth of it is sent: as much as the windows allow.
    let mut burst = Burst::default();
    for stream in (0..STREAMS).map(|number| 1 + 2 * number) {
        burst = burst.call(stream, PUT).frame(DATA, 0, stream, &[0, 0, 0x1f, 0, 0]);
        for _ in 0..FRAMES {
            burst = burst.frame(DATA, 0, stream, &[0; 16_384]);
        }
    }
    let connections: Vec<Connection> = (0..4)
        .map(|_| {
            let mut connection = Connection::open(&endpoint, 1 << 20);
            // The window of the connection is larger than at first from this frame on.
            while connection.next().kind != WINDOW_UPDATE {}
            connection.0.write_all(&burst.0).expect("the frames are sent");
            connection
        })
        .collect();
    eventually("the limit", Duration::from_secs(20), || {
        let held = metric(&endpoint, HELD);
        match metric(&endpoint, REFUSED) {
            0.0 => Err(format!("{held} bytes are held")),
            _ => Ok(()),
        }
    });
    // What the windows have let in cannot wait, and may take twice the limit.
    let memory = cluster.members[0].peak_memory_bytes();
    assert!(memory < 80 << 20, "the process has {memory} bytes");
    let response = call(&endpoint, PUT, &[], framed(&put("small", "v")));
    assert_eq!(status(&response), Some("0"), "{response:?}");
    drop(connections);
    eventually("free memory", Duration::from_secs(20), || match metric(&endpoint, HELD) {
        0.0 => Ok(()),
        held => Err(format!("{held} bytes are held")),
    });
}

#[test]
fn long_lists_are_rejected_before_they_are_decoded() {
    let Some(cluster) = small_member() else {
        return report_skipped_test("lists", MISSING);
    };
    let endpoint = cluster.members[0].endpoint();
    // A million empty operations, and as many empty URLs.
    for (path, item, limit) in
        [(TXN, [0x12, 0], "txn_size"), ("/etcdserverpb.Cluster/MemberAdd", [0x0a, 0], "peer_urls")]
    {
        let response = call(&endpoint, path, &[], framed_bytes(0, &item.repeat(1_000_000)));
        assert_eq!(status(&response), Some("3"), "{response:?}");
        assert_eq!(requests_over_limit(&endpoint, limit), 1.0);
    }
}

#[test]
fn only_a_valid_and_permitted_request_raises_the_space_alarm() {
    let spec = Spec::of(Kind::Quorate, 1).flag("--quota-backend-bytes=1000000");
    let Some(cluster) = Cluster::start(&spec.flag("--bcrypt-cost=4")) else {
        return report_skipped_test("alarm", MISSING);
    };
    let endpoint = cluster.members[0].endpoint();
    let etcdctl = cluster.members[0].etcdctl();
    let exceed_quota = |key: &str| {
        let put = put(key, vec![0; 1_000_000]);
        let txn = pb::TxnRequest {
            success: vec![op(Request::RequestPut(put.clone()))],
            ..Default::default()
        };
        for (path, message) in [(PUT, framed(&put)), (TXN, framed(&txn))] {
            assert_eq!(status(&call(&endpoint, path, &[], message)), Some("8"));
        }
    };
    exceed_quota("");
    etcdctl.ok(&["user", "add", "root:root"]);
    etcdctl.ok(&["auth", "enable"]);
    exceed_quota("without a login");
    etcdctl.ok(&["--user=root:root", "auth", "disable"]);
    assert_eq!(etcdctl.ok(&["alarm", "list"]).trim(), "");
    exceed_quota("accepted");
    assert!(etcdctl.ok(&["alarm", "list"]).contains("NOSPACE"));
}

#[test]
fn only_a_user_who_may_read_keys_gets_their_number() {
    let Some(cluster) = Cluster::start(&Spec::of(Kind::Quorate, 1).flag("--bcrypt-cost=4")) else {
        return report_skipped_test("count", MISSING);
    };
    let endpoint = cluster.members[0].endpoint();
    let etcdctl = cluster.members[0].etcdctl();
    for batch in 0..32 {
        let puts = (0..128).map(|key| op(Request::RequestPut(put(&format!("k{batch}/{key}"), ""))));
        let txn = pb::TxnRequest { success: puts.collect(), ..Default::default() };
        assert_eq!(status(&call(&endpoint, TXN, &[], framed(&txn))), Some("0"));
    }
    // 256 ranges of 4096 keys.
    let all = pb::RangeRequest { key: "k".into(), range_end: "l".into(), ..Default::default() };
    let ranges = vec![op(Request::RequestRange(all)); 128];
    let mut txn = pb::TxnRequest { success: ranges.clone(), failure: ranges, ..Default::default() };
    // The limit is for the applier: confd reads many prefixes in one transaction.
    let mut counts = txn.clone();
    for op in &mut counts.success {
        if let Some(Request::RequestRange(range)) = &mut op.request {
            range.count_only = true;
        }
    }
    assert_eq!(status(&call(&endpoint, TXN, &[], framed(&counts))), Some("0"));
    txn.success[0] = op(Request::RequestPut(put("a", "")));
    let error = || call(&endpoint, TXN, &[], framed(&txn)).headers.join("\n");
    assert!(error().contains("too many operations"));
    assert_eq!(requests_over_limit(&endpoint, "txn_keys"), 1.0);
    etcdctl.ok(&["user", "add", "root:root"]);
    etcdctl.ok(&["auth", "enable"]);
    assert!(error().contains("user name is empty"));
}

#[test]
fn watchers_hold_a_limited_amount_of_memory() {
    let Some(cluster) = small_member() else {
        return report_skipped_test("watchers", MISSING);
    };
    let endpoint = cluster.members[0].endpoint();
    let watch = |count: usize| {
        let request = Step::Send(framed(&watch_of(&"k".repeat(1 << 20))));
        let steps: Vec<Step> =
            (0..count).flat_map(|_| [request.clone(), Step::Expect(1)]).collect();
        let response = runtime().block_on(async {
            let wire = Wire::connect(&endpoint).await;
            wire.call(WATCH, &[], &steps, Duration::ZERO).await
        });
        let messages = response.messages.into_iter();
        let responses = messages.map(|(_, bytes)| pb::WatchResponse::decode(bytes));
        let responses = responses.map(|response| response.expect("a valid message"));
        responses.filter(|response| !response.canceled).count()
    };
    assert_eq!(watch(40), 32);
    assert_eq!(requests_over_limit(&endpoint, "watchers"), 8.0);
    eventually("a watch after the end of the others", Duration::from_secs(20), || {
        (watch(1) == 1).then_some(()).ok_or("it is cancelled".to_owned())
    });
}

#[test]
fn responses_hold_a_limited_amount_of_memory() {
    const VALUE_BYTES: usize = 1 << 20;
    const CALLS: u32 = 60;
    let Some(cluster) = small_member() else {
        return report_skipped_test("responses", MISSING);
    };
    let endpoint = cluster.members[0].endpoint();
    for number in 0..20 {
        let put = put(&format!("large{number:02}"), vec![number; VALUE_BYTES]);
        let response = call(&endpoint, PUT, &[], framed(&put));
        assert_eq!(status(&response), Some("0"), "{response:?}");
    }
    let range = |end: &str, limit| pb::RangeRequest {
        key: "large00".into(),
        range_end: end.to_owned().into(),
        limit,
        ..Default::default()
    };
    let exhausted = |response: Response| status(&response) == Some("8");
    let response = call(&endpoint, RANGE, &[], framed(&range("m", 10)));
    assert_eq!(status(&response), Some("0"));
    assert!(exhausted(call(&endpoint, RANGE, &[], framed(&range("m", 0)))));
    // A small request for the same key again and again.
    let txn = pb::TxnRequest {
        success: vec![op(Request::RequestRange(range("", 0))); 100],
        ..Default::default()
    };
    assert!(exhausted(call(&endpoint, TXN, &[], framed(&txn))));

    // A client that reads no response.
    let mut connection = Connection::open(&endpoint, 0);
    let mut burst = Burst::default();
    for stream in (0..CALLS).map(|number| 1 + 2 * number) {
        burst = burst.unary(stream, RANGE, &range("", 0));
    }
    connection.send(burst);
    eventually("reads that wait", Duration::from_secs(20), || {
        let waits = metric(&endpoint, "quorate_client_memory_waits_total");
        let expected = f64::from(CALLS - 30);
        (waits >= expected).then_some(()).ok_or(waits.to_string())
    });
    let response = call(
        &endpoint,
        RANGE,
        &[],
        framed(&pb::RangeRequest { key: "none".into(), ..Default::default() }),
    );
    assert_eq!(status(&response), Some("0"), "{response:?}");
    // Others get large responses again, because the connection is closed after a while.
    let closed_after = Duration::from_secs(60);
    eventually("the close of the connection", closed_after, || {
        match metric(&endpoint, "quorate_client_connections_closed_unread_total") {
            0.0 => Err("it is open".to_owned()),
            _ => Ok(()),
        }
    });
    let response = call(&endpoint, RANGE, &[], framed(&range("", 0)));
    assert_eq!(status(&response), Some("0"), "{:?}", response.headers);
    let closed = metric(&endpoint, "quorate_client_connections_closed_unread_total");
    assert_eq!(closed, 1.0);
    eventually("free memory", Duration::from_secs(20), || match metric(&endpoint, HELD) {
        0.0 => Ok(()),
        held => Err(format!("{held} bytes are held")),
    });
}

#[test]
fn idle_connections_do_not_use_up_the_file_descriptors() {
    const FILES: u32 = 256;
    const IDLE: usize = 300;
    let Some(mut cluster) = Cluster::prepare(&Spec::of(Kind::Quorate, 1)) else {
        return report_skipped_test("files", MISSING);
    };
    let limited = format!("ulimit -n {FILES} && exec \"$0\" \"$@\"");
    cluster.members[0].launcher = ["sh", "-c", &limited].map(str::to_owned).to_vec();
    cluster.start_all();
    let member = &cluster.members[0];
    let endpoint = member.endpoint();
    let mut used = Connection::open(&endpoint, 1 << 20);
    used.send(Burst::default().call(1, WATCH).message(1, &watch_of("k")));
    used.messages::<pb::WatchResponse>(1, 1);

    // Connections beyond the limit of the peer port wait in the queue of its listener.
    let peer_port = member.peer_url.replace("http://", "");
    let _peers: Vec<TcpStream> =
        (0..128).map(|_| TcpStream::connect(&peer_port).expect("the member listens")).collect();
    let idle: Vec<TcpStream> =
        (0..IDLE).map(|_| TcpStream::connect(&endpoint).expect("the member listens")).collect();
    let health = http1(&endpoint, "GET", "/health");
    assert!(health.contains(r#""health":"true""#), "{health}");
    let response = call(&endpoint, PUT, &[], framed(&put("k", "v")));
    assert_eq!(status(&response), Some("0"), "{response:?}");
    let events: Vec<pb::WatchResponse> = used.messages(1, 1);
    assert_eq!(events[0].events.len(), 1);
    let text = metrics::of(&endpoint);
    let closed = metrics::total(&text, "quorate_client_connections_closed_idle_total");
    assert!(closed >= 100.0, "{closed} connections were closed");
    assert!(metrics::total(&text, "quorate_client_connections") <= 128.0);
    assert!(member.log_text().contains("RLIMIT_NOFILE"));
    assert!(!member.log_text().contains("Too many open files"));
    drop(idle);
}

/// Compressing the response takes much longer than a health check.
#[test]
fn health_checks_are_answered_while_a_large_response_is_encoded() {
    const VALUES: u8 = 24;
    let Some(cluster) = Cluster::start(&Spec::of(Kind::Quorate, 1)) else {
        return report_skipped_test("probes", MISSING);
    };
    let endpoint = cluster.members[0].endpoint();
    for number in 0..VALUES {
        // Not compressible, and different for each key.
        let mut state = u64::from(number) + 1;
        let value: Vec<u8> = std::iter::repeat_with(|| {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            (state >> 56) as u8
        })
        .take(1 << 20)
        .collect();
        let put = put(&format!("k{number:02}"), value);
        let response = call(&endpoint, PUT, &[], framed(&put));
        assert_eq!(status(&response), Some("0"), "{response:?}");
    }
    let all = pb::RangeRequest { key: "k".into(), range_end: "l".into(), ..Default::default() };
    let mut connection = Connection::open(&endpoint, i32::MAX as u32);
    let compressed = [&call_headers(RANGE)[..], &[("grpc-encoding", "gzip")]].concat();
    connection.send(Burst::default().headers(1, &compressed).frame(
        DATA,
        END_STREAM,
        1,
        &framed(&all),
    ));
    let mut begins = || {
        let socket = &connection.0;
        socket.set_nonblocking(true).expect("a socket");
        let has_frame = socket.peek(&mut [0]).is_ok();
        socket.set_nonblocking(false).expect("a socket");
        has_frame && connection.next_alive().kind == HEADERS
    };
    let mut answered = 0;
    while !begins() {
        for path in ["/livez", "/readyz", "/health", "/metrics"] {
            let response = http1(&endpoint, "GET", path);
            assert!(response.starts_with("HTTP/1.1 200"), "{response}");
            answered += 1;
        }
    }
    // One may have been faster than the call.
    assert!(answered >= 20, "only {answered} requests were answered before the response began");
}

/// docs/reference/known-differences.md: etcd announces no limit of streams, and 16 MiB of headers.
#[test]
fn the_limits_of_a_connection_are_announced() {
    const STREAMS: u16 = 3;
    const HEADER_BYTES: u16 = 6;
    let limits = |flags: &[&str]| {
        let spec = flags.iter().fold(Spec::of(Kind::Quorate, 1), |spec, flag| spec.flag(flag));
        let cluster = Cluster::start(&spec)?;
        let socket = TcpStream::connect(cluster.members[0].endpoint());
        let mut connection = Connection(socket.expect("the member listens"));
        let preface = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
        connection.0.write_all(preface).expect("the preface is sent");
        connection.send(Burst::default().frame(SETTINGS, 0, 0, &[]));
        let settings = loop {
            let frame = connection.next_alive();
            if frame.kind == SETTINGS && frame.flags != ACK {
                break frame.payload;
            }
        };
        let value = |name: u16| {
            let mut settings = settings.as_chunks::<6>().0.iter();
            let found = settings.find(|setting| setting[..2] == name.to_be_bytes());
            found
                .map(|setting| u32::from_be_bytes([setting[2], setting[3], setting[4], setting[5]]))
        };
        Some([value(STREAMS), value(HEADER_BYTES)])
    };
    let Some(default) = limits(&[]) else {
        return report_skipped_test("settings", MISSING);
    };
    assert_eq!(default, [Some(10_000), Some(512 * 1024)]);
    let configured = limits(&["--max-concurrent-streams=20000"]);
    assert_eq!(configured, Some([Some(20_000), Some(512 * 1024)]));
}

/// Watches that nobody reads hold a limited amount of memory, and other watches get every event.
#[test]
fn streams_that_are_not_read_do_not_use_up_the_memory() {
    const STREAMS: u32 = 200;
    const EVENTS: usize = 40;
    const LIMIT: f64 = (32 << 20) as f64;
    let Some(cluster) = small_member() else {
        return report_skipped_test("unread", MISSING);
    };
    let endpoint = cluster.members[0].endpoint();
    let mut unread = Connection::open(&endpoint, i32::MAX as u32);
    let mut burst = Burst::default();
    for stream in (0..STREAMS).map(|number| 1 + 2 * number) {
        burst = burst.call(stream, WATCH).message(stream, &watch_of("k"));
    }
    unread.send(burst);
    eventually("the watches", Duration::from_secs(20), || {
        match metric(&endpoint, "etcd_debugging_mvcc_watcher_total") {
            200.0 => Ok(()),
            watchers => Err(format!("{watchers} watches")),
        }
    });
    let mut read = Connection::open(&endpoint, i32::MAX as u32);
    read.send(Burst::default().call(1, WATCH).message(1, &watch_of("k")));
    read.messages::<pb::WatchResponse>(1, 1);
    let mut held_max: f64 = 0.0;
    for _ in 0..EVENTS {
        let response = call(&endpoint, PUT, &[], framed(&put("k", vec![7; 100_000])));
        assert_eq!(status(&response), Some("0"), "{response:?}");
        let events: Vec<pb::WatchResponse> = read.messages(1, 1);
        assert_eq!(events[0].events.len(), 1);
        held_max = held_max.max(metric(&endpoint, HELD));
    }
    assert!(held_max > LIMIT / 2.0, "only {held_max} bytes were held");
    assert!(held_max < LIMIT, "{held_max} bytes were held");
    let memory = cluster.members[0].peak_memory_bytes();
    assert!(memory < 64 << 20, "the process has {memory} bytes");
}

#[test]
fn metrics_show_how_close_clients_are_to_the_limits_of_calls_and_headers() {
    let Some(cluster) = Cluster::start(&Spec::of(Kind::Quorate, 1)) else {
        return report_skipped_test("metrics of limits", MISSING);
    };
    let endpoint = cluster.members[0].endpoint();
    let mut connection = Connection::open(&endpoint, 1 << 20);
    for stream in [1, 3, 5] {
        connection.send(Burst::default().call(stream, WATCH).message(stream, &watch_of("k")));
        connection.messages::<pb::WatchResponse>(stream, 1);
    }
    assert_eq!(metric(&endpoint, "quorate_client_busiest_connection_calls"), 3.0);

    assert!(metric(&endpoint, "quorate_client_largest_headers_bytes") < 1000.0);
    let value = "v".repeat(100);
    let headers = [&call_headers(WATCH)[..], &[("x", &*value); 50]].concat();
    connection.send(Burst::default().headers(7, &headers).message(7, &watch_of("k")));
    connection.messages::<pb::WatchResponse>(7, 1);
    assert!(metric(&endpoint, "quorate_client_largest_headers_bytes") > 5000.0);
}

#[test]
fn the_error_for_large_headers_names_them() {
    let Some(cluster) = Cluster::start(&Spec::of(Kind::Quorate, 1)) else {
        return report_skipped_test("large headers", MISSING);
    };
    let endpoint = cluster.members[0].endpoint();
    let with = |kib: usize| {
        let value = vec![b'v'; kib * 1024];
        call(&endpoint, PUT, &[("x", &value)], framed(&put("k", "v")))
    };
    assert_eq!(status(&with(31)), Some("0"));
    for kib in [40, 400] {
        let response = with(kib);
        assert_eq!(status(&response), Some("8"), "{response:?}");
        let text = response.headers.concat();
        assert!(text.contains("headers (metadata) of the request have"), "{text}");
    }
    let header = format!("Host: {endpoint}\r\nX: {}", "v".repeat(40 * 1024));
    let response = http1_with(&endpoint, "GET", "/health", &header, &[]);
    assert!(response.starts_with("HTTP/1.1 431"), "{response}");
    assert!(response.contains("at most 32768"), "{response}");
    assert_eq!(requests_over_limit(&endpoint, "headers"), 3.0);
}

#[test]
fn the_error_for_the_response_of_a_write_states_that_it_was_applied() {
    let Some(cluster) = small_member() else {
        return report_skipped_test("applied", MISSING);
    };
    let endpoint = cluster.members[0].endpoint();
    let error = |path, message| {
        let response = call(&endpoint, path, &[], message);
        assert_eq!(status(&response), Some("8"), "{:?}", response.headers);
        response.headers.concat()
    };
    for number in 0..18 {
        let put = put(&format!("large{number:02}"), vec![number; 1 << 20]);
        assert_eq!(status(&call(&endpoint, PUT, &[], framed(&put))), Some("0"));
    }
    let range = op(Request::RequestRange(pb::RangeRequest {
        key: "l".into(),
        range_end: "m".into(),
        ..Default::default()
    }));
    let txn = |success| framed(&pb::TxnRequest { success, ..Default::default() });
    assert!(!error(TXN, txn(vec![range.clone()])).contains("applied"));
    // Above the limit of a response, and above the memory of the process.
    for (ranges, key) in [(1, "a"), (8, "b")] {
        let ops = [vec![range.clone(); ranges], vec![op(Request::RequestPut(put(key, "v")))]];
        let text = error(TXN, txn(ops.concat()));
        assert!(text.contains("the request was applied"), "{text}");
    }
    let delete = pb::DeleteRangeRequest { key: "l".into(), range_end: "m".into(), prev_kv: true };
    let text = error("/etcdserverpb.KV/DeleteRange", framed(&delete));
    assert!(text.contains("the request was applied"), "{text}");
    // The applier has stopped reading each time.
    assert_eq!(requests_over_limit(&endpoint, "txn_results"), 3.0);
    let keys = cluster.etcdctl().ok(&["get", "", "--prefix", "--keys-only"]);
    assert_eq!(keys.split_whitespace().collect::<String>(), "ab");
}

/// Clients that are paused hold so much memory that streams with a backlog have to wait.
#[test]
fn paused_watchers_do_not_slow_other_streams_down_and_are_closed() {
    const VALUES: usize = 12;
    let Some(cluster) = small_member() else {
        return report_skipped_test("paused", MISSING);
    };
    let endpoint = cluster.members[0].endpoint();
    let paused = [(); 3].map(|()| {
        let mut connection = Connection::open(&endpoint, 65_535);
        connection.send(Burst::default().call(1, WATCH).message(1, &watch_of("k")));
        connection.messages::<pb::WatchResponse>(1, 1);
        connection
    });
    for _ in 0..VALUES {
        let response = call(&endpoint, PUT, &[], framed(&put("k", vec![7; 1_000_000])));
        assert_eq!(status(&response), Some("0"), "{response:?}");
    }
    let wait_for_held = |is_reached: fn(f64) -> bool| {
        eventually("the held memory", Duration::from_secs(90), || {
            let held = metric(&endpoint, HELD);
            is_reached(held).then_some(()).ok_or(format!("{held} bytes"))
        });
    };
    wait_for_held(|held| held > f64::from(16 << 20));

    // A pause of 250 ms for each 96 KiB would take half a minute.
    let began = std::time::Instant::now();
    let snapshot = framed(&pb::SnapshotRequest {});
    let response = call(&endpoint, "/etcdserverpb.Maintenance/Snapshot", &[], snapshot);
    assert_eq!(status(&response), Some("0"));
    assert!(began.elapsed() < Duration::from_secs(15), "{:?}", began.elapsed());

    wait_for_held(|held| held < f64::from(16 << 20));
    let closed = metric(&endpoint, "quorate_client_connections_closed_unread_total");
    assert!((1.0..=3.0).contains(&closed), "{closed} connections");
    drop(paused);
}

/// The leader has the default limit, which only applies to its own clients.
#[test]
fn a_write_may_be_as_large_as_the_flag_of_its_member_allows() {
    const VALUE_BYTES: usize = 70_000_000;
    let spec = Spec::of(Kind::Quorate, 2).flag("--unsafe-no-fsync");
    let Some(mut cluster) = Cluster::prepare(&spec) else {
        return report_skipped_test("large write", MISSING);
    };
    cluster.members[1].flags.push("--max-request-bytes=1000000000".to_owned());
    cluster.start_all();
    crate::leases::move_leader(&cluster, 0);
    let log = cluster.members[1].log_text();
    assert!(log.contains("--max-request-bytes is larger than"), "{log}");
    let mut kv = client(&cluster.endpoints()[1..]);
    let written = runtime().block_on(kv.put(put("large", vec![7; VALUE_BYTES])));
    written.expect("the flag allows it");
    cluster.members[0].kill();
    cluster.members[0].start();
    let range = pb::RangeRequest { key: "large".into(), ..Default::default() };
    let read = runtime().block_on(client(&cluster.endpoints()[..1]).range(range));
    let read = read.expect("the value can be read").into_inner();
    assert_eq!(read.kvs[0].value.len(), VALUE_BYTES);
}
