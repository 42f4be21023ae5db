//! Fuzz targets: generated frames and header blocks, with changed bytes.

mod model;

use std::time::Duration;

use ::fuzz::{Rng as _, SeededRng, below, mutate, number, overwrite, pick};

use crate::block::put_integer;
use crate::connection::GOAWAY_PING;
use crate::frame::{flag, kind};
use crate::hpack::Decoder;
use crate::tests::{CONFIG, POST, frame, settings, take_frame, window_update, write};
use crate::{Block, Close, Config, Connection, Event, Keepalive, PREFACE, PingPolicy, huffman};
use model::{Application, Observer, Table};

#[test]
fn frames_get_an_output_that_follows_the_protocol() {
    ::fuzz::run_on_bytes("HTTP/2 frames", 1000, frames, |rng, bytes| {
        let config = config(rng);
        let mut server = Connection::new(config, Duration::ZERO);
        let mut now = Duration::ZERO;
        let mut application = Application::default();
        let mut observer = Observer::default();
        assert_eq!(server.receive(&mut &PREFACE[..], now), None);
        let mut rest = bytes;
        while !rest.is_empty() {
            let before = rest;
            match take_frame(&mut rest) {
                Some((header, payload)) => observer.sent(header, payload),
                None => rest = &[],
            }
            let mut unsent = &before[..before.len() - rest.len()];
            while !unsent.is_empty() {
                let mut input = piece(rng, &mut unsent);
                while !input.is_empty() {
                    while let Some(event) = server.receive(&mut input, now) {
                        application.event(&mut server, event, rng);
                    }
                    if server.is_backed_up() {
                        observer.received(&write(&mut server, 100_000));
                    }
                }
                application.act(&mut server, rng);
                observer.received(&write(&mut server, *pick(rng, &[0, 0, 5, 3000, 1 << 20])));
            }
            match rng.below(200) {
                0 => server.shut_down(now),
                1..10 => server.shrink(),
                10..20 => now += Duration::from_secs(rng.below(8)),
                _ => server.tick(now),
            }
            assert!(server.streams() <= config.streams_max as usize);
            assert!(server.memory_bytes() < 2 << 20, "{} bytes", server.memory_bytes());
        }
        observer.received(&write(&mut server, usize::MAX));
        observer.finish(&server, &application);
        !matches!(server.closed(), Some(Close::Violation(..)))
    });
}

#[test]
fn frames_have_the_same_result_in_any_pieces() {
    ::fuzz::run_on_bytes("HTTP/2 frames in pieces", 1000, frames, |rng, bytes| {
        let config = config(rng);
        let bytes = [PREFACE, bytes].concat();
        let whole = result(config, std::iter::once(&bytes[..]));
        let mut rest = &bytes[..];
        let pieces = std::iter::from_fn(|| (!rest.is_empty()).then(|| piece(rng, &mut rest)));
        assert!(result(config, pieces) == whole);
        whole.2.is_none()
    });
}

#[test]
fn hpack_is_decoded_as_by_a_naive_decoder() {
    ::fuzz::run_on_bytes("HPACK", 300, blocks, |rng, mut bytes| {
        let mut decoder = Decoder::new();
        let mut table = Table::default();
        while let Some((length, rest)) = bytes.split_first_chunk() {
            let length = usize::from(u16::from_be_bytes(*length));
            let block;
            (block, bytes) = rest.split_at(length.min(rest.len()));
            let summary = decoder.decode(block, usize::MAX);
            let expected = table.decode(block);
            assert_eq!(summary.is_some(), expected.is_some(), "{block:x?}");
            let (Some(summary), Some(expected)) = (summary, expected) else {
                return false;
            };
            assert!(
                decoder.fields().eq(expected.iter().map(|(name, value)| (&name[..], &value[..])))
            );
            assert_eq!(
                (summary.bytes, summary.is_malformed),
                (model::bytes(&expected), model::is_malformed(&expected))
            );
            if rng.one_in(20) {
                decoder.shrink();
            } else {
                decoder.trim();
            }
            assert!(decoder.memory_bytes() < 96 * 1024, "{} bytes", decoder.memory_bytes());
        }
        true
    });
}

/// The events as text, the output and the end of a connection that answers each complete request.
fn result<'a>(
    config: Config,
    pieces: impl Iterator<Item = &'a [u8]>,
) -> (Vec<u8>, Vec<u8>, Option<Close>) {
    let mut server = Connection::new(config, Duration::ZERO);
    let mut log = Vec::new();
    let mut last = None;
    for mut input in pieces {
        while !input.is_empty() {
            while let Some(event) = server.receive(&mut input, Duration::ZERO) {
                let (stream, end) = match event {
                    Event::Data { stream, data, end } => {
                        if last != Some(stream) {
                            log.extend(format!("{stream:?}").bytes());
                        }
                        log.extend_from_slice(data);
                        (stream, end)
                    }
                    Event::Request { stream, end } => {
                        log.extend(format!("{event:?}").bytes());
                        server
                            .fields()
                            .for_each(|(name, value)| log.extend([name, value].concat()));
                        (stream, end)
                    }
                    Event::Reset { stream, .. } => {
                        log.extend(format!("{event:?}").bytes());
                        (stream, false)
                    }
                };
                last = Some(stream);
                if end {
                    server.send_headers(stream, &Block::status(200), false);
                    server.send_data(stream, vec![1; 100].into(), true);
                }
            }
        }
    }
    (log, write(&mut server, usize::MAX), server.closed())
}

fn config(rng: &mut SeededRng) -> Config {
    let interval = Duration::from_secs(5);
    let timeout = Duration::from_secs(2);
    Config {
        streams_max: *pick(rng, &[2, 100]),
        stream_window_bytes: *pick(rng, &[65_535, CONFIG.stream_window_bytes]),
        connection_window_bytes: *pick(rng, &[65_535, CONFIG.connection_window_bytes]),
        header_list_bytes_max: *pick(rng, &[400, 100_000]),
        strict: rng.one_in(2),
        keepalive: rng.one_in(2).then_some(Keepalive { interval, timeout }),
        ping_policy: rng.one_in(4).then_some(PingPolicy { interval_min: interval }),
    }
}

fn piece<'a>(rng: &mut SeededRng, bytes: &mut &'a [u8]) -> &'a [u8] {
    let bound = *pick(rng, &[1, 12, 20_000, 20_000]);
    bytes.split_off(..bytes.len().min(1 + below(rng, bound))).unwrap()
}

/// What a client sends after the preface. Most frames are valid.
fn frames(rng: &mut SeededRng) -> Vec<u8> {
    let mut bytes = settings(4, *pick(rng, &[0, 10, 65_535, 1 << 20]));
    let mut next_id = 1_u32;
    let is_changed = rng.one_in(2);
    for _ in 0..rng.below(80) {
        let id = next_id.saturating_sub(2 + 2 * rng.below(3) as u32).max(1);
        let end = u8::from(rng.one_in(4));
        let size = *pick(rng, &[0, 1, 100, 16_000]);
        let mut part = match if next_id == 1 { 0 } else { rng.below(20) } {
            0..4 => {
                next_id += 2;
                let length: &[u8] = if rng.one_in(8) { b"\x0f\x0d\x03100" } else { b"" };
                let block = [POST, length, &block(rng, 0, false)].concat();
                headers(rng, next_id - 2, end, &block)
            }
            4..10 => padded(rng, kind::DATA, end, id, &vec![id as u8; size]),
            10..12 => window_update(id, *pick(rng, &[1, 100, 1 << 20])),
            12..14 => window_update(0, *pick(rng, &[1, 20_000, 1 << 24])),
            14 => frame(kind::RST_STREAM, 0, id, &[0, 0, 0, 8]),
            15 => settings(4, *pick(rng, &[0, 10, 65_535, 1 << 20])),
            16 => frame(kind::PING, rng.below(2) as u8, 0, GOAWAY_PING),
            17 => frame(*pick(rng, &[kind::PRIORITY, 0x55]), 0, id, &[0, 0, 0, 3, 0]),
            18 if is_changed => settings(rng.below(8) as u16, number(rng) as u32),
            19 if is_changed => window_update(id * rng.below(2) as u32, number(rng) as u32),
            _ if rng.one_in(4) => headers(rng, id, flag::END_STREAM, b"\x90"),
            _ => settings(1, 0),
        };
        match rng.below(40) {
            0 if is_changed => mutate(rng, &mut part),
            1 if is_changed => overwrite(rng, &mut part[3..9]),
            _ => {}
        }
        bytes.extend_from_slice(&part);
    }
    bytes
}

fn headers(rng: &mut SeededRng, id: u32, mut flags: u8, mut block: &[u8]) -> Vec<u8> {
    let mut first = Vec::new();
    if rng.one_in(5) {
        first = vec![0, 0, 0, 1, 9];
        flags |= flag::PRIORITY;
    }
    let last = |rest: &[u8]| {
        if rest.is_empty() { flag::END_HEADERS } else { 0 }
    };
    first.extend_from_slice(piece(rng, &mut block));
    let mut bytes = padded(rng, kind::HEADERS, flags | last(block), id, &first);
    while !block.is_empty() {
        let part = piece(rng, &mut block);
        bytes.extend(frame(kind::CONTINUATION, last(block), id, part));
    }
    bytes
}

fn padded(rng: &mut SeededRng, kind: u8, flags: u8, id: u32, payload: &[u8]) -> Vec<u8> {
    let padding = *pick(rng, &[0, 1, 255]);
    if rng.one_in(4) {
        frame(
            kind,
            flags | flag::PADDED,
            id,
            &[&[padding], payload, &vec![0; padding.into()]].concat(),
        )
    } else {
        frame(kind, flags, id, payload)
    }
}

/// The header blocks of one connection, each after two bytes with its length.
fn blocks(rng: &mut SeededRng) -> Vec<u8> {
    let mut table = Table::default();
    let mut bytes = Vec::new();
    for _ in 0..=rng.below(30) {
        let mut block = block(rng, table.len(), true);
        if rng.one_in(12) {
            mutate(rng, &mut block);
        }
        block.truncate(u16::MAX.into());
        bytes.extend((block.len() as u16).to_be_bytes());
        bytes.extend(&block);
        if table.decode(&block).is_none() {
            break;
        }
    }
    bytes
}

/// A header block for a dynamic table with `entries`. Unless it `is_odd`, its fields are regular.
fn block(rng: &mut SeededRng, entries: usize, is_odd: bool) -> Vec<u8> {
    let mut block = Vec::new();
    if is_odd && rng.one_in(10) {
        put_integer(&mut block, 0x20, 5, *pick(rng, &[0, 100, 4096, 4096, 4096]));
    }
    for _ in 0..rng.below(6) {
        let index = match rng.below(3) {
            0 if entries > 0 => 62 + below(rng, entries),
            1 if is_odd => 1 + below(rng, 14),
            _ => 15 + below(rng, 47),
        };
        let (flags, bits) = *pick(rng, &[(0x80, 7), (0x40, 6), (0x40, 6), (0x10, 4), (0, 4)]);
        let has_name = flags != 0x80 && rng.one_in(2);
        put_integer(&mut block, flags, bits, if has_name { 0 } else { index });
        for _ in 0..usize::from(has_name) + usize::from(flags != 0x80) {
            let bound = if is_odd && rng.one_in(10) { 4200 } else { 20 };
            let mut text: Vec<u8> =
                (0..=below(rng, bound)).map(|_| *pick(rng, b"ae0z-_|~")).collect();
            match rng.below(16) {
                0 if is_odd => overwrite(rng, &mut text),
                1 if is_odd => {
                    text = pick(rng, &[":path", ":protocol", ":", ""]).as_bytes().to_vec()
                }
                _ => {}
            }
            let (flags, text) =
                if rng.one_in(2) { (0x80, huffman::encode(&text)) } else { (0, text) };
            put_integer(&mut block, flags, 7, text.len());
            block.extend(text);
        }
    }
    block
}
