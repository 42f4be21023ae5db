//! Selects the files from which mdBook builds the site, and writes its table of contents.

use crate::tidy::files::Texts;
use crate::tidy::index::{self, INDEX};
use crate::tidy::{links, markdown};

/// mdBook also publishes the first page in the top folder of the site. The links of that page
/// therefore only work if it is in the top folder of the repository.
const FRONT_PAGE: &str = "README.md";

/// The files of mdBook's source folder. The text of an image is not its content.
pub(super) fn files(repository: &Texts) -> Texts {
    let summary = summary(repository);
    let mut source = Texts::new();
    for (_, page) in markdown::links(&summary) {
        // mdBook reports a page that is missing.
        if let Some(text) = repository.get(&page) {
            let text = add_linked_files(repository, &page, text, &mut source);
            source.insert(page, text);
        }
    }
    source.insert("SUMMARY.md".to_owned(), summary);
    source
}

pub(super) fn is_image(file: &str) -> bool {
    [".png", ".svg", ".jpg", ".gif"].iter().any(|end| file.ends_with(end))
}

/// The index in mdBook's format. The pages in the folder of a listed README, such as the decision
/// records, follow it as its children.
fn summary(repository: &Texts) -> String {
    let mut summary = format!("# Summary\n\n[Quorate]({FRONT_PAGE})\n[Index]({INDEX})\n");
    for line in repository.get(INDEX).into_iter().flat_map(|text| text.lines()) {
        if let Some(reader) = line.strip_prefix("## ") {
            summary += &format!("\n# {reader}\n\n");
        }
        let Some((title, page)) = index::entry(line) else {
            continue;
        };
        summary += &format!("- [{title}]({page})\n");
        for (child, text) in repository.iter().filter(|(file, _)| index::is_child(file, &page)) {
            let title = text.lines().find_map(|line| line.strip_prefix("# ")).unwrap_or(child);
            summary += &format!("  - [{title}]({child})\n");
        }
    }
    summary
}

/// Adds the files other than pages to which a page links, and returns the page with links to the
/// copies. A source file gets the ending `.txt`, without which a browser would download it.
fn add_linked_files(repository: &Texts, page: &str, text: &str, source: &mut Texts) -> String {
    let mut changed = text.to_owned();
    for (_, target) in markdown::links(text) {
        let (path, _) = links::split(&target);
        let file = links::resolve(page, path).filter(|file| !file.ends_with(".md"));
        let Some((file, content)) = file.and_then(|file| repository.get_key_value(&file)) else {
            continue;
        };
        if is_image(file) {
            source.insert(file.clone(), String::new());
        } else {
            source.insert(format!("{file}.txt"), content.clone());
            changed = changed.replace(&format!("]({target})"), &format!("]({path}.txt)"));
        }
    }
    changed
}

#[cfg(test)]
mod tests {
    use super::*;

    fn source_of(repository: &[(&str, &str)]) -> Texts {
        let owned = |(file, text): &(&str, &str)| ((*file).to_owned(), (*text).to_owned());
        files(&repository.iter().map(owned).collect())
    }

    #[test]
    fn the_summary_has_the_entries_of_the_index_and_the_children_of_a_readme() {
        let index = "# Manual\nText with [a link](c.md).\n## Start\n- [A](start/a.md): more\n\
            ## Internals\n- [Tests](../tests/README.md)\n";
        let source =
            source_of(&[(INDEX, index), ("tests/README.md", "# T\n"), ("tests/b.md", "# B\n")]);
        let expected = "# Summary\n\n[Quorate](README.md)\n[Index](docs/README.md)\n\n\
            # Start\n\n- [A](docs/start/a.md)\n\n\
            # Internals\n\n- [Tests](tests/README.md)\n  - [B](tests/b.md)\n";
        assert_eq!(source["SUMMARY.md"], expected);
    }

    #[test]
    fn only_listed_pages_and_the_files_to_which_they_link_are_copied() {
        let page = "[a](../src/a.rs#L1) ![b](b.png) [c](c.md) [d](#d) [e](https://example.test/e)";
        let source = source_of(&[
            (INDEX, "- [A](a.md)\n"),
            ("docs/a.md", page),
            ("docs/b.png", ""),
            ("docs/c.md", ""),
            ("src/a.rs", "code"),
            ("src/b.rs", "code"),
        ]);
        let copied: Vec<&str> = source.keys().map(String::as_str).collect();
        assert_eq!(copied, ["SUMMARY.md", INDEX, "docs/a.md", "docs/b.png", "src/a.rs.txt"]);
        assert_eq!(source["docs/a.md"], page.replace("a.rs#L1", "a.rs.txt"));
        assert_eq!(source["src/a.rs.txt"], "code");
    }
}
