//! Runs etcd's own suite `robustness` against Quorate.
//!
//! The suite puts load on a cluster, makes a failpoint fire or disturbs the network, and then checks
//! with Porcupine that the history is linearizable, that no watch event is missing, and that the log
//! on disk has all acknowledged writes.
//!
//! ```text
//! target/tools/etcd-robustness-test ── -bin-dir ─▶ etcd                quorate with failpoints
//!                                                  etcd-last-release   etcd 3.6 with failpoints
//!                                                  etcdctl, etcdutl    etcd's own
//! ```
//!
//! These tests need `quorate` with the feature `failpoints`. `cargo build --workspace` therefore
//! leaves them out (`test = false` in the manifest); `cargo xtask more` builds and runs them.
//! A test of the suite that skips itself is a failure.
//!
//! The failpoints in the path of a snapshot need a fast machine without other load: a member is cut
//! off until it is 150 revisions behind, but a peer replaces the silent connection after five
//! seconds. At less than 90 revisions per second the suite reports "failed triggering failpoint".

mod failpoints;
mod suite;

/// Each kind of load on one and on three members, with a random failpoint. `make more` repeats this
/// test.
#[test]
fn exploratory() {
    suite::run("TestRobustnessExploratory");
}

/// The situations in which etcd once lost or reordered data.
#[test]
fn regressions() {
    suite::run("TestRobustnessRegression");
}
