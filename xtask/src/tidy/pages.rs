//! Checks the length of hand-written pages.

use super::files::Texts;

/// A page has one topic and about 300 lines at most. A longer one must be split or cut.
const PAGE_LINES_MAX: usize = 320;

/// The folder of the generated pages, which may have any length.
const GENERATED: &str = "docs/reference/";

/// Returns the pages that are too long.
pub(super) fn check(files: &Texts) -> Vec<String> {
    files
        .iter()
        .filter(|(file, _)| file.ends_with(".md") && !file.starts_with(GENERATED))
        .map(|(file, text)| (file, text.lines().count()))
        .filter(|(_, lines)| *lines > PAGE_LINES_MAX)
        .map(|(file, lines)| {
            format!(
                "{file} has {lines} lines, at most {PAGE_LINES_MAX} are allowed; split it by topic"
            )
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_hand_written_pages_have_a_limit() {
        let problems = |file: &str, lines| check(&[(file.to_owned(), "a\n".repeat(lines))].into());
        assert_eq!(problems("docs/a.md", 320), [""; 0]);
        assert!(problems("docs/a.md", 321)[0].starts_with("docs/a.md has 321 lines"));
        assert_eq!(problems("docs/reference/a.md", 321), [""; 0]);
        assert_eq!(problems("src/a.rs", 321), [""; 0]);
    }
}
