//! Admission control for writes: one prefix can take neither all of the quota nor all of the log.
//!
//! ```text
//!   put ──▶ Budgets ──▶ Limits ──▶ Window ──▶ raft ──▶ applier
//!              ▲           ▲          ▲                   │
//!              └───────────┴──────────┴───────────────────┘
//!               what is stored         what is applied
//! ```
//!
//! Every decision comes before the proposal, so entries and files stay etcd's. Writes are classified
//! by the prefix of their key, because Kubernetes has one identity for all of its clients.
//! Decision 101 has the reasons for the rules.
//!
//! Not in this crate: clocks, locks, waiting, and the database. Times are those of a monotonic clock.
#![forbid(unsafe_code)]

mod budgets;
mod growth;
mod limits;
mod refusal;
mod window;

pub use budgets::{Budget, Budgets, Stored};
pub use limits::{Fill, Limits, Stage};
pub use refusal::{REFUSAL_PREFIX, Refusal};
pub use window::{Flow, POLL_INTERVAL, Place, Turn, Window};

/// The longest wait of a write that is then refused. A longer one would keep the seats of
/// Kubernetes' API server from its other clients.
pub const WAIT_MAX: std::time::Duration = std::time::Duration::from_secs(1);
