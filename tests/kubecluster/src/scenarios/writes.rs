//! The writes during one scenario: none may be lost, and none may fail, except while the leader
//! hands over.

use std::fmt::Write as _;

use anyhow::{Result, ensure};

use super::{NAMESPACE, TIMEOUT, TestCluster, Written};
use crate::client::FAILED;
use crate::process::until;

/// The longest time without an acknowledged write. A hand-over takes milliseconds, and an election
/// up to two seconds; the rest is for a busy machine. An outage that ends with a new leader must not
/// pass as a hand-over.
const GAP_MS_MAX: u64 = 5_000;

/// The same if a member fails. Kubernetes takes 8 s to remove a dead node's Pods from the Service.
const GAP_AFTER_FAULT_MS_MAX: u64 = 15_000;

/// A new run of the writing client, whose counts are those of one scenario.
pub(super) struct Writer<'a> {
    test: &'a TestCluster,
    url: String,
    run: u32,
    /// The counts at the end of a fault that the scenario has injected.
    excused: Option<Written>,
}

impl<'a> Writer<'a> {
    /// Starts the run on any node except those in `avoid`.
    pub(super) fn start(test: &'a TestCluster, avoid: &[&str]) -> Result<Self> {
        Self::start_at(test, &test.url(), avoid)
    }

    /// The same for the cluster at this URL.
    pub(super) fn start_at(test: &'a TestCluster, url: &str, avoid: &[&str]) -> Result<Self> {
        let run = test.run_number()? + 1;
        test.stop_writing()?;
        test.start_writer(url, run, avoid)?;
        Ok(Self { test, url: url.to_owned(), run, excused: None })
    }

    /// Accepts the failures so far: a member that dies or hangs takes the requests to it along.
    pub(super) fn excuse_failures(&mut self) -> Result<()> {
        self.excused = Some(self.until_further_writes()?);
        Ok(())
    }

    /// Checks the writes of the run, and returns their counts. The client continues to write.
    pub(super) fn finish(self) -> Result<String> {
        let written = self.until_further_writes()?;
        let Written { acknowledged, failed, failed_at_hand_over, longest_gap_ms } = written;
        self.test.client(&[
            "check",
            &self.url,
            &self.run.to_string(),
            &acknowledged.to_string(),
        ])?;
        let mut counts = format!(
            "writes: {acknowledged} acknowledged, 0 lost, {failed} failed ({failed_at_hand_over} at a hand-over"
        );
        let mut unexplained = failed - failed_at_hand_over;
        let mut gap_ms_max = GAP_MS_MAX;
        if let Some(excused) = &self.excused {
            let at_the_fault = excused.failed - excused.failed_at_hand_over;
            write!(counts, ", {at_the_fault} at the fault")?;
            unexplained -= at_the_fault;
            gap_ms_max = GAP_AFTER_FAULT_MS_MAX;
        }
        write!(counts, "), longest gap {longest_gap_ms} ms")?;
        ensure!(
            unexplained == 0 && longest_gap_ms <= gap_ms_max,
            "{counts}; expected no other failure, and no gap of more than {gap_ms_max} ms:\n{}",
            self.failures()?
        );
        Ok(counts)
    }

    /// Returns counts that include every write that was sent before this call.
    fn until_further_writes(&self) -> Result<Written> {
        let mut written = self.test.written()?;
        // The first new report may also count writes from before this call.
        for _ in 0..2 {
            written = until("further writes", TIMEOUT, || {
                let now = self.test.written()?;
                ensure!(now.acknowledged > written.acknowledged, "the counts stay at {now:?}");
                Ok(now)
            })?;
        }
        Ok(written)
    }

    /// The first errors of the client.
    fn failures(&self) -> Result<String> {
        let log = self.test.kube.kubectl(&["logs", "-n", NAMESPACE, "writer", "--tail=-1"])?;
        let lines: Vec<&str> = log.lines().filter(|line| line.contains(FAILED)).take(20).collect();
        Ok(lines.join("\n"))
    }
}
