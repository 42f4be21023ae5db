//! The state of a process and of its threads.

use std::collections::{BTreeMap, BTreeSet};

use crate::cpu::Registers;
use crate::descriptions::OpenFile;
use crate::ids::{DescriptionId, EventKey, MachineId, ThreadId};
use crate::memory::AddressSpace;
use crate::shortcuts::Shortcuts;

pub(crate) struct Process {
    pub space: AddressSpace,
    /// The address at which its program is loaded.
    pub base: u64,
    /// The first one is the main thread.
    pub threads: Vec<ThreadId>,
    /// By file descriptor.
    pub descriptors: Vec<Option<DescriptionId>>,
    /// The threads that wait for a futex, with its address, in the order of their calls.
    pub futexes: Vec<(u64, ThreadId)>,
    /// By signal, the kernel's `sigaction`: handler, flags, restorer and mask.
    pub actions: BTreeMap<i32, [u64; 4]>,
    pub mappings: Vec<Mapping>,
    pub shortcuts: Shortcuts,
    pub breakpoints: Breakpoints,
}

/// How a process has ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum End {
    Exit(i32),
    /// SIGKILL also stands for a power cut.
    Signal(i32),
    /// A thread ran on and on without a system call, at this address of the program.
    Endless(u64),
    /// It needs something that is not simulated.
    Unsupported(String),
}

pub(crate) struct Thread {
    pub machine: MachineId,
    pub registers: Registers,
    /// The system call that has not returned yet.
    pub call: Option<Progress>,
    /// The word that is cleared when the thread ends, for those that join it; 0 if there is none.
    pub end_word: u64,
    pub event: Option<EventKey>,
}

/// What a system call keeps while it waits.
#[derive(Clone, Copy, Default)]
pub(crate) struct Progress {
    pub has_waited: bool,
    /// It has had its effect, and only waits.
    pub is_done: bool,
    pub deadline: Option<u64>,
}

/// A mapping of a simulated file, from its start.
pub(crate) struct Mapping {
    pub address: u64,
    pub len: u64,
    /// It stays open.
    pub file: OpenFile,
}

/// The breakpoints of a process, by addresses of its program.
#[derive(Default)]
pub(crate) struct Breakpoints {
    pub replaced_bytes: BTreeMap<u64, u8>,
    pub stalls: BTreeSet<u64>,
}
