//! Information about other members for logs and error messages: when a member was removed, and what
//! prevents a member from catching up. Only the values of `--max-learners` influence decisions.

use std::collections::BTreeMap;

use jiff::Timestamp;
use parking_lot::Mutex;
use raftpb::MemberId;

/// It is not stored, and begins empty in each process.
#[derive(Debug, Default)]
pub struct PeerDiagnostics {
    removals: Mutex<BTreeMap<MemberId, String>>,
    obstacles: Mutex<BTreeMap<MemberId, String>>,
    /// `--max-learners` of the members that have another value than this one.
    learner_limits: Mutex<BTreeMap<MemberId, usize>>,
}

impl PeerDiagnostics {
    /// Records an applied removal.
    pub fn removed(&self, member: MemberId, index: u64, term: u64) {
        let when = format!(
            "by the conf change at index {index} of term {term}, applied here at {:.0}",
            Timestamp::now()
        );
        self.obstacles.lock().remove(&member);
        self.learner_limits.lock().remove(&member);
        self.removals.lock().insert(member, when);
    }

    /// The description of a member's removal, if this process has applied it.
    pub fn removal(&self, member: MemberId) -> Option<String> {
        self.removals.lock().get(&member).cloned()
    }

    /// Records the result of the last database snapshot for a member.
    pub fn snapshot(&self, member: MemberId, delivered: Result<(), String>) {
        let mut obstacles = self.obstacles.lock();
        match delivered {
            Ok(()) => {
                obstacles.remove(&member);
            }
            Err(reason) => {
                let reason = format!("the last database snapshot did not arrive: {reason}");
                // The leader retries, and the same reason is logged only once.
                if obstacles.get(&member) != Some(&reason) {
                    tracing::warn!(%member, reason, "a member cannot catch up; check its log, its disk and the network");
                }
                obstacles.insert(member, reason);
            }
        }
    }

    /// Records `--max-learners` of a member. A difference is logged once.
    pub(crate) fn learner_limit(&self, member: MemberId, theirs: usize, ours: usize) {
        let mut limits = self.learner_limits.lock();
        if theirs == ours {
            limits.remove(&member);
        } else if limits.insert(member, theirs) != Some(theirs) {
            tracing::warn!(
                %member, theirs, ours,
                "members have different values of --max-learners, so the limit depends on the leader; set the same value on all members"
            );
        }
    }

    /// The lowest and the highest `--max-learners` of this member and of the others whose value is
    /// known.
    pub(crate) fn learner_limits(&self, ours: usize) -> (usize, usize) {
        let limits = self.learner_limits.lock();
        limits.values().fold((ours, ours), |(lowest, highest), limit| {
            (lowest.min(*limit), highest.max(*limit))
        })
    }

    /// Removes the obstacle of a member that receives entries again.
    pub(crate) fn catches_up(&self, member: MemberId) {
        self.obstacles.lock().remove(&member);
    }

    /// The reason why a member cannot catch up, according to its last snapshot.
    pub(crate) fn obstacle(&self, member: MemberId) -> Option<String> {
        self.obstacles.lock().get(&member).cloned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn learner_limits_ignore_removed_members() {
        let known = PeerDiagnostics::default();
        assert_eq!(known.learner_limits(2), (2, 2));
        known.learner_limit(MemberId(7), 5, 2);
        known.learner_limit(MemberId(8), 1, 2);
        assert_eq!(known.learner_limits(2), (1, 5));
        known.learner_limit(MemberId(7), 2, 2);
        known.removed(MemberId(8), 9, 1);
        assert_eq!(known.learner_limits(2), (2, 2));
    }

    #[test]
    fn an_obstacle_is_removed_when_a_snapshot_arrives() {
        let known = PeerDiagnostics::default();
        let member = MemberId(7);
        known.snapshot(member, Err("No space left on device".to_owned()));
        let reason = known.obstacle(member).expect("noted");
        assert!(reason.contains("No space left on device"), "{reason}");
        known.snapshot(member, Ok(()));
        assert_eq!(known.obstacle(member), None);
        known.snapshot(member, Err("No space left on device".to_owned()));
        known.catches_up(member);
        assert_eq!(known.obstacle(member), None);
    }
}
