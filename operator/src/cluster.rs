//! The values that the steps of a reconcile pass to each other: what was read of one cluster, what
//! is recorded in its status, and the plan.

pub(crate) mod accounts;
pub(crate) mod clients;
pub(crate) mod memory;
pub(crate) mod migration;
pub(crate) mod objects;
pub(crate) mod reconciliation;
pub(crate) mod records;
pub(crate) mod responses;
pub(crate) mod tls_switch;
pub(crate) mod volume_size;
