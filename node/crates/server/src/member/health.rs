//! The verdict on this member's health, for probes, `Status`, metrics and peers.

use health::{Cause, Finding, Report, Verdict};

use crate::member::Member;

impl Member {
    /// The health of this member now. It waits for nothing.
    pub fn verdict(&self) -> Verdict {
        self.verdict_with(self.disks.findings())
    }

    /// The verdict with the recent events.
    pub fn health_report(&self) -> Report {
        Report::new(&self.verdict(), self.health.events())
    }

    /// The errors of `Status` that etcd does not have. With `tests_disks` it first writes its log
    /// and its database, so that an idle member notices a disk that hangs.
    pub async fn own_errors(&self, tests_disks: bool) -> Vec<Finding> {
        let disks = if tests_disks { self.disks.test().await } else { self.disks.findings() };
        if self.lifecycle.is_published() {
            self.verdict_with(disks).errors()
        } else {
            // A member that starts is behind without any fault.
            disks
        }
    }

    fn verdict_with(&self, mut disks: Vec<Finding>) -> Verdict {
        disks.extend(self.health.findings().into_iter().map(|mut finding| {
            if finding.cause == Cause::FallsBehind && !self.lifecycle.is_published() {
                finding.text.insert_str(0, "this member still catches up after its start: ");
            }
            finding
        }));
        if self.state.get().findings.is_halted() {
            // Its reads wait for the repair. Its log keeps up, so the quorum can rely on its vote.
            disks.retain(|finding| {
                !matches!(finding.cause, Cause::FallsBehind | Cause::Unstable | Cause::Overloaded)
            });
        }
        Verdict::new(disks, self.health.service())
    }
}
