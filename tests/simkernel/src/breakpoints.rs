//! Breakpoints in a running program: they stall a thread between two system calls, where a race on
//! memory needs it, and they record which code has run.
//!
//! A breakpoint replaces the first byte of an instruction by `int3`, and is removed when a thread
//! reaches it. One for coverage takes no simulated time, so it does not change the run.

use crate::ids::{MachineId, ThreadId};
use crate::kernel::Kernel;
use crate::process::Process;

const INT3: u8 = 0xcc;

impl Kernel {
    /// Stalls the next thread of a machine that reaches one of these addresses of the program, once
    /// for each. They replace the earlier ones.
    pub fn set_stalls(&mut self, machine: MachineId, addresses: &[u64]) {
        let Some(process) = &mut self.machines[machine].process else { return };
        for address in std::mem::take(&mut process.breakpoints.stalls) {
            if !self.uncovered.contains(&address) {
                remove(process, address);
            }
        }
        for address in addresses {
            insert(process, *address);
            process.breakpoints.stalls.insert(*address);
        }
    }

    /// The addresses at which threads have stalled since the last call.
    pub fn take_stalled(&mut self) -> Vec<u64> {
        std::mem::take(&mut self.stalled)
    }

    pub(crate) fn set_uncovered_breakpoints(&mut self, machine: MachineId) {
        let Some(process) = &mut self.machines[machine].process else { return };
        for address in &self.uncovered {
            insert(process, *address);
        }
    }

    /// Returns the time until the thread continues; `None` if the `int3` is the program's own.
    pub(crate) fn on_breakpoint(&mut self, thread: ThreadId) -> Option<u64> {
        let instruction = self.threads[thread].registers.address() - 1;
        self.threads[thread].registers.set_address(instruction);
        let process = self.process(self.threads[thread].machine);
        let address = instruction.wrapping_sub(process.base);
        remove(process, address)?;
        let is_stall = process.breakpoints.stalls.remove(&address);
        self.uncovered.remove(&address);
        if !is_stall {
            return Some(0);
        }
        self.stalled.push(address);
        Some(self.stall_ns())
    }
}

fn insert(process: &mut Process, address: u64) {
    let memory = process.space.memory;
    let instruction = process.base + address;
    let [byte] = memory.array(instruction);
    process.breakpoints.replaced_bytes.entry(address).or_insert(byte);
    memory.write(instruction, &[INT3]);
}

fn remove(process: &mut Process, address: u64) -> Option<()> {
    let byte = process.breakpoints.replaced_bytes.remove(&address)?;
    process.space.memory.write(process.base + address, &[byte]);
    Some(())
}
