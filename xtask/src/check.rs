//! The commands `check`, to run before a commit, and `crds` and `bless`, which generate files.

use std::process::Command;

use crate::{Result, build, qualify, reference, runner, rustdoc, site, steps, suites, tidy};

/// With `--workspace`, this changes the features of no third-party crate, so none is checked again.
const FAILPOINTS: &str = "--features=quorate/failpoints";

/// `cargo xtask check`
pub(crate) fn command() -> Result<()> {
    steps::step("fmt", &mut steps::cargo(&["fmt", "--all", "--", "--check"]))?;
    steps::step("clippy", &mut clippy(&["--all-targets"]))?;
    steps::step("clippy with failpoints", &mut clippy(&["--all-targets", FAILPOINTS]))?;
    // `--all-targets` omits the tests that need failpoints, because they have `test = false`.
    steps::step("clippy, failpoint tests", &mut clippy(&["--test=robustness", FAILPOINTS]))?;
    steps::step("doc", &mut rustdoc::command()?)?;
    println!("== tidy");
    tidy::command()?;
    site::check()
}

fn clippy(arguments: &[&str]) -> Command {
    steps::cargo(&[&["clippy", "--workspace"], arguments, &["--", "-D", "warnings"]].concat())
}

/// `cargo xtask crds`: generates `crds/` and the charts' CRDs, values schema and RBAC rules from
/// the operator's types. The tests that compare these files write them when `QUORATE_BLESS` is 1.
pub(crate) fn crds() -> Result<()> {
    let mut tests = steps::cargo(&["test", "--quiet", "-p", "crd", "-p", "manifests"]);
    steps::step("crds", tests.env("QUORATE_BLESS", "1"))?;
    let folders = ["diff", "--stat", "--", "crds", "charts", "operator/crates/manifests"];
    steps::step("changed files", Command::new("git").args(folders))
}

/// `cargo xtask bless [CRATE..]`: runs the tests with `QUORATE_BLESS=1`, so that they write their
/// expected output instead of comparing it. `cargo xtask bless reference`, or `edges`, only writes
/// the reference pages, and `bless version` all files that name the version.
pub(crate) fn bless(crates: &[String]) -> Result<()> {
    if crates == ["reference"] || crates == ["edges"] {
        qualify::update_table()?;
        return reference::write();
    }
    if crates == ["version"] {
        tidy::version::write()?;
        crds()?;
        return reference::write();
    }
    let built = build::everything()?;
    if let Some(unknown) =
        crates.iter().find(|name| built.tests.iter().all(|test| test.package != **name))
    {
        return Err(format!("the workspace has no crate {unknown:?} with tests"));
    }
    let mut programs = built.tests.clone();
    programs.retain(|test| crates.is_empty() || crates.contains(&test.package));
    let mut environment = suites::environment(&built);
    environment.push(("QUORATE_BLESS".into(), "1".into()));
    let settings = runner::Settings {
        deadline: None,
        test_max: suites::TEST_MAX,
        at_once: 1,
        threads: 2,
        environment: &environment,
    };
    let outcomes = runner::run(&programs, &settings, suites::print_outcome)?;
    steps::step("changed files", Command::new("git").args(["diff", "--stat"]))?;
    match outcomes.iter().map(|outcome| outcome.failed).sum::<usize>() {
        0 => Ok(()),
        failed => Err(format!("{failed} tests failed")),
    }
}
