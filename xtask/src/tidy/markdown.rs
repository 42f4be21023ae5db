//! Finds the links and anchors of a Markdown page, as GitHub renders it.
//!
//! Code blocks must have fences, headings start with `#`, and a code span ends in its line.

use std::collections::BTreeSet;

/// The targets of links and images, with their line numbers.
pub(crate) fn links(page: &str) -> Vec<(usize, String)> {
    let mut found = Vec::new();
    for (number, line) in prose(page) {
        let line = without_code_spans(line);
        let definition = line
            .trim_start()
            .strip_prefix('[')
            .and_then(|rest| rest.split_once(']'))
            .filter(|(label, _)| !label.starts_with('^'))
            .and_then(|(_, rest)| rest.strip_prefix(": ")?.split_whitespace().next());
        let targets = inline_targets(&line)
            .chain(definition)
            .chain(attributes(&line, " href=\""))
            .chain(attributes(&line, " src=\""));
        found.extend(targets.map(|target| (number, target.to_owned())));
    }
    found
}

/// The targets of the links `[text](target "title")` in a line.
pub(super) fn inline_targets(line: &str) -> impl Iterator<Item = &str> {
    line.split("](").skip(1).filter_map(|rest| {
        let (inside, _) = rest.split_once(')')?;
        match inside.strip_prefix('<') {
            Some(quoted) => quoted.split('>').next(),
            None => inside.split_whitespace().next(),
        }
    })
}

/// The anchors of the headings and of HTML elements. Repeated headings get `-1`, `-2` and so on.
pub(super) fn anchors(page: &str) -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    for (_, line) in prose(page) {
        if let Some((level, title)) = line.split_once(' ')
            && (1..=6).contains(&level.len())
            && level.chars().all(|c| c == '#')
        {
            let first = anchor(title);
            let mut anchor = first.clone();
            let mut repeats = 0;
            while !found.insert(anchor) {
                repeats += 1;
                anchor = format!("{first}-{repeats}");
            }
        }
        let line = without_code_spans(line);
        let named = attributes(&line, " id=\"").chain(attributes(&line, " name=\""));
        found.extend(named.map(str::to_owned));
    }
    found
}

/// The anchor of a heading.
pub(crate) fn anchor(title: &str) -> String {
    // Of a link, only the text counts.
    let mut parts = title.trim().split("](");
    let mut text = parts.next().unwrap_or_default().to_owned();
    text.extend(parts.map(|part| part.split_once(')').map_or(part, |(_, after)| after)));
    text.to_lowercase()
        .replace(' ', "-")
        .replace(|c: char| !c.is_alphanumeric() && c != '-' && c != '_', "")
}

/// The values of an HTML attribute; `start` is its name with the opening quote.
pub(crate) fn attributes<'a>(line: &'a str, start: &'a str) -> impl Iterator<Item = &'a str> {
    let values = line.split(start).skip(1);
    values.filter_map(|rest| Some(rest.split_once('"')?.0))
}

/// The lines outside of code blocks, with their numbers.
fn prose(page: &str) -> Vec<(usize, &str)> {
    let mut lines = Vec::new();
    let mut open: Option<&str> = None;
    for (index, line) in page.lines().enumerate() {
        let text = line.trim_start_matches([' ', '>']).trim_end();
        let info = text.trim_start_matches(['`', '~']);
        let fence = &text[..text.len() - info.len()];
        match open {
            Some(opening) if fence.starts_with(opening) && info.is_empty() => open = None,
            Some(_) => {}
            None if fence.len() >= 3 && !info.contains('`') => open = Some(fence),
            None => lines.push((index + 1, line)),
        }
    }
    lines
}

/// A span ends at as many backticks as it starts with. Backticks without an end are text.
fn without_code_spans(line: &str) -> String {
    let runs: Vec<&[u8]> = line.as_bytes().chunk_by(|a, b| (*a == b'`') == (*b == b'`')).collect();
    let mut text = Vec::new();
    let mut rest = runs.as_slice();
    while let Some((run, after)) = rest.split_first() {
        rest = after;
        match after.iter().position(|end| run[0] == b'`' && end == run) {
            Some(end) => rest = &after[end + 1..],
            None => text.extend_from_slice(run),
        }
    }
    String::from_utf8_lossy(&text).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn links_are_found_outside_of_code() {
        let page = "[`a`](a.md) `[b](b.md)` ``[c](`c`)`` ![d](d.svg \"D\")\n\
            ````text\n```\n[e](e.md)\n````\n  ~~~\n[f](f.md)\n  ~~~\n\
            [g]: g.md#h\n<img src=\"i.svg\"> ` [j](<j k.md>)\n[^1]: A footnote.\n";
        let expected = [(1, "a.md"), (1, "d.svg"), (9, "g.md#h"), (10, "j k.md"), (10, "i.svg")];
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
