//! How long the Pods that run `quorate-backup` have not responded.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt as _;
use manifests::backup::PROGRESS_PORT;
use parking_lot::Mutex;

/// A Pod does not respond for some seconds after its start and before its end is reported. Only a
/// longer silence is a problem.
const SILENCE_MAX: Duration = Duration::from_secs(30);

/// The first and the last of the consecutive queries that a Pod has not answered, by its UID.
#[derive(Default)]
pub(super) struct Silences(Mutex<HashMap<String, (Instant, Instant)>>);

impl Silences {
    /// Records a query without a response, and returns the message for it.
    pub(super) fn extend(&self, pod: &Pod, now: Instant) -> String {
        let mut all = self.0.lock();
        all.retain(|_, (_, last)| now.duration_since(*last) < 2 * SILENCE_MAX);
        let (first, last) = all.entry(pod.uid().unwrap_or_default()).or_insert((now, now));
        *last = now;
        let name = pod.name_any();
        if now.duration_since(*first) < SILENCE_MAX {
            format!("Pod {name} runs")
        } else {
            format!(
                "Pod {name} runs, but does not respond on port {PROGRESS_PORT}; check for a NetworkPolicy that blocks the operator"
            )
        }
    }

    pub(super) fn end(&self, pod: &Pod) {
        self.0.lock().remove(&pod.uid().unwrap_or_default());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_long_silence_causes_the_hint_on_network_policies() {
        let silences = Silences::default();
        let pod = Pod::default();
        let start = Instant::now();
        let hints = |second| {
            let message = silences.extend(&pod, start + Duration::from_secs(second));
            message.contains("NetworkPolicy")
        };
        assert_eq!([0, 29, 30, 80].map(hints), [false, false, true, true]);
        silences.end(&pod);
        assert!(!hints(81));
    }
}
