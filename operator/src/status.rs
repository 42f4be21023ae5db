//! The statuses of a cluster and of its members, their Events, and their metrics.
//!
//! ```text
//! Reconciliation ─▶ cluster.rs, member.rs ─▶ report.rs ─▶ writer.rs, events.rs, gauges.rs
//!                   compute                  the order    send
//! ```
//!
//! A status is written when its meaning changes, not when a number in a message does: at rest there
//! are no writes.

pub(crate) mod clients;
pub(crate) mod cluster;
pub(crate) mod events;
pub(crate) mod faults;
pub(crate) mod gauges;
pub(crate) mod member;
mod messages;
pub(crate) mod migration;
pub(crate) mod recovery_order;
pub(crate) mod report;
pub(crate) mod waiting;
pub(crate) mod writer;
