//! Compares the cases of a function with `exceptions.yaml`, the list of those that do not pass.

use std::collections::BTreeMap;

use conformance::{Case, Outcome};
use serde::Deserialize;

/// The message with which a case skips itself if the members have no failpoints.
const NO_FAILPOINTS: &str = "please run 'make gofail-enable && make build' before running the test";

/// The part of `exceptions.yaml` for one suite; that file describes the fields.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Exceptions {
    #[serde(default)]
    not_applicable: Vec<String>,
    #[serde(default)]
    inconclusive: Vec<String>,
    #[serde(default)]
    not_run: BTreeMap<String, String>,
    #[serde(default)]
    entries: Vec<Entry>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Entry {
    tests: Vec<String>,
    outcome: Outcome,
    output: String,
    reason: String,
    #[serde(default)]
    also_with_etcd: bool,
}

/// What the end of a case means for the run. A function has the last of the verdicts of its cases.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Verdict {
    NotApplicable,
    Passed,
    Listed,
    NeedsFailpoints,
    Failed,
}

impl Exceptions {
    /// The exceptions of a suite, for Quorate or for etcd as the members.
    pub(crate) fn read(suite: &str, with_etcd: bool) -> Exceptions {
        let text = include_str!("../../exceptions.yaml");
        let mut suites: BTreeMap<String, Exceptions> =
            serde_yaml::from_str(text).expect("exceptions.yaml is valid");
        let mut exceptions = suites.remove(suite).expect("the suite is in the file");
        for entry in &exceptions.entries {
            assert!(
                !entry.reason.is_empty() && !entry.output.is_empty(),
                "{:?} needs a reason and an output in exceptions.yaml",
                entry.tests
            );
        }
        if with_etcd {
            exceptions.entries.retain(|entry| entry.also_with_etcd);
            exceptions.not_run.clear();
        }
        exceptions
    }

    /// The listed functions and subtests.
    pub(crate) fn tests(&self) -> impl Iterator<Item = &str> {
        let tests = self.entries.iter().flat_map(|entry| &entry.tests);
        tests.chain(self.not_run.keys()).map(String::as_str)
    }

    /// Whether a function is listed as one that does not run.
    pub(crate) fn excludes(&self, function: &str) -> bool {
        self.not_run.contains_key(function)
    }

    /// Whether a function must run again: a case has skipped itself after a race of its own, and
    /// nothing else is wrong.
    pub(crate) fn is_inconclusive(&self, cases: &[Case]) -> bool {
        let has_lost_race = |case: &Case| {
            case.outcome == Outcome::Skip
                && self.inconclusive.iter().any(|text| case.output.contains(text))
        };
        cases.iter().any(has_lost_race)
            && cases.iter().all(|case| has_lost_race(case) || self.judge(case).is_ok())
    }

    /// The verdict on a case; an error describes how it differs from the list.
    pub(crate) fn judge(&self, case: &Case) -> Result<Verdict, String> {
        let skips_with = |text: &str| case.outcome == Outcome::Skip && case.output.contains(text);
        if skips_with(NO_FAILPOINTS) {
            return Ok(Verdict::NeedsFailpoints);
        }
        let lists = |entry: &&Entry| entry.tests.iter().any(|test| is_in(&case.name, test));
        let problem = match (self.entries.iter().find(lists), case.outcome) {
            (None, Outcome::Pass) => return Ok(Verdict::Passed),
            (None, _) if self.not_applicable.iter().any(|text| skips_with(text)) => {
                return Ok(Verdict::NotApplicable);
            }
            (None, Outcome::Fail) => "has failed".to_owned(),
            (None, Outcome::Skip) => "has skipped itself".to_owned(),
            (Some(_), Outcome::Pass) => "has passed; remove it from exceptions.yaml".to_owned(),
            (Some(entry), outcome) => {
                if outcome == entry.outcome && case.output.contains(&entry.output) {
                    return Ok(Verdict::Listed);
                }
                format!(
                    "has ended with {outcome:?}, but exceptions.yaml expects {:?} and the output {:?}",
                    entry.outcome, entry.output
                )
            }
        };
        Err(format!("{} {problem}", case.name))
    }
}

/// Whether `name` is `test` or one of its subtests.
pub(crate) fn is_in(name: &str, test: &str) -> bool {
    name.strip_prefix(test).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

#[test]
fn a_case_must_end_as_listed() {
    use Outcome::{Fail, Pass, Skip};
    let list = "{not_applicable: [one member], \
                entries: [{tests: [TestA/b], outcome: fail, output: go_info, reason: no Go}]}";
    let exceptions: Exceptions = serde_yaml::from_str(list).expect("the list is valid");
    for (name, outcome, output, expected) in [
        ("TestA/b", Fail, "no go_info", Some(Verdict::Listed)),
        ("TestA/b/c", Fail, "no go_info", Some(Verdict::Listed)),
        ("TestA/b", Fail, "no leader", None),
        ("TestA/b", Skip, "no go_info", None),
        ("TestA/b", Pass, "no go_info", None),
        ("TestA/b", Skip, NO_FAILPOINTS, Some(Verdict::NeedsFailpoints)),
        ("TestA/bc", Pass, "", Some(Verdict::Passed)),
        ("TestA/bc", Fail, "no go_info", None),
        ("TestA", Fail, "no go_info", None),
        ("TestB", Skip, "", None),
        ("TestB", Skip, "one member", Some(Verdict::NotApplicable)),
        ("TestB", Fail, "one member", None),
    ] {
        let case = Case {
            name: name.to_owned(),
            outcome,
            duration: String::new(),
            output: output.to_owned(),
        };
        assert_eq!(exceptions.judge(&case).ok(), expected, "{case:?}");
    }
}

#[test]
fn only_a_listed_skip_is_repeated_and_it_never_counts_as_a_pass() {
    use Outcome::{Fail, Pass, Skip};
    let exceptions: Exceptions =
        serde_yaml::from_str("inconclusive: [too late]").expect("the list is valid");
    let case = |outcome, output: &str| Case {
        name: "TestA".to_owned(),
        outcome,
        duration: String::new(),
        output: output.to_owned(),
    };
    assert!(exceptions.is_inconclusive(&[case(Skip, "too late"), case(Pass, "")]));
    assert!(!exceptions.is_inconclusive(&[case(Skip, "too late"), case(Fail, "")]));
    assert!(!exceptions.is_inconclusive(&[case(Fail, "too late")]));
    assert!(!exceptions.is_inconclusive(&[case(Skip, "no IPv6")]));
    assert!(!exceptions.is_inconclusive(&[]));
    assert!(exceptions.judge(&case(Skip, "too late")).is_err());
}
