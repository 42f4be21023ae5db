//! Abstractions of the operating system: disk, clock and random numbers.
//!
//! Crates that store files take a [`Disk`]; code that needs the time takes a [`Clock`]; code that
//! needs random numbers takes an [`Rng`]. Production passes the real implementations; simulations
//! and crash tests pass deterministic ones, controlled by a seed.
//!
//! ```text
//!   wal   snap   backend          server, raftnode …
//!     \     |     /                  |         |
//!      Disk, DiskFile, Mapping     Clock      Rng
//!       /            \             /   \     /   \
//!   RealDisk       MemDisk     Real  Manual Real Seeded
//! ```
//!
//! [`MemDisk`] keeps two images of every file and directory: the one that a running process sees,
//! and the one that is durable. They differ in everything that was not synced; [`MemDisk::crash`]
//! uses a seed to choose, sector by sector, which part of that survives.
//!
//! This crate contains no file formats and no paths, does not log, and is not async: all calls
//! block. Unsafe code is limited to `mmap.rs` and single calls in `memory.rs`, `open_files.rs`,
//! `space.rs` and `time_zone.rs`.
#![deny(unsafe_code)]

mod clock;
mod disk;
mod memdisk;
mod memory;
#[expect(
    unsafe_code,
    reason = "system calls that std does not offer: mmap, mlock, fallocate, OFD locks, leases, sigaction, getrandom"
)]
mod mmap;
mod open_files;
mod real;
mod rng;
mod seeds;
mod space;
mod time_zone;
mod turns;

pub use clock::{Clock, ManualClock, RealClock};
pub use disk::{
    Disk, DiskFile, FileMetadata, MapSlice, Mapping, OpenMode, create_durable_dir, read_all,
};
pub use memdisk::{Fault, FaultOperation, MemDisk, MemDiskStats};
pub use memory::release_unused_memory;
pub use mmap::install_fault_handler;
pub use open_files::raise_open_files;
pub use real::RealDisk;
pub use rng::{RealRng, Rng, SeededRng};
pub use seeds::{Seeds, seeds};
pub use space::free_bytes;
pub use time_zone::local_offset_seconds;
pub use turns::give_way;
