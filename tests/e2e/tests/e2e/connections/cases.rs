//! Unusual and invalid HTTP/2 frames, for the comparison with etcd.
//!
//! A case starts on a connection whose stream `id - 2` is closed, and may use the streams from `id`
//! to `id + 2 * (STREAMS - 1)`. Its result must not depend on timing: a stream that receives frames
//! after its request is a watch, which stays open.

use fuzz::{below, pick};
use platform::{Rng as _, SeededRng};

use super::raw::*;
use super::*;

/// How many streams a case may open.
pub(super) const STREAMS: u32 = 4;

/// A frame type that HTTP/2 does not define.
const UNKNOWN: u8 = 0xf0;

/// Frames that are sent at once.
pub(super) struct Case {
    pub(super) name: String,
    pub(super) frames: Burst,
    /// The streams with a complete request.
    pub(super) calls: Vec<u32>,
}

/// All cases that are not generated.
pub(super) fn table(id: u32) -> Vec<Case> {
    let mut table = Table { id, cases: Vec::new() };
    table.header_values();
    table.header_lists();
    table.http_requests();
    table.compression();
    table.framing();
    table.stream_states();
    table.control_frames();
    table.cases
}

/// Valid calls whose frames are interleaved, split and padded at random, with frames between them
/// that a server must ignore.
pub(super) fn generated(rng: &mut SeededRng, id: u32) -> Case {
    let count = 1 + below(rng, STREAMS as usize);
    let calls: Vec<u32> = (id..).step_by(2).take(count).collect();
    let mut frames = Burst::default();
    let mut unopened = calls.iter().copied();
    let mut bodies: Vec<(u32, Vec<u8>)> = Vec::new();
    loop {
        if (bodies.is_empty() || rng.one_in(3))
            && let Some(stream) = unopened.next()
        {
            frames = generated_headers(rng, frames, stream);
            bodies.push((stream, range()));
        }
        if bodies.is_empty() {
            break;
        }
        let index = below(rng, bodies.len());
        let (stream, body) = &mut bodies[index];
        frames = match below(rng, 8) {
            0 => frames.frame(UNKNOWN, rng.below(256) as u8, *stream, b"ignored"),
            1 => frames.frame(PRIORITY, 0, *stream, &[0, 0, 0, 0, 7]),
            2 => frames.window(*pick(rng, &[0, *stream]), 1 + rng.below(1000) as u32),
            3 => frames.settings(&[(INITIAL_WINDOW_SIZE, 1000 + rng.below(100_000) as u32)]),
            _ => frames,
        };
        let part: Vec<u8> = body.drain(..below(rng, body.len() + 1)).collect();
        let end = body.is_empty() && rng.one_in(2);
        let (flags, payload) = maybe_padded(rng, part);
        frames = frames.frame(DATA, flags | u8::from(end), *stream, &payload);
        if end {
            bodies.remove(index);
        }
    }
    Case { name: format!("{count} generated calls"), frames, calls }
}

fn generated_headers(rng: &mut SeededRng, mut frames: Burst, stream: u32) -> Burst {
    let long = "v".repeat(below(rng, 3000));
    let mut fields = call_headers(RANGE).to_vec();
    fields[3].1 = *pick(rng, &["x", "127.0.0.1:2379", "#initially=[http://a:1]"]);
    fields.push(("x-long", &long));
    for part in [0..4, 4..fields.len()] {
        for index in part.clone() {
            fields.swap(index, part.start + below(rng, part.len()));
        }
    }
    let mut rest = Vec::new();
    if rng.one_in(4) {
        rest = integer(0x20, 5, *pick(rng, &[0, 100, 4096]));
    }
    for (name, value) in fields {
        rest.extend(literal(*pick(rng, &[0, 0x10, 0x40]), name, value));
    }
    let mut kind = HEADERS;
    let mut flags = 0;
    loop {
        let length = if rng.one_in(2) { rest.len() } else { 1 + below(rng, rest.len()) };
        let mut payload: Vec<u8> = rest.drain(..length).collect();
        if kind == HEADERS {
            let priority = rng.one_in(3);
            if priority {
                payload.splice(..0, [0x80, 0, 0, 0, 255]);
            }
            (flags, payload) = maybe_padded(rng, payload);
            flags |= if priority { HAS_PRIORITY } else { 0 };
        }
        if rest.is_empty() {
            return frames.frame(kind, flags | END_HEADERS, stream, &payload);
        }
        frames = frames.frame(kind, flags, stream, &payload);
        kind = CONTINUATION;
        flags = 0;
    }
}

/// The flags and the payload of a frame.
fn maybe_padded(rng: &mut SeededRng, content: Vec<u8>) -> (u8, Vec<u8>) {
    if rng.one_in(3) { (PADDED, padded(&content, rng.below(256) as u8)) } else { (0, content) }
}

fn padded(content: &[u8], padding: u8) -> Vec<u8> {
    [&[padding], content, &vec![0; padding.into()]].concat()
}

fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Burst {
    Burst::default().frame(kind, flags, stream, payload)
}

struct Table {
    id: u32,
    cases: Vec<Case>,
}

impl Table {
    /// Adds frames that contain a complete request on the stream `id`.
    fn call(&mut self, name: impl Into<String>, frames: Burst) {
        let name = name.into();
        let calls = vec![self.id];
        self.cases.push(Case { name, frames, calls });
    }

    /// Adds frames that need no response.
    fn other(&mut self, name: impl Into<String>, frames: Burst) {
        let name = name.into();
        let calls = Vec::new();
        self.cases.push(Case { name, frames, calls });
    }

    /// Adds a range with this header block.
    fn range_with(&mut self, name: impl Into<String>, block: &[u8]) {
        self.call(name, frame(HEADERS, END_HEADERS, self.id, block).body(self.id));
    }

    fn header_values(&mut self) {
        let authorities = [
            // Go clients 3.5.0, and 3.5.9 with an endpoint that ends in a slash.
            "#initially=[http://127.0.0.1:2379]",
            "127.0.0.1:2379/",
            "",
            "unix:///run/x",
            "http://127.0.0.1:2379/",
            "user@host",
            "[::1",
            "a b",
            "ü",
        ];
        let paths = ["", "*", &RANGE[1..], "//", "/etcdserverpb.KV/Range?a"];
        let types = [
            "application/grpc+proto",
            "application/grpc;a=b",
            "application/grpc+",
            "APPLICATION/GRPC",
            "",
        ];
        for (name, values) in [
            (":authority", &authorities[..]),
            (":scheme", &["https", "", "a b", "unix", "HTTP"]),
            (":method", &["GET", "PUT", "post", "", "CONNECT", "HEAD"]),
            (":path", &paths),
            ("te", &["gzip", "", "trailers, deflate", "Trailers"]),
            ("content-type", &types),
        ] {
            for value in values {
                let fields = call_headers(RANGE).map(|(other, usual)| {
                    if other == name { (name, *value) } else { (other, usual) }
                });
                self.range_with(format!("{name} is {value:?}"), &block(&fields));
            }
        }
    }

    fn header_lists(&mut self) {
        let usual = call_headers(RANGE);
        for (index, (name, _)) in usual.into_iter().enumerate() {
            let mut fields = usual.to_vec();
            let field = fields.remove(index);
            self.range_with(format!("{name} is missing"), &block(&fields));
            fields.push(field);
            self.range_with(format!("{name} is last"), &block(&fields));
            let mut fields = usual.to_vec();
            fields.insert(index, field);
            self.range_with(format!("{name} twice"), &block(&fields));
        }
        let mut fields = usual.to_vec();
        fields.remove(3);
        fields.push(("host", "x"));
        self.range_with("host in place of :authority", &block(&fields));
        for field in [(":protocol", "x"), (":status", "200"), (":unknown", "x")] {
            let fields = [&[field][..], &usual].concat();
            self.range_with(format!("{field:?} first"), &block(&fields));
        }
        let length = range().len().to_string();
        let long = "v".repeat(10_000);
        for more in [
            &[("host", "other")][..],
            &[("host", "a"), ("host", "b")],
            &[("connection", "close")],
            &[("keep-alive", "1")],
            &[("proxy-connection", "close")],
            &[("transfer-encoding", "chunked")],
            &[("upgrade", "h2c")],
            &[("content-length", &length)],
            &[("content-length", "0")],
            &[("content-length", "1000")],
            &[("content-length", "many")],
            &[("content-type", "text/plain")],
            &[("expect", "100-continue")],
            &[("trailer", "x")],
            &[("cookie", "a=1"), ("cookie", "b=2")],
            &[("grpc-timeout", "1H")],
            &[("grpc-timeout", "soon")],
            &[("grpc-encoding", "identity")],
            &[("grpc-encoding", "")],
            &[("grpc-status", "3")],
            &[("x-bin", "YQ"), ("y-bin", "YQ==")],
            &[("x-bin", "!")],
            &[("Upper", "x")],
            &[("", "x")],
            &[("a b", "x")],
            &[("!#$%&'*+-.^_`|~", "x")],
            &[("x", "")],
            &[("x", " a\tb ")],
            &[("x", "ü")],
            &[("x", "a\nb")],
            &[("x", "\0")],
            &[("x", &long)],
            &[("x", "y"); 300],
        ] {
            let name: String = format!("also {more:?}").chars().take(60).collect();
            self.range_with(name, &block(&[&usual[..], more].concat()));
        }
        self.range_with("no headers", &[]);
    }

    /// etcd serves these only on [`Port::Tls`].
    fn http_requests(&mut self) {
        let get = [(":method", "GET"), (":scheme", "https"), (":path", "/version")];
        for more in [
            &[][..],
            &[(":authority", "x")],
            &[(":authority", "")],
            &[(":authority", "#initially=[http://127.0.0.1:2379]")],
            &[(":authority", "x"), ("host", "y")],
            &[("host", "x"), ("te", "trailers")],
            &[("host", "x"), ("te", "gzip")],
            &[("host", "x"), ("content-length", "5")],
        ] {
            let block = block(&[&get[..], more].concat());
            let frames = frame(HEADERS, END_HEADERS | END_STREAM, self.id, &block);
            self.call(format!("GET with {more:?}"), frames);
        }
    }

    fn compression(&mut self) {
        let usual = block(&call_headers(RANGE));
        let resize = |size| integer(0x20, 5, size);
        let indexed = literal(0x40, "x", "y");
        let too_large = literal(0x40, "x", &"v".repeat(5000));
        let none = Vec::new;
        let newest = vec![0x80 | 62];
        for (name, before, after) in [
            ("table size 0", resize(0), none()),
            ("table size 4096", resize(4096), none()),
            ("table size 4097", resize(4097), none()),
            ("two table sizes", [resize(0), resize(4096)].concat(), none()),
            ("three table sizes", [resize(0), resize(9), resize(99)].concat(), none()),
            ("table size at the end", resize(0), resize(4096)),
            ("table size after an entry", resize(4096), [&indexed[..], &resize(0)].concat()),
            ("an entry and its index", resize(4096), [&indexed[..], &newest].concat()),
            ("an entry in a table of size 0", resize(0), [&indexed[..], &newest].concat()),
            ("an entry that exceeds the table", none(), too_large),
            ("index 0", none(), vec![0x80]),
            ("index 1000", none(), integer(0x80, 7, 1000)),
            ("an integer with leading zeros", none(), vec![0x0f, 0x84, 0x80, 0x80, 0, 0]),
            ("an integer that overflows", none(), vec![0xff; 12]),
            ("an incomplete field", none(), vec![0, 5, b'x']),
            ("Huffman code", none(), vec![0, 1, b'x', 0x81, 0x1f]),
            ("empty Huffman code", none(), vec![0, 1, b'x', 0x80]),
            ("Huffman code padded with zeros", none(), vec![0, 1, b'x', 0x81, 0x18]),
            ("Huffman code with long padding", none(), vec![0, 1, b'x', 0x82, 0x1f, 0xff]),
        ] {
            self.range_with(name, &[before, usual.clone(), after].concat());
        }
        // The table must also take the entries of a request that is rejected.
        let id = self.id;
        let next = self.id + 2;
        let rejected = [&resize(4096)[..], &usual, &indexed, &block(&[("connection", "x")])];
        let frames = frame(HEADERS, END_HEADERS | END_STREAM, id, &rejected.concat())
            .frame(HEADERS, END_HEADERS, next, &[usual, newest].concat())
            .body(next);
        self.cases.push(Case {
            name: "an entry of a rejected request".to_owned(),
            frames,
            calls: vec![id, next],
        });
    }

    fn framing(&mut self) {
        let id = self.id;
        let usual = block(&call_headers(RANGE));
        let open = || Burst::default().call(id, RANGE);
        let depends_on = |stream: u32| [&stream.to_be_bytes()[..], &[16], &usual].concat();
        for (name, flags, payload) in [
            ("no padding", PADDED, padded(&usual, 0)),
            ("most padding", PADDED, padded(&usual, 255)),
            ("padding that is not zero", PADDED, [&[1], &usual[..], &[7]].concat()),
            ("too much padding", PADDED, [&[255], &usual[..]].concat()),
            ("no length of the padding", PADDED, Vec::new()),
            ("a priority", HAS_PRIORITY, depends_on(id + 1000)),
            ("a dependency on itself", HAS_PRIORITY, depends_on(id)),
            ("half a priority", HAS_PRIORITY, vec![0; 3]),
            ("unknown flags", 0xd2, usual.clone()),
        ] {
            let frames = frame(HEADERS, END_HEADERS | flags, id, &payload).body(id);
            self.call(format!("HEADERS with {name}"), frames);
        }
        for (name, flags, payload) in [
            ("most padding", PADDED, padded(&range(), 255)),
            ("too much padding", PADDED, [&[255], &range()[..]].concat()),
            ("no length of the padding", PADDED, Vec::new()),
            ("unknown flags", 0xf6, range()),
            ("half a message", 0, range()[..7].to_vec()),
            ("two messages", 0, range().repeat(2)),
            ("no message", 0, Vec::new()),
        ] {
            let frames = open().frame(DATA, END_STREAM | flags, id, &payload);
            self.call(format!("DATA with {name}"), frames);
        }
        let reserved = id | 1 << 31;
        self.call("the reserved bit", Burst::default().call(reserved, RANGE).body(reserved));
        let empty = (0..200).fold(open(), |frames, _| frames.frame(DATA, 0, id, &[]));
        self.call("200 empty DATA frames", empty.body(id));

        let (first, second) = usual.split_at(20);
        let begun = || frame(HEADERS, 0, id, first);
        let empty = (0..20).fold(begun(), |frames, _| frames.frame(CONTINUATION, 0, id, &[]));
        for (name, frames) in [
            ("HEADERS", begun()),
            ("empty ones", empty),
            ("PING", begun().frame(PING, 0, 0, &[0; 8])),
            ("an unknown frame", begun().frame(UNKNOWN, 0, id, &[])),
            ("one of another stream", begun().frame(CONTINUATION, 0, id + 2, &[])),
            ("END_HEADERS", open()),
        ] {
            let frames = frames.frame(CONTINUATION, END_HEADERS, id, second).body(id);
            self.call(format!("CONTINUATION after {name}"), frames);
        }
        let frames = frame(HEADERS, 0, id, &[]).frame(CONTINUATION, END_HEADERS, id, &usual);
        self.call("all headers in CONTINUATION", frames.body(id));
        let frames =
            usual.chunks(1).skip(1).fold(frame(HEADERS, 0, id, &usual[..1]), |frames, byte| {
                frames.frame(CONTINUATION, 0, id, byte)
            });
        let frames = frames.frame(CONTINUATION, END_HEADERS, id, &[]).body(id);
        self.call("one CONTINUATION for each byte", frames);
        let frames = open().frame(DATA, 0, id, &range());
        let trailers = block(&[("x", "y")]);
        self.call("trailers", frames.frame(HEADERS, END_HEADERS | END_STREAM, id, &trailers));
    }

    /// Each kind of frame on a stream in each state.
    fn stream_states(&mut self) {
        let id = self.id;
        let watch = || Burst::default().call(id, WATCH);
        let request = block(&call_headers(RANGE));
        let trailers = block(&[("x", "y")]);
        let whole = END_HEADERS | END_STREAM;
        for (state, before, stream) in [
            ("stream 0", Burst::default(), 0),
            ("an idle stream", Burst::default(), id + 2),
            ("an even stream", Burst::default(), id + 1),
            ("a skipped stream", Burst::default().call(id + 2, WATCH), id),
            ("an open stream", watch(), id),
            ("a half-closed stream", watch().frame(DATA, END_STREAM, id, &[]), id),
            ("a reset stream", watch().frame(RST_STREAM, 0, id, &CANCEL), id),
            ("a closed stream", Burst::default(), id - 2),
        ] {
            let on_itself = [&stream.to_be_bytes()[..], &[0]].concat();
            for (name, kind, flags, payload) in [
                ("DATA", DATA, 0, &[0][..]),
                ("empty DATA", DATA, END_STREAM, &[]),
                ("a request", HEADERS, whole, &request),
                ("trailers", HEADERS, whole, &trailers),
                ("trailers without an end", HEADERS, END_HEADERS, &trailers),
                ("PRIORITY", PRIORITY, 0, &[0, 0, 0, 0, 1]),
                ("a dependency on itself", PRIORITY, 0, &on_itself),
                ("a short PRIORITY", PRIORITY, 0, &[0; 4]),
                ("RST_STREAM", RST_STREAM, 0, &[0xff; 4]),
                ("a window of 1", WINDOW_UPDATE, 0, &[0, 0, 0, 1]),
                ("a window of 0", WINDOW_UPDATE, 0, &[0; 4]),
                ("too large a window", WINDOW_UPDATE, 0, &LARGEST.to_be_bytes()),
                ("PUSH_PROMISE", PUSH_PROMISE, END_HEADERS, &[0, 0, 0, 2]),
                ("an unknown frame", UNKNOWN, 0xff, b"ignored"),
            ] {
                let frames = Burst(before.0.clone()).frame(kind, flags, stream, payload);
                self.other(format!("{name} on {state}"), frames);
            }
        }
    }

    fn control_frames(&mut self) {
        let id = self.id;
        for settings in [
            &[][..],
            &[(0, 1), (0xff, 1), (0xfe03, 1)],
            &[(HEADER_TABLE_SIZE, 0)],
            &[(HEADER_TABLE_SIZE, u32::MAX)],
            &[(2, 1)],
            &[(2, 2)],
            &[(3, 0)],
            &[(INITIAL_WINDOW_SIZE, 0), (INITIAL_WINDOW_SIZE, 65_535)],
            &[(INITIAL_WINDOW_SIZE, LARGEST)],
            &[(INITIAL_WINDOW_SIZE, LARGEST + 1)],
            &[(5, 0)],
            &[(5, 16_383)],
            &[(5, (1 << 24) - 1)],
            &[(5, 1 << 24)],
            &[(6, 8192)],
            &[(8, 2)],
            &[(9, 2)],
            &[(0xff, 0); 200],
        ] {
            let name: String = format!("settings {settings:?}").chars().take(60).collect();
            self.other(name, Burst::default().settings(settings));
        }
        for (name, kind, flags, stream, payload) in [
            ("an acknowledgement of no settings", SETTINGS, ACK, 0, &[][..]),
            ("an acknowledgement with settings", SETTINGS, ACK, 0, &[0; 6]),
            ("half a setting", SETTINGS, 0, 0, &[0; 3]),
            ("SETTINGS on a stream", SETTINGS, 0, id, &[]),
            ("PING", PING, 0xfe, 0, &[7; 8]),
            ("an answer to no PING", PING, ACK, 0, &[7; 8]),
            ("a short PING", PING, 0, 0, &[7; 7]),
            ("PING on a stream", PING, 0, id, &[7; 8]),
            ("GOAWAY", GOAWAY, 0, 0, &[0; 8]),
            ("GOAWAY with an error", GOAWAY, 0, 0, &[1; 20]),
            ("a short GOAWAY", GOAWAY, 0, 0, &[0; 7]),
            ("GOAWAY on a stream", GOAWAY, 0, id, &[0; 8]),
            ("a short RST_STREAM", RST_STREAM, 0, id - 2, &[0; 3]),
            ("a short WINDOW_UPDATE", WINDOW_UPDATE, 0, 0, &[1; 3]),
            ("a window with the reserved bit", WINDOW_UPDATE, 0, 0, &[0x80, 0, 0, 1]),
            ("PRIORITY_UPDATE", 0x10, 0, 0, b"\0\0\0\x01u=1"),
            ("the largest unknown frame", UNKNOWN, 0, 0, &[0; 16_384]),
        ] {
            self.other(name, frame(kind, flags, stream, payload));
        }
        let window = |frames: Burst, size| frames.settings(&[(INITIAL_WINDOW_SIZE, size)]);
        let blocked = || window(Burst::default(), 0).call(id, RANGE).body(id);
        self.call("a window that settings open", window(blocked(), 65_535));
        let bytewise = (0..100).fold(blocked(), |frames, _| frames.window(id, 1));
        self.call("a window that opens by single bytes", window(bytewise, 65_535));
        // Settings that overflow a window are not compared: Go notices that only at its next write.
    }
}
