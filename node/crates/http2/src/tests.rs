//! Tests of whole connections, and a client for them that sends single frames.

mod differential;
mod floods;
mod lifecycle;
mod responses;
mod violations;

use std::io::IoSlice;
use std::time::Duration;

use crate::frame::{HEADER_BYTES, Header, flag, kind, number};
use crate::{Block, Code, Config, Connection, Event, PREFACE, Stream};

pub(crate) const CONFIG: Config = Config {
    streams_max: 10_000,
    stream_window_bytes: 256 * 1024,
    connection_window_bytes: 16 * 1024 * 1024,
    header_list_bytes_max: 512 * 1024,
    strict: false,
    keepalive: None,
    ping_policy: None,
};

/// `:method POST`, `:scheme http`, `:path /`.
pub(crate) const POST: &[u8] = b"\x83\x86\x84";

pub(crate) fn frame(kind: u8, flags: u8, id: u32, payload: &[u8]) -> Vec<u8> {
    let length = payload.len();
    [&Header { length, kind, flags, id }.encode(), payload].concat()
}

fn headers(id: u32, block: &[u8], end: bool) -> Vec<u8> {
    frame(kind::HEADERS, flag::END_HEADERS | u8::from(end), id, block)
}

fn data(id: u32, payload: &[u8], end: bool) -> Vec<u8> {
    frame(kind::DATA, u8::from(end), id, payload)
}

fn cancel(id: u32) -> Vec<u8> {
    frame(kind::RST_STREAM, 0, id, &Code::CANCEL.0.to_be_bytes())
}

fn ping() -> Vec<u8> {
    frame(kind::PING, 0, 0, b"12345678")
}

pub(crate) fn window_update(id: u32, bytes: u32) -> Vec<u8> {
    frame(kind::WINDOW_UPDATE, 0, id, &bytes.to_be_bytes())
}

pub(crate) fn settings(id: u16, value: u32) -> Vec<u8> {
    frame(kind::SETTINGS, 0, 0, &[&id.to_be_bytes()[..], &value.to_be_bytes()].concat())
}

/// The block of a POST with one more field.
fn post_with(name: &str, value: &str) -> Vec<u8> {
    Block(POST.to_vec()).with(name, value).0
}

/// Takes a complete frame from the start of `bytes`.
pub(crate) fn take_frame<'a>(bytes: &mut &'a [u8]) -> Option<(Header, &'a [u8])> {
    let header = Header::parse(bytes)?;
    Some((header, &bytes.split_off(..HEADER_BYTES + header.length)?[HEADER_BYTES..]))
}

/// Takes up to `bytes_max` of the output, as a socket does.
pub(crate) fn write(server: &mut Connection, bytes_max: usize) -> Vec<u8> {
    let mut written = Vec::new();
    while server.has_output() && written.len() < bytes_max {
        let mut slices = [IoSlice::new(&[]); 3];
        let before = written.len();
        let count = server.output(&mut slices);
        for slice in &slices[..count] {
            written.extend_from_slice(&slice[..slice.len().min(bytes_max - written.len())]);
        }
        server.written(written.len() - before);
    }
    written
}

/// A connection after the exchange of SETTINGS.
struct Client {
    server: Connection,
    now: Duration,
}

impl Client {
    fn new(config: Config) -> Client {
        let now = Duration::ZERO;
        let mut client = Client { server: Connection::new(config, now), now };
        client.send(&[PREFACE, &frame(kind::SETTINGS, 0, 0, &[])[..]].concat());
        client.read();
        client
    }

    fn send<'i>(&mut self, mut input: &'i [u8]) -> Vec<Event<'i>> {
        let mut events = Vec::new();
        while !input.is_empty() {
            assert!(!self.server.is_backed_up());
            events.extend(std::iter::from_fn(|| self.server.receive(&mut input, self.now)));
        }
        events
    }

    fn open(&mut self, id: u32, end: bool) -> Stream {
        match self.send(&headers(id, POST, end))[..] {
            [Event::Request { stream, .. }] => stream,
            ref events => panic!("{events:?}"),
        }
    }

    /// The server's frames, each as its type, its stream, and its most important value.
    fn read(&mut self) -> Vec<String> {
        let bytes = write(&mut self.server, usize::MAX);
        let mut rest = &bytes[..];
        let frames = std::iter::from_fn(|| take_frame(&mut rest)).map(|(header, payload)| {
            let Header { id, length, .. } = header;
            let (end, ack) = if header.has(flag::END_STREAM) { (" end", " ack") } else { ("", "") };
            match header.kind {
                kind::DATA => format!("data {id} {length}{end}"),
                kind::HEADERS => format!("headers {id} {length}{end}"),
                kind::CONTINUATION => format!("continuation {id} {length}"),
                kind::RST_STREAM => format!("reset {id} {}", number(payload)),
                kind::WINDOW_UPDATE => format!("window {id} {}", number(payload)),
                kind::SETTINGS => format!("settings{ack}"),
                kind::PING => format!("ping{ack}"),
                kind::GOAWAY => format!(
                    "goaway {} {} {}",
                    number(payload),
                    number(&payload[4..]),
                    payload[8..].escape_ascii()
                ),
                _ => panic!("{header:?}"),
            }
        });
        frames.collect()
    }
}
