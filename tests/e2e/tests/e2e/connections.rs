//! How much one client connection may send at once, with many watches and leases on it, before the
//! server closes it.
//!
//! The HTTP/2 frames are written by hand, because client libraries merge small frames and send no
//! reset for a call that the server has not seen yet.

mod cases;
mod compared;
mod floods;
mod framing;
mod keepalive;
mod limits;
mod memory;
pub(crate) mod raw;
mod stopping;
mod windows;

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::time::Duration;

use api::etcdserverpb as pb;
use api::etcdserverpb::lease_client::LeaseClient;
use pb::watch_request::RequestUnion;
use prost::Message;
use testkit::{Cluster, Kind, Signal, Spec, eventually, metric, metrics, report_skipped_test};
use tonic::transport::Endpoint;

use crate::api::wire::framed;
use crate::load::{client, runtime};

const WATCH: &str = "/etcdserverpb.Watch/Watch";
const KEEP_ALIVE: &str = "/etcdserverpb.Lease/LeaseKeepAlive";
const PUT: &str = "/etcdserverpb.KV/Put";
const RANGE: &str = "/etcdserverpb.KV/Range";

/// In seconds, longer than the test takes.
const TTL: i64 = 300;

const OVER_LIMIT: &str = "quorate_client_connections_over_limit_total";

// Frame types.
const DATA: u8 = 0;
const HEADERS: u8 = 1;
const RST_STREAM: u8 = 3;
const SETTINGS: u8 = 4;
const GOAWAY: u8 = 7;
const WINDOW_UPDATE: u8 = 8;

// Frame flags.
const END_STREAM: u8 = 1;
const END_HEADERS: u8 = 4;
const ACK: u8 = 1;

const NO_ERROR: [u8; 4] = [0; 4];
const FLOW_CONTROL_ERROR: [u8; 4] = [0, 0, 0, 3];
const CANCEL: [u8; 4] = [0, 0, 0, 8];

fn call_headers(path: &str) -> [(&str, &str); 6] {
    [
        (":method", "POST"),
        (":scheme", "http"),
        (":path", path),
        (":authority", "x"),
        ("content-type", "application/grpc"),
        ("te", "trailers"),
    ]
}

/// Frames that are sent in one write.
#[derive(Default)]
struct Burst(Vec<u8>);

impl Burst {
    fn frame(mut self, kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Self {
        let length = u32::try_from(payload.len()).expect("a short frame");
        self.0.extend(&length.to_be_bytes()[1..]);
        self.0.extend([kind, flags]);
        self.0.extend(stream.to_be_bytes());
        self.0.extend(payload);
        self
    }

    /// The headers of a call, uncompressed.
    fn call(self, stream: u32, path: &str) -> Self {
        self.headers(stream, &call_headers(path))
    }

    fn headers(self, stream: u32, headers: &[(&str, &str)]) -> Self {
        let mut block = Vec::new();
        for (name, value) in headers {
            block.push(0);
            for text in [name, value] {
                block.push(u8::try_from(text.len()).expect("a short text"));
                block.extend(text.as_bytes());
            }
        }
        self.frame(HEADERS, END_HEADERS, stream, &block)
    }

    fn message(self, stream: u32, message: &impl Message) -> Self {
        self.frame(DATA, 0, stream, &framed(message))
    }

    /// A unary call.
    fn unary(self, stream: u32, path: &str, message: &impl Message) -> Self {
        self.call(stream, path).frame(DATA, END_STREAM, stream, &framed(message))
    }
}

struct Frame {
    kind: u8,
    flags: u8,
    stream: u32,
    payload: Vec<u8>,
}

struct Connection(TcpStream);

impl Connection {
    /// `stream_window` is the flow-control window of each stream for data from the server.
    fn open(endpoint: &str, stream_window: u32) -> Self {
        let socket = TcpStream::connect(endpoint).expect("the member listens");
        socket.set_read_timeout(Some(Duration::from_secs(20))).expect("the timeout is valid");
        let mut connection = Self(socket);
        connection.0.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n").expect("the preface is sent");
        let window = [&[0, 4][..], &stream_window.to_be_bytes()].concat();
        let more = (1u32 << 30).to_be_bytes();
        connection.send(Burst::default().frame(SETTINGS, 0, 0, &window).frame(
            WINDOW_UPDATE,
            0,
            0,
            &more,
        ));
        // The server's own windows apply from the moment when its settings are acknowledged.
        while connection.next().kind != SETTINGS {}
        connection.send(Burst::default().frame(SETTINGS, ACK, 0, &[]));
        connection
    }

    fn send(&mut self, burst: Burst) {
        self.0.write_all(&burst.0).expect("the frames are sent");
    }

    fn next(&mut self) -> Frame {
        let mut head = [0; 9];
        self.0.read_exact(&mut head).expect("a frame arrives");
        let length = u32::from_be_bytes([0, head[0], head[1], head[2]]);
        let mut payload = vec![0; length as usize];
        self.0.read_exact(&mut payload).expect("the frame has a payload");
        Frame {
            kind: head[3],
            flags: head[4],
            stream: u32::from_be_bytes([head[5], head[6], head[7], head[8]]),
            payload,
        }
    }

    /// Returns the next frame, and panics if the connection is closed or a call is reset with an error.
    fn next_alive(&mut self) -> Frame {
        let frame = self.next();
        assert!(
            frame.kind != GOAWAY && (frame.kind != RST_STREAM || frame.payload == NO_ERROR),
            "frame of kind {} on stream {}: {}",
            frame.kind,
            frame.stream,
            frame.payload.escape_ascii()
        );
        frame
    }

    /// Reads `count` messages of a stream.
    fn messages<M: Message + Default>(&mut self, stream: u32, count: usize) -> Vec<M> {
        let mut messages = Vec::new();
        let mut bytes = Vec::new();
        while messages.len() < count {
            let frame = self.next_alive();
            if (frame.kind, frame.stream) != (DATA, stream) {
                continue;
            }
            bytes.extend(frame.payload);
            let mut rest = &bytes[..];
            while let Some((prefix, after)) = rest.split_first_chunk::<5>() {
                let length = u32::from_be_bytes([prefix[1], prefix[2], prefix[3], prefix[4]]);
                let Some((message, after)) = after.split_at_checked(length as usize) else {
                    break;
                };
                messages.push(M::decode(message).expect("a valid message"));
                rest = after;
            }
            bytes = rest.to_vec();
        }
        messages
    }
}

fn watch_of(key: &str) -> pb::WatchRequest {
    let create = pb::WatchCreateRequest { key: key.to_owned().into(), ..Default::default() };
    pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) }
}

/// Grants leases in many concurrent calls.
fn grant(endpoint: &str, count: i64) {
    const CALLERS: i64 = 200;
    runtime().block_on(async {
        let endpoint = Endpoint::from_shared(format!("http://{endpoint}"));
        let channel = endpoint.expect("the endpoint is valid").connect().await;
        let client = LeaseClient::new(channel.expect("the member accepts connections"));
        let mut callers = tokio::task::JoinSet::new();
        for caller in 0..CALLERS {
            let mut client = client.clone();
            callers.spawn(async move {
                for id in (1 + caller..=count).step_by(CALLERS as usize) {
                    let request = pb::LeaseGrantRequest { id, ttl: TTL };
                    client.lease_grant(request).await.expect("the lease is granted");
                }
            });
        }
        while let Some(done) = callers.join_next().await {
            done.expect("every lease is granted");
        }
    });
}

#[test]
fn a_connection_survives_bursts_of_small_frames_resets_and_errors() {
    const LEASES: i64 = 10_000;
    const WATCHES: usize = 10_000;
    const TIMED_OUT: u32 = 1000;
    const REFUSED: u32 = 3000;
    let Some(cluster) = Cluster::start(&Spec::of(Kind::Quorate, 1)) else {
        return report_skipped_test("connections", "etcdctl is missing; run `make tools`");
    };
    let member = &cluster.members[0];
    let endpoint = member.endpoint();
    let mut connection = Connection::open(&endpoint, i32::MAX as u32);
    let watch = 1;
    connection.send(Burst::default().call(watch, WATCH).message(watch, &watch_of("watched")));
    connection.messages::<pb::WatchResponse>(watch, 1);

    // A client renews all its leases at the same moment.
    grant(&endpoint, LEASES);
    let renewals = 3;
    let mut burst = Burst::default().call(renewals, KEEP_ALIVE);
    for id in 1..=LEASES {
        burst = burst.message(renewals, &pb::LeaseKeepAliveRequest { id });
    }
    connection.send(burst);
    let renewed: Vec<pb::LeaseKeepAliveResponse> = connection.messages(renewals, LEASES as usize);
    let lost = renewed.iter().filter(|response| response.ttl != TTL).count();
    assert_eq!(lost, 0, "leases were not renewed");

    // A client creates many watches at once.
    let watches = 5;
    let mut burst = Burst::default().call(watches, WATCH);
    for number in 0..WATCHES {
        burst = burst.message(watches, &watch_of(&number.to_string()));
    }
    connection.send(burst);
    let created: Vec<pb::WatchResponse> = connection.messages(watches, WATCHES);
    assert!(created.iter().all(|response| response.created));

    // Calls time out while the member is paused.
    member.pause();
    let mut burst = Burst::default();
    for call in 0..TIMED_OUT {
        let stream = 7 + 2 * call;
        burst = burst.call(stream, RANGE).frame(RST_STREAM, 0, stream, &CANCEL);
    }
    connection.send(burst);
    member.resume();

    // Values are too large, and the client receives the error while it is still sending.
    let first = 7 + 2 * TIMED_OUT;
    let refused = || (0..REFUSED).map(|call| first + 2 * call);
    let mut burst = Burst::default();
    for stream in refused() {
        let prefix = [0, 0x7f, 0, 0, 0];
        burst = burst.call(stream, PUT).frame(DATA, 0, stream, &prefix);
    }
    connection.send(burst);
    let mut responses = 0;
    while responses < REFUSED {
        let frame = connection.next_alive();
        let ended = frame.kind == HEADERS && frame.flags & END_STREAM != 0;
        responses += u32::from(ended && frame.stream >= first);
    }
    let mut burst = Burst::default();
    for stream in refused() {
        burst = burst.frame(DATA, END_STREAM, stream, b"more of it");
    }
    connection.send(burst);

    runtime().block_on(async {
        let put = pb::PutRequest { key: "watched".into(), ..Default::default() };
        let mut client = client(std::slice::from_ref(&endpoint));
        client.put(put).await.expect("the put succeeds");
    });
    let events: Vec<pb::WatchResponse> = connection.messages(watch, 1);
    assert_eq!(events[0].events.len(), 1);
    assert_eq!(metric(&endpoint, OVER_LIMIT), 0.0);
}

/// The member stops reading the requests of a client that does not read the responses.
#[test]
fn a_stream_that_only_sends_is_limited_by_its_window() {
    let Some(cluster) = Cluster::start(&Spec::of(Kind::Quorate, 1)) else {
        return report_skipped_test("connection_limit", "etcdctl is missing; run `make tools`");
    };
    let mut connection = Connection::open(&cluster.members[0].endpoint(), 0);
    let mut burst = Burst::default().call(1, KEEP_ALIVE);
    // Seven bytes each, which is more than the window of 256 KiB.
    for _ in 0..50_000 {
        burst = burst.message(1, &pb::LeaseKeepAliveRequest { id: 7 });
    }
    connection.send(burst);
    let mut frames = std::iter::repeat_with(|| connection.next());
    let end = frames.find(|frame| [RST_STREAM, GOAWAY].contains(&frame.kind));
    let end = end.map(|frame| (frame.kind, frame.payload));
    assert_eq!(end, Some((RST_STREAM, FLOW_CONTROL_ERROR.to_vec())));
}
