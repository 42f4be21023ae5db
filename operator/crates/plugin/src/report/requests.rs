//! The requests of a report: their time limits, their threads, and the list of those that failed.

use std::sync::Mutex;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use serde_json::Value;

use crate::kubectl::Kubectl;

/// Processes of kubectl at once. The requests to a node that hangs must leave some for the others.
const PARALLEL_MAX: usize = 12;

/// One request gets this part of the whole time, so that a step that hangs leaves time for the next.
const REQUEST_SHARE: u32 = 4;

pub(super) struct Requests {
    pub kubectl: Kubectl,
    deadline: Instant,
    request_timeout: Duration,
    gaps: Mutex<Vec<String>>,
}

impl Requests {
    pub(super) fn new(kubectl: Kubectl, timeout: Duration) -> Self {
        Self {
            kubectl,
            deadline: Instant::now() + timeout,
            request_timeout: timeout / REQUEST_SHARE,
            gaps: Mutex::default(),
        }
    }

    /// The time for a request that starts now.
    pub(super) fn timeout(&self) -> Result<Duration> {
        let left = Duration::from_secs(self.deadline.duration_since(Instant::now()).as_secs());
        ensure!(!left.is_zero(), "the time is used up; raise --timeout");
        Ok(left.min(self.request_timeout))
    }

    pub(super) fn output(&self, words: &[&str]) -> Result<String> {
        self.kubectl.output_within(words, None, self.timeout()?)
    }

    /// The objects of `kubectl get`, which prints a list unless the words name one object.
    pub(super) fn get(&self, words: &[&str]) -> Result<Vec<Value>> {
        let text = self.output(&[&["get", "--output=json"], words].concat())?;
        let mut found: Value = serde_json::from_str(&text).context("kubectl printed no JSON")?;
        Ok(match found.get_mut("items").and_then(Value::as_array_mut) {
            Some(items) => std::mem::take(items),
            None => vec![found],
        })
    }

    /// Records that the report lacks something.
    pub(super) fn gap(&self, what: &str, why: &str) {
        let why: Vec<&str> = why.split_whitespace().collect();
        let gap = format!("{what}: {}", why.join(" "));
        self.gaps.lock().expect("no thread panics").push(gap);
    }

    /// Records an error as a gap.
    pub(super) fn or_gap<T>(&self, what: &str, result: Result<T>) -> Option<T> {
        result.inspect_err(|error| self.gap(what, &format!("{error:#}"))).ok()
    }

    pub(super) fn into_gaps(self) -> Vec<String> {
        self.gaps.into_inner().expect("no thread panics")
    }
}

/// Runs the jobs on several threads, and returns their results in the order of the jobs.
pub(super) fn in_parallel<Job: Sync, T: Send>(
    jobs: &[Job],
    run: impl Fn(&Job) -> T + Sync,
) -> Vec<T> {
    let queue = Mutex::new(jobs.iter().enumerate());
    let next = || queue.lock().expect("no thread panics").next();
    let work = || std::iter::from_fn(next).map(|(at, job)| (at, run(job))).collect::<Vec<_>>();
    let mut results: Vec<(usize, T)> = std::thread::scope(|scope| {
        let threads: Vec<_> = (0..PARALLEL_MAX).map(|_| scope.spawn(work)).collect();
        threads.into_iter().flat_map(|thread| thread.join().expect("no thread panics")).collect()
    });
    results.sort_by_key(|(at, _)| *at);
    results.into_iter().map(|(_, result)| result).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_request_starts_after_the_deadline() {
        let requests =
            |seconds| Requests::new(Kubectl::with(Vec::new()), Duration::from_secs(seconds));
        assert_eq!(requests(3600).timeout().unwrap(), Duration::from_secs(900));
        let error = requests(0).get(&["pods"]).unwrap_err();
        assert_eq!(error.to_string(), "the time is used up; raise --timeout");
    }
}
