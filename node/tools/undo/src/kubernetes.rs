//! What an undo must know about Kubernetes. It writes past the API server, which keeps the UIDs, but
//! also skips admission and the allocation of addresses.
//!
//! - `registry`: the keys of objects.
//! - `object`: the few fields of a value that matter.
//! - `checks`: which objects cannot return, and whether a deletion is still running.
//! - `formats`: which values the API server could not read.
//! - `backlog`: how long the garbage collector may still be busy with it.
//! - `order`: the order in which controllers leave the others alone.

pub(crate) mod backlog;
pub(crate) mod checks;
mod formats;
mod object;
pub(crate) mod order;
mod registry;

pub(crate) use object::Object;
pub(crate) use registry::Registry;
