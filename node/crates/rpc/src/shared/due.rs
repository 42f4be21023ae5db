//! Wakes the tasks of many streams with one wake-up of their thread.
//!
//! A task that another thread wakes costs that thread a system call. A change that 10,000 streams
//! watch must not cost the applier 10,000 of them, so it only lists the streams, and one task on
//! their own thread wakes them.

use std::sync::Arc;

use mvcc::watch::Wake;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::Notify;

/// The streams of one serving thread that must be woken. While there are any, a [`Waking`] exists.
#[derive(Clone, Default)]
pub(crate) struct Due(Arc<Mutex<Vec<Arc<Notify>>>>);

impl Due {
    /// Returns a function that notifies a task of the current runtime from any thread.
    pub(crate) fn wake(&self, stream: Arc<Notify>) -> Wake {
        let due = self.clone();
        let runtime = Handle::current();
        Box::new(move || {
            let mut streams = due.0.lock();
            streams.push(stream.clone());
            if streams.len() == 1 {
                drop(streams);
                let waking = Waking(due.clone());
                runtime.spawn(async move { drop(waking) });
            }
        })
    }
}

/// Wakes the streams when it is dropped, which also happens if the runtime has stopped.
struct Waking(Due);

impl Drop for Waking {
    fn drop(&mut self) {
        let streams = std::mem::take(&mut *self.0.0.lock());
        for stream in streams {
            stream.notify_one();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn one_task_wakes_all_streams_of_a_thread() {
        let streams: Vec<Arc<Notify>> = (0..100).map(|_| Arc::default()).collect();
        let due = Due::default();
        let wakes: Vec<Wake> = streams.iter().map(|stream| due.wake(stream.clone())).collect();
        for _ in 0..2 {
            std::thread::scope(|scope| {
                scope.spawn(|| wakes.iter().for_each(|wake| wake()));
            });
            assert_eq!(Handle::current().metrics().num_alive_tasks(), 1);
            for stream in &streams {
                stream.notified().await;
            }
        }
    }
}
