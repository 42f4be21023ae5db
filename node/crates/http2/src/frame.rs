//! The layout of frames (RFC 9113 §4.1 and §6).

/// The first bytes that a client sends (RFC 9113 §3.4).
/// [`Connection::receive`](crate::Connection::receive) expects them too.
pub const PREFACE: &[u8; 24] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

pub(crate) const HEADER_BYTES: usize = 9;

/// The largest payload in both directions: the default of the protocol, which every peer accepts
/// (RFC 9113 §4.2).
pub(crate) const PAYLOAD_BYTES_MAX: usize = 16_384;

/// The size of each window before SETTINGS and WINDOW_UPDATE (RFC 9113 §6.9.2).
pub(crate) const WINDOW_BYTES_DEFAULT: u32 = 65_535;

/// The largest window (RFC 9113 §6.9.1) and the largest stream identifier (§5.1.1); also the mask
/// of both.
pub(crate) const U31_MAX: u32 = (1 << 31) - 1;

/// The types of frames.
pub(crate) mod kind {
    pub(crate) const DATA: u8 = 0;
    pub(crate) const HEADERS: u8 = 1;
    pub(crate) const PRIORITY: u8 = 2;
    pub(crate) const RST_STREAM: u8 = 3;
    pub(crate) const SETTINGS: u8 = 4;
    pub(crate) const PUSH_PROMISE: u8 = 5;
    pub(crate) const PING: u8 = 6;
    pub(crate) const GOAWAY: u8 = 7;
    pub(crate) const WINDOW_UPDATE: u8 = 8;
    pub(crate) const CONTINUATION: u8 = 9;
}

/// The flags of frames.
pub(crate) mod flag {
    pub(crate) const END_STREAM: u8 = 1;
    pub(crate) const ACK: u8 = 1;
    pub(crate) const END_HEADERS: u8 = 4;
    pub(crate) const PADDED: u8 = 8;
    pub(crate) const PRIORITY: u8 = 32;
}

/// The identifiers of settings (RFC 9113 §6.5.2).
pub(crate) mod setting {
    pub(crate) const HEADER_TABLE_SIZE: u16 = 1;
    pub(crate) const ENABLE_PUSH: u16 = 2;
    pub(crate) const MAX_CONCURRENT_STREAMS: u16 = 3;
    pub(crate) const INITIAL_WINDOW_SIZE: u16 = 4;
    pub(crate) const MAX_FRAME_SIZE: u16 = 5;
    pub(crate) const MAX_HEADER_LIST_SIZE: u16 = 6;
}

/// The first bytes of a frame.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Header {
    pub(crate) length: usize,
    pub(crate) kind: u8,
    pub(crate) flags: u8,
    /// The stream, or 0 for the connection.
    pub(crate) id: u32,
}

impl Header {
    /// The header at the start of `bytes`, if it is complete.
    pub(crate) fn parse(bytes: &[u8]) -> Option<Header> {
        let [a, b, c, kind, flags, id @ ..] = *bytes.first_chunk::<HEADER_BYTES>()?;
        let length = u32::from_be_bytes([0, a, b, c]) as usize;
        // RFC 9113 §4.1: a receiver ignores the reserved bit before the identifier.
        Some(Header { length, kind, flags, id: u32::from_be_bytes(id) & U31_MAX })
    }

    pub(crate) fn encode(self) -> [u8; HEADER_BYTES] {
        let [_, a, b, c] = (self.length as u32).to_be_bytes();
        let [d, e, f, g] = self.id.to_be_bytes();
        [a, b, c, self.kind, self.flags, d, e, f, g]
    }

    pub(crate) fn has(self, flag: u8) -> bool {
        self.flags & flag != 0
    }

    /// How much of the payload must have arrived before the frame is handled. Data is passed on as
    /// it arrives, and a frame that is too large is an error at once.
    pub(crate) fn needed_bytes(self) -> usize {
        match self.kind {
            _ if self.length > PAYLOAD_BYTES_MAX => 0,
            // The length of the padding comes first, and shows where the data ends (RFC 9113 §6.1).
            kind::DATA => usize::from(self.has(flag::PADDED)).min(self.length),
            _ => self.length,
        }
    }
}

/// The number in the first four bytes, or 0 if there are fewer.
pub(crate) fn number(bytes: &[u8]) -> u32 {
    bytes.first_chunk().map_or(0, |bytes| u32::from_be_bytes(*bytes))
}
