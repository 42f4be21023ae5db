//! The start and the end of a process, and its signals.

use std::collections::BTreeMap;
use std::io;

use crate::cpu::Registers;
use crate::descriptions::Object;
use crate::ids::MachineId;
use crate::kernel::{Kernel, Notice};
use crate::loader::{self, Command};
use crate::memory::AddressSpace;
use crate::process::{Breakpoints, End, Process};
use crate::program::Program;
use crate::shortcuts::Shortcuts;

const SIGNAL_STACK_BYTES: u64 = 256 << 10;

impl Kernel {
    /// Switches a machine on if it is off, and starts its process.
    pub fn start(
        &mut self,
        machine: MachineId,
        program: &Program,
        command: &Command,
    ) -> io::Result<()> {
        assert!(!self.is_running(machine), "machine {machine} has a process");
        let mut space = AddressSpace::new()?;
        let (base, registers) = loader::load(&mut space, program, command, &mut self.rng)?;
        self.network.switch_on(machine);
        self.machines[machine].process = Some(Process {
            space,
            base,
            threads: Vec::new(),
            descriptors: Vec::new(),
            futexes: Vec::new(),
            actions: BTreeMap::new(),
            mappings: Vec::new(),
            shortcuts: Shortcuts::default(),
            breakpoints: Breakpoints::default(),
        });
        for _standard_stream in 0..3 {
            self.open(machine, Object::Log);
        }
        self.set_uncovered_breakpoints(machine);
        self.start_thread(machine, registers);
        Ok(())
    }

    /// Whether a machine has a process.
    pub fn is_running(&self, machine: MachineId) -> bool {
        self.machines[machine].process.is_some()
    }

    /// Sends a signal to the process of a machine, if it has one.
    pub fn signal(&mut self, machine: MachineId, signal: i32) {
        let Some(process) = &mut self.machines[machine].process else { return };
        let [handler, _, restorer, _] = process.actions.get(&signal).copied().unwrap_or_default();
        if handler == libc::SIG_DFL as u64 {
            return self.end_process(machine, End::Signal(signal));
        }
        if handler == libc::SIG_IGN as u64 {
            return;
        }
        // The handler runs as a thread of its own, which `rt_sigreturn` ends. It borrows the
        // thread-local storage of the main thread, of which it may only use `errno`.
        let space = &mut process.space;
        let bottom = space.allocate(SIGNAL_STACK_BYTES, false).expect("a slot is large");
        let mapped =
            space.map(bottom, SIGNAL_STACK_BYTES, libc::PROT_READ | libc::PROT_WRITE, None);
        mapped.expect("the host has memory");
        let information = bottom;
        space.memory.set_u32(information, signal as u32);
        let stack = bottom + SIGNAL_STACK_BYTES - 8;
        space.memory.set_u64(stack, restorer);
        let mut registers = Registers::at(handler, stack, [signal as u64, information, 0]);
        registers.fs = self.threads[process.threads[0]].registers.fs;
        self.start_thread(machine, registers);
    }

    /// Switches a machine off. Its connections fall silent, and its disk loses a part of what was not
    /// synced.
    pub fn cut_power(&mut self, machine: MachineId) {
        self.network.switch_off(machine);
        self.signal(machine, libc::SIGKILL);
        self.machines[machine].disk.crash(&mut self.rng);
    }

    pub(crate) fn process(&mut self, machine: MachineId) -> &mut Process {
        self.machines[machine].process.as_mut().expect("one of its threads runs")
    }

    pub(crate) fn end_process(&mut self, machine: MachineId, end: End) {
        for fd in 0..self.process(machine).descriptors.len() {
            // Some are closed already.
            let _ = self.close(machine, fd as u64);
        }
        let process = self.machines[machine].process.take().expect("it was just used");
        self.machines[machine].waiting.clear();
        for thread in &process.threads {
            self.cancel_wake(*thread);
        }
        for address in &self.observed_words {
            let value = process.space.memory.u64(process.base + address);
            self.changed_words.extend((value != 0).then_some(*address));
        }
        self.notices.push_back(Notice::Ended { machine, end });
    }
}
