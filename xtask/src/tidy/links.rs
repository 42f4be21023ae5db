//! Checks that links and mentions of pages lead to files and headings that exist.
//!
//! Pages have links. Source files, charts and CRDs have mentions, such as a path of a page in a
//! comment or in a message for users. URLs of other sites are not checked.

use super::files::Texts;
use super::markdown;

/// Released files cannot change, and the tests of these checks name pages that do not exist. The
/// links in the generators of the reference are checked in the pages that they write.
const WITHOUT_MENTIONS: &[&str] = &[
    "tests/released/",
    "xtask/src/reference/",
    "xtask/src/site/",
    "xtask/src/tidy/index.rs",
    "xtask/src/tidy/links.rs",
    "xtask/src/tidy/markdown.rs",
    "xtask/src/tidy/pages.rs",
];

/// The part of a URL after which the path of a file of this repository follows.
const OWN_URL: &str = "/quorate/blob/main/";

/// Returns the broken links and mentions.
pub(super) fn check(files: &Texts) -> Vec<String> {
    let mut problems = Vec::new();
    for (file, text) in files {
        let mut report = |line: usize, target: &str, problem: Option<&str>| {
            problems.extend(problem.map(|problem| format!("{file}:{line}: {target}: {problem}")));
        };
        if file.ends_with(".md") {
            for (line, target) in markdown::links(text) {
                report(line, &target, link_problem(files, file, &target));
            }
        } else if may_mention_pages(file) {
            for (line, text) in (1..).zip(text.lines()) {
                // Only few lines have a link, and the parser is slow for the others.
                let mut links =
                    if text.contains("](.") { markdown::links(text.trim()) } else { Vec::new() };
                links.retain(|(_, target)| target.starts_with("./") || target.starts_with("../"));
                for (_, target) in &links {
                    report(line, target, link_problem(files, file, target));
                }
                let is_link = |target: &str| links.iter().any(|(_, link)| link == target);
                for target in mentions(text).filter(|target| !is_link(target)) {
                    report(line, target, mention_problem(files, file, target));
                }
            }
        }
    }
    problems
}

fn may_mention_pages(file: &str) -> bool {
    let starts = |prefixes: &[&str]| prefixes.iter().any(|prefix| file.starts_with(prefix));
    let is_source = [".rs", ".toml", ".txt"].iter().any(|end| file.ends_with(end));
    (is_source || starts(&["charts/", "crds/", "Makefile"])) && !starts(WITHOUT_MENTIONS)
}

/// The words of a line that are the name or path of a page, with or without an anchor.
fn mentions(line: &str) -> impl Iterator<Item = &str> {
    line.split(|c: char| !c.is_alphanumeric() && !"_-./#:{}*".contains(c))
        .filter_map(|word| match word.split_once(OWN_URL) {
            Some((_, path)) => Some(path),
            None => (!word.contains("://")).then_some(word),
        })
        .map(|word| word.trim_end_matches(['.', ':']))
        // Patterns and format strings are no paths.
        .filter(|word| !word.contains(['{', '}', '*']))
        // Other names may be those of files that a program writes.
        .filter(|word| word.contains('/') || word.starts_with(char::is_uppercase))
        .filter(|word| !word.starts_with("target/"))
        .filter(|word| split(word).0.strip_suffix(".md").is_some_and(|stem| !stem.is_empty()))
}

/// Why a link in the file `from` is broken. The files are those of the repository or of the site.
pub(crate) fn link_problem(files: &Texts, from: &str, target: &str) -> Option<&'static str> {
    if let Some((_, path)) = target.split_once(OWN_URL) {
        return link_problem(files, "", path);
    }
    if target.contains("://") || target.starts_with("mailto:") {
        return None;
    }
    let (path, anchor) = split(target);
    let Some(path) = resolve(from, &path.replace("%20", " ")) else {
        return Some("the link leaves the repository");
    };
    let is_folder = || {
        let prefix = format!("{path}/");
        path.is_empty() || files.keys().any(|file| file.starts_with(&prefix))
    };
    match (files.get(&path), anchor) {
        (Some(page), Some(anchor)) if path.ends_with(".md") => {
            (!markdown::anchors(page).contains(anchor)).then_some("the page has no such heading")
        }
        (Some(page), Some(anchor)) if path.ends_with(".html") => (!markdown::html_anchors(page)
            .contains(anchor))
        .then_some("the page has no such heading"),
        (Some(_), _) => None,
        (None, _) => (!is_folder()).then_some("the file does not exist"),
    }
}

/// A mention may be relative to its file or to the root. Code also joins paths to the folder of its
/// crate, so leading `../` do not count. Tests pass paths relative to `docs/` to their helpers.
fn mention_problem(files: &Texts, from: &str, target: &str) -> Option<&'static str> {
    link_problem(files, from, target)?;
    if from.starts_with("tests/") {
        link_problem(files, "docs/", target)?;
    }
    link_problem(files, "", target.trim_start_matches(['.', '/']))
}

/// The path and the anchor.
pub(crate) fn split(target: &str) -> (&str, Option<&str>) {
    match target.split_once('#') {
        Some((path, anchor)) => (path, Some(anchor)),
        None => (target, None),
    }
}

/// The path from the root for a path in the file `from`; `None` if it is outside of the repository.
pub(crate) fn resolve(from: &str, path: &str) -> Option<String> {
    if path.is_empty() {
        return Some(from.to_owned());
    }
    let from = if path.starts_with('/') { "" } else { from };
    let mut parts: Vec<&str> = from.split('/').collect();
    parts.pop();
    for part in path.split('/') {
        match part {
            "" | "." => {}
            ".." => _ = parts.pop()?,
            name => parts.push(name),
        }
    }
    Some(parts.join("/"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn problems(file: &str, text: &str) -> Vec<String> {
        let files = [("README.md", "# Top\n"), ("docs/a.md", "## One two\n"), (file, text)];
        check(&files.map(|(file, text)| (file.to_owned(), text.to_owned())).into())
    }

    #[test]
    fn links_need_their_files_and_headings() {
        let good = "# B\n[x](a.md#one-two) [x](../README.md) [x](#b) [x](../docs/) [x](/docs/a.md)\n\
            [x](https://example.test/c.md)\n";
        assert_eq!(problems("docs/b.md", good), [""; 0]);
        assert_eq!(
            problems("docs/b.md", "[x](README.md)\n[x](a.md#one) [x](#top)\n[x](../../a.md)\n"),
            [
                "docs/b.md:1: README.md: the file does not exist",
                "docs/b.md:2: a.md#one: the page has no such heading",
                "docs/b.md:2: #top: the page has no such heading",
                "docs/b.md:3: ../../a.md: the link leaves the repository",
            ]
        );
    }

    #[test]
    fn only_tests_may_mention_a_page_relative_to_the_manual() {
        assert_eq!(problems("tests/a.rs", "read(\"./a.md\")"), [""; 0]);
        assert_eq!(problems("tests/a.rs", "read(\"./c.md\")").len(), 1);
        assert_eq!(problems("src/a.rs", "read(\"./a.md\")").len(), 1);
    }

    #[test]
    fn mentions_need_their_files_and_headings() {
        let good = "// See docs/a.md#one-two. README.md: write(\"c.md\"), join(\"../../../docs/a.md\")\n\
            // *.md docs/{name}.md https://example.test/docs/c.md [x](../docs/a.md)\n";
        assert_eq!(problems("src/lib.rs", good), [""; 0]);
        for bad in [
            "see docs/c.md.",
            "(docs/a.md#three)",
            "OTHER.md",
            "[x](../c.svg)",
            "[x](./docs/a.md)",
            "url: https://example.test/quorate/blob/main/docs/c.md",
        ] {
            for file in ["src/lib.rs", "charts/a/values.yaml", "crds/a.yaml"] {
                assert_eq!(problems(file, bad).len(), 1, "{file}: {bad}");
            }
            assert_eq!(problems("tests/released/a/b.txt", bad), [""; 0]);
        }
        assert_eq!(problems("Makefile", "# docs/c.md").len(), 1);
    }
}
