//! Formats the report as text.

use std::fmt::Write as _;

use health::Cause;
use quorum::{Answer, Health, Step, Verdict};

use crate::format::columns;
use crate::observed::{Disk, Found, Listed, Program};
use crate::report::{Cluster, Member, Report};

pub(crate) fn render(report: &Report) -> String {
    let mut text = String::new();
    for cluster in &report.clusters {
        of_cluster(cluster, report, &mut text);
        text.push('\n');
    }
    crate::access::write_table(&report.restricted, &mut text);
    for disk in &report.disks {
        of_disk(disk, &mut text);
        text.push('\n');
    }
    if report.findings.is_empty() {
        text.push_str("nothing looks wrong\n");
        return text;
    }
    text.push_str("what looks wrong, and what to do\n");
    for (number, finding) in (1..).zip(&report.findings) {
        let _ = writeln!(text, "  {number}. {}: {}", finding.severity.word(), finding.message);
        let _ = writeln!(text, "     do: {}", finding.remedy);
    }
    text
}

fn of_cluster(cluster: &Cluster, report: &Report, text: &mut String) {
    let _ = writeln!(text, "cluster {:x}", cluster.id);
    let _ = writeln!(text, "  quorum  {}", quorum(cluster));
    let leader = match cluster.leader {
        Some(leader) if cluster.can_commit => {
            format!("{} in term {}", cluster.name(leader), cluster.term)
        }
        Some(leader) if cluster.has_leader => {
            format!("{} in term {}, but no write commits", cluster.name(leader), cluster.term)
        }
        Some(leader) => {
            format!("none; the last one was {} in term {}", cluster.name(leader), cluster.term)
        }
        None => format!("none in term {}", cluster.term),
    };
    let _ = writeln!(text, "  leader  {leader}");
    let alarms: Vec<String> = cluster
        .alarms
        .iter()
        .map(|alarm| format!("{} of {}", alarm.kind, cluster.name(alarm.member)))
        .collect();
    let alarms = if alarms.is_empty() { "none".to_owned() } else { alarms.join(", ") };
    let _ = writeln!(text, "  alarms  {alarms}\n");

    table(cluster, report, text);
    memberships(cluster, text);
    steps(cluster, text);
}

fn quorum(cluster: &Cluster) -> String {
    let now = &cluster.quorum;
    let tolerance = match (now.healthy.len() < now.need(), cluster.failures_tolerated) {
        (true, _) if now.healthy.len() + cluster.damaged_voters >= now.need() => {
            "the quorum depends on voters that doubt their data".to_owned()
        }
        (true, _) => "the quorum is lost".to_owned(),
        (false, 0) => "tolerates no failure".to_owned(),
        (false, 1) => "tolerates 1 failure".to_owned(),
        (false, many) => format!("tolerates {many} failures"),
    };
    format!(
        "{} {}, {} healthy, {} needed: {tolerance}",
        now.voters,
        if now.voters == 1 { "voter" } else { "voters" },
        now.healthy.len(),
        now.need()
    )
}

fn table(cluster: &Cluster, report: &Report, text: &mut String) {
    let mut rows = vec![
        [
            "member", "name", "role", "health", "endpoint", "program", "leader", "term", "applied",
            "behind", "database",
        ]
        .map(str::to_owned),
    ];
    for member in &cluster.members {
        rows.push(row(member, report));
    }
    columns(&rows, text);
    text.push('\n');
}

fn row(member: &Member, report: &Report) -> [String; 11] {
    let unknown = || "-".to_owned();
    let answer = member.answer.as_ref();
    let of = |value: Option<String>| value.unwrap_or_else(unknown);
    [
        format!("{:x}", member.listed.id),
        if member.listed.name.is_empty() { unknown() } else { member.listed.name.clone() },
        role(&member.listed).to_owned(),
        health(member, report),
        of(member
            .endpoint
            .clone()
            .or_else(|| member.failures.first().map(|(endpoint, _)| endpoint.clone()))),
        of(answer.map(|answer| match answer.program {
            Program::Quorate => format!("quorate (etcd {})", answer.version),
            Program::Etcd => format!("etcd {}", answer.version),
            Program::Unknown => answer.version.clone(),
        })),
        of(answer.map(|answer| match answer.leader {
            0 => "none".to_owned(),
            leader => format!("{leader:x}"),
        })),
        of(answer.map(|answer| answer.term.to_string())),
        of(answer.map(|answer| answer.applied.to_string())),
        of(member.behind.map(|behind| behind.to_string())),
        of(answer.map(|answer| readable::size(u64::try_from(answer.database_bytes).unwrap_or(0)))),
    ]
}

/// The verdict on a member in a few words: the names of its causes, if it has any.
pub(crate) fn health(member: &Member, report: &Report) -> String {
    let findings = report.findings.iter().filter(|found| found.member == Some(member.listed.id));
    let mut words: Vec<String> =
        findings.filter_map(|found| Some(found.cause.as_ref()?.name().to_owned())).collect();
    match member.health {
        Health::Healthy => words.insert(0, "healthy".to_owned()),
        Health::Unhealthy(reason) if words.is_empty() => words.push(reason.to_string()),
        Health::Unhealthy(_) => {}
    }
    // The findings about these name no member.
    for cause in [Cause::NoQuorum, Cause::NothingCommits] {
        if member.answer.as_ref().is_some_and(|answer| answer.reports(cause)) {
            words.push(cause.name().to_owned());
        }
    }
    if member.answer.as_ref().is_some_and(|answer| answer.is_withdrawn()) {
        words.push("withdrawn".to_owned());
    }
    words.join(", ")
}

fn memberships(cluster: &Cluster, text: &mut String) {
    if let [(ids, _)] = &cluster.lists[..] {
        let ids = if ids.len() == 1 {
            "the only member that answers".to_owned()
        } else {
            format!("all {} members that answer", ids.len())
        };
        let _ = writeln!(text, "  membership  as above, according to {ids}\n");
        return;
    }
    for (ids, list) in &cluster.lists {
        let ids: Vec<String> = ids.iter().map(|id| cluster.name(*id)).collect();
        let _ = writeln!(text, "  membership according to {}", ids.join(", "));
        for member in list {
            let _ = writeln!(text, "    {}", listed(member));
        }
    }
    text.push('\n');
}

fn steps(cluster: &Cluster, text: &mut String) {
    let condition = match (cluster.can_commit, cluster.leader_program) {
        (false, _) if cluster.has_leader => "; while no write commits, none is possible",
        (false, _) => "; without a leader, none is possible now",
        (true, Program::Etcd) => {
            "; the leader is an etcd, whose check is weaker: send the request to a Quorate member"
        }
        (true, _) => "",
    };
    let _ =
        writeln!(text, "  steps, with the answer of the strict reconfiguration check{condition}");
    for verdict in &cluster.verdicts {
        let _ = writeln!(text, "    {}", step(cluster, verdict));
    }
}

/// One line: the step, the answer with its reason, and the quorum after the step.
fn step(cluster: &Cluster, verdict: &Verdict) -> String {
    let target = match verdict.step {
        Step::AddVoter | Step::AddLearner => None,
        Step::Promote(id)
        | Step::Remove(id)
        | Step::UpdateUrls(id)
        | Step::Restart(id)
        | Step::MoveLeader(id) => Some(id),
    };
    let name = target
        .and_then(|id| cluster.members.iter().find(|m| m.listed.id == id.0))
        .map(|member| member.listed.name.as_str())
        .filter(|name| !name.is_empty())
        .map_or_else(String::new, |name| format!(" {name}"));
    let mut line = format!("{}{name}: ", verdict.step);
    let _ = match &verdict.answer {
        Answer::Allow => write!(line, "allowed"),
        Answer::Warn(warning) => write!(line, "allowed, but {warning}"),
        Answer::Refuse(reason) => write!(line, "refused, {reason}"),
    };
    if verdict.allowed() && verdict.after != verdict.before {
        let _ = write!(line, "; then {}", verdict.after);
    }
    if let Some(advice) = &verdict.advice {
        let _ = write!(line, "; {advice}");
    }
    line
}

fn of_disk(disk: &Disk, text: &mut String) {
    let _ = writeln!(text, "disk {}", disk.path);
    let stopped = match &disk.found {
        Found::Stopped(stopped) => stopped,
        Found::InUse { member, cluster } => {
            let _ =
                writeln!(text, "  in use by the running member {member:x} of cluster {cluster:x}");
            return;
        }
        Found::Unreadable(error) => {
            let _ = writeln!(text, "  cannot be read: {error}");
            return;
        }
    };
    let own = stopped.members.iter().find(|m| m.id == stopped.member);
    let name = own.map(|member| member.name.as_str()).filter(|n| !n.is_empty());
    let name = name.map_or_else(String::new, |name| format!(" {name}"));
    let standing = match own {
        Some(member) => role(member),
        None if stopped.removed.contains(&stopped.member) => "removed",
        None => "not in its own member list",
    };
    let _ = writeln!(
        text,
        "  member  {:x}{name}, {standing}, of cluster {:x}; stopped",
        stopped.member, stopped.cluster
    );
    let _ = writeln!(
        text,
        "  log     last entry {} of term {}; committed up to at least {}; current term {}",
        stopped.last_index, stopped.last_term, stopped.committed, stopped.term
    );
    let version = if stopped.cluster_version.is_empty() {
        String::new()
    } else {
        format!(", cluster version {}", stopped.cluster_version)
    };
    let _ = writeln!(
        text,
        "  data    revision {} at index {}, {}{version}",
        stopped.revision,
        stopped.applied,
        readable::size(stopped.database_bytes)
    );
    let voters = stopped.members.iter().filter(|m| !m.is_learner).count();
    let _ = writeln!(text, "  quorum  {voters} voters, {} needed", quorum::need(voters));
    for member in &stopped.members {
        let _ = writeln!(text, "    {}", listed(member));
    }
    for id in &stopped.removed {
        let _ = writeln!(text, "    {id:x} removed");
    }
}

fn listed(member: &Listed) -> String {
    let name = if member.name.is_empty() { "(not started)" } else { &member.name };
    format!("{:x} {} {name} {}", member.id, role(member), member.peer_urls.join(","))
}

fn role(member: &Listed) -> &'static str {
    if member.is_learner { "learner" } else { "voter" }
}
