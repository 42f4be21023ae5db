//! The member's receive windows, seen by a client that respects them.

use std::collections::BTreeMap;

use super::raw::*;
use super::*;

/// The window that the member announces for each stream.
const STREAM_WINDOW: usize = 256 * 1024;

const FRAME_BYTES: usize = 16_384;

/// A client that counts what it may send.
struct Sender {
    client: Client,
    /// The increments less the sent bytes, for each stream and as 0 for the connection.
    offsets: BTreeMap<u32, isize>,
}

impl Sender {
    fn connect(server: &Server) -> Self {
        Self { client: server.connect(), offsets: BTreeMap::new() }
    }

    fn window(&self, stream: u32) -> usize {
        let initial = if stream == 0 { 65_535 } else { STREAM_WINDOW };
        initial.saturating_add_signed(*self.offsets.get(&stream).unwrap_or(&0))
    }

    /// Reads frames until a window has at least this size.
    fn wait_for_window(&mut self, stream: u32, bytes: usize) {
        while self.window(stream) < bytes {
            let frame = self.client.next_of(&[WINDOW_UPDATE]).expect("a connection");
            let increment = i32::from_be_bytes(frame.payload.try_into().expect("four bytes"));
            *self.offsets.entry(frame.stream).or_default() += increment as isize;
        }
    }

    fn send(&mut self, stream: u32, data: &[u8]) {
        for part in data.chunks(FRAME_BYTES) {
            for window in [0, stream] {
                self.wait_for_window(window, part.len());
                *self.offsets.entry(window).or_default() -= part.len() as isize;
            }
            let frame = Burst::default().frame(DATA, 0, stream, part);
            self.client.send(&frame);
        }
    }

    /// Fills the windows of keep-alive streams whose responses the client does not read. Returns the
    /// next free stream.
    fn block_streams(&mut self, count: u32) -> u32 {
        let closed = Burst::default().settings(&[(INITIAL_WINDOW_SIZE, 0)]);
        self.client.send(&closed);
        // Each has 1 KiB, mostly in an unknown field, so that the member has few to answer.
        let request = [&[0, 0, 0, 3, 251, 0x7a, 0xf8, 7][..], &[0; 1016]].concat();
        let small = framed(&pb::LeaseKeepAliveRequest { id: 1 }).repeat(100);
        let requests = [small, request.repeat(255)].concat();
        for stream in (1..2 * count).step_by(2) {
            self.client.send(&Burst::default().call(stream, KEEP_ALIVE));
            self.send(stream, &requests);
        }
        2 * count + 1
    }
}

fn start(memory_bytes: u64) -> Option<Server> {
    let mut server = Server::prepare(Kind::Quorate, Port::Plain, &[])?;
    server.cluster.members[0].limit_memory(memory_bytes);
    server.cluster.start_all();
    Some(server)
}

/// As behind a proxy, which puts the calls of many clients on one connection.
#[test]
fn blocked_streams_hold_back_no_other_call_and_their_memory_is_limited() {
    const HELD: &str = "quorate_client_held_bytes";
    const MIB: f64 = (1 << 20) as f64;
    let Some(server) = start(128 << 20) else {
        return report_skipped_test("blocked_streams", MISSING);
    };
    let pid = server.member().pid().expect("the member runs");
    let peak_before_mib = crate::tls::hostile::peak_memory(pid);
    // The first exceed the window of the connection, and the others the memory of clients.
    let mut senders = Vec::new();
    for streams in [80, 400] {
        let mut sender = Sender::connect(&server);
        let call = sender.block_streams(streams);
        let headers = Burst::default().call(call, RANGE).window(call, 1000);
        sender.client.send(&headers);
        sender.send(call, &range());
        assert_eq!(sender.client.outcomes(&[call], TIMEOUT), [Outcome::Served]);
        let held = metric(&server.metrics, HELD);
        assert!((16.0 * MIB..34.0 * MIB).contains(&held), "{held} bytes");
        senders.push(sender);
    }
    let growth_mib = crate::tls::hostile::peak_memory(pid) - peak_before_mib;
    assert!(growth_mib < 80, "{growth_mib} MiB for 120 MiB of requests");
    drop(senders);
    eventually("free memory", TIMEOUT, || {
        let held = metric(&server.metrics, HELD);
        (held == 0.0).then_some(()).ok_or(format!("{held} bytes"))
    });
}

#[test]
fn a_large_request_waits_for_its_window_only_once() {
    let Some(server) = start(1 << 30) else {
        return report_skipped_test("large_request", MISSING);
    };
    let put =
        pb::PutRequest { key: "k".into(), value: vec![0; 1_400_000].into(), ..Default::default() };
    let json = format!(r#"{{"key":"aw==","value":"{}"}}"#, "AAAA".repeat(200_000));
    let gateway = &call_headers("/v3/kv/put")[..4];
    let mut sender = Sender::connect(&server);
    for (stream, headers, body) in
        [(1, &call_headers(PUT)[..], &framed(&put)[..]), (3, gateway, json.as_bytes())]
    {
        let (first, rest) = body.split_at(FRAME_BYTES);
        let headers = Burst::default().headers(stream, headers);
        sender.client.send(&headers);
        sender.send(stream, first);
        sender.wait_for_window(stream, rest.len());
        sender.send(stream, rest);
        let end = Burst::default().frame(DATA, END_STREAM, stream, &[]);
        sender.client.send(&end);
        let response = sender.client.next_of(&[DATA]).expect("a response");
        assert_eq!(response.stream, stream);
    }
}
