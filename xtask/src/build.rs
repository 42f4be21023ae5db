//! Builds all programs and tests of the workspace, and lists the test programs.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader};
use std::path::PathBuf;
use std::process::Stdio;
use std::time::Instant;

use serde_json::Value;

use crate::{Result, paths, steps};

/// A test program that cargo has built.
#[derive(Debug, Clone)]
pub(crate) struct TestProgram {
    /// The name of the crate.
    pub(crate) package: String,
    /// `lib`, or the name of the file in `tests/` or of the binary.
    pub(crate) target: String,
    pub(crate) file: PathBuf,
    /// The directory of the package, in which its tests run, as with `cargo test`.
    pub(crate) folder: PathBuf,
    /// Which of its tests to run.
    pub(crate) part: Part,
}

/// A subset of a program's tests, by prefixes of their names.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Part {
    Only(Vec<&'static str>),
    AllBut(Vec<&'static str>),
}

impl Part {
    pub(crate) const ALL: Part = Part::AllBut(Vec::new());

    pub(crate) fn matches(&self, test: &str) -> bool {
        let has_prefix = |prefixes: &[&str]| prefixes.iter().any(|prefix| test.starts_with(prefix));
        match self {
            Part::Only(prefixes) => has_prefix(prefixes),
            Part::AllBut(prefixes) => !has_prefix(prefixes),
        }
    }
}

/// The result of a build.
#[derive(Default, Clone)]
pub(crate) struct Built {
    pub(crate) tests: Vec<TestProgram>,
    /// The other programs of the workspace by name; some tests start them.
    pub(crate) binaries: BTreeMap<String, PathBuf>,
}

/// Builds all programs and tests of the workspace in the test profile.
///
/// # Errors The build failed; the compiler has printed its errors.
pub(crate) fn everything() -> Result<Built> {
    // One call for programs and tests: the tests need more features of some libraries, so a
    // separate build would compile these libraries and everything that depends on them twice.
    let mut built =
        cargo_json("build all programs and tests", &["build", "--workspace", "--all-targets"])?;
    built.tests.sort_by(|a, b| (&a.package, &a.target).cmp(&(&b.package, &b.target)));
    Ok(built)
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
    cargo_json(
        "build with failpoints",
        &[
            "build",
            "--package=quorate",
            "--package=conformance",
            "--bin=quorate",
            "--test=conformance",
            "--test=robustness",
            "--features=quorate/failpoints",
            "--target-dir",
            &target,
        ],
    )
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

/// Records the program that a message of cargo describes; ignores other messages.
fn add_program(message: &Value, built: &mut Built) {
    let text = |value: &Value| value.as_str().map(str::to_owned);
    if message["reason"] != "compiler-artifact" {
        return;
    }
    let (Some(file), Some(target)) =
        (text(&message["executable"]), text(&message["target"]["name"]))
    else {
        return;
    };
    let Some(manifest) = text(&message["manifest_path"]) else {
        return;
    };
    let kind = text(&message["target"]["kind"][0]).unwrap_or_default();
    let folder = PathBuf::from(manifest).parent().map(PathBuf::from).unwrap_or_default();
    if message["profile"]["test"] == true {
        let package = package_name(message["package_id"].as_str().unwrap_or_default());
        let target = if kind == "lib" { "lib".to_owned() } else { target };
        built.tests.push(TestProgram {
            package,
            target,
            file: file.into(),
            folder,
            part: Part::ALL,
        });
    } else if kind == "bin" {
        built.binaries.insert(target, file.into());
    }
}

/// The name in a package id such as `path+file:///a/node/crates/wal#0.1.0` or
/// `path+file:///a/node#quorate@0.1.0`.
fn package_name(id: &str) -> String {
    let (path, version) = id.rsplit_once('#').unwrap_or((id, ""));
    match version.split_once('@') {
        Some((name, _)) => name.to_owned(),
        None => path.rsplit('/').next().unwrap_or(path).to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_package_id_names_its_package() {
        assert_eq!(package_name("path+file:///a/node/crates/wal#0.1.0"), "wal");
        assert_eq!(package_name("path+file:///a/node#quorate@0.1.0"), "quorate");
    }

    #[test]
    fn test_programs_are_distinguished_from_other_programs() {
        let mut built = Built { tests: Vec::new(), binaries: BTreeMap::new() };
        let message = |kind: &str, name: &str, test: bool| {
            serde_json::json!({
                "reason": "compiler-artifact", "package_id": "path+file:///a/node/crates/wal#0.1.0",
                "manifest_path": "/a/node/crates/wal/Cargo.toml", "executable": format!("/t/{name}"),
                "target": {"kind": [kind], "name": name}, "profile": {"test": test},
            })
        };
        add_program(&message("lib", "wal", true), &mut built);
        add_program(&message("test", "crash", true), &mut built);
        add_program(&message("bin", "quorate", false), &mut built);
        add_program(&serde_json::json!({"reason": "build-finished", "success": true}), &mut built);
        let tests: Vec<&str> = built.tests.iter().map(|test| test.target.as_str()).collect();
        assert_eq!(tests, ["lib", "crash"]);
        assert_eq!(built.tests[0].folder, PathBuf::from("/a/node/crates/wal"));
        assert_eq!(built.binaries["quorate"], PathBuf::from("/t/quorate"));
    }
}
