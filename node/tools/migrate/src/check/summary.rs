//! The report for the operator: JSON that fits into the termination message of a container.

use migration::{Access, Code, Observed, Report, Token};
use serde_json::{Value, json};

/// The kubelet keeps 4096 bytes for each container, and 12 KiB for all containers of a Pod.
const BYTES_MAX: usize = 3000;

/// Of a message, which may quote a member.
const MESSAGE_CHARS_MAX: usize = 400;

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
    let mut summary = json!({
        "verdict": report.verdict.as_str(),
        "clusterID": cluster.map(|cluster| format!("{:016x}", cluster.id)),
        "clusterVersion": cluster.and_then(|cluster| Some(cluster.version?.major_minor())),
        "memberIDs": members().map(|member| format!("{:016x}", member.listed.id.0)).collect::<Value>(),
        "hasQuorate": members().any(migration::Member::runs_quorate),
        "hasAuth": login.is_some(),
        "hasJWT": token.map(|token| matches!(token, Token::Jwt { .. })),
        "databaseBytes": statuses().map(|status| status.database_bytes).max(),
        "quotaBytes": statuses().map(|status| status.quota_bytes).max(),
    });
    // The operator compares the size with that of its volumes.
    let findings = report.findings.iter().filter(|finding| finding.code != Code::DiskUnchecked);
    let mut kept = Vec::new();
    for finding in findings {
        let names = cluster.into_iter().flat_map(|cluster| {
            let ids = finding.members.iter();
            ids.map(|id| format!("{}: ", cluster.name(*id)))
        });
        let message = names.collect::<String>() + &finding.message;
        kept.push(json!({
            "severity": finding.code.severity().as_str(),
            "code": finding.code.as_str(),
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
