//! The memory of the process: peaks make clients wait, and what they hold without reading is limited.

use std::sync::Barrier;

use super::limits::{call, put, small_member, status};
use super::raw::{CONTINUATION, MISSING, block, literal};
use super::*;

const MIB: u64 = 1 << 20;

/// Runs `client` on this many connections at once.
fn on_all(connections: Vec<Connection>, client: impl Fn(Connection) + Sync) {
    let start = Barrier::new(connections.len());
    std::thread::scope(|scope| {
        for connection in connections {
            scope.spawn(|| {
                start.wait();
                client(connection);
            });
        }
    });
}

fn write(endpoint: &str, key: &str, bytes: usize) {
    let response = call(endpoint, PUT, &[], framed(&put(key, vec![7; bytes])));
    assert_eq!(status(&response), Some("0"), "{response:?}");
}

fn since_start(key: &str) -> pb::WatchRequest {
    let mut request = watch_of(key);
    if let Some(RequestUnion::CreateRequest(create)) = &mut request.request_union {
        create.start_revision = 1;
    }
    request
}

impl Connection {
    /// Reads more than `bytes` of data of a call that must not end before.
    fn expect_data(&mut self, stream: u32, bytes: usize) {
        let mut received = 0;
        while received <= bytes {
            let frame = self.next_alive();
            if frame.stream == stream && frame.kind == DATA {
                received += frame.payload.len();
            }
            let has_ended = frame.kind == HEADERS && frame.flags & END_STREAM != 0;
            assert!(!has_ended, "{}", frame.payload.escape_ascii());
        }
    }

    /// Sends a request within the windows of the member.
    fn send_large(&mut self, stream: u32, path: &str, message: &impl Message) {
        self.send(Burst::default().call(stream, path));
        let mut window = 256 * 1024;
        for part in framed(message).chunks(16_384) {
            while window < part.len() {
                let frame = self.next_alive();
                assert!(frame.kind != HEADERS, "{}", frame.payload.escape_ascii());
                if (frame.kind, frame.stream) == (WINDOW_UPDATE, stream) {
                    let increment = frame.payload.try_into().expect("four bytes");
                    window += u32::from_be_bytes(increment) as usize;
                }
            }
            window -= part.len();
            self.send(Burst::default().frame(DATA, 0, stream, part));
        }
        self.send(Burst::default().frame(DATA, END_STREAM, stream, &[]));
    }

    /// Sends calls from stream 3 on, and waits until the member has started them all or has closed the
    /// connection: it then answers a call on stream 1, whose request comes last.
    fn send_and_settle(&mut self, calls: &Burst) {
        let mut reader = self.0.try_clone().expect("a socket");
        let reading = move || {
            let mut head = [0; 9];
            while reader.read_exact(&mut head).is_ok() && head[5..] != [0, 0, 0, 1] {
                let length = u32::from_be_bytes([0, head[0], head[1], head[2]]);
                let _ = reader.read_exact(&mut vec![0; length as usize]);
            }
        };
        let mut frames = Burst::default().call(1, RANGE);
        frames.0.extend(&calls.0);
        std::thread::scope(|scope| {
            scope.spawn(reading);
            let _ = self.0.write_all(&frames.body(1).0);
        });
    }
}

/// Each step needs much more memory at once than clients may hold.
#[test]
fn a_peak_of_events_reads_or_requests_ends_no_call() {
    const CLIENTS: usize = 140;
    const VALUE_BYTES: usize = 1_000_000;
    let Some(cluster) = small_member() else {
        return report_skipped_test("peak", MISSING);
    };
    let endpoint = cluster.members[0].endpoint();
    let connect = |count: usize, window: u32| -> Vec<Connection> {
        let open = || Connection::open(&endpoint, window);
        std::iter::repeat_with(open).take(count).collect()
    };
    // The windows open only when the peak has begun, so that the kernel takes nothing before.
    let read_after_peak = |connections: Vec<Connection>, waits_before: f64| {
        eventually("a wait", raw::TIMEOUT, || {
            let waits = metric(&endpoint, "quorate_client_memory_waits_total");
            (waits > waits_before).then_some(()).ok_or_else(String::new)
        });
        on_all(connections, |mut connection| {
            connection.send(Burst::default().window(1, 1 << 30));
            connection.expect_data(1, VALUE_BYTES);
        });
        metric(&endpoint, "quorate_client_memory_waits_total")
    };

    let mut watchers = connect(CLIENTS, 1000);
    for connection in &mut watchers {
        connection.send(Burst::default().call(1, WATCH).message(1, &watch_of("k")));
        connection.messages::<pb::WatchResponse>(1, 1);
    }
    write(&endpoint, "k", VALUE_BYTES);
    let mut waits = read_after_peak(watchers, 0.0);

    let range = pb::RangeRequest { key: "k".into(), ..Default::default() };
    for path in [RANGE, "/etcdserverpb.KV/RangeStream"] {
        let mut readers = connect(CLIENTS, 1000);
        for connection in &mut readers {
            connection.send(Burst::default().unary(1, path, &range));
        }
        waits = read_after_peak(readers, waits);
    }

    let large = pb::RangeRequest { key: vec![b'x'; VALUE_BYTES].into(), ..Default::default() };
    // What their windows let in cannot wait, and must fit between the limit and twice as much.
    on_all(connect(80, 1000), |mut connection| {
        connection.send_large(1, RANGE, &large);
        connection.expect_data(1, 0);
    });
    assert_eq!(metric(&endpoint, "quorate_client_memory_refused_total"), 0.0);
}

#[test]
fn catch_ups_that_are_not_read_hold_limited_memory_and_delay_no_other() {
    const STREAMS: u32 = 200;
    let Some(cluster) = small_member() else {
        return report_skipped_test("unread catch-ups", MISSING);
    };
    let member = &cluster.members[0];
    let endpoint = member.endpoint();
    for _ in 0..20 {
        write(&endpoint, "k", 200_000);
    }
    let before = member.peak_memory_bytes();
    let mut unread = Connection::open(&endpoint, 1000);
    // One after the other, so that they share no events.
    for stream in (0..STREAMS).map(|number| 1 + 2 * number) {
        let watch = Burst::default().call(stream, WATCH);
        unread.send(watch.message(stream, &since_start("k")));
        unread.expect_data(stream, 0);
    }
    let mut reader = Connection::open(&endpoint, 1 << 30);
    reader.send(Burst::default().call(1, WATCH).message(1, &since_start("k")));
    reader.expect_data(1, 20 * 200_000);
    // A quarter for responses, and a sixteenth for events.
    let growth = member.peak_memory_bytes() - before;
    assert!(growth < 48 * MIB, "{} MiB", growth / MIB);
}

/// The frames of one call, by its stream.
type Call = fn(Burst, u32) -> Burst;

fn plain_request(method: &str, path: &str) -> Vec<u8> {
    block(&[(":method", method), (":scheme", "http"), (":path", path), (":authority", "x")])
}

/// The first call of a connection puts a field into the table of HPACK; the others repeat it.
fn repeated(stream: u32, name: &str, value: &str, count: usize) -> Vec<u8> {
    let mut fields = vec![0x80 | 62; count];
    if stream == 3 {
        fields.splice(..1, literal(0x40, name, value));
    }
    fields
}

#[test]
fn idle_calls_without_a_login_hold_limited_memory_and_lock_nobody_out() {
    let calls: [(&str, Call); 7] = [
        ("watches", |frames, id| frames.call(id, WATCH)),
        ("locks without a request", |frames, id| frames.call(id, "/v3lockpb.Lock/Lock")),
        ("long tokens", |frames, id| {
            let token = repeated(id, "token", &"t".repeat(4000), 1);
            let fields = [block(&call_headers(KEEP_ALIVE)), token].concat();
            frames.frame(HEADERS, END_HEADERS, id, &fields)
        }),
        ("many headers", |frames, id| {
            let metadata = repeated(id, "grpc-metadata-x", "", 600);
            let fields = [plain_request("POST", "/v3/watch"), metadata].concat();
            frames.frame(HEADERS, END_HEADERS, id, &fields)
        }),
        ("watches of the gateway", |frames, id| {
            let fields = plain_request("POST", "/v3/watch");
            frames.frame(HEADERS, END_HEADERS, id, &fields)
        }),
        ("unread metrics", |frames, id| {
            if id > 1200 {
                return frames;
            }
            let fields = plain_request("GET", "/metrics");
            frames.frame(HEADERS, END_HEADERS | END_STREAM, id, &fields)
        }),
        ("unread versions", |frames, id| {
            let fields = plain_request("GET", "/version");
            frames.frame(HEADERS, END_HEADERS | END_STREAM, id, &fields)
        }),
    ];
    for (name, call) in calls {
        let Some(cluster) = small_member() else {
            return report_skipped_test("idle calls", MISSING);
        };
        let member = &cluster.members[0];
        let before = member.peak_memory_bytes();
        let streams = (0..3000).map(|number| 3 + 2 * number);
        let burst = streams.fold(Burst::default(), call);
        let _connections = [(); 3].map(|()| {
            let mut connection = Connection::open(&member.endpoint(), 0);
            connection.send_and_settle(&burst);
            connection
        });
        write(&member.endpoint(), "k", 10);
        // A quarter of the memory, and what the allocator and the first calls add.
        let growth = member.peak_memory_bytes() - before;
        println!("{name}: {} MiB", growth / MIB);
        assert!(growth < 40 * MIB, "{name}: {} MiB", growth / MIB);
    }
}

/// No connection is heavy, and none is idle.
#[test]
fn many_equal_connections_with_idle_calls_lock_nobody_out() {
    let Some(cluster) = small_member() else {
        return report_skipped_test("equal connections", MISSING);
    };
    let endpoint = cluster.members[0].endpoint();
    let mut connections = [(); 72].map(|()| Connection::open(&endpoint, 0));
    let streams = (0..42).map(|number| 3 + 2 * number);
    let burst = streams.fold(Burst::default(), |frames, id| frames.call(id, WATCH));
    for connection in &mut connections {
        connection.send_and_settle(&burst);
    }
    write(&endpoint, "k", 10);
}

#[test]
fn a_peak_of_http1_requests_closes_no_connection() {
    const CLIENTS: usize = 150;
    let Some(cluster) = small_member() else {
        return report_skipped_test("peak of HTTP/1", MISSING);
    };
    let endpoint = cluster.members[0].endpoint();
    let json = format!(r#"{{"key":"aw==","value":"{}"}}"#, "AAAA".repeat(33_000));
    let headers = format!("Host: {endpoint}");
    let start = Barrier::new(CLIENTS);
    std::thread::scope(|scope| {
        for _ in 0..CLIENTS {
            scope.spawn(|| {
                start.wait();
                let body = json.as_bytes();
                let response =
                    crate::api::wire::http1_with(&endpoint, "POST", "/v3/kv/put", &headers, body);
                assert!(response.contains("revision"), "{response}");
            });
        }
    });
}

#[test]
fn streams_do_not_keep_their_large_requests() {
    let Some(cluster) = small_member() else {
        return report_skipped_test("kept requests", MISSING);
    };
    let member = &cluster.members[0];
    let before = member.peak_memory_bytes();
    let request = api::health::HealthCheckRequest { service: "x".repeat(1_000_000) };
    let mut connection = Connection::open(&member.endpoint(), 1000);
    for stream in (0..40).map(|number| 1 + 2 * number) {
        connection.send_large(stream, "/grpc.health.v1.Health/Watch", &request);
        connection.expect_data(stream, 0);
    }
    let growth = member.peak_memory_bytes() - before;
    assert!(growth < 20 * MIB, "{} MiB", growth / MIB);
}

#[test]
fn unfinished_headers_hold_limited_memory() {
    let Some(cluster) = small_member() else {
        return report_skipped_test("unfinished headers", MISSING);
    };
    let member = &cluster.members[0];
    let endpoint = member.endpoint();
    let before = member.peak_memory_bytes();
    let start = Burst(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec()).frame(SETTINGS, 0, 0, &[]);
    let http2 = (0..30).fold(start.frame(HEADERS, 0, 1, &[]), |frames, _| {
        frames.frame(CONTINUATION, 0, 1, &[0x82; 16_384])
    });
    let http1 = format!("GET /health HTTP/1.1\r\nX: {}", "x".repeat(120_000));
    let mut sockets = Vec::new();
    for (bytes, count) in [(&http2.0[..], 120), (http1.as_bytes(), 300)] {
        for _ in 0..count {
            let mut socket = TcpStream::connect(&endpoint).expect("the member listens");
            // The member may have closed it.
            let _ = socket.write_all(bytes);
            sockets.push(socket);
        }
        // The put waits behind these connections, which are closed a few at a time as they become idle.
        eventually("a put", 3 * raw::TIMEOUT, || {
            let output = member.etcdctl().run(&["put", "k", "v"]);
            let error = String::from_utf8_lossy(&output.stderr).into_owned();
            output.status.success().then_some(()).ok_or(error)
        });
    }
    let growth = member.peak_memory_bytes() - before;
    assert!(growth < 48 * MIB, "{} MiB", growth / MIB);
}

#[test]
fn thousands_of_watch_streams_fit_into_a_small_member() {
    const STREAMS: u32 = 4000;
    let Some(mut cluster) = Cluster::prepare(&Spec::of(Kind::Quorate, 1)) else {
        return report_skipped_test("many streams", MISSING);
    };
    cluster.members[0].limit_memory(256 * MIB);
    cluster.start_all();
    let member = &cluster.members[0];
    let endpoint = member.endpoint();
    let before = member.peak_memory_bytes();
    let mut connection = Connection::open(&endpoint, 1 << 20);
    let mut burst = Burst::default();
    for stream in (0..STREAMS).map(|number| 1 + 2 * number) {
        burst = burst.call(stream, WATCH).message(stream, &watch_of("k"));
    }
    let expect_message_on_each = |connection: &mut Connection| {
        let mut streams = std::collections::BTreeSet::new();
        while streams.len() < STREAMS as usize {
            let frame = connection.next_alive();
            assert!(frame.kind != HEADERS || frame.flags & END_STREAM == 0);
            if frame.kind == DATA {
                streams.insert(frame.stream);
            }
        }
    };
    connection.send(burst);
    expect_message_on_each(&mut connection);
    write(&endpoint, "k", 1000);
    expect_message_on_each(&mut connection);
    // The member must not count much less than its process needs.
    let growth = member.peak_memory_bytes() - before;
    let counted = metric(&endpoint, "quorate_client_connection_bytes") as u64;
    assert!(growth < counted / 4 * 5, "{growth} bytes, {counted} counted");
}
