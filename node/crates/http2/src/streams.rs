//! The state of each stream, in a table of slots.
//!
//! The caller's [`Stream`] has the slot. A frame has only the identifier; identifiers ascend, so a
//! sorted list finds the slot without a hash function that a client could attack.
//!
//! The states of RFC 9113 §5.1 are pairs of [`Response`] and [`State::has_request_ended`]. There is
//! no server push, so no stream is ever "reserved".
//!
//! ```text
//!                    the request continues                the request is complete
//!
//!        HEADERS    ┌─────────────────────┐  END_STREAM  ┌──────────────────────┐
//! idle ───────────▶ │ Open                │ ───────────▶ │ Open                 │
//!                   │  │ end is queued    │   received   │  │ end is queued     │
//!                   │  ▼                  │              │  ▼                   │
//!                   │ Ending              │ ───────────▶ │ Ending               │
//!                   │              "open" │              │ "half-closed remote" │
//!                   └──┬──────────────────┘              └──┬───────────────────┘
//!                      │ END_STREAM enters the output       │
//!                   ┌──▼──────────────────┐                 ▼
//!                   │ Ended               │ ───────────▶  closed: the slot is free
//!                   │ "half-closed local" │
//!                   └─────────────────────┘
//! ```
//!
//! HEADERS with END_STREAM starts in the right column. An end that need not wait skips `Ending`.
//! RST_STREAM, sent or received, closes a stream in any state. Idle and closed streams have no
//! state: an odd identifier that is not in the table is idle if it is above `last_id`.
//!
//! # Invariants
//!
//! - The caller gets events for a stream, and can send on it, only in [`Response::Open`].
//! - A slot is reused, but an identifier is not (RFC 9113 §5.1.1). Each access by a [`Stream`]
//!   compares both, so an old one never reaches the next stream in its slot.
//! - Until the request is complete or the response has `Ended`, the open, the released and the held
//!   bytes of a stream add up to the configured window. So no credit is lost, and none is created.

use std::collections::VecDeque;
use std::ops::{Index, IndexMut};

use bytes::Bytes;

use crate::frame::U31_MAX;
use crate::{Block, Stream};

/// A stream that is not closed.
#[derive(Debug, Default)]
pub(crate) struct State {
    /// 0 in a free slot.
    pub(crate) id: u32,
    pub(crate) response: Response,
    pub(crate) has_request_ended: bool,
    /// The caller has asked for the rules of HTTP.
    pub(crate) is_http: bool,
    /// The caller may have seen that the queue is not empty.
    pub(crate) is_waiting: bool,
    /// What remains of the request's `content-length`.
    pub(crate) length_left: Option<u64>,
    pub(crate) window: ReceiveWindow,
    /// Received bytes that the caller has not released.
    pub(crate) held_bytes: usize,
    /// The send window less the client's initial window. SETTINGS changes the windows of all
    /// streams by the same amount (RFC 9113 §6.9.2), which so takes one assignment.
    pub(crate) send_window_offset: i64,
    pub(crate) queue: VecDeque<Queued>,
    pub(crate) queued_bytes: usize,
}

/// The progress of a response.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Response {
    /// The caller can send.
    #[default]
    Open,
    /// Its end is in the queue.
    Ending,
    /// Its end is in the output, and the rest of the request is discarded.
    Ended,
}

/// A part of a response that waits for a window or for room in the output.
#[derive(Debug)]
pub(crate) enum Queued {
    Data { data: Bytes, end: bool },
    Headers { block: Block, end: bool },
}

/// A receive window, of a stream or of the connection.
#[derive(Debug, Default)]
pub(crate) struct ReceiveWindow {
    /// What the client may still send.
    pub(crate) open_bytes: i64,
    /// Released, but not yet announced. Negative after [`open_for`](Self::open_for).
    released_bytes: i64,
}

impl ReceiveWindow {
    pub(crate) fn new(bytes: u32) -> ReceiveWindow {
        ReceiveWindow { open_bytes: bytes.into(), released_bytes: 0 }
    }

    /// Returns the increment of a WINDOW_UPDATE if one is due: after a quarter of the window, or
    /// sooner if the caller holds most of it.
    pub(crate) fn release(&mut self, bytes: usize) -> Option<u32> {
        self.released_bytes += bytes as i64;
        // RFC 9113 §6.9.1 advises against small increments, and 0 is an error (§6.9). The
        // comparison is with what is still open, not with the whole window: a client that has used
        // its window up gets any credit at once, so it cannot stall.
        if self.released_bytes <= 0 || 3 * self.released_bytes < self.open_bytes {
            return None;
        }
        self.open_bytes += self.released_bytes;
        Some(std::mem::take(&mut self.released_bytes) as u32)
    }

    /// Returns the increment that lets the client send `bytes`, if it needs one. Later releases pay
    /// it back.
    pub(crate) fn open_for(&mut self, bytes: usize) -> Option<u32> {
        // RFC 9113 §6.9.1: the client would treat a larger window as an error.
        let increment = bytes.min(U31_MAX as usize) as i64 - self.open_bytes;
        if increment <= 0 {
            return None;
        }
        self.open_bytes += increment;
        self.released_bytes -= increment;
        Some(increment as u32)
    }
}

/// The streams of a connection.
#[derive(Debug, Default)]
pub(crate) struct Streams {
    slots: Vec<State>,
    free: Vec<u32>,
    /// Sorted. Closed streams are removed when they are the majority.
    by_id: Vec<Stream>,
    /// Streams that wait only for the connection's window or for room in the output.
    pub(crate) ready: SlotQueue,
    /// Streams whose queue has become empty.
    pub(crate) drained: SlotQueue,
}

impl Streams {
    pub(crate) fn len(&self) -> usize {
        self.slots.len() - self.free.len()
    }

    /// The number of slots, including the free ones.
    pub(crate) fn slots(&self) -> usize {
        self.slots.len()
    }

    /// Adds a stream whose identifier is above all earlier ones.
    pub(crate) fn insert(&mut self, state: State) -> Stream {
        // Removing each stream when it closes would move the rest of the list each time.
        if self.by_id.len() > 2 * self.len() + 16 {
            self.by_id.retain(|stream| self.slots[stream.slot()].id == stream.id);
        }
        let slot = self.free.pop().unwrap_or_else(|| {
            self.slots.push(State::default());
            self.slots.len() as u32 - 1
        });
        let stream = Stream { id: state.id, slot };
        self.slots[stream.slot()] = state;
        self.by_id.push(stream);
        stream
    }

    pub(crate) fn remove(&mut self, stream: Stream) -> State {
        self.free.push(stream.slot);
        std::mem::take(&mut self[stream])
    }

    pub(crate) fn get(&self, stream: Stream) -> Option<&State> {
        self.slots.get(stream.slot()).filter(|state| state.id == stream.id)
    }

    /// The stream in a slot, unless that is free.
    pub(crate) fn at(&self, slot: usize) -> Option<Stream> {
        let id = self.slots.get(slot)?.id;
        (id != 0).then_some(Stream { id, slot: slot as u32 })
    }

    pub(crate) fn find(&self, id: u32) -> Option<Stream> {
        let stream = match self.by_id.last()? {
            // DATA usually follows its HEADERS directly.
            last if last.id == id => *last,
            _ => self.by_id[self.by_id.binary_search_by_key(&id, |stream| stream.id).ok()?],
        };
        // The list also has closed streams.
        self.get(stream).map(|_| stream)
    }

    /// Frees the slots after the last one in use, and the queues that are empty.
    pub(crate) fn shrink(&mut self) {
        // First, because a closed stream in the list may point to a slot that is cut off below.
        self.by_id.retain(|stream| self.slots[stream.slot()].id == stream.id);
        let used = self.by_id.iter().map(|stream| stream.slot + 1).max().unwrap_or(0);
        self.slots.truncate(used as usize);
        self.free.retain(|slot| *slot < used);
        self.slots.iter_mut().for_each(|state| state.queue.shrink_to_fit());
        self.slots.shrink_to_fit();
        self.free.shrink_to_fit();
        self.by_id.shrink_to_fit();
        for queue in [&mut self.ready, &mut self.drained] {
            // A queue may keep slots that are cut off: `at` returns `None` for them.
            if queue.order.is_empty() {
                *queue = SlotQueue::default();
            }
        }
    }

    #[cfg(test)]
    pub(crate) fn memory_bytes(&self) -> usize {
        let queued: usize = self.slots.iter().map(|state| state.queue.capacity()).sum();
        let lists = [&self.ready, &self.drained]
            .map(|queue| 4 * queue.order.capacity() + queue.contains.capacity());
        self.slots.capacity() * size_of::<State>()
            + queued * size_of::<Queued>()
            + 4 * self.free.capacity()
            + 8 * self.by_id.capacity()
            + lists.iter().sum::<usize>()
    }
}

impl Index<Stream> for Streams {
    type Output = State;

    fn index(&self, stream: Stream) -> &State {
        let state = &self.slots[stream.slot()];
        assert_eq!(state.id, stream.id, "the stream is closed");
        state
    }
}

impl IndexMut<Stream> for Streams {
    fn index_mut(&mut self, stream: Stream) -> &mut State {
        let state = &mut self.slots[stream.slot()];
        assert_eq!(state.id, stream.id, "the stream is closed");
        state
    }
}

/// A queue that has each slot at most once, so that streams that come and go cannot make it grow.
/// A slot may have another stream, or none, by the time it is taken.
#[derive(Debug, Default)]
pub(crate) struct SlotQueue {
    order: VecDeque<u32>,
    contains: Vec<bool>,
}

impl SlotQueue {
    pub(crate) fn push(&mut self, stream: Stream) {
        if self.contains.len() <= stream.slot() {
            self.contains.resize(stream.slot() + 1, false);
        }
        if !std::mem::replace(&mut self.contains[stream.slot()], true) {
            self.order.push_back(stream.slot);
        }
    }

    pub(crate) fn pop(&mut self) -> Option<usize> {
        let slot = self.order.pop_front()? as usize;
        self.contains[slot] = false;
        Some(slot)
    }
}
