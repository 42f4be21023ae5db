//! Formats the report as JSON. `docs/migrate/check.md` describes the format, which is stable: keys
//! may be added.

use migration::way_out::WayOut;
use migration::{Access, Cluster, Finding, Member, Method, Observed, Report, Token, Verdict};
use serde_json::{Value, json};

/// Must be raised when a key is removed or changes its meaning.
const VERSION: u32 = 1;

pub(super) fn render(report: &Report, way_out: Option<&WayOut>, observed: &Observed) -> String {
    let recommended = match report.verdict {
        Verdict::Ready(method) => Some(method.as_str()),
        _ => None,
    };
    let methods = report.methods.iter();
    let methods = methods
        .map(|(method, is_possible)| json!({"method": method.as_str(), "possible": is_possible}));
    let value = json!({
        "version": VERSION,
        "verdict": report.verdict.as_str(),
        "methods": methods.collect::<Value>(),
        "recommended": recommended,
        "procedure": report.procedure,
        "auth": auth(&observed.access),
        "cluster": report.cluster.as_ref().map(cluster),
        "findings": report.findings.iter().map(finding).collect::<Value>(),
        "to_etcd": way_out.map(to_etcd),
    });
    crate::output::json(&value)
}

fn to_etcd(way_out: &WayOut) -> Value {
    let flags = way_out.flags.iter().map(|(member, flags)| {
        json!({
            "member": member.to_string(),
            "needed": flags.needed,
            "to_copy": flags.to_copy,
            "lost": flags.lost,
        })
    });
    json!({
        "version": way_out.target.series.major_minor(),
        "verdict": way_out.report.verdict.as_str(),
        "flags": flags.collect::<Value>(),
    })
}

fn auth(access: &Access) -> Value {
    let (enabled, login) = match access {
        Access::Open => (Some(false), None),
        Access::Granted(login) => (Some(true), Some(login)),
        Access::Required | Access::Rejected => (Some(true), None),
        Access::Unknown(_) => (None, None),
    };
    let token = login.and_then(|login| login.token.as_ref());
    json!({
        "enabled": enabled,
        "root": login.map(|login| login.is_root),
        "token": token.map(|token| match token {
            Token::Simple => "simple",
            Token::Jwt { .. } => "jwt",
        }),
    })
}

fn cluster(cluster: &Cluster) -> Value {
    json!({
        "cluster_id": format!("{:x}", cluster.id),
        "cluster_version": cluster.version.map(|version| version.major_minor()),
        "leader": cluster.leader.map(|id| id.to_string()),
        "members": cluster.members.iter().map(member).collect::<Value>(),
    })
}

fn member(member: &Member) -> Value {
    let listed = &member.listed;
    let status = member.status.as_ref();
    json!({
        "id": listed.id.to_string(),
        "name": listed.name,
        "role": if listed.is_learner { "learner" } else { "voter" },
        "peer_urls": listed.peer_urls,
        "client_urls": listed.client_urls,
        "program": status.map(|status| if status.is_quorate { "quorate" } else { "etcd" }),
        "version": status.map(|status| &status.version),
        "database_bytes": status.map(|status| status.database_bytes),
        "database_used_bytes": status.map(|status| status.database_used_bytes),
        "quota_bytes": status.map(|status| status.quota_bytes).filter(|quota| *quota != 0),
        "round_trip_us": member.round_trip_us,
    })
}

fn finding(finding: &Finding) -> Value {
    json!({
        "severity": finding.code.severity().as_str(),
        "code": finding.code.as_str(),
        "method": finding.code.method().map(Method::as_str),
        "members": finding.members.iter().map(ToString::to_string).collect::<Value>(),
        "message": finding.message,
        "next_step": finding.next_step,
    })
}
