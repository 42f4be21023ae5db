//! The table of all runs, in Markdown.

use anyhow::Result;

use crate::figures::Figures;
use crate::goals::{self, Miss};
use crate::scenarios::{Program, Scenario};

const HEADER: [&str; 11] = [
    "scenario",
    "program",
    "failed calls",
    "watch delay",
    "sessions ended: healthy, sick",
    "explain",
    "lost, doubled, missed, stale",
    "leader changes",
    "sent away",
    "return",
    "goals",
];

#[derive(Debug)]
pub(crate) struct Row {
    pub(crate) scenario: &'static Scenario,
    pub(crate) program: Program,
    pub(crate) figures: Result<Figures>,
}

pub(crate) fn render(rows: &[Row]) -> String {
    let mut lines = vec![HEADER.map(str::to_owned).to_vec()];
    lines.extend(rows.iter().map(|row| row.cells(rows)));
    let width = |column: usize| lines.iter().map(|cells| cells[column].len()).max().unwrap_or(0);
    let widths: Vec<usize> = (0..HEADER.len()).map(width).collect();
    lines.insert(1, widths.iter().map(|width| "-".repeat(*width)).collect());
    let line = |cells: &Vec<String>| {
        let padded = cells.iter().zip(&widths).map(|(cell, width)| format!("| {cell:width$} "));
        padded.collect::<String>() + "|\n"
    };
    lines.iter().map(line).collect()
}

impl Row {
    /// What went wrong in this run, and the goals that it has missed. etcd has no goals, but its run
    /// of the same scenario in `all` decides whether a miss is a failure.
    pub(crate) fn misses(&self, all: &[Row]) -> Vec<Miss> {
        let is_of_etcd =
            |row: &&Row| row.program == Program::Etcd && row.scenario.name == self.scenario.name;
        let etcd = all.iter().find(is_of_etcd).and_then(|row| row.figures.as_ref().ok());
        let mut misses = match &self.figures {
            Ok(figures) if self.program == Program::Quorate => {
                goals::misses(self.scenario, figures, etcd)
            }
            Ok(_) => Vec::new(),
            Err(error) => {
                vec![Miss { text: format!("the run failed: {error:#}"), is_failure: true }]
            }
        };
        for miss in &mut misses {
            miss.text =
                format!("{} with {}: {}", self.scenario.name, self.program.name(), miss.text);
        }
        misses
    }

    fn cells(&self, all: &[Row]) -> Vec<String> {
        let misses = self.misses(all);
        let mut cells = vec![self.scenario.name.to_owned(), self.program.name().to_owned()];
        if let Ok(figures) = &self.figures {
            cells.extend(measured(self.scenario, figures));
        }
        cells.resize(HEADER.len() - 1, String::new());
        let goals = match (&self.figures, self.program) {
            (Err(_), _) => "RUN FAILED",
            (Ok(_), Program::Etcd) => "",
            (Ok(_), Program::Quorate) if misses.iter().any(|miss| miss.is_failure) => "FAILED",
            (Ok(_), Program::Quorate) if misses.is_empty() => "met",
            (Ok(_), Program::Quorate) => "missed",
        };
        cells.push(goals.to_owned());
        cells
    }
}

fn measured(scenario: &Scenario, figures: &Figures) -> [String; 8] {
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
    let wrong = &figures.wrong;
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
        format!("{}, {}, {}, {}", wrong.lost, wrong.duplicated, wrong.events, wrong.stale_reads),
        figures.leader_changes.to_string(),
        figures.stream_ends.iter().sum::<usize>().to_string(),
        returned,
    ]
}
