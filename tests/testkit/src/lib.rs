//! Test helpers that run real members and real tools.
//!
//! Starts Quorate and etcd members with the same common flags, waits until they are ready, stops
//! them, and runs etcdctl. [`Member`] is the launcher of every member, and [`proxy`] injects the
//! faults of a network.
//!
//! If a program is missing, a test reports this with [`report_skipped_test`] and returns.

pub mod cluster;
pub mod disk;
pub mod help;
pub mod member;
pub mod memory;
pub mod metrics;
pub mod pages;
mod panics;
pub mod pki;
pub mod ports;
pub mod process;
pub mod proxy;
pub mod released;
pub mod rng;
pub mod tools;
pub mod wait;
pub mod writers;

pub use cluster::{Cluster, Spec};
pub use disk::SyncDelay;
pub use member::{Kind, Member, initial_cluster, launch};
pub use metrics::{metric, required_metric};
pub use process::Process;
pub use released::{Release, VERSION, later_version};
pub use rng::Rng;
pub use rustix::process::Signal;
pub use tools::{Etcdctl, bench_etcd, built, quorate, report_skipped_test, tool};
pub use wait::eventually;
