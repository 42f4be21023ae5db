//! Prometheus metrics of backup schedules.

use std::collections::BTreeMap;

use crd::Reason;
use metrics::Text;
use parking_lot::Mutex;

/// By namespace and name of the schedule.
#[derive(Debug, Default)]
pub(crate) struct Schedules(Mutex<BTreeMap<(String, String), Gauges>>);

#[derive(Debug, Default)]
pub(crate) struct Gauges {
    pub(crate) cluster: String,
    pub(crate) failure: Option<Reason>,
    pub(crate) last_success_s: Option<u64>,
    pub(crate) archive_lag_s: Option<u64>,
}

impl Schedules {
    pub(crate) fn set(&self, namespace: String, name: String, gauges: Gauges) {
        self.0.lock().insert((namespace, name), gauges);
    }

    /// Marks a schedule that cannot be reconciled.
    pub(crate) fn fail(&self, schedule: &crd::QuorateBackupSchedule, reason: Reason) {
        let meta = schedule.metadata.clone();
        let key = (meta.namespace.unwrap_or_default(), meta.name.unwrap_or_default());
        let mut schedules = self.0.lock();
        let gauges = schedules.entry(key).or_default();
        gauges.cluster.clone_from(&schedule.spec.cluster_name);
        gauges.failure = Some(reason);
    }

    pub(crate) fn forget(&self, namespace: &str, name: &str) {
        self.0.lock().remove(&(namespace.to_owned(), name.to_owned()));
    }

    pub(crate) fn retain_namespaces(&self, stays: impl Fn(&str) -> bool) {
        self.0.lock().retain(|(namespace, _), _| stays(namespace));
    }

    pub(crate) fn write(&self, text: &mut Text) {
        let schedules = self.0.lock();
        let mut gauge = |name, help, value: fn(&Gauges) -> Option<(String, u64)>| {
            let values = schedules.iter().filter_map(|((namespace, name), gauges)| {
                let (more, value) = value(gauges)?;
                let cluster = &gauges.cluster;
                let labels = format!(
                    "namespace=\"{namespace}\",cluster=\"{cluster}\",schedule=\"{name}\"{more}"
                );
                Some((labels, value))
            });
            text.labelled(name, "gauge", help, &values.collect::<Vec<_>>());
        };
        gauge(
            "quorate_operator_backup_schedule_failing",
            "1 while a backup has failed, is overdue or is lost, or the archive is behind or has a gap, with the reason.",
            |gauges| Some((format!(",reason=\"{}\"", gauges.failure?.as_str()), 1)),
        );
        gauge(
            "quorate_operator_backup_last_success_timestamp_seconds",
            "When the newest verified snapshot of a schedule was taken.",
            |gauges| Some((String::new(), gauges.last_success_s?)),
        );
        gauge(
            "quorate_operator_backup_archive_lag_seconds",
            "Age of the latest time that can be restored from the archive of revisions.",
            |gauges| Some((String::new(), gauges.archive_lag_s?)),
        );
    }
}
