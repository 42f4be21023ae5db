//! The executor of reconciles: it polls their futures on a worker thread, one poll at a time.
//!
//! The runtime's thread keeps the sockets, the timers, the watches and the lease, and times each poll.
//! A thread cannot be stopped, so a poll that does not return keeps its worker, and a new worker
//! continues with the other reconciles.

use std::any::Any;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicI32, Ordering};
use std::sync::{Arc, Weak, mpsc};
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

use futures::FutureExt as _;
use rustix::process::{Pid, setpriority_process};
use rustix::thread::gettid;
use tokio::runtime::Handle;
use tokio::sync::{Mutex, Notify, oneshot};
use tokio::time::{Instant, timeout, timeout_at};
use tracing::Instrument as _;

use super::Fault;

/// The longest time for which one poll delays the other reconciles.
///
/// Longer times are counted in these ticks and not read from a clock, so that a pause of the whole
/// process does not look like a loop.
const TICK: Duration = Duration::from_millis(100);

/// After this many ticks the thread gets the lowest priority, so that loops leave the CPU to the rest.
const LOW_PRIORITY_TICKS: u32 = 20;

/// After this many ticks a poll counts as an endless loop. The longest regular one takes milliseconds.
const LOOP_TICKS: u32 = 100;

/// As for the main thread. Only the pages that are used take memory.
const STACK_BYTES: usize = 8 << 20;

pub(super) struct Executor {
    /// Locked during a poll. The lock is fair, so it is also the queue.
    idle: Mutex<Option<Worker>>,
    loop_ticks: u32,
}

/// A poll that has not returned.
#[derive(Debug, Clone)]
pub(crate) struct Loop(Weak<AtomicI32>);

/// A thread that ends after its current job when this value is dropped.
struct Worker {
    jobs: mpsc::Sender<Box<dyn FnOnce() + Send>>,
    /// the kernel's ID of the thread, or 0
    thread_id: Arc<AtomicI32>,
}

struct Woken(Notify);

impl Default for Executor {
    fn default() -> Self {
        Self { idle: Mutex::default(), loop_ticks: LOOP_TICKS }
    }
}

impl Executor {
    /// One that takes every slow poll for a loop.
    #[cfg(test)]
    pub(super) fn impatient() -> Self {
        Self { loop_ticks: 1, ..Self::default() }
    }

    /// Runs a future to its end, unless it panics, loops, or takes longer than `limit`.
    pub(super) async fn run<T: Send + 'static>(
        &self,
        limit: Duration,
        future: impl Future<Output = T> + Send + 'static,
    ) -> Result<T, Fault> {
        let deadline = Instant::now() + limit;
        let woken = Arc::new(Woken(Notify::new()));
        let mut future = future.in_current_span().boxed();
        loop {
            let waker = Waker::from(Arc::clone(&woken));
            let poll = move || {
                let polled = future.poll_unpin(&mut Context::from_waker(&waker));
                (future, polled)
            };
            future = match self.call(poll).await? {
                (_, Poll::Ready(output)) => return Ok(output),
                (future, Poll::Pending) => future,
            };
            let is_late = timeout_at(deadline, woken.0.notified()).await.is_err();
            if is_late || Instant::now() >= deadline {
                return Err(Fault::Timeout(limit));
            }
        }
    }

    async fn call<T: Send + 'static>(
        &self,
        function: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Fault> {
        let mut idle = self.idle.lock().await;
        // Taken out, so that a cancelled call leaves no busy worker behind.
        let worker = match idle.take() {
            Some(worker) => worker,
            None => Worker::start().await,
        };
        let (sender, mut result) = oneshot::channel();
        // The worker receives until it is dropped, and the caller may have given up.
        let _ = worker.jobs.send(Box::new(move || {
            let _ = sender.send(catch_unwind(AssertUnwindSafe(function)));
        }));
        let mut idle = Some(idle);
        for tick in 1..=self.loop_ticks {
            if let Ok(Ok(result)) = timeout(TICK, &mut result).await {
                if let Some(idle) = &mut idle {
                    **idle = Some(worker);
                }
                return result.map_err(|panic| Fault::Panic(message(panic.as_ref())));
            }
            idle = None;
            if tick == LOW_PRIORITY_TICKS {
                worker.lower_priority();
            }
        }
        Err(Fault::Loop(Loop(Arc::downgrade(&worker.thread_id))))
    }
}

impl Loop {
    pub(super) fn runs(&self) -> bool {
        self.0.strong_count() > 0
    }
}

impl Worker {
    /// Waits while the system refuses another thread, because that is the fault of no object.
    async fn start() -> Self {
        loop {
            let (jobs, received) = mpsc::channel::<Box<dyn FnOnce() + Send>>();
            let thread_id = Arc::new(AtomicI32::new(0));
            let runtime = Handle::current();
            let own_id = Arc::clone(&thread_id);
            let thread =
                std::thread::Builder::new().name("reconcile".to_owned()).stack_size(STACK_BYTES);
            let started = thread.spawn(move || {
                own_id.store(gettid().as_raw_pid(), Ordering::Relaxed);
                let _runtime = runtime.enter();
                for job in received {
                    job();
                }
            });
            match started {
                Ok(_) => return Self { jobs, thread_id },
                Err(error) => tracing::error!(%error, "cannot start a thread; retrying"),
            }
            tokio::time::sleep(10 * TICK).await;
        }
    }

    fn lower_priority(&self) {
        if let Some(id) = Pid::from_raw(self.thread_id.load(Ordering::Relaxed)) {
            // On Linux this affects only the thread with this ID.
            let _ = setpriority_process(Some(id), 19);
        }
    }
}

impl Wake for Woken {
    fn wake(self: Arc<Self>) {
        self.0.notify_one();
    }
}

fn message(panic: &(dyn Any + Send)) -> String {
    let formatted = panic.downcast_ref::<String>().map(String::as_str);
    let text = formatted.or(panic.downcast_ref::<&str>().copied());
    text.unwrap_or("no message").to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_the_thread_of_a_long_poll_gets_the_lowest_priority() {
        fn nice() -> String {
            let stat = std::fs::read_to_string("/proc/thread-self/stat").expect("Linux");
            let (_, fields) = stat.rsplit_once(") ").expect("the name is in parentheses");
            fields.split(' ').nth(16).expect("field 19").to_owned()
        }
        let executor = Executor::default();
        let before = nice();
        let (sender, lowered) = oneshot::channel();
        let long = executor.call(|| {
            while nice() != "19" && !sender.is_closed() {
                std::thread::park_timeout(TICK);
            }
            sender.send(())
        });
        // The result is a loop if the lowest priority gets no CPU in time.
        let _ = long.await;
        let lowered = timeout(Duration::from_secs(60), lowered).await;
        assert_eq!(lowered, Ok(Ok(())));
        assert_eq!(executor.call(nice).await.expect("no fault"), before);
    }
}
