//! Checks the links of the built site.
//!
//! `tidy` checks the Markdown as GitHub renders it. The site has fewer files, and mdBook has its
//! own rules for the anchors of headings.

use crate::tidy::files::Texts;
use crate::tidy::links::{link_problem, resolve, split};
use crate::tidy::markdown::html_targets;

/// Returns the dead links and anchors, and everything that a page would load from the network.
pub(super) fn check(site: &Texts) -> Vec<String> {
    let mut problems = Vec::new();
    for (page, html) in site.iter().filter(|(file, _)| file.ends_with(".html")) {
        for tag in tags(html) {
            for target in html_targets(tag) {
                let problem = problem(site, page, tag, target);
                problems.extend(problem.map(|problem| format!("{page}: {target}: {problem}")));
            }
        }
    }
    problems
}

/// The site is opened without a server, which could resolve an absolute path or list a folder.
fn problem(site: &Texts, page: &str, tag: &str, target: &str) -> Option<&'static str> {
    if target.contains("://") || target.starts_with("mailto:") {
        return (!tag.starts_with("a ")).then_some("the page loads this from the network");
    }
    if target.starts_with('/') {
        return Some("an absolute path needs a server; write a relative one");
    }
    if resolve(page, split(target).0).is_none_or(|file| !site.contains_key(&file)) {
        return Some("the site has no such file; link to a file, and list a page in the index");
    }
    link_problem(site, page, target)
}

/// The text between each `<` and the next `>`. Elsewhere mdBook escapes these characters.
fn tags(html: &str) -> impl Iterator<Item = &str> {
    html.split('<').skip(1).filter_map(|rest| Some(rest.split_once('>')?.0))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn problems(html: &str) -> Vec<String> {
        let site = [("a.html", r#"<h1 id="top">"#), ("b.png", ""), ("docs/c.html", html)];
        check(&site.map(|(file, text)| (file.to_owned(), text.to_owned())).into())
    }

    #[test]
    fn links_to_existing_files_and_to_other_sites_are_accepted() {
        let html = r##"<a href="../a.html#top"> <img src="../b.png"> <a id="own" href="#own">
            <a href="https://example.test/"> <code>&lt;a href="none"&gt;</code>"##;
        assert_eq!(problems(html), [""; 0]);
    }

    #[test]
    fn dead_links_and_files_from_the_network_are_reported() {
        for (html, expected) in [
            (r#"<a href="a.html">"#, "docs/c.html: a.html: the site has no such file"),
            (r#"<a href="../docs/">"#, "no such file"),
            (r#"<a href="../../a.html">"#, "no such file"),
            (r#"<a href="../a.html#to">"#, "no such heading"),
            (r#"<a href="/a.html">"#, "needs a server"),
            (r#"<img src="https://example.test/b.png">"#, "from the network"),
            (r#"<link href="https://example.test/b.css">"#, "from the network"),
        ] {
            let found = problems(html).concat();
            assert!(found.contains(expected), "{html}: {found}");
        }
    }
}
