//! The connection of a command to a cluster: etcdctl's flags and variables, the login, and the errors.
//!
//! ```text
//!   Flags + Variables ─ resolve ─▶ Target ─ open ─▶ Link      one member; logs in and renews the token
//!                                    └────────────▶ Session   any member, also from the member list
//!   client::Error ─▶ Failure: what was seen, its Cause, and what to do
//!   Replay: the past events of some keys, from a watch
//! ```
//!
//! All links of a target share one token. Only the given endpoints receive the password, and another
//! endpoint receives the token only after a proof that it belongs to their cluster (`trust`).
//! No type of this crate prints a password or a token.
//! The crate `client` has the protocols: gRPC, and `GET` over HTTP/1.
#![forbid(unsafe_code)]

mod failure;
mod flags;
mod link;
mod login;
mod prompt;
mod replay;
mod resolve;
mod session;
mod srv;
mod target;
mod trust;
mod variables;

pub use failure::{Cause, Failure, summarize};
pub use flags::{Flags, Milliseconds, TlsFlags, milliseconds};
pub use link::Link;
pub use login::has_tls;
pub use replay::{Replay, ReplayError, Step};
pub use resolve::{Defaults, with_password};
pub use session::Session;
pub use target::{Target, within};
pub use variables::{Variables, remove_variables};
