//! Checks that the tests which a document names exist.

use std::collections::BTreeSet;
use std::fs;

use super::files::sources;
use crate::{Result, paths};

/// Documents with tables whose last column names the tests that verify the row.
const TABLES_OF_TESTS: &[&str] = &[
    "docs/promises.md",
    "docs/acceptance.md",
    "docs/known-differences.md",
];

/// The scenarios of the planner, which these tables name by their paths below this folder.
const SCENARIOS: &str = "operator/crates/planner/testdata";

/// Each row of these tables names at least one test, and these tests exist.
pub(super) fn check() -> Result<Vec<String>> {
    let tests: BTreeSet<String> = sources("*.rs")?
        .iter()
        .flat_map(|(_, text)| tests_in(text))
        .collect();
    let mut problems = Vec::new();
    for document in TABLES_OF_TESTS {
        let path = paths::workspace().join(document);
        let text = fs::read_to_string(&path).map_err(|error| format!("{document}: {error}"))?;
        for (line, names) in tests_named_in(&text) {
            if names.is_empty() {
                problems.push(format!("{document}:{line}: the row names no test"));
            }
            let is_scenario = |name: &str| paths::workspace().join(SCENARIOS).join(name).is_file();
            let missing = names
                .into_iter()
                .filter(|name| !tests.contains(name) && !is_scenario(name));
            problems.extend(
                missing.map(|name| format!("{document}:{line}: the test {name} does not exist")),
            );
        }
    }
    Ok(problems)
}

/// The names of the functions with a test attribute.
fn tests_in(text: &str) -> Vec<String> {
    let mut found = Vec::new();
    let mut is_test = false;
    for line in text.lines().map(str::trim_start) {
        if line.starts_with("#[") {
            is_test |= line.contains("test]") || line.contains("test(");
            continue;
        }
        let function = ["fn ", "async fn "]
            .iter()
            .find_map(|word| line.strip_prefix(word));
        if let Some(rest) = function
            && is_test
        {
            let name: String = rest
                .chars()
                .take_while(|c| c.is_ascii_alphanumeric() || *c == '_')
                .collect();
            found.push(name);
        }
        is_test &= line.starts_with("//");
    }
    found
}

/// The rows of all tables: the line number, and the test names in the last cell. "The same" stands
/// for the tests of the row above.
fn tests_named_in(text: &str) -> Vec<(usize, Vec<String>)> {
    let mut above = Vec::new();
    let rows = text.lines().enumerate().filter_map(|(at, line)| {
        let cells = line.strip_prefix('|')?.strip_suffix('|')?;
        let last = cells.rsplit(" | ").next()?;
        Some((at + 1, cells, last))
    });
    rows.filter(|(_, cells, last)| !cells.starts_with("--") && !last.trim().starts_with("test"))
        .map(|(line, _, last)| {
            let quoted = last.split('`').skip(1).step_by(2);
            let is_name = |word: &&str| {
                let plain = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '_';
                let is_path = word.rsplit_once('.').is_some_and(|(_, end)| end == "txt");
                word.contains('_') && (is_path || word.chars().all(plain))
            };
            let mut names: Vec<String> = quoted.filter(is_name).map(str::to_owned).collect();
            if last.trim().starts_with("the same") {
                names.append(&mut above);
            }
            above.clone_from(&names);
            (line, names)
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn test_names_are_found_in_code_and_in_tables() {
        let code = "#[test]\nfn one() {\n    fn inner() {}\n}\n#[tokio::test(flavor = \"multi_thread\")]\n#[cfg(unix)]\nasync fn two() {}\nfn three() {}\n";
        assert_eq!(tests_in(code), ["one", "two"]);
        let table = "| | what | tests |\n|---|---|---|\n| 1 | `not_here` | `one_test`, `two_tests` (`boot.rs`, `QUORATE_X=1`) |\n| 2 | x | none |\n| 3 | y | the same |\n| 4 | y | `a_test` |\n| 5 | y | the same; `b_test` |\ntext `of_none`\n";
        assert_eq!(
            tests_named_in(table),
            [
                (3, vec!["one_test".to_owned(), "two_tests".to_owned()]),
                (4, vec![]),
                (5, vec![]),
                (6, vec!["a_test".to_owned()]),
                (7, vec!["b_test".to_owned(), "a_test".to_owned()]),
            ]
        );
    }
}
