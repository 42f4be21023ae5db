//! The bounded queue of one outgoing stream. Raft pushes to it, and `stream_writer.rs` empties it.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::Waker;

use parking_lot::Mutex;
use raftpb::Message;

/// The queue of a stream, and the generation of the connection that reads from it.
#[derive(Debug)]
pub(crate) struct StreamQueue {
    messages_max: usize,
    bytes_max: usize,
    state: Mutex<State>,
    /// Counted from the push until the message is encoded.
    messages: AtomicUsize,
    bytes: AtomicUsize,
}

#[derive(Debug, Default)]
struct State {
    /// Incremented with each connection; the body of an older one ends.
    generation: u64,
    attached: bool,
    queue: VecDeque<Queued>,
    waker: Option<Waker>,
}

#[derive(Debug)]
pub(crate) struct Queued {
    pub(crate) message: Message,
    pub(crate) bytes: usize,
}

/// The result of [`StreamQueue::push`].
#[derive(Debug, PartialEq)]
#[expect(
    clippy::large_enum_variant,
    reason = "the message is moved at once; a box would cost an allocation"
)]
pub(crate) enum Pushed {
    Queued,
    /// There is no connection: the caller uses another route.
    Detached(Message),
    /// The queue is full, and the message was dropped.
    Full,
}

impl StreamQueue {
    pub(crate) fn new(messages_max: usize, bytes_max: usize) -> StreamQueue {
        StreamQueue {
            messages_max,
            bytes_max,
            state: Mutex::new(State::default()),
            messages: AtomicUsize::new(0),
            bytes: AtomicUsize::new(0),
        }
    }

    pub(crate) fn push(&self, message: Message) -> Pushed {
        let mut state = self.state.lock();
        if !state.attached {
            return Pushed::Detached(message);
        }
        let bytes = weight(&message);
        let waiting = self.bytes.load(Ordering::Relaxed);
        let full = self.messages.load(Ordering::Relaxed) >= self.messages_max
            || (waiting > 0 && waiting + bytes > self.bytes_max);
        if full {
            return Pushed::Full;
        }
        self.messages.fetch_add(1, Ordering::Relaxed);
        self.bytes.fetch_add(bytes, Ordering::Relaxed);
        state.queue.push_back(Queued { message, bytes });
        let waker = state.waker.take();
        drop(state);
        if let Some(waker) = waker {
            waker.wake();
        }
        Pushed::Queued
    }

    pub(crate) fn is_attached(&self) -> bool {
        self.state.lock().attached
    }

    /// Replaces the connection. Returns the generation of the new one, and whether messages queued
    /// for the previous one were lost.
    pub(crate) fn attach(&self) -> (u64, bool) {
        let mut state = self.state.lock();
        let lost = self.clear(&mut state);
        state.generation += 1;
        state.attached = true;
        let old = state.waker.take();
        let generation = state.generation;
        drop(state);
        if let Some(old) = old {
            old.wake();
        }
        (generation, lost)
    }

    /// Ends the connection of `generation`. Returns whether messages were lost with it.
    pub(crate) fn detach(&self, generation: u64) -> bool {
        let mut state = self.state.lock();
        if generation != state.generation {
            return false;
        }
        let attached = std::mem::take(&mut state.attached);
        state.generation += 1;
        let lost = self.clear(&mut state);
        attached && lost
    }

    /// Ends the connection when the queued messages are sent. A removed member is informed of its
    /// removal by the last append, which commits it.
    pub(crate) fn close(&self) {
        let mut state = self.state.lock();
        state.attached = false;
        let waker = state.waker.take();
        drop(state);
        if let Some(waker) = waker {
            waker.wake();
        }
    }

    fn clear(&self, state: &mut State) -> bool {
        let bytes: usize = state.queue.iter().map(|queued| queued.bytes).sum();
        self.subtract(state.queue.len(), bytes);
        let lost = !state.queue.is_empty();
        state.queue.clear();
        lost
    }

    pub(crate) fn subtract(&self, messages: usize, bytes: usize) {
        self.messages.fetch_sub(messages, Ordering::Relaxed);
        self.bytes.fetch_sub(bytes, Ordering::Relaxed);
    }

    /// Swaps the queue with `batch`, which must be empty. Registers the waker if the queue is
    /// empty.
    pub(crate) fn refill(
        &self,
        generation: u64,
        batch: &mut VecDeque<Queued>,
        waker: &Waker,
    ) -> Refill {
        debug_assert!(batch.is_empty());
        let mut state = self.state.lock();
        if state.generation != generation {
            return Refill::Ended;
        }
        if state.queue.is_empty() {
            if !state.attached {
                return Refill::Ended;
            }
            match &mut state.waker {
                Some(known) => known.clone_from(waker),
                None => state.waker = Some(waker.clone()),
            }
            return Refill::Empty;
        }
        std::mem::swap(&mut state.queue, batch);
        Refill::Filled
    }
}

/// The result of [`StreamQueue::refill`].
pub(crate) enum Refill {
    Filled,
    Empty,
    Ended,
}

/// The approximate memory of a queued message.
pub(crate) fn weight(message: &Message) -> usize {
    const MESSAGE: usize = 64;
    const ENTRY: usize = 32;
    let entries: usize = message.entries.iter().map(|entry| ENTRY + entry.data.len()).sum();
    let snapshot = message.snapshot.as_ref().map_or(0, |snapshot| snapshot.data.len());
    MESSAGE + entries + snapshot + message.context.len()
}

#[cfg(test)]
mod tests {
    use super::*;
    use raftpb::Entry;

    fn append(bytes: usize) -> Message {
        Message {
            entries: vec![Entry { data: vec![0; bytes].into(), ..Entry::default() }],
            ..Message::default()
        }
    }

    #[test]
    fn a_message_without_a_connection_is_returned() {
        let stream_queue = StreamQueue::new(10, 1000);
        assert_eq!(stream_queue.push(append(1)), Pushed::Detached(append(1)));
    }

    #[test]
    fn a_full_queue_drops_messages_by_count_and_by_bytes() {
        let stream_queue = StreamQueue::new(3, 1_000_000);
        stream_queue.attach();
        let pushed: Vec<_> = (0..4).map(|_| stream_queue.push(append(1))).collect();
        assert_eq!(pushed[2..], [Pushed::Queued, Pushed::Full]);

        let stream_queue = StreamQueue::new(100, 1000);
        stream_queue.attach();
        assert_eq!(stream_queue.push(append(5000)), Pushed::Queued, "one message always fits");
        assert_eq!(stream_queue.push(append(1)), Pushed::Full);
    }

    #[test]
    fn a_new_connection_starts_empty_and_ends_the_old_one() {
        let stream_queue = StreamQueue::new(2, 1000);
        let (first, lost) = stream_queue.attach();
        assert!(!lost);
        stream_queue.push(append(1));
        stream_queue.push(append(1));
        let (second, lost) = stream_queue.attach();
        assert!(lost, "two messages waited for the first connection");
        let mut batch = VecDeque::new();
        let waker = Waker::noop();
        assert!(matches!(stream_queue.refill(first, &mut batch, waker), Refill::Ended));
        assert!(matches!(stream_queue.refill(second, &mut batch, waker), Refill::Empty));
        assert_eq!(stream_queue.push(append(1)), Pushed::Queued, "the counters start at zero");
        assert!(!stream_queue.detach(first), "the first has ended already");
        assert!(stream_queue.is_attached());
        assert!(stream_queue.detach(second), "a message waited for it");
        assert_eq!(stream_queue.bytes.load(Ordering::Relaxed), 0);
    }

    #[test]
    fn a_closed_stream_sends_its_queue_and_takes_no_more_messages() {
        let stream_queue = StreamQueue::new(2, 1000);
        let (generation, _) = stream_queue.attach();
        stream_queue.push(append(1));
        stream_queue.close();
        assert_eq!(stream_queue.push(append(2)), Pushed::Detached(append(2)));
        let mut batch = VecDeque::new();
        let waker = Waker::noop();
        assert!(matches!(stream_queue.refill(generation, &mut batch, waker), Refill::Filled));
        assert_eq!(batch.pop_front().expect("the first").message, append(1));
        assert!(matches!(stream_queue.refill(generation, &mut batch, waker), Refill::Ended));
        assert!(!stream_queue.detach(generation));
    }
}
