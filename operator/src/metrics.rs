//! Prometheus metrics of the operator.

pub(crate) mod schedules;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};

use crd::Reason;
use metrics::Text;
use parking_lot::Mutex;

#[derive(Debug, Default)]
pub(crate) struct Metrics {
    reconciles: AtomicU64,
    failures: AtomicU64,
    /// leases that this operator holds
    leases: AtomicU64,
    /// by kind of action
    acts: Mutex<BTreeMap<&'static str, u64>>,
    /// by namespace and name of the cluster
    clusters: Mutex<BTreeMap<(String, String), ClusterGauges>>,
    pub(crate) schedules: crate::metrics::schedules::Schedules,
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

impl Metrics {
    pub(crate) fn count_reconcile(&self) {
        self.reconciles.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn failure(&self) {
        self.failures.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn act(&self, kind: &'static str) {
        *self.acts.lock().entry(kind).or_default() += 1;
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
        let mut text = Text::default();
        text.counter(
            "quorate_operator_reconcile_total",
            "Reconciles of clusters.",
            self.reconciles.load(Ordering::Relaxed),
        );
        text.counter(
            "quorate_operator_reconcile_errors_total",
            "Reconciles and actions that failed.",
            self.failures.load(Ordering::Relaxed),
        );
        text.gauge(
            "quorate_operator_leader",
            "1 if this operator holds a lease.",
            u64::from(self.leases.load(Ordering::Relaxed) > 0),
        );
        let acts = self.acts.lock();
        let acts: Vec<_> =
            acts.iter().map(|(kind, count)| (format!("action=\"{kind}\""), *count)).collect();
        text.labelled("quorate_operator_actions_total", "counter", "Completed actions.", &acts);
        let clusters = self.clusters.lock();
        let mut gauge = |name, help, value: &dyn Fn(&ClusterGauges) -> Option<(String, u64)>| {
            let values: Vec<_> = clusters
                .iter()
                .filter_map(|((namespace, name), gauges)| {
                    let (more, value) = value(gauges)?;
                    let labels = format!("namespace=\"{namespace}\",cluster=\"{name}\"{more}");
                    Some((labels, value))
                })
                .collect();
            text.labelled(name, "gauge", help, &values);
        };
        let number = |value| Some((String::new(), value));
        let reason = |reason: Option<&str>| Some((format!(",reason=\"{}\"", escaped(reason?)), 1));
        gauge("quorate_operator_cluster_voters", "Voting members of a cluster.", &|gauges| {
            number(gauges.voters as u64)
        });
        gauge(
            "quorate_operator_cluster_healthy_voters",
            "Voting members that are healthy.",
            &|gauges| number(gauges.healthy_voters as u64),
        );
        gauge("quorate_operator_cluster_ready", "1 if the condition Ready is true.", &|gauges| {
            number(u64::from(gauges.ready))
        });
        gauge(
            "quorate_operator_cluster_available",
            "1 if the condition Available is true.",
            &|gauges| number(u64::from(gauges.available)),
        );
        gauge(
            "quorate_operator_cluster_blocked",
            "1 while the next step of a cluster is blocked, with the reason.",
            &|gauges| reason(gauges.blocked.as_deref()),
        );
        gauge(
            "quorate_operator_cluster_stalled",
            "1 while a cluster needs a person, with the reason.",
            &|gauges| reason(gauges.stalled.as_deref()),
        );
        let mut since = Vec::new();
        let mut until = Vec::new();
        for ((namespace, name), gauges) in clusters.iter() {
            for certificate in &gauges.certificates {
                let secret = escaped(&certificate.secret);
                let labels =
                    format!("namespace=\"{namespace}\",cluster=\"{name}\",secret=\"{secret}\"");
                since.push((labels.clone(), certificate.since_s));
                until.push((labels, certificate.until_s));
            }
        }
        text.labelled(
            "quorate_operator_certificate_not_before_timestamp_seconds",
            "gauge",
            "When the certificate in a Secret of a cluster became valid.",
            &since,
        );
        text.labelled(
            "quorate_operator_certificate_not_after_timestamp_seconds",
            "gauge",
            "When the certificate in a Secret of a cluster expires.",
            &until,
        );
        self.schedules.write(&mut text);
        text.finish()
    }
}

/// The value of a label from a spec or a status. One malformed line would fail the whole scrape.
fn escaped(value: &str) -> String {
    let value = value.replace('\\', r"\\").replace('"', r#"\""#);
    value.replace('\n', r"\n")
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
