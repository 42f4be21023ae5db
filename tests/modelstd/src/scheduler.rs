//! The scheduler: one seed decides one execution.
//!
//! As in PCT (probabilistic concurrency testing), the runnable thread with the highest priority
//! runs, and priorities change at random steps. One thread can thus stand still for long, which a
//! uniform choice at each step hardly ever does. shuttle's own PCT learns from earlier executions,
//! so a seed alone would not repeat one of them.

use std::cell::Cell;

use platform::{Rng as _, SeededRng};
use shuttle::scheduler::{Schedule, Scheduler, Task, TaskId};

/// The mean numbers of steps between two changes of priority. Each seed has one of them.
const STEPS_PER_CHANGE: [u64; 5] = [2, 4, 10, 30, 100];

thread_local! {
    /// The seed of the current execution.
    pub(crate) static SEED: Cell<u64> = const { Cell::new(0) };
    /// This thread runs only if no other one can.
    pub(crate) static SETTLING: Cell<Option<TaskId>> = const { Cell::new(None) };
}

pub(crate) struct Priorities {
    seeds: std::vec::IntoIter<u64>,
    rng: SeededRng,
    steps_per_change: u64,
    /// All threads so far, the highest priority first.
    order: Vec<TaskId>,
}

impl Priorities {
    pub(crate) fn new(seeds: Vec<u64>) -> Priorities {
        let rng = SeededRng::new(0);
        Priorities { seeds: seeds.into_iter(), rng, steps_per_change: 1, order: Vec::new() }
    }

    fn insert(&mut self, thread: TaskId) {
        let position = self.rng.below(self.order.len() as u64 + 1);
        self.order.insert(position as usize, thread);
    }
}

impl Scheduler for Priorities {
    fn new_execution(&mut self) -> Option<Schedule> {
        let seed = self.seeds.next()?;
        SEED.set(seed);
        SETTLING.set(None);
        self.rng = SeededRng::new(seed);
        let choice = self.rng.below(STEPS_PER_CHANGE.len() as u64);
        self.steps_per_change = STEPS_PER_CHANGE[choice as usize];
        self.order.clear();
        Some(Schedule::new(seed))
    }

    fn next_task(&mut self, tasks: &[&Task], current: Option<TaskId>, _: bool) -> Option<TaskId> {
        // shuttle numbers the threads in the order of their start.
        while self.order.len() <= usize::from(tasks.last()?.id()) {
            self.insert(TaskId::from(self.order.len()));
        }
        if let [only] = tasks {
            return Some(only.id());
        }
        if let Some(current) = current
            && self.rng.one_in(self.steps_per_change)
        {
            self.order.retain(|thread| *thread != current);
            self.insert(current);
        }
        let settling = SETTLING.get();
        let can_run = |thread: &TaskId| {
            Some(*thread) != settling && tasks.iter().any(|task| task.id() == *thread)
        };
        self.order.iter().copied().find(can_run)
    }

    fn next_u64(&mut self) -> u64 {
        self.rng.next_u64()
    }
}
