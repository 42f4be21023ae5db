//! The result of a Pod that checks whether a store still has its snapshots.

use std::collections::HashMap;

use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::jiff::SignedDuration;
use manifests::backup::checked_keys;
use serde::Deserialize;

use crate::observe::backup_pods;

/// A check that has not ended after this time has failed.
pub(super) const CHECK_TIMEOUT: SignedDuration = SignedDuration::from_mins(10);

/// Whether the store has each checked key, once the Pod has ended.
pub(super) fn findings(pod: &Pod) -> Option<Result<HashMap<&str, bool>, String>> {
    #[derive(Deserialize)]
    struct Output {
        lost: Vec<usize>,
    }
    Some(backup_pods::result(pod)?.and_then(|text| {
        let output: Output = serde_json::from_str(&text)
            .map_err(|error| format!("the result of the Pod is invalid: {error}: {text:?}"))?;
        let keys = checked_keys(pod).enumerate();
        Ok(keys.map(|(at, key)| (key, !output.lost.contains(&at))).collect())
    }))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_pod_that_rejects_its_arguments_has_checked_nothing() {
        let ended = json!({"exitCode": 2, "message": "error: unexpected argument '--key'"});
        let container = json!({
            "name": manifests::backup::PROGRAM, "state": {"terminated": ended},
            "image": "", "imageID": "", "ready": false, "restartCount": 0,
        });
        let pod = json!({"metadata": {}, "status": {"containerStatuses": [container]}});
        let pod: Pod = serde_json::from_value(pod).unwrap();
        let error = findings(&pod).expect("it has ended").expect_err("it has no result");
        assert!(error.contains("0.2.0 or later") && error.ends_with("'--key'"), "{error}");
    }
}
