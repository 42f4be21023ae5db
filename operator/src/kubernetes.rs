//! Access to the API server: requests, watches and their caches, ownership, and the lease.

pub(crate) mod by_cluster;
pub(crate) mod caches;
pub(crate) mod changes;
pub(crate) mod lease;
pub(crate) mod managed_fields;
pub(crate) mod namespaces;
pub(crate) mod nodes;
pub(crate) mod other_policies;
pub(crate) mod ownership;
pub(crate) mod pod_user;
pub(crate) mod queue;
pub(crate) mod recorder;
pub(crate) mod requests;
pub(crate) mod unreadable;
