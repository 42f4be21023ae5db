//! The executor, the inboxes and the hand-over to the committer under a model checker.
//!
//! This crate compiles the shipped files of `workers`, `backend` and `server` again, unchanged, with
//! [`modelstd`] in the place of the crates that provide threads, locks, time and system calls. This
//! file has only what those files expect in the roots of their crates. [`scenarios`] has the
//! properties, and `tests/schedules.rs` runs each with many seeds.

// `cargo test --lib` overrides `test = false`, and the unit tests of these files need real threads.
#![cfg(not(test))]

extern crate modelstd as parking_lot;
extern crate modelstd as rustix;
extern crate modelstd as socket2;
extern crate modelstd as std;
extern crate modelstd as tokio;

extern crate backend as real_backend;
extern crate self as backend;
extern crate self as workers;

/// Hides the macro of the prelude, because all threads of a scenario share one real thread.
macro_rules! thread_local {
    ($($(#[$attribute:meta])* static $name:ident: $type:ty = $value:expr;)*) => {$(
        $(#[$attribute])*
        static $name: std::thread::LocalKey<$type> = {
            std::thread::shuttle_local!(static KEY: $type = $value);
            std::thread::LocalKey(&KEY)
        };
    )*};
}

pub mod scenarios;

#[path = "../../../node/crates/workers/src"]
#[expect(unreachable_pub, reason = "it is public in its own crate")]
mod workers_source {
    pub(crate) mod events;
    pub(crate) mod pool;
    pub(crate) mod socket;
    pub(crate) mod sys;
    pub(crate) mod timer;
}

#[path = "../../../node/crates/backend/src"]
#[expect(dead_code, unreachable_pub, reason = "it is public in its own crate")]
#[allow(unfulfilled_lint_expectations, reason = "some lints apply only to exported types")]
mod backend_source {
    pub(crate) mod arrival;
    pub(crate) mod bucket;
    pub(crate) mod check;
    pub(crate) mod checksum;
    pub(crate) mod commit_record;
    pub(crate) mod committer;
    pub(crate) mod coverage;
    pub(crate) mod cow;
    pub(crate) mod cursor;
    pub(crate) mod defragment;
    pub(crate) mod error;
    pub(crate) mod freelist;
    pub(crate) mod key;
    pub(crate) mod layer;
    pub(crate) mod lineage;
    pub(crate) mod meta;
    pub(crate) mod node;
    pub(crate) mod open;
    pub(crate) mod page;
    pub(crate) mod page_writer;
    pub(crate) mod pages;
    pub(crate) mod passing;
    pub(crate) mod replaced;
    pub(crate) mod shared;
    pub(crate) mod snapshot;
    pub(crate) mod store;
    pub(crate) mod tree;
    pub(crate) mod view;
    pub(crate) mod walk;
    pub(crate) mod writer;
}

#[path = "../../../node/crates/server/src/loops"]
#[expect(dead_code, unreachable_pub, reason = "the rest of `server` uses it")]
mod loops {
    pub(crate) mod committer;
    pub(crate) mod inbox;
    pub(crate) mod raft_inbox;

    pub(crate) mod applier {
        pub(crate) mod inbox;
    }
}

use real_backend::{Applied, CONSISTENT_INDEX_KEY, Options, TERM_KEY};

use crate::backend_source::bucket::Bucket;
use crate::backend_source::committer::Committer;
use crate::backend_source::coverage::CoverStep;
use crate::backend_source::defragment::Defragmented;
use crate::backend_source::error::Error;
use crate::backend_source::replaced::ReplacedFile;
use crate::backend_source::shared::Backend;
use crate::backend_source::walk::FreePages;
use crate::backend_source::*;
use crate::workers_source::timer::Timer;
use crate::workers_source::*;

/// The settings of `server` that the committer reads.
mod config {
    pub(crate) struct Storage {
        pub memory_mlock: bool,
        pub reclaimed_bytes_max: u64,
        pub deferring_bytes_max: u64,
    }

    impl Storage {
        pub(crate) fn reclaimed_bytes_max(&self) -> u64 {
            self.reclaimed_bytes_max
        }

        pub(crate) fn deferring_bytes_max(&self) -> u64 {
            self.deferring_bytes_max
        }
    }
}

/// `workers` adds advice to these errors, which the model never returns.
fn not_created(_what: &str, _limit: &str) -> impl Fn(std::io::Error) -> std::io::Error + use<> {
    |error| error
}
