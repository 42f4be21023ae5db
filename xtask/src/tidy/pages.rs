//! Checks the length of hand-written pages.
//!
//! The manual is measured in words, as `wc -w` counts them, because a line can hold a whole row of
//! a table. Other pages, such as the decision records, are measured in lines.

use super::files::Texts;
use crate::reference;

/// A page of the manual has one topic. A longer one must be split.
const PAGE_WORDS_MAX: usize = 2_000;

/// Any other page has about 300 lines at most.
const PAGE_LINES_MAX: usize = 320;

/// It grows with each release, and an upgrader reads only the sections after their version.
const CHANGELOG: &str = "CHANGELOG.md";

/// A test of the planner writes the listings of this page.
const PLANNER_TRACES: &str = "docs/reference/planner-traces.md";

/// Returns the pages that are too long.
pub(super) fn check(files: &Texts) -> Vec<String> {
    let mut problems = Vec::new();
    for (file, text) in files.iter().filter(|(file, text)| is_hand_written(file, text)) {
        if file.starts_with("docs/") && !file.starts_with("docs/decisions/") {
            let words = text.split_whitespace().count();
            problems.extend(too_long(file, words, "words", PAGE_WORDS_MAX));
        } else if file != CHANGELOG {
            problems.extend(too_long(file, text.lines().count(), "lines", PAGE_LINES_MAX));
        }
    }
    problems
}

fn is_hand_written(file: &str, text: &str) -> bool {
    file.ends_with(".md") && file != PLANNER_TRACES && !text.starts_with(reference::HEADER)
}

fn too_long(file: &str, length: usize, unit: &str, max: usize) -> Option<String> {
    (length > max).then(|| {
        format!("{file} has {length} {unit}, at most {max} are allowed; split it by topic")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn problems(file: &str, text: &str) -> String {
        check(&[(file.to_owned(), text.to_owned())].into()).concat()
    }

    #[test]
    fn a_page_of_the_manual_is_limited_in_words() {
        for file in ["docs/use/a.md", "docs/reference/a.md"] {
            assert_eq!(problems(file, &"a\n".repeat(2_000)), "");
            assert!(problems(file, &"| ".repeat(2_001)).contains("has 2001 words"));
        }
    }

    #[test]
    fn other_pages_are_limited_in_lines() {
        for file in ["README.md", "docs/decisions/a.md"] {
            assert_eq!(problems(file, &"a b c d e f g\n".repeat(320)), "");
            assert!(problems(file, &"a\n".repeat(321)).contains("has 321 lines"));
        }
    }

    #[test]
    fn generated_pages_and_other_files_have_no_limit() {
        let text = "a\n".repeat(50_000);
        assert_eq!(problems("docs/reference/a.md", &format!("{}\n{text}", reference::HEADER)), "");
        assert_eq!(problems(PLANNER_TRACES, &text), "");
        assert_eq!(problems(CHANGELOG, &text), "");
        assert_eq!(problems("docs/a.svg", &text), "");
    }
}
