//! Formats the report as JSON. `docs/on-call/explain.md` describes the format, which is stable: keys may be
//! added.

use quorum::{Answer, Arithmetic, Health, Step, Verdict};
use serde_json::{Value, json};

use crate::finding::ClusterFinding;
use crate::observed::{Alarm, Disk, Found, Listed, Program};
use crate::report::{Cluster, Member, Report};

/// Must be raised when a key is removed or changes its meaning.
const VERSION: u32 = 1;

pub(crate) fn render(report: &Report) -> String {
    format!("{:#}\n", of_report(report))
}

pub(crate) fn with_links(report: &Report) -> Value {
    let mut value = of_report(report);
    for (at, cluster) in report.clusters.iter().enumerate() {
        for (index, member) in cluster.members.iter().enumerate() {
            let value = &mut value["clusters"][at]["members"][index];
            value["health"] = crate::text::health(member, report).into();
            if let Some(peers) = member.answer.as_ref().and_then(|answer| answer.connected.as_ref())
            {
                let linked = peers.iter().filter(|(_, is_up)| **is_up);
                value["answer"]["connected"] = linked.map(|(peer, _)| id(*peer)).collect();
            }
        }
    }
    value
}

fn of_report(report: &Report) -> Value {
    json!({
        "version": VERSION,
        "clusters": list(&report.clusters, of_cluster),
        "disks": list(&report.disks, of_disk),
        "unreachable": list(&report.unlisted, |(endpoint, error)| json!({
            "endpoint": endpoint,
            "error": error,
        })),
        "restricted": list(&report.restricted, crate::access::to_json),
        "findings": list(&report.findings, of_finding),
    })
}

fn list<'a, T: 'a>(items: impl IntoIterator<Item = &'a T>, to_json: impl Fn(&T) -> Value) -> Value {
    items.into_iter().map(to_json).collect()
}

fn id(id: u64) -> Value {
    format!("{id:x}").into()
}

fn of_cluster(cluster: &Cluster) -> Value {
    json!({
        "cluster_id": id(cluster.id),
        "leader": cluster.leader.map(id),
        "term": cluster.term,
        "can_commit": cluster.can_commit,
        "quorum": of_arithmetic(&cluster.quorum),
        "failures_tolerated": cluster.failures_tolerated,
        "alarms": list(&cluster.alarms, of_alarm),
        "members": list(&cluster.members, of_member),
        "memberships": list(&cluster.lists, |(ids, members)| json!({
            "seen_by": list(ids, |member| id(*member)),
            "members": list(members, of_listed),
        })),
        "steps": list(&cluster.verdicts, of_verdict),
    })
}

fn of_arithmetic(arithmetic: &Arithmetic) -> Value {
    json!({
        "voters": arithmetic.voters,
        "healthy": list(&arithmetic.healthy, |healthy| id(healthy.0)),
        "needed": arithmetic.need(),
    })
}

fn of_alarm(alarm: &Alarm) -> Value {
    json!({ "member": id(alarm.member), "alarm": alarm.kind })
}

fn of_member(member: &Member) -> Value {
    let mut value = of_listed(&member.listed);
    value["healthy"] = (member.health == Health::Healthy).into();
    value["unhealthy_reason"] = match member.health {
        Health::Healthy => Value::Null,
        Health::Unhealthy(reason) => reason.to_string().into(),
    };
    value["behind"] = member.behind.into();
    value["endpoint"] = member.endpoint.clone().into();
    value["unreachable"] =
        list(&member.failures, |(endpoint, error)| json!({ "endpoint": endpoint, "error": error }));
    value["answer"] = member.answer.as_ref().map_or(Value::Null, |answer| {
        json!({
            "program": match answer.program {
                Program::Quorate => Value::from("quorate"),
                Program::Etcd => Value::from("etcd"),
                Program::Unknown => Value::Null,
            },
            "program_version": Some(&answer.program_version).filter(|text| !text.is_empty()),
            "version": answer.version,
            "leader": (answer.leader != 0).then(|| id(answer.leader)),
            "term": answer.term,
            "committed": answer.committed,
            "applied": answer.applied,
            "revision": answer.revision,
            "learner": answer.is_learner,
            "database_bytes": answer.database_bytes,
            "database_used_bytes": answer.database_used_bytes,
            "quota_bytes": answer.quota_bytes,
            "errors": list(&answer.errors, |error| error.to_string().into()),
            "withdrawn": answer.is_withdrawn(),
            "events": answer.health.as_ref().map(|report| &report.events),
        })
    });
    value
}

fn of_listed(member: &Listed) -> Value {
    json!({
        "id": id(member.id),
        "name": member.name,
        "role": if member.is_learner { "learner" } else { "voter" },
        "peer_urls": member.peer_urls,
        "client_urls": member.client_urls,
    })
}

fn of_verdict(verdict: &Verdict) -> Value {
    let (step, member) = match verdict.step {
        Step::AddVoter => ("add_voter", None),
        Step::AddLearner => ("add_learner", None),
        Step::Promote(id) => ("promote", Some(id)),
        Step::Remove(id) => ("remove", Some(id)),
        Step::UpdateUrls(id) => ("update_urls", Some(id)),
        Step::Restart(id) => ("restart", Some(id)),
        Step::MoveLeader(id) => ("move_leader", Some(id)),
    };
    let (answer, reason) = match &verdict.answer {
        Answer::Allow => ("allow", None),
        Answer::Warn(warning) => ("warn", Some(warning.to_string())),
        Answer::Refuse(reason) => ("refuse", Some(reason.to_string())),
    };
    json!({
        "step": step,
        "member": member.map(|member| id(member.0)),
        "answer": answer,
        "reason": reason,
        "advice": verdict.advice.as_ref().map(ToString::to_string),
        "quorum_after": of_arithmetic(&verdict.after),
        "text": verdict.to_string(),
    })
}

fn of_disk(disk: &Disk) -> Value {
    match &disk.found {
        Found::Stopped(stopped) => json!({
            "path": disk.path,
            "state": "stopped",
            "member": id(stopped.member),
            "cluster_id": id(stopped.cluster),
            "removed": stopped.removed.contains(&stopped.member),
            "term": stopped.term,
            "last_index": stopped.last_index,
            "last_term": stopped.last_term,
            "committed": stopped.committed,
            "applied": stopped.applied,
            "revision": stopped.revision,
            "database_bytes": stopped.database_bytes,
            "cluster_version": stopped.cluster_version,
            "alarms": list(&stopped.alarms, of_alarm),
            "members": list(&stopped.members, of_listed),
            "removed_members": list(&stopped.removed, |removed| id(*removed)),
        }),
        Found::InUse { member, cluster } => json!({
            "path": disk.path,
            "state": "in_use",
            "member": id(*member),
            "cluster_id": id(*cluster),
        }),
        Found::Unreadable(error) => json!({
            "path": disk.path,
            "state": "unreadable",
            "error": error,
        }),
    }
}

fn of_finding(finding: &ClusterFinding) -> Value {
    json!({
        "severity": finding.severity.word(),
        "code": finding.code,
        "cause": finding.cause.as_ref().map(|cause| cause.name()),
        "member": finding.member.map(id),
        "message": finding.message,
        "remedy": finding.remedy,
    })
}
