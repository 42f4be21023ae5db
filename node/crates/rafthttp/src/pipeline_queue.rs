//! The bounded queue of the messages that are posted to one peer, and the number of its workers.

use std::collections::VecDeque;

use parking_lot::Mutex;
use raftpb::Message;

use crate::stream_queue::weight;

/// The messages queued for one peer.
pub(crate) struct PipelineQueue {
    messages_max: usize,
    bytes_max: usize,
    workers_max: usize,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    queue: VecDeque<Message>,
    bytes: usize,
    workers: usize,
}

impl PipelineQueue {
    pub(crate) fn new(messages_max: usize, bytes_max: usize, workers_max: usize) -> PipelineQueue {
        PipelineQueue { messages_max, bytes_max, workers_max, state: Mutex::new(State::default()) }
    }

    /// `false`: the queue is full, and the message was dropped.
    pub(crate) fn push(&self, message: Message) -> bool {
        let bytes = weight(&message);
        let mut state = self.state.lock();
        let full = state.queue.len() >= self.messages_max
            || (state.bytes > 0 && state.bytes + bytes > self.bytes_max);
        if !full {
            state.bytes += bytes;
            state.queue.push_back(message);
        }
        !full
    }

    /// Returns how many workers to start for the queue, and counts them as started.
    pub(crate) fn claim_workers(&self) -> usize {
        let mut state = self.state.lock();
        let more = state.queue.len().min(self.workers_max - state.workers.min(self.workers_max));
        state.workers += more;
        more
    }

    /// The next message. `None`: the worker must end, and is no longer counted.
    pub(crate) fn pop(&self) -> Option<Message> {
        let mut state = self.state.lock();
        match state.queue.pop_front() {
            Some(message) => {
                state.bytes -= weight(&message);
                Some(message)
            }
            None => {
                state.workers -= 1;
                None
            }
        }
    }
}
