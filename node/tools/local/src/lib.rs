//! `quorate local`: a cluster of processes on this machine.
//!
//! The command starts members of its own program on 127.0.0.1, prints their endpoints, and
//! supervises them until it receives a signal. The module [`cluster`] starts members of any program
//! that takes etcd's flags; `make bench` starts etcd with it, and gives members a slow
//! disk with [`slow_sync`].
//!
//! ```text
//!   command ── flags, signals, keys, one status line per second
//!     ├── cluster ── ports, flags, processes, log files          std only, no runtime
//!     │      └── os ── prctl, kill, termios                      unsafe code
//!     └── status ── Status of each member, number of requests
//! ```
//!
//! A child cannot outlive this process: the kernel kills it when the thread that started it ends
//! (`PR_SET_PDEATHSIG`), which is why that thread must outlive its processes. Each child has
//! its own process group, so that Ctrl-C reaches only the parent, which then stops the members.
//!
//! The crate does not depend on a member's code, its files or the peer protocol. It detects that a
//! member serves by the line that etcd, too, writes to its log.

pub mod cluster;
mod command;
mod console;
mod os;
pub mod slow_sync;
mod status;

pub use command::{definition, main};
pub use os::{die_with_parent, terminate};
