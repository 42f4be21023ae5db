//! Implementations of the traits of `platform` for tests, and the seeds of randomized tests.
//!
//! [`MemDisk`] keeps two images of every file and directory: the one that a running process sees,
//! and the one that is durable. They differ in everything that was not synced; [`MemDisk::crash`]
//! uses a seed to choose, sector by sector, which part of that survives.
//!
//! Crates outside of `tests/` use this one only as a dev-dependency. It is a crate and not a feature
//! of `platform`, so that tests and released programs use the same build of `platform`.
#![forbid(unsafe_code)]

mod clock;
mod memdisk;
mod seeds;

pub use clock::ManualClock;
pub use memdisk::{Fault, FaultOperation, Inode, MemDisk, MemDiskStats};
pub use seeds::{Seeds, seeds};
