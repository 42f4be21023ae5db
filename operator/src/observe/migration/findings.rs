//! What the owner must know about a source before its migration begins.

use api::etcdserverpb as pb;

use super::{names, release, settings};
use crate::cluster::objects::ClusterObjects;

/// The reasons not to begin that concern the clients and the objects around the source. A migration
/// that has begun has none, so also one of an operator that lacked these rules goes on.
pub(super) fn obstacles(objects: &ClusterObjects, members: &[pb::Member]) -> Vec<String> {
    if !objects.awaits_source() {
        return Vec::new();
    }
    let mut found = objects.migration.surroundings.errors.clone();
    found.extend(release::obstacles(objects));
    // A misspelt Service has its own obstacle, which must come first.
    if objects.migration.services.iter().all(|(_, service)| matches!(service, Ok(Some(_)))) {
        found.extend(names::obstacle(objects, members));
    }
    found
}

/// The findings of the check and the operator's own warnings, each after its severity.
pub(crate) fn of_source(objects: &ClusterObjects) -> Vec<String> {
    let Some(report) = objects.check_report() else {
        return Vec::new();
    };
    let findings = report.findings.iter();
    let findings = findings.filter(|finding| !settings::replaces(objects, &report, &finding.code));
    let mut found: Vec<String> =
        findings.map(|finding| format!("{}: {}", finding.severity, finding.text())).collect();
    let warnings = names::reminder(objects).into_iter().chain(release::warnings(objects));
    let warnings = warnings.chain(settings::warning(objects, &report));
    let at = found.iter().take_while(|text| text.starts_with("blocker")).count();
    found.splice(at..at, warnings.map(|warning| format!("warning: {warning}")));
    found
}
