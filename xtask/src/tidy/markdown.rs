//! Finds the links and anchors of a Markdown page, as GitHub renders it.

use std::collections::BTreeSet;

use pulldown_cmark::{Event, Options, Parser, Tag, TagEnd};

/// The targets of links and images, with their line numbers.
pub(crate) fn links(page: &str) -> Vec<(usize, String)> {
    let mut found = Vec::new();
    for (event, place) in parser(page).into_offset_iter() {
        let targets = match &event {
            Event::Start(Tag::Link { dest_url, .. } | Tag::Image { dest_url, .. }) => {
                vec![dest_url.as_ref()]
            }
            Event::Html(html) | Event::InlineHtml(html) => html_targets(html).collect(),
            _ => continue,
        };
        let line = page[..place.start].matches('\n').count() + 1;
        found.extend(targets.into_iter().map(|target| (line, target.to_owned())));
    }
    found
}

/// The anchors of the headings and of HTML elements. Repeated headings get `-1`, `-2` and so on.
pub(super) fn anchors(page: &str) -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    let mut title = String::new();
    for event in parser(page) {
        match event {
            Event::Start(Tag::Heading { .. }) => title.clear(),
            Event::Text(text) | Event::Code(text) => title += &text,
            Event::End(TagEnd::Heading(_)) => {
                let first = anchor(&title);
                let mut anchor = first.clone();
                let mut repeats = 0;
                while !found.insert(anchor) {
                    repeats += 1;
                    anchor = format!("{first}-{repeats}");
                }
            }
            Event::Html(html) | Event::InlineHtml(html) => found.extend(html_anchors(&html)),
            _ => {}
        }
    }
    found
}

/// The anchor of a heading with this text.
pub(crate) fn anchor(title: &str) -> String {
    let text = title.trim().to_lowercase().replace(' ', "-");
    text.replace(|c: char| !c.is_alphanumeric() && c != '-' && c != '_', "")
}

/// The targets of the links and images in HTML.
pub(crate) fn html_targets(html: &str) -> impl Iterator<Item = &str> {
    attributes(html, " href=\"").chain(attributes(html, " src=\""))
}

/// The anchors of the elements in HTML.
pub(super) fn html_anchors(html: &str) -> BTreeSet<String> {
    attributes(html, " id=\"").chain(attributes(html, " name=\"")).map(str::to_owned).collect()
}

/// The values of an HTML attribute; `start` is its name with the opening quote.
fn attributes<'a>(html: &'a str, start: &'a str) -> impl Iterator<Item = &'a str> {
    let values = html.split(start).skip(1);
    values.filter_map(|rest| Some(rest.split_once('"')?.0))
}

fn parser(page: &str) -> Parser<'_> {
    Parser::new_ext(page, Options::ENABLE_TABLES | Options::ENABLE_FOOTNOTES)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn links_are_found_outside_of_code() {
        let page = "[`a`](a.md) `[b](b.md)` ``[c](`c`)`` ![d](d.svg \"D\")\n\
            ````text\n```\n[e](e.md)\n````\n  ~~~\n[f](f.md)\n  ~~~\n\
            [g]\n<img src=\"i.svg\"> ` [j](<j k.md>)\n\n[g]: g.md#h\n[^1]: A footnote.\n";
        let expected = [(1, "a.md"), (1, "d.svg"), (9, "g.md#h"), (10, "i.svg"), (10, "j k.md")];
        assert_eq!(links(page), expected.map(|(line, to)| (line, to.to_owned())));
    }

    #[test]
    fn anchors_are_those_of_github() {
        let page = "# What's `--new_flag`, in 3.7?\n## Again\n## Again\n```sh\n# comment\n```\n\
            ### A [link](a.md) & more\n#hash\n<a id=\"own\"></a>\n";
        let expected = ["whats---new_flag-in-37", "again", "again-1", "a-link--more", "own"];
        assert_eq!(anchors(page), expected.map(str::to_owned).into());
    }
}
