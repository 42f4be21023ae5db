//! The goals of Quorate, as a function from the figures of a run to its misses.

use crate::figures::{Figures, GRACE_S};
use crate::scenarios::{Fault, Goal, Scenario, Sick};

pub(crate) const EXPLAIN_S_MAX: u64 = 10;

const WATCH_DELAY_S_MAX: f64 = 5.0;

/// One change takes the leadership from a sick member, and an election may need a second one.
const LEADER_CHANGES_MAX: usize = 2;

/// The client begins calls every 0.1 s. After a longer pause than this, a miss may be the machine's.
const CLIENT_PAUSE_S_MAX: f64 = 0.5;

/// Returns a sentence for each goal that the run has missed.
pub(crate) fn misses(scenario: &Scenario, figures: &Figures) -> Vec<String> {
    let mut misses = Vec::new();
    let mut expect = |holds: bool, miss: String| misses.extend((!holds).then_some(miss));
    let wrong = &figures.wrong;
    expect(wrong.total() == 0, format!("guarantees were violated: {wrong:?}"));
    expect(figures.calls > 0, "the client made no call".to_owned());

    if scenario.goal == Goal::Unnoticed {
        let errors = &figures.errors;
        expect(errors.is_empty(), format!("calls failed from second {GRACE_S} on: {errors:?}"));
        let delay = figures.watch_delay_s;
        expect(
            delay <= WATCH_DELAY_S_MAX,
            format!("an event was {delay:.1} s late, expected at most {WATCH_DELAY_S_MAX} s"),
        );
    }

    let must_stay = scenario.goal == Goal::NoWorse || scenario.sick == Sick::Nobody;
    let must_serve = |member: usize| must_stay || !scenario.sick.members().contains(&member);
    let (lost, all) =
        figures.sessions_lost(|member| scenario.goal == Goal::Unnoticed || must_serve(member));
    expect(lost == 0, format!("{lost} of {all} sessions ended at members that must keep them"));
    for (member, ends) in figures.stream_ends.iter().enumerate() {
        let may_end = *ends == 0 || !must_serve(member) || scenario.goal == Goal::FollowersMayLeave;
        expect(may_end, format!("m{member} sent its clients away, although no member was better"));
    }
    if scenario.goal == Goal::LeasesStay {
        let revoked = figures.sessions.iter().filter(|session| session.is_revoked).count();
        expect(revoked == 0, format!("{revoked} leases were revoked"));
    }
    let changes = figures.leader_changes;
    let changes_max = if must_stay { 0 } else { LEADER_CHANGES_MAX };
    expect(
        changes <= changes_max,
        format!("the leader changed {changes} times, expected at most {changes_max}"),
    );

    let others = &figures.diagnosis.others;
    if scenario.causes.is_empty() {
        expect(others.is_empty(), format!("explain reported {others:?} without a fault"));
    } else {
        let named = figures.diagnosis.named.as_ref();
        expect(
            named.is_some_and(|(_, at)| *at <= EXPLAIN_S_MAX as f64),
            format!(
                "explain did not name {} within {EXPLAIN_S_MAX} s; it reported {others:?}",
                scenario.causes.join(" or ")
            ),
        );
    }

    expect(!figures.has_removed_member, "the removal of a healthy voter was accepted".to_owned());
    expect(figures.return_s.is_some(), "a member did not return after the fault".to_owned());
    // A member must stop after a failed sync.
    let restarts_max = usize::from(scenario.fault == Fault::DiskFails);
    expect(figures.restarts <= restarts_max, "a member exited".to_owned());

    let pause = figures.client_pause_s;
    if !misses.is_empty() && pause > CLIENT_PAUSE_S_MAX {
        misses.push(format!(
            "the machine was so busy that the client paused for {pause:.1} s; repeat with --at-once 1"
        ));
    }
    misses
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::Session;
    use crate::scenarios::select;

    /// The misses of a run that meets all goals, except for `change`.
    fn count(name: &str, change: fn(&mut Figures)) -> usize {
        let scenario = select(&[name.to_owned()]).unwrap()[0];
        let mut figures = Figures {
            calls: 400,
            sessions: (0..3).map(|member| Session { member, ..Session::default() }).collect(),
            stream_ends: vec![0; 3],
            return_s: Some(1.0),
            ..Figures::default()
        };
        figures.diagnosis.named = scenario.causes.first().map(|cause| (cause.to_string(), 9.0));
        change(&mut figures);
        misses(scenario, &figures).len()
    }

    #[test]
    fn each_goal_can_be_missed() {
        assert_eq!(count("mtu-leader", |_| {}), 0);
        let changes: [fn(&mut Figures); 11] = [
            |figures| figures.wrong.lost = 1,
            |figures| figures.calls = 0,
            |figures| figures.errors = [("timeout".to_owned(), 1)].into(),
            |figures| figures.watch_delay_s = 5.1,
            |figures| figures.sessions[1].has_ended = true,
            |figures| figures.stream_ends[2] = 1,
            |figures| figures.leader_changes = 3,
            |figures| figures.diagnosis.named = Some(("CutOff".to_owned(), 10.1)),
            |figures| figures.has_removed_member = true,
            |figures| figures.return_s = None,
            |figures| figures.restarts = 1,
        ];
        for (index, change) in changes.into_iter().enumerate() {
            assert_eq!(count("mtu-leader", change), 1, "change {index}");
        }
        assert_eq!(count("none", |figures| figures.diagnosis.others = vec!["DiskSlow".into()]), 1);
        assert_eq!(count("pause-all", |figures| figures.sessions[0].is_revoked = true), 1);
    }

    #[test]
    fn only_a_member_that_is_worse_than_the_others_may_get_out_of_the_way() {
        let leaves: fn(&mut Figures) = |figures| {
            figures.stream_ends[0] = 1;
            figures.sessions[0].has_ended = true;
            figures.leader_changes = 1;
        };
        assert_eq!(count("cpu", leaves), 0);
        assert_eq!(count("loss", |figures| figures.stream_ends[1] = 1), 0);
        assert_eq!(count("disk-slow-leader", leaves), 1, "its session must go on");
        assert_eq!(count("disk-slow-all", leaves), 3);
        assert_eq!(count("none", leaves), 3);
    }
}
