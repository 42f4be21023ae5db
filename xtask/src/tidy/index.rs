//! Checks that the index of the manual lists every page.
//!
//! The index is the only list of the pages: the site's table of contents is generated from it.

use super::files::Texts;
use super::links;

/// It has a heading for each kind of reader, and a line `- [title](path)` for each page.
pub(crate) const INDEX: &str = "docs/README.md";

/// Returns the pages that the index omits.
pub(super) fn check(files: &Texts) -> Vec<String> {
    let lines = files.get(INDEX).into_iter().flat_map(|text| text.lines());
    let listed: Vec<String> = lines.filter_map(entry).map(|(_, page)| page).collect();
    let mut problems = Vec::new();
    for file in files.keys().filter(|file| file.starts_with("docs/") && file.ends_with(".md")) {
        let is_listed = listed.iter().any(|page| page == file || is_child(file, page));
        if !is_listed && file != INDEX {
            problems.push(format!("{file} is not in the index; add `- [title](path)` to {INDEX}"));
        }
    }
    problems
}

/// The title and the path from the root, if a line of the index lists a page.
pub(crate) fn entry(line: &str) -> Option<(&str, String)> {
    let (title, rest) = line.strip_prefix("- [")?.split_once("](")?;
    let (path, _) = rest.split_once(')')?;
    Some((title, links::resolve(INDEX, path)?))
}

/// Whether `page` is a README and `file` another page below its folder. The index lists only the
/// README.
pub(crate) fn is_child(file: &str, page: &str) -> bool {
    let is_below = page.strip_suffix("README.md").is_some_and(|folder| file.starts_with(folder));
    is_below && file.ends_with(".md") && file != page
}

#[cfg(test)]
mod tests {
    use super::*;

    fn manual(index: &str, pages: &[&str]) -> Texts {
        let mut files: Texts =
            pages.iter().map(|file| ((*file).to_owned(), String::new())).collect();
        files.insert(INDEX.to_owned(), index.to_owned());
        files
    }

    #[test]
    fn a_page_needs_an_entry_of_its_own_or_that_of_a_readme_above_it() {
        let index = "- [A](use/a.md)\n- [D](decisions/README.md)\nSee [B](use/b.md).\n";
        let listed = ["docs/use/a.md", "docs/decisions/README.md", "docs/decisions/1.md"];
        assert_eq!(check(&manual(index, &listed)), [""; 0]);
        assert_eq!(check(&manual(index, &["docs/a.png", "tests/a.md"])), [""; 0]);
        let problems = check(&manual(index, &["docs/use/b.md"]));
        assert!(problems[0].starts_with("docs/use/b.md is not in the index"), "{problems:?}");
    }
}
