//! The result of a comparison as README.md and `docs/reference/performance.md` show it: Markdown
//! tables, and a chart of the ratios as SVG.

use super::figures::{
    ANONYMOUS, CPU, CPU_AT_RATE, CPU_PER_EVENT, CPU_PER_SECOND, CPU_PER_WRITE, NODES, P99_AT_RATE,
    READ_P50, READ_P99, RESIDENT, THROUGHPUT, WATCH_P50, WATCH_P99, WRITE_P50, WRITE_P99,
    WRITTEN_PER_SECOND,
};
use super::show::{ratio, short};
use super::verdict::Line;

/// The table of README.md: the text of each line, its figure, and the rows whose ratios it shows.
const HEADLINES: [(&str, &str, &[&str]); 6] = [
    ("CPU per write of Kubernetes, 2,000 nodes", CPU_PER_WRITE, &["go-kube-2k"]),
    ("median latency of these writes", WRITE_P50, &["go-kube-2k"]),
    ("CPU per put: one client; 1000 clients", CPU, &["go-put-one", "go-put"]),
    ("CPU per put of 1 KiB to random keys", CPU, &["go-put-1k"]),
    ("CPU per read: linearizable; serializable", CPU, &["go-range-l", "go-range-s"]),
    ("anonymous memory", ANONYMOUS, &["go-memory"]),
];

/// Each table has a title and the figures of its columns. It shows the rows that have all of them.
const TABLES: [(&str, &[&str]); 7] = [
    ("Capacity", &[NODES]),
    ("Kubernetes", &[CPU_PER_WRITE, WRITE_P50, WRITE_P99, READ_P50, READ_P99]),
    ("Under an idle API server", &[CPU_PER_SECOND, WRITTEN_PER_SECOND]),
    ("Many watchers", &[CPU_PER_EVENT, WATCH_P50, WATCH_P99]),
    ("At full load", &[CPU, THROUGHPUT]),
    ("At a fixed rate", &[CPU_AT_RATE, P99_AT_RATE]),
    ("Memory of a member", &[ANONYMOUS, RESIDENT]),
];

/// The figures in the chart, with their colours and legends. Lower is better for all of them.
const BARS: [(&[&str], &str, &str); 3] = [
    (&[CPU], "#1f6fb2", "CPU at full load"),
    (
        &[CPU_AT_RATE, CPU_PER_WRITE, CPU_PER_EVENT, CPU_PER_SECOND],
        "#e08a1e",
        "CPU at a fixed rate",
    ),
    (&[ANONYMOUS], "#5a9e5a", "anonymous memory"),
];

// Positions and sizes in the chart, in pixels.
const WIDTH: f64 = 680.0;
const BARS_LEFT: f64 = 110.0;
const BARS_TOP: f64 = 72.0;
const BAR_LENGTH_MAX: f64 = 500.0;
const BAR_HEIGHT: f64 = 15.0;
const ROW_GAP: f64 = 8.0;
const LEGEND_ENTRY_WIDTH: f64 = 165.0;

/// The medians of both programs and their ratios, with one line for each row.
pub(crate) fn tables(machine: &[(&str, String)], rounds: usize, lines: &[Line]) -> String {
    let machine = machine.iter().map(|(name, value)| format!("{name} {value}"));
    let mut text = format!(
        "Machine: {}.\nEach cell shows etcd → Quorate (ratio), as medians of {rounds} round(s).\n",
        machine.collect::<Vec<_>>().join(", ")
    );
    text += &headlines(lines);
    let mut rows: Vec<&[Line]> = lines.chunk_by(|a, b| a.row == b.row).collect();
    // Most applications have the Go client.
    rows.sort_by_key(|row| !row[0].row.starts_with("go-"));
    for (title, figures) in TABLES {
        let mut body = String::new();
        for row in &rows {
            let cells = figures.iter().filter_map(|figure| find(row, figure));
            let cells: Vec<String> = cells.map(cell).collect();
            if cells.len() == figures.len() {
                body += &format!("| `{}` | {} |\n", row[0].row, cells.join(" | "));
            }
        }
        if !body.is_empty() {
            let names = figures.join(" | ");
            let rule = "---|".repeat(figures.len());
            text += &format!("\n### {title}\n\n| row | {names} |\n|---|{rule}\n{body}");
        }
    }
    text
}

/// The lines of [`HEADLINES`] whose rows were measured.
fn headlines(lines: &[Line]) -> String {
    let mut body = String::new();
    for (text, figure, rows) in HEADLINES {
        let line = |row: &&str| lines.iter().find(|line| (line.row, line.figure) == (*row, figure));
        let ratios: Vec<String> = rows.iter().filter_map(line).map(ratio).collect();
        if ratios.len() == rows.len() {
            body += &format!("| {text} | {} |\n", ratios.join("; "));
        }
    }
    if body.is_empty() {
        return body;
    }
    format!("\n### README\n\n| | relative to etcd |\n|---|---|\n{body}")
}

fn find<'a>(row: &'a [Line], figure: &str) -> Option<&'a Line> {
    row.iter().find(|line| line.figure == figure)
}

fn cell(line: &Line) -> String {
    let etcd = short(line.etcd.median);
    let quorate = short(line.quorate.median);
    format!("{etcd} → {quorate} ({})", ratio(line))
}

/// A horizontal bar for each ratio of CPU time or memory, and a line at etcd's value.
pub(crate) fn chart(lines: &[Line]) -> String {
    // A short load can cost etcd less than one tick of the CPU clock, which gives no ratio.
    let shown = |line: &&Line| {
        line.ratio().is_finite() && BARS.iter().any(|bar| bar.0.contains(&line.figure))
    };
    let ratios = lines.iter().filter(shown).map(|line| line.ratio());
    let length_of_etcd = BAR_LENGTH_MAX / ratios.fold(1.0, f64::max);

    let title = "Quorate's cost per operation and its memory, relative to etcd (shorter is better)";
    let mut body = label(BARS_LEFT, 20.0, "start", title);
    let mut x = BARS_LEFT;
    for (_, colour, legend) in BARS {
        body += &rectangle(x, 31.0, BAR_HEIGHT, colour);
        body += &label(x + 20.0, 43.0, "start", legend);
        x += LEGEND_ENTRY_WIDTH;
    }
    let mut y = BARS_TOP;
    for row in lines.chunk_by(|a, b| a.row == b.row) {
        // A row without a bar has no height, so its name would lie over that of the next.
        if !row.iter().any(|line| shown(&line)) {
            continue;
        }
        body += &label(BARS_LEFT - 8.0, y + 12.0, "end", row[0].row);
        for (figures, colour, _) in BARS {
            let line = row.iter().find(|line| figures.contains(&line.figure));
            let Some(line) = line.filter(shown) else {
                continue;
            };
            let length = line.ratio() * length_of_etcd;
            body += &rectangle(BARS_LEFT, y, length, colour);
            body += &label(BARS_LEFT + length + 5.0, y + 12.0, "start", &ratio(line));
            y += BAR_HEIGHT;
        }
        y += ROW_GAP;
    }
    let etcd = BARS_LEFT + length_of_etcd;
    body += &label(etcd, BARS_TOP - 6.0, "middle", "etcd");
    format!(
        r##"<svg xmlns="http://www.w3.org/2000/svg" width="{WIDTH}" height="{y}" font-family="sans-serif" font-size="13" role="img">
<title>{title}</title>
<rect width="100%" height="100%" fill="#fff"/>
<path d="M{etcd:.0} {BARS_TOP}V{y}" stroke="#555" stroke-dasharray="4 3"/>
{body}</svg>
"##
    )
}

fn rectangle(x: f64, y: f64, width: f64, colour: &str) -> String {
    let height = BAR_HEIGHT - 1.0;
    format!(
        "<rect x=\"{x}\" y=\"{y}\" width=\"{width:.0}\" height=\"{height}\" fill=\"{colour}\"/>\n"
    )
}

/// `text` is one of this program's constants or a number, and needs no escaping.
fn label(x: f64, y: f64, anchor: &str, text: &str) -> String {
    format!("<text x=\"{x:.0}\" y=\"{y}\" text-anchor=\"{anchor}\">{text}</text>\n")
}

#[cfg(test)]
mod tests {
    use super::super::verdict::Spread;
    use super::*;

    fn line(row: &'static str, figure: &'static str, etcd: f64, quorate: f64) -> Line {
        Line { row, figure, etcd: Spread::of(vec![etcd]), quorate: Spread::of(vec![quorate]) }
    }

    #[test]
    fn a_table_has_only_the_rows_that_were_measured_for_it() {
        let lines = [
            line("put", CPU_AT_RATE, 170.0, 85.0),
            line("put", P99_AT_RATE, 126.0, 0.5),
            line("go-put-one", CPU, 1000.0, 500.0),
            line("go-put-1k", CPU, 200.0, 60.0),
        ];
        let expected = "\
Machine: cores 2, disk ext4.
Each cell shows etcd → Quorate (ratio), as medians of 3 round(s).

### README

| | relative to etcd |
|---|---|
| CPU per put of 1 KiB to random keys | 0.30x |

### At a fixed rate

| row | CPU µs/op at 70 % | p99 ms at 70 % |
|---|---|---|
| `put` | 170 → 85.0 (0.50x) | 126 → 0.50 (0.004x) |
";
        let machine = [("cores", "2".to_owned()), ("disk", "ext4".to_owned())];
        assert_eq!(tables(&machine, 3, &lines), expected);
    }

    #[test]
    fn the_bars_are_as_long_as_the_ratios_and_fit_into_the_chart() {
        let svg = chart(&[
            line("put", CPU, 100.0, 25.0),
            line("put", THROUGHPUT, 1.0, 50.0),
            line("put", CPU_AT_RATE, 100.0, 200.0),
            line("range-s", CPU, 0.0, 1.0),
        ]);
        assert!(svg.contains(r##"width="62" height="14" fill="#1f6fb2""##), "{svg}");
        assert!(svg.contains(r##"width="500" height="14" fill="#e08a1e""##), "{svg}");
        assert!(svg.contains("M360 72V"), "{svg}");
        assert!(!svg.contains("50.00x") && !svg.contains("inf"), "{svg}");
    }

    #[test]
    fn a_row_without_a_bar_has_no_label() {
        let svg = chart(&[line("capacity", NODES, 1.0, 2.0), line("memory", ANONYMOUS, 2.0, 1.0)]);
        assert!(svg.contains(">memory<") && !svg.contains("capacity"), "{svg}");
    }
}
