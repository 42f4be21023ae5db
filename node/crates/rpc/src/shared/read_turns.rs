//! Keeps a queue of lists from delaying the other calls of a serving thread.
//!
//! A list of up to a megabyte is read on the serving thread, whose runtime runs ready tasks in order and
//! looks at its sockets only after many of them. When lists arrive faster than they are served, as under
//! a CPU limit, a probe would wait for all of them at each of its steps. So reads of several keys take
//! turns, and after a large one the next waits until the runtime has served everything else.

use std::sync::Arc;

use tokio::sync::{Mutex, OwnedMutexGuard};

/// A read with a smaller result takes about as long as any other call.
static LARGE_READ_BYTES: marks::Limit = marks::Limit::new("rpc::LARGE_READ_BYTES", 64 << 10);

/// The turns of one serving thread.
#[derive(Default)]
pub(crate) struct ReadTurns(Arc<Mutex<()>>);

/// The right to read now. It must not be held over an `await`.
pub(crate) struct ReadTurn(OwnedMutexGuard<()>);

impl ReadTurns {
    /// Returns at once, unless a large read has just ended.
    pub(crate) async fn wait(&self) -> ReadTurn {
        ReadTurn(match self.0.clone().try_lock_owned() {
            Ok(guard) => guard,
            // Boxed, so that the futures of calls stay small.
            Err(_) => Box::pin(self.0.clone().lock_owned()).await,
        })
    }
}

impl ReadTurn {
    /// The read has collected this many bytes. Its own response does not wait.
    pub(crate) fn end(self, bytes: usize) {
        if bytes >= LARGE_READ_BYTES.size() {
            tokio::spawn(async move {
                // This continues when no other task is ready, and the sockets have been polled.
                tokio::task::yield_now().await;
                drop(self.0);
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;

    /// How many of 200 waiting reads run before a message is seen that arrives during the first.
    async fn reads_before_a_message(bytes: usize) -> usize {
        let (client, server) = std::os::unix::net::UnixStream::pair().unwrap();
        server.set_nonblocking(true).unwrap();
        let server = tokio::net::UnixStream::from_std(server).unwrap();
        let shared = Arc::new((ReadTurns::default(), AtomicUsize::new(0), client));
        let read = |_| {
            let shared = shared.clone();
            tokio::spawn(async move {
                let (turns, count, client) = &*shared;
                let turn = turns.wait().await;
                if count.fetch_add(1, Ordering::Relaxed) == 0 {
                    (&*client).write_all(b"probe").unwrap();
                }
                turn.end(bytes);
            })
        };
        let reads: Vec<_> = (0..200).map(read).collect();
        server.readable().await.unwrap();
        let before = shared.1.load(Ordering::Relaxed);
        futures::future::try_join_all(reads).await.unwrap();
        before
    }

    #[tokio::test]
    async fn only_large_reads_let_other_calls_pass() {
        assert!(reads_before_a_message(1 << 20).await <= 2);
        assert!(reads_before_a_message(100).await > 20);
    }
}
