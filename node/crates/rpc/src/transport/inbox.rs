//! The bytes of a request that have arrived over HTTP/2, and that its call has not taken yet.
//!
//! The window of the stream limits them, but a connection has thousands of streams. So they count as
//! memory of clients, as they do later in the call.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;

use crate::limits::memory::{self, Held, Level, Memory};
use crate::limits::unread::{Recipient, Unread};
use crate::status::Status;

/// A call takes its request in parts of at most this size, or of one frame.
const PART_BYTES_MAX: usize = 16 * 1024;

/// A small request with the five bytes of gRPC's prefix. It never fails for lack of memory.
const UNCOUNTED_BYTES_MAX: usize = memory::SMALL_BYTES_MAX + 5;

/// The unread input of one stream.
#[derive(Default)]
pub(crate) struct Inbox {
    /// The parts, except for the last.
    parts: VecDeque<Vec<u8>>,
    /// Small frames are appended to it, so that they need no more memory than their bytes.
    last_part: Vec<u8>,
    bytes: usize,
    /// The most that the inbox has had since it was empty.
    held: Held,
    /// Like an unread response, this lets the connection be closed when others need its memory.
    closable: Option<Bytes>,
    /// There was no memory for a part, so the whole input is dropped.
    failure: Option<Box<Status>>,
}

impl Inbox {
    /// Appends `data`, unless clients would then hold more than `level`.
    pub(crate) fn push(&mut self, data: &[u8], level: Level, memory: &Arc<Memory>) {
        if self.failure.is_some() {
            return;
        }
        self.bytes += data.len();
        if self.is_counted()
            && let Err(status) = self.held.grow_within(memory, level, self.bytes)
        {
            *self = Self { failure: Some(Box::new(status)), ..Self::default() };
        } else if self.last_part.is_empty() {
            self.last_part = data.to_vec();
        } else if data.is_empty() || self.last_part.len() + data.len() <= PART_BYTES_MAX {
            self.last_part.extend_from_slice(data);
        } else {
            let full = std::mem::replace(&mut self.last_part, data.to_vec());
            self.parts.push_back(full);
        }
    }

    /// Takes the oldest part, which is empty if there is none.
    ///
    /// # Errors
    /// `ResourceExhausted` if input was dropped.
    pub(crate) fn pop(&mut self) -> Result<Vec<u8>, Status> {
        if let Some(status) = &self.failure {
            return Err(Status::clone(status));
        }
        let part = match self.parts.pop_front() {
            Some(part) => part,
            None => std::mem::take(&mut self.last_part),
        };
        self.bytes -= part.len();
        if !self.is_counted() {
            self.held = Held::default();
            self.closable = None;
        }
        Ok(part)
    }

    /// Whether the call has taken all that has arrived.
    pub(crate) fn is_empty(&self) -> bool {
        self.bytes == 0
    }

    /// Whether the bytes count as memory of clients.
    pub(crate) fn is_counted(&self) -> bool {
        self.bytes > UNCOUNTED_BYTES_MAX
    }

    /// Lets the connection be closed if counted bytes stay for long while memory is short.
    pub(crate) fn mark_closable(&mut self, connection: &Recipient, unread: &Arc<Unread>) {
        if self.is_counted() && self.closable.is_none() {
            self.closable = Some(unread.until_received(Bytes::new(), connection.clone()));
        }
    }
}
