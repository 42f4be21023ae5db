//! The workload of compactions. They come in bursts, so that a member has several in its queue.

use platform::Rng;

use super::{Context, Workload};
use crate::SECOND_US;
use crate::calls::{Reply, Request};
use crate::settings::pick;
use crate::violation::Checked;

/// Longest time between two bursts.
const PAUSE_US: u64 = 10 * SECOND_US;

#[derive(Default)]
pub(super) struct Compactions {
    /// The revisions of the rest of the burst, the highest first.
    burst: Vec<i64>,
}

impl Workload for Compactions {
    fn next(&mut self, context: &mut Context<'_>) -> Option<Request> {
        if self.burst.is_empty() {
            let count = pick(context.rng, &[1, 2, 4]);
            let distance = pick(context.rng, &[3, 30, 100]);
            self.burst = (0..count).map(|_| context.recent_revision(distance)).collect();
            self.burst.sort_unstable_by(|a, b| b.cmp(a));
        }
        self.burst.pop().map(Request::Compact)
    }

    fn on_reply(&mut self, _: &Reply, context: &mut Context<'_>) -> Checked<u64> {
        Ok(if self.burst.is_empty() { context.rng.below(PAUSE_US) } else { 0 })
    }
}
