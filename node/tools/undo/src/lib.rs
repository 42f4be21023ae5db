//! The logic of `quorate-backup undo`, which puts deleted and overwritten keys back into a running
//! cluster (decision 103).
//!
//! ```text
//!   events ─▶ Bursts ─▶ Listing                 finds the mistake
//!   the keys then ─┬─▶ Plan ─▶ write ─▶ Outcome   transactions that compare each key's revision
//!   the keys now  ─┘    └── kubernetes: what cannot return, and the order of the rest
//! ```
//!
//! The crate opens no connection and reads no clock. The caller gives it the revisions of the keys as
//! a [`History`], and executes its transactions as a [`Writer`]. Its only I/O is the temporary file of
//! a plan.
#![forbid(unsafe_code)]

mod bursts;
mod history;
mod kubernetes;
mod listing;
mod plan;
mod request;
mod revisions;
mod scope;
mod spool;
mod summary;
#[cfg(test)]
mod tests;
mod unread;
mod write;

pub use bursts::Bursts;
pub use history::{Compacted, History, KeyRange, Live, Page, View, contradicts};
pub use listing::{Burst, Listing};
pub use plan::{Plan, Planner};
pub use request::{Request, Since, parse_time};
pub use scope::Scope;
pub use write::{Answer, Outcome, Writer};
