//! Runs the tasks of a simulation, in the order in which they were woken.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Wake, Waker};

use futures::future::LocalBoxFuture;

pub(crate) type Task = LocalBoxFuture<'static, ()>;

#[derive(Default)]
pub(crate) struct Executor {
    /// `None` after its end.
    tasks: Vec<Option<(Task, Waker)>>,
    woken: Queue,
}

/// A waker must be `Sync`, although there is only one thread.
#[derive(Clone, Default)]
struct Queue(Arc<Mutex<VecDeque<usize>>>);

struct TaskWaker {
    task: usize,
    woken: Queue,
}

impl Executor {
    pub(crate) fn spawn(&mut self, task: Task) {
        let waker = TaskWaker { task: self.tasks.len(), woken: self.woken.clone() };
        let waker = Waker::from(Arc::new(waker));
        waker.wake_by_ref();
        self.tasks.push(Some((task, waker)));
    }

    /// Polls the next woken task. Returns false if there is none.
    pub(crate) fn poll_next(&mut self) -> bool {
        let Some(next) = self.woken.lock().pop_front() else {
            return false;
        };
        self.tasks[next].take_if(|(task, waker)| {
            task.as_mut().poll(&mut Context::from_waker(waker)).is_ready()
        });
        true
    }
}

impl Queue {
    fn lock(&self) -> MutexGuard<'_, VecDeque<usize>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Wake for TaskWaker {
    fn wake(self: Arc<Self>) {
        let mut woken = self.woken.lock();
        if woken.back() != Some(&self.task) {
            woken.push_back(self.task);
        }
    }
}
