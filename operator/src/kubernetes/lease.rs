//! Leader election: one of several operators acts, the one that holds a Lease.
//!
//! ```text
//! renewed          renew deadline              lease duration
//!    ├──────── may act ────┤ stops and exits ────────┤ another may take it
//! ```
//!
//! The deadline counts from the moment *before* a renewal was sent, on a clock that continues while
//! the process is stopped. Every action checks [`Leadership::may_act`] first, and no action takes
//! longer than the time between the deadline and the end of the lease. An operator that was paused
//! for longer finds its deadline expired when it continues, and exits. Requests that it had already
//! sent are conditional on what it had read.
//!
//! An operator that receives SIGTERM stops acting and then releases the lease, so that the next one
//! can act at once.
//!
//! The lease of another operator expires a lease duration after this process saw it change; the
//! other's clock is not used.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use k8s_openapi::api::coordination::v1::{Lease, LeaseSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::MicroTime;
use k8s_openapi::jiff::Timestamp;
use kube::api::{ObjectMeta, PostParams};
use kube::runtime::reflector::{ObjectRef, Store};
use kube::{Api, Client};
use parking_lot::Mutex;

use super::requests::answer;
use crate::flags::{Flags, NAMESPACE_LEASE};

/// Whether this operator may act.
#[derive(Debug, Clone)]
pub(crate) struct Leadership {
    /// `None`: there is no leader election, so it always may.
    until: Option<Arc<Mutex<Instant>>>,
}

impl Leadership {
    /// Without leader election.
    pub(crate) fn alone() -> Self {
        Self { until: None }
    }

    /// With a lease that has just expired.
    #[cfg(test)]
    pub(crate) fn expired() -> Self {
        let until = Some(Arc::new(Mutex::new(Instant::now())));
        Self { until }
    }

    /// Whether an action may start now.
    pub(crate) fn may_act(&self) -> bool {
        self.until.as_ref().is_none_or(|until| Instant::now() < *until.lock())
    }
}

/// Namespaces that have an operator of their own. An operator for all namespaces does not reconcile
/// them.
pub(crate) struct OwnOperators {
    leases: Store<Lease>,
    /// by namespace: the lease's resource version, and when it was first seen
    seen: Mutex<HashMap<String, (String, Instant)>>,
}

impl OwnOperators {
    /// Their leases are all named [`NAMESPACE_LEASE`].
    pub(crate) fn new(leases: Store<Lease>) -> Self {
        Self { leases, seen: Mutex::default() }
    }

    /// Whether the namespace has an operator of its own that holds its lease. It counts from when
    /// this process saw the lease change.
    pub(crate) fn manage(&self, namespace: &str) -> bool {
        let key = ObjectRef::new(NAMESPACE_LEASE).within(namespace);
        let mut seen = self.seen.lock();
        let lease = self.leases.get(&key);
        let spec = lease.as_ref().and_then(|lease| lease.spec.as_ref());
        let holder = spec.and_then(|spec| spec.holder_identity.as_deref());
        let (Some(lease), Some(spec), Some(_)) =
            (&lease, spec, holder.filter(|holder| !holder.is_empty()))
        else {
            seen.remove(namespace);
            return false;
        };
        let version = lease.metadata.resource_version.clone().unwrap_or_default();
        let seconds = spec.lease_duration_seconds.unwrap_or_default();
        let duration = Duration::from_secs(seconds.try_into().unwrap_or_default());
        match seen.get(namespace) {
            Some((known, at)) if *known == version => at.elapsed() < duration,
            _ => {
                seen.insert(namespace.to_owned(), (version, Instant::now()));
                true
            }
        }
    }
}

/// Time for releasing the lease at the end: a few requests, less than the termination grace period
/// of a Pod.
const RELEASE: Duration = Duration::from_secs(5);

/// The lease while this process holds it. A task renews it.
#[derive(Debug)]
pub(crate) struct Held {
    until: Arc<Mutex<Instant>>,
    /// closes when the lease is lost
    renewing: tokio::task::JoinHandle<()>,
    api: Api<Lease>,
    name: String,
    identity: String,
}

impl Held {
    /// Waits until the lease is lost.
    pub(crate) async fn lost(&mut self) {
        let _ = (&mut self.renewing).await;
    }

    /// Releases the lease, so that another operator can take it at once. Call it after the last
    /// action.
    pub(crate) async fn release(self) {
        *self.until.lock() = Instant::now();
        self.renewing.abort();
        let _ = self.renewing.await;
        let release = async {
            let Some(mut lease) = self.api.get_opt(&self.name).await? else {
                return Ok(());
            };
            let spec = lease.spec.get_or_insert_default();
            if spec.holder_identity.as_ref() != Some(&self.identity) {
                return Ok(());
            }
            spec.holder_identity = None;
            let params = PostParams::default();
            self.api.replace(&self.name, &params, &lease).await?;
            tracing::info!("released the lease");
            Ok::<(), kube::Error>(())
        };
        match tokio::time::timeout(RELEASE, release).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => {
                tracing::warn!(error = answer(&error), "cannot release the lease; it will expire");
            }
            Err(_) => tracing::warn!("cannot release the lease in time; it will expire"),
        }
    }
}

/// Waits for the lease, however long that takes.
///
/// # Errors
/// The API server rejects the first read, for example because a permission is missing.
pub(crate) async fn acquire(
    client: Client,
    namespace: &str,
    flags: &Flags,
    identity: String,
) -> Result<(Leadership, Held), kube::Error> {
    let api: Api<Lease> = Api::namespaced(client, namespace);
    let mut holder = Holder {
        api: api.clone(),
        name: flags.leader_elect_name.clone(),
        identity: identity.clone(),
        lease_duration: flags.lease_duration(),
        seen: None,
        held: None,
        other: String::new(),
    };
    let retry = flags.leader_elect_retry_period;
    let deadline = flags.leader_elect_renew_deadline;
    // A connection to an API server on a lost node never fails, so an attempt must end early enough
    // for another one.
    let attempt_timeout = deadline / 2;
    let until = loop {
        let before = Instant::now();
        match tokio::time::timeout(attempt_timeout, holder.attempt()).await {
            Ok(Ok(true)) => break before + deadline,
            Ok(Ok(false)) => {}
            Ok(Err(kube::Error::Api(status))) if status.code == 403 => {
                return Err(kube::Error::Api(status));
            }
            Ok(Err(error)) => {
                tracing::warn!(error = answer(&error), "cannot read the lease; retrying");
            }
            Err(_) => tracing::warn!("cannot read the lease in time; retrying"),
        }
        tokio::time::sleep(retry).await;
    };
    let until = Arc::new(Mutex::new(until));
    let leadership = Leadership { until: Some(Arc::clone(&until)) };
    let held = Arc::clone(&until);
    let renewing = tokio::spawn(async move {
        loop {
            tokio::time::sleep(retry).await;
            let before = Instant::now();
            if before >= *until.lock() {
                tracing::error!("the lease was not renewed in time");
                return;
            }
            let left = *until.lock() - before;
            match tokio::time::timeout(left.min(attempt_timeout), holder.attempt()).await {
                Ok(Ok(true)) => *until.lock() = before + deadline,
                Ok(Ok(false)) => {
                    tracing::error!("another operator holds the lease");
                    *until.lock() = before;
                    return;
                }
                Ok(Err(error)) => {
                    tracing::warn!(error = answer(&error), "cannot renew the lease; retrying");
                }
                Err(_) => tracing::warn!("cannot renew the lease in time"),
            }
        }
    });
    let held = Held { until: held, renewing, api, name: flags.leader_elect_name.clone(), identity };
    Ok((leadership, held))
}

struct Holder {
    api: Api<Lease>,
    name: String,
    identity: String,
    lease_duration: Duration,
    /// the last resource version, and when it was first seen
    seen: Option<(String, Instant)>,
    /// as the last write left it; `None` if the result of that write is unknown
    held: Option<Lease>,
    /// the other holder that was logged last
    other: String,
}

impl Holder {
    /// Takes or renews the lease; `false`: another operator holds it.
    async fn attempt(&mut self) -> Result<bool, kube::Error> {
        // If the lease has not changed since the last write, a renewal is one request.
        if let Some(lease) = self.held.take() {
            match self.write(lease).await {
                Ok(false) => {}
                Err(kube::Error::Api(status)) if status.code == 404 => {}
                other => return other,
            }
        }
        let Some(lease) = self.api.get_opt(&self.name).await? else {
            let lease = Lease {
                metadata: ObjectMeta { name: Some(self.name.clone()), ..ObjectMeta::default() },
                spec: Some(self.spec(0)),
            };
            let answer = self.api.create(&PostParams::default(), &lease).await;
            return self.taken(answer);
        };
        let spec = lease.spec.clone().unwrap_or_default();
        let holder = spec.holder_identity.unwrap_or_default();
        let version = lease.metadata.resource_version.clone().unwrap_or_default();
        if holder != self.identity
            && !holder.is_empty()
            && !self.has_expired(&version, spec.lease_duration_seconds)
        {
            // `kubectl logs` of a Deployment picks any Pod, so a standby names the one that acts.
            if self.other != holder {
                tracing::info!(holder, "standing by while another operator holds the lease");
                self.other = holder;
            }
            return Ok(false);
        }
        self.write(lease).await
    }

    /// Writes this operator's name and the time, conditional on the resource version: of two
    /// operators that write, one gets a conflict.
    async fn write(&mut self, mut lease: Lease) -> Result<bool, kube::Error> {
        let old = lease.spec.take().unwrap_or_default();
        let ours = old.holder_identity.as_ref() == Some(&self.identity);
        let transitions = old.lease_transitions.unwrap_or_default();
        let mut new = self.spec(transitions.saturating_add(i32::from(!ours)));
        if let Some(acquired) = old.acquire_time.filter(|_| ours) {
            new.acquire_time = Some(acquired);
        }
        lease.spec = Some(new);
        let answer = self.api.replace(&self.name, &PostParams::default(), &lease).await;
        self.taken(answer)
    }

    fn taken(&mut self, answer: Result<Lease, kube::Error>) -> Result<bool, kube::Error> {
        match answer {
            Ok(lease) => {
                self.held = Some(lease);
                Ok(true)
            }
            Err(kube::Error::Api(status)) if status.code == 409 => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Whether another operator's lease has not changed for its whole duration.
    fn has_expired(&mut self, version: &str, seconds: Option<i32>) -> bool {
        let duration = seconds
            .and_then(|seconds| u64::try_from(seconds).ok())
            .map_or(self.lease_duration, Duration::from_secs);
        match &self.seen {
            Some((seen, at)) if seen == version => at.elapsed() >= duration,
            _ => {
                self.seen = Some((version.to_owned(), Instant::now()));
                false
            }
        }
    }

    fn spec(&self, transitions: i32) -> LeaseSpec {
        let now = MicroTime(Timestamp::now());
        LeaseSpec {
            holder_identity: Some(self.identity.clone()),
            lease_duration_seconds: i32::try_from(self.lease_duration.as_secs()).ok(),
            acquire_time: Some(now.clone()),
            renew_time: Some(now),
            lease_transitions: Some(transitions),
            ..LeaseSpec::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use kube::runtime::{reflector, watcher};
    use serde_json::json;

    use super::*;
    use crate::fixtures::api_server;

    #[tokio::test]
    async fn a_request_that_hangs_neither_keeps_a_standby_waiting_nor_costs_the_lease() {
        let (answering, _) = api_server(|_| None);
        let (count, mut requests) = tokio::sync::watch::channel(0);
        let service = tower::service_fn(move |request| {
            count.send_modify(|count| *count += 1);
            // The first read, and the first renewal after the second read and the creation.
            let hangs = [1, 4].contains(&*count.borrow());
            let answering = answering.clone();
            async move {
                if hangs {
                    std::future::pending::<()>().await;
                }
                answering.send(request).await
            }
        });
        let words = ["--leader-elect-renew-deadline=8", "--leader-elect-retry-period=1"];
        let flags = Flags::read(&words.map(str::to_owned), &|_| None).expect("valid flags");
        let acquired = acquire(Client::new(service, "a"), "a", &flags, "standby".to_owned());
        let acquired = tokio::time::timeout(Duration::from_secs(60), acquired).await;
        let (_, mut held) = acquired.expect("a second attempt").expect("the lease is free");
        tokio::select! {
            () = held.lost() => panic!("the lease is lost"),
            _ = requests.wait_for(|count| *count > 4) => {}
        }
    }

    #[test]
    fn a_namespace_is_left_to_its_own_operator_while_that_renews_its_lease() {
        let (leases, mut writer) = reflector::store::<Lease>();
        let operators = OwnOperators::new(leases);
        let mut write = |version: &str, holder: &str, seconds: i32| {
            let lease = json!({
                "metadata": {"name": NAMESPACE_LEASE, "namespace": "shop", "resourceVersion": version},
                "spec": {"holderIdentity": holder, "leaseDurationSeconds": seconds},
            });
            let lease = serde_json::from_value(lease).expect("a lease");
            writer.apply_watcher_event(&watcher::Event::Apply(lease));
        };
        assert!(!operators.manage("shop"));
        write("1", "a", 30);
        assert!(operators.manage("shop"));
        assert!(!operators.manage("other"));
        // Released.
        write("2", "", 30);
        assert!(!operators.manage("shop"));
        // Not renewed for its whole duration.
        write("3", "a", 0);
        assert!(operators.manage("shop"));
        assert!(!operators.manage("shop"));
        write("4", "a", 30);
        assert!(operators.manage("shop"));
    }
}
