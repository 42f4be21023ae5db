//! The metrics of the member and of its process.

pub(crate) mod process;
pub(crate) mod stats;
pub(crate) mod unmeasured;
