//! Floods of HTTP/2 frames on a member that the test has started, and a stream that is not read.
//!
//! During each flood the member's memory stays bounded, another connection is served, and the
//! metric of a limit rises. `QUORATE_FLOOD_S` sets the least duration of each flood.

use std::time::Instant;

use super::raw::*;
use super::*;

/// How much the member's peak memory may grow. Clients may hold 32 MiB of its 128 MiB.
const GROWTH_MIB_MAX: u64 = 64;

/// The frames of a flood are sent in parts of this size, with a call of the other client after each.
const PART_BYTES: usize = 256 << 10;

/// Time after which the other client gets its turn, if the member does not read the flood.
const PART_TIME_MAX: Duration = Duration::from_millis(20);

const LIMITS: &str = "quorate_client_http2_limits_reached_total";

struct Flood {
    name: &'static str,
    /// The first frames of each connection, which may use stream 1.
    start: fn(Burst) -> Burst,
    /// The frames that are repeated, with a new stream each time.
    repeat: fn(Burst, u32) -> Burst,
    /// Whether the client reads what the member sends.
    reads: bool,
    /// The series that must rise.
    metric: String,
}

fn floods(port: Port) -> Vec<Flood> {
    let flood = |name, limit: &str, repeat| Flood {
        name,
        start: |frames| frames,
        repeat,
        reads: true,
        metric: format!("{LIMITS}{{limit=\"{limit}\"}}"),
    };
    let open_call = |frames: Burst| frames.call(1, PUT);
    let open_block = |frames: Burst| frames.frame(HEADERS, 0, 1, &block(&call_headers(PUT)));
    vec![
        // CVE-2023-44487
        flood("rapid reset", "work", |frames, id| {
            let watch = frames.call(id, WATCH).message(id, &watch_of("k"));
            watch.frame(RST_STREAM, 0, id, &CANCEL)
        }),
        // The member has started these calls when it reads their reset.
        flood("late reset", "work", |frames, id| {
            let watch = frames.call(id, WATCH).message(id, &watch_of("k"));
            match id.checked_sub(1200) {
                Some(earlier @ 3..) => watch.frame(RST_STREAM, 0, earlier, &CANCEL),
                _ => watch,
            }
        }),
        // CVE-2025-8671
        flood("provoked resets", "work", |frames, id| {
            let watch = frames.call(id, WATCH).message(id, &watch_of("k"));
            watch.window(id, 0)
        }),
        // CVE-2024-27316
        Flood {
            start: open_block,
            ..flood("CONTINUATION", "header_block", |frames, _| {
                frames.frame(CONTINUATION, 0, 1, &block(&[("x", "y"); 100]))
            })
        },
        Flood {
            start: open_block,
            ..flood("empty CONTINUATION", "header_block", |frames, _| {
                frames.frame(CONTINUATION, 0, 1, &[])
            })
        },
        // 4 kB in the table, and a thousand references of one byte.
        flood("HPACK bomb", "header_list", |frames, id| {
            let entry = literal(0x40, "x", &"v".repeat(4000));
            let bomb = [block(&call_headers(RANGE)), entry, vec![0x80 | 62; 1000]];
            frames.frame(HEADERS, END_HEADERS, id, &bomb.concat())
        }),
        Flood {
            reads: false,
            ..flood(
                "PING",
                if port == Port::Tls { "unsent_output" } else { "pings" },
                |frames, _| frames.frame(PING, 0, 0, &[0; 8]),
            )
        },
        Flood {
            reads: false,
            ..flood("SETTINGS", "unsent_output", |frames, _| frames.settings(&[]))
        },
        Flood {
            start: open_call,
            ..flood("empty DATA", "work", |frames, _| frames.frame(DATA, 0, 1, &[]))
        },
        Flood {
            start: open_call,
            ..flood("window updates", "work", |frames, _| frames.window(0, 1).window(1, 1))
        },
        flood("streams", "streams", |frames, id| frames.call(id, WATCH)),
        Flood {
            start: |frames| frames.settings(&[(INITIAL_WINDOW_SIZE, 0)]),
            metric: "quorate_client_memory_waits_total".to_owned(),
            ..flood("windows that never open", "", |frames, id| {
                let large = pb::RangeRequest { key: "large".into(), ..Default::default() };
                frames.unary(id, RANGE, &large)
            })
        },
    ]
}

#[test]
fn floods_on_a_plain_port_are_bounded_and_counted() {
    withstand(Port::Plain);
}

#[test]
fn floods_on_a_tls_port_are_bounded_and_counted() {
    withstand(Port::Tls);
}

fn withstand(port: Port) {
    let seconds = std::env::var("QUORATE_FLOOD_S").map(|text| text.parse().expect("a number"));
    // TLS costs time, and only the limit of pings differs there.
    let is_chosen = |flood: &Flood| seconds.is_ok() || port == Port::Plain || flood.name == "PING";
    let floods: Vec<Flood> = floods(port).into_iter().filter(is_chosen).collect();
    let duration = seconds.map_or(Duration::from_millis(50), Duration::from_secs);
    let flags = ["--max-concurrent-streams=1000"];
    let Some(mut server) = Server::prepare(Kind::Quorate, port, &flags) else {
        return report_skipped_test("floods", MISSING);
    };
    server.cluster.members[0].limit_memory(128 << 20);
    server.cluster.start_all();
    let mut other = server.connect();
    let mut streams = (1..).step_by(2);
    put(&mut other, &mut streams, "large", 200_000);
    let memory_max = peak_memory_mib(&server) + GROWTH_MIB_MAX;

    for flood in floods {
        let name = flood.name;
        let before = metric(&server.metrics, &flood.metric);
        let mut sender = Sender::connect(&server, &flood);
        let start = Instant::now();
        while start.elapsed() < duration || metric(&server.metrics, &flood.metric) == before {
            let is_late = start.elapsed() > duration + TIMEOUT;
            assert!(!is_late, "{name}: {} does not rise", flood.metric);
            if !sender.send(&flood) {
                sender = Sender::connect(&server, &flood);
            }
            let stream = streams.next().expect("the range has no end");
            assert_eq!(other.probe(stream), Outcome::Served, "{name}");
            let memory = peak_memory_mib(&server);
            assert!(memory <= memory_max, "{name}: {memory} MiB");
        }
    }
    eventually("the release of all memory", TIMEOUT, || {
        let gauges = ["quorate_client_held_bytes", "etcd_debugging_mvcc_watcher_total"];
        let values = gauges.map(|gauge| metric(&server.metrics, gauge));
        (values == [0.0; 2]).then_some(()).ok_or(format!("{gauges:?}: {values:?}"))
    });
}

/// The connection of a flood.
struct Sender {
    client: Client,
    unsent: Burst,
    stream: u32,
}

impl Sender {
    fn connect(server: &Server, flood: &Flood) -> Self {
        Self { client: server.connect(), unsent: (flood.start)(Burst::default()), stream: 1 }
    }

    /// Sends one part. Returns false if the member has closed the connection.
    fn send(&mut self, flood: &Flood) -> bool {
        while self.unsent.0.len() < PART_BYTES {
            self.stream += 2;
            self.unsent = (flood.repeat)(std::mem::take(&mut self.unsent), self.stream);
        }
        self.client.push(&mut self.unsent.0, flood.reads, PART_TIME_MAX)
    }
}

#[test]
fn a_stream_that_is_not_read_holds_back_no_other() {
    const PUTS: usize = 40;
    const VALUE_BYTES: usize = 100_000;
    let Some(mut server) = Server::prepare(Kind::Quorate, Port::Plain, &[]) else {
        return report_skipped_test("unread_stream", MISSING);
    };
    server.cluster.start_all();
    let unread = 1;
    let read = 3;
    let call = 5;
    let mut connection = Connection::open(&server.member().endpoint(), 1000);
    for stream in [unread, read] {
        connection.send(Burst::default().call(stream, WATCH).message(stream, &watch_of("w")));
        connection.messages::<pb::WatchResponse>(stream, 1);
    }
    connection.send(Burst::default().window(read, 1 << 30));
    let mut writer = server.connect();
    let mut streams = (1..).step_by(2);
    // All that the member has sent on each stream since then.
    let mut received: [Vec<u8>; 6] = Default::default();
    let mut receive = |connection: &mut Connection, stream: u32, bytes: usize| {
        while received[stream as usize].len() < bytes {
            let frame = connection.next_alive();
            if frame.kind == DATA {
                received[frame.stream as usize].extend(frame.payload);
            }
        }
        received[unread as usize].len()
    };
    for puts in 1..=PUTS {
        put(&mut writer, &mut streams, "w", VALUE_BYTES);
        receive(&mut connection, read, puts * VALUE_BYTES);
    }
    connection.send(Burst::default().call(call, RANGE).body(call));
    assert!(receive(&mut connection, call, 1) < 1000, "the window is exceeded");
    connection.send(Burst::default().window(unread, 1 << 30));
    receive(&mut connection, unread, PUTS * VALUE_BYTES);
}

/// Writes a value that fits into the member's window of a stream.
fn put(client: &mut Client, streams: &mut impl Iterator<Item = u32>, key: &str, bytes: usize) {
    let stream = streams.next().expect("the range has no end");
    let request = pb::PutRequest {
        key: key.to_owned().into(),
        value: vec![b'v'; bytes].into(),
        ..Default::default()
    };
    let mut frames = Burst::default().call(stream, PUT);
    for part in framed(&request).chunks(16_384) {
        frames = frames.frame(DATA, 0, stream, part);
    }
    client.send(&frames.frame(DATA, END_STREAM, stream, &[]));
    assert_eq!(client.outcomes(&[stream], TIMEOUT), [Outcome::Served]);
}

fn peak_memory_mib(server: &Server) -> u64 {
    server.member().peak_memory_bytes() >> 20
}
