//! Users, roles and permissions.
//!
//! A user has roles, and a role has permissions to read or write ranges of keys. The role `root` has
//! all permissions and may change users, roles and members. While authentication is disabled,
//! everything is permitted.
//!
//! ```text
//!   applier ── changes of users and roles ──► Auth ──► buckets `auth`, `authUsers`, `authRoles`
//!   applier ── logins ──────────────────────►  │
//!   serving, applier ── Auth::check ◄──────────┘
//! ```
//!
//! Changes are replicated through the log, and have the same result on all members, also on those
//! that run etcd. Each change increments the *auth revision*. A request carries the revision at
//! which its user was identified; if users or roles have changed since, it is rejected, and the
//! client logs in again.
//!
//! Simple tokens are random, and exist only in the memory of the members that have applied the login.
//! Every member accepts them, but only until it restarts.
//!
//! Not in this crate: the clock (the time is an argument), randomness, JSON Web Tokens (`jwt`), and
//! the decision which keys a request touches (`apply`).
#![forbid(unsafe_code)]

mod check;
mod go_sort;
mod intervals;
mod password;
mod permissions;
mod store;
mod tokens;

use std::time::Duration;

pub use check::{Check, Identity};
pub use password::{PASSWORD_BYTES_MAX, check_password, encode_password, verify_password};
pub use store::{Auth, GrantPlan, RECORD_BYTES_MAX, check_database};

/// The user with all permissions, which must exist before authentication can be enabled.
pub const ROOT: &str = "root";

/// The configuration of [`Auth`].
#[derive(Debug, Clone)]
pub struct Config {
    /// The lifetime of simple tokens after their last use (`--auth-token-ttl`); `None` if the
    /// member does not use them.
    pub simple_token_ttl: Option<Duration>,
    /// `--bcrypt-cost`, for passwords in entries of etcd 3.4 and older.
    pub bcrypt_cost: u32,
}

/// Invalid users, roles or settings in the database.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("users and roles cannot be read from the database: {0}")]
    Backend(#[from] backend::Error),
    #[error("{kind} {name:?} in the database is damaged: {reason}")]
    Damaged { kind: &'static str, name: String, reason: String },
}
