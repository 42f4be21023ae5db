//! The scrub: a slow pass that finds damage before a client or a restart does.
//!
//! Every member runs the checks of a start on its open database: it loads the users, leases, alarms
//! and members, and compares every record with the key index. A changed value passes all of these, so
//! the leader then compares the hashes of all members.
//!
//! The pass reads through the page cache. It finds damage below a cached page only after the kernel
//! has dropped that page.

use std::cell::Cell;
use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::background::corrupt;
use crate::bootstrap::apply_config;
use crate::damage::{self, Damage};
use crate::loops::raft_client::RaftClient;
use crate::member::Member;
use crate::state::State;

/// The pass pauses after it has worked for this long.
const SLICE: Duration = Duration::from_millis(5);

/// For each attempt, how many times as long as it has worked the pass pauses. A compaction makes it
/// start again, so it gets faster until it fits between two.
const PAUSE_FACTORS: [u32; 4] = [19, 5, 1, 0];

/// The longest pause, after a slice that has waited for the disk.
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// How often an interrupted pass checks whether the compaction has finished.
const COMPACTION_POLL: Duration = Duration::from_secs(1);

/// Runs a pass every `--scrub-interval`.
pub(super) async fn run(member: Arc<Member>, raft_client: Arc<RaftClient>) {
    let interval = member.config.repair.scrub_interval;
    if interval.is_zero() {
        return;
    }
    loop {
        tokio::time::sleep(interval).await;
        check_own(&member, interval).await;
        if member.progress.is_leader()
            && let Err(error) = corrupt::compare_current(&member, &raft_client).await
        {
            tracing::warn!(%error, "the scrub failed to compare the hashes");
        }
    }
}

async fn check_own(member: &Arc<Member>, interval: Duration) {
    let began = Instant::now();
    for pause_factor in PAUSE_FACTORS {
        // A finding belongs to this database, also if a snapshot replaces it meanwhile.
        let state = member.state.get();
        let check = {
            let member = member.clone();
            let state = state.clone();
            move || check(&member, &state, pause_factor)
        };
        match tokio::task::spawn_blocking(check).await {
            Ok(Ok(None)) => wait_for_compaction(member, interval).await,
            Ok(Ok(Some(difference))) => {
                match Damage::of_difference(&difference) {
                    Some(damage) => state.set_damage(damage),
                    None => {
                        tracing::info!(took = ?began.elapsed(), "the scrub has read the database")
                    }
                }
                return;
            }
            Ok(Err(error)) => {
                tracing::error!(%error, "the scrub cannot read the database");
                if damage::is_in_state(&error) {
                    state.set_damage(Damage::Structure(error.to_string()));
                }
                return;
            }
            Err(_) => return,
        }
    }
    tracing::warn!(
        attempts = PAUSE_FACTORS.len(),
        "compactions have interrupted the scrub; the next one tries again. If this repeats, compact less often"
    );
}

/// Waits for at most `limit`. The next attempt then has the whole time between two compactions;
/// after a fixed pause it could meet each of a series of periodic ones.
async fn wait_for_compaction(member: &Member, limit: Duration) {
    let began = Instant::now();
    loop {
        tokio::time::sleep(COMPACTION_POLL.min(limit)).await;
        if !member.state.get().mvcc.is_compacting() || began.elapsed() >= limit {
            return;
        }
    }
}

/// Returns `None` if a compaction, a snapshot or the stop has interrupted it.
fn check(
    member: &Member,
    state: &Arc<State>,
    pause_factor: u32,
) -> Result<Option<mvcc::Difference>, apply::Fatal> {
    if let Ok(config) = apply_config(&member.config) {
        // The committed state, which has no half of an entry.
        apply::check_database(&state.backend.snapshot().view(), config.lease)?;
    }
    let resumed = Cell::new(Instant::now());
    let keep_going = || {
        platform::give_way();
        let worked = resumed.get().elapsed();
        if worked >= SLICE {
            std::thread::sleep((worked * pause_factor).min(PAUSE_MAX));
            resumed.set(Instant::now());
        }
        !member.lifecycle.is_stopping() && Arc::ptr_eq(state, &member.state.get())
    };
    state.mvcc.compare(&keep_going).map_err(|error| apply::Fatal::Mvcc { index: 0, error })
}
