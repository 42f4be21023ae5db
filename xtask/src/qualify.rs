//! `qualify`: the gate of a release, which runs every kind of test once.
//!
//! A step is a line for the shell, so the command that repeats a failure is the one that failed. A
//! failure does not stop the other steps, and nothing is kept from one run to the next. The steps are
//! short variants; all rounds and all data are in `make more` and in the targets without arguments.

use std::time::{Duration, Instant};

use crate::{Result, git, help, steps};

struct Step {
    name: &'static str,
    /// Expected on two cores, if all programs and tools are built.
    minutes: u64,
    command: &'static str,
}

const fn step(name: &'static str, minutes: u64, command: &'static str) -> Step {
    Step { name, minutes, command }
}

/// The steps that fail most often and need the fewest builds come first.
#[rustfmt::skip]
const STEPS: &[Step] = &[
    step("check", 2, "make check"),
    step("core", 10, "make test"),
    step("large", 16, "make test-all ARGS=--large"),
    step("model-checkers", 3, "make more SUITES='schedules planner-whole' ROUNDS=1"),
    step("differential", 2, "make more SUITES=model ROUNDS=1"),
    step("fuzz", 1, "make more SUITES=fuzz QUORATE_FUZZ_S=30"),
    step("fuzz-coverage", 2, "cargo xtask fuzz 10"),
    // The large tier has the quick functions of etcd's other suites.
    step("etcd-suites", 2, "make more SUITES='etcd-robustness etcd-regressions' ROUNDS=1"),
    // From here to the benchmarks, the steps share one release build of the member.
    step("simulation", 1, "make more SUITES=simulation ROUNDS=1"),
    step("kubernetes-suites", 2, "make more SUITES=kube-storage"),
    step("applications", 3, "make more SUITES=applications"),
    // One test for each of the two procedures.
    step("migration", 3, "make more SUITES=migration ONLY=with_tls_is QUORATE_MIGRATION_MB=100"),
    step("operator-migration", 2, "make more SUITES=operator-migration ONLY=of_bitnami_moves QUORATE_MIGRATION_MB=100"),
    step("upgrade", 1, "make more SUITES=upgrade"),
    step("profiles", 1, "make test-profiles"),
    step("bench", 4, "make bench ARGS=--quick"),
    step("bench-size", 2, "make bench-size ARGS='--keys 100000 --many 50000'"),
    step("bench-backup", 1, "make bench-backup"),
    // A fault of the disk, of the network and of the process.
    step("bench-faults", 3, "make bench-faults ARGS='disk-hang-leader isolated-leader pause-follower'"),
    step("bench-operator", 3, "make bench-operator ARGS='--quick --only outages'"),
    // These two test what is around the programs, so they save the time of further optimised builds.
    step("kubernetes", 22, "make kube-scenarios IMAGES=--quick ARGS=--short"),
    step("packages", 14, "make release ARGS='--quick amd64' && make test-release ARCHITECTURES=amd64"),
];

/// The variables of `make` that would reach the steps, and change what they run.
const MAKE_VARIABLES: &[&str] = &[
    "ARCHITECTURES",
    "ARGS",
    "BUDGET_S",
    "IMAGES",
    "MAKEFLAGS",
    "MFLAGS",
    "ONLY",
    "ROUNDS",
    "STEPS",
    "SUITES",
];

/// Variables of the tests that do not change what they check.
const HARMLESS_VARIABLES: &[&str] =
    &["QUORATE_TESTS", "QUORATE_KUBE_DIR", "QUORATE_KUBE_NO_INSTALL"];

/// The result of a step.
struct Ran {
    step: &'static Step,
    has_passed: bool,
    took: Duration,
}

/// `cargo xtask qualify [STEP..]`
pub(crate) fn command(chosen: &[String]) -> Result<()> {
    if help::is_wanted(chosen) {
        print!("{}", help_text());
        return Ok(());
    }
    let steps = select(chosen)?;
    let mut variables = std::env::vars_os().filter_map(|(name, _)| name.into_string().ok());
    if let Some(variable) = variables.find(|name| changes_tests(name)) {
        return Err(format!("{variable} is set, which can change what the tests check; unset it"));
    }
    let code = describe_code();
    let ran: Vec<Ran> = steps.into_iter().map(run).collect();
    print!("\nqualify: {code}\n\n{}", report(&ran));
    match ran.iter().filter(|ran| !ran.has_passed).count() {
        0 => Ok(()),
        failed => Err(format!("{failed} of {} steps failed", ran.len())),
    }
}

fn help_text() -> String {
    let row = |step: &Step| (step.name, format!("{} min: {}", step.minutes, step.command));
    format!(
        "cargo xtask qualify [STEP..]\nmake qualify [STEPS=\"STEP..\"]\n\n\
         Runs every kind of test once, or the named steps; a skipped test is a failure. Needs root.\n\
         On two cores that takes about {} minutes, without the builds.\n\n{}",
        STEPS.iter().map(|step| step.minutes).sum::<u64>(),
        help::table(STEPS.iter().map(row))
    )
}

fn select(chosen: &[String]) -> Result<Vec<&'static Step>> {
    if let Some(unknown) = chosen.iter().find(|name| STEPS.iter().all(|step| step.name != *name)) {
        return Err(format!(
            "unknown step {unknown:?}; `cargo xtask qualify --help` lists the steps"
        ));
    }
    let is_chosen = |step: &&Step| chosen.is_empty() || chosen.iter().any(|name| name == step.name);
    Ok(STEPS.iter().filter(is_chosen).collect())
}

fn changes_tests(variable: &str) -> bool {
    let is_of_tests = variable.starts_with("QUORATE_") || variable.starts_with("PROPTEST_");
    is_of_tests && !HARMLESS_VARIABLES.contains(&variable)
}

fn describe_code() -> String {
    let commit = git::commit().unwrap_or_else(|| "unknown".into());
    let is_changed = git::changed_since("HEAD").is_ok_and(|files| !files.is_empty());
    format!("commit {commit}{}", if is_changed { ", with uncommitted changes" } else { "" })
}

fn run(step: &'static Step) -> Ran {
    let start = Instant::now();
    let mut shell = steps::in_workspace("sh".as_ref());
    for variable in MAKE_VARIABLES {
        shell.env_remove(variable);
    }
    shell.env("QUORATE_TESTS", "all").args(["-c", step.command]);
    let name = format!("qualify: {}, about {} min", step.name, step.minutes);
    let result = steps::step(&name, &mut shell).inspect_err(|error| println!("== {error}"));
    Ran { step, has_passed: result.is_ok(), took: start.elapsed() }
}

/// The table of the results, and the commands that repeat the failures.
fn report(ran: &[Ran]) -> String {
    let row = |name: &str, has_passed: bool, took: Duration, minutes: u64| {
        let result = if has_passed { "passed" } else { "FAILED" };
        let seconds = took.as_secs();
        format!("{name:20}{result:8}{:3} min {:2} s{minutes:6} min\n", seconds / 60, seconds % 60)
    };
    let mut text = format!("{:20}{:8}{:>12}{:>10}\n", "step", "result", "duration", "expected");
    for Ran { step, has_passed, took } in ran {
        text += &row(step.name, *has_passed, *took, step.minutes);
    }
    text += &row(
        "all",
        ran.iter().all(|ran| ran.has_passed),
        ran.iter().map(|ran| ran.took).sum(),
        ran.iter().map(|ran| ran.step.minutes).sum(),
    );
    for Ran { step, .. } in ran.iter().filter(|ran| !ran.has_passed) {
        text += &format!("\nRepeat {0} with `make qualify STEPS={0}`, which runs:\n", step.name);
        text += &format!("  {}\n", step.command);
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{more, variables};

    /// The words of a step's command, without quotes.
    fn words(step: &Step) -> Vec<&'static str> {
        step.command.split([' ', '\'']).filter(|word| !word.is_empty()).collect()
    }

    /// A third is left for a slower machine.
    #[test]
    fn the_steps_are_expected_to_take_at_most_100_of_the_150_minutes() {
        assert!(STEPS.iter().map(|step| step.minutes).sum::<u64>() <= 100);
    }

    #[test]
    fn every_target_that_tests_or_measures_is_in_a_step() {
        let makefile = include_str!("../../Makefile");
        let defined: Vec<&str> =
            makefile.lines().filter_map(|line| Some(line.split_once(':')?.0)).collect();
        let words: Vec<&str> = STEPS.iter().flat_map(words).collect();
        let used: Vec<&str> =
            words.windows(2).filter(|two| two[0] == "make").map(|two| two[1]).collect();
        for target in &used {
            assert!(defined.contains(target), "the Makefile has no target {target}");
        }
        for target in defined {
            let is_test = target.starts_with("bench") || target.starts_with("test");
            // `test` has the tests of the first, and `kube-scenarios` is a part of the second.
            let is_covered = ["test-changed", "test-kube"].contains(&target);
            // It does not fit into the time of the gate, so CONTRIBUTING.md has it as a step of its own.
            let is_separate = target == "test-kubeadm"
                && include_str!("../../CONTRIBUTING.md").contains("`make test-kubeadm`");
            assert!(!is_test || is_covered || is_separate || used.contains(&target), "{target}");
        }
    }

    #[test]
    fn the_suites_and_variables_of_the_steps_exist() {
        for step in STEPS.iter().filter(|step| step.command.starts_with("make more ")) {
            let mut arguments = Vec::new();
            for word in &words(step)[2..] {
                match word.split_once('=') {
                    Some(("SUITES", "")) => {}
                    Some(("SUITES", suite)) => arguments.push(suite.to_owned()),
                    Some((name, _)) if variables::is_listed(name) => {}
                    _ => arguments.push((*word).to_owned()),
                }
            }
            assert_eq!(more::check_arguments(&arguments), Ok(()), "{}", step.name);
        }
    }

    #[test]
    fn the_report_has_each_result_and_the_command_of_each_failure() {
        const TWO: &[Step] = &[step("good", 1, "true"), step("bad", 2, "true && false")];
        let mut ran: Vec<Ran> = TWO.iter().map(run).collect();
        ran[0].took = Duration::from_secs(61);
        ran[1].took = Duration::from_secs(5);
        assert_eq!(
            report(&ran),
            "step                result      duration  expected\n\
             good                passed    1 min  1 s     1 min\n\
             bad                 FAILED    0 min  5 s     2 min\n\
             all                 FAILED    1 min  6 s     3 min\n\
             \nRepeat bad with `make qualify STEPS=bad`, which runs:\n  true && false\n"
        );
    }

    #[test]
    fn variables_that_can_shorten_a_step_are_rejected() {
        for variable in ["QUORATE_MIGRATION_MB", "QUORATE_BIN", "PROPTEST_CASES"] {
            assert!(changes_tests(variable), "{variable}");
        }
        assert!(!changes_tests("QUORATE_TESTS") && !changes_tests("PATH"));
    }
}
