//! Keepalive and graceful shutdown.

use super::*;
use crate::connection::GOAWAY_PING;
use crate::{Close, Keepalive, Limit, PingPolicy};

fn seconds(count: u64) -> Duration {
    Duration::from_secs(count)
}

fn with_policy() -> Client {
    let policy = PingPolicy { interval_min: seconds(5) };
    Client::new(Config { ping_policy: Some(policy), ..CONFIG })
}

/// Sends `count` pings, and returns whether the connection is still open.
fn survives(client: &mut Client, count: usize, pause: Duration) -> bool {
    for _ in 0..count {
        client.now += pause;
        client.send(&ping());
    }
    client.server.closed().is_none()
}

#[test]
fn the_third_early_ping_closes_the_connection() {
    let mut client = with_policy();
    client.open(1, false);
    assert!(survives(&mut client, 10, seconds(5)) && survives(&mut client, 2, seconds(4)));
    client.read();
    assert!(!survives(&mut client, 1, seconds(4)));
    assert_eq!(client.read(), ["ping ack", "goaway 1 11 too_many_pings"]);
    assert_eq!(client.server.take_limit(), Some(Limit::Pings));
}

#[test]
fn without_a_stream_pings_are_early_for_two_hours() {
    let mut client = with_policy();
    assert!(survives(&mut client, 10, seconds(7200)) && survives(&mut client, 2, seconds(7199)));
    assert!(!survives(&mut client, 1, seconds(7199)));
}

#[test]
fn a_response_clears_the_strikes() {
    let mut client = with_policy();
    let stream = client.open(1, false);
    for _ in 0..5 {
        assert!(survives(&mut client, 3, Duration::ZERO));
        client.server.send_with(stream, |buffer| buffer.push(1));
    }
}

/// Sends data, and returns the server's frames after the ping with which the client reacts.
fn probe(client: &mut Client, stream: Stream, pause: Duration) -> Vec<String> {
    client.now += pause;
    client.server.send_with(stream, |buffer| buffer.push(1));
    client.read();
    client.send(&ping());
    client.read()
}

#[test]
fn only_frequent_probes_of_the_bandwidth_wait_for_their_answer() {
    let short = Duration::from_millis(1);
    let long = Duration::from_millis(100);
    let mut client = with_policy();
    let stream = client.open(1, false);
    assert_eq!(probe(&mut client, stream, long), ["ping ack"]);
    assert_eq!(probe(&mut client, stream, long), ["ping ack"]);
    assert!(probe(&mut client, stream, short).is_empty());
    client.now += long;
    assert_eq!(client.server.deadline(), Some(client.now));
    client.server.tick(client.now);
    assert_eq!(client.read(), ["ping ack"]);

    // Another ping does not overtake it.
    assert!(probe(&mut client, stream, short).is_empty());
    client.send(&ping());
    assert_eq!(client.read(), ["ping ack", "ping ack"]);

    // Nothing waits while the window is too small.
    assert!(probe(&mut client, stream, short).is_empty());
    let large = vec![0; 1 << 20];
    client.server.send_data(stream, large.into(), false);
    assert!(client.read().contains(&"ping ack".to_owned()));
    for _ in 0..3 {
        client.send(&[window_update(0, 100), window_update(1, 100), ping()].concat());
        assert_eq!(client.read(), ["data 1 100", "ping ack"]);
    }
}

#[test]
fn a_silent_client_gets_a_ping_and_is_then_closed() {
    let keepalive = Keepalive { interval: seconds(10), timeout: seconds(25) };
    let mut client = Client::new(Config { keepalive: Some(keepalive), ..CONFIG });
    let mut pings = Vec::new();
    while let Some(deadline) = client.server.deadline() {
        client.now = deadline;
        client.server.tick(deadline);
        if client.read() == ["ping"] {
            pings.push(deadline.as_secs());
            client.now += seconds(1);
            if pings.len() < 3 {
                client.send(&frame(kind::PING, flag::ACK, 0, &[0; 8]));
            }
        }
    }
    assert_eq!((pings, client.now), (vec![10, 21, 32], seconds(57)));
    assert_eq!(client.server.closed(), Some(Close::KeepaliveTimeout));
}

#[test]
fn a_shutdown_accepts_the_streams_that_were_under_way() {
    let mut client = Client::new(CONFIG);
    client.server.shut_down(client.now);
    assert_eq!(client.read(), ["goaway 2147483647 0 graceful_stop", "ping"]);
    let stream = client.open(1, true);
    assert_eq!(
        client
            .send(&[frame(kind::PING, flag::ACK, 0, GOAWAY_PING), headers(3, POST, true)].concat()),
        []
    );
    assert_eq!(client.read(), ["goaway 1 0 graceful_stop", "reset 3 7"]);
    client.server.send_data(stream, vec![0; 65_536].into(), true);
    assert_eq!(client.server.closed(), None);
    client.send(&[window_update(0, 1), window_update(1, 1)].concat());
    assert_eq!(client.server.closed(), Some(Close::Drained));
    assert_eq!(client.read().last().unwrap(), "data 1 1 end");
}

#[test]
fn a_shutdown_does_not_wait_long_for_the_answer() {
    let mut client = Client::new(CONFIG);
    client.server.shut_down(seconds(1));
    client.server.tick(seconds(5));
    assert_eq!((client.server.closed(), client.server.deadline()), (None, Some(seconds(6))));
    client.server.tick(seconds(6));
    assert_eq!(client.server.closed(), Some(Close::Drained));
}
