//! The steps that write directly, without the planner: they change no member, Pod or volume.
//!
//! Each compares what exists with the spec, and sends no request if they are known to match.

pub(crate) mod auth;
pub(crate) mod certificates;
pub(crate) mod claims;
pub(crate) mod network_policy;
pub(crate) mod services;
