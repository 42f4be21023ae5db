//! What the fuzz targets compare with: a random caller, a client that checks the output, and a naive
//! decoder of HPACK.

use std::collections::{BTreeMap, VecDeque};

use ::fuzz::{Rng as _, SeededRng, below, pick};

use crate::block::STATIC_TABLE;
use crate::frame::{Header, U31_MAX, flag, kind, number};
use crate::tests::take_frame;
use crate::{Block, Code, Connection, Event, Stream, huffman};

/// The bytes of a response from `offset` on.
fn pattern(id: u32, offset: usize, length: usize) -> Vec<u8> {
    let period: [u8; 13] = std::array::from_fn(|at| ((offset + at) % 13) as u8 ^ id as u8);
    let mut bytes = period.repeat(length / 13 + 1);
    bytes.truncate(length);
    bytes
}

/// A caller that does anything that the interface allows, also with streams that have ended.
#[derive(Default)]
pub(super) struct Application {
    calls: Vec<Call>,
}

struct Call {
    stream: Stream,
    is_open: bool,
    has_request_ended: bool,
    sent_bytes: usize,
    is_waiting: bool,
}

impl Application {
    pub(super) fn event(&mut self, server: &mut Connection, event: Event, rng: &mut SeededRng) {
        let (Event::Request { stream, .. }
        | Event::Data { stream, .. }
        | Event::Reset { stream, .. }) = event;
        let call =
            self.calls.iter_mut().find(|call| call.is_open && call.stream.slot() == stream.slot());
        match (event, call) {
            (Event::Request { end, .. }, None) => {
                let is_open = rng.one_in(2) || server.check_http(stream);
                self.calls.push(Call {
                    stream,
                    is_open,
                    has_request_ended: end,
                    sent_bytes: 0,
                    is_waiting: false,
                });
            }
            (Event::Data { data, end, .. }, Some(call)) if call.stream == stream => {
                assert!(!call.has_request_ended && (end || !data.is_empty()));
                call.has_request_ended = end;
            }
            (Event::Reset { .. }, Some(call)) if call.stream == stream => call.is_open = false,
            _ => panic!("{event:?} does not fit the state of its slot"),
        }
    }

    pub(super) fn act(&mut self, server: &mut Connection, rng: &mut SeededRng) {
        while let Some(stream) = server.next_drained() {
            let call = self.calls.iter_mut().find(|call| call.stream == stream).unwrap();
            assert!(
                call.is_open && std::mem::take(&mut call.is_waiting) && server.queued(stream) == 0
            );
        }
        if server.closed().is_some() {
            return;
        }
        for call in &self.calls {
            assert_eq!(server.is_open(call.stream), call.is_open);
            assert!(
                !call.is_open || call.is_waiting == (server.queued(call.stream) > 0),
                "a wake-up is lost"
            );
        }
        let Some(call) = self.calls.iter_mut().rev().nth(below(rng, 4)) else {
            return;
        };
        let stream = call.stream;
        let end = rng.one_in(5);
        let bound = *pick(rng, &[1, 100, 100, 100, 20_000, 100_000]);
        let length = below(rng, bound);
        let fits = server.can_send(stream, length);
        let data = || pattern(stream.id(), call.sent_bytes, length);
        let action = rng.below(20);
        match action {
            0..3 => server.send_data(stream, data().into(), end),
            3..6 if !end => server.send_with(stream, |buffer| buffer.extend(data())),
            6 => server.send_headers(stream, &Block::status(200), end),
            7 if end => server.reset(stream, Code::INTERNAL_ERROR),
            8..14 => return server.release(stream, length),
            14 => return server.expect(stream, 10 * length),
            _ => return,
        }
        assert!(!fits || server.queued(stream) == 0);
        call.sent_bytes += if call.is_open && action < 6 { length } else { 0 };
        call.is_open &= !end;
        call.is_waiting = server.queued(stream) > 0;
    }
}

/// Checks the server's frames against those that it has received.
#[derive(Default)]
pub(super) struct Observer {
    unread: Vec<u8>,
    /// For each stream, and as 0 for the connection.
    increments: BTreeMap<u32, i64>,
    data_bytes: BTreeMap<u32, usize>,
    ended: Vec<u32>,
    /// The initial windows of the SETTINGS that wait for their acknowledgement, and the current one.
    settings: VecDeque<Option<i64>>,
    window_initial: Option<i64>,
    last_id: Option<u32>,
    has_failed: bool,
}

impl Observer {
    pub(super) fn sent(&mut self, header: Header, payload: &[u8]) {
        if header.kind == kind::WINDOW_UPDATE {
            *self.increments.entry(header.id).or_default() += i64::from(number(payload) & U31_MAX);
        } else if header.kind == kind::SETTINGS && !header.has(flag::ACK) {
            let window = payload.as_chunks::<6>().0.iter().rfind(|entry| entry[..2] == [0, 4]);
            self.settings.push_back(window.map(|entry| number(&entry[2..]).into()));
        }
    }

    pub(super) fn received(&mut self, bytes: &[u8]) {
        let unread = [&self.unread, bytes].concat();
        let mut rest = &unread[..];
        while let Some((header, payload)) = take_frame(&mut rest) {
            self.frame(header, payload);
        }
        self.unread = rest.to_vec();
    }

    /// After all output: no byte is lost, and none waits although it has a window.
    pub(super) fn finish(&self, server: &Connection, application: &Application) {
        assert!(self.unread.is_empty());
        for Call { stream, sent_bytes, .. } in &application.calls {
            let Some(state) = server.streams.get(*stream) else {
                continue;
            };
            assert_eq!(
                self.data_bytes.get(&state.id).unwrap_or(&0) + state.queued_bytes,
                *sent_bytes
            );
            assert!(
                state.queue.is_empty() || server.stream_window(state).min(server.send_window) <= 0
            );
        }
    }

    fn frame(&mut self, header: Header, payload: &[u8]) {
        let Header { id, length, .. } = header;
        assert!(!self.has_failed && length <= 16_384, "{header:?}");
        match header.kind {
            kind::DATA | kind::HEADERS => {
                assert!(id % 2 == 1 && !self.ended.contains(&id), "{header:?}");
                self.ended.extend(header.has(flag::END_STREAM).then_some(id));
                if header.kind == kind::DATA && length > 0 {
                    assert!(
                        payload == pattern(id, *self.data_bytes.entry(id).or_default(), length)
                    );
                    for (id, initial) in [(0, None), (id, self.window_initial)] {
                        let bytes = self.data_bytes.entry(id).or_default();
                        *bytes += length;
                        let allowed =
                            initial.unwrap_or(65_535) + self.increments.get(&id).unwrap_or(&0);
                        assert!(*bytes as i64 <= allowed, "{header:?} exceeds the window of {id}");
                    }
                }
            }
            kind::RST_STREAM => {
                assert!(id != 0 && length == 4);
                // A stream that has not been started yet can still be started.
                self.ended.extend(self.data_bytes.contains_key(&id).then_some(id));
            }
            kind::SETTINGS if header.has(flag::ACK) => {
                self.window_initial = self.settings.pop_front().unwrap().or(self.window_initial);
            }
            kind::SETTINGS => assert!(id == 0 && length.is_multiple_of(6)),
            kind::PING => assert!(id == 0 && length == 8),
            kind::WINDOW_UPDATE => assert!(length == 4 && (1..=U31_MAX).contains(&number(payload))),
            kind::GOAWAY => {
                assert!(
                    id == 0
                        && self
                            .last_id
                            .replace(number(payload))
                            .is_none_or(|last| number(payload) <= last)
                );
                self.has_failed = number(&payload[4..]) != 0;
            }
            _ => panic!("{header:?}"),
        }
    }
}

type Field = (Vec<u8>, Vec<u8>);

/// A dynamic table with copies of its fields, the newest first.
#[derive(Default)]
pub(super) struct Table {
    fields: Vec<Field>,
    bytes_max: Option<usize>,
}

impl Table {
    pub(super) fn len(&self) -> usize {
        self.fields.len()
    }

    pub(super) fn decode(&mut self, mut block: &[u8]) -> Option<Vec<Field>> {
        let block = &mut block;
        let mut fields = Vec::new();
        while let Some(first) = block.first() {
            match first.leading_zeros() {
                0 => fields.push(self.get(integer(block, 7)?)?),
                2 if !fields.is_empty() && !self.fields.is_empty() => return None,
                2 => self.bytes_max = Some(integer(block, 5).filter(|bytes| *bytes <= 4096)?),
                zeros => {
                    let name = match integer(block, if zeros == 1 { 6 } else { 4 })? {
                        0 => string(block)?,
                        index => self.get(index)?.0,
                    };
                    let field = (name, string(block)?);
                    if zeros == 1 {
                        self.fields.insert(0, field.clone());
                    }
                    fields.push(field);
                }
            }
            while bytes(&self.fields) > self.bytes_max.unwrap_or(4096) {
                self.fields.pop();
            }
        }
        Some(fields)
    }

    fn get(&self, index: usize) -> Option<Field> {
        match index {
            0 => None,
            1..=61 => Some((STATIC_TABLE[index - 1].0.into(), STATIC_TABLE[index - 1].1.into())),
            _ => self.fields.get(index - 62).cloned(),
        }
    }
}

pub(super) fn bytes(fields: &[Field]) -> usize {
    fields.iter().map(|(name, value)| name.len() + value.len() + 32).sum()
}

pub(super) fn is_malformed(fields: &[Field]) -> bool {
    let (pseudo, regular) =
        fields.split_at(fields.iter().take_while(|(name, _)| name.starts_with(b":")).count());
    let is_known = |name: &[u8]| match name {
        b":status" => pseudo.len() == 1,
        b":authority" | b":method" | b":path" | b":scheme" | b":protocol" => {
            pseudo.iter().filter(|other| other.0 == name).count() == 1
        }
        _ => false,
    };
    let is_odd = |byte: &u8| {
        !byte.is_ascii_graphic()
            || byte.is_ascii_uppercase()
            || b"\"(),/:;<=>?@[\\]{}".contains(byte)
    };
    !pseudo.iter().all(|(name, _)| is_known(name))
        || regular.iter().any(|(name, _)| name.is_empty() || name.iter().any(is_odd))
        || fields
            .iter()
            .flat_map(|(_, value)| value)
            .any(|byte| matches!(byte, 0..=8 | 10..=31 | 127))
}

fn integer(block: &mut &[u8], bits: u32) -> Option<usize> {
    let prefix = usize::from(*block.split_off_first()?) % (1 << bits);
    if prefix + 1 < 1 << bits {
        return Some(prefix);
    }
    let last = block.iter().take(9).position(|byte| *byte < 128)?;
    let digits = block.split_off(..=last)?.iter().rev();
    Some(prefix + digits.fold(0, |value, byte| value * 128 + usize::from(byte % 128)))
}

fn string(block: &mut &[u8]) -> Option<Vec<u8>> {
    let is_huffman = *block.first()? >= 128;
    let length = integer(block, 7)?;
    let bytes = block.split_off(..length)?;
    let mut text = Vec::new();
    if !is_huffman {
        return Some(bytes.to_vec());
    }
    // Each text has one encoding, so the input is valid exactly if it encodes what has been decoded.
    let is_valid = huffman::decode(bytes, &mut text).is_some();
    assert_eq!(huffman::encode(&text) == bytes, is_valid, "{bytes:x?}");
    is_valid.then_some(text)
}
