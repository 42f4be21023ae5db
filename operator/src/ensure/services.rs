//! The Services of a cluster: the headless one by which the members find each other, and the one for
//! clients.

use std::sync::Arc;

use k8s_openapi::api::core::v1::Service;
use kube::ResourceExt as _;
use kube::runtime::reflector::ObjectRef;

use super::owners::may_own;
use crate::cluster::objects::ClusterObjects;
use crate::cluster::reconciliation::Reconciliation;
use crate::context::Scope;
use crate::error::{Error, api_error, check_owner};
use crate::kubernetes::ownership::{Ownership, is_ownerless, ownership};
use crate::kubernetes::requests::apply;

/// Applies the Services when their manifests or the objects have changed.
/// While a cluster that had a quorum has none, existing Services are not touched, but missing
/// ones are created: the members find each other only by these names.
pub(crate) async fn ensure_services(
    scope: &Scope<'_>,
    current: &Reconciliation,
) -> Result<(), Error> {
    let services = services_of(&current.objects);
    let observed = &current.observed;
    let should = serde_json::to_string(&services).unwrap_or_default();
    let now: Vec<Option<String>> =
        services.iter().map(|service| cached_service(scope, service)?.resource_version()).collect();
    let known = scope.with_cache(|cache| {
        cache.services.as_ref().is_some_and(|(known, were)| *known == should && *were == now)
    });
    if known {
        return Ok(());
    }
    let without_quorum = observed.recorded.cluster_id.is_some() && observed.membership.is_none();
    let mut are = Vec::new();
    for (service, is) in services.iter().zip(now) {
        if without_quorum && is.is_some() {
            are.push(is);
            continue;
        }
        are.push(apply_service(scope, &current.objects, service).await?.resource_version());
    }
    if !without_quorum {
        scope.with_cache(|cache| cache.services = Some((should, are)));
    }
    Ok(())
}

/// A Service of another owner is not changed.
async fn apply_service(
    scope: &Scope<'_>,
    objects: &ClusterObjects,
    service: &Service,
) -> Result<Service, Error> {
    let api = scope.api::<Service>();
    // A Service without the cluster's label is in no cache.
    let there = match cached_service(scope, service) {
        Some(cached) => Some(cached),
        None => api
            .get_opt(&service.name_any())
            .await
            .map_err(api_error("read a Service"))?
            .map(Arc::new),
    };
    let mut service = service.clone();
    if let Some(there) = there {
        check_owner(there.as_ref(), &service)?;
        service.metadata.uid = there.uid();
        if is_ownerless(there.as_ref()) && !may_own(scope, &objects.cluster).await? {
            service.metadata.owner_references = None;
        }
    }
    apply(&api, &service).await.map_err(api_error("apply a Service"))
}

fn cached_service(scope: &Scope<'_>, service: &Service) -> Option<Arc<Service>> {
    let key = ObjectRef::from_obj(service);
    scope.context.caches.services.get(&key)
}

/// Whether the cache has both of the cluster's Services.
pub(crate) fn has_services(scope: &Scope<'_>, objects: &ClusterObjects) -> bool {
    services_of(objects).iter().all(|service| {
        cached_service(scope, service)
            .is_some_and(|there| matches!(ownership(there.as_ref(), service), Ownership::Ours))
    })
}

fn services_of(objects: &ClusterObjects) -> [Service; 2] {
    [manifests::peer_service(&objects.cluster), manifests::client_service(&objects.cluster)]
}
