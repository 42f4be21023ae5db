//! When each member ran, and when each link was cut.
//!
//! Starts and heals are recorded before they happen, ends and cuts afterwards. So a member that is
//! certainly unhealthy according to the timeline was so in fact.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use quorum::{Role, interval};

/// A leader considers a member active if it received a message from it within one election timeout
/// (1 s here), so after this time it must have noticed a failure. The rest is a margin for a busy
/// machine.
const DETECTED_AFTER: Duration = Duration::from_millis(2500);

/// The clock of the walks, the same as that of the members' logs.
pub(super) fn now() -> Duration {
    let now = SystemTime::now().duration_since(UNIX_EPOCH);
    now.expect("the clock is past 1970")
}

#[derive(Default)]
pub(super) struct Timeline {
    /// For each node, when its member started (true) and ended (false).
    runs: BTreeMap<usize, Vec<(Duration, bool)>>,
    /// For each link, when it was cut (true) and healed (false).
    cuts: BTreeMap<(usize, usize), Vec<(Duration, bool)>>,
}

impl Timeline {
    pub(super) fn starts(&mut self, node: usize, at: Duration) {
        self.runs.entry(node).or_default().push((at, true));
    }

    pub(super) fn has_ended(&mut self, node: usize, at: Duration) {
        self.runs.entry(node).or_default().push((at, false));
    }

    pub(super) fn is_cut(&mut self, a: usize, b: usize, at: Duration) {
        let link = (a.min(b), a.max(b));
        self.cuts.entry(link).or_default().push((at, true));
    }

    pub(super) fn heals(&mut self, a: usize, b: usize, at: Duration) {
        let link = (a.min(b), a.max(b));
        self.cuts.entry(link).or_default().push((at, false));
    }

    /// The time of the last event.
    pub(super) fn last_change(&self) -> Duration {
        let all = self.runs.values().chain(self.cuts.values()).flatten();
        all.map(|(at, _)| *at).max().unwrap_or_default()
    }

    /// Whether `leader` must have considered `other` unhealthy at this time, regardless of the
    /// messages that it had received and of delays.
    pub(super) fn certainly_unhealthy(
        &self,
        leader: usize,
        other: usize,
        role: Role,
        at: Duration,
    ) -> bool {
        if leader == other {
            return false;
        }
        let runs = |node| self.runs.get(&node).map_or(&[][..], Vec::as_slice);
        // Two members are not connected for longer than both have been running. But if a member
        // restarted right after it ended, the leader may have missed the end.
        let connected_too_briefly = |node| {
            let mut past = runs(node).iter().rev().filter(|(when, _)| *when <= at);
            let recent = past.next().is_some_and(|(when, up)| *up && *when + interval(role) > at);
            let ended = past.next().map(|(when, _)| *when);
            recent && (node == leader || ended.is_none_or(|when| when + DETECTED_AFTER <= at))
        };
        let link = (leader.min(other), leader.max(other));
        let cuts = self.cuts.get(&link).map_or(&[][..], Vec::as_slice);
        throughout(runs(other), false, at)
            || throughout(cuts, true, at)
            || connected_too_briefly(other)
            || connected_too_briefly(leader)
    }
}

/// Whether the state has been `expected` for so long before `at` that it must have been detected.
/// At first no member runs and no link is cut.
fn throughout(history: &[(Duration, bool)], expected: bool, at: Duration) -> bool {
    let mut state = false;
    let mut since = Duration::ZERO;
    for (when, next) in history.iter().filter(|(when, _)| *when <= at) {
        if *next != state {
            state = *next;
            since = *when;
        }
    }
    state == expected && since + DETECTED_AFTER <= at
}
