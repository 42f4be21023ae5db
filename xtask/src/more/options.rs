//! The command line of `more`, and its help.

use std::time::Duration;

use super::table::{LONG_SUITES, LongSuite};
use crate::{Result, help};

/// No round starts if less than this is left of the budget.
pub(super) const ROUND_AT_LEAST: Duration = Duration::from_secs(10);

#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Options {
    /// If empty, all suites.
    pub(super) suites: Vec<&'static str>,
    pub(super) budget: Option<Duration>,
    /// Replaces the number of rounds of each suite.
    pub(super) rounds: Option<u64>,
    /// A part of the names of the tests that run.
    pub(super) only: Option<String>,
}

impl Options {
    /// `budget_s` is the value of `BUDGET_S` in the environment; an argument has precedence.
    pub(super) fn read(arguments: &[String], budget_s: Option<String>) -> Result<Options> {
        let mut options = Options::default();
        let mut budget_s = budget_s.filter(|value| !value.is_empty());
        let mut chosen = Vec::new();
        for argument in arguments {
            match argument.split_once('=') {
                None => chosen.push(suite(argument)?),
                Some(("BUDGET_S", value)) => budget_s = Some(value.to_owned()),
                Some(("ROUNDS", value)) => options.rounds = Some(number("ROUNDS", value, 0)?),
                Some(("ONLY", value)) => options.only = Some(part_of_a_name(value)?),
                Some(_) => {
                    return Err(format!(
                        "unknown argument {argument:?}, expected BUDGET_S=, ROUNDS= or ONLY="
                    ));
                }
            }
        }
        if let Some(value) = budget_s {
            let seconds = number("BUDGET_S", &value, ROUND_AT_LEAST.as_secs())?;
            options.budget = Some(Duration::from_secs(seconds));
            if let Some(suite) = chosen.iter().find(|suite| suite.only_without_budget) {
                return Err(format!("the suite {} runs only whole; omit BUDGET_S", suite.name));
            }
        }
        options.suites = chosen.iter().map(|suite| suite.name).collect();
        Ok(options)
    }
}

pub(super) fn help_text() -> String {
    let rows = |only_without_budget: bool| {
        let suites =
            LONG_SUITES.iter().filter(|suite| suite.only_without_budget == only_without_budget);
        help::table(suites.map(|suite| match suite.rounds {
            1 => (suite.name, suite.about.to_owned()),
            rounds => (suite.name, format!("{} ({rounds} rounds)", suite.about)),
        }))
    };
    format!(
        "cargo xtask more [SUITE..] [BUDGET_S=600] [ROUNDS=1] [ONLY=TEXT]\n\
         make more [SUITES=\"SUITE..\"] [BUDGET_S=600] [ROUNDS=1] [ONLY=TEXT]\n\n\
         Runs the long suites, or the named ones. All of them take more than ten hours on two cores.\n\n  \
         BUDGET_S  the suites take turns, one round each, until that many seconds have passed\n  \
         ROUNDS    the number of rounds of each suite\n  \
         ONLY      only the tests whose names contain this text\n\n\
         The suites that also run with BUDGET_S:\n{}\n\
         The suites that take too long for that, to run or to build:\n{}",
        rows(false),
        rows(true)
    )
}

fn suite(name: &str) -> Result<&'static LongSuite> {
    LONG_SUITES.iter().find(|suite| suite.name == name).ok_or_else(|| {
        format!("unknown suite {name:?}; `cargo xtask more --help` lists the suites")
    })
}

fn number(name: &str, value: &str, above: u64) -> Result<u64> {
    let number = value.parse::<u32>().ok().map(u64::from).filter(|number| *number > above);
    number.ok_or_else(|| format!("{name} is {value:?}, expected a number above {above}"))
}

/// Other characters would have a meaning in a filterset.
fn part_of_a_name(value: &str) -> Result<String> {
    let is_of_name =
        |character: char| character.is_ascii_alphanumeric() || "_:".contains(character);
    if value.is_empty() || !value.chars().all(is_of_name) {
        return Err(format!(
            "ONLY is {value:?}, expected a part of a test's name, such as with_tls"
        ));
    }
    Ok(value.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(line: &str) -> Result<Options> {
        Options::read(&line.split(' ').map(str::to_owned).collect::<Vec<_>>(), None)
    }

    #[test]
    fn the_command_line_is_parsed() {
        let options = Options {
            suites: vec!["walks"],
            budget: Some(Duration::from_secs(600)),
            rounds: Some(2),
            only: Some("walks::random".into()),
        };
        assert_eq!(read("walks BUDGET_S=600 ROUNDS=2 ONLY=walks::random"), Ok(options));
        let budget = Options::read(&[], Some("60".into())).unwrap().budget;
        assert_eq!(budget, Some(Duration::from_secs(60)));
    }

    #[test]
    fn an_error_names_the_wrong_argument() {
        for (line, expected) in [
            ("BUDGET_S=ten", "BUDGET_S is \"ten\""),
            ("BUDGET_S=10", "above 10"),
            ("ROUNDS=0", "above 0"),
            ("ONLY=a)|all(", "a part of a test's name"),
            ("600", "unknown suite \"600\""),
            ("SEED=1", "unknown argument"),
            ("soak BUDGET_S=600", "soak runs only whole"),
        ] {
            let error = read(line).unwrap_err();
            assert!(error.contains(expected), "{line}: {error}");
        }
    }
}
