//! Exhaustive check of the rule next to damaged voters, in all clusters of up to seven voters.
//!
//! A voter *works* if it is healthy or only damaged.
//!
//! - D1: a step that removes or interrupts a voter that serves, or adds an unstarted voter, gets the
//!   same answer as if the damaged voters had hanging disks. So does every step without a healthy voter.
//! - D2: damage forbids no step that hanging disks allow.
//! - D3: after a step that relies on damaged voters, the working voters are a quorum. While a voter
//!   does not work, no crash is fatal after such a promotion.
//! - D4: if the working voters are a quorum and one is healthy, allowed steps replace all lost voters
//!   while the damage lasts, and then all damaged ones.

use std::time::Duration;

use quorum::{
    Cause, Fault, Health, Member, MemberId, Policy, Role, Step, UnhealthyReason, View, check_step,
};

use Condition::{Damaged, Dead, Diverged, Hangs, Healthy, Leaving};

const VOTERS_MAX: usize = 7;

const LEARNER: MemberId = MemberId(100);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Condition {
    Healthy,
    /// It serves, but its Pod is being deleted.
    Leaving,
    Damaged,
    Diverged,
    Hangs,
    Dead,
}

impl Condition {
    fn is_damaged(self) -> bool {
        matches!(self, Damaged | Diverged)
    }

    fn works(self) -> bool {
        self == Healthy || self.is_damaged()
    }

    fn member(self, id: MemberId, role: Role) -> Member {
        let reports = |cause| Health::Healthy.with_fault(Some(Fault::Reported(cause)));
        Member {
            id,
            role,
            started: true,
            connected_for: (self != Dead).then_some(Duration::MAX),
            health: match self {
                Healthy => Health::Healthy,
                Leaving => Health::Unhealthy(UnhealthyReason::Leaving),
                Damaged => reports(Cause::Damaged),
                Diverged => reports(Cause::Diverged),
                Hangs => reports(Cause::DiskHangs),
                Dead => Health::Unhealthy(UnhealthyReason::NotConnected),
            },
            matched: Some(100),
        }
    }
}

/// Every multiset of conditions.
fn clusters() -> Vec<Vec<Condition>> {
    let mut clusters = vec![Vec::new()];
    for condition in [Healthy, Leaving, Damaged, Diverged, Hangs, Dead] {
        let extended = |voters: &Vec<Condition>| {
            let counts = 0..=VOTERS_MAX - voters.len();
            counts
                .map(|count| [voters.clone(), vec![condition; count]].concat())
                .collect::<Vec<_>>()
        };
        clusters = clusters.iter().flat_map(extended).collect();
    }
    clusters.retain(|voters| !voters.is_empty());
    clusters
}

/// The ID of a voter is its position.
fn allows(voters: &[Condition], learner: Option<Condition>, step: Step) -> bool {
    let members = voters.iter().zip(0..).map(|(voter, id)| voter.member(MemberId(id), Role::Voter));
    let learner = learner.map(|learner| learner.member(LEARNER, Role::Learner));
    let members = members.chain(learner).collect();
    let view =
        View { observer: None, leader: None, members, committed: 100, unapplied_change: false };
    check_step(&view, step, Policy::operator(false)).allowed()
}

fn working(voters: &[Condition]) -> usize {
    voters.iter().filter(|voter| voter.works()).count()
}

fn survives_a_crash(voters: &[Condition]) -> bool {
    2 * working(voters) > voters.len() + 2
}

#[test]
fn no_step_gives_up_a_good_copy_in_reliance_on_damaged_voters() {
    let mut allowed_by_damage = 0;
    for voters in clusters() {
        let hanging = voters.iter().map(|voter| if voter.is_damaged() { Hangs } else { *voter });
        let hanging: Vec<_> = hanging.collect();
        let ids = (0..).take(voters.len()).map(MemberId);
        let of_voters = ids.flat_map(|id| {
            [Step::Remove(id), Step::Restart(id), Step::UpdateUrls(id), Step::MoveLeader(id)]
        });
        let others =
            [Step::AddVoter, Step::AddLearner, Step::Promote(LEARNER), Step::Remove(LEARNER)];
        for step in of_voters.chain(others) {
            for learner in [None, Some(Healthy), Some(Damaged), Some(Dead)] {
                let case = || format!("{voters:?}, learner {learner:?}: {step}");
                let is_allowed = allows(&voters, learner, step);
                if is_allowed == allows(&hanging, learner, step) {
                    continue;
                }
                assert!(is_allowed, "D2: {}", case());
                allowed_by_damage += 1;
                let mut after = voters.clone();
                match step {
                    Step::AddLearner | Step::Remove(LEARNER) => {}
                    Step::Promote(_) => {
                        assert_eq!(learner, Some(Healthy), "{}", case());
                        after.push(Healthy);
                        let all_work = working(&voters) == voters.len();
                        assert!(all_work || survives_a_crash(&after), "D3: {}", case());
                    }
                    Step::Remove(id) => {
                        let removed = after.remove(usize::try_from(id.0).unwrap());
                        assert!(!matches!(removed, Healthy | Leaving), "D1: {}", case());
                    }
                    _ => panic!("D1: {}", case()),
                }
                assert!(voters.contains(&Healthy), "D1: {}", case());
                assert!(2 * working(&after) > after.len(), "D3: {}", case());
            }
        }
    }
    assert!(allowed_by_damage > 1000, "only {allowed_by_damage} steps depend on damaged voters");
}

#[test]
fn lost_and_damaged_voters_are_replaced_next_to_one_healthy_voter() {
    for start in clusters() {
        let commits = 2 * working(&start) > start.len();
        if !commits || !start.contains(&Healthy) || start.contains(&Leaving) {
            continue;
        }
        let mut voters = start.clone();
        for replaced in [[Dead, Hangs], [Damaged, Diverged]] {
            while let Some(at) = voters.iter().rposition(|voter| replaced.contains(voter)) {
                let removal = Step::Remove(MemberId(at as u64));
                assert!(allows(&voters, None, removal), "D4: {start:?}, at {voters:?}: {removal}");
                voters.remove(at);
            }
            while voters.len() < start.len() {
                assert!(allows(&voters, None, Step::AddLearner), "D4: {start:?}, at {voters:?}");
                let promotes = allows(&voters, Some(Healthy), Step::Promote(LEARNER));
                assert!(promotes, "D4: {start:?}, at {voters:?}");
                voters.push(Healthy);
            }
        }
    }
}
