//! Quorate serves each call that etcd serves, and ends a connection only where etcd does.
//!
//! Both receive the same frames, and after each case a valid call that shows whether the connection
//! still works. Quorate may accept more than etcd.

use std::collections::BTreeSet;

use platform::{Rng as _, SeededRng};

use super::cases::{self, Case};
use super::raw::*;
use super::*;

/// The number of cases on one connection.
const SEQUENCE_LENGTH: usize = 8;

/// Time after which a call counts as unanswered by etcd. If etcd is only slow, less is compared.
const ETCD_PATIENCE: Duration = Duration::from_secs(2);

#[test]
fn a_plain_port_accepts_the_frames_that_etcd_accepts() {
    compare(Port::Plain, 1);
}

#[test]
fn a_tls_port_accepts_the_frames_that_etcd_accepts() {
    compare(Port::Tls, 1);
}

#[test]
fn a_tls_port_only_for_grpc_accepts_the_frames_that_etcd_accepts() {
    // It has the rules of a plain port.
    compare(Port::TlsOnlyGrpc, 5);
}

/// Sends each `step`th case of the table, and then generated sequences.
fn compare(port: Port, step: usize) {
    let Some(servers) = Server::pair(port, &[]) else {
        return report_skipped_test("frames", MISSING);
    };
    // The same cases for each position of a sequence, with the streams of that position.
    let tables = (0..SEQUENCE_LENGTH).map(first_stream).map(cases::table);
    let tables: Vec<Vec<Case>> = tables.collect();
    let mut sequence = Sequence::open(&servers);
    let mut seen = BTreeSet::new();
    for index in (0..tables[0].len()).step_by(step) {
        seen.extend(sequence.send(&tables[sequence.position()][index]));
    }
    sequence.assert_no_differences();
    for outcome in [Outcome::Served, Outcome::Refused, Outcome::Disconnected] {
        assert!(seen.contains(&outcome), "no case is {outcome:?} by etcd");
    }

    for seed in testplatform::seeds(0..10) {
        let rng = &mut SeededRng::new(seed);
        let mut sequence = Sequence::open(&servers);
        for _ in 0..SEQUENCE_LENGTH {
            let position = sequence.position();
            if rng.one_in(2) {
                sequence.send(&cases::generated(rng, first_stream(position)));
            } else {
                sequence.send(fuzz::pick(rng, &tables[position]));
            }
        }
        sequence.assert_no_differences();
    }
}

/// The first stream of the case at this position of a sequence. The one before it is a probe.
fn first_stream(position: usize) -> u32 {
    3 + position as u32 * 2 * (cases::STREAMS + 1)
}

/// Connections to etcd and to Quorate, which are replaced when one fails or the sequence is full.
struct Sequence<'a> {
    servers: &'a [Server; 2],
    clients: [Client; 2],
    /// The cases that these connections have received.
    names: Vec<String>,
    differences: Vec<String>,
}

impl<'a> Sequence<'a> {
    fn open(servers: &'a [Server; 2]) -> Self {
        Self {
            servers,
            clients: servers.each_ref().map(connect),
            names: Vec::new(),
            differences: Vec::new(),
        }
    }

    /// The position of the next case.
    fn position(&self) -> usize {
        self.names.len()
    }

    /// Returns etcd's outcomes of the calls and of the probe.
    fn send(&mut self, case: &Case) -> Vec<Outcome> {
        let probe = first_stream(self.position() + 1) - 2;
        let frames = Burst(case.frames.0.clone()).call(probe, RANGE).body(probe);
        let streams = [&case.calls[..], &[probe]].concat();
        for client in &mut self.clients {
            client.send(&frames);
        }
        let etcd = self.clients[0].outcomes(&streams, ETCD_PATIENCE);
        let mut is_usable = etcd.iter().all(|outcome| *outcome <= Outcome::Refused);
        if is_usable {
            let quorate = self.clients[1].outcomes(&streams, TIMEOUT);
            is_usable = quorate.iter().zip(&etcd).all(|(ours, theirs)| ours <= theirs);
            self.differences.extend((!is_usable).then(|| {
                let name = &case.name;
                let names = &self.names;
                format!("{name}: etcd {etcd:?}, Quorate {quorate:?}\n    after {names:?}")
            }));
        }
        self.names.push(case.name.clone());
        if !is_usable || self.position() == SEQUENCE_LENGTH {
            self.clients = self.servers.each_ref().map(connect);
            self.names.clear();
        }
        etcd
    }

    fn assert_no_differences(&self) {
        assert!(self.differences.is_empty(), "{}", self.differences.join("\n"));
    }
}

/// A connection whose stream 1 is closed.
fn connect(server: &Server) -> Client {
    let mut client = server.connect();
    assert_eq!(client.probe(1), Outcome::Served);
    client
}

#[test]
fn a_request_over_http2_may_wait_for_100_continue_and_have_any_query() {
    let Some(servers) = Server::pair(Port::Tls, &[]) else {
        return report_skipped_test("continue", MISSING);
    };
    for server in &servers {
        let mut client = server.connect();
        let post = [
            (":method", "POST"),
            (":scheme", "https"),
            (":path", "/v3/kv/range?{\"a\"}|<>"),
            (":authority", "x"),
            ("expect", "100-continue"),
        ];
        client.send(&Burst::default().headers(1, &post));
        let mut next_kind = |frames: Burst| {
            client.send(&frames);
            let frame = client.next_of(&[HEADERS, DATA, RST_STREAM]);
            frame.expect("the connection is open").kind
        };
        assert_eq!(next_kind(Burst::default()), HEADERS);
        let body = Burst::default().frame(DATA, END_STREAM, 1, br#"{"key":"aw=="}"#);
        assert_eq!(next_kind(body), HEADERS);
        assert_eq!(next_kind(Burst::default()), DATA);
    }
}
