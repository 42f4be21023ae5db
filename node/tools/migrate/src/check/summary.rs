//! The report for the operator: JSON that fits into the termination message of a container.

use std::collections::BTreeMap;

use migration::{Access, Cause, Code, Observed, Report, Token};
use serde_json::{Value, json};

/// The kubelet keeps 4096 bytes for each container, and 12 KiB for all containers of a Pod.
const BYTES_MAX: usize = 3000;

/// Of a message, which may quote a member.
const MESSAGE_CHARS_MAX: usize = 400;

/// Longer settings would leave no room for the blockers; they then have only their finding.
const SETTINGS_BYTES_MAX: usize = 800;

/// The findings that do not fit are left out, the least severe first.
pub(super) fn render(report: &Report, observed: &Observed) -> String {
    let cluster = report.cluster.as_ref();
    let members = || cluster.into_iter().flat_map(|cluster| &cluster.members);
    let statuses = || members().filter_map(|member| member.status.as_ref());
    let login = match &observed.access {
        Access::Granted(login) => Some(login),
        _ => None,
    };
    let token = login.and_then(|login| login.token.as_ref());
    let mut ports = cluster.into_iter().flat_map(|cluster| migration::ports_of(observed, cluster));
    let flags = statuses().filter_map(|status| status.flags.as_ref());
    let settings: BTreeMap<_, _> = flags.flat_map(|flags| &flags.settings).collect();
    let settings = json!(settings);
    let mut summary = json!({
        "verdict": report.verdict.as_str(),
        "clusterID": cluster.map(|cluster| format!("{:016x}", cluster.id)),
        "clusterVersion": cluster.and_then(|cluster| Some(cluster.version?.major_minor())),
        "memberIDs": members().map(|member| format!("{:016x}", member.listed.id.0)).collect::<Value>(),
        "hasQuorate": members().any(migration::Member::runs_quorate),
        "hasAuth": login.is_some(),
        "hasJWT": token.map(|token| matches!(token, Token::Jwt { .. })),
        "databaseBytes": cluster.and_then(migration::Cluster::largest_database_bytes),
        "quotaBytes": statuses().map(|status| status.quota_bytes).max(),
        "hasClientTLS": ports.any(|port| port.tls.is_some()),
        "settings": (settings.to_string().len() <= SETTINGS_BYTES_MAX).then_some(settings),
    });
    // The operator compares the size with its volumes and the names with its Services, and starts no
    // member with the command line of an old one. Every cluster has the note on memory, so it would
    // take the room of findings about this one.
    let omitted = [
        Code::DiskUnchecked,
        Code::MemoryUnchecked,
        Code::NamesEnd,
        Code::FlagRejected,
        Code::FlagWarning,
    ];
    let findings = report.findings.iter().filter(|finding| !omitted.contains(&finding.code));
    let mut kept = Vec::new();
    for finding in findings {
        let names = cluster.into_iter().flat_map(|cluster| {
            let ids = finding.members.iter();
            ids.map(|id| cluster.name(*id))
        });
        let names = names.collect::<Vec<_>>().join(", ");
        let separator = if names.is_empty() { "" } else { ": " };
        let message = format!("{names}{separator}{}", finding.message);
        kept.push(json!({
            "severity": finding.code.severity().as_str(),
            "code": finding.code.as_str(),
            "cause": finding.cause.map(Cause::as_str),
            "message": message.chars().take(MESSAGE_CHARS_MAX).collect::<String>(),
            "nextStep": finding.next_step,
        }));
    }
    loop {
        summary["findings"] = kept.clone().into();
        let text = summary.to_string();
        if text.len() <= BYTES_MAX || kept.pop().is_none() {
            return text;
        }
    }
}
