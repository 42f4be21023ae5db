//! The names in the tables of the generated reference.

use super::{Files, Names, read, spans};

/// Columns whose inline code belongs to the name of its row: the variable of a flag, the values of
/// an enumeration, the labels of a metric.
const PARTS: [&str; 5] = ["variable", "type", "labels", "apiVersion", "short name"];

/// Each page, and the heading that is part of its names. Flags may move between subsections.
const PAGES: [(&str, &str); 4] = [
    ("docs/reference/flags.md", "## "),
    ("docs/reference/metrics.md", "## "),
    ("docs/reference/chart-values.md", "## "),
    ("docs/reference/crds.md", "##"),
];

/// Those of the release, and those of today.
pub(super) fn names(manual: &Files) -> (Names, Names) {
    let mut shown = Names::new();
    let mut today = Names::new();
    for (page, heading) in PAGES {
        let names = of_page(&manual[page], heading);
        assert!(!names.is_empty(), "{page} has changed its form");
        shown.extend(names);
        today.extend(of_page(&read(page), heading));
    }
    (shown, today)
}

fn of_page(page: &str, heading: &str) -> Names {
    let mut names = Names::new();
    let mut section = "";
    let mut columns = Vec::new();
    for line in page.lines() {
        if line.starts_with(heading) {
            section = line.trim_start_matches(['#', ' ']);
        }
        let Some(row) = line.strip_prefix('|') else {
            columns.clear();
            continue;
        };
        let cells: Vec<&str> = row.split(" |").map(str::trim).collect();
        if columns.is_empty() {
            columns = cells;
        } else if let Some(name) = spans(cells[0]).next() {
            let name = format!("{section} {name}").trim().to_owned();
            for (column, cell) in columns.iter().zip(&cells).skip(1) {
                let parts = spans(cell).filter(|_| PARTS.contains(column));
                names.extend(parts.map(|part| format!("{name} {part}")));
                if columns[0] == "metric" && *column == "type" {
                    names.insert(format!("{name} {cell}"));
                }
            }
            names.insert(name);
        }
    }
    names
}

#[test]
fn a_row_has_its_section_and_its_parts_but_not_its_description() {
    let page = "## Member\n### Some\n\n| metric | type | labels | meaning |\n|---|---|---|---|\n\
                | `a_total` | counter | `x`, `y` | Unlike `b`. |\n| `c` | gauge |  | Text. |\n";
    let expected = ["a_total", "a_total counter", "a_total x", "a_total y", "c", "c gauge"];
    assert_eq!(of_page(page, "## "), expected.map(|name| format!("Member {name}")).into());
}
