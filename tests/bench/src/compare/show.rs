//! Formats a comparison as text or JSON.

use std::path::Path;

use procfs::{CpuInfo, Current as _, LoadAverage, Meminfo};
use serde_json::{Value, json};

use super::figures::{ADDED_BY_AUTH, ANSWER_BYTES};
use super::rows::Row;
use super::verdict::{Line, Spread};
use super::{Rounds, Settings};

/// Accepted relative difference in response size. It varies by a few bytes with the length of IDs
/// and counters and with the keys that a range finds.
const ANSWER_BYTES_TOLERANCE: f64 = 0.2;

/// Threads that use less CPU time per operation are omitted from the text.
const STAGE_MIN_US: f64 = 0.05;

/// The reasons to fail the comparison: errors, figures that are worse than etcd's, and responses of
/// another size.
pub(crate) fn failures(rows: &[&'static Row], lines: &[Line], quorate: &Rounds) -> Vec<String> {
    let mut failures = errors(rows, quorate);
    for line in lines {
        if line.is_worse_than_etcd() {
            failures.push(format!("{} {} is {} etcd's", line.row, line.figure, ratio(line)));
        }
        if line.figure == ANSWER_BYTES && (line.ratio() - 1.0).abs() > ANSWER_BYTES_TOLERANCE {
            failures.push(format!(
                "{}: the responses have {:.2}x the size of etcd's, so the two did not do the same work",
                line.row, line.ratio()
            ));
        }
    }
    failures
}

/// One line for each load with failed requests.
pub(crate) fn errors(rows: &[&'static Row], rounds: &Rounds) -> Vec<String> {
    let mut errors = Vec::new();
    for (index, row) in rows.iter().enumerate() {
        for sample in rounds.full[index].iter().chain(&rounds.rated[index]) {
            if let Some(error) = &sample.error {
                errors.push(format!(
                    "{}: {} errors, most frequently {error:?}",
                    row.name, sample.errors
                ));
            }
        }
    }
    errors
}

/// The comparison as text.
pub(crate) fn text(
    settings: &Settings,
    lines: &[Line],
    quorate: &Rounds,
    notes: &[String],
) -> String {
    let mut text = String::new();
    for (name, value) in machine(&settings.dir) {
        text.push_str(&format!("{name}: {value}\n"));
    }
    let columns = |row: &str,
                   figure: &str,
                   etcd: &str,
                   quorate: &str,
                   ratio: &str,
                   goal: &str,
                   verdict: &str| {
        let line = format!(
            "{row:<11} {figure:<18} {etcd:>26} {quorate:>26} {ratio:>7}  {goal:<7} {verdict}"
        );
        format!("{}\n", line.trim_end())
    };
    text.push('\n');
    text += &columns(
        "row",
        "figure",
        "etcd (min–max)",
        "quorate (min–max)",
        "ratio",
        "goal",
        "verdict",
    );
    let mut last = "";
    for line in lines {
        text += &columns(
            if line.row == last { "" } else { line.row },
            line.figure,
            &spread(line.etcd),
            &spread(line.quorate),
            // Differences may be negative.
            &if line.figure == ADDED_BY_AUTH { String::new() } else { ratio(line) },
            &line.goal().map(|(goal, _)| goal.to_string()).unwrap_or_default(),
            verdict(line),
        );
        last = line.row;
    }
    text += "\nquorate by thread: µs of CPU (wake-ups) per op, all members, last round\n";
    for (row, samples) in settings.rows.iter().zip(&quorate.full) {
        let stages = samples.last().map_or(&[][..], |sample| &sample.stages);
        let stages = stages.iter().filter(|stage| stage.cpu_us >= STAGE_MIN_US);
        let stages: Vec<String> = stages
            .map(|stage| format!("{} {} ({:.2})", stage.name, short(stage.cpu_us), stage.wakes))
            .collect();
        if !stages.is_empty() {
            text += &format!("{:<11} {}\n", row.name, stages.join("  "));
        }
    }
    for row in &settings.skipped {
        text += &format!("note: not measured: {row}\n");
    }
    for note in notes {
        text += &format!("note: etcd failed requests in {note}\n");
    }
    text
}

/// The comparison as JSON.
pub(crate) fn json(
    settings: &Settings,
    lines: &[Line],
    quorate: &Rounds,
    notes: &[String],
    failures: &[String],
) -> Value {
    let machine: serde_json::Map<String, Value> = machine(&settings.dir)
        .into_iter()
        .map(|(name, value)| (name.to_owned(), value.into()))
        .collect();
    let spread = |spread: Spread| json!({"median": spread.median, "least": spread.least, "most": spread.most});
    let lines: Vec<Value> = lines
        .iter()
        .map(|line| {
            json!({
                "row": line.row,
                "figure": line.figure,
                "etcd": spread(line.etcd),
                "quorate": spread(line.quorate),
                "ratio": line.ratio(),
                "goal": line.goal().map(|(goal, _)| goal.to_string()),
                "verdict": verdict(line),
            })
        })
        .collect();
    let stages = settings.rows.iter().zip(&quorate.full).map(|(row, samples)| {
        let stages = samples.last().map_or(&[][..], |sample| &sample.stages);
        let stages = stages.iter().map(|stage| {
            let figures = json!({"cpu_us": stage.cpu_us, "wakes": stage.wakes});
            (stage.name.clone(), figures)
        });
        (row.name.to_owned(), Value::Object(stages.collect()))
    });
    let stages: serde_json::Map<String, Value> = stages.collect();
    json!({
        "machine": machine,
        "rounds": settings.rounds,
        "quick": settings.quick,
        "lines": lines,
        "quorate_by_thread": stages,
        "errors_of_etcd": notes,
        "not_measured": settings.skipped,
        "failures": failures,
    })
}

fn verdict(line: &Line) -> &'static str {
    match line.goal() {
        _ if line.is_worse_than_etcd() => "WORSE THAN ETCD",
        Some((_, true)) => "met",
        Some((_, false)) => "not met",
        None => "",
    }
}

/// The ratio with two decimals, or with three if those would be zero.
pub(crate) fn ratio(line: &Line) -> String {
    match line.ratio() {
        ratio @ 0.0005..0.01 => format!("{ratio:.3}x"),
        ratio => format!("{ratio:.2}x"),
    }
}

fn spread(spread: Spread) -> String {
    let Spread { median, least, most, .. } = spread;
    format!("{} ({}–{})", short(median), short(least), short(most))
}

/// Formats a number with three significant digits.
pub(crate) fn short(value: f64) -> String {
    match value.abs() {
        0.0..10.0 => format!("{value:.2}"),
        10.0..100.0 => format!("{value:.1}"),
        _ => format!("{value:.0}"),
    }
}

/// Properties of the machine that influence the figures.
pub(crate) fn machine(dir: &Path) -> Vec<(&'static str, String)> {
    let processor = CpuInfo::current().ok().and_then(|info| info.model_name(0).map(str::to_owned));
    let cores = std::thread::available_parallelism().map(|cores| cores.to_string());
    let memory = Meminfo::current().map(|info| format!("{:.1} GB", info.mem_total as f64 / 1e9));
    let kernel = procfs::KernelVersion::current()
        .map(|version| format!("{}.{}.{}", version.major, version.minor, version.patch));
    let load =
        LoadAverage::current().map(|load| format!("{} {} {}", load.one, load.five, load.fifteen));
    let properties = [
        ("processor", processor),
        ("cores", cores.ok()),
        ("memory", memory.ok()),
        ("kernel", kernel.ok()),
        ("disk", filesystem(dir)),
        ("load average", load.ok()),
    ];
    properties.map(|(name, value)| (name, value.unwrap_or_else(|| "unknown".to_owned()))).into()
}

/// The type of the file system that contains a directory. It is shown because fdatasync costs
/// nothing on tmpfs.
fn filesystem(dir: &Path) -> Option<String> {
    let dir = std::path::absolute(dir).ok()?;
    let mounts = procfs::mounts().ok()?.into_iter();
    let holding = mounts.filter(|mount| dir.starts_with(&mount.fs_file));
    // Of several mounts on the same path, the last one is visible.
    holding.max_by_key(|mount| mount.fs_file.len()).map(|mount| mount.fs_vfstype)
}
