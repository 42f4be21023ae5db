//! The bounded queue of lines for one output. Its lock is never held during a write.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};

use super::format::Line;

/// About 10,000 lines. Beyond this limit the oldest lines are dropped, because the newest ones have
/// the reason for an exit.
pub(crate) const LOG_QUEUE_BYTES_MAX: usize = 4 << 20;

/// The lines that a slow output still gets when the process exits.
pub(crate) const LOG_LAST_LINES_BYTES: usize = 16 << 10;

/// `PIPE_BUF`: a pipe takes this much entirely or not at all, so an exit leaves no half line in it.
const BATCH_BYTES_MAX: usize = 4096;

#[derive(Default)]
pub(super) struct Queue {
    state: Mutex<State>,
    has_lines: Condvar,
    /// The number of lines that were ever added. Only changed under the lock.
    pushed: AtomicU64,
    /// The number of these that the writer has written or skipped.
    finished: AtomicU64,
    keeps_last_lines: AtomicBool,
}

#[derive(Default)]
struct State {
    lines: VecDeque<Arc<Line>>,
    bytes: usize,
    /// Since the last batch.
    dropped: u64,
}

/// The lines for one write.
pub(super) struct Batch {
    /// The number of lines that are missing before these.
    pub dropped: u64,
    pub lines: Vec<Arc<Line>>,
    /// The position of the last line among all that were added.
    end: u64,
}

impl Queue {
    /// Adds a line without waiting.
    pub(super) fn push(&self, line: Arc<Line>) {
        let mut state = self.lock();
        state.bytes += line.text.len();
        state.lines.push_back(line);
        self.pushed.fetch_add(1, Ordering::SeqCst);
        state.shorten(LOG_QUEUE_BYTES_MAX);
        // The writer only waits while the queue is empty.
        let is_first = state.lines.len() == 1;
        drop(state);
        if is_first {
            self.has_lines.notify_one();
        }
    }

    /// Waits for lines, and returns the oldest ones.
    pub(super) fn take(&self) -> Batch {
        let is_empty = |state: &mut State| state.lines.is_empty();
        let waited = self.has_lines.wait_while(self.lock(), is_empty);
        let mut state = waited.unwrap_or_else(PoisonError::into_inner);
        if self.keeps_last_lines.load(Ordering::Relaxed) {
            state.shorten(LOG_LAST_LINES_BYTES);
        }
        let mut lines = Vec::new();
        let mut bytes = 0;
        while let Some(next) = state.lines.front()
            && (lines.is_empty() || bytes + next.text.len() <= BATCH_BYTES_MAX)
        {
            bytes += next.text.len();
            lines.extend(state.lines.pop_front());
        }
        state.bytes -= bytes;
        Batch {
            dropped: std::mem::take(&mut state.dropped),
            lines,
            end: self.pushed.load(Ordering::SeqCst) - state.lines.len() as u64,
        }
    }

    /// Called by the writer when its write has returned.
    pub(super) fn finish(&self, batch: &Batch) {
        self.finished.store(batch.end, Ordering::SeqCst);
    }

    /// A number that grows while the writer makes progress.
    pub(super) fn finished(&self) -> u64 {
        self.finished.load(Ordering::SeqCst)
    }

    /// For the member's warning about an output that blocks.
    pub(super) fn counters(&self) -> server::LogOutput {
        let queued_lines = self.pushed.load(Ordering::SeqCst);
        server::LogOutput { queued_lines, finished_lines: self.finished() }
    }

    /// Whether no line is queued or being written.
    pub(super) fn is_idle(&self) -> bool {
        self.finished() == self.pushed.load(Ordering::SeqCst)
    }

    /// Lets the writer skip all but [`LOG_LAST_LINES_BYTES`].
    pub(super) fn keep_last_lines(&self) {
        self.keeps_last_lines.store(true, Ordering::Relaxed);
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    /// Drops the oldest lines, but never the newest one.
    fn shorten(&mut self, bytes_max: usize) {
        while self.bytes > bytes_max
            && self.lines.len() > 1
            && let Some(oldest) = self.lines.pop_front()
        {
            self.bytes -= oldest.text.len();
            self.dropped += 1;
            server::count_dropped_log_lines(1);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LINE_BYTES: usize = 1024;

    /// Adds numbered lines. Returns the number of dropped lines, and the numbers of the others.
    fn pass(queue: &Queue, count: usize) -> (u64, Vec<usize>) {
        for number in 0..count {
            let text = format!("{number:0width$}", width = LINE_BYTES - 1);
            queue.push(Arc::new(Line::plain(&text)));
        }
        let mut dropped = 0;
        let mut numbers = Vec::new();
        while !queue.is_idle() {
            let batch = queue.take();
            assert!(batch.lines.len() * LINE_BYTES <= BATCH_BYTES_MAX);
            assert!(!queue.is_idle(), "the batch is not written yet");
            dropped += batch.dropped;
            for line in &batch.lines {
                numbers.push(line.text.trim_end().parse().unwrap());
            }
            queue.finish(&batch);
        }
        (dropped, numbers)
    }

    #[test]
    fn a_full_queue_drops_and_counts_its_oldest_lines() {
        let fitting = LOG_QUEUE_BYTES_MAX / LINE_BYTES;
        let queue = Queue::default();
        assert_eq!(pass(&queue, fitting), (0, (0..fitting).collect()));
        assert_eq!(pass(&queue, fitting + 7), (7, (7..fitting + 7).collect()));
    }

    #[test]
    fn a_slow_output_gets_the_last_lines_at_an_exit() {
        let queue = Queue::default();
        queue.keep_last_lines();
        let skipped = 100 - LOG_LAST_LINES_BYTES / LINE_BYTES;
        assert_eq!(pass(&queue, 100), (skipped as u64, (skipped..100).collect()));
    }
}
