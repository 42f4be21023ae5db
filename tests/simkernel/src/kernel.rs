//! The state of a simulation, its queue of events, and what its owner can do with it.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io;
use std::net::SocketAddrV4;
use std::task::Waker;

use platform::SeededRng;

use crate::cpu::Cpu;
use crate::descriptions::Description;
use crate::ids::{DescriptionId, EventKey, MachineId, ThreadId};
use crate::machine::Machine;
use crate::network::{Link, Network, Owner, Signal, SocketId};
use crate::process::{End, Thread};
use crate::{MICROSECOND, MILLISECOND};

/// Simulated machines and their network. A process of the host has one at a time.
pub struct Kernel {
    pub pace: Pace,
    /// Addresses of the program. Those that a thread reaches are removed.
    pub uncovered: BTreeSet<u64>,
    /// Addresses of words in the program's data, which are read when a process ends.
    pub observed_words: Vec<u64>,
    /// Those of them that were not 0.
    pub changed_words: BTreeSet<u64>,
    pub(crate) now: u64,
    pub(crate) rng: SeededRng,
    pub(crate) events: BTreeMap<EventKey, Event>,
    pub(crate) machines: Vec<Machine>,
    pub(crate) threads: Vec<Thread>,
    pub(crate) descriptions: Vec<Description>,
    pub(crate) network: Network,
    pub(crate) notices: VecDeque<Notice>,
    pub(crate) stalled: Vec<u64>,
    pub(crate) stalled_ns: u64,
    pub(crate) calls: u64,
    pub(crate) fingerprint: u64,
    events_scheduled: u64,
    has_woken_owner: bool,
    /// Last, so that the processes have ended before the next simulation begins.
    pub(crate) cpu: Cpu,
}

/// How long the steps of threads take.
#[derive(Debug, Clone, Copy)]
pub struct Pace {
    /// The longest time of a system call, with the code before the next one.
    pub call_ns: u64,
    /// The longest time for which a thread loses its core.
    pub stall_ns: u64,
    /// That happens at one in this many system calls; 0 for never.
    pub calls_per_stall: u64,
}

/// Something that a process has done.
#[derive(Debug)]
pub enum Notice {
    Ended {
        machine: MachineId,
        end: End,
    },
    /// Bytes for standard output or standard error.
    Logged {
        machine: MachineId,
        text: String,
    },
    /// See [`Machine::observed`]. `file` stays the same when it is renamed.
    Wrote {
        machine: MachineId,
        path: String,
        file: u64,
        offset: u64,
        bytes: Vec<u8>,
    },
    Synced {
        machine: MachineId,
        file: u64,
    },
    /// A sync of a file or directory begins, whether or not that is observed.
    Syncing {
        machine: MachineId,
    },
    /// See [`Ambush`](crate::Ambush).
    Ambushed {
        machine: MachineId,
    },
}

pub(crate) enum Event {
    Thread(ThreadId),
    Timer(DescriptionId),
    Transmit(SocketId),
    Probe(SocketId),
    Owner(Waker),
}

impl Default for Pace {
    fn default() -> Pace {
        Pace { call_ns: 5 * MICROSECOND, stall_ns: MILLISECOND, calls_per_stall: 0 }
    }
}

impl Kernel {
    /// Waits until no other simulation runs in this process.
    pub fn new(seed: u64) -> io::Result<Kernel> {
        Ok(Kernel {
            pace: Pace::default(),
            uncovered: BTreeSet::new(),
            observed_words: Vec::new(),
            changed_words: BTreeSet::new(),
            now: 0,
            rng: SeededRng::new(seed),
            events: BTreeMap::new(),
            machines: Vec::new(),
            threads: Vec::new(),
            descriptions: Vec::new(),
            network: Network::new(SeededRng::new(!seed)),
            notices: VecDeque::new(),
            stalled: Vec::new(),
            stalled_ns: 0,
            calls: 0,
            fingerprint: 0,
            events_scheduled: 0,
            has_woken_owner: false,
            cpu: Cpu::take()?,
        })
    }

    /// The simulated time in nanoseconds.
    pub fn now(&self) -> u64 {
        self.now
    }

    /// The sum of the times for which threads have lost their cores, and of those that they have begun.
    pub fn stalled_ns(&self) -> u64 {
        self.stalled_ns
    }

    /// The number of system calls so far.
    pub fn calls(&self) -> u64 {
        self.calls
    }

    /// A digest of the times, the numbers and the results of these calls.
    pub fn fingerprint(&self) -> u64 {
        self.fingerprint
    }

    /// Adds a machine that is switched on.
    pub fn add_machine(&mut self, machine: Machine) -> MachineId {
        self.machines.push(machine);
        self.network.switch_on(self.machines.len() - 1);
        self.machines.len() - 1
    }

    /// A machine, to change it. The threads that one of its faults holds up try again.
    pub fn machine(&mut self, machine: MachineId) -> &mut Machine {
        for thread in std::mem::take(&mut self.machines[machine].waiting) {
            self.wake(thread);
        }
        &mut self.machines[machine]
    }

    /// The direction of a link, to change it.
    pub fn link(&mut self, from: MachineId, to: MachineId) -> &mut Link {
        self.network.link(from, to)
    }

    /// Lets the open connections between two machines drop all packets from now on, as after a
    /// firewall has lost its state.
    pub fn silence(&mut self, first: MachineId, second: MachineId) {
        self.network.silence(first, second);
    }

    /// Wakes a task of the owner at this time.
    pub fn wake_owner_at(&mut self, at: u64, waker: Waker) {
        self.schedule(at.max(self.now), Event::Owner(waker));
    }

    /// Runs until there is a notice, which it returns, or until it has woken a task of the owner.
    ///
    /// # Panics
    ///
    /// If nothing can happen any more.
    pub fn run(&mut self) -> Option<Notice> {
        self.pass_on_network_signals();
        while !self.has_news() {
            let ((at, _), event) = self.events.pop_first().expect("the owner waits for a time");
            self.now = at;
            match event {
                Event::Thread(thread) => self.run_thread(thread),
                Event::Timer(timer) => self.expire(timer),
                Event::Transmit(socket) => self.network.transmit(socket, at),
                Event::Probe(socket) => self.network.probe(socket, at),
                Event::Owner(waker) => self.wake_owner(&waker),
            }
            self.pass_on_network_signals();
        }
        self.has_woken_owner = false;
        self.notices.pop_front()
    }

    /// The next notice, without running.
    pub fn take_notice(&mut self) -> Option<Notice> {
        self.notices.pop_front()
    }

    /// Opens a TCP connection of the owner from a machine. `waker` is woken by each of its changes.
    pub fn connect(&mut self, from: MachineId, to: SocketAddrV4, waker: Waker) -> SocketId {
        self.network.connect(from, to, Owner::Host(waker), self.now)
    }

    /// Writes to such a connection as to a non-blocking socket.
    pub fn send(&mut self, socket: SocketId, bytes: &[u8]) -> io::Result<usize> {
        self.network.send(socket, bytes, self.now).map_err(io::Error::from_raw_os_error)
    }

    /// Reads from such a connection as from a non-blocking socket.
    pub fn receive(&mut self, socket: SocketId, len_max: usize) -> io::Result<Vec<u8>> {
        let mut bytes = vec![0; len_max.min(self.network.readable_bytes(socket))];
        self.network.receive(socket, &mut bytes, false).map_err(io::Error::from_raw_os_error)?;
        Ok(bytes)
    }

    /// Closes such a connection.
    pub fn disconnect(&mut self, socket: SocketId) {
        self.network.close(socket, self.now);
    }

    pub(crate) fn schedule(&mut self, at: u64, event: Event) -> EventKey {
        self.events_scheduled += 1;
        let key = (at, self.events_scheduled);
        self.events.insert(key, event);
        key
    }

    pub(crate) fn next_event_at(&self) -> u64 {
        self.events.first_key_value().map_or(u64::MAX, |((at, _), _)| *at)
    }

    /// Whether the owner has to run before the time advances.
    pub(crate) fn has_news(&self) -> bool {
        self.has_woken_owner || !self.notices.is_empty()
    }

    pub(crate) fn pass_on_network_signals(&mut self) {
        while let Some(signal) = self.network.signals.pop_front() {
            match signal {
                Signal::Transmit { socket, at } => drop(self.schedule(at, Event::Transmit(socket))),
                Signal::Probe { socket, at } => drop(self.schedule(at, Event::Probe(socket))),
                Signal::Changed { description, events } => self.notify(description, events),
                Signal::Wake(waker) => self.wake_owner(&waker),
            }
        }
    }

    fn wake_owner(&mut self, waker: &Waker) {
        self.has_woken_owner = true;
        waker.wake_by_ref();
    }
}
