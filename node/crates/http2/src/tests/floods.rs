//! Floods: the memory and the work of one turn are bounded, and bursts close no connection.

use super::*;
use crate::frame::setting;
use crate::receive::{FRAME_WORK, OUTPUT_BYTES_MAX, WORK_MAX};
use crate::{Close, Limit};

const KIB: usize = 1024;

/// The result of a flood from a client that does not read.
#[derive(Debug, Default)]
struct Flood {
    memory_bytes_max: usize,
    turn_bytes_max: usize,
    events: usize,
    limits: Vec<Limit>,
}

/// Sends `part` for `count` odd numbers from 3 on, until the input waits. Each request gets `response`.
fn flood(
    client: &mut Client,
    count: u32,
    response: Option<&'static [u8]>,
    part: impl Fn(u32) -> Vec<u8>,
) -> Flood {
    let bytes = (1..=count).map(|at| part(2 * at + 1)).collect::<Vec<_>>().concat();
    let mut input = &bytes[..];
    let mut flood = Flood::default();
    let server = &mut client.server;
    loop {
        let before = input.len();
        while let Some(event) = server.receive(&mut input, client.now) {
            flood.events += 1;
            if let (Event::Request { stream, .. }, Some(response)) = (event, response) {
                server.send_headers(stream, &Block::status(200), false);
                server.send_data(stream, response.into(), true);
            }
        }
        flood.memory_bytes_max = flood.memory_bytes_max.max(server.memory_bytes());
        flood.turn_bytes_max = flood.turn_bytes_max.max(before - input.len());
        if input.is_empty() || server.is_backed_up() {
            flood.limits.extend(std::iter::from_fn(|| server.take_limit()));
            return flood;
        }
    }
}

#[test]
fn frames_without_an_answer_leave_nothing_behind() {
    let parts: [fn(u32) -> Vec<u8>; 7] = [
        |id| [headers(id, POST, false), cancel(id)].concat(),
        |_| data(1, b"", false),
        |_| data(1, b"a", false),
        |id| frame(kind::PRIORITY, 0, id, &[0; 5]),
        |id| frame(0x55, 0, id, b""),
        |id| window_update(id % 3 % 2, 1),
        |_| frame(kind::PING, flag::ACK, 0, &[0; 8]),
    ];
    for part in parts {
        let mut client = Client::new(CONFIG);
        client.open(1, false);
        let flood = flood(&mut client, 20_000, None, part);
        assert!(flood.memory_bytes_max < 2 * KIB, "{flood:?}");
        assert!(flood.turn_bytes_max <= WORK_MAX / FRAME_WORK * 17, "{flood:?}");
        assert_eq!((flood.limits, client.server.closed()), (vec![Limit::Work], None));
    }
}

#[test]
fn input_waits_while_answers_are_unsent() {
    let parts: [fn(u32) -> Vec<u8>; 6] = [
        |_| ping(),
        |_| frame(kind::SETTINGS, 0, 0, b""),
        |id| [headers(id, POST, false), window_update(id, 0)].concat(),
        |id| headers(id, b"\x83\x83", true),
        |id| headers(id, POST, true),
        |id| data(id % 64, b"", false),
    ];
    for part in parts {
        let mut client = Client::new(Config { strict: true, ..CONFIG });
        client.open(65, false);
        let flood = flood(&mut client, 60_000, Some(b""), |id| part(id + 64));
        assert!(flood.memory_bytes_max < 2 * OUTPUT_BYTES_MAX + 4 * KIB, "{flood:?}");
        assert!(flood.limits.contains(&Limit::UnsentOutput), "{flood:?}");
        write(&mut client.server, usize::MAX);
        client.send(&ping());
        assert_eq!(client.read(), ["ping ack"]);
        assert!(client.server.memory_bytes() < 4 * KIB);
    }
}

#[test]
fn a_header_block_without_an_end_closes_the_connection() {
    for (count, payload) in [(120_000, &[][..]), (70, &[0x90; 16_384])] {
        let mut client = Client::new(CONFIG);
        client.send(&frame(kind::HEADERS, 0, 1, POST));
        let flood = flood(&mut client, count, None, |_| frame(kind::CONTINUATION, 0, 1, payload));
        assert!(flood.memory_bytes_max < 2048 * KIB, "{flood:?}");
        assert_eq!(client.server.closed(), Some(Close::Limit(Limit::HeaderBlock)));
        assert!(client.server.memory_bytes() < KIB);
    }
}

#[test]
fn references_to_a_large_field_are_not_expanded_and_count_as_work() {
    for (references, events) in [(120, 20), (16_000, 0)] {
        let mut client = Client::new(CONFIG);
        client.send(&headers(1, &[b"\x40\x01a\x7f\xa1\x1e", &[b'b'; 4000][..]].concat(), true));
        let flood = flood(&mut client, 20, None, |id| headers(id, &vec![0xbe; references], true));
        assert!(flood.memory_bytes_max < 24 * KIB, "{flood:?}");
        assert!(flood.turn_bytes_max <= 2 * (references + HEADER_BYTES), "{flood:?}");
        assert_eq!(
            (flood.events, flood.limits.contains(&Limit::HeaderList)),
            (events, events == 0)
        );
    }
}

#[test]
fn windows_that_never_open_are_bounded_by_the_number_of_streams() {
    let mut client = Client::new(CONFIG);
    client.send(&settings(setting::INITIAL_WINDOW_SIZE, 0));
    let requests = flood(&mut client, 12_000, Some(b"response"), |id| headers(id, POST, true));
    assert!(requests.memory_bytes_max < 4096 * KIB, "{requests:?}");
    assert!(requests.events == 10_000 && requests.limits.contains(&Limit::Streams));

    // Each larger initial window visits all streams.
    let changes =
        flood(&mut client, 40, None, |id| settings(setting::INITIAL_WINDOW_SIZE, id / 2 % 2));
    assert!(changes.turn_bytes_max < 16 * 15, "{changes:?}");

    flood(&mut client, 10_000, None, cancel);
    client.read();
    client.server.shrink();
    assert_eq!((client.server.streams(), client.server.memory_bytes()), (0, 0));
}

#[test]
fn cancelled_responses_do_not_pile_up_behind_the_window_of_the_connection() {
    let mut client = Client::new(CONFIG);
    let stream = client.open(1, true);
    client.server.send_data(stream, vec![0; 65_535].into(), true);
    client.read();
    flood(&mut client, 20_000, Some(b"response"), |id| {
        [headers(id, POST, true), cancel(id)].concat()
    });
    assert!(client.server.streams.memory_bytes() < 2 * KIB);
}

#[test]
fn tiny_windows_do_not_multiply_a_response() {
    let mut client = Client::new(CONFIG);
    client.send(&[settings(setting::INITIAL_WINDOW_SIZE, 0), window_update(0, 1 << 30)].concat());
    let stream = client.open(1, true);
    client.server.send_data(stream, vec![0; 1024 * KIB].into(), true);
    let flood = flood(&mut client, 60_000, None, |_| window_update(1, 1));
    assert!(flood.memory_bytes_max <= OUTPUT_BYTES_MAX, "{flood:?}");
    assert!(!client.server.is_backed_up());
}

#[test]
fn an_idle_connection_keeps_only_its_dynamic_table() {
    let mut client = Client::new(CONFIG);
    let with_timeout = |id| {
        headers(
            id,
            &[POST, b"\x40\x0cgrpc-timeout\x08", format!("{id:07}u").as_bytes()].concat(),
            true,
        )
    };
    flood(&mut client, 5000, Some(b"response"), with_timeout);
    client.read();
    assert!(client.server.decoder.memory_bytes() < 24 * KIB);
    client.server.shrink();
    assert!(client.server.memory_bytes() + size_of::<Connection>() < 6 * KIB);
}
