//! Evaluates the measurements: medians, ratios, and whether the targets are met.

use super::rows::{AUTH, Bound, Figure, MEMORY, Row, Unit};
use super::{Memory, Rounds, Sample};
use crate::kubernetes::{EVENT, READ, WRITE};

/// Throughput and latency are evaluated only if etcd's own rounds lie within this range, relative
/// to their median.
const SPREAD_MAX: f64 = 0.15;
// The names of the figures, as the output shows them.
pub(crate) const CPU: &str = "CPU µs/op";
pub(crate) const THROUGHPUT: &str = "op/s";
pub(crate) const P50: &str = "p50 ms";
pub(crate) const P99: &str = "p99 ms";
pub(crate) const WRITTEN: &str = "written B/op";
pub(crate) const CPU_AT_RATE: &str = "CPU µs/op at 70 %";
pub(crate) const P50_AT_RATE: &str = "p50 ms at 70 %";
pub(crate) const P99_AT_RATE: &str = "p99 ms at 70 %";
pub(crate) const ANONYMOUS: &str = "anonymous MB";
pub(crate) const RESIDENT: &str = "resident MB";
/// The figure that shows whether both programs did the same work.
pub(crate) const ANSWER_BYTES: &str = "answer B/op";
/// The figure of the cost of auth.
const ADDED_BY_AUTH: &str = "µs/op by auth";
/// The cost of auth is evaluated only if Quorate's rounds lie within this range, in microseconds.
const ADDED_SPREAD_MAX: f64 = 1.0;
/// Fewer rounds do not show how much the figures vary.
const ROUNDS_MIN: usize = 3;

/// One figure of both programs.
#[derive(Debug, Clone)]
pub(crate) struct Line {
    /// The name of the row, or `memory`.
    pub(crate) row: &'static str,
    pub(crate) figure: &'static str,
    pub(crate) etcd: Spread,
    pub(crate) quorate: Spread,
    /// Quorate's median divided by etcd's.
    pub(crate) ratio: f64,
    pub(crate) bound: Option<Bound>,
    pub(crate) verdict: Verdict,
}

/// Median, minimum and maximum over the rounds.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct Spread {
    pub(crate) median: f64,
    pub(crate) least: f64,
    pub(crate) most: f64,
}

#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Verdict {
    /// There is no target.
    None,
    Met,
    Missed,
    Inconclusive(String),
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
        Self {
            median,
            least: values[0],
            most: values[values.len() - 1],
        }
    }

    /// The difference between maximum and minimum, relative to the median.
    pub(crate) fn relative_range(self) -> f64 {
        if self.most == self.least {
            0.0
        } else {
            (self.most - self.least) / self.median
        }
    }
}

/// All lines of a comparison. The memory target is evaluated only if the `whole` load has run.
pub(crate) fn evaluate(
    rows: &[&'static Row],
    etcd: &Rounds,
    quorate: &Rounds,
    whole: bool,
) -> Vec<Line> {
    let mut lines = Vec::new();
    for (index, row) in rows.iter().enumerate() {
        type Value = fn(&Sample) -> f64;
        let figures: &[(&'static str, Value, Option<Figure>)] = match row.unit {
            Unit::Write => &[
                ("CPU µs/write", |sample| sample.cpu_us, Some(Figure::Cpu)),
                ("write p50 ms", |sample| sample.kinds[WRITE][0], None),
                ("write p99 ms", |sample| sample.kinds[WRITE][1], None),
                ("read p50 ms", |sample| sample.kinds[READ][0], None),
                ("read p99 ms", |sample| sample.kinds[READ][1], None),
                ("watch p50 ms", |sample| sample.kinds[EVENT][0], None),
                ("watch p99 ms", |sample| sample.kinds[EVENT][1], None),
                (WRITTEN, |sample| sample.written, None),
                (ANSWER_BYTES, |sample| sample.answer, None),
            ],
            Unit::Response => &[
                (CPU, |sample| sample.cpu_us, Some(Figure::Cpu)),
                (
                    THROUGHPUT,
                    |sample| sample.per_second,
                    Some(Figure::Throughput),
                ),
                (P50, |sample| sample.p50, Some(Figure::P50)),
                (P99, |sample| sample.p99, Some(Figure::P99)),
                ("p99.9 ms", |sample| sample.p999, None),
                (WRITTEN, |sample| sample.written, None),
                (ANSWER_BYTES, |sample| sample.answer, None),
            ],
        };
        let rounds = etcd.full[index].len();
        for &(name, value, figure) in figures {
            let bound = figure.and_then(|figure| row.bound(figure));
            let always = figure == Some(Figure::Cpu);
            let of = |rounds: &Rounds| Spread::of(rounds.full[index].iter().map(value).collect());
            lines.push(line(row.name, name, of(etcd), of(quorate), bound, |etcd| {
                if always {
                    None
                } else {
                    inconclusive(etcd, rounds)
                }
            }));
        }
        let other = row.without_auth;
        if let Some(other) = rows.iter().position(|row| other == Some(row.name)) {
            // The two ran soon after each other, so the differences vary less than the medians.
            let added = |rounds: &Rounds| {
                let pairs = rounds.full[index].iter().zip(&rounds.full[other]);
                Spread::of(
                    pairs
                        .map(|(with, without)| with.cpu_us - without.cpu_us)
                        .collect(),
                )
            };
            let (etcd, quorate) = (added(etcd), added(quorate));
            lines.push(line(
                row.name,
                ADDED_BY_AUTH,
                etcd,
                quorate,
                Some(AUTH),
                |_| inconclusive_difference(quorate, rounds),
            ));
        }
        if !etcd.rated[index].is_empty() {
            let figures: [(&'static str, Value); 3] = [
                (P50_AT_RATE, |sample| sample.p50),
                (P99_AT_RATE, |sample| sample.p99),
                (CPU_AT_RATE, |sample| sample.cpu_us),
            ];
            for (name, value) in figures {
                let of =
                    |rounds: &Rounds| Spread::of(rounds.rated[index].iter().map(value).collect());
                lines.push(line(row.name, name, of(etcd), of(quorate), None, |_| None));
            }
        }
    }
    if etcd.memory.is_empty() {
        return lines;
    }
    let megabytes = |rounds: &Rounds, value: fn(&Memory) -> f64| {
        Spread::of(
            rounds
                .memory
                .iter()
                .map(|memory| value(memory) / 1e6)
                .collect(),
        )
    };
    for (name, value, bound) in [
        (
            ANONYMOUS,
            (|memory| memory.anonymous) as fn(&Memory) -> f64,
            Some(MEMORY),
        ),
        (RESIDENT, |memory| memory.resident, None),
    ] {
        lines.push(line(
            "memory",
            name,
            megabytes(etcd, value),
            megabytes(quorate, value),
            bound,
            |_| (!whole).then(|| "only part of the load ran".to_owned()),
        ));
    }
    lines
}

fn line(
    row: &'static str,
    figure: &'static str,
    etcd: Spread,
    quorate: Spread,
    bound: Option<Bound>,
    inconclusive_reason: impl FnOnce(Spread) -> Option<String>,
) -> Line {
    // Avoids 0 / 0.
    let ratio = if quorate.median == etcd.median {
        1.0
    } else {
        quorate.median / etcd.median
    };
    let verdict = match bound {
        None => Verdict::None,
        Some(bound) => match inconclusive_reason(etcd) {
            Some(why) => Verdict::Inconclusive(why),
            None if bound.holds(ratio, quorate.median) => Verdict::Met,
            None => Verdict::Missed,
        },
    };
    Line {
        row,
        figure,
        etcd,
        quorate,
        ratio,
        bound,
        verdict,
    }
}

/// The reason why a figure that depends on other load on the machine is not evaluated, if there is
/// one.
fn inconclusive(etcd: Spread, rounds: usize) -> Option<String> {
    if rounds < ROUNDS_MIN {
        return Some(format!(
            "{rounds} round(s), at least {ROUNDS_MIN} are needed"
        ));
    }
    (etcd.relative_range() > SPREAD_MAX).then(|| {
        format!(
            "etcd's own rounds differ by {:.0} %, at most {:.0} % is allowed",
            etcd.relative_range() * 100.0,
            SPREAD_MAX * 100.0
        )
    })
}

/// The reason why the cost of auth is not evaluated, if there is one.
fn inconclusive_difference(quorate: Spread, rounds: usize) -> Option<String> {
    if rounds < ROUNDS_MIN {
        return inconclusive(quorate, rounds);
    }
    let range = quorate.most - quorate.least;
    (range > ADDED_SPREAD_MAX).then(|| {
        format!(
            "quorate's rounds differ by {range:.1} µs, at most {ADDED_SPREAD_MAX} µs is allowed"
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample(cpu_us: f64, per_second: f64) -> Sample {
        Sample {
            stages: Vec::new(),
            cpu_us,
            per_second,
            p50: 1.0,
            p99: 2.0,
            p999: 3.0,
            kinds: Vec::new(),
            written: 0.0,
            answer: 100.0,
            client_us: 5.0,
            errors: 0,
            error: None,
        }
    }

    fn rounds(cpu: [f64; 3], per_second: [f64; 3], memory: f64) -> Rounds {
        Rounds {
            full: vec![
                cpu.iter()
                    .zip(per_second)
                    .map(|(cpu, speed)| sample(*cpu, speed))
                    .collect(),
            ],
            rated: vec![Vec::new()],
            memory: vec![
                Memory {
                    anonymous: memory,
                    resident: memory
                };
                3
            ],
        }
    }

    fn verdict(lines: &[Line], figure: &str) -> Verdict {
        lines
            .iter()
            .find(|line| line.figure == figure)
            .expect("the put row has this figure")
            .verdict
            .clone()
    }

    const PUT: &Row = &super::super::rows::ROWS[1];

    #[test]
    fn targets_apply_to_the_median() {
        let etcd = rounds([100.0, 90.0, 500.0], [100.0, 101.0, 102.0], 60e6);
        let quorate = rounds([49.0, 50.0, 400.0], [130.0, 10.0, 125.0], 31e6);
        let lines = evaluate(&[PUT], &etcd, &quorate, true);
        assert_eq!(verdict(&lines, "CPU µs/op"), Verdict::Met);
        assert_eq!(verdict(&lines, "op/s"), Verdict::Met);
        assert_eq!(verdict(&lines, "p99 ms"), Verdict::Missed);
        assert_eq!(verdict(&lines, "p99.9 ms"), Verdict::None);
        assert_eq!(verdict(&lines, "anonymous MB"), Verdict::Missed);
    }

    #[test]
    fn cpu_targets_apply_even_if_etcds_rounds_disagree() {
        let etcd = rounds([100.0, 50.0, 150.0], [100.0, 80.0, 120.0], 60e6);
        let quorate = rounds([60.0; 3], [100.0; 3], 30e6);
        let lines = evaluate(&[PUT], &etcd, &quorate, false);
        assert_eq!(verdict(&lines, "CPU µs/op"), Verdict::Missed);
        assert!(
            matches!(verdict(&lines, "op/s"), Verdict::Inconclusive(why) if why.contains("differ by 40 %"))
        );
        assert!(matches!(
            verdict(&lines, "anonymous MB"),
            Verdict::Inconclusive(_)
        ));
    }

    #[test]
    fn a_missed_target_is_an_error_and_an_inconclusive_one_is_not() {
        let end = |etcd: &Rounds, quorate: &Rounds, whole: bool| {
            let lines = evaluate(&[PUT], etcd, quorate, whole);
            let failures = crate::compare::show::failures(&[PUT], &lines, quorate);
            let ended = crate::compare::end(&failures).map_err(|error| error.to_string());
            (lines, ended)
        };
        // All these samples miss the p99 target, if it is evaluated.
        let steady = rounds([100.0; 3], [100.0; 3], 60e6);
        let good = rounds([20.0; 3], [200.0; 3], 10e6);
        let (lines, ended) = end(&steady, &good, true);
        assert_eq!(verdict(&lines, "p99 ms"), Verdict::Missed);
        let missed = "put p99 ms is 1.00x etcd's, target ≤ 0.8x";
        assert_eq!(ended, Err(missed.to_owned()));

        // If etcd's p99 varies between rounds, the target is not evaluated and nothing else fails.
        let mut varying = steady;
        for (sample, p99) in varying.full[0].iter_mut().zip([1.0, 2.0, 3.0]) {
            sample.p99 = p99;
        }
        let (lines, ended) = end(&varying, &good, true);
        assert!(matches!(
            verdict(&lines, "p99 ms"),
            Verdict::Inconclusive(_)
        ));
        assert_eq!(ended, Ok(()));

        // The memory target applies after the whole load, the CPU target always.
        let heavy = rounds([20.0; 3], [200.0; 3], 59e6);
        let (_, ended) = end(&varying, &heavy, true);
        assert!(ended.is_err_and(|text| text.contains("anonymous MB")));
        let (lines, ended) = end(&varying, &heavy, false);
        assert!(matches!(
            verdict(&lines, "anonymous MB"),
            Verdict::Inconclusive(_)
        ));
        assert_eq!(ended, Ok(()));
        let slow = rounds([90.0; 3], [200.0; 3], 10e6);
        let (_, ended) = end(&varying, &slow, false);
        assert!(ended.is_err_and(|text| text.contains("CPU µs/op")));
    }

    #[test]
    fn the_cost_of_auth_is_the_difference_to_the_same_load_without() {
        let auth = super::super::rows::ROWS;
        let auth = auth.iter().find(|row| row.name == "put-auth").unwrap();
        let both = |without: [f64; 3], with: [f64; 3]| {
            let [mut all, more] = [without, with].map(|cpu| rounds(cpu, [100.0; 3], 1e6));
            all.full.extend(more.full);
            all.rated.extend(more.rated);
            all
        };
        let etcd = both([60.0; 3], [70.0; 3]);
        let verdict_of = |with| {
            let quorate = both([20.0, 25.0, 21.0], with);
            let lines = evaluate(&[PUT, auth], &etcd, &quorate, false);
            verdict(&lines, ADDED_BY_AUTH)
        };
        assert_eq!(verdict_of([20.5, 25.9, 21.8]), Verdict::Met);
        assert_eq!(verdict_of([21.5, 26.6, 22.1]), Verdict::Missed);
        assert!(matches!(
            verdict_of([20.5, 25.5, 23.0]),
            Verdict::Inconclusive(_)
        ));
    }

    #[test]
    fn the_median_of_an_even_number_of_rounds_is_the_mean_of_the_middle_two() {
        assert_eq!(Spread::of(vec![4.0, 1.0, 3.0, 2.0]).median, 2.5);
    }
}
