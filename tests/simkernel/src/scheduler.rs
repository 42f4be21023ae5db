//! Runs threads, and decides when each continues.
//!
//! ```text
//!              trap                          the call returns
//!   runs ───────────────▶ in a system call ───────────────────▶ runs
//!                           ▲          │ it must wait
//!                           └──────────┘
//!           woken, or its deadline has come: the call is executed again
//! ```
//!
//! A thread has at most one event in the queue. Without one it waits until something wakes it.
//! Every step takes a random time, and a thread continues only while no other event is earlier.

use platform::Rng as _;

use crate::MICROSECOND;
use crate::calls::{Call, Stop};
use crate::cpu::{Registers, Trap};
use crate::ids::{MachineId, ThreadId};
use crate::kernel::{Event, Kernel};
use crate::process::{End, Progress, Thread};

/// The delays of [`Kernel::stall_ns`] begin here.
const STALL_NS_MIN: u64 = 20 * MICROSECOND;

impl Kernel {
    pub(crate) fn start_thread(&mut self, machine: MachineId, registers: Registers) -> ThreadId {
        let thread = self.threads.len();
        self.threads.push(Thread { machine, registers, call: None, end_word: 0, event: None });
        self.process(machine).threads.push(thread);
        self.wake(thread);
        thread
    }

    /// Lets a thread continue soon.
    pub(crate) fn wake(&mut self, thread: ThreadId) {
        let delay = self.step_ns() + self.rng.below(4 * self.pace.call_ns);
        self.wake_at(thread, self.now + delay);
    }

    pub(crate) fn wake_at(&mut self, thread: ThreadId, at: u64) {
        self.cancel_wake(thread);
        self.threads[thread].event = Some(self.schedule(at, Event::Thread(thread)));
    }

    pub(crate) fn cancel_wake(&mut self, thread: ThreadId) {
        if let Some(key) = self.threads[thread].event.take() {
            self.events.remove(&key);
        }
    }

    /// Runs a thread whose event has come, until it waits or another event is due.
    pub(crate) fn run_thread(&mut self, thread: ThreadId) {
        self.threads[thread].event = None;
        let machine = self.threads[thread].machine;
        if self.machines[machine].is_paused {
            return self.machines[machine].waiting.push(thread);
        }
        loop {
            let delay = if self.threads[thread].call.is_some() {
                self.execute_call(thread)
            } else {
                self.run_code(thread)
            };
            let Some(delay) = delay else { return };
            let at = self.now + delay;
            if delay > 0 && (self.has_news() || self.next_event_at() <= at) {
                return self.wake_at(thread, at);
            }
            self.now = at;
        }
    }

    /// A delay of which each order of magnitude is equally likely.
    pub(crate) fn stall_ns(&mut self) -> u64 {
        let doublings = (self.pace.stall_ns / STALL_NS_MIN).max(1).ilog2();
        let longest = self.pace.stall_ns >> self.rng.below(u64::from(doublings) + 1);
        let ns = 1 + self.rng.below(longest);
        self.stalled_ns += ns;
        ns
    }

    /// Returns the time until the thread continues; `None` if it has ended.
    fn run_code(&mut self, thread: ThreadId) -> Option<u64> {
        let machine = self.threads[thread].machine;
        let trap = self.cpu.run(&mut self.threads[thread].registers);
        let address = self.threads[thread].registers.address();
        let end = match trap {
            Trap::Call { is_slow } => {
                if is_slow {
                    let (number, _) = self.threads[thread].registers.call();
                    let process = self.process(machine);
                    process.shortcuts.add(process.space.memory, number, address);
                }
                self.threads[thread].call = Some(Progress::default());
                // Other threads may run between the code before a call and its effect.
                return Some(if self.rng.one_in(8) { self.step_ns() } else { 0 });
            }
            Trap::Breakpoint => match self.on_breakpoint(thread) {
                Some(delay) => return Some(delay),
                None => End::Signal(libc::SIGTRAP),
            },
            Trap::Endless => End::Endless(address - self.process(machine).base),
            Trap::Fault(signal) => End::Signal(signal),
        };
        self.end_process(machine, end);
        None
    }

    /// Returns the time until the thread continues; `None` if it waits or has ended.
    fn execute_call(&mut self, thread: ThreadId) -> Option<u64> {
        let machine = self.threads[thread].machine;
        let (number, arguments) = self.threads[thread].registers.call();
        let memory = self.process(machine).space.memory;
        let result = self.dispatch(&Call { number, arguments, thread, machine, memory });
        self.pass_on_network_signals();
        let result = match result {
            Ok(value) => value,
            Err(Stop::Fails(errno)) => -i64::from(errno) as u64,
            Err(Stop::Waits | Stop::Ended) => return None,
            Err(Stop::Unsupported) => {
                let call = format!("system call {number} with the arguments {arguments:x?}");
                self.end_process(machine, End::Unsupported(call));
                return None;
            }
        };
        self.calls += 1;
        self.fingerprint = (self.fingerprint ^ self.now ^ result ^ ((number as u64) << 48))
            .wrapping_mul(0x9e37_79b9_7f4a_7c15)
            .rotate_left(23);
        self.threads[thread].call = None;
        self.threads[thread].registers.set_result(result);
        Some(self.step_ns())
    }

    fn step_ns(&mut self) -> u64 {
        if self.pace.calls_per_stall != 0 && self.rng.one_in(self.pace.calls_per_stall) {
            return self.stall_ns();
        }
        1 + self.rng.below(self.pace.call_ns)
    }
}
