//! Checks the length of the manual's hand-written pages, in words as `wc -w` counts them.

use super::files::Texts;
use crate::reference;

/// A page of the manual has one topic. A longer one must be split.
const PAGE_WORDS_MAX: usize = 2_000;

/// A test of the planner writes the listings of this page.
const PLANNER_TRACES: &str = "docs/reference/planner-traces.md";

/// Returns the pages that are too long.
pub(super) fn check(files: &Texts) -> Vec<String> {
    let pages = files.iter().filter(|(file, text)| is_hand_written_page(file, text));
    let lengths = pages.map(|(file, text)| (file, text.split_whitespace().count()));
    let too_long = lengths.filter(|(_, words)| *words > PAGE_WORDS_MAX);
    let problem = |(file, words)| {
        format!("{file} has {words} words, at most {PAGE_WORDS_MAX} are allowed; split it by topic")
    };
    too_long.map(problem).collect()
}

fn is_hand_written_page(file: &str, text: &str) -> bool {
    let is_of_manual = file.starts_with("docs/") && !file.starts_with("docs/decisions/");
    let is_generated = file == PLANNER_TRACES || text.starts_with(reference::HEADER);
    is_of_manual && file.ends_with(".md") && !is_generated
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
    fn generated_pages_and_other_files_have_no_limit() {
        let text = "a\n".repeat(50_000);
        assert_eq!(problems("docs/reference/a.md", &format!("{}\n{text}", reference::HEADER)), "");
        assert_eq!(problems(PLANNER_TRACES, &text), "");
        assert_eq!(problems("CHANGELOG.md", &text), "");
        assert_eq!(problems("docs/a.svg", &text), "");
    }
}
