//! Reads tables from `docs/`, so that tests can check each row against the real program.

use std::path::Path;

/// The cells of a table row, without backticks.
pub(crate) type Row = Vec<String>;

/// The rows of the first table after a heading of a document in `docs/`.
pub(crate) fn table(document: &str, heading: &str) -> Vec<Row> {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs").join(document);
    let text = std::fs::read_to_string(&path)
        .unwrap_or_else(|error| panic!("{}: {error}", path.display()));
    let below = text.split(&format!("\n{heading}\n")).nth(1);
    let below = below.unwrap_or_else(|| panic!("{document} has no heading {heading:?}"));
    let rows = below.lines().skip_while(|line| !line.starts_with('|'));
    let rows = rows.take_while(|line| line.starts_with('|')).skip(2);
    rows.map(|line| {
        let cells = line.trim_matches('|').split(" | ");
        cells.map(|cell| plain(cell.trim()).to_owned()).collect()
    })
    .collect()
}

/// The rows of [`table`], once for each test case, with the name of the case as the first cell.
///
/// The first cell of the document names the cases, separated by `; or `. If it ends with an HTML
/// comment, the names are in the comment, and the text before it is only for the reader.
pub(crate) fn cases(document: &str, heading: &str) -> Vec<Row> {
    table(document, heading).iter().flat_map(cases_of).collect()
}

fn cases_of(row: &Row) -> Vec<Row> {
    let names = match row[0].split_once("<!-- ") {
        Some((_, comment)) => comment.trim_end_matches(" -->"),
        None => row[0].as_str(),
    };
    let case = |name: &str| [&[name.to_owned()], &row[1..]].concat();
    names.split("; or ").map(case).collect()
}

/// Removes the backticks of a cell that consists of code.
fn plain(cell: &str) -> &str {
    let between = |mark| cell.strip_prefix(mark)?.strip_suffix(mark);
    match (between("``"), between("`")) {
        (Some(code), _) => code.trim(),
        (None, Some(code)) if !code.contains('`') => code,
        _ => cell,
    }
}

/// Whether a text matches a documented pattern, in which `…` stands for any text.
pub(crate) fn matches(text: &str, pattern: &str) -> bool {
    let mut parts = pattern.split('…');
    let first = parts.next().unwrap_or_default();
    let Some(mut rest) = text.strip_prefix(first) else {
        return false;
    };
    let parts: Vec<&str> = parts.collect();
    let Some((last, middle)) = parts.split_last() else {
        return rest.is_empty();
    };
    for part in middle {
        let Some(at) = rest.find(part) else {
            return false;
        };
        rest = &rest[at + part.len()..];
    }
    rest.ends_with(last)
}

#[test]
fn a_row_stands_for_each_of_its_cases() {
    let cases = |first: &str| cases_of(&vec![first.to_owned(), "text".to_owned()]);
    assert_eq!(cases("a"), [["a", "text"]]);
    for first in ["a; or b", "prose <!-- a; or b -->"] {
        assert_eq!(cases(first), [["a", "text"], ["b", "text"]], "{first}");
    }
}

#[test]
fn an_ellipsis_matches_any_text() {
    for (text, pattern, expected) in [
        ("abc", "abc", true),
        ("abc", "ab", false),
        ("abcd", "a…d", true),
        ("abcd", "a…", true),
        ("abcd", "…c…", true),
        ("abcd", "a…c", false),
        ("ab", "…b…b", false),
    ] {
        assert_eq!(matches(text, pattern), expected, "{text} {pattern}");
    }
}
