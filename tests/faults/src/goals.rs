//! The goals of Quorate, as a function from the figures of a run to its misses.
//!
//! Times and counts also depend on the load of the machine. So only a wrong result is a failure, and
//! a missed goal only if etcd has done better in the same scenario. The goals for the client with one
//! endpoint are an exception: etcd is so far from most of them that the comparison would prove nothing.

use crate::figures::{Figures, GRACE_S, Wrong};
use crate::scenarios::{Fault, Goal, SLUGGISH, Scenario, Sick};

pub(crate) const EXPLAIN_S_MAX: u64 = 10;

const WATCH_DELAY_S_MAX: f64 = 5.0;

/// The median of the calls at a member with slow syncs, which must not wait for them.
const MEDIAN_S_MAX: f64 = 0.05;

/// A new leader starts the TTL of each lease again. This allows for one hand-over when the fault
/// begins, and for no later one.
const LEASE_EXTENSION_S_MAX: f64 = 5.0;

/// One change takes the leadership from a sick member, and an election may need a second one.
const LEADER_CHANGES_MAX: usize = 2;

#[derive(Debug)]
pub(crate) struct Miss {
    pub(crate) text: String,
    pub(crate) is_failure: bool,
}

/// A figure of which less is better, and its goal.
struct Measure {
    name: &'static str,
    value: f64,
    max: f64,
}

impl Miss {
    pub(crate) fn failure(text: String) -> Miss {
        Miss { text, is_failure: true }
    }
}

/// The wrong results of a run of Quorate, and the goals that it has missed. `etcd` has the figures of
/// the same scenario, if it ran with etcd too.
pub(crate) fn misses(scenario: &Scenario, figures: &Figures, etcd: Option<&Figures>) -> Vec<Miss> {
    let mut misses = wrong_results(scenario, figures);
    misses.extend(wrong_diagnosis(scenario, figures).map(Miss::failure));
    if scenario.fault == Fault::SlowDiskMoves {
        misses.extend(late_expiry(figures, etcd).map(Miss::failure));
    }
    let of_etcd = etcd.map(|etcd| measures(scenario, etcd));
    for (index, Measure { name, value, max }) in measures(scenario, figures).into_iter().enumerate()
    {
        if value <= max {
            continue;
        }
        let of_etcd = of_etcd.as_ref().map(|measures| measures[index].value);
        let comparison = match of_etcd {
            Some(etcd) if etcd > 0.0 => format!("; {:.2}x of etcd's {etcd:.1}", value / etcd),
            Some(_) => "; etcd has 0".to_owned(),
            None => String::new(),
        };
        misses.push(Miss {
            text: format!("{name}: {value:.1}, the goal is at most {max}{comparison}"),
            is_failure: of_etcd.is_some_and(|etcd| value > etcd),
        });
    }
    // etcd has no `explain` with which to compare this.
    if let Some((cause, at)) = &figures.diagnosis.named
        && *at > EXPLAIN_S_MAX as f64
    {
        let text = format!("explain named {cause} after {at:.1} s, the goal is {EXPLAIN_S_MAX} s");
        misses.push(Miss { text, is_failure: false });
    }

    if scenario.goal == Goal::Unnoticed && !figures.errors.is_empty() {
        let text = format!("the errors of the calls were {:?}", figures.errors);
        misses.push(Miss { text, is_failure: false });
    }
    misses
}

/// The goals that the client with one endpoint has missed. Each fails its cell.
pub(crate) fn of_one_endpoint(scenario: &Scenario, figures: &Figures) -> Vec<String> {
    let one = &figures.one_endpoint;
    let mut missed = Vec::new();
    let mut expect = |holds: bool, text: String| missed.extend((!holds).then_some(text));
    let fault = if scenario.sick.is_one() { scenario.fault } else { Fault::None };
    if fault == Fault::DiskStalls(4) || fault == SLUGGISH {
        expect(one.failed_calls == 0, format!("{} calls failed, the goal is 0", one.failed_calls));
    }
    if fault == SLUGGISH {
        let median = one.median_s;
        expect(
            median < MEDIAN_S_MAX,
            format!("the median is {median:.3} s, the goal is below {MEDIAN_S_MAX} s"),
        );
    }
    if fault == Fault::DiskHangs {
        let failed = one.failed_calls_after_grace;
        expect(
            failed == 0,
            format!("{failed} calls failed from second {GRACE_S} on, the goal is 0"),
        );
        let delay = one.watch_delay_s;
        expect(
            delay <= WATCH_DELAY_S_MAX,
            format!("an event was {delay:.1} s late, the goal is at most {WATCH_DELAY_S_MAX} s"),
        );
    }
    missed
}

/// The results that are wrong whatever the other members are.
pub(crate) fn wrong_results(scenario: &Scenario, figures: &Figures) -> Vec<Miss> {
    let mut results = Vec::new();
    let mut expect =
        |holds: bool, result: String| results.extend((!holds).then_some(Miss::failure(result)));
    let wrong = &figures.wrong;
    expect(*wrong == Wrong::default(), format!("guarantees were violated: {wrong:?}"));
    expect(figures.calls > 0, "the client made no call".to_owned());
    // Otherwise the watches would pass without their test.
    let can_compact = scenario.goal == Goal::Unnoticed;
    expect(
        figures.has_compacted || !can_compact,
        "no compaction succeeded during the fault".to_owned(),
    );
    expect(!figures.has_removed_member, "the removal of a healthy voter was accepted".to_owned());
    expect(figures.return_s.is_some(), "a member did not return after the fault".to_owned());
    // A member must stop after a failed sync.
    let restarts_max = usize::from(scenario.fault == Fault::DiskFails);
    expect(figures.restarts <= restarts_max, "a member exited".to_owned());
    results
}

fn wrong_diagnosis(scenario: &Scenario, figures: &Figures) -> Option<String> {
    let others = &figures.diagnosis.others;
    if scenario.causes.is_empty() {
        return (!others.is_empty())
            .then(|| format!("explain reported {others:?} without a fault"));
    }
    // A fault that comes and goes may be away whenever `explain` runs.
    let is_missing = figures.diagnosis.named.is_none() && scenario.fault.is_steady();
    let causes = scenario.causes.join(" or ");
    is_missing.then(|| format!("explain did not name {causes}; it reported {others:?}"))
}

fn late_expiry(figures: &Figures, etcd: Option<&Figures>) -> Option<String> {
    let Some(lasted) = figures.abandoned_lease_s else {
        return Some("the unrenewed lease did not expire".to_owned());
    };
    let of_etcd = etcd?.abandoned_lease_s?;
    (lasted > of_etcd + LEASE_EXTENSION_S_MAX)
        .then(|| format!("the unrenewed lease lasted {lasted:.1} s, and with etcd {of_etcd:.1} s"))
}

/// The scenario alone decides which measures there are, so those of two programs can be compared.
fn measures(scenario: &Scenario, figures: &Figures) -> Vec<Measure> {
    let count =
        |name, value: usize, max: usize| Measure { name, value: value as f64, max: max as f64 };
    let mut measures = Vec::new();
    if scenario.goal == Goal::Unnoticed {
        measures.push(count("failed calls", figures.failed_calls(), 0));
        let value = figures.watch_delay_s;
        measures.push(Measure { name: "watch delay in seconds", value, max: WATCH_DELAY_S_MAX });
    }

    let must_stay = scenario.goal == Goal::NoWorse || scenario.sick == Sick::Nobody;
    let must_serve = |member: usize| must_stay || !scenario.sick.members().contains(&member);
    let (lost, _) =
        figures.sessions_lost(|member| scenario.goal == Goal::Unnoticed || must_serve(member));
    measures.push(count("sessions that ended at members that must keep them", lost, 0));
    if scenario.goal != Goal::FollowersMayLeave {
        let ends = figures.stream_ends.iter().enumerate();
        let left = ends.filter(|(member, ends)| **ends > 0 && must_serve(*member)).count();
        measures.push(count("members that sent their clients away without a better one", left, 0));
    }
    if scenario.goal == Goal::LeasesStay {
        let revoked = figures.sessions.iter().filter(|session| session.is_revoked).count();
        measures.push(count("revoked leases", revoked, 0));
    }
    let changes_max = if must_stay { 0 } else { LEADER_CHANGES_MAX };
    measures.push(count("leader changes", figures.leader_changes, changes_max));
    measures
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use crate::losses::Losses;
    use crate::record::Session;
    use crate::scenarios::select;
    use crate::ways::Way;

    /// A run that meets all goals, except for `change`.
    pub(crate) fn run(name: &str, change: fn(&mut Figures)) -> (&'static Scenario, Figures) {
        let scenario = select(&[name.to_owned()]).unwrap()[0];
        let mut figures = Figures {
            losses: Way::ALL.map(|way| (way, Losses::default())).into(),
            has_compacted: true,
            abandoned_lease_s: Some(20.0),
            calls: 400,
            sessions: (0..3).map(|member| Session { member, ..Session::default() }).collect(),
            stream_ends: vec![0; 3],
            return_s: Some(1.0),
            ..Figures::default()
        };
        figures.diagnosis.named = scenario.causes.first().map(|cause| (cause.to_string(), 9.0));
        change(&mut figures);
        (scenario, figures)
    }

    /// The failures of such a run, next to an etcd that meets all goals.
    fn count(name: &str, change: fn(&mut Figures)) -> usize {
        let (scenario, figures) = run(name, change);
        let misses = misses(scenario, &figures, Some(&run(name, |_| {}).1));
        misses.iter().filter(|miss| miss.is_failure).count()
    }

    #[test]
    fn a_missed_goal_is_a_failure_only_if_etcd_does_better() {
        let (scenario, figures) = run("mtu-leader", |figures| figures.watch_delay_s = 6.0);
        let next_to = |watch_delay_s| {
            let etcd = Figures { watch_delay_s, ..Figures::default() };
            misses(scenario, &figures, Some(&etcd)).remove(0)
        };
        assert!(next_to(5.5).is_failure);
        assert!(!next_to(30.0).is_failure);
        assert_eq!(
            next_to(30.0).text,
            "watch delay in seconds: 6.0, the goal is at most 5; 0.20x of etcd's 30.0"
        );
        assert!(!misses(scenario, &figures, None)[0].is_failure);

        let (_, late) = run("mtu-leader", |figures| {
            figures.diagnosis.named = Some(("CutOff".to_owned(), 10.1))
        });
        assert!(!misses(scenario, &late, Some(&figures))[0].is_failure);
    }

    #[test]
    fn a_wrong_result_is_a_failure_whatever_etcd_does() {
        let (scenario, figures) = run("mtu-leader", |figures| figures.wrong.lost = 1);
        assert!(misses(scenario, &figures, Some(&figures))[0].is_failure);
        assert!(misses(scenario, &figures, None)[0].is_failure);
    }

    #[test]
    fn each_goal_can_be_missed() {
        assert_eq!(count("mtu-leader", |_| {}), 0);
        let changes: [fn(&mut Figures); 13] = [
            |figures| figures.wrong.shared_locks = 1,
            |figures| figures.has_compacted = false,
            |figures| figures.wrong.lost = 1,
            |figures| figures.calls = 0,
            |figures| figures.errors = [("timeout".to_owned(), 1)].into(),
            |figures| figures.watch_delay_s = 5.1,
            |figures| figures.sessions[1].has_ended = true,
            |figures| figures.stream_ends[2] = 1,
            |figures| figures.leader_changes = 3,
            |figures| figures.diagnosis.named = None,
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
    fn each_goal_of_the_client_with_one_endpoint_can_be_missed() {
        let missed = |change: fn(&mut Figures)| {
            let names =
                ["stall-4-leader", "disk-sluggish-follower", "disk-hang-leader", "disk-hang-all"];
            names.map(|name| {
                let (scenario, figures) = run(name, change);
                of_one_endpoint(scenario, &figures).len()
            })
        };
        assert_eq!(missed(|_| {}), [0, 0, 0, 0]);
        assert_eq!(missed(|figures| figures.one_endpoint.failed_calls = 1), [1, 1, 0, 0]);
        assert_eq!(missed(|figures| figures.one_endpoint.median_s = 0.05), [0, 1, 0, 0]);
        assert_eq!(
            missed(|figures| figures.one_endpoint.failed_calls_after_grace = 1),
            [0, 0, 1, 0]
        );
        assert_eq!(missed(|figures| figures.one_endpoint.watch_delay_s = 5.1), [0, 0, 1, 0]);
    }

    #[test]
    fn an_unrenewed_lease_expires_about_when_it_does_with_etcd() {
        assert_eq!(count("disk-moves", |figures| figures.abandoned_lease_s = Some(25.0)), 0);
        assert_eq!(count("disk-moves", |figures| figures.abandoned_lease_s = Some(25.1)), 1);
        assert_eq!(count("disk-moves", |figures| figures.abandoned_lease_s = None), 1);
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
