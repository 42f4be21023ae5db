//! The result of a Pod that checks whether a store still has its snapshots.

use std::collections::HashMap;

use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::jiff::SignedDuration;
use manifests::backup::checked_keys;
use serde::Deserialize;

use crate::observe::backup_pods;

/// A check that has not ended after this time has failed.
pub(super) const CHECK_TIMEOUT: SignedDuration = SignedDuration::from_mins(10);

/// Whether the store has each checked key, once the Pod has ended. The map is empty if the image is
/// so old that it cannot check.
pub(super) fn findings(pod: &Pod) -> Option<Result<HashMap<&str, bool>, String>> {
    #[derive(Deserialize)]
    struct Output {
        lost: Vec<usize>,
    }
    Some(match backup_pods::result(pod)? {
        Ok(text) => serde_json::from_str::<Output>(&text)
            .map_err(|error| format!("the result of the Pod is invalid: {error}: {text:?}"))
            .map(|output| {
                let keys = checked_keys(pod).enumerate();
                keys.map(|(at, key)| (key, !output.lost.contains(&at))).collect()
            }),
        Err(error) if backup_pods::is_usage_error(&error) => Ok(HashMap::new()),
        Err(error) => Err(error),
    })
}
