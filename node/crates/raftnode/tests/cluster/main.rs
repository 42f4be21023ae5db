//! Tests of raft nodes in memory: scripts, the behaviour that differs from raft-rs, and invalid
//! messages.

mod admit;
mod blocked;
mod damage;
mod harness;
mod node;
mod overload;
mod reads;
mod script;
mod snapshots;
