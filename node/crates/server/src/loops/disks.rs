//! The state of this member's disks: whether a write of the log or of the database hangs or fails,
//! and a test that makes an idle member write both.
//!
//! The test needs no leader, and adds no entry: it writes the hard state and the consistent index
//! again, with their present values.

use std::sync::Arc;
use std::time::{Duration, Instant};

use health::{Cause, Finding};
use quorum::DATABASE_STALL_MIN;

use crate::loops::committer;
use crate::loops::wal_writer::{WalInbox, WalJob, WalMetrics};
use crate::state::CurrentState;
use crate::state::progress::RaftProgress;

/// The pause between two looks at a running test: about one sync of a fast disk.
pub(crate) const TEST_PAUSE: Duration = Duration::from_millis(2);

/// A test ends after this time. A write that hangs has been reported by then.
const TEST_TIME_MAX: Duration = DATABASE_STALL_MIN.saturating_add(Duration::from_millis(250));

/// Reads the state of the WAL writer and of the committer, and never waits for them.
pub(crate) struct Disks {
    pub(crate) wal: Arc<WalInbox>,
    pub(crate) wal_metrics: Arc<WalMetrics>,
    pub(crate) committer: Arc<committer::Control>,
    pub(crate) state: Arc<CurrentState>,
    pub(crate) progress: Arc<RaftProgress>,
}

impl Disks {
    /// The known failures.
    pub(crate) fn findings(&self) -> Vec<Finding> {
        let mut findings = Vec::new();
        findings.extend(self.wal_metrics.activity.failure());
        findings.extend(self.committer.failure());
        if findings.is_empty() {
            let stall = self.progress.apply_stall();
            findings.extend(stall.map(|text| Finding::new(Cause::DiskHangs, text)));
        }
        findings
    }

    /// Writes the log and the database, and returns the failures. Any write that ends after the
    /// call counts, so the test of a busy member does not wait behind its other writes.
    pub(crate) async fn test(&self) -> Vec<Finding> {
        let deadline = Instant::now() + TEST_TIME_MAX;
        let syncs = self.wal_metrics.fsync_seconds.count();
        let commits = self.committer.commit_seconds.count();
        if self.wal_metrics.activity.request_test() {
            self.wal.push(WalJob::Test);
        }
        let findings = self.findings();
        if !findings.is_empty() {
            return findings;
        }
        // First, so that the commit is not empty.
        self.state.get().backend.request_write();
        // The committer does not go idle while it has this request.
        let _request = self.committer.commit();
        loop {
            tokio::time::sleep(TEST_PAUSE).await;
            let findings = self.findings();
            let has_synced = self.wal_metrics.fsync_seconds.count() > syncs;
            // Damage is no fault of the disk, and has its own finding.
            let has_committed =
                self.committer.commit_seconds.count() > commits || self.committer.is_blocked();
            if !findings.is_empty() || has_synced && has_committed {
                return findings;
            }
            if Instant::now() >= deadline {
                let file = if has_synced { "database" } else { "log" };
                let text = format!(
                    "a test write to the {file} has not returned for {} s: its disk does not answer",
                    TEST_TIME_MAX.as_secs()
                );
                return vec![Finding::new(Cause::DiskHangs, text)];
            }
        }
    }
}
