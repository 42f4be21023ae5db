//! The hand-over of batches from the applier to the committer, and the requests to the committer.

use std::model::{advance, choose, running_threads, settle, spawn};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread::JoinHandle;
use std::time::Duration;

use testplatform::{Fault, FaultOperation};

use super::database::{Applier, CHANGES_PER_ENTRY, Database, INTERVAL, random_options};
use super::either;
use crate::Options;

/// The pause of the committer after a failed commit.
const RETRY_PAUSE: Duration = Duration::from_millis(500);

/// Neither side waits for a timeout, except for a batch that is not full.
pub fn the_applier_and_the_committer_never_wait_for_each_other() {
    let (database, applier) = Database::start(random_options());
    let count = 1 + choose(4) as u64;
    let applying = apply(applier, count);
    maybe_time_out();
    settle();
    assert_eq!(database.applied.load(Ordering::SeqCst), count, "the applier waits for room");
    let changes = (count - database.durable_index()) as usize * usize::from(CHANGES_PER_ENTRY);
    assert!(changes < database.options.batch_changes, "a full batch is not committed");
    advance(INTERVAL);
    settle();
    assert_eq!(database.durable_index(), count, "a batch is older than the interval");
    stop(database, applying);
}

/// Commits and defragmentations are requested while entries are applied.
pub fn a_request_waits_for_no_timeout() {
    let (database, applier) = Database::start(random_options());
    let applying = apply(applier, choose(4) as u64);
    make_requests(&database);
    let does_time_pass = maybe_time_out();
    settle();
    if does_time_pass {
        // An automatic defragmentation pauses after a step that has taken time. No client may wait for that.
        let requests = database.requests.load(Ordering::SeqCst);
        let automatic = database.automatic_requests.load(Ordering::SeqCst);
        assert_eq!(requests, automatic, "a request of a client has no response");
        advance(INTERVAL);
        settle();
    }
    assert_eq!(database.requests.load(Ordering::SeqCst), 0, "a request has no response");
    stop(database, applying);
}

/// An entry takes longer than the committer waits for it. The entry before it is in the same batch
/// with some seeds, so the response must wait.
pub fn a_request_outlasts_a_slow_entry() {
    let (database, mut applier) = Database::start(random_options());
    applier.apply(1);
    applier.begin_entry();
    database.request_commit();
    settle();
    advance(INTERVAL);
    if either() {
        settle();
    }
    let applying = apply(applier, 1);
    settle();
    assert_eq!(database.requests.load(Ordering::SeqCst), 0, "a request has no response");
    stop(database, applying);
}

/// Requests arrive while the committer is stopped, and started with a received database.
pub fn a_request_reaches_the_committer_of_a_new_database() {
    let (database, mut applier) = Database::start(random_options());
    let installing = spawn("applier", move || {
        applier.install();
        applier
    });
    make_requests(&database);
    settle();
    assert_eq!(database.requests.load(Ordering::SeqCst), 0, "a request has no response");
    stop(database, installing);
}

/// The stop directly follows the last entry, and competes with a request.
pub fn a_stop_commits_all_applied_entries() {
    let (database, mut applier) = Database::start(random_options());
    database.is_stopping.store(true, Ordering::SeqCst);
    let count = 1 + choose(3) as u64;
    spawn("applier", move || applier.apply(count));
    if either() {
        make_requests(&database);
    }
    settle();
    assert_eq!(database.durable_index(), count, "the last commit has left entries");
    database.assert_stopped();
}

/// The applier waits with bounded memory, until there is space again or the member stops.
pub fn a_full_disk_holds_the_applier_until_space_or_a_stop() {
    let options = Options { batch_changes: 1, pending_bytes_max: 1, ..random_options() };
    let (database, mut applier) = Database::start(options);
    let no_space = 28;
    let operation = FaultOperation::Sync;
    database.disk.inject(Fault { operation, after: 0, forever: true, os_error: no_space });
    spawn("applier", move || applier.apply(3));
    settle();
    // One entry is in the frozen batch, and one in the pending batch.
    assert_eq!(database.applied.load(Ordering::SeqCst), 2, "the limit of the batch does not hold");
    let has_space = either();
    database.is_stopping.store(!has_space, Ordering::SeqCst);
    database.request_commit();
    if has_space {
        database.disk.clear_faults();
    } else {
        advance(INTERVAL);
    }
    settle();
    advance(RETRY_PAUSE);
    settle();
    assert_eq!(running_threads(), 0, "the applier, the committer or the client still waits");
    if has_space {
        assert_eq!(database.durable_index(), 3);
    }
    database.assert_stopped();
}

/// The thread returns the applier, so that the committer keeps running.
fn apply(mut applier: Applier, count: u64) -> JoinHandle<Applier> {
    spawn("applier", move || {
        applier.apply(count);
        applier
    })
}

fn make_requests(database: &Arc<Database>) {
    for _ in 0..=choose(2) {
        if choose(3) == 0 {
            database.request_defragmentation();
        } else {
            database.request_commit();
        }
    }
}

/// With some seeds, the current waits time out at a random step. Returns whether they do.
fn maybe_time_out() -> bool {
    let does_time_pass = choose(3) == 0;
    if does_time_pass {
        spawn("clock", || advance(INTERVAL));
    }
    does_time_pass
}

fn stop(database: Arc<Database>, applying: JoinHandle<Applier>) {
    drop(applying.join().expect("the applier"));
    database.assert_stopped();
}
