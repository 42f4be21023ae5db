//! The position in the input, and the checks that need only the header of a frame.

use crate::frame::{Header, PAYLOAD_BYTES_MAX, flag, kind};
use crate::{Close, Code, Event, Stream};

/// The result of one frame.
pub(crate) type Outcome = Result<Option<Event<'static>>, Close>;

/// The position in the input.
#[derive(Debug, Default)]
pub(crate) struct Reader {
    pub(crate) preface_bytes: usize,
    has_settings: bool,
    /// The start of a frame that cannot be handled yet.
    pub(crate) partial: Vec<u8>,
    /// The data that follows, and then the bytes that are discarded.
    pub(crate) body: Option<Body>,
    pub(crate) skipped_bytes: usize,
    pub(crate) continued: Option<Continued>,
    /// Since `receive` last returned `None`.
    pub(crate) work: usize,
}

/// The rest of the data of a DATA frame.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Body {
    pub(crate) stream: Stream,
    pub(crate) bytes: usize,
    pub(crate) end: bool,
}

/// The start of a header block.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Head {
    pub(crate) id: u32,
    pub(crate) end: bool,
    pub(crate) is_malformed: bool,
}

/// A header block that waits for CONTINUATION.
#[derive(Debug)]
pub(crate) struct Continued {
    pub(crate) head: Head,
    pub(crate) block: Vec<u8>,
    /// With the headers of the frames, so that empty ones count too.
    pub(crate) frame_bytes: usize,
}

impl Reader {
    /// Checks what a header alone shows. Both of Go's servers end the connection for these.
    pub(crate) fn check(&mut self, header: Header) -> Result<(), Close> {
        // RFC 9113 §6.1 to §6.10, each for its type. An unknown type has no rules (§5.5).
        let (is_length_valid, is_id_valid) = match header.kind {
            kind::DATA | kind::HEADERS | kind::CONTINUATION | kind::PUSH_PROMISE => {
                (true, header.id != 0)
            }
            // RFC 9113 §6.3 ends only the stream for a wrong length; Go ends the connection.
            kind::PRIORITY => (header.length == 5, header.id != 0),
            kind::RST_STREAM => (header.length == 4, header.id != 0),
            kind::SETTINGS if header.has(flag::ACK) => (header.length == 0, header.id == 0),
            kind::SETTINGS => (header.length.is_multiple_of(6), header.id == 0),
            kind::PING => (header.length == 8, header.id == 0),
            kind::GOAWAY => (header.length >= 8, header.id == 0),
            kind::WINDOW_UPDATE => (header.length == 4, true),
            _ => (true, true),
        };
        // RFC 9113 §4.2. For DATA, ending the stream would be enough; Go ends the connection
        // (§5.4.1 allows that). The payload of such a frame has not been read.
        if header.length > PAYLOAD_BYTES_MAX {
            return Err(Close::Violation(
                Code::FRAME_SIZE_ERROR,
                "a frame is longer than 16384 bytes",
            ));
        }
        // RFC 9113 §4.3: the frames of a block are contiguous. That excludes unknown types too
        // (§5.5).
        if let Some(continued) = &self.continued
            && (header.kind, header.id) != (kind::CONTINUATION, continued.head.id)
        {
            return violation("another frame interrupts a header block");
        }
        if !is_length_valid {
            return Err(Close::Violation(
                Code::FRAME_SIZE_ERROR,
                "a frame has the wrong length for its type",
            ));
        }
        if !is_id_valid {
            return violation("a frame has the wrong stream identifier for its type");
        }
        // RFC 9113 §3.4: SETTINGS is a part of the client's preface.
        if !std::mem::replace(&mut self.has_settings, true) && header.kind != kind::SETTINGS {
            return violation("the first frame is not SETTINGS");
        }
        Ok(())
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        self.partial.capacity()
            + self.continued.as_ref().map_or(0, |headers| headers.block.capacity())
    }
}

/// A connection error of the type PROTOCOL_ERROR.
pub(crate) fn violation<T>(text: &'static str) -> Result<T, Close> {
    Err(Close::Violation(Code::PROTOCOL_ERROR, text))
}
