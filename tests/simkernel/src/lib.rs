//! A deterministic stand-in for the Linux kernel, on which unmodified programs run.
//!
//! A program learns about the world only through system calls. This crate loads programs into its
//! own address space, takes over each of their calls, and answers it from simulated machines:
//!
//! ```text
//!   program, C library         program, C library        unmodified, each with its own statics
//!   thread  thread  …          thread  thread  …
//! ───────────────────────── system calls ─────────────────────────
//!   Kernel: one queue of events, one random number generator, one thread of the host
//!     machines: a clock, a disk that loses unsynced data        network: TCP over faulty links
//! ```
//!
//! One thread runs at a time. Each call takes a random amount of simulated time, so the seed decides
//! which thread runs next, and waiting takes no real time. Threads are also stopped between two
//! calls, at random lines of the program (`breakpoints`).
//!
//! A call that is not simulated ends its process with [`End::Unsupported`]; it never reaches the
//! host. Only the program and its shared libraries are read from the host's disk.
//!
//! Unsafe code is limited to `cpu`, which switches between the host and a thread, and `memory`.
//! Both are for Linux on x86-64; elsewhere this crate is empty.
#![cfg(all(target_os = "linux", target_arch = "x86_64"))]

mod breakpoints;
mod calls;
#[expect(unsafe_code, reason = "it runs foreign machine code, and takes over its system calls")]
mod cpu;
mod descriptions;
mod ids;
mod kernel;
mod lifecycle;
mod lines;
mod loader;
mod machine;
#[expect(unsafe_code, reason = "the memory of a simulated process is raw memory")]
mod memory;
mod network;
mod process;
mod program;
mod scheduler;
mod shortcuts;

pub use ids::MachineId;
pub use kernel::{Kernel, Notice, Pace};
pub use lines::Line;
pub use loader::Command;
pub use machine::{Ambush, Clock, DiskFault, DiskOperation, Machine};
pub use network::{Link, SocketId};
pub use process::End;
pub use program::Program;

/// Simulated time is counted in nanoseconds.
const MICROSECOND: u64 = 1000;
const MILLISECOND: u64 = 1000 * MICROSECOND;
const SECOND: u64 = 1000 * MILLISECOND;

const PAGE_BYTES: u64 = 4096;
