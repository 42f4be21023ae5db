//! The names that the manual of the last release shows still exist, unless the changelog has a step
//! for their removal.
//!
//! The manual is read from the history of this repository, so a new name needs no step: it is
//! covered from the first release whose manual shows it.
//!
//! | in the manual of the release | must be today in |
//! |---|---|
//! | the tables of flags, variables, metrics, fields and chart values | the same generated page, which `tidy` compares with the programs, CRDs and charts |
//! | command lines | the help of the programs |
//! | other names in code, such as reasons, routes and keys of JSON | the source, outside of comments and tests |

mod command_lines;
mod tables;
mod words;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::process::Command;

use testkit::Release;

use crate::world::workspace;

type Names = BTreeSet<String>;

/// The text of each file by its path.
type Files = BTreeMap<String, String>;

/// Lines of the form `NAME: words of its step in the changelog`.
const REMOVED: &str = "tests/released/removed.txt";

const MANUAL: [&str; 4] = ["README.md", "docs/*.md", ":!docs/decisions", ":!docs/internals"];

#[test]
fn the_names_in_the_manual_of_the_last_release_still_exist() {
    let manual = released(&MANUAL);
    let mut shown = Names::new();
    let mut gone = Names::new();
    for (names, today) in
        [tables::names(&manual), command_lines::names(&manual), words::names(&manual)]
    {
        assert!(names.len() > 50, "the manual has changed its form; found only {names:?}");
        gone.extend(names.difference(&today).cloned());
        shown.extend(names);
    }
    let problems = problems(&shown, &gone, &read(REMOVED), &read("CHANGELOG.md"));
    assert!(problems.is_empty(), "{}", problems.join("\n"));
}

fn problems(shown: &Names, gone: &Names, removed: &str, changelog: &str) -> Vec<String> {
    let entries = removed.lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
    let steps: BTreeMap<&str, &str> =
        entries.map(|entry| entry.split_once(": ").unwrap_or((entry, ""))).collect();
    let newest = changelog.split("\n## ").nth(1).unwrap_or_default();
    let upgrade = newest.split("\n### ").find(|part| part.starts_with("Before you upgrade"));
    let has_step = |words: &str| !words.is_empty() && upgrade.unwrap_or_default().contains(words);
    let mut problems = Vec::new();
    for name in gone {
        match steps.get(&**name) {
            None => problems.push(format!(
                "the last release shows `{name}`, which is gone; restore it, or add an upgrade step to CHANGELOG.md and `{name}: WORDS OF THAT STEP` to {REMOVED}"
            )),
            Some(words) if !has_step(words) => problems.push(format!(
                "`{name}` is gone, but \"Before you upgrade\" of the first version in CHANGELOG.md lacks {words:?}; add the step"
            )),
            Some(_) => {}
        }
    }
    for name in steps.keys().filter(|name| !shown.contains(**name)) {
        problems.push(format!("the last release does not show `{name}`; delete it from {REMOVED}"));
    }
    problems
}

fn read(file: &str) -> String {
    fs::read_to_string(workspace().join(file)).unwrap_or_else(|error| panic!("{file}: {error}"))
}

/// The text files of the last release that match these paths of git.
fn released(paths: &[&str]) -> Files {
    files(Release::LATEST.0, paths)
}

/// The same for the working tree.
fn current(paths: &[&str]) -> Files {
    files("--untracked", paths)
}

fn files(tree: &str, paths: &[&str]) -> Files {
    let mut git = Command::new("git");
    git.current_dir(workspace()).args(["-c", "grep.lineNumber=false", "-c", "grep.column=false"]);
    git.args(["grep", "-I", "--null", "--no-color", "-e", "", tree, "--"]).args(paths);
    let output = git.output().expect("git is installed");
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{errors}a shallow clone needs `git fetch --unshallow`");
    let prefix = format!("{tree}:");
    let mut files = Files::new();
    for line in String::from_utf8_lossy(&output.stdout).lines() {
        let (path, line) = line.split_once('\0').unwrap();
        let text = files.entry(path.trim_start_matches(&prefix).to_owned()).or_default();
        text.extend([line, "\n"]);
    }
    files
}

/// The lines of the code blocks, with their continuations, and the inline code of the pages that
/// are not generated.
fn code(manual: &Files) -> Vec<String> {
    let mut code = Vec::new();
    for page in manual.values().filter(|page| !page.starts_with("<!-- Written by")) {
        let mut is_in_block = false;
        for line in page.replace("\\\n", " ").lines() {
            if line.trim_start().starts_with("```") {
                is_in_block = !is_in_block;
            } else if is_in_block {
                code.push(line.to_owned());
            } else {
                code.extend(spans(line).map(str::to_owned));
            }
        }
    }
    code
}

/// The inline code of a line.
fn spans(line: &str) -> impl Iterator<Item = &str> {
    line.split('`').skip(1).step_by(2)
}

#[test]
fn a_name_may_go_only_with_a_step_in_the_newest_version_of_the_changelog() {
    let changelog = "# Changelog\n\n## 2\n\n### Before you upgrade\n\n- Use b.\n\n\
                     ### Added\n\n- Use c.\n\n## 1\n\n### Before you upgrade\n\n- Use d.\n";
    let names = Names::from(["a".to_owned()]);
    let count = |removed| problems(&names, &names, removed, changelog).len();
    assert_eq!(count("# A comment.\na: Use b"), 0);
    for removed in ["", "a", "a: Use c", "a: Use d", "a: Use b\nunknown: Use b"] {
        assert_eq!(count(removed), 1, "{removed}");
    }
}
