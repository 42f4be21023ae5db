//! The objects of a Kubernetes cluster, and the schedule of the requests for them.
//!
//! The schedule depends only on its arguments, so every server under test gets the same traffic.
//!
//! The keys exist before the measurement, and their values are random bytes. The default of one
//! linearizable read for ten writes is an assumption.

use std::time::Duration;

use bytes::Bytes;

use crate::random::Random;

/// A type of object. An API server has one connection and one watch for each.
#[derive(Debug)]
pub(super) struct Resource {
    /// Outside `/registry`, so that the load overwrites no object of a real cluster.
    pub(super) prefix: &'static str,
    pub(super) value_bytes: usize,
    /// Seconds between two writes that one node causes.
    period_s: f64,
    /// There is one object for this many nodes. Most Nodes and Pods do not change during a run, and
    /// to create them all would take many times as long as the run.
    nodes_per_object: usize,
}

/// A kubelet renews its Lease every 10 seconds and reports an unchanged status every 5 minutes. The
/// rate of Pods and the sizes of Leases and Pods were measured in a cluster of 25,000 nodes.
pub(super) const RESOURCES: [Resource; 3] = [
    Resource {
        prefix: "/bench/leases/kube-node-lease/",
        value_bytes: 870,
        period_s: 10.0,
        nodes_per_object: 1,
    },
    Resource {
        prefix: "/bench/minions/",
        value_bytes: 10_000,
        period_s: 300.0,
        nodes_per_object: 20,
    },
    Resource {
        prefix: "/bench/pods/default/",
        value_bytes: 10_000,
        period_s: 600.0,
        nodes_per_object: 20,
    },
];

/// An index of [`RESOURCES`], and the number of an object of that resource.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Object {
    pub(super) resource: usize,
    pub(super) number: usize,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Action {
    Update(Object),
    Read(Object),
    Compact,
}

/// One request, and when it is due after the start.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Arrival {
    pub(super) at: Duration,
    pub(super) action: Action,
}

/// The size of a load.
#[derive(Debug, Clone, Copy)]
pub(super) struct Traffic {
    pub(super) nodes: usize,
    pub(super) writes: u64,
    pub(super) reads_per_write: f64,
    pub(super) compactions: u64,
}

/// The part of the writes after which the last compaction starts, so that it ends during the run.
const LAST_COMPACTION: f64 = 0.9;

/// Writes per second that one node causes.
pub fn writes_per_node() -> f64 {
    RESOURCES.iter().map(|resource| resource.period_s.recip()).sum()
}

impl Resource {
    pub(super) fn objects(&self, nodes: usize) -> usize {
        nodes.div_ceil(self.nodes_per_object)
    }
}

impl Object {
    /// Objects are updated in the order of their numbers, which is not the order of their keys.
    pub(super) fn key(self) -> Bytes {
        let name = Random::seeded(self.number as u64).next_u64();
        format!("{}{name:016x}", RESOURCES[self.resource].prefix).into()
    }
}

impl Traffic {
    /// All requests, as a Poisson process: the nodes do not coordinate their requests.
    pub(super) fn schedule(self) -> Vec<Arrival> {
        let mut random = Random::default();
        let per_second = self.nodes as f64 * writes_per_node() * (1.0 + self.reads_per_write);
        let compaction_every = self.writes as f64 * LAST_COMPACTION / self.compactions as f64;
        let mut updates = [0; RESOURCES.len()];
        let mut arrivals = Vec::new();
        let mut at = Duration::ZERO;
        let mut writes = 0;
        let mut compactions = 0;
        while writes < self.writes {
            at += Duration::from_secs_f64(-(1.0 - random.fraction()).ln() / per_second);
            let resource = resource(random.fraction());
            let objects = RESOURCES[resource].objects(self.nodes);
            let action = if random.fraction() * (1.0 + self.reads_per_write) < 1.0 {
                let number = updates[resource] % objects;
                updates[resource] += 1;
                writes += 1;
                Action::Update(Object { resource, number })
            } else {
                let number = random.next_u64() as usize % objects;
                Action::Read(Object { resource, number })
            };
            arrivals.push(Arrival { at, action });
            if compactions < self.compactions
                && writes as f64 >= compaction_every * (compactions + 1) as f64
            {
                compactions += 1;
                let action = Action::Compact;
                arrivals.push(Arrival { at, action });
            }
        }
        arrivals
    }
}

/// Maps `0.0..1.0` to the resources, in proportion to their rates.
fn resource(fraction: f64) -> usize {
    let mut left = fraction * writes_per_node();
    let found = RESOURCES.iter().position(|resource| {
        left -= resource.period_s.recip();
        left < 0.0
    });
    found.unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn twenty_thousand_nodes_write_2100_times_a_second_at_random_moments() {
        let traffic =
            Traffic { nodes: 20_000, writes: 21_000, reads_per_write: 0.1, compactions: 2 };
        let schedule = traffic.schedule();
        assert_eq!(schedule, traffic.schedule());
        let seconds = schedule.last().unwrap().at.as_secs_f64();
        assert!((9.8..10.2).contains(&seconds), "{seconds}");

        let mut counts = [0; 5];
        for arrival in &schedule {
            counts[match arrival.action {
                Action::Update(object) => object.resource,
                Action::Read(_) => 3,
                Action::Compact => 4,
            }] += 1;
        }
        for (count, expected) in counts.into_iter().zip([20_000, 667, 333, 2100, 2]) {
            let ratio = f64::from(count) / f64::from(expected);
            assert!((0.85..1.15).contains(&ratio), "{counts:?}");
        }

        // In a Poisson process, 63 % of the gaps are shorter than the mean.
        let mean = Duration::from_secs_f64(seconds / schedule.len() as f64);
        let short = schedule.windows(2).filter(|pair| pair[1].at - pair[0].at < mean);
        let part = short.count() as f64 / schedule.len() as f64;
        assert!((0.61..0.65).contains(&part), "{part}");
    }
}
