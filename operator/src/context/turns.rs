//! Limits, over all clusters, the writes of statuses in which only time has passed.
//!
//! The status of a cluster that is stuck says for how long. In an outage of a thousand clusters,
//! these writes would take the API server's time from the requests that end it. So the clusters
//! take turns, in the order in which they asked. Nothing waits here: a reconcile goes on without
//! the write, and a later one sends it.

use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// The time from one turn to the next.
const SPACING: Duration = Duration::from_millis(200);

/// The queue of all clusters.
#[derive(Default)]
pub(crate) struct Turns {
    /// The first turn that is not given out.
    next: Mutex<Option<Instant>>,
}

/// A place in the queue. It is kept until it is used, so the queue is no longer than the number of
/// clusters.
#[derive(Default)]
pub(crate) struct Turn(Option<Instant>);

impl Turns {
    /// Whether the request may be sent now. If not, `turn` has its place in the queue.
    pub(crate) fn take(&self, turn: &mut Turn, now: Instant) -> bool {
        turn.0.get_or_insert_with(|| {
            let mut next = self.next.lock();
            let at = next.map_or(now, |next| next.max(now));
            *next = Some(at + SPACING);
            at
        });
        turn.0.take_if(|at| *at <= now).is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The number of requests of each cluster, if all ask once a second.
    fn requests(clusters: usize, seconds: u64) -> Vec<u64> {
        let turns = Turns::default();
        let start = Instant::now();
        let mut all: Vec<(Turn, u64)> = (0..clusters).map(|_| Default::default()).collect();
        for second in 0..seconds {
            for (turn, count) in &mut all {
                *count += u64::from(turns.take(turn, start + Duration::from_secs(second)));
            }
        }
        all.into_iter().map(|(_, count)| count).collect()
    }

    #[test]
    fn a_single_cluster_never_waits() {
        assert_eq!(requests(1, 60), [60]);
    }

    #[test]
    fn a_thousand_clusters_share_five_requests_a_second_equally() {
        assert_eq!(requests(1000, 601)[1..], [3; 999]);
    }

    #[test]
    fn unused_turns_are_not_saved_up() {
        let turns = Turns::default();
        let start = Instant::now();
        assert!(turns.take(&mut Turn::default(), start));
        let later = start + Duration::from_secs(3600);
        assert!(turns.take(&mut Turn::default(), later));
        assert!(!turns.take(&mut Turn::default(), later));
    }
}
