//! The version of Quorate, which only the workspace manifest sets.
//!
//! Programs, archives and images get it from cargo. Charts, Containerfiles and examples have it as
//! text: `bless version` writes it there in place of the earlier versions, which are the other
//! headings of the changelog, and `tidy` reports a file that is behind.

use std::fs;

use super::files::{self, Texts};
use crate::{Result, paths};

const CURRENT: &str = env!("CARGO_PKG_VERSION");

const CHANGELOG: &str = "CHANGELOG.md";

/// Files and folders in which every version is the current one.
const FOLLOWING: &[&str] = &[
    "README.md",
    "SECURITY.md",
    "charts/quorate-operator/Chart.yaml",
    "charts/quorate/Chart.yaml",
    "docs/",
    "images/",
    // The examples in the descriptions and messages of the CRDs.
    "operator/crates/crd/src/cluster.rs",
    "operator/crates/crd/src/sentences.rs",
    "operator/crates/crd/src/template.rs",
    "packaging/",
];

/// Among those, the ones that are about earlier versions, or that have an upgrade as an example.
const EXEMPT: &[&str] =
    &["docs/decisions/", "docs/reference/planner-traces.md", "docs/start/guarantees.md"];

/// For `tidy`.
pub(crate) fn check(texts: &Texts) -> Vec<String> {
    let behind = |(file, _)| {
        format!(
            "{file} has an earlier version, expected {CURRENT}; run `cargo xtask bless version`"
        )
    };
    match updated(texts, CURRENT) {
        Ok(updated) => updated.into_iter().map(behind).collect(),
        Err(problem) => vec![problem],
    }
}

/// `cargo xtask bless version`, before the generated files are written again.
pub(crate) fn write() -> Result<()> {
    for (file, text) in updated(&files::all()?, CURRENT)? {
        fs::write(paths::workspace().join(&file), text)
            .map_err(|error| format!("cannot write {file}: {error}"))?;
    }
    Ok(())
}

/// The files that have an earlier version, with `current` in its place.
fn updated(texts: &Texts, current: &str) -> Result<Texts> {
    let listed = listed_versions(texts.get(CHANGELOG).map_or("", String::as_str));
    if listed.first() != Some(&current) {
        return Err(format!(
            "{CHANGELOG} begins with version {}, but Cargo.toml has {current}; add the heading \
             `## {current}`",
            listed.first().unwrap_or(&"none")
        ));
    }
    let is_in = |list: &[&str], file: &str| list.iter().any(|path| file.starts_with(path));
    let mut updated = Texts::new();
    for (file, text) in texts {
        if !is_in(FOLLOWING, file) || is_in(EXEMPT, file) {
            continue;
        }
        let new = listed.iter().fold(text.clone(), |text, old| replaced(&text, old, current));
        if new != *text {
            updated.insert(file.clone(), new);
        }
    }
    Ok(updated)
}

/// The versions with which headings begin, the latest first. `Unreleased` is no version.
fn listed_versions(changelog: &str) -> Vec<&str> {
    let headings = changelog.lines().filter_map(|line| line.strip_prefix("## "));
    let words = headings.filter_map(|heading| heading.split([' ', ',']).next());
    words.filter(|word| word.starts_with(|first: char| first.is_ascii_digit())).collect()
}

/// Replaces a version, unless it is a part of a longer number, such as the network `10.0.1.0`.
fn replaced(text: &str, old: &str, new: &str) -> String {
    let mut result = String::new();
    let mut copied = 0;
    for (start, _) in text.match_indices(old) {
        let end = start + old.len();
        if !continues_number(text[..start].chars().rev()) && !continues_number(text[end..].chars())
        {
            result.push_str(&text[copied..start]);
            result.push_str(new);
            copied = end;
        }
    }
    result + &text[copied..]
}

/// Whether the characters begin with a digit, or with a point and a digit.
fn continues_number(mut characters: impl Iterator<Item = char>) -> bool {
    let first = characters.next();
    let digit = if first == Some('.') { characters.next() } else { first };
    digit.is_some_and(|digit| digit.is_ascii_digit())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn texts(files: &[(&str, &str)]) -> Texts {
        files.iter().map(|(file, text)| ((*file).to_owned(), (*text).to_owned())).collect()
    }

    const HEADINGS: &str = "## Unreleased\n## 0.3.0 (etcd 3.7.5)\n## 0.2.0\n## 0.1.0, commit a\n";

    #[test]
    fn charts_and_examples_get_the_current_version_in_place_of_earlier_ones() {
        let before = texts(&[
            (CHANGELOG, HEADINGS),
            ("charts/quorate/Chart.yaml", "version: 0.2.0\nappVersion: 0.1.0"),
            ("docs/README.md", "quorate-v0.2.0.tar, etcd:3.7.5-quorate.0.2.0 and 0.2.0."),
            ("README.md", "0.3.0"),
            ("docs/start/guarantees.md", "0.1.0"),
            ("node/src/main.rs", "0.1.0"),
        ]);
        let expected = texts(&[
            ("charts/quorate/Chart.yaml", "version: 0.3.0\nappVersion: 0.3.0"),
            ("docs/README.md", "quorate-v0.3.0.tar, etcd:3.7.5-quorate.0.3.0 and 0.3.0."),
        ]);
        assert_eq!(updated(&before, "0.3.0"), Ok(expected));
    }

    #[test]
    fn addresses_and_longer_numbers_are_no_versions() {
        let text = "192.0.2.0/24 10.2.0.1 0.2.0.1 10.2.0 0.2.01";
        assert_eq!(replaced(text, "0.2.0", "0.3.0"), text);
    }

    #[test]
    fn the_changelog_must_begin_with_the_current_version() {
        let error = updated(&texts(&[(CHANGELOG, HEADINGS)]), "0.4.0").unwrap_err();
        assert!(error.contains("begins with version 0.3.0, but Cargo.toml has 0.4.0"), "{error}");
    }
}
