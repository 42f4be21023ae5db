//! What ends the connection, what ends a stream, and what is accepted.

use super::*;
use crate::frame::{U31_MAX, setting};
use crate::{Close, Limit};

/// The reaction to `input`, with stream 1 closed, the request of 3 complete, and 5 open.
fn reaction(strict: bool, input: &[u8]) -> String {
    let mut client = Client::new(Config { strict, ..CONFIG });
    client.open(1, false);
    client.send(&cancel(1));
    client.open(3, true);
    client.open(5, false);
    client.send(input);
    let frames = client.read();
    match client.server.closed() {
        Some(Close::Violation(code, text)) => {
            assert_eq!(frames, [format!("goaway 5 {} {text}", code.0)]);
            format!("close {}", code.0)
        }
        _ => frames.join(", "),
    }
}

#[test]
fn both_servers_of_go_end_the_connection() {
    let unfinished = frame(kind::HEADERS, 0, 7, POST);
    for (input, code) in [
        (data(0, b"a", false), 1),
        (frame(kind::DATA, flag::PADDED, 5, b"\x02a"), 1),
        (frame(kind::DATA, flag::PADDED, 5, b""), 1),
        (data(5, &[0; 16_385], false), 6),
        (headers(0, POST, true), 1),
        (headers(1, POST, true), 1),
        (headers(6, POST, true), 1),
        (headers(7, b"\x80", true), 9),
        (frame(kind::HEADERS, flag::PRIORITY, 7, b"1234"), 6),
        (frame(kind::CONTINUATION, flag::END_HEADERS, 5, b""), 1),
        ([unfinished.clone(), ping()].concat(), 1),
        ([unfinished, frame(kind::CONTINUATION, 0, 9, b"")].concat(), 1),
        (frame(kind::PRIORITY, 0, 5, b"1234"), 6),
        (cancel(0), 1),
        (frame(kind::RST_STREAM, 0, 5, b"123"), 6),
        (frame(kind::SETTINGS, flag::ACK, 0, b"123456"), 6),
        (frame(kind::SETTINGS, 0, 0, b"123"), 6),
        (frame(kind::SETTINGS, 0, 5, b""), 1),
        (settings(setting::INITIAL_WINDOW_SIZE, 1 << 31), 3),
        (frame(kind::PING, 0, 5, b"12345678"), 1),
        (frame(kind::PING, 0, 0, b"123"), 6),
        (frame(kind::GOAWAY, 0, 5, &[0; 8]), 1),
        (window_update(0, 0), 1),
    ] {
        for strict in [false, true] {
            assert_eq!(reaction(strict, &input), format!("close {code}"), "{input:x?}");
        }
    }
}

#[test]
fn the_fault_of_a_stream_ends_the_stream() {
    for (input, expected) in [
        (data(3, b"a", false), "reset 3 5"),
        (headers(3, b"", true), "reset 3 5"),
        (headers(5, b"", false), "reset 5 1"),
        (headers(5, POST, true), "reset 5 1"),
        (window_update(5, 0), "reset 5 1"),
        (data(5, &[0; 16_384], false).repeat(20), "reset 5 3"),
        (headers(7, &post_with("Upper", "a"), true), "reset 7 1"),
        (headers(7, &post_with("", "a"), true), "reset 7 1"),
        (headers(7, &post_with("a", "b\nc"), true), "reset 7 1"),
        (headers(7, &post_with(":other", "a"), true), "reset 7 1"),
        (headers(7, &post_with(":path", "/"), true), "reset 7 1"),
        (headers(7, &post_with(":status", "200"), true), "reset 7 1"),
        (headers(7, b"\x90\x83", true), "reset 7 1"),
        (frame(kind::HEADERS, flag::END_HEADERS | flag::PADDED, 7, b"\x02\x83"), "reset 7 1"),
    ] {
        for strict in [false, true] {
            assert_eq!(reaction(strict, &input), expected, "{input:x?}");
        }
    }
}

#[test]
fn grpc_go_ignores_more_than_the_http_server() {
    let own_parent =
        frame(kind::HEADERS, flag::END_HEADERS | flag::PRIORITY, 7, b"\0\0\0\x07\0\x83");
    for (input, lenient, strict) in [
        (data(1, b"a", false), "", "reset 1 5"),
        (data(7, b"a", false), "", "close 1"),
        (cancel(7), "", "close 1"),
        (window_update(7, 1), "", "close 1"),
        (window_update(0, U31_MAX), "", "close 3"),
        (window_update(5, U31_MAX), "", "reset 5 3"),
        (own_parent, "", "reset 7 1"),
        (frame(kind::PRIORITY, 0, 5, b"\0\0\0\x05\0"), "", "reset 5 1"),
        (frame(kind::PUSH_PROMISE, flag::END_HEADERS, 5, b"\0\0\0\x02"), "", "close 1"),
        (settings(setting::ENABLE_PUSH, 2), "settings ack", "close 1"),
        (settings(setting::MAX_FRAME_SIZE, 1), "settings ack", "close 1"),
        (frame(0x16, 0xff, 9, b"unknown"), "", ""),
        (frame(kind::GOAWAY, 0, 0, &[0; 8]), "", ""),
    ] {
        assert_eq!(
            [reaction(false, &input), reaction(true, &input)],
            [lenient, strict],
            "{input:x?}"
        );
    }
}

#[test]
fn a_connection_starts_with_the_preface_and_settings() {
    for input in [b"GET / HTTP/1.1\r\n".to_vec(), [PREFACE, &ping()[..]].concat()] {
        let mut server = Connection::new(CONFIG, Duration::ZERO);
        assert_eq!(server.receive(&mut &input[..], Duration::ZERO), None);
        assert!(matches!(server.closed(), Some(Close::Violation(Code::PROTOCOL_ERROR, _))));
    }
}

#[test]
fn odd_authorities_and_schemes_reach_the_caller() {
    for authority in ["", "#initially=[a:1;b:2]", "a:2379/", "unix:///run/x"] {
        let fields = [(":authority", authority), (":scheme", "1 odd"), ("te", "gzip")];
        let block =
            fields.iter().fold(Block::default(), |block, (name, value)| block.with(name, value));
        let mut client = Client::new(CONFIG);
        let input = headers(1, &block.0, true);
        assert!(matches!(
            client.server.receive(&mut &input[..], client.now),
            Some(Event::Request { .. })
        ));
        assert!(
            client
                .server
                .fields()
                .eq(fields.map(|(name, value)| (name.as_bytes(), value.as_bytes())))
        );
    }
}

#[test]
fn the_rules_of_http_apply_on_request() {
    let length = post_with("content-length", "2");
    for (block, body, expected) in [
        (&b"\x86\x84"[..], "", "reset 1 1"),
        (b"\x83\x84", "", "reset 1 1"),
        (b"\x83\x86\x04\0", "", "reset 1 1"),
        (&post_with("connection", "close"), "", "reset 1 1"),
        (&post_with("te", "gzip"), "", "reset 1 1"),
        (&post_with("content-length", "x"), "", "reset 1 1"),
        (&post_with("te", "trailers"), "", "headers 1 1 end"),
        (&length, "a", "headers 1 1 end, reset 1 1"),
        (&length, "ab", "headers 1 1 end"),
        (&length, "abc", "headers 1 1 end, reset 1 1"),
    ] {
        let mut client = Client::new(CONFIG);
        let input = headers(1, block, false);
        let Some(Event::Request { stream, .. }) =
            client.server.receive(&mut &input[..], client.now)
        else {
            panic!("{block:x?}");
        };
        assert_eq!(client.server.check_http(stream), expected.starts_with("headers"));
        client.server.send_headers(stream, &Block::status(404), true);
        assert_eq!(client.send(&data(1, body.as_bytes(), true)), []);
        assert_eq!(client.read().join(", "), expected, "{block:x?} {body}");
        assert_eq!(client.server.streams.len(), 0);
    }
}

#[test]
fn a_stream_beyond_a_limit_is_answered_without_the_caller() {
    let mut client = Client::new(Config { streams_max: 1, header_list_bytes_max: 200, ..CONFIG });
    assert_eq!(client.send(&headers(1, &post_with("a", &"b".repeat(100)), true)), []);
    client.open(3, true);
    assert_eq!(client.send(&headers(5, POST, true)), []);
    assert_eq!(client.read(), ["headers 1 5 end", "reset 5 7"]);
    let limits: Vec<_> = std::iter::from_fn(|| client.server.take_limit()).collect();
    assert_eq!(limits, [Limit::Streams, Limit::HeaderList]);
}
