//! Prometheus metrics of the operator.

pub(crate) mod schedules;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use crd::Reason;
use metrics::{Computed, IntCounter, IntCounterVec, Registry, Series};
use parking_lot::Mutex;

use self::schedules::Schedules;

/// By namespace and name.
type Clusters = BTreeMap<(String, String), ClusterGauges>;

#[derive(Debug)]
pub(crate) struct Metrics {
    reconciles: IntCounter,
    failures: IntCounter,
    acts: IntCounterVec,
    /// leases that this operator holds
    leases: Arc<AtomicU64>,
    clusters: Arc<Mutex<Clusters>>,
    pub(crate) schedules: Arc<Schedules>,
    registry: Registry,
}

/// The last reconciled state of one cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct ClusterGauges {
    pub(crate) voters: usize,
    pub(crate) healthy_voters: usize,
    pub(crate) ready: bool,
    pub(crate) available: bool,
    /// the reason of `status.blocked`
    pub(crate) blocked: Option<String>,
    /// reasons that need a person, see the condition `Stalled`
    pub(crate) stalled: Option<String>,
    pub(crate) certificates: Vec<Validity>,
}

/// When the certificate in a Secret is valid, in seconds since 1970.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Validity {
    pub(crate) secret: String,
    pub(crate) since_s: u64,
    pub(crate) until_s: u64,
}

/// A lease that is held. After its loss, another operator reports the clusters.
pub(crate) struct Leading<'a> {
    metrics: &'a Metrics,
    namespace: Option<&'a str>,
}

impl Drop for Leading<'_> {
    fn drop(&mut self) {
        self.metrics.leases.fetch_sub(1, Ordering::Relaxed);
        let stays = |namespace: &str| self.namespace.is_some_and(|lost| lost != namespace);
        let mut clusters = self.metrics.clusters.lock();
        clusters.retain(|(namespace, _), _| stays(namespace));
        self.metrics.schedules.retain_namespaces(stays);
    }
}

impl Default for Metrics {
    fn default() -> Self {
        let mut registry = Registry::default();
        let leases = Arc::new(AtomicU64::new(0));
        Computed::of(&leases)
            .gauge("quorate_operator_leader", "1 if this operator holds a lease.", |leases| {
                leases.load(Ordering::Relaxed) > 0
            })
            .register(&mut registry);
        Self {
            reconciles: registry
                .counter("quorate_operator_reconcile_total", "Reconciles of clusters."),
            failures: registry.counter(
                "quorate_operator_reconcile_errors_total",
                "Reconciles and actions that failed.",
            ),
            acts: registry.counters(
                "quorate_operator_actions_total",
                "Completed actions.",
                &["action"],
            ),
            leases,
            clusters: declare_clusters(&mut registry),
            schedules: Schedules::declare(&mut registry),
            registry,
        }
    }
}

impl Metrics {
    pub(crate) fn count_reconcile(&self) {
        self.reconciles.inc();
    }

    pub(crate) fn failure(&self) {
        self.failures.inc();
    }

    pub(crate) fn act(&self, kind: &'static str) {
        self.acts.with_label_values(&[kind]).inc();
    }

    /// Counts the lease for one namespace, or for all, until the result is dropped.
    pub(crate) fn lead<'a>(&'a self, namespace: Option<&'a str>) -> Leading<'a> {
        self.leases.fetch_add(1, Ordering::Relaxed);
        Leading { metrics: self, namespace }
    }

    pub(crate) fn cluster(&self, namespace: &str, name: &str, gauges: ClusterGauges) {
        self.clusters.lock().insert((namespace.to_owned(), name.to_owned()), gauges);
    }

    /// Marks a cluster that cannot be reconciled. `last` is for one that has no gauges yet.
    pub(crate) fn stall(&self, namespace: &str, name: &str, last: ClusterGauges, reason: Reason) {
        let mut clusters = self.clusters.lock();
        let key = (namespace.to_owned(), name.to_owned());
        let gauges = clusters.entry(key).or_insert(last);
        gauges.ready = false;
        gauges.stalled = Some(reason.as_str().to_owned());
    }

    pub(crate) fn forget(&self, namespace: &str, name: &str) {
        self.clusters.lock().remove(&(namespace.to_owned(), name.to_owned()));
    }

    /// The Prometheus text format.
    pub(crate) fn text(&self) -> String {
        self.registry.text()
    }
}

/// The output of `quorate-operator reference metrics`: all metrics, as Markdown.
pub(crate) fn metrics_reference() -> String {
    Metrics::default().registry.reference()
}

/// The series are computed from the returned map, so they end with the entry of their cluster.
fn declare_clusters(registry: &mut Registry) -> Arc<Mutex<Clusters>> {
    let clusters = Arc::new(Mutex::new(Clusters::new()));
    Computed::via(&Arc::downgrade(&clusters), |clusters| clusters.lock().clone())
        .gauges(
            "quorate_operator_cluster_voters",
            "Voting members of a cluster.",
            ["namespace", "cluster"],
            by_cluster(|gauges| gauges.voters),
        )
        .gauges(
            "quorate_operator_cluster_healthy_voters",
            "Voting members that are healthy.",
            ["namespace", "cluster"],
            by_cluster(|gauges| gauges.healthy_voters),
        )
        .gauges(
            "quorate_operator_cluster_ready",
            "1 if the condition Ready is true.",
            ["namespace", "cluster"],
            by_cluster(|gauges| usize::from(gauges.ready)),
        )
        .gauges(
            "quorate_operator_cluster_available",
            "1 if the condition Available is true.",
            ["namespace", "cluster"],
            by_cluster(|gauges| usize::from(gauges.available)),
        )
        .gauges(
            "quorate_operator_cluster_blocked",
            "1 while the next step of a cluster is blocked, with the reason.",
            ["namespace", "cluster", "reason"],
            by_reason(|gauges| gauges.blocked.as_deref()),
        )
        .gauges(
            "quorate_operator_cluster_stalled",
            "1 while a cluster needs a person, with the reason.",
            ["namespace", "cluster", "reason"],
            by_reason(|gauges| gauges.stalled.as_deref()),
        )
        .gauges(
            "quorate_operator_certificate_not_before_timestamp_seconds",
            "When the certificate in a Secret of a cluster became valid.",
            ["namespace", "cluster", "secret"],
            by_secret(|validity| validity.since_s),
        )
        .gauges(
            "quorate_operator_certificate_not_after_timestamp_seconds",
            "When the certificate in a Secret of a cluster expires.",
            ["namespace", "cluster", "secret"],
            by_secret(|validity| validity.until_s),
        )
        .register(registry);
    clusters
}

fn by_cluster(value: fn(&ClusterGauges) -> usize) -> impl Fn(&Clusters, &mut Series<'_, '_, 2>) {
    move |clusters, series| {
        for ((namespace, name), gauges) in clusters {
            series.add([namespace, name], value(gauges));
        }
    }
}

/// A series with the value 1 for each cluster that has a reason.
fn by_reason(
    reason: fn(&ClusterGauges) -> Option<&str>,
) -> impl Fn(&Clusters, &mut Series<'_, '_, 3>) {
    move |clusters, series| {
        for ((namespace, name), gauges) in clusters {
            if let Some(reason) = reason(gauges) {
                series.add([namespace, name, &reason], 1);
            }
        }
    }
}

fn by_secret(value: fn(&Validity) -> u64) -> impl Fn(&Clusters, &mut Series<'_, '_, 3>) {
    move |clusters, series| {
        for ((namespace, name), gauges) in clusters {
            for validity in &gauges.certificates {
                series.add([namespace, name, &validity.secret], value(validity));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_counted_can_be_read() {
        let metrics = Metrics::default();
        metrics.count_reconcile();
        metrics.act("MemberPromote");
        metrics.cluster(
            "shop",
            "orders",
            ClusterGauges {
                voters: 3,
                healthy_voters: 2,
                blocked: Some("QuorumUnsafe".to_owned()),
                ..ClusterGauges::default()
            },
        );
        let text = metrics.text();
        for line in [
            "quorate_operator_reconcile_total 1",
            "quorate_operator_actions_total{action=\"MemberPromote\"} 1",
            "quorate_operator_cluster_healthy_voters{namespace=\"shop\",cluster=\"orders\"} 2",
            "quorate_operator_cluster_blocked{namespace=\"shop\",cluster=\"orders\",reason=\"QuorumUnsafe\"} 1",
        ] {
            assert!(text.lines().any(|found| found == line), "{line} is not in\n{text}");
        }
        let odd = ClusterGauges { blocked: Some("a\"\n\\".to_owned()), ..ClusterGauges::default() };
        metrics.stall("shop", "odd", odd, Reason::InternalError);
        for reason in [r#"a\"\n\\"#, "InternalError"] {
            let line = format!("cluster=\"odd\",reason=\"{reason}\"}} 1\n");
            assert!(metrics.text().contains(&line), "{line}");
        }
        metrics.forget("shop", "orders");
        assert!(!metrics.text().contains("orders"));
    }
}
