//! The commands `check`, to run before a commit, and `crds` and `bless`, which generate files.

use std::process::Command;

use crate::{Result, plain_manifests, reference, rustdoc, site, steps, suites, tidy};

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
/// The plain manifests follow from the chart.
pub(crate) fn crds() -> Result<()> {
    let mut tests = steps::cargo(&["test", "--quiet", "-p", "crd", "-p", "manifests"]);
    steps::step("crds", tests.env("QUORATE_BLESS", "1"))?;
    plain_manifests::write()?;
    let folders =
        ["diff", "--stat", "--", "crds", "charts", "packaging", "operator/crates/manifests"];
    steps::step("changed files", Command::new("git").args(folders))
}

/// `cargo xtask bless [CRATE..]`: runs the tests with `QUORATE_BLESS=1`, so that they write their
/// expected output instead of comparing it. `cargo xtask bless reference`, or `edges`, only writes
/// the reference pages, `bless plain-manifests` only those manifests, and `bless version` all files that name the version.
pub(crate) fn bless(crates: &[String]) -> Result<()> {
    if crates == ["reference"] || crates == ["edges"] {
        return reference::write();
    }
    if crates == ["plain-manifests"] {
        return plain_manifests::write();
    }
    if crates == ["version"] {
        tidy::version::write()?;
        crds()?;
        return reference::write();
    }
    let blessed = suites::bless(crates);
    steps::step("changed files", Command::new("git").args(["diff", "--stat"]))?;
    blessed
}
