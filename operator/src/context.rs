//! The state that the reconciles of all clusters share, and what is kept of each cluster.

pub(crate) mod auth_cache;
pub(crate) mod certificate_cache;
pub(crate) mod token_key_cache;
mod turns;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Instant;

use crd::QuorateCluster;
use k8s_openapi::NamespaceResourceScope;
use k8s_openapi::api::networking::v1::NetworkPolicy;
use kube::runtime::reflector::ObjectRef;
use kube::{Api, Client, Resource};
use manifests::Settings;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use self::auth_cache::{AuthCache, LoginCache};
use self::certificate_cache::Certificates;
use self::token_key_cache::TokenKeyCache;
use self::turns::{Turn, Turns};
use crate::cluster::clients::Clients;
use crate::cluster::memory::Memory;
use crate::cluster::objects::Nodes;
use crate::error::NetworkPolicyFailure;
use crate::http::HttpState;
use crate::isolation::Isolation;
use crate::kubernetes::caches::Caches;
use crate::kubernetes::lease::{Leadership, OwnOperators};
use crate::kubernetes::recorder::Recorder;
use crate::member_client::Members;

/// The state that all reconciles share.
pub(crate) struct Context {
    pub client: Client,
    pub caches: Caches,
    pub members: Members,
    pub settings: Settings,
    pub leadership: Leadership,
    pub(crate) recorder: Recorder,
    pub(crate) http_state: Arc<HttpState>,
    /// Each has its own lock, which a reconcile that loops may never release.
    cluster_caches: Mutex<HashMap<ObjectRef<QuorateCluster>, Arc<Mutex<ClusterCache>>>>,
    pub(crate) isolation: Isolation,
    pub(crate) limits: NamespaceLimits,
    turns: Turns,
    pub(crate) own_operators: Option<OwnOperators>,
}

impl Context {
    pub(crate) fn new(
        client: Client,
        caches: Caches,
        settings: Settings,
        leadership: Leadership,
        http_state: Arc<HttpState>,
        concurrency: u16,
    ) -> Self {
        Self {
            recorder: Recorder::new(client.clone()),
            own_operators: caches.operators.clone().map(OwnOperators::new),
            client,
            caches,
            members: Members::default(),
            settings,
            leadership,
            http_state,
            cluster_caches: Mutex::new(HashMap::new()),
            isolation: Isolation::default(),
            limits: NamespaceLimits::new(concurrency.into()),
            turns: Turns::default(),
        }
    }

    pub(crate) fn with_cache<T>(
        &self,
        key: &ObjectRef<QuorateCluster>,
        change: impl FnOnce(&mut ClusterCache) -> T,
    ) -> T {
        let cache = Arc::clone(self.cluster_caches.lock().entry(key.clone()).or_default());
        change(&mut cache.lock())
    }

    pub(crate) fn remove_cache(&self, key: &ObjectRef<QuorateCluster>) {
        self.cluster_caches.lock().remove(key);
    }
}

/// The context, narrowed to one cluster. Each step of a reconcile takes it as its first argument.
pub(crate) struct Scope<'a> {
    pub context: &'a Context,
    pub key: ObjectRef<QuorateCluster>,
}

impl Scope<'_> {
    pub(crate) fn namespace(&self) -> &str {
        self.key.namespace.as_deref().unwrap_or_default()
    }

    /// The API of a kind in the cluster's namespace.
    pub(crate) fn api<K>(&self) -> Api<K>
    where
        K: Resource<Scope = NamespaceResourceScope, DynamicType = ()>,
    {
        Api::namespaced(self.context.client.clone(), self.namespace())
    }

    pub(crate) fn with_cache<T>(&self, change: impl FnOnce(&mut ClusterCache) -> T) -> T {
        self.context.with_cache(&self.key, change)
    }

    /// Whether it is this cluster's turn to write a status in which only time has passed.
    pub(crate) fn take_turn(&self) -> bool {
        self.with_cache(|cache| self.context.turns.take(&mut cache.status_turn, Instant::now()))
    }

    /// The client for the members, with the operator's certificate and login if the cluster needs them.
    pub(crate) fn members(&self) -> Members {
        self.with_cache(|cache| {
            let credentials = cache.certificates.as_ref().map(|cached| cached.credentials.clone());
            let login = cache.login.as_ref().map(|cached| Arc::clone(&cached.login));
            self.context.members.with(credentials, login)
        })
    }
}

/// The state of one cluster that is kept between reconciles. Its loss costs only time.
#[derive(Default)]
pub(crate) struct ClusterCache {
    pub memory: Memory,
    pub(crate) errors_in_a_row: u32,
    pub(crate) status_written: Option<Instant>,
    status_turn: Turn,
    /// the Services' manifests, and the resource versions of the applied objects
    pub services: Option<(String, Vec<Option<String>>)>,
    pub network_policy: Option<PolicyAttempt>,
    /// for a cluster with TLS
    pub certificates: Option<Certificates>,
    pub auth: AuthCache,
    pub token_key: TokenKeyCache,
    /// for a cluster in which the operator logs in as root
    pub login: Option<LoginCache>,
    /// whether a node is left for a volume, by UID of its claim, and when that was read
    pub nodes: HashMap<String, (Nodes, Instant)>,
    /// why a Pod does not start, by UID of the Pod, and when that was read
    pub warnings: HashMap<String, (Option<String>, Instant)>,
}

/// The last attempt to apply or delete the NetworkPolicy.
pub(crate) struct PolicyAttempt {
    pub cluster_uid: Option<String>,
    /// `None`: they could not be decided, so nothing was sent
    pub wanted: Option<(Clients, NetworkPolicy)>,
    pub failure: Option<NetworkPolicyFailure>,
    pub again_at: Instant,
}

/// Limits how many objects of one namespace are reconciled at the same time: members or Pods that respond
/// slowly, or never, delay only objects of their own namespace.
pub(crate) struct NamespaceLimits {
    /// objects of one namespace at a time
    each: usize,
    namespaces: Mutex<HashMap<String, Arc<Semaphore>>>,
}

impl NamespaceLimits {
    pub(crate) fn new(each: usize) -> Self {
        Self { each, namespaces: Mutex::default() }
    }

    /// Waits for a permit of the namespace.
    pub(crate) async fn wait(&self, namespace: &str) -> Option<OwnedSemaphorePermit> {
        let limits = {
            let mut namespaces = self.namespaces.lock();
            // If the map has the only reference, no cluster of the namespace is being reconciled.
            namespaces.retain(|_, limits| Arc::strong_count(limits) > 1);
            let limits = namespaces.entry(namespace.to_owned());
            Arc::clone(limits.or_insert_with(|| Arc::new(Semaphore::new(self.each))))
        };
        // The semaphore is never closed.
        limits.acquire_owned().await.ok()
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    #[test]
    fn clusters_that_hang_delay_only_their_namespace() {
        let limits = NamespaceLimits::new(2);
        let wait = |namespace: &str| limits.wait(namespace).now_or_never().flatten();
        let hangs = [wait("a"), wait("a")];
        assert!(hangs.iter().all(Option::is_some));
        assert!(wait("a").is_none());
        assert!(wait("b").is_some());
        drop(hangs);
        assert!(wait("a").is_some());
        // Namespaces without a reconcile are removed from the map.
        assert!(limits.namespaces.lock().len() <= 1);
    }
}
