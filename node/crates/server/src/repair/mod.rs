//! The repair of a damaged database from a peer, for a member whose log is intact (decision 71).
//!
//! The log has everything that the member has promised: its ID, its vote and its entries. The database
//! only follows from committed entries, so that of any peer can replace it if its checksums hold and it
//! fits the log. No quorum is needed for that.
//!
//! ```text
//!                       ┌ `at_start`  the log records it as a snapshot, and the member starts
//!   `fetch` ▶ `verify` ─┤
//!                       └ `running`   it catches up from the log, and the applier changes to it
//! ```
//!
//! The damaged file is given up only in the last step, and is then kept under another name.

mod at_start;
mod fetch;
pub(crate) mod files;
mod install;
mod log;
pub(crate) mod running;
mod verify;

pub use at_start::Repair;
