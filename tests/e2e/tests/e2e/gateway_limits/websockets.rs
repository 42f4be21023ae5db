//! Calls over websockets.

use std::time::Instant;

use tokio_tungstenite::tungstenite::protocol::Role;
use tokio_tungstenite::tungstenite::{Message, WebSocket};

use super::*;

type Socket = WebSocket<TcpStream>;

/// Sends a handshake with the key of RFC 6455's example.
pub(super) fn request(endpoint: &str, path: &str, headers: &[&str]) -> TcpStream {
    let mut socket = connect(endpoint);
    let headers: String = headers.iter().flat_map(|line| [line, "\r\n"]).collect();
    let head = format!(
        "GET {path} HTTP/1.1\r\nHost: {endpoint}\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n\
         Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n{headers}\r\n"
    );
    socket.write_all(head.as_bytes()).unwrap();
    socket
}

fn open(endpoint: &str, path: &str, headers: &[&str]) -> Socket {
    let socket = request(endpoint, path, headers);
    assert_response(read_head(&socket), 101, "s3pPLMBiTxaQ9kYGzzhZRbK+xOo=");
    WebSocket::from_raw_socket(socket, Role::Client, None)
}

/// The next message, without the header of its result.
fn next(socket: &mut Socket) -> Value {
    let Message::Text(text) = socket.read().unwrap() else {
        panic!("expected text");
    };
    let mut message: Value = serde_json::from_str(&text).unwrap();
    if let Some(Value::Object(result)) = message.get_mut("result") {
        result.remove("header");
    }
    message
}

fn ask(socket: &mut Socket, request: &str) -> Value {
    socket.send(Message::text(request)).unwrap();
    next(socket)
}

fn watching(endpoint: &str, key: &str) -> Socket {
    let mut socket = open(endpoint, "/v3/watch", &[]);
    assert_eq!(ask(&mut socket, &watch_of(key)), json!({"result": {"created": true}}));
    socket
}

/// What a client like Vitastor's monitor receives.
fn watch_and_keep_alive(endpoint: &str) -> Vec<Value> {
    // Python's websocket-client sends this origin.
    let origin = format!("Origin: http://{endpoint}");
    let mut socket = open(endpoint, "/v3/watch?method=POST", &[&origin]);
    let create =
        json!({"create_request": {"key": base64("k"), "watch_id": 7, "progress_notify": true}});
    let mut seen = vec![ask(&mut socket, &create.to_string())];
    for value in [vec![1], vec![2; 200_000]] {
        put(endpoint, "k", value);
        seen.push(next(&mut socket));
    }
    socket.send(Message::Ping("data".into())).unwrap();
    assert_eq!(socket.read().unwrap(), Message::Pong("data".into()));
    seen.push(ask(&mut socket, r#"{"progress_request":{}}"#));
    // A request may be binary, and may continue in the next message.
    socket.send(Message::binary(&br#"{"cancel_request":"#[..])).unwrap();
    seen.push(ask(&mut socket, r#"{"watch_id":"7"}}"#));
    socket.close(None).unwrap();
    assert!(socket.read().unwrap().is_close());

    let mut socket = watching(endpoint, "k");
    socket.send(Message::text("no request")).unwrap();
    put(endpoint, "k", "after invalid JSON");
    seen.push(next(&mut socket));

    succeed(endpoint, "/v3/lease/grant", &json!({"ID": 5, "TTL": 300}));
    let mut socket = open(endpoint, "/v3/lease/keepalive", &[]);
    seen.extend([r#"{"ID":5}"#, r#"{"ID":6}"#].map(|request| ask(&mut socket, request)));
    seen
}

/// Enables authentication, and watches with each way to pass a token.
fn watch_with_tokens(endpoint: &str) -> (String, Vec<Value>) {
    let permission = json!({"name": "reader", "perm": {"permType": "READ", "key": base64("k")}});
    let login = json!({"name": "reader", "password": "secret"});
    for (path, request) in [
        ("user/add", json!({"name": "root", "password": "root"})),
        ("user/grant", json!({"user": "root", "role": "root"})),
        ("user/add", login.clone()),
        ("role/add", json!({"name": "reader"})),
        ("role/grant", permission),
        ("user/grant", json!({"user": "reader", "role": "reader"})),
        ("enable", json!({})),
    ] {
        succeed(endpoint, &format!("/v3/auth/{path}"), &request);
    }
    let token = succeed(endpoint, "/v3/auth/authenticate", &login)["token"].clone();
    let token = token.as_str().unwrap();
    let mut seen = Vec::new();
    for header in [
        format!("Sec-WebSocket-Protocol: Bearer, {token}"),
        format!("Cookie: a=b; token={token}"),
        "Cookie: token=wrong".to_owned(),
        "Cookie: a=b".to_owned(),
    ] {
        let mut socket = open(endpoint, "/v3/watch", &[&header]);
        seen.extend(["k", "forbidden"].map(|key| ask(&mut socket, &watch_of(key))));
    }
    (format!("Authorization: {token}"), seen)
}

#[test]
fn websockets_get_the_messages_and_permissions_of_etcd() {
    let spec = Spec::of(Kind::Etcd, 1).flag("--bcrypt-cost=4");
    let (Some(etcd), Some((_cluster, endpoint))) =
        (Cluster::start(&spec), small_member(&["--bcrypt-cost=4"]))
    else {
        return report_skipped_test("websockets", MISSING);
    };
    let etcd = etcd.members[0].endpoint();
    assert_eq!(watch_and_keep_alive(&endpoint), watch_and_keep_alive(&etcd));

    // etcd would wait for the end of the requests.
    let mut unary = open(&endpoint, "/v3/kv/range", &[]);
    assert_eq!(ask(&mut unary, r#"{"key":"aw=="}"#)["count"], "1");
    assert!(unary.read().unwrap().is_close());
    let (token, seen) = watch_with_tokens(&endpoint);
    let (token_of_etcd, expected) = watch_with_tokens(&etcd);
    assert_eq!(seen, expected);
    assert_eq!(seen[0], json!({"result": {"created": true}}));
    assert_eq!(seen[1]["result"]["canceled"], true);
    let with_header =
        |endpoint, token| ask(&mut open(endpoint, "/v3/watch", &[token]), &watch_of("k"));
    assert_eq!(with_header(&endpoint, &token), seen[0]);
    assert_eq!(with_header(&etcd, &token_of_etcd)["result"]["canceled"], true);

    let key = r#"{"key":"aw=="}"#;
    assert_response(post(&endpoint, "/v3/kv/range", &[&token], key), 200, "kvs");
    assert_response(post(&endpoint, "/v3/kv/range", &[], key), 400, "user name is empty");
    for path in ["/v3/kv/put", "/v3/maintenance/snapshot"] {
        assert_response(post(&endpoint, path, &[&token], key), 403, "permission denied");
    }
}

#[test]
fn websockets_that_never_read_hold_limited_memory_and_end_with_the_member() {
    let Some((mut cluster, endpoint)) = small_member(&[]) else {
        return;
    };
    let unread: Vec<Socket> = (0..8).map(|_| watching(&endpoint, "k")).collect();
    for socket in &unread {
        socket2::SockRef::from(socket.get_ref()).set_recv_buffer_size(4096).unwrap();
    }
    let mut reader = watching(&endpoint, "other");
    // 80 MiB of events.
    for _ in 0..20 {
        put(&endpoint, "k", vec![0; MIB / 2]);
    }
    wait_for_metric(&endpoint, HELD, |bytes| bytes > 16 * MIB);
    put(&endpoint, "other", vec![0; MIB / 4]);
    assert_eq!(next(&mut reader)["result"]["events"][0]["kv"]["key"], base64("other"));
    let held = metric(&endpoint, HELD) as usize;
    assert!(held < 32 * MIB, "{held} bytes");
    assert!(metric(&endpoint, "quorate_client_connections") >= 10.0);

    assert_eq!(cluster.members[0].terminate(), Some(0));
    assert_eq!(next(&mut reader)["error"]["message"], "etcdserver: server stopped");
    assert!(reader.read().unwrap().is_close());
}

/// The lines need more memory at once than the process has.
#[test]
fn a_large_event_reaches_all_websockets_and_http_clients() {
    const CLIENTS: usize = 50;
    // The last client waits for the lines of all others, which take a debug build over ten seconds of CPU.
    let timeout = Some(6 * TIMEOUT);
    let Some((_cluster, endpoint)) = small_member(&[]) else {
        return;
    };
    let watch = watch_of("k");
    std::thread::scope(|scope| {
        for _ in 0..CLIENTS {
            let mut socket = watching(&endpoint, "k");
            socket.get_ref().set_read_timeout(timeout).unwrap();
            scope.spawn(move || {
                let text = socket.read().unwrap().into_text().unwrap();
                assert!(text.len() > MIB, "{text}");
            });
            let socket = begin(&endpoint, "/v3/watch", watch.len(), &watch);
            assert_eq!(read_head(&socket).0, 200);
            socket.set_read_timeout(timeout).unwrap();
            scope.spawn(move || {
                let mut lines = BufReader::new(socket).lines();
                assert!(lines.any(|line| line.unwrap().len() > MIB));
            });
        }
        // Its response waits for some of the lines too.
        let put = json!({"key": base64("k"), "value": base64(vec![0; MIB])}).to_string();
        let socket = begin(&endpoint, "/v3/kv/put", put.len(), &put);
        socket.set_read_timeout(timeout).unwrap();
        assert_eq!(read_head(&socket).0, 200);
    });
}

#[test]
fn the_messages_of_a_websocket_are_limited_and_counted() {
    let Some((_cluster, endpoint)) = small_member(&[]) else {
        return;
    };
    let begin_frame = |socket: &mut Socket, length: usize, sent: usize| {
        let header = [&[0x81, 0xff][..], &(length as u64).to_be_bytes(), &[0; 4]].concat();
        socket.get_mut().write_all(&[header, vec![b' '; sent]].concat()).unwrap();
    };
    let mut huge = watching(&endpoint, "k");
    begin_frame(&mut huge, 1 << 40, 100);
    assert_eq!(next(&mut huge)["error"]["code"], 8);
    assert_eq!(over_limit(&endpoint, "json_size"), 1.0);

    let mut unfinished = watching(&endpoint, "k");
    begin_frame(&mut unfinished, 2 * MIB, MIB);
    wait_for_metric(&endpoint, HELD, |bytes| bytes >= MIB);
    drop(unfinished);
    wait_for_metric(&endpoint, HELD, |bytes| bytes == 0);
    wait_for_metric(&endpoint, WATCHERS, |count| count == 0);
}

#[test]
fn a_listener_for_http_serves_the_gateway() {
    let Some(mut cluster) = Cluster::prepare(&Spec::of(Kind::Quorate, 1)) else {
        return report_skipped_test("websockets", MISSING);
    };
    let endpoint = format!("127.0.0.1:{}", testkit::ports::free());
    cluster.members[0].flags.push(format!("--listen-client-http-urls=http://{endpoint}"));
    cluster.start_all();
    let mut socket = watching(&endpoint, "k");
    put(&endpoint, "k", "v");
    assert_eq!(next(&mut socket)["result"]["events"][0]["kv"]["value"], base64("v"));
}

/// The holder unlocks after the waiter's key is gone. An earlier request could overtake the end of the
/// waiter's connection, and the member would rightly grant the lock.
#[test]
fn a_waiter_that_leaves_without_a_close_frame_does_not_get_the_lock() {
    /// How long a member keeps a call open to report an invalid frame to a client that is still there.
    const LINGER: Duration = Duration::from_secs(1);
    let Some((_cluster, endpoint)) = small_member(&[]) else {
        return;
    };
    let lock = |lease: i64| json!({"name": base64("l"), "lease": lease});
    let wait_for_keys = |expected: Value| {
        let keys = json!({"key": base64("l/"), "range_end": base64("l0")});
        eventually("the keys of the lock", TIMEOUT, || {
            let count = succeed(&endpoint, "/v3/kv/range", &keys)["count"].clone();
            (count == expected).then_some(()).ok_or(count.to_string())
        });
    };
    for lease in [1, 2] {
        let grant = json!({"ID": lease, "TTL": 300});
        succeed(&endpoint, "/v3/lease/grant", &grant);
    }
    // Nothing, half a frame, and an invalid one.
    for last_bytes in [&b""[..], b"\x81\x85", b"\xf3\x80\0\0\0\0"] {
        let held = succeed(&endpoint, "/v3/lock/lock", &lock(1));
        // A busy machine can delay one attempt. A member that lingers delays all of them.
        eventually("the immediate end of the call", TIMEOUT, || {
            let mut waiter = open(&endpoint, "/v3/lock/lock", &[]);
            waiter.send(Message::text(lock(2).to_string())).unwrap();
            wait_for_keys(json!("2"));
            let left = Instant::now();
            waiter.get_mut().write_all(last_bytes).unwrap();
            drop(waiter);
            wait_for_keys(json!("1"));
            let took = left.elapsed();
            (took < LINGER).then_some(()).ok_or(format!("its key stayed for {took:?}"))
        });
        succeed(&endpoint, "/v3/lock/unlock", &json!({"key": held["key"]}));
        wait_for_keys(Value::Null);
    }
}
