//! Evaluates the measurements: medians, ratios, and whether the targets are met.

use super::figures::{self, ADDED_BY_AUTH, ANONYMOUS, AT_RATE, Figure, NODES, RESIDENT, STEADY};
use super::mode::Mode;
use super::rows::Row;
use super::targets::{Bound, Target};
use super::{Memory, Rounds, Sample};

/// Throughput and latency are evaluated only if etcd's own rounds lie within this range, relative
/// to their median.
const SPREAD_MAX: f64 = 0.15;
/// The cost of auth is evaluated only if Quorate's rounds lie within this range, in microseconds.
const ADDED_SPREAD_MAX: f64 = 1.0;
/// Fewer rounds do not show how much the figures vary.
const ROUNDS_MIN: usize = 3;

/// One figure of both programs.
#[derive(Debug, Clone)]
pub(crate) struct Line {
    /// The name of the row, or `memory` or `go-memory`.
    pub(crate) row: &'static str,
    pub(crate) figure: &'static str,
    pub(crate) etcd: Spread,
    pub(crate) quorate: Spread,
    /// Quorate's median divided by etcd's.
    pub(crate) ratio: f64,
    pub(crate) target: Option<Target>,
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
    /// The goal is missed, and its limit holds.
    NotMetYet,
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
        Self { median, least: values[0], most: values[values.len() - 1] }
    }

    /// The difference between maximum and minimum, relative to the median.
    pub(crate) fn relative_range(self) -> f64 {
        if self.most == self.least { 0.0 } else { (self.most - self.least) / self.median }
    }
}

/// All lines of a comparison. A memory target is evaluated only if the whole load of its
/// cluster has run.
pub(crate) fn evaluate(
    rows: &[&'static Row],
    targets: &[Target],
    etcd: &Rounds,
    quorate: &Rounds,
    is_whole: impl Fn(Mode) -> bool,
) -> Vec<Line> {
    let mut lines = Vec::new();
    for (index, row) in rows.iter().enumerate() {
        let rounds = etcd.full[index].len();
        let mut add = |(name, value): Figure, samples: [&[Sample]; 2]| {
            let [etcd, quorate] =
                samples.map(|samples| Spread::of(samples.iter().map(value).collect()));
            let doubt = match name {
                NODES => inconclusive_capacity(etcd, rounds),
                _ => inconclusive(etcd, rounds).filter(|_| !STEADY.contains(&name)),
            };
            lines.push(line(targets, row.name, name, etcd, quorate, doubt));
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
            let doubt = inconclusive_difference(quorate, rounds);
            lines.push(line(targets, row.name, ADDED_BY_AUTH, etcd, quorate, doubt));
        }
    }
    for (row, mode, memories) in [
        ("memory", Mode::Plain, [&etcd.memory, &quorate.memory]),
        ("go-memory", Mode::Benchmark, [&etcd.go_memory, &quorate.go_memory]),
    ] {
        if memories[0].is_empty() {
            continue;
        }
        let mut add = |name, bytes: fn(&Memory) -> f64| {
            let [etcd, quorate] = memories.map(|rounds| {
                Spread::of(rounds.iter().map(|memory| bytes(memory) / 1e6).collect())
            });
            let doubt = (!is_whole(mode)).then(|| "only part of the load ran".to_owned());
            lines.push(line(targets, row, name, etcd, quorate, doubt));
        };
        add(ANONYMOUS, |memory| memory.anonymous);
        add(RESIDENT, |memory| memory.resident);
    }
    lines
}

/// `doubt` is the reason not to evaluate a target, if there is one.
fn line(
    targets: &[Target],
    row: &'static str,
    figure: &'static str,
    etcd: Spread,
    quorate: Spread,
    doubt: Option<String>,
) -> Line {
    // Avoids 0 / 0.
    let ratio = if quorate.median == etcd.median { 1.0 } else { quorate.median / etcd.median };
    let target = targets.iter().find(|target| (target.row, target.figure) == (row, figure));
    let holds = |bound: Bound| bound.holds(ratio, quorate.median);
    let verdict = match (target, doubt) {
        (None, _) => Verdict::None,
        (Some(_), Some(why)) => Verdict::Inconclusive(why),
        (Some(target), None) if holds(target.goal) => Verdict::Met,
        (Some(target), None) if target.limit.is_some_and(holds) => Verdict::NotMetYet,
        (Some(_), None) => Verdict::Missed,
    };
    Line { row, figure, etcd, quorate, ratio, target: target.copied(), verdict }
}

/// The reason why a figure that depends on other load on the machine is not evaluated, if there is
/// one.
fn inconclusive(etcd: Spread, rounds: usize) -> Option<String> {
    if rounds < ROUNDS_MIN {
        return Some(format!("{rounds} round(s), at least {ROUNDS_MIN} are needed"));
    }
    (etcd.relative_range() > SPREAD_MAX).then(|| {
        format!(
            "etcd's own rounds differ by {:.0} %, at most {:.0} % is allowed",
            etcd.relative_range() * 100.0,
            SPREAD_MAX * 100.0
        )
    })
}

/// The reason why the capacity is not evaluated, if there is one. Its rounds need not agree: two steps
/// of the search already exceed [`SPREAD_MAX`].
fn inconclusive_capacity(etcd: Spread, rounds: usize) -> Option<String> {
    if rounds < ROUNDS_MIN {
        return inconclusive(etcd, rounds);
    }
    (etcd.median == 0.0).then(|| "etcd carried no load; stop other work on this machine".to_owned())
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
    use super::super::figures::{CPU, P99, THROUGHPUT};
    use super::super::targets::target;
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
            ..Sample::default()
        }
    }

    fn rounds(cpu: [f64; 3], per_second: [f64; 3], memory: f64) -> Rounds {
        Rounds {
            full: vec![
                cpu.iter().zip(per_second).map(|(cpu, speed)| sample(*cpu, speed)).collect(),
            ],
            rated: vec![Vec::new()],
            memory: vec![Memory { anonymous: memory, resident: memory }; 3],
            go_memory: Vec::new(),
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

    const TARGETS: &[Target] = &[
        target("put", CPU, Bound::AtMost(0.5), None),
        target("put", THROUGHPUT, Bound::AtLeast(1.2), None),
        target("put", P99, Bound::AtMost(0.8), None),
        target("put-auth", ADDED_BY_AUTH, Bound::Microseconds(1.0), None),
        target("memory", ANONYMOUS, Bound::AtMost(0.5), None),
    ];

    #[test]
    fn a_goal_that_is_not_met_yet_fails_only_beyond_its_limit() {
        let targets = [target("put", CPU, Bound::AtMost(0.2), Some(Bound::AtMost(0.4)))];
        let etcd = rounds([100.0; 3], [100.0; 3], 60e6);
        let judge = |cpu_us| {
            let quorate = rounds([cpu_us; 3], [100.0; 3], 60e6);
            let lines = evaluate(&[PUT], &targets, &etcd, &quorate, |_| true);
            let failures = crate::compare::show::failures(&[PUT], &lines, &quorate);
            (verdict(&lines, CPU), failures.concat())
        };
        assert_eq!(judge(20.0), (Verdict::Met, String::new()));
        assert_eq!(judge(40.0), (Verdict::NotMetYet, String::new()));
        let failure = "put CPU µs/op is 0.41x etcd's, limit ≤ 0.4x";
        assert_eq!(judge(41.0), (Verdict::Missed, failure.to_owned()));
    }

    #[test]
    fn targets_apply_to_the_median() {
        let etcd = rounds([100.0, 90.0, 500.0], [100.0, 101.0, 102.0], 60e6);
        let quorate = rounds([49.0, 50.0, 400.0], [130.0, 10.0, 125.0], 31e6);
        let lines = evaluate(&[PUT], TARGETS, &etcd, &quorate, |_| true);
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
        let lines = evaluate(&[PUT], TARGETS, &etcd, &quorate, |_| false);
        assert_eq!(verdict(&lines, "CPU µs/op"), Verdict::Missed);
        assert!(
            matches!(verdict(&lines, "op/s"), Verdict::Inconclusive(why) if why.contains("differ by 40 %"))
        );
        assert!(matches!(verdict(&lines, "anonymous MB"), Verdict::Inconclusive(_)));
    }

    #[test]
    fn a_missed_target_is_an_error_and_an_inconclusive_one_is_not() {
        let end = |etcd: &Rounds, quorate: &Rounds, whole: bool| {
            let lines = evaluate(&[PUT], TARGETS, etcd, quorate, |_| whole);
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
        assert!(matches!(verdict(&lines, "p99 ms"), Verdict::Inconclusive(_)));
        assert_eq!(ended, Ok(()));

        // The memory target applies after the whole load, the CPU target always.
        let heavy = rounds([20.0; 3], [200.0; 3], 59e6);
        let (_, ended) = end(&varying, &heavy, true);
        assert!(ended.is_err_and(|text| text.contains("anonymous MB")));
        let (lines, ended) = end(&varying, &heavy, false);
        assert!(matches!(verdict(&lines, "anonymous MB"), Verdict::Inconclusive(_)));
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
            let lines = evaluate(&[PUT, auth], TARGETS, &etcd, &quorate, |_| false);
            verdict(&lines, ADDED_BY_AUTH)
        };
        assert_eq!(verdict_of([20.5, 25.9, 21.8]), Verdict::Met);
        assert_eq!(verdict_of([21.5, 26.6, 22.1]), Verdict::Missed);
        assert!(matches!(verdict_of([20.5, 25.5, 23.0]), Verdict::Inconclusive(_)));
    }

    #[test]
    fn the_capacity_is_the_median_of_the_searches_unless_etcd_carried_nothing() {
        let row = super::super::rows::ROWS.iter().find(|row| row.name == "capacity").unwrap();
        let targets = [target("capacity", NODES, Bound::AtLeast(8.0), None)];
        let searches = |found: [usize; 3]| Rounds {
            full: vec![found.map(|nodes| Sample { nodes, ..Sample::default() }).to_vec()],
            ..Rounds::new(1)
        };
        let judge = |etcd| {
            let quorate = searches([20_000, 24_000, 50_000]);
            verdict(&evaluate(&[row], &targets, &searches(etcd), &quorate, |_| true), NODES)
        };
        assert_eq!(judge([2500, 3000, 3900]), Verdict::Met);
        assert_eq!(judge([2500, 3100, 3900]), Verdict::Missed);
        assert!(matches!(judge([0, 0, 3900]), Verdict::Inconclusive(_)));
    }

    #[test]
    fn the_median_of_an_even_number_of_rounds_is_the_mean_of_the_middle_two() {
        assert_eq!(Spread::of(vec![4.0, 1.0, 3.0, 2.0]).median, 2.5);
    }
}
