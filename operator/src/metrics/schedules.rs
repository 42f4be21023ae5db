//! Prometheus metrics of backup schedules.

use std::collections::BTreeMap;
use std::sync::Arc;

use crd::Reason;
use metrics::{Computed, Registry, Series};
use parking_lot::Mutex;

/// By namespace and name of the schedule.
type ByName = BTreeMap<(String, String), Gauges>;

#[derive(Debug, Default)]
pub(crate) struct Schedules(Mutex<ByName>);

#[derive(Debug, Clone, Default)]
pub(crate) struct Gauges {
    pub(crate) cluster: String,
    pub(crate) failure: Option<Reason>,
    pub(crate) last_success_s: Option<u64>,
    pub(crate) archive_lag_s: Option<u64>,
}

impl Schedules {
    /// Declares the metrics, which are computed from the returned value.
    pub(crate) fn declare(registry: &mut Registry) -> Arc<Self> {
        let schedules = Arc::new(Self::default());
        Computed::via(&Arc::downgrade(&schedules), |schedules| schedules.0.lock().clone())
            .gauges(
                "quorate_operator_backup_schedule_failing",
                "1 while a backup has failed, is overdue or is lost, or the archive is behind or has a gap, with the reason.",
                ["namespace", "cluster", "schedule", "reason"],
                |schedules, series| {
                    for ((namespace, name), gauges) in schedules {
                        if let Some(reason) = gauges.failure {
                            series.add([namespace, &gauges.cluster, name, &reason.as_str()], 1);
                        }
                    }
                },
            )
            .gauges(
                "quorate_operator_backup_last_success_timestamp_seconds",
                "When the newest verified snapshot of a schedule was taken.",
                ["namespace", "cluster", "schedule"],
                by_schedule(|gauges| gauges.last_success_s),
            )
            .gauges(
                "quorate_operator_backup_archive_lag_seconds",
                "Age of the latest time that can be restored from the archive of revisions.",
                ["namespace", "cluster", "schedule"],
                by_schedule(|gauges| gauges.archive_lag_s),
            )
            .register(registry);
        schedules
    }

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
}

/// A series for each schedule that has the value.
fn by_schedule(value: fn(&Gauges) -> Option<u64>) -> impl Fn(&ByName, &mut Series<'_, '_, 3>) {
    move |schedules, series| {
        for ((namespace, name), gauges) in schedules {
            if let Some(value) = value(gauges) {
                series.add([namespace, &gauges.cluster, name], value);
            }
        }
    }
}
