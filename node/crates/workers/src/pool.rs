//! The threads, their tasks, and the rule for which thread runs a task.
//!
//! # The states of a task
//!
//! [`Task::state`] has two bits, [`WOKEN`] and [`RUNNING`]:
//!
//! ```text
//!             wake: the waker queues it              a thread takes it from its queue
//!  idle (0) ───────────────────────────▶ WOKEN ─────────────────────────────────▶ RUNNING
//!     ▲                                    ▲                                       │  │
//!     │                                    │ Pending: the thread queues it    wake │  │
//!     │                                    └────────────── RUNNING | WOKEN ◀───────┘  │
//!     └───────────────────────────────────────────────────────────────────────────────┘
//!                                      Pending
//! ```
//!
//! A wake changes nothing if `WOKEN` is set. A task that has ended keeps `RUNNING`, so it is never
//! queued again.
//!
//! **A task never runs on two threads.** It is queued only when its state becomes `WOKEN` alone: by
//! the waker that finds 0, or by the thread that clears `RUNNING` and finds `WOKEN`. Both are
//! read-modify-write operations on one atomic, so exactly one thread sees each such change. The task
//! is therefore in at most one queue, and in none while it runs.
//!
//! **No wake is lost.** `WOKEN` is cleared only before a poll. A wake before that moment is followed
//! by this poll. A later one leaves the bit set, which causes another poll.
//!
//! # The states of a thread
//!
//! ```text
//!      ┌──────────────────── no blocking task ◀───────────────────┐
//!      ▼       event                                              │
//!    idle ──────────────▶ runs quick tasks ──────▶ keeps one blocking task,
//! (in epoll)   or signal  (QUICK_POLLS_MAX)        and passes all other tasks on
//!                                ▲                                │
//!                                └───── runs the blocking task ◀──┘
//!                                       (what that wakes is passed on)
//! ```
//!
//! **No queued task is forgotten**, until the pool stops:
//!
//! - `QUEUED` is empty when a worker waits for events or starts a blocking task, and when any other
//!   thread returns from its outermost [`run_here`].
//! - While `passed_on` is not empty, a signal is about to be sent, is pending, or has woken a thread
//!   that will take the whole list.
//! - At most `blocking_max` threads are in blocking tasks, because each task runs on one thread. One
//!   more thread exists, so some thread returns to the events soon.
//!
//! The last point depends on the callers: nothing checks the number of blocking tasks, or that a
//! quick one does not block.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::future::poll_fn;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU8, Ordering};
use std::task::{Context, Poll, Wake, Waker};

use parking_lot::Mutex;
use tokio::runtime;
use tokio::sync::oneshot;

use crate::events::Events;
use crate::not_created;

/// Polls of quick tasks in a row, after which a thread passes the remaining ones on. They would
/// otherwise delay its blocking task, or its caller, for as long as their input keeps coming.
const QUICK_POLLS_MAX: usize = 32;

/// Whether other tasks may be queued behind a task.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// Each poll is short, and waits for nothing.
    Quick,
    /// A poll may take any time, such as that of a disk.
    Blocking,
}

/// A pool of threads. They end when the last clone is dropped.
#[derive(Clone, Debug)]
pub struct Workers(Arc<Owner>);

#[derive(Debug)]
struct Owner(Arc<Pool>);

struct Pool {
    events: Arc<Events>,
    /// Tasks for the next idle thread, which takes them all.
    passed_on: Mutex<VecDeque<Arc<Task>>>,
    /// The context of the tasks, for tokio's timers and sockets.
    runtime: runtime::Handle,
    is_stopped: AtomicBool,
}

impl std::fmt::Debug for Pool {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Pool").finish_non_exhaustive()
    }
}

thread_local! {
    /// The tasks that this thread will run.
    static QUEUED: RefCell<VecDeque<Arc<Task>>> = const { RefCell::new(VecDeque::new()) };
    /// Whether the tasks that this thread wakes now go to `QUEUED`. Otherwise they are passed on.
    static KEEPS_TASKS: Cell<bool> = const { Cell::new(false) };
    /// Whether this thread is one of a pool.
    static IS_WORKER: Cell<bool> = const { Cell::new(false) };
}

impl Workers {
    /// Starts the threads, for at most `blocking_max` tasks of [`Kind::Blocking`].
    pub fn start(
        blocking_max: usize,
        stack_bytes: usize,
        runtime: runtime::Handle,
    ) -> io::Result<Workers> {
        let events = Events::new().map_err(not_created("an event queue", "open files"))?;
        let pool = Arc::new(Pool {
            events: Arc::new(events),
            passed_on: Mutex::default(),
            runtime,
            is_stopped: AtomicBool::new(false),
        });
        let workers = Workers(Arc::new(Owner(pool.clone())));
        // One thread more than can block. If one cannot be started, dropping `workers` ends the
        // others.
        for _ in 0..=blocking_max {
            let pool = pool.clone();
            let thread = std::thread::Builder::new().name("worker".to_owned());
            let started = thread.stack_size(stack_bytes).spawn(move || pool.work());
            started.map_err(not_created("a thread", "processes or of memory"))?;
        }
        Ok(workers)
    }

    /// Runs a future until it ends. It must return from each poll soon, also if it has more to do
    /// (see [`yield_now`]): the tasks that it has woken may be queued behind it.
    pub fn spawn(&self, kind: Kind, future: impl Future<Output = ()> + Send + 'static) {
        self.task(kind, future);
    }

    /// Runs a quick future until it ends or the result is dropped.
    pub fn run<T: Send + 'static>(
        &self,
        future: impl Future<Output = T> + Send + 'static,
    ) -> Spawned<T> {
        let (sender, output) = oneshot::channel();
        let task = self.task(Kind::Quick, async move {
            let _ = sender.send(future.await);
        });
        Spawned { task, output }
    }

    fn task(&self, kind: Kind, future: impl Future<Output = ()> + Send + 'static) -> Arc<Task> {
        let task = Arc::new(Task {
            pool: self.0.0.clone(),
            kind,
            state: AtomicU8::new(0),
            future: Mutex::new(Some(Box::pin(future))),
        });
        // A new task is idle, and gets its first poll like any other.
        task.wake_by_ref();
        task
    }

    pub(crate) fn events(&self) -> &Arc<Events> {
        &self.0.0.events
    }
}

impl Drop for Owner {
    fn drop(&mut self) {
        // The store comes before the signal, so the thread that the signal wakes sees it. Release
        // and Acquire would be enough; SeqCst costs nothing that matters here.
        self.0.is_stopped.store(true, Ordering::SeqCst);
        self.0.events.signal();
    }
}

impl Pool {
    fn work(&self) {
        IS_WORKER.set(true);
        let _inside = self.runtime.enter();
        while !self.is_stopped.load(Ordering::SeqCst) {
            // `wait` wakes the tasks of the events, and this thread is awake and free to run them.
            KEEPS_TASKS.set(true);
            if self.events.wait() {
                // All of them: `pass_on` has sent one signal for the whole list. The list may be
                // empty, if the thread of an earlier signal has taken these tasks too.
                QUEUED.with_borrow_mut(|queued| queued.append(&mut self.passed_on.lock()));
            }
            loop {
                // Quick tasks first: they end soon, and passing them on would cost a wake-up.
                run_quick_tasks();
                let blocking = take_queued(Kind::Blocking);
                // Nothing may stay here while this thread blocks or sleeps: no other thread can
                // take a task from `QUEUED`.
                pass_on_queued();
                let Some(task) = blocking else { break };
                // The task may block after it has woken another one, which must not wait for that.
                // `run_next` is the exception, and the next round runs what it has kept.
                KEEPS_TASKS.set(false);
                task.poll();
                KEEPS_TASKS.set(true);
            }
        }
        // A signal wakes one thread, so each thread that ends wakes the next.
        self.events.signal();
    }

    fn pass_on(&self, task: Arc<Task>) {
        let mut passed_on = self.passed_on.lock();
        passed_on.push_back(task);
        // With earlier tasks, a thread is on its way. It takes the list under this lock, so it
        // either gets this task too, or has left the list empty and this is the first.
        if passed_on.len() == 1 {
            // The thread that wakes needs the lock at once.
            drop(passed_on);
            self.events.signal();
        }
    }
}

fn take_queued(kind: Kind) -> Option<Arc<Task>> {
    QUEUED.with_borrow_mut(|queued| {
        let position = queued.iter().position(|task| task.kind == kind)?;
        queued.remove(position)
    })
}

fn run_quick_tasks() {
    // One at a time, because a poll adds to `QUEUED`, which must not be borrowed then.
    let tasks = std::iter::from_fn(|| take_queued(Kind::Quick));
    tasks.take(QUICK_POLLS_MAX).for_each(Task::poll);
}

fn pass_on_queued() {
    while let Some(task) = QUEUED.with_borrow_mut(VecDeque::pop_front) {
        // `QUEUED` belongs to the thread and not to a pool, so each task goes to its own pool.
        task.pool.clone().pass_on(task);
    }
}

/// Calls `wake`, and runs the quick tasks that it wakes, and those that they wake, on this thread.
/// The caller must hold no lock that a task takes. `wake` must not panic: the thread would keep the
/// tasks that it wakes from then on, and never run them.
pub fn run_here(wake: impl FnOnce()) {
    // On a worker, or within another call, an outer loop is responsible for `QUEUED`. Running tasks
    // here would nest their polls in that of the caller.
    if IS_WORKER.get() || KEEPS_TASKS.replace(true) {
        return wake();
    }
    wake();
    if let Some(first) = QUEUED.with_borrow(|queued| queued.front().cloned()) {
        // Tasks expect the runtime of their pool, and the caller may be in another one.
        let _inside = first.pool.runtime.enter();
        run_quick_tasks();
    }
    KEEPS_TASKS.set(false);
    // Blocking tasks and those beyond the limit: the caller has its own work to return to.
    pass_on_queued();
}

/// For a blocking task that returns from its poll right away: calls `wake`, and lets this thread run
/// the tasks that it wakes. Without this, they would get another thread.
pub fn run_next(wake: impl FnOnce()) {
    // Only a worker is sure to look at `QUEUED` after the poll.
    let before = KEEPS_TASKS.replace(IS_WORKER.get());
    wake();
    KEEPS_TASKS.set(before);
}

/// Lets the tasks run that are queued on this thread.
pub async fn yield_now() {
    let mut has_yielded = false;
    poll_fn(|cx| {
        if std::mem::replace(&mut has_yielded, true) {
            return Poll::Ready(());
        }
        // The task is running, so this only sets `WOKEN`; `Task::poll` then queues it last.
        cx.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}

/// A bit of [`Task::state`]: the task was woken since its last poll began.
const WOKEN: u8 = 1;
/// A bit of [`Task::state`]: a thread polls the task, and queues it again if it was woken.
const RUNNING: u8 = 2;

struct Task {
    pool: Arc<Pool>,
    kind: Kind,
    state: AtomicU8,
    /// `None` after its end. Polls never compete for the lock; it is for the drop of a [`Spawned`].
    future: Mutex<Option<Pin<Box<dyn Future<Output = ()> + Send>>>>,
}

impl Task {
    fn poll(self: Arc<Self>) {
        // `WOKEN` is cleared before the poll, so that a wake during the poll sets it again.
        //
        // A swap and not a store, for its Acquire: a waker that found `WOKEN` set has not touched a
        // queue, so only this makes its earlier writes visible to the poll. Nothing depends on the
        // Release.
        self.state.swap(RUNNING, Ordering::AcqRel);
        let waker = Waker::from(self.clone());
        let mut future = self.future.lock();
        // There is none if its `Spawned` was dropped. `RUNNING` then stays set, as after an end.
        let Some(running) = &mut *future else { return };
        let poll = || running.as_mut().poll(&mut Context::from_waker(&waker));
        // As in tokio, a panic ends its task and not the thread.
        if !matches!(catch_unwind(AssertUnwindSafe(poll)), Ok(Poll::Pending)) {
            // Wakers may keep the task alive for long, but not what the future owns.
            *future = None;
            return;
        }
        // Before `RUNNING` is cleared: from then on another thread may poll, and would wait here.
        drop(future);
        // One operation clears the bit and tests for a wake, or a wake in between would be lost.
        // Release orders this poll before the next one, which a waker on another thread may queue.
        // Nothing depends on the Acquire, because the next poll begins with its own.
        if self.state.fetch_and(!RUNNING, Ordering::AcqRel) & WOKEN != 0 {
            // Whatever `KEEPS_TASKS` is: the poll has ended, and each caller empties `QUEUED`.
            QUEUED.with_borrow_mut(|queued| queued.push_back(self));
        }
    }
}

impl Wake for Task {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        // This writes even if `WOKEN` is set: its Release publishes what the waker has done to the
        // swap in `poll`. After a mere load, that poll could miss the work, and no other would
        // follow. Acquire pairs with the end of the last poll.
        //
        // In any state but 0 the task is queued, will be queued by its thread, or has ended.
        if self.state.fetch_or(WOKEN, Ordering::AcqRel) != 0 {
            return;
        }
        if KEEPS_TASKS.get() {
            QUEUED.with_borrow_mut(|queued| queued.push_back(self.clone()));
        } else {
            self.pool.pass_on(self.clone());
        }
    }
}

/// The result of [`Workers::run`]; `None` if the task has panicked. When this is dropped, so is the
/// future of the task.
pub struct Spawned<T> {
    task: Arc<Task>,
    output: oneshot::Receiver<T>,
}

impl<T> Future for Spawned<T> {
    type Output = Option<T>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<T>> {
        Pin::new(&mut self.output).poll(cx).map(Result::ok)
    }
}

impl<T> Drop for Spawned<T> {
    fn drop(&mut self) {
        // The lock waits for a poll that is running, so the future is gone when this returns. Its
        // destructor runs after the lock is released.
        let future = self.task.future.lock().take();
        drop(future);
    }
}
