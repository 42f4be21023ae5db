//! `status.tls`: when clients need a restart after a change of the authority.

use ::certificates::Rollover;
use crd::{CLIENTS_RESTARTED_ANNOTATION, QuorateCluster, Time, TlsStatus};
use k8s_openapi::jiff::Timestamp;
use kube::ResourceExt as _;

use crate::clock::{ms, time};

/// The begin of the year 9999. A `Timestamp` ends before the last day that a certificate can name.
const TIME_MAX_S: u64 = 253_370_764_800;

/// The time in the annotation with which a user confirms the restart of all clients.
pub(super) fn clients_restarted_s(cluster: &QuorateCluster) -> Option<u64> {
    let text = cluster.annotations().get(CLIENTS_RESTARTED_ANNOTATION)?;
    let at: Timestamp = text.trim().parse().ok()?;
    Some(ms(&Time(at)) / 1000)
}

pub(super) fn rollover_status(cluster: &QuorateCluster, rollover: &Rollover) -> TlsStatus {
    let at = |time_s: u64| time(time_s.min(TIME_MAX_S) * 1000);
    let changed_at = at(rollover.complete_s);
    let restart_by = rollover.restart_by_s.map(at);
    let trusted_until = rollover.trusted_until_s.map(at);
    let mut parts = vec!["the certificate authority has changed".to_owned()];
    if let Some(Time(by)) = &restart_by {
        parts.push(format!(
            "restart clients that read ca.crt only at their start after {} and before {by}",
            changed_at.0
        ));
    }
    if rollover.keeps_certificate {
        parts.push(format!(
            "until then the members keep their old certificate, so clients need both authorities, as in Secret {}",
            manifests::client_secret_name(&cluster.name_any())
        ));
    }
    if let Some(Time(until)) = &trusted_until {
        parts.push(format!("certificates of the old authority are accepted until {until}"));
    }
    let annotation = CLIENTS_RESTARTED_ANNOTATION;
    let is_set = cluster.annotations().contains_key(annotation);
    parts.push(match clients_restarted_s(cluster) {
        None if is_set => format!(
            "the annotation {annotation} is ignored, because it is not a time such as {}",
            changed_at.0
        ),
        _ => format!(
            "when all clients were restarted, set the annotation {annotation}={} to complete the change",
            changed_at.0
        ),
    });
    TlsStatus {
        authority_changed_at: Some(changed_at),
        restart_clients_by: restart_by,
        old_authority_trusted_until: trusted_until,
        message: parts.join("; "),
    }
}
