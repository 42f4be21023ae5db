//! Tests of the HTTP clients: which connections they reuse, and where clients and listeners are
//! created.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;

use parking_lot::Mutex;
use raftpb::{MemberId, MessageType as Type};

use crate::support::*;

/// A received request: the number of its connection, and its path.
type Requests = Arc<Mutex<Vec<(usize, String)>>>;

/// A peer that accepts every POST, rejects all streams, and records the requests.
fn peer() -> (SocketAddr, Requests) {
    peer_that_answers(usize::MAX)
}

/// The same, but it answers only `answers_max` requests on each connection: it reads the next one
/// and closes the connection.
fn peer_that_answers(answers_max: usize) -> (SocketAddr, Requests) {
    let listener = listen();
    let address = listener.local_addr().unwrap();
    let seen = Requests::default();
    let shared = seen.clone();
    std::thread::spawn(move || {
        for (number, tcp) in listener.incoming().enumerate() {
            let tcp = tcp.unwrap();
            let seen = shared.clone();
            std::thread::spawn(move || serve(&tcp, number, &seen, answers_max));
        }
    });
    (address, seen)
}

fn serve(tcp: &TcpStream, number: usize, seen: &Requests, answers_max: usize) -> Option<()> {
    let mut reader = BufReader::new(tcp);
    for count in 0.. {
        let mut first = String::new();
        let mut body = 0;
        if reader.read_line(&mut first).ok()? == 0 {
            return None;
        }
        loop {
            let mut line = String::new();
            reader.read_line(&mut line).ok()?;
            let line = line.trim().to_lowercase();
            if line.is_empty() {
                break;
            }
            if let Some(length) = line.strip_prefix("content-length: ") {
                body = length.parse().ok()?;
            }
        }
        reader.read_exact(&mut vec![0; body]).ok()?;
        let path = first.split(' ').nth(1)?.to_owned();
        if count == answers_max {
            seen.lock().push((number, path));
            return None;
        }
        let answer: &[u8] = if first.starts_with("POST") {
            b"HTTP/1.1 204 No Content\r\nX-Etcd-Cluster-ID: c1\r\n\r\n"
        } else {
            b"HTTP/1.1 404 Not Found\r\nContent-Length: 0\r\n\r\n"
        };
        let mut tcp = tcp;
        tcp.write_all(answer).ok()?;
        seen.lock().push((number, path));
    }
    None
}

/// A follower's proposal is sent like this while the leader has no stream open. The peer may have
/// processed it without responding, and a proposal that arrives twice is applied twice.
#[test]
fn a_posted_message_that_was_written_is_not_sent_again() {
    let a = Member::start_with(1, |config| {
        // The second message must reuse the connection of the first one.
        config.timeouts.read = std::time::Duration::from_secs(20);
    });
    let (address, seen) = peer_that_answers(1);
    a.transport.add_peer(MemberId(2), &[format!("http://{address}")]).unwrap();
    let posts = || -> Vec<usize> {
        let seen = seen.lock();
        let posts = seen.iter().filter(|(_, path)| path == "/raft");
        posts.map(|(number, _)| *number).collect()
    };
    let propose = || {
        a.transport.send(vec![message(Type::MsgProp, a.id, MemberId(2))]);
    };
    propose();
    eventually("the first is answered", || a.transport.peers()[0].stats.sent_bytes > 0);
    propose();
    eventually("the second has failed", || {
        a.record.unreachable.load(std::sync::atomic::Ordering::Relaxed) > 0
    });
    let posts_seen = posts();
    assert_eq!(posts_seen.len(), 2, "{posts_seen:?}");
    assert_eq!(posts_seen[0], posts_seen[1], "the connection was reused");
    // The next one uses a new connection.
    propose();
    eventually("the third arrives", || posts().len() == 3);
}

#[test]
fn promise_09_streams_pipeline_and_requests_have_separate_clients() {
    let a = Member::start_with(1, |config| {
        // Long enough that five POSTs are sent in the first half of it.
        config.timeouts.read = std::time::Duration::from_secs(2);
    });
    let (address, seen) = peer();
    a.transport.add_peer(MemberId(2), &[format!("http://{address}")]).unwrap();
    let posts = || -> Vec<usize> {
        let seen = seen.lock();
        let posts = seen.iter().filter(|(_, path)| path == "/raft");
        posts.map(|(number, _)| *number).collect()
    };
    let post = || {
        let before = posts().len();
        a.transport.send(vec![message(Type::MsgVote, a.id, MemberId(2))]);
        eventually("posted", || posts().len() > before);
        // The connection is idle again after the response was read.
        eventually("answered", || {
            a.transport.peers()[0].stats.sent_bytes >= 8 * (before as u64 + 1)
        });
    };
    for _ in 0..5 {
        post();
    }
    let first = posts();
    assert!(first.iter().all(|number| *number == first[0]), "{first:?}");
    // After half of the read timeout, the peer may close the connection soon.
    std::thread::sleep(std::time::Duration::from_millis(1100));
    post();
    assert!(!first.contains(posts().last().unwrap()), "an old connection was reused");
    // Each stream and each probe had its own connection.
    eventually("streams and probes have arrived", || {
        let seen = seen.lock();
        let came = |part: &str| seen.iter().any(|(_, path)| path.contains(part));
        came("msgapp") && came("stream/message") && came("probing")
    });
    let seen = seen.lock();
    for (number, path) in seen.iter().filter(|(_, path)| path != "/raft") {
        let others = seen.iter().filter(|(other, _)| other == number);
        assert_eq!(others.count(), 1, "connection {number} of {path} was reused");
    }
}

#[test]
fn promise_04_clients_and_listeners_are_created_in_one_place_each() {
    let folder = concat!(env!("CARGO_MANIFEST_DIR"), "/src");
    let mut places: Vec<(String, String)> = Vec::new();
    for file in std::fs::read_dir(folder).unwrap() {
        let file = file.unwrap();
        let name = file.file_name().to_string_lossy().into_owned();
        let text = std::fs::read_to_string(file.path()).unwrap();
        let (text, _tests) = text.split_once("#[cfg(test)]").unwrap_or((&text, ""));
        for maker in
            ["TcpStream::connect", "http1::handshake", "TcpListener::bind", "serve_connection"]
        {
            if text.contains(maker) {
                places.push((maker.to_owned(), name.clone()));
            }
        }
    }
    places.sort();
    let expected = [
        ("TcpStream::connect", "dial.rs"),
        ("http1::handshake", "client.rs"),
        ("serve_connection", "listener.rs"),
    ];
    let expected = expected.map(|(maker, file)| (maker.to_owned(), file.to_owned()));
    assert_eq!(places, expected);
}
