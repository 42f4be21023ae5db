//! The log that a leader keeps for followers that catch up from a snapshot.
//!
//! Sending a large database takes longer than `--snapshot-count` entries. Without the hold, the
//! follower would need the next snapshot as soon as it has installed one.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use raftnode::{Role, Status};
use raftpb::MemberId;

use crate::loops::wal_writer::WalMetrics;
use crate::state::progress::RaftProgress;

/// The held log may grow to twice the size of the database, and at least to this. Beyond that,
/// another snapshot is cheaper.
const BYTES_ALLOWED_MIN: u64 = 1 << 30;

/// The hold ends if the disk of the log has less free space.
const LOG_DISK_FREE_BYTES_MIN: u64 = 512 << 20;

/// That is checked this often during a hold. No disk writes the space above in this time.
const LOG_DISK_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// The hold also ends if the follower is silent for longer. etcd does not respond while it installs a snapshot.
const SILENT_TICKS_MAX: u64 = 600;

pub(crate) struct LogHold {
    progress: Arc<RaftProgress>,
    wal_metrics: Arc<WalMetrics>,
    wal_dir: PathBuf,
    free_bytes: fn(&Path) -> io::Result<u64>,
    next_disk_check: Mutex<Instant>,
    followers: Mutex<BTreeMap<MemberId, Follower>>,
}

struct Follower {
    /// The last published status before the snapshot. It may not list the follower yet.
    earlier: Weak<Status>,
    /// The index up to which it has the log, or will have it from its snapshot.
    has: u64,
    /// The limit, as the number of bytes that this process has written to the log.
    written_bytes_max: u64,
}

impl LogHold {
    pub(crate) fn new(
        progress: Arc<RaftProgress>,
        wal_metrics: Arc<WalMetrics>,
        wal_dir: PathBuf,
    ) -> Self {
        LogHold {
            progress,
            wal_metrics,
            wal_dir,
            free_bytes: platform::free_bytes,
            next_disk_check: Mutex::new(Instant::now()),
            followers: Mutex::default(),
        }
    }

    /// Called when a snapshot of this index and size is made for a follower.
    pub(crate) fn begin(&self, peer: MemberId, index: u64, bytes: u64) {
        let follower = Follower {
            earlier: Arc::downgrade(&self.progress.status()),
            has: index,
            written_bytes_max: self.written_bytes() + (2 * bytes).max(BYTES_ALLOWED_MIN),
        };
        self.followers.lock().insert(peer, follower);
    }

    /// Ends the holds that are over. `usual_entries`: how many a leader keeps anyway.
    pub(crate) fn update(&self, usual_entries: u64) {
        self.followers.lock().retain(|peer, follower| {
            let status = self.progress.status();
            follower.earlier.ptr_eq(&Arc::downgrade(&status))
                || follower.advance(*peer, &status, usual_entries, self.written_bytes())
        });
        if self.needed_after().is_some() {
            self.check_disk();
        }
    }

    /// The log after this index is needed.
    pub(crate) fn needed_after(&self) -> Option<u64> {
        let followers = self.followers.lock();
        followers.values().map(|follower| follower.has).min()
    }

    /// Ends all holds if the disk is too full.
    fn check_disk(&self) {
        let now = Instant::now();
        let mut next_check = self.next_disk_check.lock();
        if now < *next_check {
            return;
        }
        *next_check = now + LOG_DISK_CHECK_INTERVAL;
        if let Ok(free_bytes @ ..LOG_DISK_FREE_BYTES_MIN) = (self.free_bytes)(&self.wal_dir) {
            tracing::warn!(
                free_bytes,
                "the disk is too full to keep the log for a follower, which may need another snapshot"
            );
            self.followers.lock().clear();
        }
    }

    /// For tests of the loops.
    #[cfg(test)]
    pub(crate) fn with_free_bytes(self, free_bytes: fn(&Path) -> io::Result<u64>) -> LogHold {
        LogHold { free_bytes, ..self }
    }

    fn written_bytes(&self) -> u64 {
        self.wal_metrics.written_bytes.load(Ordering::Relaxed)
    }
}

impl Follower {
    /// Returns whether the hold continues.
    fn advance(&mut self, id: MemberId, status: &Status, usual_entries: u64, written: u64) -> bool {
        let member = status.members.iter().find(|member| member.id == id);
        let Some(member) = member.filter(|_| status.role == Role::Leader) else {
            return false;
        };
        self.has = self.has.max(member.matched);
        let has_caught_up = member.matched == self.has
            && self.has.saturating_add(usual_entries) >= status.committed;
        let is_silent = member.last_contact_ticks.is_none_or(|ticks| ticks > SILENT_TICKS_MAX);
        !has_caught_up && !is_silent && written <= self.written_bytes_max
    }
}

#[cfg(test)]
mod tests {
    use raftnode::{MemberStatus, Replication};

    use super::*;

    #[test]
    fn the_hold_follows_a_follower_until_it_has_caught_up_or_is_too_slow() {
        let held = |role, matched, silent_ticks, written| {
            let id = MemberId(2);
            let mut status = Status::default();
            status.role = role;
            status.committed = 1000;
            status.members.push(MemberStatus {
                id,
                learner: true,
                matched,
                next: 0,
                replication: Replication::Probe,
                last_contact_ticks: Some(silent_ticks),
            });
            let mut follower = Follower { earlier: Weak::new(), has: 100, written_bytes_max: 50 };
            follower.advance(id, &status, 10, written).then_some(follower.has)
        };
        assert_eq!(held(Role::Leader, 0, 600, 50), Some(100));
        assert_eq!(held(Role::Leader, 989, 0, 0), Some(989));
        assert_eq!(held(Role::Leader, 990, 0, 0), None);
        assert_eq!(held(Role::Leader, 0, 601, 0), None);
        assert_eq!(held(Role::Leader, 0, 0, 51), None);
        assert_eq!(held(Role::Follower, 0, 0, 0), None);
    }
}
