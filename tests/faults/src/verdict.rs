//! Judges a run with Quorate: its cells by the rule, and the rest by the goals.

use anyhow::Result;

use crate::figures::Figures;
use crate::goals::{self, Miss};
use crate::rule;
use crate::scenarios::{Program, Scenario};
use crate::ways::Way;

/// The client begins calls every 0.1 s. After a longer pause than this, a miss may be the machine's.
const CLIENT_PAUSE_S_MAX: f64 = 0.5;

#[derive(Debug)]
pub(crate) struct Run {
    pub(crate) scenario: &'static Scenario,
    pub(crate) program: Program,
    pub(crate) figures: Result<Figures>,
}

impl Run {
    /// What went wrong in this run, and the goals that it has missed. etcd has no goals, but its run
    /// of the same scenario in `all` is the standard for the others.
    pub(crate) fn misses(&self, all: &[Run]) -> Vec<Miss> {
        let mut misses = match (&self.figures, self.program) {
            (Err(error), _) => vec![Miss::failure(format!("the run failed: {error:#}"))],
            (Ok(_), Program::Etcd) => Vec::new(),
            (Ok(figures), Program::Quorate) => {
                goals::misses(self.scenario, figures, self.of_etcd(all))
            }
            (Ok(figures), Program::OneEtcd | Program::TwoEtcd) => {
                goals::wrong_results(self.scenario, figures)
            }
        };
        for way in Way::ALL {
            let failures = self.cell_failures(way, all).into_iter();
            misses.extend(failures.map(|text| Miss::failure(format!("{}: {text}", way.name()))));
        }
        let pause = self.figures.as_ref().map_or(0.0, |figures| figures.client_pause_s);
        if !misses.is_empty() && pause > CLIENT_PAUSE_S_MAX {
            let text = format!(
                "the machine was so busy that the client paused for {pause:.1} s; repeat with --at-once 1"
            );
            misses.push(Miss { text, is_failure: false });
        }
        for miss in &mut misses {
            miss.text =
                format!("{} with {}: {}", self.scenario.name, self.program.name(), miss.text);
        }
        misses
    }

    /// The reasons for which the cell of this way fails.
    pub(crate) fn cell_failures(&self, way: Way, all: &[Run]) -> Vec<String> {
        let Ok(figures) = &self.figures else { return Vec::new() };
        let Some(losses) = figures.losses.get(&way) else {
            return vec!["the client has recorded nothing".to_owned()];
        };
        let mut failures = Vec::new();
        if let Some(of_etcd) = self.of_etcd(all).and_then(|etcd| etcd.losses.get(&way)) {
            failures.extend(rule::excesses(way, losses, of_etcd));
        }
        if way == Way::One && self.program == Program::Quorate {
            failures.extend(goals::of_one_endpoint(self.scenario, figures));
        }
        failures
    }

    /// The figures of the same scenario with etcd alone.
    pub(crate) fn of_etcd<'a>(&self, all: &'a [Run]) -> Option<&'a Figures> {
        let is_of_etcd =
            |run: &&Run| run.program == Program::Etcd && run.scenario.name == self.scenario.name;
        all.iter().find(is_of_etcd)?.figures.as_ref().ok()
    }

    /// A run without a loss, except for these calls of the client behind the load balancer.
    #[cfg(test)]
    pub(crate) fn losing(name: &str, program: Program, calls: usize) -> Run {
        let (scenario, mut figures) = goals::tests::run(name, |_| {});
        figures.losses.entry(Way::Balancer).or_default().calls =
            crate::losses::Count::of(calls, 200);
        Run { scenario, program, figures: Ok(figures) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn failures(runs: &[Run]) -> Vec<String> {
        let misses = runs.iter().flat_map(|run| run.misses(runs));
        misses.filter(|miss| miss.is_failure).map(|miss| miss.text).collect()
    }

    #[test]
    fn each_cluster_with_quorate_is_compared_with_etcd_in_its_scenario() {
        let runs = [
            Run::losing("isolated-leader", Program::Etcd, 200),
            Run::losing("isolated-leader", Program::Quorate, 200),
            Run::losing("cut", Program::Etcd, 0),
            Run::losing("cut", Program::Quorate, 1),
            Run::losing("cut", Program::OneEtcd, 0),
            Run::losing("cut", Program::TwoEtcd, 1),
        ];
        let failures = failures(&runs);
        assert_eq!(failures.len(), 2, "{failures:?}");
        assert!(failures[0].starts_with("cut with quorate: load balancer: lost 1 of 200 calls"));
        assert!(failures[1].starts_with("cut with two-etcd: load balancer:"));
    }

    #[test]
    fn a_way_that_has_not_run_is_a_failure() {
        let mut run = Run::losing("cut", Program::Etcd, 0);
        run.figures.as_mut().unwrap().losses.remove(&Way::Lock);
        assert_eq!(failures(&[run]), ["cut with etcd: lock: the client has recorded nothing"]);
    }
}
