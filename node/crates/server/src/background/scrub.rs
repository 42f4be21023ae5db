//! The scrub: a slow pass that finds damage before a client or a restart does.
//!
//! Every member reads all of its database, which verifies the checksums. A fault of a program can pass
//! these, so the leader then compares the hashes of all members.
//!
//! The file `member/scrub` has the end of the last pass in milliseconds since 1970 and, during a pass, a
//! space and the revision that it has reached. So a member that restarts often is checked too. The file
//! is not synced, and without it the first pass begins after one interval.
//!
//! The pass reads through the page cache. It finds damage below a cached page only after the kernel
//! has dropped that page.

use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::{Duration, Instant};

use backend::Bucket;
use mvcc::{RecordKey, Revision};
use platform::OpenMode;

use crate::background::corrupt;
use crate::bootstrap::apply_config;
use crate::damage;
use crate::loops::raft_client::RaftClient;
use crate::member::Member;
use crate::state::State;

/// The pass pauses after it has worked for this long.
const SLICE: Duration = Duration::from_millis(5);

/// How many times as long as it has worked the pass pauses.
const PAUSE_FACTOR: u32 = 19;

/// The longest pause, after a slice that has waited for the disk.
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// How often a pass stores its place.
const STORE_INTERVAL: Duration = Duration::from_secs(1);

/// A larger file is ignored.
const FILE_BYTES_MAX: u64 = 100;

/// The content of the file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Place {
    /// Since 1970.
    finished: Duration,
    /// The revision at which a pass that has begun continues.
    revision: Option<i64>,
}

/// Runs a pass every `--scrub-interval`.
pub(super) async fn run(member: Arc<Member>, raft_client: Arc<RaftClient>) {
    let interval = member.config.repair.scrub_interval;
    if interval.is_zero() {
        return;
    }
    let loading = member.clone();
    let Ok(mut place) = tokio::task::spawn_blocking(move || Place::load(&loading)).await else {
        return;
    };
    loop {
        tokio::time::sleep(place.wait(interval, member.clock.unix())).await;
        let checking = member.clone();
        match tokio::task::spawn_blocking(move || pass(&checking, place)).await {
            Ok(Some(finished)) => place = finished,
            Ok(None) | Err(_) => return,
        }
        let compared = if member.progress.is_leader() {
            corrupt::compare_current(&member, &raft_client).await
        } else {
            Ok(())
        };
        if let Err(error) = compared {
            tracing::warn!(error, "the scrub failed to compare the hashes");
        }
        if member.state.get().findings.divergence.lock().is_some() {
            // This ends the finding if the hashes agree again.
            let _ = member.compare_with_peers(0).await;
        }
    }
}

/// Begins or continues a pass. Returns `None` if the member stops.
fn pass(member: &Member, mut place: Place) -> Option<Place> {
    let began = Instant::now();
    let mut stored = began;
    let mut state = member.state.get();
    let mut result =
        check_small_buckets(member, &state).map(|()| Some(place.revision.unwrap_or(0)));
    while let Ok(Some(revision)) = result {
        place.revision = Some(revision);
        if stored.elapsed() >= STORE_INTERVAL {
            place.store(member);
            stored = Instant::now();
        }
        if member.lifecycle.is_stopping() {
            return None;
        }
        let resumed = Instant::now();
        state = member.state.get();
        result =
            read_slice(&state, revision).map_err(|error| apply::Fatal::Mvcc { index: 0, error });
        if matches!(result, Ok(Some(_))) {
            std::thread::sleep((resumed.elapsed() * PAUSE_FACTOR).min(PAUSE_MAX));
        }
    }
    match result {
        Ok(_) => tracing::info!(took = ?began.elapsed(), "the scrub has read the database"),
        Err(error) => {
            tracing::error!(%error, "the scrub cannot read the database");
            if damage::is_in_state(&error) {
                state.set_damage(error.to_string());
            }
        }
    }
    let finished = Place { finished: member.clock.unix(), revision: None };
    finished.store(member);
    Some(finished)
}

/// Loads the users, leases, alarms and members, as a start does.
fn check_small_buckets(member: &Member, state: &State) -> Result<(), apply::Fatal> {
    // The committed state, which has no half of an entry.
    let view = state.backend.snapshot().view();
    for name in view.bucket_names().iter().filter(|name| *name != Bucket::Key.name()) {
        view.scan_named(name, &mut |_, _| ControlFlow::Continue(()))?;
    }
    match apply_config(&member.config) {
        Ok(config) => apply::check_database(&view, config.lease).map(drop),
        Err(_) => Ok(()),
    }
}

/// Reads the records from a revision on for one [`SLICE`]. Returns the next revision, if there is one.
fn read_slice(state: &State, from: i64) -> Result<Option<i64>, mvcc::Error> {
    let began = Instant::now();
    let mut next = Ok(None);
    let first = Revision::new(from, 0).to_bytes();
    state.backend.view().scan(
        Bucket::Key,
        &first,
        None,
        &mut |key, _| match RecordKey::from_bytes(key).map(|key| key.revision.main) {
            Ok(revision) if revision == from || began.elapsed() < SLICE => {
                ControlFlow::Continue(())
            }
            revision => {
                next = revision.map(Some);
                ControlFlow::Break(())
            }
        },
    )?;
    next
}

impl Place {
    /// The time until the next pass. A clock that was set back delays it by one interval at most.
    fn wait(self, interval: Duration, now: Duration) -> Duration {
        match self.revision {
            Some(_) => Duration::ZERO,
            None => interval.saturating_sub(now.saturating_sub(self.finished)),
        }
    }

    fn load(member: &Member) -> Place {
        let path = member.config.storage.member_dir().join("scrub");
        let content = platform::read_all(member.disk.as_ref(), &path, FILE_BYTES_MAX).ok();
        let now = member.clock.unix();
        let stored = content.and_then(|content| Place::parse(str::from_utf8(&content).ok()?));
        stored.filter(|place| place.finished <= now).unwrap_or_else(|| {
            let first = Place { finished: now, revision: None };
            first.store(member);
            first
        })
    }

    fn parse(text: &str) -> Option<Place> {
        let mut words = text.split_whitespace();
        let finished = Duration::from_millis(words.next()?.parse().ok()?);
        let revision = words.next().map(str::parse::<i64>).transpose().ok()?;
        revision.is_none_or(|revision| revision >= 0).then_some(Place { finished, revision })
    }

    /// An error only costs the place.
    fn store(self, member: &Member) {
        let revision = self.revision.map_or_else(String::new, |revision| format!(" {revision}"));
        let content = format!("{}{revision}\n", self.finished.as_millis());
        let path = member.config.storage.member_dir().join("scrub");
        let _ = member.disk.open(&path, OpenMode::Create).and_then(|file| {
            file.write_all_at(content.as_bytes(), 0)?;
            file.set_len(content.len() as u64)
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_restart_continues_the_interval_and_the_pass() {
        let hours = Duration::from_hours;
        let wait = |text, now| Place::parse(text).map(|place| place.wait(hours(24), hours(now)));
        assert_eq!(wait("3600000\n", 21), Some(hours(4)));
        assert_eq!(wait("3600000\n", 30), Some(Duration::ZERO));
        assert_eq!(wait("3600000 9000000000\n", 2), Some(Duration::ZERO));
        assert_eq!(wait("3600000 -1\n", 2), None);
        assert_eq!(wait("", 2), None);
    }
}
