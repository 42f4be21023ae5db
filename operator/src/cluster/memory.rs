//! The state that the operator keeps of a cluster from one reconcile to the next: since when each
//! member has been healthy, unhealthy or silent, and which actions have failed.

use std::collections::BTreeMap;

use kube::ResourceExt as _;
use planner::{Action, ClusterId, Compared, FailedAction, MemberId};

use super::objects::ClusterObjects;
use super::responses::{MemberResponses, cluster_id, etcd_key};
use crate::clock::ms;
use crate::member_client::MemberStatus;

/// The longest time between two starts of a crashing container: five minutes of kubelet's back-off,
/// and half a minute for the start.
const BACKOFF_MAX_MS: u64 = 330_000;

/// A failed action is forgotten if it was not tried again for so long: longer than the planner's
/// longest back-off.
const FAILED_KEPT_MS: u64 = 600_000;

/// Failed actions that are kept for one cluster, the newest ones: a few for every member.
const FAILED_MAX: usize = 64;

/// How many times in a row the same action may succeed or meet a conflict without being a failure,
/// as the objects may have changed since they were read. After that, another client reverts the
/// action, or the conflict is permanent.
const REPEATS_MAX: u32 = 3;

/// Voters are compared again after this time, as after a long wait for the owner of a migration.
const COMPARED_KEPT_MS: u64 = 300_000;

#[derive(Debug, Clone, Default)]
pub(crate) struct Memory {
    /// by member
    pub times: BTreeMap<String, Times>,
    /// actions that have failed and not succeeded since
    pub failed: Vec<FailedAction>,
    compared: Option<Comparison>,
    /// the last action, and how often it came in a row
    last: Option<(Action, u32)>,
}

/// The last comparison of the members of a migration.
#[derive(Debug, Clone)]
struct Comparison {
    digest: String,
    hashed: Vec<MemberId>,
    at_ms: u64,
    /// with the generation of the spec at that time
    difference: Option<(String, Option<i64>)>,
}

impl Memory {
    /// Whether an action is repeated although it succeeded or should no longer be due.
    fn repeats(&mut self, action: &Action) -> bool {
        let before = self.last.take();
        let before = before.filter(|(last, _)| action.repeats(last));
        let times = before.map_or(0, |(_, times)| times) + 1;
        // The count stays at the limit, so that every further repetition is a failure.
        self.last = Some((action.clone(), times.min(REPEATS_MAX)));
        times >= REPEATS_MAX
    }

    /// The last comparison. A difference counts until the spec changes, because data does not become
    /// equal again, and each hash stalls etcd.
    pub(crate) fn compared(&self, generation: Option<i64>, now_ms: u64) -> Option<Compared> {
        let Comparison { digest, hashed, at_ms, difference } = self.compared.clone()?;
        if difference.as_ref().is_some_and(|(_, found_in)| *found_in != generation) {
            return None;
        }
        let is_recent = now_ms.saturating_sub(at_ms) < COMPARED_KEPT_MS;
        Some(Compared { digest, hashed, is_recent, difference: difference.map(|(why, _)| why) })
    }

    /// A comparison has proved that members differ.
    pub(crate) fn differs(
        &mut self,
        action: &Action,
        why: String,
        generation: Option<i64>,
        now_ms: u64,
    ) {
        self.done(action, now_ms);
        if let Some(comparison) = &mut self.compared {
            comparison.difference = Some((why, generation));
        }
    }

    pub(crate) fn done(&mut self, action: &Action, now_ms: u64) {
        if let Action::CompareMembers { digest, hashed } = action {
            let digest = digest.clone();
            let hashed = hashed.clone();
            self.compared = Some(Comparison { digest, hashed, at_ms: now_ms, difference: None });
            self.last = None;
        }
        if self.repeats(action) {
            let why = "it succeeded several times, but is necessary again; check whether another controller or an \
                       admission policy reverts it";
            self.failed(action, why.to_owned(), false, now_ms);
        } else {
            self.failed.retain(|failed| !action.repeats(&failed.action));
        }
    }

    /// An action has failed. `rejected`: the API server rejected the Pod itself.
    pub(crate) fn failed(&mut self, action: &Action, why: String, rejected: bool, now_ms: u64) {
        // A failure of another action ends the row of the last one.
        self.last.take_if(|(last, _)| !action.repeats(last));
        let mut same = self.failed.iter();
        let before = same.find(|failed| action.repeats(&failed.action));
        let failures = before.map_or(0, |failed| failed.failures);
        self.failed.retain(|failed| !action.repeats(&failed.action));
        self.failed.push(FailedAction {
            action: action.clone(),
            at_ms: now_ms,
            failures: failures.saturating_add(1),
            rejected,
            why,
        });
        if self.failed.len() > FAILED_MAX {
            self.failed.remove(0);
        }
    }

    /// An action was not executed because the objects have changed since they were read.
    pub(crate) fn conflict(&mut self, action: &Action, why: String, now_ms: u64) {
        if self.repeats(action) {
            self.failed(action, why, false, now_ms);
        }
    }

    /// Updates since when each member has been in its state, and forgets old failures. The time of a
    /// failure, for which a user may wait ten minutes, survives a restart of the operator in the
    /// member's status. The time of good health starts again, since the members were not polled in
    /// between.
    pub(crate) fn update(
        &mut self,
        objects: &ClusterObjects,
        responses: &MemberResponses,
        recorded: Option<ClusterId>,
        now_ms: u64,
    ) {
        let mut times = BTreeMap::new();
        let own = objects.members.iter();
        let own = own.map(|member| (member.name_any(), member.status.as_ref()));
        let etcd = responses.etcd_ids.iter().map(|id| (etcd_key(*id), None));
        for (name, status) in own.chain(etcd) {
            let old = self.times.get(&name).copied().unwrap_or_else(|| Times {
                good_ms: None,
                bad_ms: status.and_then(|status| status.bad_since.as_ref()).map(ms),
                silent_ms: status.and_then(|status| status.silent_since.as_ref()).map(ms),
            });
            let ours = |response: &MemberStatus| {
                recorded.is_none_or(|recorded| recorded.0 == cluster_id(response))
            };
            let health = match responses.by_member.get(&name) {
                None => ObservedHealth::Silent,
                Some(response) if response.is_good() && ours(response) => ObservedHealth::Good,
                Some(_) => ObservedHealth::Bad,
            };
            times.insert(name, old.next(now_ms, health));
        }
        self.times = times;
        self.failed.retain(|failed| now_ms.saturating_sub(failed.at_ms) < FAILED_KEPT_MS);
    }
}

/// Since when a member has been in its state.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Times {
    /// every response was good
    pub(crate) good_ms: Option<u64>,
    /// not healthy, although it responded at least once; includes short times without a response
    pub(crate) bad_ms: Option<u64>,
    /// no response
    pub(crate) silent_ms: Option<u64>,
}

impl Times {
    /// The times after one more poll. A member that crashes again and again responds for a moment
    /// each time, so a bad response does not restart the time of its failure. After a long silence
    /// it does: the node is back, and the member has the usual time to catch up.
    fn next(self, now_ms: u64, health: ObservedHealth) -> Self {
        match health {
            ObservedHealth::Good => {
                Self { good_ms: Some(self.good_ms.unwrap_or(now_ms)), ..Self::default() }
            }
            ObservedHealth::Silent => Self {
                good_ms: None,
                bad_ms: self.bad_ms,
                silent_ms: Some(self.silent_ms.unwrap_or(now_ms)),
            },
            ObservedHealth::Bad => {
                let back = self
                    .silent_ms
                    .is_some_and(|since| now_ms.saturating_sub(since) > BACKOFF_MAX_MS);
                let before = self.bad_ms.or(self.silent_ms).filter(|_| !back);
                Self { bad_ms: Some(before.unwrap_or(now_ms)), ..Self::default() }
            }
        }
    }

    /// Since when a member that does not respond has not been healthy.
    pub(crate) fn failed_ms(self) -> Option<u64> {
        self.bad_ms.or(self.silent_ms)
    }
}

/// The result of one poll of one member.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ObservedHealth {
    Good,
    Bad,
    Silent,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_that_answers_for_moments_has_failed_since_the_first_failure() {
        let after = |health: &[(u64, ObservedHealth)]| {
            health.iter().fold(Times::default(), |times, (at, health)| times.next(*at, *health))
        };
        use ObservedHealth::{Bad, Good, Silent};
        // The container crashes again and again, with growing back-off.
        let crashing = [(10, Silent), (40_010, Bad), (41_000, Silent), (300_000, Silent)];
        assert_eq!(after(&crashing).failed_ms(), Some(10));
        let crashing = [&crashing[..], &[(341_000, Bad)]].concat();
        assert_eq!(after(&crashing).bad_ms, Some(10));
        // The node did not report for ten minutes.
        let back = [(10, Silent), (600_000, Silent), (600_010, Bad), (600_020, Bad)];
        assert_eq!(after(&back).bad_ms, Some(600_010));
        // One good response ends the failure.
        assert_eq!(after(&[(10, Bad), (20, Good), (30, Silent)]).failed_ms(), Some(30));
        assert_eq!(after(&[(10, Good), (20, Good)]).good_ms, Some(10));
    }

    #[test]
    fn a_difference_lasts_until_the_spec_changes() {
        let compare = Action::CompareMembers { digest: "d".to_owned(), hashed: vec![MemberId(1)] };
        let mut memory = Memory::default();
        memory.done(&compare, 0);
        let is_recent = |now_ms| memory.compared(Some(2), now_ms).unwrap().is_recent;
        assert!(is_recent(1) && !is_recent(COMPARED_KEPT_MS));
        memory.differs(&compare, "why".to_owned(), Some(2), 0);
        let later = memory.compared(Some(2), 10 * COMPARED_KEPT_MS);
        assert_eq!(later.unwrap().difference.unwrap(), "why");
        assert_eq!(memory.compared(Some(3), 1), None);
    }

    #[test]
    fn an_action_that_is_repeated_without_end_is_a_failure() {
        let volume = |name: &str| Action::EnsureVolume { name: name.to_owned() };
        let failures =
            |memory: &Memory| memory.failed.iter().map(|failed| failed.failures).sum::<u32>();
        let mut memory = Memory::default();
        let mut meets = |name: &str| {
            memory.conflict(&volume(name), "it is there".to_owned(), 1);
            failures(&memory)
        };
        assert_eq!([meets("a-0"), meets("a-0"), meets("a-1")], [0, 0, 0]);
        let again = [meets("a-0"), meets("a-0"), meets("a-0"), meets("a-0")];
        assert_eq!(again, [0, 0, 1, 2]);
        memory.done(&volume("a-1"), 1);
        memory.done(&volume("a-0"), 1);
        assert_eq!(memory.failed, []);
        // A policy removes a label each time.
        memory.done(&volume("a-0"), 1);
        memory.done(&volume("a-0"), 1);
        assert_eq!(failures(&memory), 1);
    }
}
