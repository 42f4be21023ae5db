//! The whole transport: with another Quorate member, with peers that violate the protocol, and with
//! a real etcd.
#![expect(clippy::unwrap_used, reason = "in tests a panic is a failure with its place")]

mod bounds;
mod clients;
mod etcd;
mod loopback;
mod snapshots;
mod support;
