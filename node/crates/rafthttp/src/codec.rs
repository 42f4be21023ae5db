//! The two framings of a stream, `message` and `msgapp v2`.
//!
//! ```text
//! message    ┌ size u64 ┐┌ Message ┐ …                 a link heartbeat is an empty MsgHeartbeat
//!
//! msgapp v2  ┌0┐                                       link heartbeat
//!            ┌1┐┌ count u64 ┐( size u64, Entry )*┌ commit u64 ┐
//!            ┌2┐┌ size u64 ┐┌ Message ┐
//! ```
//!
//! Numbers are big-endian. Type 1 of msgapp v2 omits the term, the previous index and the previous
//! term: both ends keep them from the previous message. This state belongs to one connection and
//! starts at zero; if it were kept for the next connection, entries would silently get wrong
//! indexes. The decoder therefore also compares each entry's own index with the expected one.

use bytes::{BufMut, Bytes, BytesMut};
use prost::Message as _;
use raftpb::{Entry, MemberId, Message, MessageType};

use crate::message_size::{ENTRIES_MAX, read_message};
use crate::read_buffer::ReadBuffer;

/// Memory of an entry in addition to its encoded bytes. It is counted, so that the limit also holds
/// for a frame of a million empty entries.
const ENTRY_OVERHEAD_BYTES: usize = 64;

/// Entries for which memory is reserved when a peer announces them; more is allocated as they
/// arrive.
const ENTRIES_RESERVED_MAX: usize = 1024;

/// A violation of the framing. The connection and the state of its codec must be dropped.
#[derive(Clone, Debug, thiserror::Error, PartialEq, Eq)]
pub enum Error {
    #[error("{what} of {size} bytes is larger than the limit of {limit} bytes")]
    TooLarge { what: &'static str, size: u64, limit: usize },
    #[error("message with {entries} entries, expected at most {ENTRIES_MAX}")]
    TooManyEntries { entries: u64 },
    #[error("unknown type {0} in a msgapp v2 stream, expected 0, 1 or 2")]
    UnknownType(u8),
    #[error("unreadable {what}: {reason}")]
    Unreadable { what: &'static str, reason: String },
    /// The index of an entry does not follow from the previous message.
    #[error(
        "entry has index {found}, expected {expected}: the sender and the receiver have different states"
    )]
    Misplaced { found: u64, expected: u64 },
}

/// One of the two streams between peers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum StreamKind {
    /// `/raft/stream/msgapp`: appends only, framing msgapp v2.
    MsgApp,
    /// `/raft/stream/message`: everything else, framing message.
    Message,
}

impl StreamKind {
    /// The path before the ID of the dialling member.
    pub fn path(self) -> &'static str {
        match self {
            StreamKind::MsgApp => "/raft/stream/msgapp",
            StreamKind::Message => "/raft/stream/message",
        }
    }

    /// The name in etcd's log.
    pub fn name(self) -> &'static str {
        match self {
            StreamKind::MsgApp => "stream MsgApp v2",
            StreamKind::Message => "stream Message",
        }
    }
}

/// The message that keeps a connection alive. Raft's messages always have `from` and `to`.
pub(crate) fn link_heartbeat() -> Message {
    Message { msg_type: MessageType::MsgHeartbeat as i32, ..Message::default() }
}

/// Whether this is [`link_heartbeat`].
pub(crate) fn is_link_heartbeat(message: &Message) -> bool {
    message.msg_type == MessageType::MsgHeartbeat as i32 && message.from == 0 && message.to == 0
}

/// Encodes the messages of one connection.
#[derive(Debug)]
pub enum Encoder {
    /// For [`StreamKind::Message`].
    Message,
    /// For [`StreamKind::MsgApp`], with the state of the decoder at the other end.
    MsgApp {
        /// Term of the last full message.
        term: u64,
        /// Index of the last entry sent.
        index: u64,
    },
}

impl Encoder {
    /// The encoder of a new connection.
    pub fn new(kind: StreamKind) -> Encoder {
        match kind {
            StreamKind::Message => Encoder::Message,
            StreamKind::MsgApp => Encoder::MsgApp { term: 0, index: 0 },
        }
    }

    /// Appends the frame of `message` to `out`.
    pub fn encode(&mut self, message: &Message, out: &mut BytesMut) {
        match self {
            Encoder::Message => put_sized(message, out),
            Encoder::MsgApp { term, index } => {
                if is_link_heartbeat(message) {
                    out.put_u8(0);
                    return;
                }
                let continues = *index == message.index
                    && *term == message.log_term
                    && message.log_term == message.term;
                if continues {
                    out.put_u8(1);
                    out.put_u64(message.entries.len() as u64);
                    for entry in &message.entries {
                        put_sized(entry, out);
                    }
                    out.put_u64(message.commit);
                    *index += message.entries.len() as u64;
                } else {
                    out.put_u8(2);
                    put_sized(message, out);
                    *term = message.term;
                    *index = last_index(message);
                }
            }
        }
    }
}

/// Writes `size u64, message` to `out`; a snapshot POST begins with it too.
pub(crate) fn put_sized(message: &impl prost::Message, out: &mut BytesMut) {
    let size = message.encoded_len();
    out.reserve(8 + size);
    out.put_u64(size as u64);
    message.encode(out).expect("a BytesMut grows as needed");
}

fn last_index(message: &Message) -> u64 {
    message.entries.last().map_or(message.index, |entry| entry.index)
}

/// Decodes the messages of one connection. Add bytes with [`Decoder::push`], then call
/// [`Decoder::next`] until it returns `None`. Drop the decoder after an error.
#[derive(Debug)]
pub struct Decoder {
    buffer: ReadBuffer,
    limit: usize,
    framing: Framing,
}

#[derive(Debug)]
enum Framing {
    Message { size: Option<usize> },
    MsgApp(Box<MsgAppState>),
}

/// The state of msgapp v2, and the position in the current frame.
#[derive(Debug)]
struct MsgAppState {
    local: MemberId,
    remote: MemberId,
    term: u64,
    index: u64,
    step: Step,
    /// The message of type 1 that is being decoded.
    building: Message,
    /// The memory of `building`.
    building_bytes: usize,
}

#[derive(Clone, Copy, Debug)]
enum Step {
    Type,
    Count,
    EntrySize { left: u64 },
    Entry { left: u64, size: usize },
    Commit,
    MessageSize,
    Message { size: usize },
}

impl Decoder {
    /// The decoder of a new connection. `local` and `remote` become `to` and `from` of messages of
    /// type 1; `limit` is the largest message in bytes.
    pub fn new(kind: StreamKind, local: MemberId, remote: MemberId, limit: usize) -> Decoder {
        let framing = match kind {
            StreamKind::Message => Framing::Message { size: None },
            StreamKind::MsgApp => Framing::MsgApp(Box::new(MsgAppState {
                local,
                remote,
                term: 0,
                index: 0,
                step: Step::Type,
                building: Message::default(),
                building_bytes: 0,
            })),
        };
        Decoder { buffer: ReadBuffer::default(), limit, framing }
    }

    /// Adds received bytes.
    pub fn push(&mut self, bytes: Bytes) {
        self.buffer.push(bytes);
    }

    /// The remaining bytes. After the message of a snapshot POST they are the beginning of the
    /// database.
    pub(crate) fn take_rest(&mut self) -> Bytes {
        self.buffer.take_rest()
    }

    /// The next complete message; also link heartbeats.
    #[expect(
        clippy::should_implement_trait,
        reason = "None means not yet, not the end, so this is no iterator"
    )]
    pub fn next(&mut self) -> Result<Option<Message>, Error> {
        match &mut self.framing {
            Framing::Message { size } => next_sized(&mut self.buffer, size, self.limit),
            Framing::MsgApp(state) => state.next(&mut self.buffer, self.limit),
        }
    }
}

fn next_sized(
    buffer: &mut ReadBuffer,
    expected: &mut Option<usize>,
    limit: usize,
) -> Result<Option<Message>, Error> {
    let size = match *expected {
        Some(size) => size,
        None => {
            let Some(announced) = buffer.take_u64() else {
                return Ok(None);
            };
            *expected.insert(within("message", announced, limit)?)
        }
    };
    let Some(bytes) = buffer.take(size) else {
        return Ok(None);
    };
    *expected = None;
    read_message(bytes, limit).map(Some)
}

impl MsgAppState {
    fn next(&mut self, buffer: &mut ReadBuffer, limit: usize) -> Result<Option<Message>, Error> {
        loop {
            match self.step {
                Step::Type => {
                    let Some(kind) = buffer.take_u8() else {
                        return Ok(None);
                    };
                    match kind {
                        0 => return Ok(Some(link_heartbeat())),
                        1 => self.step = Step::Count,
                        2 => self.step = Step::MessageSize,
                        other => return Err(Error::UnknownType(other)),
                    }
                }
                Step::Count => {
                    let Some(count) = buffer.take_u64() else {
                        return Ok(None);
                    };
                    let least = count.saturating_mul(ENTRY_OVERHEAD_BYTES as u64);
                    within("append", least, limit)?;
                    if count > ENTRIES_MAX {
                        return Err(Error::TooManyEntries { entries: count });
                    }
                    self.building_bytes = 0;
                    self.building = Message {
                        msg_type: MessageType::MsgApp as i32,
                        from: self.remote.0,
                        to: self.local.0,
                        term: self.term,
                        log_term: self.term,
                        index: self.index,
                        entries: Vec::with_capacity((count as usize).min(ENTRIES_RESERVED_MAX)),
                        ..Message::default()
                    };
                    self.step = Step::after_entry(count);
                }
                Step::EntrySize { left } => {
                    let Some(size) = buffer.take_u64() else {
                        return Ok(None);
                    };
                    let total =
                        size.saturating_add((self.building_bytes + ENTRY_OVERHEAD_BYTES) as u64);
                    self.building_bytes = within("append", total, limit)?;
                    self.step = Step::Entry { left, size: size as usize };
                }
                Step::Entry { left, size } => {
                    let Some(bytes) = buffer.take(size) else {
                        return Ok(None);
                    };
                    let entry = Entry::decode(bytes).map_err(|error| Error::Unreadable {
                        what: "entry",
                        reason: error.to_string(),
                    })?;
                    let expected = self.index.wrapping_add(1);
                    if entry.index != expected {
                        return Err(Error::Misplaced { found: entry.index, expected });
                    }
                    self.index = expected;
                    self.building.entries.push(entry);
                    self.step = Step::after_entry(left - 1);
                }
                Step::Commit => {
                    let Some(commit) = buffer.take_u64() else {
                        return Ok(None);
                    };
                    self.step = Step::Type;
                    self.building.commit = commit;
                    return Ok(Some(std::mem::take(&mut self.building)));
                }
                Step::MessageSize => {
                    let Some(announced) = buffer.take_u64() else {
                        return Ok(None);
                    };
                    let size = within("message", announced, limit)?;
                    self.step = Step::Message { size };
                }
                Step::Message { size } => {
                    let Some(bytes) = buffer.take(size) else {
                        return Ok(None);
                    };
                    let message = read_message(bytes, limit)?;
                    self.step = Step::Type;
                    self.term = message.term;
                    self.index = last_index(&message);
                    return Ok(Some(message));
                }
            }
        }
    }
}

impl Step {
    fn after_entry(left: u64) -> Step {
        if left == 0 { Step::Commit } else { Step::EntrySize { left } }
    }
}

pub(crate) fn within(what: &'static str, size: u64, limit: usize) -> Result<usize, Error> {
    match usize::try_from(size) {
        Ok(small) if small <= limit => Ok(small),
        _ => Err(Error::TooLarge { what, size, limit }),
    }
}

#[cfg(test)]
#[path = "codec_tests.rs"]
mod tests;
