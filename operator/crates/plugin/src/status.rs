//! `kubectl quorate status`: shows what the operator reports, without access to the members.

use std::fmt::Write as _;

use anyhow::Result;
use crd::{
    ConditionType, MemberSummary, Operation, QuorateClusterStatus, QuorateMemberStatus,
    RECOVER_FROM_ANNOTATION, Waiting,
};
use k8s_openapi::jiff::Timestamp;
use serde_json::{Value, json};

use crate::backup::Overview;
use crate::flags::Status;
use crate::kubectl::{Cluster, Kubectl, Member};
use crate::words::{age, columns, health, or_dash, quorum, role};
use crate::{outdated, print};

/// Increased when a field is removed or changes its meaning.
const VERSION: u32 = 1;

/// `kubectl quorate status [NAME]`
pub(crate) fn command(flags: &Status) -> Result<()> {
    let kubectl = Kubectl::with(flags.kubectl.given());
    let all_namespaces = flags.all_namespaces;
    let mut clusters = match &flags.name {
        Some(name) => {
            anyhow::ensure!(
                !all_namespaces,
                "a resource cannot be retrieved by name across all namespaces; use --namespace instead"
            );
            vec![kubectl.cluster(name)?]
        }
        None => kubectl.clusters(all_namespaces)?,
    };
    let members = kubectl.members(all_namespaces)?;
    match kubectl.select("pods", manifests::MEMBER_LABEL, all_namespaces) {
        Ok(pods) => clusters.iter_mut().for_each(|cluster| outdated::correct(cluster, &pods)),
        Err(error) => eprintln!(
            "warning: cannot check against the Pods that the status is current: {}",
            error.to_string().trim()
        ),
    }
    let backups = Overview::read(&kubectl, all_namespaces);
    if flags.output.is_json() {
        let all: Vec<Value> = clusters
            .iter()
            .map(|cluster| backups.of(cluster).add_to(as_json(cluster, &cluster.own(&members))))
            .collect();
        return print(&format!("{:#}\n", json!({"version": VERSION, "clusters": all})));
    }
    if clusters.is_empty() {
        eprintln!("No QuorateCluster found.");
        return Ok(());
    }
    let now = Timestamp::now();
    let all: Vec<String> = clusters
        .iter()
        .map(|cluster| {
            as_text(cluster, &cluster.own(&members), now) + &backups.of(cluster).text(now)
        })
        .collect();
    print(&all.join("\n"))
}

/// One member, from the cluster's status and its own object.
struct Row<'a> {
    name: &'a str,
    summary: Option<&'a MemberSummary>,
    own: Option<&'a QuorateMemberStatus>,
    /// its object has a deletion timestamp
    deleting: bool,
}

fn rows<'a>(cluster: &'a Cluster, members: &'a [Member]) -> Vec<Row<'a>> {
    let summaries = cluster.status.iter().flat_map(|status| &status.members);
    let mut rows: Vec<Row> = summaries
        .map(|summary| Row {
            name: &summary.name,
            summary: Some(summary),
            own: None,
            deleting: false,
        })
        .collect();
    for member in members {
        let name = member.metadata.name.as_str();
        if rows.iter().all(|row| row.name != name) {
            rows.push(Row { name, summary: None, own: None, deleting: false });
        }
        for row in rows.iter_mut().filter(|row| row.name == name) {
            row.own = member.status.as_ref();
            row.deleting = member.metadata.deletion_timestamp.is_some();
        }
    }
    rows
}

impl Row<'_> {
    fn role(&self) -> crd::Role {
        let summary = self.summary.map(|summary| summary.role);
        summary.or(self.own.map(|own| own.role)).unwrap_or_default()
    }

    fn health(&self) -> crd::Health {
        let summary = self.summary.map(|summary| summary.health);
        summary.or(self.own.map(|own| own.health)).unwrap_or_default()
    }

    fn id(&self) -> Option<String> {
        let summary = self.summary.and_then(|summary| summary.member_id.as_ref());
        let id = summary.or(self.own.and_then(|own| own.member_id.as_ref()));
        id.map(ToString::to_string)
    }

    fn version(&self) -> Option<String> {
        let summary = self.summary.and_then(|summary| summary.version.clone());
        summary.or(self.own.and_then(|own| own.version.clone()))
    }

    fn revision(&self) -> Option<String> {
        let summary = self.summary.and_then(|summary| summary.revision.clone());
        summary.or(self.own.and_then(|own| own.revision.clone()))
    }

    fn node(&self) -> Option<String> {
        self.own?.node.clone()
    }

    fn zone(&self) -> Option<String> {
        self.own?.zone.clone()
    }

    fn since(&self) -> Option<&crd::Time> {
        let summary = self.summary.and_then(|summary| summary.since.as_ref());
        summary.or(self.own.and_then(|own| own.since.as_ref()))
    }

    fn waiting(&self) -> Option<&Waiting> {
        self.own.and_then(|own| own.waiting.as_ref())
    }

    fn alarms(&self) -> &[String] {
        self.summary.map_or(&[], |summary| &summary.alarms)
    }
}

/// The output as text.
pub(crate) fn as_text(cluster: &Cluster, members: &[Member], now: Timestamp) -> String {
    let empty = QuorateClusterStatus::default();
    let status = cluster.status.as_ref().unwrap_or(&empty);
    let rows = rows(cluster, members);
    let mut text = format!(
        "{}, namespace {}: {}\n",
        cluster.metadata.name,
        cluster.metadata.namespace,
        headline(cluster)
    );
    let mut line = |label: &str, value: &str| {
        let _ = writeln!(text, "  {label:<10} {value}");
    };
    line("cluster", &identity(status));
    line("desired", &desired(cluster, status));
    if let Some(rollout) = rollout(status, &rows) {
        line("rollout", &rollout);
    }
    line("quorum", &quorum_line(cluster, status));
    line("leader", status.leader.as_deref().unwrap_or("none"));
    line(
        "operation",
        &status
            .operation
            .as_ref()
            .map_or_else(|| "none".to_owned(), |running| operation(running, now)),
    );
    line("alarms", &alarms(&rows));
    if let Some(request) = cluster.recovery_request() {
        line("recovery", &format!("requested by {RECOVER_FROM_ANNOTATION}={request}"));
    }
    if let Some(note) = stale(cluster) {
        line("note", &note);
    }
    text.push('\n');
    text.push_str(&table(&rows, now));
    text.push('\n');
    text.push_str(&reasons(status, &rows, now));
    text
}

fn headline(cluster: &Cluster) -> String {
    let mut words = Vec::new();
    match cluster.condition(ConditionType::Ready) {
        Some(ready) if ready.reason == crd::Reason::Hibernated.as_str() => {
            words.push("hibernated".to_owned())
        }
        Some(ready) if ready.status == "True" => words.push("ready".to_owned()),
        Some(ready) => words.push(format!("not ready, {}", ready.reason)),
        None => words.push("not reconciled yet".to_owned()),
    }
    if cluster.spec.paused {
        words.push("paused".to_owned());
    }
    if cluster.metadata.deletion_timestamp.is_some() {
        words.push("being deleted".to_owned());
    }
    words.join(", ")
}

fn identity(status: &QuorateClusterStatus) -> String {
    let Some(id) = &status.cluster_id else {
        return "not bootstrapped yet".to_owned();
    };
    match &status.version {
        Some(version) => format!("{id}, runs version {version}"),
        None => id.to_string(),
    }
}

fn desired(cluster: &Cluster, status: &QuorateClusterStatus) -> String {
    let size = |replicas: i32, version: &str| match replicas {
        0 => format!("0 voters (hibernation), version {version}"),
        1 => format!("1 voter, version {version}"),
        many => format!("{many} voters, version {version}"),
    };
    let wanted = size(cluster.spec.replicas, &cluster.spec.version);
    match &status.target {
        Some(target)
            if (target.replicas, &target.version)
                != (cluster.spec.replicas, &cluster.spec.version) =>
        {
            format!("{wanted}; currently applying {}", size(target.replicas, &target.version))
        }
        _ => wanted,
    }
}

/// `None` unless members are yet to get the revision of the target.
fn rollout(status: &QuorateClusterStatus, rows: &[Row]) -> Option<String> {
    let target = &status.target.as_ref()?.revision;
    let revisions: Vec<String> = rows.iter().filter_map(Row::revision).collect();
    let updated = revisions.iter().filter(|revision| *revision == target).count();
    (updated < revisions.len())
        .then(|| format!("{updated} of {} members have revision {target}", rows.len()))
}

fn quorum_line(cluster: &Cluster, status: &QuorateClusterStatus) -> String {
    if let Some(numbers) = &status.quorum {
        return quorum(numbers);
    }
    match cluster.condition(ConditionType::Available) {
        Some(available) => format!("{}: {}", available.reason, available.message),
        None => "unknown".to_owned(),
    }
}

fn operation(operation: &Operation, now: Timestamp) -> String {
    let mut text = format!("{}, {:?}", operation.id, operation.kind);
    let members = operation.member.iter().chain(&operation.joining);
    let members: Vec<&str> = members.map(String::as_str).collect();
    if !members.is_empty() {
        let _ = write!(text, " {}", members.join(", "));
    }
    if let Some(reason) = &operation.reason {
        let _ = write!(text, " ({reason})");
    }
    if let Some(started) = &operation.started_at {
        let _ = write!(text, ", for {}", age(started, now));
    }
    text
}

fn alarms(rows: &[Row]) -> String {
    let raised: Vec<String> = rows
        .iter()
        .flat_map(|row| {
            let of = |alarm| format!("{alarm} of {}", row.name);
            row.alarms().iter().map(of)
        })
        .collect();
    if raised.is_empty() { "none".to_owned() } else { raised.join(", ") }
}

/// Why the status may be out of date.
fn stale(cluster: &Cluster) -> Option<String> {
    let ready = cluster.condition(ConditionType::Ready);
    if let Some(ready) = ready.filter(|ready| ready.reason == outdated::REASON) {
        return Some(ready.message.clone());
    }
    let status = cluster.status.as_ref();
    let observed = status.and_then(|status| status.observed_generation);
    let generation = cluster.metadata.generation;
    let seen = match observed {
        None | Some(0) => "the operator has not processed this object yet".to_owned(),
        Some(observed) if observed < generation => format!(
            "this status is for generation {observed} of the spec, and the current generation is {generation}"
        ),
        Some(_) => return None,
    };
    Some(format!("{seen}; if this persists, check that the operator is running"))
}

fn table(rows: &[Row], now: Timestamp) -> String {
    if rows.is_empty() {
        return "  no members\n".to_owned();
    }
    let mut cells = vec![
        [
            "MEMBER", "ID", "ROLE", "HEALTH", "SINCE", "LAG", "VERSION", "REVISION", "NODE",
            "WAITING",
        ]
        .map(str::to_owned),
    ];
    for row in rows {
        let waiting = match (row.deleting, row.waiting()) {
            (true, Some(waiting)) => Some(format!("Deleting, {}", waiting.reason)),
            (true, None) => Some("Deleting".to_owned()),
            (false, waiting) => waiting.map(|waiting| waiting.reason.clone()),
        };
        cells.push([
            row.name.to_owned(),
            or_dash(row.id()),
            role(row.role()).to_owned(),
            health(row.health()).to_owned(),
            or_dash(row.since().map(|since| age(since, now))),
            or_dash(row.own.and_then(|own| own.lag).map(|lag| lag.to_string())),
            or_dash(row.version()),
            or_dash(row.revision()),
            or_dash(row.node()),
            or_dash(waiting),
        ]);
    }
    columns(&cells, "  ")
}

/// `status.blocked` and `status.waiting`, each message once.
fn reasons(status: &QuorateClusterStatus, rows: &[Row], now: Timestamp) -> String {
    let mut text = String::new();
    let mut printed = Vec::new();
    if let Some(blocked) = &status.blocked {
        let _ = writeln!(
            text,
            "  blocked\n    {}{}: {}",
            blocked.reason,
            about(None, blocked.since.as_ref(), now),
            blocked.message
        );
        printed.push(blocked.message.as_str());
    }
    // The message in a member's own status may have older numbers.
    let is_listed = |row: &&Row| {
        let mut all = status.waiting.iter();
        row.waiting().is_some_and(|own| {
            all.any(|wait| wait.reason == own.reason && wait.member.as_deref() == Some(row.name))
        })
    };
    let of_members = rows.iter().filter(|row| !is_listed(row));
    let of_members = of_members.filter_map(Row::waiting);
    let mut lines = String::new();
    for waiting in status.waiting.iter().chain(of_members) {
        if printed.contains(&waiting.message.as_str()) {
            continue;
        }
        printed.push(&waiting.message);
        let _ = writeln!(
            lines,
            "    {}{}: {}",
            waiting.reason,
            about(waiting.member.as_deref(), waiting.since.as_ref(), now),
            waiting.message
        );
    }
    let mut commands: Vec<&str> = Vec::new();
    for command in status.waiting.iter().filter_map(|waiting| waiting.command.as_deref()) {
        if !commands.contains(&command) && !command.starts_with("kubectl quorate status ") {
            commands.push(command);
        }
    }
    if let Some(tls) = &status.tls {
        let _ = writeln!(lines, "    AuthorityChanged: {}", tls.message);
    }
    for warning in status.auth.iter().flat_map(|auth| &auth.warnings) {
        let _ = writeln!(lines, "    PasswordHasWhitespace: {warning}");
    }
    if !lines.is_empty() {
        let _ = write!(text, "  waiting and notes\n{lines}");
    }
    if !commands.is_empty() {
        let _ = writeln!(text, "  you have to act; begin with\n    {}", commands.join("\n    "));
    }
    if text.is_empty() { "  nothing is blocked or waiting\n".to_owned() } else { text }
}

fn about(member: Option<&str>, since: Option<&crd::Time>, now: Timestamp) -> String {
    let since = since.map(|since| format!("for {}", age(since, now)));
    let words: Vec<String> = member.map(str::to_owned).into_iter().chain(since).collect();
    if words.is_empty() { String::new() } else { format!(" ({})", words.join(", ")) }
}

/// The output as JSON; docs/kubernetes/kubectl-plugin.md describes it.
pub(crate) fn as_json(cluster: &Cluster, members: &[Member]) -> Value {
    let empty = QuorateClusterStatus::default();
    let status = cluster.status.as_ref().unwrap_or(&empty);
    let rows = rows(cluster, members);
    let ready = cluster.condition(ConditionType::Ready);
    json!({
        "name": cluster.metadata.name,
        "namespace": cluster.metadata.namespace,
        "generation": cluster.metadata.generation,
        "observedGeneration": status.observed_generation,
        "ready": ready.is_some_and(|ready| ready.status == "True"),
        "reason": ready.map(|ready| &ready.reason),
        "message": ready.map(|ready| &ready.message),
        "paused": cluster.spec.paused,
        "deleting": cluster.metadata.deletion_timestamp.is_some(),
        "clusterID": status.cluster_id,
        "version": status.version,
        "leader": status.leader,
        "quorum": status.quorum,
        "operation": status.operation,
        "recoverFrom": cluster.recovery_request(),
        "blocked": status.blocked,
        "waiting": status.waiting,
        "members": rows.iter().map(|row| json!({
            "name": row.name,
            "memberID": row.id(),
            "role": row.role(),
            "health": row.health(),
            "since": row.since(),
            "lag": row.own.and_then(|own| own.lag),
            "version": row.version(),
            "revision": row.revision(),
            "node": row.node(),
            "zone": row.zone(),
            "alarms": row.alarms(),
            "deleting": row.deleting,
            "waiting": row.waiting(),
        })).collect::<Vec<_>>(),
        "conditions": status.conditions,
    })
}
