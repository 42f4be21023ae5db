//! Installs cargo-nextest, and lists the tests that it selects. `.config/nextest.toml` configures it.

use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::Value;

use crate::{Result, install, steps};

/// `tests/tools/cargo-nextest/packages.txt` pins its version.
const PROGRAM: &str = "cargo-nextest";

/// Builds the pinned version. It mostly waits for tests, so optimisation would only cost time.
const CARGO_INSTALL: &str = r#"
CARGO_PROFILE_DEV_DEBUG=false "${CARGO:-cargo}" install --locked --force --debug \
    --no-default-features --features=default-no-update --root "$1" "$(tr = @ < "$2/packages.txt")"
"#;

/// A test that a profile and a filter select.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Test {
    pub(crate) package: String,
    /// nextest's ID of the test program, such as `kubetest::operator`.
    pub(crate) program: String,
    pub(crate) file: PathBuf,
    /// The directory of the package, in which its tests run.
    pub(crate) folder: PathBuf,
    pub(crate) name: String,
    pub(crate) is_ignored: bool,
}

/// `cargo nextest SUBCOMMAND`. Installs nextest into the user's cache if necessary.
pub(crate) fn command(subcommand: &str) -> Result<Command> {
    // conda-forge's build is there in seconds, but `make test` must work with Rust alone.
    let from_conda = install::on_path("micromamba").and_then(|_| install::conda(PROGRAM).ok());
    let home = match from_conda {
        Some(home) => home,
        None => install::pinned(PROGRAM, &["packages.txt"], CARGO_INSTALL, |_| Ok(()))?,
    };
    let mut nextest = steps::in_workspace(home.join("bin").join(PROGRAM).as_os_str());
    nextest.args(["nextest", subcommand]);
    Ok(nextest)
}

/// Describes the test programs that these arguments of cargo select, for `--binaries-metadata`.
/// With that flag nextest builds nothing, so an edit during a long run does not change its tests.
pub(crate) fn programs(selection: &[&str]) -> Result<String> {
    let mut list = command("list")?;
    list.args(["--list-type=binaries-only", "--message-format=json"]);
    steps::output(list.args(selection))
}

/// The tests of a profile that match a filterset. `programs` is a file with the result of [`programs`].
pub(crate) fn list(programs: &Path, profile: &str, filter: &str) -> Result<Vec<Test>> {
    let mut list = command("list")?;
    list.arg("--binaries-metadata").arg(programs);
    list.args(["--profile", profile, "--filterset", filter]);
    // Otherwise the list does not show whether the filter matches an ignored test.
    list.args(["--run-ignored=all", "--message-format=json"]);
    let listed = serde_json::from_str(&steps::output(&mut list)?)
        .map_err(|error| format!("cannot read nextest's list of tests: {error}"))?;
    Ok(selected(&listed))
}

/// The filterset of the tests of these packages.
pub(crate) fn of_packages<'a>(packages: impl IntoIterator<Item = &'a str>) -> String {
    any(packages.into_iter().map(|package| format!("package(={package})")))
}

/// The union of filtersets, in parentheses.
pub(crate) fn any(filters: impl Iterator<Item = String>) -> String {
    format!("({})", filters.collect::<Vec<_>>().join(" | "))
}

fn selected(listed: &Value) -> Vec<Test> {
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let mut tests = Vec::new();
    for (id, program) in listed["rust-suites"].as_object().into_iter().flatten() {
        for (name, test) in program["testcases"].as_object().into_iter().flatten() {
            if test["filter-match"]["status"] == "matches" {
                tests.push(Test {
                    package: text(&program["package-name"]),
                    program: id.clone(),
                    file: text(&program["binary-path"]).into(),
                    folder: text(&program["cwd"]).into(),
                    name: name.clone(),
                    is_ignored: test["ignored"] == true,
                });
            }
        }
    }
    tests
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_tests_that_match_are_selected() {
        let case = |ignored: bool, status: &str| serde_json::json!({"ignored": ignored, "filter-match": {"status": status}});
        let cases = serde_json::json!({
            "a": case(false, "matches"), "b": case(false, "mismatch"), "c": case(true, "matches"),
        });
        let listed = serde_json::json!({"rust-suites": {
            "wal::crash": {"package-name": "wal", "binary-path": "/t/c", "cwd": "/w", "testcases": cases},
        }});
        let test = |name: &str, is_ignored| Test {
            package: "wal".into(),
            program: "wal::crash".into(),
            file: "/t/c".into(),
            folder: "/w".into(),
            name: name.into(),
            is_ignored,
        };
        assert_eq!(selected(&listed), [test("a", false), test("c", true)]);
    }
}
