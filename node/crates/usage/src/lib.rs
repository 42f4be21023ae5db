//! Usage: what fills a store and what loads it, by prefix and by client.
//!
//! ```text
//!   each call ──────────────▶ Traffic ──┐
//!   each record of a scan ──▶ Scan ─────┼──▶ Report ──▶ quorate top, console, explain, metrics
//!   each watch stream ──────────────────┘
//! ```
//!
//! All tables have a fixed size. A report contains keys as escaped text, and never values.
//!
//! Not in this crate: clocks, threads, the database, and the permission to read a report.
#![forbid(unsafe_code)]

pub mod prefix;
mod report;
mod scan;
mod tally;
mod traffic;
pub mod wire;

pub use report::{Key, Load, Order, Prefix, PrefixStage, Rate, Report, Request, Space, Watchers};
pub use scan::Scan;
pub use traffic::{Call, Client, Sample, Sampler, Traffic, WINDOW_SECONDS_MAX};

/// The gRPC method that answers a [`Request`] with a [`Report`]. etcd does not have it.
pub const METHOD: &str = "/quorate.Usage/Usage";

/// The name of the row for everything that has no row of its own.
pub const OTHER: &str = "(other)";

/// The length of a list of keys.
const KEYS_LISTED: usize = 20;
