//! A call in any protocol: what its handler works with, and the steps around the handler.
//!
//! `invoke` has the steps in their order: relay or admit (`relay`, `withdrawal`), permit (`rules`, `admission`), audit
//! (`audited`), and call the handler with its `context` and, if it streams, its `stream`.

pub(crate) mod admission;
pub(crate) mod audited;
pub(crate) mod context;
pub(crate) mod handled;
pub(crate) mod invoke;
pub(crate) mod relay;
pub(crate) mod rules;
pub(crate) mod stream;
mod tunnel;
pub(crate) mod withdrawal;
