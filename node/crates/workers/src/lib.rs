//! Threads that run the raft loop, the WAL writer, the applier and the streams of the peers, and pass
//! work between them without waking another thread.
//!
//! All idle threads wait for the same sockets and timers, and the kernel wakes one of them for each
//! event. That thread runs the task that waited for the event, then the tasks that this one woke, and
//! so on. If it reaches a task that may block, the idle threads take the next events meanwhile:
//!
//! ```text
//! thread 1   append arrives ─▶ raft ─▶ WAL: fdatasync ······················▶ raft ─▶ send the ack
//! thread 2                               heartbeat arrives ─▶ raft ─▶ send the response
//! ```
//!
//! No task ever waits behind a [`Kind::Blocking`] one: a thread passes all its other tasks to an idle
//! thread before it runs such a task, and there are more threads than such tasks.
//!
//! `pool` has the states of a task and of a thread, and why no wake-up of a task is lost. `events`
//! has the same for the events of sockets and timers.
//!
//! tokio cannot do this, because only one of its threads waits for sockets and has to wake the others.
//! Tasks may use tokio's sockets and timers all the same, at the price of one more wake-up.

mod events;
mod pool;
mod socket;
mod sys;
#[cfg(test)]
mod tests;
mod timer;

use std::io;

pub use pool::{Kind, Spawned, Workers, run_here, run_next, yield_now};
pub use socket::Socket;
pub use timer::Timer;

/// Adds to the system's error what could not be created, and which limit to raise.
fn not_created(what: &'static str, limit: &'static str) -> impl Fn(io::Error) -> io::Error {
    move |error| {
        let text = format!("cannot create {what}: {error}; raise the limit of {limit}");
        io::Error::new(error.kind(), text)
    }
}
