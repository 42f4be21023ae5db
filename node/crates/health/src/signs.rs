//! The rules for the warnings about a member's surroundings: packets, CPU, clocks, files, log, memory.
//!
//! Each rule takes samples and returns the text of its finding, or `None`. All but [`Files`] get one
//! sample in each [`INTERVAL`]. They judge counters of the kernel and not delays, which an overloaded
//! machine would cause as well.

mod clocks;
mod cold_reads;
mod cpu;
mod files;
mod log;
mod packets;
mod window;

use std::time::Duration;

pub use clocks::{Clocks, PeerClock};
pub use cold_reads::{ColdReads, DiskWaits};
pub use cpu::{Cpu, Throttling};
pub use files::Files;
pub use log::{Log, LogOutput};
pub use packets::{Link, Packets, Sending};

/// The time between two samples.
pub const INTERVAL: Duration = Duration::from_secs(1);
