//! Flow control in both directions, and the order of responses.

use std::sync::Arc;

use bytes::Bytes;

use super::*;
use crate::frame::setting;

fn zeros(length: usize) -> Bytes {
    vec![0; length].into()
}

#[test]
fn many_small_responses_are_one_slice() {
    let mut client = Client::new(CONFIG);
    for id in [1, 3] {
        let stream = client.open(id, true);
        client.server.send_headers(stream, &Block::status(200), false);
        client.server.send_with(stream, |buffer| buffer.extend(b"abc"));
        client.server.send_data(stream, zeros(100), true);
        assert_eq!(stream.slot(), 0);
    }
    assert_eq!(client.server.output(&mut [IoSlice::new(&[]); 4]), 1);
    assert_eq!(client.read()[3..], ["headers 3 1", "data 3 3", "data 3 100 end"]);
}

#[test]
fn each_part_has_its_own_frame_also_after_a_wait_for_the_window() {
    let mut client = Client::new(CONFIG);
    client.send(&settings(setting::INITIAL_WINDOW_SIZE, 35));
    client.read();
    let stream = client.open(1, true);
    for _ in 0..3 {
        client.server.send_with(stream, |buffer| buffer.extend([0; 10]));
        client.server.send_data(stream, zeros(20), false);
    }
    assert_eq!(client.read(), ["data 1 10", "data 1 20", "data 1 5"]);
    client.send(&window_update(1, 100));
    let expected = ["data 1 5", "data 1 20", "data 1 10", "data 1 20"];
    assert_eq!(client.read(), expected);
}

#[test]
fn large_data_is_dropped_when_it_has_been_written() {
    let mut client = Client::new(CONFIG);
    let stream = client.open(1, true);
    let owner = Arc::<[u8]>::from([7; 30_000]);
    client.server.send_data(stream, Bytes::from_owner(owner.clone()), true);
    write(&mut client.server, 30_000 + 2 * HEADER_BYTES - 1);
    assert_eq!(Arc::strong_count(&owner), 2);
    write(&mut client.server, 1);
    assert_eq!(Arc::strong_count(&owner), 1);
}

#[test]
fn a_stream_without_a_window_holds_back_no_other() {
    let mut client = Client::new(CONFIG);
    client.send(&settings(setting::INITIAL_WINDOW_SIZE, 10));
    let slow = client.open(1, true);
    let other = client.open(3, true);
    client.server.send_data(slow, zeros(15), false);
    assert_eq!((client.server.queued(slow), client.server.can_send(slow, 0)), (5, false));
    assert!(client.server.can_send(other, 10) && !client.server.can_send(other, 11));
    client.server.send_data(other, zeros(10), true);
    assert_eq!(client.read(), ["settings ack", "data 1 10", "data 3 10 end"]);

    // The window becomes -8.
    client.send(&[settings(setting::INITIAL_WINDOW_SIZE, 2), window_update(1, 9)].concat());
    assert_eq!(client.server.next_drained(), None);
    client.send(&settings(setting::INITIAL_WINDOW_SIZE, 6));
    assert_eq!(client.read(), ["settings ack", "data 1 1", "settings ack", "data 1 4"]);
    assert_eq!([client.server.next_drained(), client.server.next_drained()], [Some(slow), None]);
}

#[test]
fn streams_share_the_connection_round_robin_and_trailers_need_no_window() {
    let mut client = Client::new(CONFIG);
    let first = client.open(1, true);
    client.server.send_data(first, zeros(65_535), true);
    for id in [3, 5] {
        let stream = client.open(id, true);
        client.server.send_data(stream, zeros(20_000), false);
        client.server.send_headers(stream, &Block::default(), true);
    }
    client.read();
    client.send(&window_update(0, 40_000));
    let expected =
        "data 3 16384, data 5 16384, data 3 3616, headers 3 0 end, data 5 3616, headers 5 0 end";
    assert_eq!(client.read().join(", "), expected);
}

#[test]
fn the_window_opens_for_padding_and_for_released_data() {
    let mut client = Client::new(Config {
        stream_window_bytes: 65_535,
        connection_window_bytes: 65_535,
        ..CONFIG
    });
    let stream = client.open(1, false);
    client.send(&frame(kind::DATA, flag::PADDED, 1, &[255; 256]).repeat(64));
    assert_eq!(client.read(), ["window 0 16384", "window 1 16384"]);
    client.send(&data(1, &[0; 13_107], false).repeat(5));
    assert_eq!(client.read(), ["window 0 26214"; 2]);
    client.server.release(stream, 1);
    assert_eq!(client.read(), ["window 1 1"]);
    assert_eq!(client.send(&cancel(1)), [Event::Reset { stream, code: Code::CANCEL }]);
    client.server.release(stream, 100);
    assert_eq!(client.read(), [""; 0]);
}

#[test]
fn the_window_of_a_stream_grows_for_one_expected_message() {
    const FRAME: [u8; 16_384] = [0; 16_384];
    let mut client = Client::new(CONFIG);
    let stream = client.open(1, false);
    client.send(&data(1, &FRAME, false));
    client.server.expect(stream, 16 * FRAME.len());
    assert_eq!(client.read(), [""; 0]);
    for _ in 0..2 {
        client.server.expect(stream, 64 * FRAME.len());
    }
    assert_eq!(client.read(), [format!("window 1 {}", 48 * FRAME.len())]);
    assert_eq!(client.send(&data(1, &FRAME, false).repeat(63)).len(), 63);
    client.server.release(stream, 64 * FRAME.len());
    assert_eq!(client.read(), [format!("window 1 {}", 16 * FRAME.len())]);
}

#[test]
fn a_request_that_has_been_answered_is_stopped() {
    let mut client = Client::new(Config { strict: true, ..CONFIG });
    let grpc = client.open(1, false);
    client.server.send_headers(grpc, &Block::status(200), true);
    assert_eq!(client.send(&[data(1, b"late", false), headers(1, b"", true)].concat()), []);
    assert_eq!(client.read(), ["headers 1 1 end", "reset 1 0"]);

    let http = client.open(3, false);
    assert!(client.server.check_http(http));
    client.server.send_headers(http, &Block::status(404), true);
    assert_eq!((client.read().join(", "), client.server.streams()), ("headers 3 1 end".into(), 0));
    assert_eq!(client.send(&data(3, &[0; 16_384], false).repeat(16)), []);
    assert_eq!(client.read(), ["reset 3 0"]);
}

#[test]
fn long_headers_are_continued_and_a_smaller_table_is_confirmed_once() {
    let mut client = Client::new(CONFIG);
    client.send(&settings(setting::HEADER_TABLE_SIZE, 0));
    let stream = client.open(1, true);
    client.server.send_headers(stream, &Block::status(200), false);
    client.server.send_headers(stream, &Block::default().with("a", [b'b'; 20_000]), true);
    assert_eq!(
        client.read(),
        ["settings ack", "headers 1 2", "headers 1 16384 end", "continuation 1 3623"]
    );
}
