//! Runs gofmt and go vet on Go files, shellcheck on shell scripts, and ruff on Python files.
//!
//! A linter is installed only if there is a file for it. `xtask/linters-exempt.txt` lists the files
//! that are not checked.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use super::files::Texts;
use crate::{Result, install, paths, steps};

const EXEMPT: &str = include_str!("../../linters-exempt.txt");

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Language {
    Go,
    Shell,
    Python,
}

/// Returns the findings of all linters. A linter that cannot be installed is a problem if
/// `all_or_fail`; otherwise it is printed as skipped.
pub(super) fn check(files: &Texts, all_or_fail: bool) -> Vec<String> {
    let mut problems = Vec::new();
    for (language, chosen) in to_check(files) {
        let findings = match language {
            Language::Go => go(&chosen),
            Language::Shell => shell(&chosen),
            Language::Python => python(&chosen),
        };
        problems.extend(findings.unwrap_or_else(|reason| {
            skip(&format!("{language:?} files are not checked: {reason}"), all_or_fail)
        }));
    }
    problems
}

fn to_check(files: &Texts) -> BTreeMap<Language, Vec<&str>> {
    let mut chosen: BTreeMap<Language, Vec<&str>> = BTreeMap::new();
    for (file, text) in files.iter().filter(|(file, _)| !is_exempt(file)) {
        if let Some(language) = language(file, text) {
            chosen.entry(language).or_default().push(file);
        }
    }
    chosen
}

fn is_exempt(file: &str) -> bool {
    EXEMPT.lines().any(|line| line == file)
}

/// The language by the extension, or else by the interpreter in the first line.
fn language(file: &str, text: &str) -> Option<Language> {
    match file.rsplit_once('.') {
        Some((_, "go")) => Some(Language::Go),
        Some((_, "sh" | "bash")) => Some(Language::Shell),
        Some((_, "py")) => Some(Language::Python),
        _ => {
            let mut words = text.strip_prefix("#!")?.lines().next()?.split([' ', '/']);
            words.find_map(|word| match word {
                "sh" | "bash" | "dash" | "ksh" => Some(Language::Shell),
                _ => word.starts_with("python").then_some(Language::Python),
            })
        }
    }
}

/// Reports that a check cannot run, which is a problem only if `all_or_fail`.
pub(super) fn skip(skipped: &str, all_or_fail: bool) -> Vec<String> {
    if all_or_fail {
        return vec![format!("QUORATE_TESTS=all is set, but {skipped}")];
    }
    println!("tidy: skipped: {skipped}");
    Vec::new()
}

fn go(files: &[&str]) -> Result<Vec<String>> {
    // gofmt is part of each installation of Go, but not always on PATH.
    let root = steps::output(Command::new("go").args(["env", "GOROOT"]))?;
    let gofmt = PathBuf::from(root.trim()).join("bin/gofmt");
    let mut problems = run("gofmt", Command::new(gofmt).arg("-d").args(files))?;
    let mut packages: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for file in files {
        let (folder, name) = file.rsplit_once('/').unwrap_or((".", file));
        packages.entry(folder).or_default().push(name);
    }
    for (folder, names) in packages {
        let mut vet = Command::new("go");
        // The flags of `tools`, so that both use the same entries of Go's build cache.
        vet.args(["vet", "-C", folder, "-trimpath", "-gcflags=all=-dwarf=false"])
            .env("CGO_ENABLED", "0");
        let has_module = |dir: &Path| paths::workspace().join(dir).join("go.mod").is_file();
        if !Path::new(folder).ancestors().any(has_module) {
            vet.args(names);
        }
        let findings = run(&format!("go vet in {folder}"), &mut vet)?;
        problems.extend(findings.into_iter().filter(|line| !is_about_exempt(folder, line)));
    }
    Ok(problems)
}

/// go vet checks whole packages, so its findings may be in exempt files.
fn is_about_exempt(folder: &str, finding: &str) -> bool {
    let file = finding.split(':').nth(1).unwrap_or_default();
    is_exempt(&format!("{folder}/{}", file.trim().trim_start_matches("./")))
}

fn shell(files: &[&str]) -> Result<Vec<String>> {
    let mut shellcheck = Command::new(install::debian("shellcheck")?);
    run("shellcheck", shellcheck.args(["--norc", "--format=gcc"]).args(files))
}

fn python(files: &[&str]) -> Result<Vec<String>> {
    let program = install::python("ruff")?.join("bin/ruff");
    let ruff = |name: &str, arguments: [&str; 2]| {
        let mut command = Command::new(&program);
        command.args(arguments).args(["--isolated", "--no-cache", "--quiet"]);
        command.arg("--target-version=py315");
        run(name, command.args(files))
    };
    let mut problems = ruff("ruff check", ["check", "--output-format=concise"])?;
    problems.extend(ruff("ruff format", ["format", "--diff"])?);
    Ok(problems)
}

/// Runs a linter in the workspace. Returns the lines of its output if it has found something, which
/// gofmt before Go 1.26 shows only by its standard output.
fn run(name: &str, command: &mut Command) -> Result<Vec<String>> {
    let done = command
        .current_dir(paths::workspace())
        .stdin(Stdio::null())
        .output()
        .map_err(|error| format!("cannot start {name}: {error}"))?;
    if done.status.success() && done.stdout.is_empty() {
        return Ok(Vec::new());
    }
    let output = [done.stdout, done.stderr].concat();
    let mut lines: Vec<String> = String::from_utf8_lossy(&output)
        .lines()
        // Go prints the name of a package before the findings in it.
        .filter(|line| !line.trim().is_empty() && !line.starts_with("# "))
        .map(|line| format!("{name}: {line}"))
        .collect();
    if lines.is_empty() {
        lines.push(format!("{name} failed ({})", done.status));
    }
    Ok(lines)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_are_chosen_by_extension_or_first_line_unless_exempt() {
        let files = [
            ("tests/tools/history/main.go", ""),
            (".ci/other", "#!/usr/bin/env bash\n"),
            ("a.go", ""),
            ("a.py", ""),
            ("a.rs", "#![forbid(unsafe_code)]\n"),
            ("a.sh", ""),
            ("b", "#!/usr/bin/python3 -u\n"),
            ("c", "# sh\n"),
        ];
        let files = files.map(|(file, text)| (file.to_owned(), text.to_owned())).into();
        let expected = [
            (Language::Go, vec!["a.go"]),
            (Language::Shell, vec![".ci/other", "a.sh"]),
            (Language::Python, vec!["a.py", "b"]),
        ];
        assert_eq!(to_check(&files), expected.into());
    }

    #[test]
    fn output_and_failures_of_a_linter_are_problems() {
        let lint = |script| run("lint", Command::new("sh").args(["-c", script])).unwrap();
        assert_eq!(lint("echo downloading >&2"), [""; 0]);
        assert_eq!(lint("echo a.go"), ["lint: a.go"]);
        assert_eq!(lint("echo a:1: bad >&2; exit 1"), ["lint: a:1: bad"]);
        assert_eq!(lint("exit 2"), ["lint failed (exit status: 2)"]);
    }

    #[test]
    fn findings_of_go_vet_in_exempt_files_do_not_count() {
        let exempt = |finding| is_about_exempt("tests/tools/history", finding);
        assert!(exempt("go vet in x: ./main.go:1:2: unreachable code"));
        assert!(!exempt("go vet in x: new.go:1:2: unreachable code"));
        assert!(!exempt("go vet in x: vet: ./main.go:1:2: undefined: a"));
    }

    #[test]
    fn a_missing_linter_is_a_problem_only_if_all_tests_must_run() {
        assert_eq!(skip("no go", false), [""; 0]);
        assert!(skip("no go", true)[0].ends_with("is set, but no go"));
    }
}
