//! Formats the report as text, with the verdict at its end, where a terminal shows it.

use std::fmt::Write as _;

use migration::way_out::WayOut;
use migration::{Access, Cluster, Finding, Member, Method, Observed, Report, Token, Verdict};

use crate::output::{cell, line};

/// The way in. `way_out` is that of a cluster that has moved.
pub(super) fn render(report: &Report, way_out: Option<&WayOut>, observed: &Observed) -> String {
    let mut text = String::new();
    if let Some(cluster) = &report.cluster {
        summary(cluster, observed, &mut text);
    }
    findings("findings", report, &mut text);
    if let Some(way_out) = way_out {
        let series = way_out.target.series.major_minor();
        let state = way_out.report.verdict.as_str().replace('_', " ");
        let head =
            format!("the way back to etcd {series}: {state}; --to-etcd={series} prints its steps");
        findings(&head, &way_out.report, &mut text);
    }
    verdict(report, "Quorate", &mut text);
    let members = report.cluster.iter().flat_map(|cluster| &cluster.members);
    let mut statuses = members.filter_map(|member| member.status.as_ref());
    if report.verdict == Verdict::Moved && statuses.any(|status| status.holds_version) {
        text.push_str("  to finish, restart each member without --hold-cluster-version\n");
    }
    text
}

pub(super) fn render_way_out(way_out: &WayOut, observed: &Observed) -> String {
    let report = &way_out.report;
    let mut text = String::new();
    if let Some(cluster) = &report.cluster {
        summary(cluster, observed, &mut text);
    }
    findings("findings", report, &mut text);
    verdict(report, "etcd", &mut text);
    text
}

fn findings(head: &str, report: &Report, text: &mut String) {
    if !report.findings.is_empty() {
        let _ = writeln!(text, "{head}");
        for (number, found) in (1..).zip(&report.findings) {
            finding(number, found, report, text);
        }
        text.push('\n');
    }
}

fn summary(cluster: &Cluster, observed: &Observed, text: &mut String) {
    let version = cluster.version.map(|version| version.major_minor());
    let auth = match &observed.access {
        Access::Open => "off",
        Access::Granted(login) => match login.token {
            Some(Token::Simple) => "on, with simple tokens",
            Some(Token::Jwt { .. }) => "on, with JSON Web Tokens",
            None => "on",
        },
        _ => "unknown",
    };
    let version = version.as_deref().unwrap_or("unknown");
    let _ = writeln!(text, "cluster {:x}, version {version}, auth {auth}\n", cluster.id);
    let head =
        ["member", "name", "role", "program", "database", "quota", "peer URLs", "round trip"];
    let mut rows = vec![head.map(str::to_owned)];
    rows.extend(cluster.members.iter().map(|member| row(member, cluster)));
    explain::columns(&rows, text);
    text.push('\n');
}

fn row(member: &Member, cluster: &Cluster) -> [String; 8] {
    let listed = &member.listed;
    let status = member.status.as_ref();
    let role = if listed.is_learner {
        "learner"
    } else if cluster.leader == Some(listed.id) {
        "leader"
    } else {
        "voter"
    };
    let cells = [
        Some(listed.id.to_string()),
        Some(listed.name.clone()).filter(|name| !name.is_empty()),
        Some(role.to_owned()),
        status.map(|status| {
            if status.is_quorate {
                format!("quorate (etcd {})", status.version)
            } else {
                format!("etcd {}", status.version)
            }
        }),
        status.map(|status| readable::size(status.database_bytes)),
        status.and_then(|status| match u64::try_from(status.quota_bytes) {
            Ok(0) => None,
            Ok(quota) => Some(readable::size(quota)),
            Err(_) => Some("none".to_owned()),
        }),
        Some(listed.peer_urls.join(",")),
        member.round_trip_us.map(|us| format!("{:.1} ms", us as f64 / 1e3)),
    ];
    cells.map(|content| cell(content.as_deref().unwrap_or("-")))
}

fn finding(number: usize, finding: &Finding, report: &Report, text: &mut String) {
    let code = finding.code;
    let mut head = format!("{} {}", code.severity().as_str(), code.as_str());
    if let Some(method) = code.method().filter(|_| report.methods.len() > 1) {
        let _ = write!(head, " ({} only)", method.as_str());
    }
    if let Some(cluster) = report.cluster.as_ref().filter(|_| !finding.members.is_empty()) {
        let names: Vec<String> = finding.members.iter().map(|id| cluster.name(*id)).collect();
        let _ = write!(head, ": {}", names.join(", "));
    }
    let number = format!("  {number}. ");
    let indent = " ".repeat(number.len());
    line(&number, &head, text);
    line(&indent, &finding.message, text);
    line(&indent, &format!("do: {}", finding.next_step), text);
}

/// `program` is that to which the cluster moves.
fn verdict(report: &Report, program: &str, text: &mut String) {
    let meaning = match report.verdict {
        Verdict::Ready(_) => &format!("ready; the cluster can move to {program}"),
        Verdict::Moved => &format!("moved; all members run {program}"),
        Verdict::NotYet => "not yet; resolve the blockers, and check again",
        Verdict::SnapshotOnly => "only from a snapshot, or after an upgrade of etcd",
        Verdict::Unknown => "unknown; the cluster could not be examined",
    };
    let _ = writeln!(text, "verdict: {meaning}");
    if !matches!(report.verdict, Verdict::Ready(_) | Verdict::NotYet) {
        return;
    }
    for (method, is_possible) in &report.methods {
        let state = if !is_possible {
            format!("blocked by {}", blockers(report, *method))
        } else if report.verdict == Verdict::Ready(*method) {
            "possible, recommended".to_owned()
        } else {
            "possible".to_owned()
        };
        let _ = writeln!(text, "  {:<8}  {state}", method.as_str());
    }
    if let Verdict::Ready(method) = report.verdict {
        let _ = writeln!(text, "\nprocedure ({})", method.as_str());
        for (number, step) in (1..).zip(&report.procedure) {
            line(&format!("  {number}. "), step, text);
        }
    }
}

fn blockers(report: &Report, method: Method) -> String {
    let blockers = report.findings.iter().filter(|finding| finding.blocks(method));
    let mut codes: Vec<&str> = blockers.map(|finding| finding.code.as_str()).collect();
    codes.dedup();
    codes.join(", ")
}
