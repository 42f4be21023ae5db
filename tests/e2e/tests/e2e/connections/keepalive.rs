//! Pings in both directions and the graceful end of a connection, next to etcd.

use std::time::Instant;

use super::raw::*;
use super::*;

/// More pings than a server tolerates if they are too early.
const PINGS: usize = 10;

const ENHANCE_YOUR_CALM: u32 = 11;

/// A GOAWAY frame.
#[derive(Debug, PartialEq, Eq)]
struct GoAway {
    last_stream: u32,
    code: u32,
    text: String,
}

impl GoAway {
    fn of(frame: &Frame) -> Self {
        assert_eq!(frame.kind, GOAWAY);
        let number = |at: usize| {
            u32::from_be_bytes(frame.payload[at..at + 4].try_into().expect("four bytes"))
        };
        Self {
            last_stream: number(0),
            code: number(4),
            text: String::from_utf8_lossy(&frame.payload[8..]).into_owned(),
        }
    }
}

/// What a client does besides its pings.
#[derive(Debug, Clone, Copy)]
enum Activity {
    Nothing,
    SilentWatch,
    CallAfterEachPing,
}

#[test]
fn pings_that_are_too_early_close_a_connection_as_in_etcd() {
    // Whether the connection is closed, for each activity.
    for (port, time_min, expected) in [
        (Port::Plain, "1h", [true, true, false]),
        (Port::TlsOnlyGrpc, "1ns", [true, false, false]),
        (Port::Tls, "1h", [false, false, false]),
    ] {
        let flag = format!("--grpc-keepalive-min-time={time_min}");
        let Some(servers) = Server::pair(port, &[&flag]) else {
            return report_skipped_test("client_pings", MISSING);
        };
        let activities = [Activity::Nothing, Activity::SilentWatch, Activity::CallAfterEachPing];
        for (activity, is_closed) in activities.into_iter().zip(expected) {
            let [etcd, quorate] = servers.each_ref().map(|server| ping(server, activity));
            assert_eq!(quorate, etcd, "{port:?}, {activity:?}");
            assert_eq!(
                etcd.1.map(|end| (end.code, end.text)),
                is_closed.then(|| (ENHANCE_YOUR_CALM, "too_many_pings".to_owned())),
                "{port:?}, {activity:?}"
            );
        }
    }
}

/// Sends one ping after the other. Returns the number of answers, and the end of the connection.
fn ping(server: &Server, activity: Activity) -> (usize, Option<GoAway>) {
    let mut client = server.connect();
    if let Activity::SilentWatch = activity {
        client.send(&Burst::default().call(1, WATCH).message(1, &watch_of("k")));
        client.next_of(&[DATA]).expect("the watch is created");
    }
    for (answers, stream) in (0..PINGS).zip((1..).step_by(2)) {
        let payload = answers.to_be_bytes();
        client.send(&Burst::default().frame(PING, 0, 0, &payload));
        loop {
            let frame = client.next_of(&[PING, GOAWAY]).expect("GOAWAY comes first");
            if frame.kind == GOAWAY {
                assert!(client.next_of(&[]).is_none());
                return (answers, Some(GoAway::of(&frame)));
            }
            // etcd sends pings of its own to measure the bandwidth.
            if frame.flags & ACK != 0 {
                assert_eq!(frame.payload, payload);
                break;
            }
        }
        if let Activity::CallAfterEachPing = activity {
            assert_eq!(client.probe(stream), Outcome::Served);
        }
    }
    (PINGS, None)
}

#[test]
fn a_silent_client_is_pinged_and_closed_unless_it_answers() {
    let flags = ["--grpc-keepalive-interval=1s", "--grpc-keepalive-timeout=2s"];
    let pairs = [Port::Plain, Port::Tls].map(|port| Server::pair(port, &flags));
    let [Some([etcd, quorate]), Some([etcd_with_tls, quorate_with_tls])] = &pairs else {
        return report_skipped_test("server_pings", MISSING);
    };
    let silent = |server: &Server| {
        let start = Instant::now();
        let mut client = server.connect();
        client.next_of(&[PING]).expect("the server pings");
        assert!(start.elapsed() >= Duration::from_secs(1), "an early ping");
        assert!(client.next_of(&[PING]).is_none(), "a second ping");
        assert!(start.elapsed() >= Duration::from_secs(3), "an early close");
    };
    let answering = |server: &Server| {
        let mut client = server.connect();
        for _ in 0..3 {
            let ping = client.next_of(&[PING]).expect("the server pings");
            client.send(&Burst::default().frame(PING, ACK, 0, &ping.payload));
        }
        assert_eq!(client.probe(1), Outcome::Served);
    };
    let mut unwatched = etcd_with_tls.connect();
    std::thread::scope(|scope| {
        for server in [etcd, quorate, quorate_with_tls] {
            scope.spawn(|| silent(server));
            scope.spawn(|| answering(server));
        }
    });
    // etcd has sent no ping there, so the first one is an answer
    // (docs/reference/known-differences-api.md).
    unwatched.send(&Burst::default().frame(PING, 0, 0, &[0; 8]));
    let first = unwatched.next_of(&[PING]);
    assert_eq!(first.map(|ping| ping.flags), Some(ACK));
}

#[test]
fn a_member_that_stops_serves_the_calls_that_were_on_their_way() {
    let Some(servers) = Server::pair(Port::Plain, &[]) else {
        return report_skipped_test("graceful", MISSING);
    };
    for server in &servers {
        let kind = server.member().kind;
        let next = |client: &mut Client, kinds: &[u8]| {
            let frame = client.next_of(kinds);
            frame.unwrap_or_else(|| panic!("{kind:?} has closed the connection"))
        };
        let go_away = |client: &mut Client| {
            let frame = GoAway::of(&next(client, &[GOAWAY]));
            (frame.last_stream, frame.code)
        };
        let mut client = server.connect();
        client.send(&Burst::default().call(1, RANGE));
        assert_eq!(client.probe(3), Outcome::Served);
        server.member().signal(Signal::TERM);
        assert_eq!(go_away(&mut client), (LARGEST, 0), "{kind:?}");
        let ping = next(&mut client, &[PING]);
        // The client has started this call before it has read GOAWAY.
        let late = Burst::default().call(5, RANGE);
        client.send(&late.frame(PING, ACK, 0, &ping.payload));
        assert_eq!(go_away(&mut client), (5, 0), "{kind:?}");
        client.send(&Burst::default().body(1).body(5));
        let outcomes = client.outcomes(&[1, 5], TIMEOUT);
        assert_eq!(outcomes, [Outcome::Served; 2], "{kind:?}");
        assert!(client.next_of(&[]).is_none());
    }
}
