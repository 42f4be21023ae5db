//! The audit log of a member: one line of JSON for each call that a policy selects.
//!
//! ```text
//! request ─ subjects ─▶ Subject ─ policy ─▶ Event ─ line ─▶ queue ─ thread `audit` ─▶ files
//! ```
//!
//! - `subject`, [`subjects`]: what a request is about, without its values and passwords.
//! - `policy`: which subjects get a line.
//! - `line`: the format.
//! - `files`: the file, and the repair of a torn line.
//! - `rotated`: the rotation, and the names of its files.
//! - `output_lock`: keeps these lines and those of the member's log apart on a shared output.
//! - `log`: the queue and its writer, and the two rules for a log that cannot be written.
//!
//! `rpc` adds the lines of calls, and `server` those of changes that need no call, such as the end
//! of a lease. Neither touches the file. The command `quorate audit` reads it (`audit-search`).
#![forbid(unsafe_code)]

mod files;
mod line;
mod log;
mod output_lock;
mod policy;
mod rotated;
mod subject;
pub mod subjects;

pub use line::{Caller, Ending, Event, KEY_BYTES_MAX, Outcome};
pub use log::{Config, Log, OnFailure, Refused, metrics};
pub use output_lock::OutputLock;
pub use policy::{Policy, Prefixes};
pub use rotated::{Name, Rotated, rotated_files};
pub use subject::Subject;

// For `quorate reference limits`.
pub use line::OPERATIONS_BYTES_MAX;
pub use log::{DISK_WAIT_MAX, QUEUE_BYTES_MAX};
