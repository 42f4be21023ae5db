//! Checks that the tests which a document names exist.

use std::collections::BTreeSet;
use std::fs;

use super::files::sources;
use crate::{Result, paths};

/// Documents with tables whose last column names the tests that verify the row.
const TABLES_OF_TESTS: &[&str] = &[
    "docs/reference/known-differences.md",
    "docs/reference/known-differences-api.md",
    "docs/reference/known-differences-cluster.md",
    "docs/reference/known-differences-settings.md",
    "tests/requirements.md",
];

/// Each row of these tables names at least one test, and these tests exist.
pub(super) fn check() -> Result<Vec<String>> {
    let tests: BTreeSet<String> =
        sources("*.rs")?.values().flat_map(|text| tests_in(text)).collect();
    let mut problems = Vec::new();
    for document in TABLES_OF_TESTS {
        let path = paths::workspace().join(document);
        let text = fs::read_to_string(&path).map_err(|error| format!("{document}: {error}"))?;
        for (line, names) in tests_named_in(&text) {
            if names.is_empty() {
                problems.push(format!("{document}:{line}: the row names no test"));
            }
            let missing = names.into_iter().filter(|name| !tests.contains(name));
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
        let function = ["fn ", "async fn "].iter().find_map(|word| line.strip_prefix(word));
        if let Some(rest) = function
            && is_test
        {
            let name: String =
                rest.chars().take_while(|c| c.is_ascii_alphanumeric() || *c == '_').collect();
            found.push(name);
        }
        is_test &= line.starts_with("//");
    }
    found
}

/// The rows of all tables: the line number, and the test names in the last cell. If that cell has
/// an HTML comment, which hides the names from users, only the comment counts.
fn tests_named_in(text: &str) -> Vec<(usize, Vec<String>)> {
    let is_name = |word: &&str| {
        let plain = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '_';
        word.contains('_') && word.chars().all(plain)
    };
    let mut rows = Vec::new();
    for (at, line) in text.lines().enumerate() {
        if line.starts_with("|--") {
            // The row before was the header.
            rows.pop();
        } else if line.starts_with('|') {
            let last = line.rsplit_once(" | ").map_or(line, |(_, last)| last);
            let last = last.split_once("<!--").map_or(last, |(_, comment)| comment);
            let names = last.split('`').skip(1).step_by(2).filter(is_name);
            rows.push((at + 1, names.map(str::to_owned).collect()));
        }
    }
    rows
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn test_names_are_found_in_code_and_in_tables() {
        let code = "#[test]\nfn one() {\n    fn inner() {}\n}\n#[tokio::test(flavor = \"multi_thread\")]\n#[cfg(unix)]\nasync fn two() {}\nfn three() {}\n";
        assert_eq!(tests_in(code), ["one", "two"]);
        let table = "| | what | tests |\n|---|---|---|\n| 1 | `not_here` | `one_test`, `two_tests` (`boot.rs`, `QUORATE_X=1`) |\n| 2 | x | none |\n| 3 | y | `a_metric` <!-- `a_test` --> |\ntext `of_none`\n";
        assert_eq!(
            tests_named_in(table),
            [
                (3, vec!["one_test".to_owned(), "two_tests".to_owned()]),
                (4, vec![]),
                (5, vec!["a_test".to_owned()]),
            ]
        );
    }
}
