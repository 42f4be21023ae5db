//! The calls for threads, their waits, and the clocks.

use super::{Call, Outcome, PROCESS_ID, Stop, nanoseconds};
use crate::SECOND;
use crate::ids::{MachineId, ThreadId};
use crate::kernel::Kernel;
use crate::loader::STACK_BYTES;

const ARCH_SET_FS: u64 = 0x1002;

const OPEN_FILES_MAX: u64 = 20_000;

impl Kernel {
    pub(super) fn read_clock(&mut self, call: &Call) -> Outcome {
        let [clock, address, ..] = call.arguments;
        let ns = self.time(call, clock as i32)?;
        call.memory.set_u64(address, ns / SECOND);
        call.memory.set_u64(address + 8, ns % SECOND);
        Ok(0)
    }

    pub(super) fn sleep(&mut self, call: &Call) -> Outcome {
        let [clock, flags, time, ..] = call.arguments;
        let is_absolute = flags as i32 & libc::TIMER_ABSTIME != 0;
        let from = if is_absolute { self.time(call, clock as i32)? } else { 0 };
        self.take_time(call, nanoseconds(call.memory, time).saturating_sub(from))?;
        Ok(0)
    }

    pub(super) fn futex(&mut self, call: &Call) -> Outcome {
        let [address, operation, value, timeout, ..] = call.arguments;
        let operation = operation as i32;
        let from = match operation & libc::FUTEX_CMD_MASK {
            libc::FUTEX_WAKE => return Ok(self.wake_waiters(call.machine, address, value as u32)),
            libc::FUTEX_WAIT => 0,
            libc::FUTEX_WAIT_BITSET if operation & libc::FUTEX_CLOCK_REALTIME != 0 => {
                self.time(call, libc::CLOCK_REALTIME)?
            }
            libc::FUTEX_WAIT_BITSET => self.time(call, libc::CLOCK_MONOTONIC)?,
            _ => return Err(Stop::Unsupported),
        };
        let has_waited = self.progress(call).has_waited;
        let waiter = (address, call.thread);
        let waiters = &mut self.process(call.machine).futexes;
        if !has_waited {
            if call.memory.u32(address) != value as u32 {
                return Err(Stop::Fails(libc::EAGAIN));
            }
            waiters.push(waiter);
        } else if !waiters.contains(&waiter) {
            return Ok(0);
        }
        let timeout_ns = (timeout != 0).then(|| nanoseconds(call.memory, timeout));
        self.wait(call, timeout_ns.map(|ns| ns.saturating_sub(from)))?;
        self.process(call.machine).futexes.retain(|other| *other != waiter);
        Err(Stop::Fails(libc::ETIMEDOUT))
    }

    pub(super) fn clone_thread(&mut self, call: &Call) -> Outcome {
        let [flags, stack, number_word, end_word, storage, _] = call.arguments;
        let needed = libc::CLONE_THREAD
            | libc::CLONE_SETTLS
            | libc::CLONE_PARENT_SETTID
            | libc::CLONE_CHILD_CLEARTID;
        if flags as i32 & needed != needed {
            return Err(Stop::Unsupported);
        }
        let mut registers = self.threads[call.thread].registers.clone();
        registers.set_result(0);
        registers.set_stack(stack);
        registers.fs = storage;
        let thread = self.start_thread(call.machine, registers);
        self.threads[thread].end_word = end_word;
        let number = self.thread_number(thread);
        call.memory.set_u32(number_word, number as u32);
        Ok(number)
    }

    pub(super) fn end_thread(&mut self, call: &Call) -> Outcome {
        let end_word = self.threads[call.thread].end_word;
        self.process(call.machine).threads.retain(|thread| *thread != call.thread);
        if end_word != 0 {
            call.memory.set_u32(end_word, 0);
            self.wake_waiters(call.machine, end_word, 1);
        }
        Err(Stop::Ended)
    }

    pub(super) fn set_thread_storage(&mut self, call: &Call) -> Outcome {
        let [operation, address, ..] = call.arguments;
        if operation != ARCH_SET_FS {
            return Err(Stop::Fails(libc::EINVAL));
        }
        self.threads[call.thread].registers.fs = address;
        Ok(0)
    }

    /// The main thread has the ID of its process.
    pub(super) fn thread_number(&mut self, thread: ThreadId) -> u64 {
        let main = self.process(self.threads[thread].machine).threads[0];
        PROCESS_ID + (thread - main) as u64
    }

    pub(super) fn set_action(&mut self, call: &Call) -> Outcome {
        let [signal, new, former, ..] = call.arguments;
        let action = self.process(call.machine).actions.entry(signal as i32).or_default();
        for (word, offset) in action.iter_mut().zip([0, 8, 16, 24]) {
            let before = *word;
            if new != 0 {
                *word = call.memory.u64(new + offset);
            }
            if former != 0 {
                call.memory.set_u64(former + offset, before);
            }
        }
        Ok(0)
    }

    fn time(&self, call: &Call, kind: i32) -> Outcome {
        let clock = self.machines[call.machine].clock;
        match kind {
            libc::CLOCK_MONOTONIC => Ok(clock.monotonic(self.now)),
            libc::CLOCK_REALTIME => Ok(clock.monotonic(self.now) + clock.wall_ns),
            _ => Err(Stop::Unsupported),
        }
    }

    fn wake_waiters(&mut self, machine: MachineId, address: u64, count_max: u32) -> u64 {
        let mut count = 0;
        while count < count_max {
            let waiters = &mut self.process(machine).futexes;
            let Some(place) = waiters.iter().position(|(other, _)| *other == address) else {
                break;
            };
            let (_, thread) = waiters.remove(place);
            self.wake(thread);
            count += 1;
        }
        count.into()
    }
}

/// Returns a resource limit, and ignores a new one.
pub(super) fn limit(call: &Call) -> Outcome {
    let [_, resource, _, address, ..] = call.arguments;
    let limit = match resource as u32 {
        libc::RLIMIT_STACK => STACK_BYTES,
        libc::RLIMIT_NOFILE => OPEN_FILES_MAX,
        _ => u64::MAX,
    };
    if address != 0 {
        call.memory.set_u64(address, limit);
        call.memory.set_u64(address + 8, limit);
    }
    Ok(0)
}
