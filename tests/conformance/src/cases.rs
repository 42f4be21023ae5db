//! Parses the output of a Go test program that runs with `-test.v`.

use std::collections::BTreeMap;

/// How a test has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Outcome {
    Pass,
    Fail,
    Skip,
}

/// A test without subtests, or one whose outcome is not that of a subtest: it has failed or skipped
/// itself after its subtests.
#[derive(Debug, PartialEq)]
pub struct Case {
    /// With the names of its parents: `TestA/b/c`.
    pub name: String,
    pub outcome: Outcome,
    /// As Go prints it: `1.00s`.
    pub duration: String,
    /// The lines that were printed while it ran.
    pub output: String,
}

impl Case {
    /// The cases that have ended, in the order of their results.
    pub fn all(output: &str) -> Vec<Case> {
        let mut printed: BTreeMap<&str, String> = BTreeMap::new();
        let mut running = "";
        let mut tests = Vec::new();
        for line in output.lines() {
            let switch = ["=== RUN ", "=== CONT ", "=== NAME "]
                .iter()
                .find_map(|start| line.strip_prefix(start));
            if let Some(name) = switch {
                running = name.trim();
            } else if let Some((outcome, name, duration)) = result(line) {
                tests.push(Case {
                    name: name.to_owned(),
                    outcome,
                    duration: duration.to_owned(),
                    output: printed.remove(name).unwrap_or_default(),
                });
            } else {
                printed.entry(running).or_default().extend([line, "\n"]);
            }
        }
        let is_case = |test: &Case| {
            let below = format!("{}/", test.name);
            let mut subtests = tests.iter().filter(|other| other.name.starts_with(&below));
            match test.outcome {
                Outcome::Pass => subtests.next().is_none(),
                Outcome::Fail => subtests.all(|other| other.outcome != Outcome::Fail),
                Outcome::Skip => true,
            }
        };
        let are_cases: Vec<bool> = tests.iter().map(is_case).collect();
        let tests = tests.into_iter().zip(are_cases);
        tests.filter_map(|(test, is_case)| is_case.then_some(test)).collect()
    }
}

/// Parses `--- PASS: TestA/b (1.00s)`.
fn result(line: &str) -> Option<(Outcome, &str, &str)> {
    let (outcome, rest) = line.trim_start().strip_prefix("--- ")?.split_once(": ")?;
    let outcome = match outcome {
        "PASS" => Outcome::Pass,
        "FAIL" => Outcome::Fail,
        "SKIP" => Outcome::Skip,
        _ => return None,
    };
    let (name, duration) = rest.rsplit_once(" (")?;
    Some((outcome, name, duration.trim_end_matches(')')))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cases(output: &str) -> Vec<String> {
        let text = |case: Case| format!("{:?} {} {:?}", case.outcome, case.name, case.output);
        Case::all(output).into_iter().map(text).collect()
    }

    #[test]
    fn a_case_has_its_outcome_and_its_own_lines() {
        let output = "=== RUN   TestA\n=== RUN   TestA/b\n=== RUN   TestA/b/c\none\n\
                      === RUN   TestA/d\ntwo\n=== NAME  TestA/b/c\nthree\n\
                      --- FAIL: TestA (3.00s)\n    --- FAIL: TestA/b (2.00s)\n        \
                      --- FAIL: TestA/b/c (2.00s)\n    --- SKIP: TestA/d (1.00s)\nFAIL\n";
        assert_eq!(cases(output), [r#"Fail TestA/b/c "one\nthree\n""#, r#"Skip TestA/d "two\n""#]);
    }

    #[test]
    fn a_test_that_fails_after_its_subtests_is_a_case() {
        let output = "--- FAIL: TestA (1.00s)\n    --- PASS: TestA/b (1.00s)\n";
        assert_eq!(cases(output), [r#"Fail TestA """#, r#"Pass TestA/b """#]);
    }
}
