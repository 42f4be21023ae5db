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
//! `MemDisk` and `ManualClock` are in the crate `testplatform`, which no released program contains.
//!
//! This crate contains no file formats and no paths, does not log, and is not async: all calls
//! block. Unsafe code is limited to `mmap.rs`, and to the calls in `call_filter.rs`,
//! `file_calls.rs`, `memory.rs`, `tcp.rs` and `time_zone.rs` that rustix does not have.

#[expect(unsafe_code, reason = "rustix has neither fork nor mincore")]
mod call_filter;
mod cgroup;
mod clock;
mod cold;
mod disk;
mod file_calls;
mod memory;
#[expect(unsafe_code, reason = "a mapping is raw memory, and its faults need a signal handler")]
mod mmap;
mod open_files;
mod real;
mod rng;
mod space;
mod tcp;
mod time_zone;
mod turns;

pub use call_filter::can_find_cold_pages;
pub use cgroup::cgroup_directories;
pub use clock::{Clock, RealClock};
pub use cold::{ColdRead, Evictions, take_disk_waits, without_disk};
pub use disk::{
    Disk, DiskFile, FileMetadata, MapSlice, Mapping, OpenMode, create_durable_dir, outside_mapping,
    read_all,
};
pub use memory::{limit_unused_memory, release_unused_memory};
pub use mmap::install_fault_handler;
pub use open_files::raise_open_files;
pub use real::RealDisk;
pub use rng::{RealRng, Rng, SeededRng};
pub use space::free_bytes;
pub use tcp::{TcpCounters, tcp_counters};
pub use time_zone::local_offset_seconds;
pub use turns::give_way;
