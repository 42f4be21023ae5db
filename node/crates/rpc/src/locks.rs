//! The state of the locks and elections for which calls wait on this member. The module `mutex` of
//! the handlers describes how a lock works.
//!
//! - [`queue`]: decides whose turn it is; pure.
//! - [`claims`]: decides whether an abandoned call may delete a key that other calls use too.

pub(crate) mod claims;
pub(crate) mod queue;
