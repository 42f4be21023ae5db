//! A client that takes one message from each DATA frame, as Erlang's eetcd does, gets every message
//! once. HTTP/2 does not promise that, so the same client also runs against etcd.

use std::collections::BTreeSet;

use api::v3electionpb as election;
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;

use super::raw::*;
use super::*;

const WRITERS: usize = 5;
const WRITES_EACH: usize = 20;
const WRITES: usize = WRITERS * WRITES_EACH;
const LEASE: i64 = 7;

#[test]
fn a_client_that_takes_one_message_from_each_frame_misses_none() {
    for port in [Port::Plain, Port::Tls] {
        let Some(servers) = Server::pair(port, &[]) else {
            return report_skipped_test("framing", MISSING);
        };
        for server in &servers {
            watches(server);
            keep_alives(server);
            observe(server);
        }
        // etcd has no gateway over HTTP/2 without TLS, and with it needs a certificate that it trusts.
        gateway_lines(&servers[1]);
    }
}

/// Three watches of one stream have the same events.
fn watches(server: &Server) {
    const WATCHES: usize = 3;
    let mut client = server.connect();
    let mut burst = Burst::default().call(1, WATCH).window(1, 1 << 20);
    for _ in 0..WATCHES {
        burst = burst.message(1, &watch_of("k"));
    }
    client.send(&burst);
    for _ in 0..WATCHES {
        assert!(message::<pb::WatchResponse>(&mut client).created);
    }
    write_concurrently(server, PUT, put);
    let mut seen = BTreeSet::new();
    while seen.len() < WATCHES * WRITES {
        let response: pb::WatchResponse = message(&mut client);
        for event in response.events {
            let value = event.kv.expect("an event has a key").value;
            assert!(seen.insert((response.watch_id, value)), "a repeated event");
        }
    }
}

fn keep_alives(server: &Server) {
    let mut client = server.connect();
    let mut burst = Burst::default().call(1, KEEP_ALIVE);
    for id in 1..=200 {
        burst = burst.message(1, &pb::LeaseKeepAliveRequest { id });
    }
    client.send(&burst);
    for id in 1..=200 {
        assert_eq!(message::<pb::LeaseKeepAliveResponse>(&mut client).id, id);
    }
}

fn observe(server: &Server) {
    let mut client = server.connect();
    let grant = pb::LeaseGrantRequest { id: LEASE, ttl: TTL };
    client.send(&Burst::default().unary(1, "/etcdserverpb.Lease/LeaseGrant", &grant));
    message::<pb::LeaseGrantResponse>(&mut client);
    let campaign =
        election::CampaignRequest { name: "e".into(), lease: LEASE, value: "first".into() };
    client.send(&Burst::default().unary(3, "/v3electionpb.Election/Campaign", &campaign));
    let leader = message::<election::CampaignResponse>(&mut client).leader;
    let request = election::LeaderRequest { name: "e".into() };
    client.send(&Burst::default().unary(5, "/v3electionpb.Election/Observe", &request));
    let mut next_value = || {
        let response: election::LeaderResponse = message(&mut client);
        response.kv.expect("there is a leader").value
    };
    assert_eq!(next_value(), "first");
    let proclaim =
        |value: String| election::ProclaimRequest { leader: leader.clone(), value: value.into() };
    write_concurrently(server, "/v3electionpb.Election/Proclaim", proclaim);
    let values: BTreeSet<_> = (0..WRITES).map(|_| next_value()).collect();
    assert_eq!(values.len(), WRITES);
}

fn gateway_lines(server: &Server) {
    let mut client = server.connect();
    let headers =
        [(":method", "POST"), (":scheme", "https"), (":path", "/v3/watch"), (":authority", "x")];
    let key = BASE64_STANDARD.encode("k");
    let create = serde_json::json!({"create_request": {"key": key}}).to_string();
    let burst = Burst::default().headers(1, &headers).window(1, 1 << 20);
    client.send(&burst.frame(DATA, 0, 1, create.repeat(2).as_bytes()));
    let mut next_result = || {
        let frame = client.next_of(&[DATA]).expect("the connection is open");
        let line: serde_json::Value = serde_json::from_slice(&frame.payload).expect("one line");
        line["result"].clone()
    };
    for _ in 0..2 {
        assert_eq!(next_result()["created"], true);
    }
    write_concurrently(server, PUT, put);
    let mut events = 0;
    while events < 2 * WRITES {
        events += next_result()["events"].as_array().map_or(0, Vec::len);
    }
    assert_eq!(events, 2 * WRITES);
}

fn put(value: String) -> pb::PutRequest {
    pb::PutRequest { key: "k".into(), value: value.into(), ..Default::default() }
}

/// Makes [`WRITES`] calls on several connections at once, each with another value.
fn write_concurrently<M: Message>(server: &Server, path: &str, request: impl Fn(String) -> M) {
    let streams: Vec<u32> = (1..).step_by(2).take(WRITES_EACH).collect();
    let mut writers: Vec<Client> = (0..WRITERS).map(|_| server.connect()).collect();
    for (number, writer) in writers.iter_mut().enumerate() {
        let mut burst = Burst::default();
        for stream in &streams {
            burst = burst.unary(*stream, path, &request(format!("{number}/{stream}")));
        }
        writer.send(&burst);
    }
    for writer in &mut writers {
        let outcomes = writer.outcomes(&streams, TIMEOUT);
        assert_eq!(outcomes, [Outcome::Served; WRITES_EACH]);
    }
}

/// Decodes the next DATA frame, which must be exactly one message.
#[track_caller]
fn message<M: Message + Default>(client: &mut Client) -> M {
    let frame = client.next_of(&[DATA]).expect("the connection is open");
    let (prefix, rest) = frame.payload.split_first_chunk::<5>().expect("a prefix");
    let length = u32::from_be_bytes([prefix[1], prefix[2], prefix[3], prefix[4]]);
    assert_eq!(rest.len(), length as usize, "a frame is not one message");
    M::decode(rest).expect("a valid message")
}

#[test]
fn a_failed_call_has_one_block_of_headers_on_every_port() {
    let Some([etcd, quorate]) = Server::pair(Port::Tls, &[]) else {
        return report_skipped_test("failed_call", MISSING);
    };
    let has_one_block = |server: &Server| {
        let mut client = server.connect();
        client.send(&Burst::default().unary(1, PUT, &pb::PutRequest::default()));
        let first = client.next_of(&[HEADERS]).expect("the connection is open");
        first.flags & END_STREAM != 0
    };
    assert!(has_one_block(&quorate) && !has_one_block(&etcd));
}
