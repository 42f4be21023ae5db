//! The numbers by which the parts of the kernel refer to each other.

/// Machine `n` has the addresses `10.0.*.n`.
pub type MachineId = usize;

pub(crate) type ThreadId = usize;

pub(crate) type DescriptionId = usize;

/// The time of an event, and its number among all.
pub(crate) type EventKey = (u64, u64);
