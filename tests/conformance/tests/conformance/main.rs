//! Runs etcd's own suites `common` and `e2e`, and those of Kubernetes, against Quorate.
//!
//! A suite starts members as processes, on fixed ports, and uses them through etcdctl, curl and the
//! Go client. Each of its functions runs in a process and in namespaces of its own (`sandbox`), so
//! several run at once (`suite`). Every case must pass, except those in `exceptions.yaml`, which must
//! end as that file describes (`exceptions`).
//!
//! | variable | meaning |
//! |---|---|
//! | `QUORATE_ETCD_TESTS` | `all`, or a regular expression for the names of functions; by default the quick ones |
//! | `QUORATE_ETCD_PROGRAM=etcd` | the members are etcd itself, which shows whether a failure is Quorate's |
//!
//! ```text
//! QUORATE_ETCD_TESTS=TestCurl cargo test -p conformance functions_of_e2e -- --nocapture
//! ```

mod common;
mod e2e;
mod exceptions;
mod integration;
mod kubernetes;
mod sandbox;
mod suite;
mod users;
