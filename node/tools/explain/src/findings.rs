//! Detects problems in a report and suggests what to do about each.

use std::collections::BTreeSet;

use health::Cause;
use quorum::{Fault, Health, UnhealthyReason};

use crate::finding::{ClusterFinding, Diagnosis, Severity};
use crate::observed::{Disk, Found, Stopped};
use crate::report::{Cluster, Member, Report};
use crate::silence::Silence;
use crate::verdict;

/// From this lag on a member is reported as behind. A leader whose own applied index lags by this
/// many entries rejects writes (etcd's `maxGapBetweenApplyAndCommitIndex`).
const BEHIND_ENTRIES: u64 = 5_000;

/// A learner can be promoted when it has nine tenths of the leader's log (etcd's
/// `readyPercentThreshold`).
const READY_TENTHS: u64 = 9;

/// From this part of its quota on, the size of a database is reported.
const QUOTA_PERCENT: i64 = 80;

/// All findings of a report, the most severe first.
pub(crate) fn of(report: &Report) -> Vec<ClusterFinding> {
    let mut findings = Vec::new();
    if report.clusters.len() > 1 {
        let clusters: Vec<String> = report
            .clusters
            .iter()
            .map(|cluster| {
                let endpoints = cluster.members.iter().filter_map(|m| m.endpoint.as_deref());
                let endpoints: Vec<&str> = endpoints.collect();
                format!("{:x} ({})", cluster.id, endpoints.join(", "))
            })
            .collect();
        findings.push(ClusterFinding::new(
            Severity::Critical,
            "clusters_differ",
            None,
            format!("the endpoints belong to different clusters: {}", clusters.join(" and ")),
            "configure clients with the endpoints of one cluster only; if the members should form one cluster, some were started with a different --initial-cluster or --initial-cluster-token",
        ));
    }
    of_metrics(report, &mut findings);
    for cluster in &report.clusters {
        of_cluster(cluster, report, &mut findings);
    }
    of_unlisted(report, &mut findings);
    for disk in &report.disks {
        of_disk(disk, report, &mut findings);
    }
    findings.sort_by_key(|finding| finding.severity);
    findings
}

/// The verdicts of the members that have returned their metrics, but no status.
fn of_metrics(report: &Report, findings: &mut Vec<ClusterFinding>) {
    let answers = report.clusters.iter().flat_map(Cluster::answers);
    let mut seen: BTreeSet<u64> = answers.map(|(member, _)| member.listed.id).collect();
    for error in &report.unanswered {
        if let Some(glimpse) = error.glimpse.as_ref().filter(|glimpse| seen.insert(glimpse.member))
        {
            let name = format!("{} ({:x})", error.failure.endpoint, glimpse.member);
            findings.extend(verdict::of_glimpse(&name, glimpse));
        }
    }
}

fn of_unlisted(report: &Report, findings: &mut Vec<ClusterFinding>) {
    for (endpoint, error) in &report.unlisted {
        let silence = report.silence(endpoint);
        let evidence = evidence(silence);
        let remedy = silence.filter(|silence| *silence != Silence::Down).map_or(
            "check whether a member should listen there, and check the port and the firewall",
            Silence::next_step,
        );
        let message = format!(
            "endpoint {endpoint} does not answer ({error}), and no member list contains it{evidence}"
        );
        let finding =
            ClusterFinding::new(Severity::Warning, "endpoint_unreachable", None, message, remedy);
        findings.push(finding.because(silence.map(Diagnosis::Silent)));
    }
    if report.clusters.is_empty() && !report.unlisted.is_empty() {
        let mut silences = report.unlisted.iter().map(|(endpoint, _)| report.silence(endpoint));
        let first = silences.next().flatten();
        let common = first.filter(|_| silences.all(|other| other == first));
        let remedy = common.filter(|silence| *silence != Silence::Down).map_or(
            "start the members, or inspect the data directory of a stopped member with --data-dir",
            Silence::next_step,
        );
        let message = "no endpoint answers, so the state of the cluster is unknown".to_owned();
        let finding = ClusterFinding::new(Severity::Critical, "no_answer", None, message, remedy);
        findings.push(finding.because(common.map(Diagnosis::Silent)));
    }
}

/// The end of a message about an endpoint without an answer.
fn evidence(silence: Option<Silence>) -> String {
    silence.map_or(String::new(), |silence| format!("; {}: {}", silence.name(), silence.text()))
}

fn of_cluster(cluster: &Cluster, report: &Report, findings: &mut Vec<ClusterFinding>) {
    quorum_of(cluster, findings);
    for member in &cluster.members {
        of_member(cluster, member, report.silence_of(member), findings);
    }
    agreement(cluster, findings);
    prefixes(cluster, findings);
    let largest = cluster.answers().find_map(|(_, answer)| answer.largest_prefixes.as_ref());
    let largest = largest.map_or(String::new(), |phrase| format!("; {phrase}"));
    for alarm in &cluster.alarms {
        let name = cluster.name(alarm.member);
        let (message, remedy) = match alarm.kind.as_str() {
            "NOSPACE" => (
                format!("{name} has raised NOSPACE: its database has reached the quota or its disk is full, and all members reject writes{largest}"),
                "free space (compact, then defragment each member) or raise --quota-backend-bytes, then run `etcdctl alarm disarm`".to_owned(),
            ),
            "CORRUPT" => (
                format!("{name} has raised CORRUPT: its data differs from that of the other members, and all members reject writes"),
                format!("compare the keys of the members first, because the majority can be wrong; if the data of {name} is wrong, replace it with `quorate repair --force`, then run `etcdctl alarm disarm`"),
            ),
            kind => (
                format!("{name} has raised the alarm {kind}"),
                "check the log of that member".to_owned(),
            ),
        };
        let code = match alarm.kind.as_str() {
            "NOSPACE" => "alarm_nospace",
            "CORRUPT" => "alarm_corrupt",
            _ => "alarm",
        };
        findings.push(ClusterFinding::new(
            Severity::Critical,
            code,
            Some(alarm.member),
            message,
            remedy,
        ));
    }
}

fn quorum_of(cluster: &Cluster, findings: &mut Vec<ClusterFinding>) {
    let voters = cluster.quorum.voters;
    let healthy = cluster.quorum.healthy.len();
    let need = cluster.quorum.need();
    let mut verdicts = cluster.answers().flat_map(|(_, answer)| answer.verdict());
    let stall = verdicts.find(|found| found.cause == Cause::NothingCommits);
    if healthy + cluster.damaged_voters < need {
        findings.push(no_quorum(cluster));
    } else if !cluster.has_leader {
        let is_lasting = cluster.answers().any(|(_, answer)| answer.reports(Cause::NoQuorum));
        findings.push(ClusterFinding::new(
            Severity::Critical,
            "no_leader",
            None,
            format!("there is no leader, although {healthy} of {voters} voters answer and {need} are enough"),
            "an election may be in progress: run this command again in a few seconds; if there is still no leader, check whether the members reach each other's peer URLs",
        ).because(is_lasting.then(Diagnosis::no_quorum)));
    } else if cluster.failures_tolerated == 0 && voters > 2 {
        findings.push(ClusterFinding::new(
            Severity::Warning,
            "no_margin",
            None,
            format!(
                "the loss of another voter would cost the quorum: {healthy} of {voters} are healthy, {need} are needed"
            ),
            "restore or replace the voters that are not healthy, and restart no other member until then",
        ));
    }
    if let Some(stall) = stall {
        let message = format!("{}: {}", stall.name, stall.text);
        let finding = ClusterFinding::new(
            Severity::Critical,
            "nothing_commits",
            None,
            message,
            stall.remedy(),
        );
        findings.push(finding.because(Diagnosis::reported(&stall)));
    }
    if voters.is_multiple_of(2) && voters > 0 {
        findings.push(ClusterFinding::new(
            Severity::Note,
            "even_voters",
            None,
            format!("{voters} voters tolerate no more failures than {}", voters - 1),
            "use an odd number of voters, unless this is an intermediate step",
        ));
    }
}

fn no_quorum(cluster: &Cluster) -> ClusterFinding {
    let voters = cluster.quorum.voters;
    let healthy = cluster.quorum.healthy.len();
    let need = cluster.quorum.need();
    let faulty = cluster.faulty_voters;
    let cut_off = cluster.cut_off_voters;
    let (consequence, remedy) = if healthy + cut_off >= need {
        (
            format!(", and {cut_off} more answer this machine, but are cut off from the others"),
            "check the network and the firewall between the peer URLs, and restart no member"
                .to_owned(),
        )
    } else if healthy + faulty >= need {
        (
            format!(", and {faulty} more cannot store entries; writes have stopped or will stop"),
            "repair these members as their findings describe, and restart no other member until then".to_owned(),
        )
    } else {
        let missing = need - healthy - cut_off;
        let lost = if missing == 1 {
            "its disk is lost".to_owned()
        } else {
            format!("{missing} disks are lost")
        };
        (
            "; writes and membership changes are impossible".to_owned(),
            format!(
                "start {missing} more of the members that do not answer; only if {lost} permanently, turn the disk with the longest log into a cluster of one: `quorate util recover --data-dir DIR`"
            ),
        )
    };
    let message = format!(
        "there is no quorum: {healthy} of {voters} voters are healthy, {need} are needed{consequence}"
    );
    ClusterFinding::new(Severity::Critical, "no_quorum", None, message, remedy)
        .because(Some(Diagnosis::no_quorum()))
}

fn of_member(
    cluster: &Cluster,
    member: &Member,
    silence: Option<Silence>,
    findings: &mut Vec<ClusterFinding>,
) {
    let id = Some(member.listed.id);
    let name = cluster.name(member.listed.id);
    for (endpoint, error) in &member.failures {
        if member.answer.is_some() {
            findings.push(ClusterFinding::new(
                Severity::Note,
                "endpoint_unreachable",
                id,
                format!("{name} answers, but not at {endpoint} ({error}), which is one of its client URLs"),
                "check its --advertise-client-urls",
            ));
        }
    }
    if let Some(answer) = &member.answer {
        findings.extend(verdict::of_answer(&name, answer));
    }
    match (&member.answer, member.health) {
        (None, Health::Unhealthy(UnhealthyReason::NotStarted)) => findings.push(ClusterFinding::new(
            Severity::Warning,
            "member_not_started",
            id,
            format!("{name} was added ({}) and has never started", member.listed.peer_urls.join(", ")),
            format!("start it with --initial-cluster-state=existing and these peer URLs, or remove it again: `etcdctl member remove {:x}`", member.listed.id),
        )),
        (None, _) => {
            let tried: Vec<String> = member
                .failures
                .iter()
                .map(|(endpoint, error)| format!("{endpoint}: {error}"))
                .collect();
            let tried = if tried.is_empty() { "it has no client URL".to_owned() } else { tried.join("; ") };
            findings.push(ClusterFinding::new(
                Severity::Warning,
                "member_unreachable",
                id,
                format!("{name} does not answer ({tried}){}", evidence(silence)),
                silence.map_or("check whether its process runs and read the end of its log; if it runs, check the network from this machine to it", Silence::next_step),
            ).because(silence.map(Diagnosis::Silent)));
        }
        (Some(_), Health::Unhealthy(UnhealthyReason::Fault(fault @ Fault::Log))) => findings.push(ClusterFinding::new(
            Severity::Warning,
            "member_stalled",
            id,
            format!("{name} is behind the other members, and {fault}"),
            "check its disk, and whether large packets from the leader reach it; if it receives a snapshot or runs a defragmentation, wait",
        ).because(Some(Diagnosis::LogStalled))),
        // Its verdict has the cause.
        (Some(_), Health::Unhealthy(UnhealthyReason::Fault(_))) => {}
        (Some(_), Health::Unhealthy(reason)) => findings.push(ClusterFinding::new(
            Severity::Warning,
            "member_disconnected",
            id,
            format!("{name} answers this machine, but from the leader's view it {reason}"),
            "check its log, and whether it and the other members reach each other's peer URLs",
        ).because(Some(Diagnosis::Disconnected))),
        (Some(_), Health::Healthy) => {}
    }
    let Some(answer) = &member.answer else { return };
    let behind = member.behind.unwrap_or(0);
    let furthest = answer.applied + behind;
    if member.listed.is_learner && answer.applied * 10 < furthest * READY_TENTHS {
        findings.push(ClusterFinding::new(
            Severity::Warning,
            "learner_behind",
            id,
            format!("learner {name} is {behind} entries behind: it has applied {} of {furthest}", answer.applied),
            "wait; if the lag does not shrink, check the leader's log for replication errors and the learner's log for a full disk",
        ));
    } else if behind >= BEHIND_ENTRIES {
        findings.push(ClusterFinding::new(
            Severity::Warning,
            "member_behind",
            id,
            format!("{name} is {behind} entries behind: it has applied {} of {furthest}", answer.applied),
            "check its disk and CPU load; until it has caught up, its serializable reads return old data",
        ));
    } else if member.listed.is_learner && member.health == Health::Healthy {
        findings.push(ClusterFinding::new(
            Severity::Note,
            "learner_ready",
            id,
            format!("learner {name} has caught up with the leader and has no vote"),
            format!(
                "run `etcdctl member promote {:x}` if it should become a voter",
                member.listed.id
            ),
        ));
    }
    if answer.quota_bytes > 0
        && answer.database_bytes / 100 * 100 >= answer.quota_bytes / 100 * QUOTA_PERCENT
    {
        findings.push(ClusterFinding::new(
            Severity::Warning,
            "space_low",
            id,
            format!(
                "the database of {name} uses {} of the {} bytes of its quota",
                answer.database_bytes, answer.quota_bytes
            ),
            "compact, then defragment one member after the other, or raise --quota-backend-bytes; at the quota, all members reject writes",
        ));
    }
    if answer.history_full_seconds > 0 {
        let left = match (answer.history_full_seconds - 1) / 60 + 1 {
            minutes @ ..120 => format!("{minutes} min"),
            minutes => format!("{} hours", minutes / 60),
        };
        findings.push(ClusterFinding::new(
            Severity::Warning,
            "history_grows",
            id,
            format!("old revisions will fill the quota of {name} in about {left}, and nothing compacts them"),
            "set --auto-compaction-retention, for example to 1h (with the operator: spec.options.autoCompaction), or run `etcdctl compact` regularly",
        ));
    }
}

/// Names the prefixes that fill the database, each once with the furthest stage at any member.
fn prefixes(cluster: &Cluster, findings: &mut Vec<ClusterFinding>) {
    const STOP: &str = "find its client with `quorate top` and stop it, then delete keys and compact; or raise --quota-backend-bytes";
    let all: std::collections::BTreeSet<_> =
        cluster.answers().flat_map(|(_, answer)| &answer.stages).collect();
    for usage::PrefixStage { prefix, stage } in &all {
        let is_limited =
            || all.iter().any(|other| other.prefix == *prefix && other.stage == "limited");
        let (code, state, remedy) = match stage.as_str() {
            "filling" if !is_limited() => ("prefix_fills", "is filling the database", STOP),
            "limited" => (
                "prefix_limited",
                "has nearly filled the database, and most of its writes are refused",
                STOP,
            ),
            "over_budget" => (
                "prefix_over_budget",
                "has reached its budget, and accepts no new keys",
                "delete keys, or raise its budget in --prefix-budgets (with the operator: spec.options.prefixBudgets)",
            ),
            _ => continue,
        };
        let message = format!("the prefix {prefix} {state}");
        findings.push(ClusterFinding::new(Severity::Warning, code, None, message, remedy));
    }
}

/// Checks whether the members agree on membership, leader and version.
fn agreement(cluster: &Cluster, findings: &mut Vec<ClusterFinding>) {
    for (id, processes) in &cluster.duplicated {
        let names = processes.iter().map(|(name, endpoint)| format!("{name} ({endpoint})"));
        let names: Vec<String> = names.collect();
        findings.push(ClusterFinding::new(
            Severity::Critical,
            "member_duplicated",
            Some(*id),
            format!(
                "{} answer with the same member ID, {id:x}: they are separate clusters with separate data, and this report describes only one",
                names.join(" and ")
            ),
            "stop the clients, and save a snapshot of each, since each may have writes of its own; then restore one snapshot on all machines, each with its --name, --initial-cluster and --initial-advertise-peer-urls",
        ));
    }
    if let Some((ids, _)) = cluster.lists.first()
        && cluster.lists.len() > 1
        && cluster.duplicated.is_empty()
    {
        let names = |ids: &[u64]| {
            let names: Vec<String> = ids.iter().map(|id| cluster.name(*id)).collect();
            names.join(", ")
        };
        let others = cluster.lists[1..].iter();
        let others: Vec<String> = others.map(|(ids, _)| names(ids)).collect();
        findings.push(ClusterFinding::new(
            Severity::Warning,
            "memberships_differ",
            None,
            format!(
                "the members disagree about the membership: that of {} differs from that of {}",
                others.join(" and "),
                names(ids)
            ),
            "run this command again: a member that has not yet applied the last change catches up by itself; if the difference remains, check the connections between the members",
        ));
    }
    let leaders: BTreeSet<u64> =
        cluster.answers().map(|(_, answer)| answer.leader).filter(|leader| *leader != 0).collect();
    if leaders.len() > 1 {
        let seen: Vec<String> = cluster
            .answers()
            .filter(|(_, answer)| answer.leader != 0)
            .map(|(member, answer)| {
                format!(
                    "{} sees {} in term {}",
                    cluster.name(member.listed.id),
                    cluster.name(answer.leader),
                    answer.term
                )
            })
            .collect();
        findings.push(ClusterFinding::new(
            Severity::Warning,
            "leaders_differ",
            None,
            format!("the members disagree about the leader: {}", seen.join(", ")),
            "the leader of the highest term is the valid one; if the difference remains, check the connections of the members with a lower term",
        ));
    }
    let listed: BTreeSet<u64> = cluster.members.iter().map(|m| m.listed.id).collect();
    for (ids, _) in &cluster.lists {
        for removed in ids.iter().filter(|id| !listed.contains(id)) {
            findings.push(ClusterFinding::new(
                Severity::Warning,
                "member_not_listed",
                Some(*removed),
                format!("{removed:x} answers as a member of this cluster, but is not in the member list: it was removed"),
                "stop it and delete its data directory; a removed member ID cannot be used again",
            ));
        }
    }
    let minors: BTreeSet<String> =
        cluster.answers().map(|(_, answer)| minor(&answer.version)).collect();
    if minors.len() > 1 {
        let minors: Vec<&str> = minors.iter().map(String::as_str).collect();
        findings.push(ClusterFinding::new(
            Severity::Note,
            "versions_differ",
            None,
            format!("the members run different etcd versions: {}", minors.join(", ")),
            "complete the upgrade or downgrade",
        ));
    }
}

/// The minor version, such as `3.7` for `3.7.3`.
fn minor(version: &str) -> String {
    version.split('.').take(2).collect::<Vec<_>>().join(".")
}

fn of_disk(disk: &Disk, report: &Report, findings: &mut Vec<ClusterFinding>) {
    let path = &disk.path;
    let stopped = match &disk.found {
        Found::Stopped(stopped) => stopped,
        Found::InUse { member, cluster } => {
            findings.push(ClusterFinding::new(
                Severity::Note,
                "disk_in_use",
                Some(*member),
                format!("{path} is in use by the running member {member:x} of cluster {cluster:x}"),
                "query the member with --endpoints; only the data directory of a stopped member can be read",
            ));
            return;
        }
        Found::Unreadable(error) => {
            findings.push(ClusterFinding::new(
                Severity::Critical,
                "disk_unreadable",
                None,
                format!("{path} cannot be read: {error}"),
                "if this is the data directory of a member and the other members have a quorum: remove the member, delete the directory, and add it as a new member",
            ));
            return;
        }
    };
    let id = Some(stopped.member);
    let removed_there = report
        .clusters
        .iter()
        .filter(|cluster| cluster.id == stopped.cluster)
        .any(|cluster| !cluster.members.iter().any(|m| m.listed.id == stopped.member));
    if stopped.removed.contains(&stopped.member) || removed_there {
        findings.push(ClusterFinding::new(
            Severity::Critical,
            "disk_of_removed_member",
            id,
            format!("{path} belongs to member {:x}, which was removed from cluster {:x} and cannot start again", stopped.member, stopped.cluster),
            "delete the directory, add a new member (`etcdctl member add`), and start it with --initial-cluster-state=existing",
        ));
    } else if !report.clusters.is_empty()
        && !report.clusters.iter().any(|cluster| cluster.id == stopped.cluster)
    {
        findings.push(ClusterFinding::new(
            Severity::Critical,
            "disk_of_another_cluster",
            id,
            format!(
                "{path} belongs to cluster {:x}, but no endpoint that answers does",
                stopped.cluster
            ),
            "do not start a member of this cluster from it; check where the directory comes from",
        ));
    } else {
        uncommitted(path, stopped, findings);
    }
    for alarm in &stopped.alarms {
        findings.push(ClusterFinding::new(
            Severity::Warning,
            "disk_has_alarm",
            Some(alarm.member),
            format!("according to {path}, member {:x} has raised {}", alarm.member, alarm.kind),
            "remove the cause, then run `etcdctl alarm disarm`",
        ));
    }
}

fn uncommitted(path: &str, stopped: &Stopped, findings: &mut Vec<ClusterFinding>) {
    let tail = stopped.last_index.saturating_sub(stopped.committed);
    if tail > 0 {
        findings.push(ClusterFinding::new(
            Severity::Note,
            "disk_has_uncommitted_entries",
            Some(stopped.member),
            format!("entries at the end of the log in {path} that may not be committed: {tail}"),
            "nothing: if there is a quorum, the leader decides about them; if not, `quorate util recover` keeps them",
        ));
    }
}
