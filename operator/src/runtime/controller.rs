//! Decides when which cluster is reconciled: after events of the watches, after a time, and after an
//! error with a growing delay. `reconcile.rs` has the reconcile itself.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use crd::QuorateCluster;
use futures::FutureExt as _;
use kube::runtime::reflector::ObjectRef;

use crate::context::{Context, Scope};
use crate::error::Error;
use crate::intervals::{AFTER_ACTION, AT_REST, backoff};
use crate::isolation::Fault;
use crate::kubernetes::changes::Triggers;
use crate::kubernetes::queue::{self, Action};
use crate::observe::objects::cached_objects;
use crate::reconcile::reconcile;
use crate::status::faults;
use crate::status::gauges::gauges;

/// Longer than the longest action, a defragmentation, with all reads and writes around it.
const RECONCILE_TIMEOUT: Duration = Duration::from_secs(240);

/// A burst of events is one reconcile.
const DEBOUNCE: Duration = Duration::from_millis(20);

/// Reconciles until the triggers end.
pub(crate) async fn run(context: Arc<Context>, triggers: Triggers) {
    let context = &context;
    let reconcile = |cluster| async move {
        let result = start(Arc::clone(&cluster), Arc::clone(context)).await;
        result.unwrap_or_else(|error| after_error(&cluster, &error, context))
    };
    let gone = |namespace: &str, name: &str| forget(context, namespace, name);
    let work = queue::run(&context.caches.clusters, triggers, DEBOUNCE, reconcile, gone);
    let filled = async {
        context.caches.filled().await;
        context.http_state.ready.store(true, Ordering::Release);
        tracing::info!("the caches are filled; reconciling clusters");
    };
    futures::join!(work, filled);
}

/// Cleans up after a cluster that does not exist.
fn forget(context: &Arc<Context>, namespace: &str, name: &str) {
    context.http_state.metrics.forget(namespace, name);
    context.remove_cache(&ObjectRef::new(name).within(namespace));
    context.isolation.forget::<QuorateCluster>(namespace, name);
    let context = Arc::clone(context);
    let namespace = namespace.to_owned();
    let name = name.to_owned();
    tokio::spawn(async move {
        context.caches.filled().await;
        let others = context.own_operators.as_ref();
        while context.leadership.may_act()
            && !others.is_some_and(|others| others.manage(&namespace))
            && !faults::release_members(&context, &namespace, &name).await
        {
            tokio::time::sleep(AT_REST).await;
        }
    });
}

fn after_error(cluster: &Arc<QuorateCluster>, error: &Error, context: &Context) -> Action {
    let key = ObjectRef::from_obj(cluster.as_ref());
    let errors = context.with_cache(&key, |cache| {
        cache.errors_in_a_row = cache.errors_in_a_row.saturating_add(1);
        cache.errors_in_a_row
    });
    context.http_state.metrics.failure();
    let wait = backoff(errors);
    tracing::warn!(cluster = %key, %error, errors, again_in_ms = wait.as_millis(), "the reconcile failed");
    Action::requeue(wait)
}

/// Runs the reconcile in isolation, unless this operator may not act on the cluster now.
async fn start(cluster: Arc<QuorateCluster>, context: Arc<Context>) -> Result<Action, Error> {
    let key = ObjectRef::from_obj(cluster.as_ref());
    context.http_state.metrics.count_reconcile();
    if !context.leadership.may_act() {
        return Err(Error::NotLeading);
    }
    // An unfilled cache may lack objects that exist: a cluster without its members would count as one
    // that has lost its quorum.
    if context.caches.filled().now_or_never().is_none() {
        return Ok(Action::requeue(AFTER_ACTION));
    }
    let namespace = key.namespace.clone().unwrap_or_default();
    let others = context.own_operators.as_ref();
    if others.is_some_and(|others| others.manage(&namespace)) {
        tracing::debug!(cluster = %key, "the namespace has its own operator");
        context.http_state.metrics.forget(&namespace, &key.name);
        return Ok(Action::requeue(AT_REST));
    }
    let _permit = context.limits.wait(&namespace).await;
    let work = reconcile_isolated(Arc::clone(&context), key.clone());
    let failure = match context.isolation.run(cluster.as_ref(), RECONCILE_TIMEOUT, work).await {
        Ok(Err(error)) if error.is_permanent() && cluster.metadata.deletion_timestamp.is_some() => {
            faults::release_after(&context, &cluster, &error.to_string()).await;
            return Err(error);
        }
        Ok(result) => return result,
        Err(failure) => failure,
    };
    if let Some(fault) = &failure.fault {
        // It may be locked, or half updated.
        context.remove_cache(&key);
        let gauges = cluster.status.as_ref().map(gauges);
        let metrics = &context.http_state.metrics;
        metrics.stall(&namespace, &key.name, gauges.unwrap_or_default(), fault.reason());
        faults::release_members(&context, &namespace, &key.name).await;
    }
    Ok(faults::failure(&context, cluster.as_ref(), &failure).await)
}

async fn reconcile_isolated(
    context: Arc<Context>,
    key: ObjectRef<QuorateCluster>,
) -> Result<Result<Action, Error>, Fault> {
    let Some(objects) = cached_objects(&context.caches, &key) else {
        return Ok(Ok(Action::await_change()));
    };
    objects.check_readable()?;
    let scope = Scope { context: &context, key };
    let result = reconcile(&scope, objects).await;
    match &result {
        Ok(_) => scope.with_cache(|cache| cache.errors_in_a_row = 0),
        Err(Error::Status(source)) => Fault::of_request(source).map_or(Ok(()), Err)?,
        Err(_) => {}
    }
    Ok(result)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::{Fixture, api_server, context};
    use crate::intervals::BACKOFF_MIN;
    use crate::kubernetes::caches::Caches;
    use crate::kubernetes::lease::Leadership;
    use crate::kubernetes::nodes::NodeCache;

    #[tokio::test]
    async fn no_cluster_is_reconciled_before_the_caches_are_filled() {
        let (client, requests) = api_server(|_| None);
        let (caches, _watches) = Caches::watch(&client, None, NodeCache::watch(&client).0);
        let mut context = context(client);
        context.caches = caches;
        let next = start(Fixture::settled().objects.cluster, Arc::new(context)).await;
        assert_eq!(next.expect("no error"), Action::requeue(AFTER_ACTION));
        assert_eq!(requests.take_lines(), [""; 0]);
    }

    #[tokio::test]
    async fn an_operator_whose_lease_has_expired_sends_no_request() {
        let (client, requests) = api_server(|_| None);
        let mut context = context(client);
        context.leadership = Leadership::expired();
        let next = start(Fixture::settled().objects.cluster, Arc::new(context)).await;
        assert!(matches!(next, Err(Error::NotLeading)), "{next:?}");
        assert_eq!(requests.take_lines(), [""; 0]);
    }

    #[tokio::test]
    async fn errors_delay_only_their_cluster_and_for_at_most_a_minute() {
        let context = context(api_server(|_| None).0);
        let mut cluster = Fixture::settled().objects.cluster;
        let fail = |cluster: &_| after_error(cluster, &Error::DeletedCluster, &context);
        let doubling = [500, 1000, 2000, 4000, 8000, 16_000, 32_000];
        for delay_ms in doubling.into_iter().chain([60_000; 100]) {
            assert_eq!(fail(&cluster), Action::requeue(Duration::from_millis(delay_ms)));
        }
        Arc::make_mut(&mut cluster).metadata.name = Some("b".to_owned());
        assert_eq!(fail(&cluster), Action::requeue(BACKOFF_MIN));
    }
}
