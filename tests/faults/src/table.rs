//! The tables of all runs, in Markdown: the cells, and the details of the client with all endpoints.

use crate::fault::ABANDONED_TTL_S;
use crate::figures::Figures;
use crate::losses::Losses;
use crate::scenarios::{Program, Scenario};
use crate::verdict::Run;
use crate::ways::Way;

const DETAILS_HEADER: [&str; 12] = [
    "scenario",
    "program",
    "failed calls",
    "watch delay",
    "sessions ended: healthy, sick",
    "explain",
    "lost, doubled, missed, stale, shared",
    "leader changes",
    "sent away",
    "return",
    "one endpoint: median, watch delay",
    "goals",
];

const LEGEND: &str = "\
Each cell shows etcd → Quorate, or 0 if neither loses anything.
% is the share of failed calls, W the number of broken watches, and S that of lost sessions.
A cell in bold fails.
";

/// One line for each scenario, and one column for each way to connect.
pub(crate) fn cells(runs: &[Run]) -> String {
    let ways = Way::ALL.map(Way::name).into_iter();
    let header = ["scenario"].into_iter().chain(ways).chain(["next to etcd"]);
    let mut lines = vec![header.map(str::to_owned).collect()];
    let mut notes = String::new();
    for run in runs.iter().filter(|run| run.program == Program::Quorate) {
        let mut line = vec![run.scenario.name.to_owned()];
        line.extend(Way::ALL.map(|way| cell(run, way, runs)));
        line.push(mixed_cell(run.scenario, runs));
        lines.push(line);
        notes.extend(abandoned_lease(run, runs));
    }
    format!("{}\n{LEGEND}{notes}", markdown(lines))
}

/// One line for each run.
pub(crate) fn details(runs: &[Run]) -> String {
    let mut lines = vec![DETAILS_HEADER.map(str::to_owned).to_vec()];
    lines.extend(runs.iter().map(|run| details_of(run, runs)));
    markdown(lines)
}

fn markdown(mut lines: Vec<Vec<String>>) -> String {
    let width = |column: usize| lines.iter().map(|cells| cells[column].chars().count()).max();
    let widths: Vec<usize> = (0..lines[0].len()).filter_map(width).collect();
    lines.insert(1, widths.iter().map(|width| "-".repeat(*width)).collect());
    let line = |cells: &Vec<String>| {
        let padded = cells.iter().zip(&widths).map(|(cell, width)| format!("| {cell:width$} "));
        padded.collect::<String>() + "|\n"
    };
    lines.iter().map(line).collect()
}

fn cell(run: &Run, way: Way, all: &[Run]) -> String {
    let describe = |figures: Option<&Figures>| {
        figures.and_then(|figures| figures.losses.get(&way)).map_or("?".to_owned(), summary)
    };
    let etcd = describe(run.of_etcd(all));
    let quorate = describe(run.figures.as_ref().ok());
    let text = if etcd == "0" && quorate == "0" { etcd } else { format!("{etcd} → {quorate}") };
    if run.cell_failures(way, all).is_empty() { text } else { format!("**{text}**") }
}

fn summary(losses: &Losses) -> String {
    // Rounded up, so that a single lost call shows.
    let percent = (100 * losses.calls.lost()).div_ceil(losses.calls.all.max(1));
    let parts = [(percent, "%"), (losses.watches.lost(), "W"), (losses.sessions.lost(), "S")];
    let parts = parts.into_iter().filter(|(count, _)| *count > 0);
    let parts: Vec<String> = parts.map(|(count, unit)| format!("{count}{unit}")).collect();
    if parts.is_empty() { "0".to_owned() } else { parts.join(" ") }
}

/// Names the ways that fail in a cluster that has members of etcd.
fn mixed_cell(scenario: &Scenario, all: &[Run]) -> String {
    let is_mixed = |run: &&Run| run.scenario.name == scenario.name && run.program.is_mixed();
    let mixed = || all.iter().filter(is_mixed);
    let fails = |way: &Way| mixed().any(|run| !run.cell_failures(*way, all).is_empty());
    let failing: Vec<&str> = Way::ALL.into_iter().filter(fails).map(Way::name).collect();
    if !failing.is_empty() {
        format!("**{}**", failing.join(", "))
    } else if mixed().next().is_none() {
        "not run".to_owned()
    } else if mixed().all(|run| run.figures.is_ok() && run.of_etcd(all).is_some()) {
        "no worse".to_owned()
    } else {
        "?".to_owned()
    }
}

fn abandoned_lease(run: &Run, all: &[Run]) -> Option<String> {
    let describe = |figures: &Figures| {
        Some(format!("{:.0} s and {}", figures.abandoned_lease_s?, figures.leader_changes))
    };
    Some(format!(
        "In {}, an unrenewed lease of {ABANDONED_TTL_S} s expires after {} changes of the leader, \
         and with etcd after {}.\n",
        run.scenario.name,
        describe(run.figures.as_ref().ok()?)?,
        describe(run.of_etcd(all)?)?,
    ))
}

fn details_of(run: &Run, all: &[Run]) -> Vec<String> {
    let misses = run.misses(all);
    let mut cells = vec![run.scenario.name.to_owned(), run.program.name().to_owned()];
    if let Ok(figures) = &run.figures {
        cells.extend(measured(run.scenario, figures));
    }
    cells.resize(DETAILS_HEADER.len() - 1, String::new());
    let goals = match (&run.figures, run.program) {
        (Err(_), _) => "RUN FAILED",
        (Ok(_), Program::Etcd) => "",
        (Ok(_), _) if misses.iter().any(|miss| miss.is_failure) => "FAILED",
        (Ok(_), _) if misses.is_empty() => "met",
        (Ok(_), _) => "missed",
    };
    cells.push(goals.to_owned());
    cells
}

fn measured(scenario: &Scenario, figures: &Figures) -> [String; 9] {
    let failed = match figures.failed_calls() {
        0 => "0".to_owned(),
        failed => format!("{:.1} %", 100.0 * failed as f64 / figures.calls as f64),
    };
    let sessions = [false, true].map(|is_sick| {
        match figures.sessions_lost(|member| scenario.sick.members().contains(&member) == is_sick) {
            (_, 0) => "-".to_owned(),
            (lost, all) => format!("{lost}/{all}"),
        }
    });
    let explain = match &figures.diagnosis.named {
        Some((cause, at)) => format!("{cause}, {at:.1} s"),
        None if figures.diagnosis.others.is_empty() => "nothing".to_owned(),
        None => "other findings".to_owned(),
    };
    let wrong = figures.wrong.counts().map(|count| count.to_string());
    let one = &figures.one_endpoint;
    let returned = match figures.return_s {
        None => "no".to_owned(),
        Some(_) if figures.has_removed_member => "voter removed".to_owned(),
        Some(seconds) if figures.restarts > 0 => format!("restart, {seconds:.1} s"),
        Some(seconds) => format!("{seconds:.1} s"),
    };
    [
        failed,
        format!("{:.1} s", figures.watch_delay_s),
        sessions.join(", "),
        explain,
        wrong.join(", "),
        figures.leader_changes.to_string(),
        figures.stream_ends.iter().sum::<usize>().to_string(),
        returned,
        format!("{:.0} ms, {:.1} s", 1000.0 * one.median_s, one.watch_delay_s),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cell_shows_both_losses_and_whether_it_fails() {
        let runs = [
            Run::losing("cut", Program::Quorate, 1),
            Run::losing("cut", Program::Etcd, 0),
            Run::losing("cut", Program::TwoEtcd, 1),
            Run::losing("isolated-leader", Program::Quorate, 0),
            Run::losing("isolated-leader", Program::Etcd, 200),
            Run::losing("isolated-leader", Program::OneEtcd, 200),
            Run::losing("clock", Program::Quorate, 0),
        ];
        let table = cells(&runs);
        let columns = |line: &str| {
            let cells: Vec<&str> = line.split('|').map(str::trim).collect();
            [1, 3, 4, 10].map(|column| cells[column]).join("; ")
        };
        assert_eq!(
            table.lines().skip(2).take(3).map(columns).collect::<Vec<_>>(),
            [
                "cut; 0; **0 → 1%**; **load balancer**",
                "isolated-leader; 0; 100% → 0; no worse",
                "clock; ? → 0; ? → 0; not run",
            ]
        );
    }
}
