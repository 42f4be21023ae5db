//! Evaluates the measurements: medians, ratios, and whether Quorate is worse than etcd.

use super::figures::{self, ADDED_BY_AUTH, ANONYMOUS, AT_RATE, Figure, Kind, RESIDENT};
use super::rows::Row;
use super::targets::Goal;
use super::{Memory, Rounds, Sample};

/// Two figures within this factor count as level: other load on a machine changes a ratio by a fifth.
pub(crate) const NOISE: f64 = 1.25;
/// With fewer rounds, one stall of the machine would decide a latency or a throughput.
const ROUNDS_MIN: usize = 3;

/// One figure of both programs.
#[derive(Debug, Clone)]
pub(crate) struct Line {
    /// The name of the row, or `memory` or `go-memory`.
    pub(crate) row: &'static str,
    pub(crate) figure: &'static str,
    pub(crate) etcd: Spread,
    pub(crate) quorate: Spread,
}

/// Median, minimum and maximum over the rounds.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct Spread {
    pub(crate) median: f64,
    pub(crate) least: f64,
    pub(crate) most: f64,
    rounds: usize,
}

impl Line {
    /// Quorate's median divided by etcd's.
    pub(crate) fn ratio(&self) -> f64 {
        // Avoids 0 / 0.
        if self.quorate.median == self.etcd.median {
            return 1.0;
        }
        self.quorate.median / self.etcd.median
    }

    /// The goal, and whether the median meets it.
    pub(crate) fn goal(&self) -> Option<(Goal, bool)> {
        let goal = Goal::of(self.row, self.figure)?;
        Some((goal, goal.is_met(self.ratio(), self.quorate.median)))
    }

    /// Whether even Quorate's best round is worse than etcd's worst, by more than [`NOISE`].
    pub(crate) fn is_worse_than_etcd(&self) -> bool {
        let Line { etcd, quorate, .. } = self;
        // A short load can cost etcd less than one tick of the CPU clock.
        let is_more = etcd.most > 0.0 && quorate.least > etcd.most * NOISE;
        let is_less = quorate.most * NOISE < etcd.least;
        match figures::kind(self.figure) {
            Kind::Cost => is_more,
            Kind::Latency => is_more && etcd.rounds >= ROUNDS_MIN,
            Kind::Speed => is_less && etcd.rounds >= ROUNDS_MIN,
            Kind::Neutral => false,
        }
    }
}

impl Spread {
    /// `values` must not be empty.
    pub(crate) fn of(mut values: Vec<f64>) -> Self {
        values.sort_by(f64::total_cmp);
        let middle = values.len() / 2;
        let median = if values.len() % 2 == 1 {
            values[middle]
        } else {
            (values[middle - 1] + values[middle]) / 2.0
        };
        Self { median, least: values[0], most: values[values.len() - 1], rounds: values.len() }
    }
}

/// All lines of a comparison.
pub(crate) fn evaluate(rows: &[&'static Row], etcd: &Rounds, quorate: &Rounds) -> Vec<Line> {
    let mut lines = Vec::new();
    for (index, row) in rows.iter().enumerate() {
        let mut add = |(figure, value): Figure, samples: [&[Sample]; 2]| {
            let [etcd, quorate] =
                samples.map(|samples| Spread::of(samples.iter().map(value).collect()));
            lines.push(Line { row: row.name, figure, etcd, quorate });
        };
        for figure in figures::of(row) {
            add(figure, [&etcd.full[index], &quorate.full[index]]);
        }
        if !etcd.rated[index].is_empty() {
            for figure in AT_RATE {
                add(*figure, [&etcd.rated[index], &quorate.rated[index]]);
            }
        }
        let other = row.without_auth;
        if let Some(other) = rows.iter().position(|row| other == Some(row.name)) {
            // The two ran soon after each other, so the differences vary less than the medians.
            let [etcd, quorate] = [etcd, quorate].map(|rounds| {
                let pairs = rounds.full[index].iter().zip(&rounds.full[other]);
                let added = pairs.map(|(with, without)| with.cpu_us - without.cpu_us);
                Spread::of(added.collect())
            });
            lines.push(Line { row: row.name, figure: ADDED_BY_AUTH, etcd, quorate });
        }
    }
    for (row, memories) in [
        ("memory", [&etcd.memory, &quorate.memory]),
        ("go-memory", [&etcd.go_memory, &quorate.go_memory]),
    ] {
        if memories[0].is_empty() {
            continue;
        }
        let mut add = |figure, bytes: fn(&Memory) -> f64| {
            let [etcd, quorate] = memories.map(|rounds| {
                Spread::of(rounds.iter().map(|memory| bytes(memory) / 1e6).collect())
            });
            lines.push(Line { row, figure, etcd, quorate });
        };
        add(ANONYMOUS, |memory| memory.anonymous);
        add(RESIDENT, |memory| memory.resident);
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::super::figures::{ANSWER_BYTES, CPU, NODES, P99, THROUGHPUT, WRITTEN};
    use super::super::rows::ROWS;
    use super::super::show;
    use super::*;

    fn put(figure: &'static str, etcd: &[f64], quorate: &[f64]) -> Line {
        let [etcd, quorate] = [etcd, quorate].map(|values| Spread::of(values.to_vec()));
        Line { row: "put", figure, etcd, quorate }
    }

    fn failures(line: Line) -> String {
        show::failures(&[], &[line], &Rounds::default()).concat()
    }

    #[test]
    fn a_goal_applies_to_the_median_and_does_not_fail_the_comparison() {
        let goal = Goal::AtLeast(1.2);
        let met = put(THROUGHPUT, &[100.0; 3], &[130.0, 10.0, 125.0]);
        assert_eq!(met.goal(), Some((goal, true)));
        let missed = put(THROUGHPUT, &[100.0; 3], &[300.0, 110.0, 105.0]);
        assert_eq!(missed.goal(), Some((goal, false)));
        assert_eq!(failures(missed), "");
    }

    #[test]
    fn a_cost_above_etcds_fails_after_one_round() {
        assert_eq!(failures(put(CPU, &[100.0], &[130.0])), "put CPU µs/op is 1.30x etcd's");
        assert_eq!(failures(put(ANONYMOUS, &[60.0], &[90.0])), "put anonymous MB is 1.50x etcd's");
        assert_eq!(failures(put(CPU, &[100.0], &[120.0])), "");
        assert_eq!(failures(put(CPU, &[0.0], &[1.0])), "");
    }

    #[test]
    fn a_latency_or_a_speed_fails_only_if_three_rounds_agree() {
        for (figure, bad) in [(P99, 200.0), (THROUGHPUT, 50.0), (NODES, 0.0)] {
            assert!(put(figure, &[100.0; 3], &[bad; 3]).is_worse_than_etcd(), "{figure}");
            assert!(!put(figure, &[bad; 3], &[100.0; 3]).is_worse_than_etcd(), "{figure}");
            assert!(!put(figure, &[100.0], &[bad]).is_worse_than_etcd(), "{figure}");
            assert!(!put(figure, &[100.0; 3], &[bad, bad, 100.0]).is_worse_than_etcd());
            assert!(!put(figure, &[100.0, 100.0, bad], &[bad; 3]).is_worse_than_etcd());
        }
    }

    #[test]
    fn responses_of_another_size_fail_and_written_bytes_do_not() {
        assert!(failures(put(ANSWER_BYTES, &[100.0], &[50.0])).contains("not do the same work"));
        assert_eq!(failures(put(WRITTEN, &[100.0; 3], &[150.0; 3])), "");
    }

    #[test]
    fn the_cost_of_auth_is_the_difference_to_the_same_load_without() {
        let rows =
            ["put", "put-auth"].map(|name| ROWS.iter().find(|row| row.name == name).unwrap());
        let rounds = |rows: [[f64; 3]; 2]| Rounds {
            full: rows
                .map(|row| row.map(|cpu_us| Sample { cpu_us, ..Sample::default() }).into())
                .into(),
            ..Rounds::new(2)
        };
        let etcd = rounds([[60.0; 3], [70.0; 3]]);
        let quorate = rounds([[20.0, 25.0, 21.0], [20.5, 25.25, 23.0]]);
        let lines = evaluate(&rows, &etcd, &quorate);
        let line = lines.iter().find(|line| line.figure == ADDED_BY_AUTH).unwrap();
        assert_eq!((line.etcd.median, line.quorate.median), (10.0, 0.5));
        assert_eq!(line.goal(), Some((Goal::Microseconds(1.0), true)));
    }

    #[test]
    fn the_median_of_an_even_number_of_rounds_is_the_mean_of_the_middle_two() {
        assert_eq!(Spread::of(vec![4.0, 1.0, 3.0, 2.0]).median, 2.5);
    }
}
