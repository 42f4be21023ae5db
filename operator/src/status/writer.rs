//! Writes the statuses of a cluster and of its members, conditional on the versions that were read.

use std::time::{Duration, Instant};

use crd::{QuorateCluster, QuorateClusterStatus, QuorateMember, QuorateMemberStatus};
use kube::ResourceExt as _;
use kube::api::Patch;
use serde_json::json;

use super::cluster::{stopped, stopped_patch};
use super::events::{new_events, publish};
use super::gauges::update_metrics;
use super::member::member_status;
use super::messages::{same_but_durations, same_but_numbers};
use super::waiting::Refused;
use crate::clock::now_ms;
use crate::cluster::objects::ClusterObjects;
use crate::cluster::reconciliation::Reconciliation;
use crate::context::Scope;
use crate::error::{Error, api_error, within};
use crate::kubernetes::requests::{merging, posting};

/// A status that differs only in the numbers of its messages is written again after this. If
/// these are all durations, the cluster also waits for its turn.
const NUMBERS_MIN_INTERVAL: Duration = Duration::from_secs(15);

/// Writes why the operator takes no action; the rest of the status stays as it is.
pub(crate) async fn write_why_stopped(scope: &Scope<'_>, objects: &ClusterObjects, error: &Error) {
    let old = objects.cluster.status.clone().unwrap_or_default();
    let new = stopped(&objects.cluster, &Refused::of(error), now_ms());
    update_metrics(scope, &new);
    if old == new {
        return;
    }
    // A patch, since the status may have values of a newer operator that this one cannot read.
    let mut patch = stopped_patch(&new);
    patch["metadata"] = json!({
        "uid": objects.cluster.uid(),
        "resourceVersion": objects.cluster.resource_version(),
    });
    let api = scope.api::<QuorateCluster>();
    let write = async {
        api.patch_status(&scope.key.name, &merging(), &Patch::Merge(&patch))
            .await
            .map_err(api_error("write the cluster's status"))
    };
    match within("writing the status", write).await {
        Ok(_) => {
            for event in new_events(&old, &new, None) {
                publish(scope, objects, event).await;
            }
        }
        Err(unwritten) => {
            tracing::warn!(cluster = %scope.key, error = %unwritten, "cannot write to the status why the operator takes no action");
        }
    }
}

/// Writes the status, conditional on the resource version that was read. Returns the new
/// resource version; `None`: the object has changed.
pub(crate) async fn write_status(
    scope: &Scope<'_>,
    objects: &ClusterObjects,
    old: &QuorateClusterStatus,
    new: &QuorateClusterStatus,
    must: bool,
) -> Result<Option<String>, Error> {
    let unchanged = Ok(objects.cluster.resource_version());
    if old == new && objects.cluster.status.is_some() {
        return unchanged;
    }
    let recently = scope.with_cache(|cache| {
        cache.status_written.is_some_and(|at| at.elapsed() < NUMBERS_MIN_INTERVAL)
    });
    let is_postponed = || recently || same_but_durations(old, new) && !scope.take_turn();
    if !must && same_but_numbers(old, new) && is_postponed() {
        return unchanged;
    }
    let mut cluster = objects.cluster.as_ref().clone();
    cluster.status = Some(new.clone());
    let params = posting();
    match scope.api::<QuorateCluster>().replace_status(&scope.key.name, &params, &cluster).await {
        Ok(written) => {
            scope.with_cache(|cache| cache.status_written = Some(Instant::now()));
            Ok(written.resource_version())
        }
        Err(kube::Error::Api(status)) if matches!(status.code, 404 | 409) => Ok(None),
        Err(error) => Err(Error::Status(Box::new(error))),
    }
}

/// Writes each status that `differs` from the old one, and returns whether all were written. One
/// that has changed since it was read is written in the next reconcile.
pub(crate) async fn write_member_statuses(
    scope: &Scope<'_>,
    current: &Reconciliation,
    differs: fn(&QuorateMemberStatus, &QuorateMemberStatus) -> bool,
) -> Result<bool, Error> {
    let memory = scope.with_cache(|cache| cache.memory.clone());
    let template = &scope.context.settings.member_host;
    let api = scope.api::<QuorateMember>();
    let mut all = true;
    for member in &current.objects.members {
        let new = member_status(current, member, &memory, template);
        if member.status.iter().any(|old| !differs(old, &new)) {
            continue;
        }
        let mut written = member.as_ref().clone();
        written.status = Some(new);
        let params = posting();
        match api.replace_status(&member.name_any(), &params, &written).await {
            Ok(_) => {}
            Err(kube::Error::Api(status)) if matches!(status.code, 404 | 409) => all = false,
            Err(error) => return Err(Error::Status(Box::new(error))),
        }
    }
    Ok(all)
}

#[cfg(test)]
mod tests {
    use crd::Waiting;
    use kube::runtime::reflector::ObjectRef;

    use super::*;
    use crate::fixtures::{Fixture, api_server, context};

    /// The number of requests if the message in each status of 100 clusters changes to `new`.
    async fn writes(new: &str, must: bool) -> usize {
        let (client, requests) = api_server(|_| None);
        let context = &context(client);
        let objects = Fixture::settled().objects;
        let [old, new] =
            ["a-0 has not been healthy for 5s", new].map(|message| QuorateClusterStatus {
                waiting: vec![Waiting { message: message.to_owned(), ..Waiting::default() }],
                ..QuorateClusterStatus::default()
            });
        for number in 0..100 {
            let key = ObjectRef::new(&format!("c{number}")).within("n");
            let written = write_status(&Scope { context, key }, &objects, &old, &new, must).await;
            written.expect("no error");
        }
        requests.take().len()
    }

    #[tokio::test]
    async fn only_new_durations_wait_for_their_turn() {
        let later = "a-0 has not been healthy for 1m5s";
        let start = Instant::now();
        let count = writes(later, false).await;
        let allowed = 1.0 + 5.0 * start.elapsed().as_secs_f64();
        assert!(count >= 1 && count as f64 <= allowed, "{count}");
        assert_eq!(writes(later, true).await, 100);
        for other in ["a-0 cannot start", "a-1 has not been healthy for 5s"] {
            assert_eq!(writes(other, false).await, 100, "{other}");
        }
    }
}
