//! Builds the programs and tests of the workspace.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader};
use std::path::PathBuf;
use std::process::Stdio;
use std::time::Instant;

use serde_json::Value;

use crate::{Result, nextest, paths, steps};

/// The result of a build.
#[derive(Default, Clone)]
pub(crate) struct Built {
    /// The test programs, as [`nextest::programs`] describes them.
    pub(crate) tests: String,
    /// The other programs of the workspace by name; some tests start them.
    pub(crate) binaries: BTreeMap<String, PathBuf>,
}

/// Builds all programs and tests of the workspace in the test profile.
///
/// # Errors The build failed; the compiler has printed its errors.
pub(crate) fn everything() -> Result<Built> {
    // One call for programs and tests: the tests need more features of some libraries, so a
    // separate build would compile these libraries and everything that depends on them twice.
    let built =
        cargo_json("build all programs and tests", &["build", "--workspace", "--all-targets"])?;
    // The same test programs. For `cargo test`, `--all-targets` would add those with `test = false`.
    Ok(Built { tests: nextest::programs(&["--workspace", "--tests", "--benches"])?, ..built })
}

/// Builds `quorate` as for a release, and `quorate-backup`, which tests expect next to it. The
/// Makefile selects the same packages: others would need other features of the same libraries.
///
/// # Errors The build failed; the compiler has printed its errors.
pub(crate) fn release_member() -> Result<Built> {
    let common = [
        "build",
        "--release",
        "--config=tests/sim/lines.toml",
        "--package=quorate",
        "--package=quorate-backup",
        "--package=bench-etcd",
    ];
    let mut built = Built::default();
    // One call for each program. `quorate-backup` uses crc-fast, which is also a C library, so cargo
    // compiles the dependencies of that crate with other options for LTO. The member shares some,
    // and a call for both would not reuse the member of `make bench` or `make simulate`.
    for program in ["quorate", "quorate-backup"] {
        let arguments = [&common[..], &["--bin", program]].concat();
        let name = format!("build {program} as for a release");
        built.binaries.extend(cargo_json(&name, &arguments)?.binaries);
    }
    Ok(built)
}

/// Builds `quorate` with failpoints, and the tests that need it. Their directory is separate: the
/// feature would otherwise apply to the programs of the other tests.
///
/// # Errors The build failed; the compiler has printed its errors.
pub(crate) fn with_failpoints() -> Result<Built> {
    let target = paths::workspace().join("target/failpoints");
    let target = target.display().to_string();
    let selection = [
        "--package=quorate",
        "--package=conformance",
        "--test=conformance",
        "--test=robustness",
        "--features=quorate/failpoints",
        "--target-dir",
        &target,
    ];
    let arguments = [&["build", "--bin=quorate"], &selection[..]].concat();
    let built = cargo_json("build with failpoints", &arguments)?;
    Ok(Built { tests: nextest::programs(&selection)?, ..built })
}

fn cargo_json(name: &str, arguments: &[&str]) -> Result<Built> {
    println!("== {name}");
    let start = Instant::now();
    let mut cargo = steps::cargo(arguments);
    cargo
        .arg("--message-format=json-render-diagnostics")
        .stdin(Stdio::null())
        .stdout(Stdio::piped());
    let mut child = cargo.spawn().map_err(|error| format!("cannot start cargo: {error}"))?;
    let stdout = child.stdout.take().expect("stdout is a pipe");
    let mut built = Built::default();
    for line in BufReader::new(stdout).lines() {
        let line = line.map_err(|error| format!("cannot read the output of cargo: {error}"))?;
        if let Ok(message) = serde_json::from_str::<Value>(&line) {
            add_program(&message, &mut built);
        }
    }
    let status = child.wait().map_err(|error| format!("cannot wait for cargo: {error}"))?;
    if !status.success() {
        return Err(format!("{name} failed ({status}): {}", steps::command_line(&cargo)));
    }
    println!("== {name}: {:.1} s", start.elapsed().as_secs_f64());
    Ok(built)
}

/// Records the program that a message of cargo describes; ignores tests and other messages.
fn add_program(message: &Value, built: &mut Built) {
    if let Some(file) = message["executable"].as_str()
        && let Some(name) = message["target"]["name"].as_str()
        && message["profile"]["test"] == false
    {
        built.binaries.insert(name.to_owned(), file.into());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_program_is_distinguished_from_its_tests() {
        let mut built = Built::default();
        for (file, test) in [("/t/quorate", false), ("/t/deps/quorate-1", true)] {
            let message = serde_json::json!({
                "executable": file, "target": {"name": "quorate"}, "profile": {"test": test},
            });
            add_program(&message, &mut built);
        }
        add_program(&serde_json::json!({"reason": "build-finished", "success": true}), &mut built);
        assert_eq!(built.binaries, [("quorate".to_owned(), PathBuf::from("/t/quorate"))].into());
    }
}
