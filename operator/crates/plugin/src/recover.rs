//! `kubectl quorate recover`: requests a recovery after a permanent loss of the quorum.
//!
//! ```text
//! check    operator and members report that the quorum is lost; otherwise the command fails
//! show     the data of each member, and which data a recovery from it would lose
//! confirm  the survivor's name and the cluster's ID, typed or as flags
//! check    again, because the state may have changed
//! request  write the annotation, conditional on the object's resource version
//! wait     until the cluster is ready; a rejected request is removed
//! ```
//!
//! The operator checks the request again.

use std::io::Write as _;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail, ensure};
use crd::{ConditionType, OperationKind, RECOVER_FROM_ANNOTATION, Reason};

use crate::flags::Recover;
use crate::kubectl::{CLUSTERS, Cluster, Kubectl, Member};
use crate::print;
use crate::query::{Answer, ClusterReport, cluster_report};
use crate::words::{columns, health, or_dash, quorum, role};

/// Interval of the checks while the command waits.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The operator processes a request within this time. A rejection that was in the status before then applies to it.
const PROCESSED_WITHIN: Duration = Duration::from_secs(10);

/// Attempts to write the annotation: the resource version changes whenever the operator writes the status.
const ATTEMPTS_MAX: usize = 10;

/// `kubectl quorate recover NAME`
pub(crate) fn command(flags: &Recover) -> Result<()> {
    let name = &flags.name;
    let kubectl = Kubectl::with(flags.kubectl.given());
    let cluster = kubectl.cluster(name)?;
    let members = cluster.own(&kubectl.members(false)?);
    check_quorum_is_lost(&cluster, None)?;
    let report = match cluster_report(&kubectl, &cluster, &members, &flags.endpoints) {
        Ok(report) => report,
        Err(error) => {
            eprintln!("warning: cannot query the members, so the data loss is unknown: {error:#}");
            None
        }
    };
    if let Some(report) = &report {
        check_members_have_no_quorum(name, report)?;
    }
    print(&overview(&cluster, &members, report.as_ref()))?;

    let survivor = value_or_input(
        &flags.survivor,
        "survivor",
        "Type the name of the survivor, the member whose data is kept: ",
    )?;
    check_is_member(&cluster, &members, &survivor)?;
    let recorded = cluster_id(&cluster)?;
    let id = value_or_input(
        &flags.cluster_id,
        "cluster-id",
        &confirmation(&recorded, &members, report.as_ref(), &survivor),
    )?;
    ensure!(
        id == recorded,
        "the cluster ID of {name} is {recorded}, not {id:?}; nothing was changed"
    );
    let request = annotation_value(&recorded, &survivor, flags.others_are_gone);
    let before = annotate(&kubectl, name, &survivor, &request)?;
    print(&format!("{CLUSTERS}/{name} annotated: {RECOVER_FROM_ANNOTATION}={request}\n"))?;
    if flags.wait_timeout == 0 {
        return Ok(());
    }
    wait(&kubectl, &before, &request, Duration::from_secs(flags.wait_timeout))
}

fn cluster_id(cluster: &Cluster) -> Result<String> {
    let id = cluster.status.as_ref().and_then(|status| status.cluster_id.as_ref());
    let name = &cluster.metadata.name;
    let id = id.with_context(|| {
        format!(
            "{name} has no cluster ID, because it never had a quorum: there is no data to recover; nothing was changed"
        )
    })?;
    Ok(id.to_string())
}

/// The value of the annotation, in the form that the operator expects.
pub(crate) fn annotation_value(cluster_id: &str, survivor: &str, others_are_gone: bool) -> String {
    let gone = if others_are_gone { "/others-are-gone" } else { "" };
    format!("{cluster_id}/{survivor}{gone}")
}

/// Checks that the operator reports a lost quorum for the current object and accepts a request. A recovery in progress
/// continues only with the same survivor.
pub(crate) fn check_quorum_is_lost(cluster: &Cluster, survivor: Option<&str>) -> Result<()> {
    let name = &cluster.metadata.name;
    cluster_id(cluster)?;
    ensure!(
        !cluster.spec.paused,
        "{name} is paused, so the operator executes no recovery; nothing was changed. Set spec.paused to false first"
    );
    let available = cluster.condition(ConditionType::Available);
    // While no Pod can use a disk, it is unknown whether the disk exists. The operator accepts a request in both cases.
    let reasons = [Reason::QuorumLost, Reason::QuorumNotRunning];
    let lost = available.is_some_and(|condition| {
        condition.status == "False"
            && reasons.iter().any(|reason| condition.reason == reason.as_str())
    });
    let in_progress = cluster
        .status
        .as_ref()
        .and_then(|status| status.operation.as_ref())
        .filter(|operation| operation.kind == OperationKind::RecoverQuorum)
        .and_then(|operation| operation.member.as_deref());
    if let (Some(first), Some(survivor)) = (in_progress, survivor) {
        ensure!(
            first == survivor,
            "a recovery of {name} from {first} is in progress, so {survivor} cannot be the survivor; nothing was changed. \
             To cancel it, run `kubectl annotate {CLUSTERS} {name} {RECOVER_FROM_ANNOTATION}-` before the operator starts \
             the Pod of {first} for the recovery"
        );
    }
    ensure!(
        lost,
        "the quorum of {name} is not reported as lost; nothing was changed. {}",
        match available {
            Some(condition) => format!(
                "Expected the condition Available=False with the reason QuorumLost or QuorumNotRunning, got \
                 Available={} with the reason {}: {}",
                condition.status, condition.reason, condition.message
            ),
            None => "The status has no condition Available; check that the operator is running"
                .to_owned(),
        }
    );
    Ok(())
}

/// Checks that the members that were queried also report a lost quorum.
pub(crate) fn check_members_have_no_quorum(name: &str, report: &ClusterReport) -> Result<()> {
    ensure!(
        !report.can_commit,
        "the members of {name} have a leader and accept writes, so the quorum is not lost; nothing was changed"
    );
    let voters = report.members.iter().filter(|member| member.role == "voter");
    let answering = voters.clone().filter(|member| member.answer.is_some()).count();
    let needed = voters.count() / 2 + 1;
    ensure!(
        answering < needed,
        "{answering} voters of {name} answer, {needed} are a quorum, so they can elect a leader without a recovery; \
         nothing was changed. If they do not, run `kubectl quorate explain {name}`"
    );
    Ok(())
}

fn check_is_member(cluster: &Cluster, members: &[Member], survivor: &str) -> Result<()> {
    let names: Vec<&str> = members.iter().map(|member| member.metadata.name.as_str()).collect();
    ensure!(
        names.contains(&survivor),
        "{} has no member {survivor:?}, expected one of {}; nothing was changed",
        cluster.metadata.name,
        names.join(", ")
    );
    Ok(())
}

/// The state of the members, from which the user selects the survivor.
pub(crate) fn overview(
    cluster: &Cluster,
    members: &[Member],
    report: Option<&ClusterReport>,
) -> String {
    let name = &cluster.metadata.name;
    let mut text =
        format!("{name}, namespace {}: the quorum is lost\n", cluster.metadata.namespace);
    if let Some(id) = cluster.status.as_ref().and_then(|status| status.cluster_id.as_ref()) {
        text.push_str(&format!("  cluster    {id}\n"));
    }
    if let Some(available) = cluster.condition(ConditionType::Available) {
        text.push_str(&format!("  operator   {}\n", quorum_message(cluster, &available.message)));
    }
    text.push('\n');
    text.push_str(&table(cluster, members, report));
    text.push_str(
        "\nIf the other members can be started again, start them instead: then no data is lost.\n\
         A recovery keeps the data of one member, the survivor. It removes all other members permanently, and data that \
         only they have is lost.\n",
    );
    match most_recent(report) {
        Some((best, _)) => {
            text.push_str(&format!("A recovery from {best} loses the least data.\n"));
        }
        None => text.push_str(
            "No member reports its raft index: start the Pods first, or choose the last leader.\n",
        ),
    }
    text
}

/// The message of `QuorumLost` in `status.waiting`, which names the members that respond, or `short`.
fn quorum_message(cluster: &Cluster, short: &str) -> String {
    let waiting = cluster.status.iter().flat_map(|status| &status.waiting);
    let mut lost = waiting.filter(|wait| wait.reason == Reason::QuorumLost.as_str());
    lost.next().map_or_else(|| short.to_owned(), |wait| wait.message.clone())
}

fn answer_of<'a>(report: Option<&'a ClusterReport>, name: &str) -> Option<&'a Answer> {
    let mut members = report?.members.iter();
    members.find(|member| member.name == name)?.answer.as_ref()
}

/// The voter with the highest term, and of those the one with the longest log.
fn most_recent(report: Option<&ClusterReport>) -> Option<(&str, &Answer)> {
    let voters = report?.members.iter().filter(|member| member.role == "voter");
    voters
        .filter_map(|voter| Some((voter.name.as_str(), voter.answer.as_ref()?)))
        .max_by_key(|(name, answer)| (answer.term, answer.committed, std::cmp::Reverse(*name)))
}

/// Which data a recovery from this member loses.
fn data_loss(report: Option<&ClusterReport>, name: &str) -> String {
    match (answer_of(report, name), most_recent(report)) {
        (None, _) => "unknown, because it does not answer".to_owned(),
        (Some(answer), Some((best, most)))
            if best != name && (answer.term, answer.committed) < (most.term, most.committed) =>
        {
            let fewer = most.committed.saturating_sub(answer.committed);
            format!("{fewer} entries that {best} has, and entries that only other members have")
        }
        (Some(answer), _) => {
            format!("entries after index {} that only other members have", answer.committed)
        }
    }
}

/// The last prompt: what the recovery loses, and what to type.
fn confirmation(
    cluster_id: &str,
    members: &[Member],
    report: Option<&ClusterReport>,
    survivor: &str,
) -> String {
    let names = members.iter().map(|member| member.metadata.name.as_str());
    let others: Vec<&str> = names.filter(|name| *name != survivor).collect();
    let removed = if others.is_empty() { "none".to_owned() } else { others.join(", ") };
    format!(
        "\nRecovery from {survivor}\n  data that is lost             {}\n  members permanently removed   {removed}\n\
         To confirm, type the cluster ID {cluster_id}: ",
        data_loss(report, survivor)
    )
}

fn table(cluster: &Cluster, members: &[Member], report: Option<&ClusterReport>) -> String {
    let mut rows = vec![
        [
            "MEMBER",
            "LAST ROLE",
            "HEALTH",
            "RAFT TERM",
            "RAFT INDEX",
            "RAFT APPLIED INDEX",
            "REVISION",
            "DATA LOST IF IT IS THE SURVIVOR",
        ]
        .map(str::to_owned),
    ];
    for member in members {
        let name = &member.metadata.name;
        let summaries = cluster.status.iter().flat_map(|status| &status.members);
        let summary = summaries.clone().find(|member| member.name == *name);
        let answer = answer_of(report, name);
        let number = |of: fn(&Answer) -> u64| or_dash(answer.map(|answer| of(answer).to_string()));
        rows.push([
            name.clone(),
            summary.map_or("unknown", |member| role(member.role)).to_owned(),
            summary.map_or("unknown", |member| health(member.health)).to_owned(),
            number(|answer| answer.term),
            number(|answer| answer.committed),
            number(|answer| answer.applied),
            or_dash(answer.map(|answer| answer.revision.to_string())),
            data_loss(report, name),
        ]);
    }
    columns(&rows, "  ")
}

/// Returns the value of the flag. If it is not set, prints the prompt and reads the value from standard input.
fn value_or_input(value: &Option<String>, flag: &str, prompt: &str) -> Result<String> {
    if let Some(value) = value {
        return Ok(value.clone());
    }
    // Standard output may be redirected to a file.
    eprint!("{prompt}");
    std::io::stderr().flush()?;
    let mut line = String::new();
    std::io::stdin().read_line(&mut line)?;
    let line = line.trim();
    ensure!(
        !line.is_empty(),
        "expected a value, got an empty line; nothing was changed. To run without a prompt, set --{flag}"
    );
    Ok(line.to_owned())
}

/// Writes the annotation if the object is unchanged. Returns the object, to compare its status later.
fn annotate(kubectl: &Kubectl, name: &str, survivor: &str, request: &str) -> Result<Cluster> {
    let mut conflict = None;
    for _ in 0..ATTEMPTS_MAX {
        let cluster = kubectl.cluster(name)?;
        check_quorum_is_lost(&cluster, Some(survivor))?;
        let annotation = format!("{RECOVER_FROM_ANNOTATION}={request}");
        let version = format!("--resource-version={}", cluster.metadata.resource_version);
        let words = ["annotate", CLUSTERS, name, &annotation, "--overwrite", &version];
        match kubectl.output(&words) {
            Ok(_) => return Ok(cluster),
            // The object shows whether the resource version was the reason; kubectl's message is not parsed.
            Err(error) if has_changed(kubectl, &cluster) => conflict = Some(error),
            Err(error) => return Err(error),
        }
    }
    match conflict {
        Some(error) => Err(error),
        None => {
            bail!("{name} changed during each of {ATTEMPTS_MAX} attempts to annotate it; try again")
        }
    }
}

fn has_changed(kubectl: &Kubectl, before: &Cluster) -> bool {
    let now = kubectl.cluster(&before.metadata.name);
    now.is_ok_and(|now| now.metadata.resource_version != before.metadata.resource_version)
}

/// The progress of a recovery.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Progress {
    /// With a description of what happens now.
    Running(String),
    /// Rejected by the operator or cancelled, with the reason.
    Rejected(String),
    /// The cluster is ready again, with a description.
    Done(String),
}

/// Compares the object before the request with the current one.
pub(crate) fn progress(before: &Cluster, now: &Cluster, request: &str) -> Progress {
    let count = |cluster: &Cluster| {
        let recovery = cluster.status.as_ref()?.recovery.as_ref();
        Some(recovery.map_or(0, |recovery| recovery.count))
    };
    let Some(status) = &now.status else {
        return Progress::Running("waiting for the operator".to_owned());
    };
    let operation = status.operation.as_ref();
    let ours = operation.filter(|operation| {
        operation.kind == OperationKind::RecoverQuorum
            && operation.order.as_deref() == Some(request)
    });
    if let Some(operation) = ours {
        let survivor = operation.member.as_deref().unwrap_or("the survivor");
        let waits =
            status.waiting.iter().find(|wait| wait.reason == Reason::OthersMayDecide.as_str());
        return Progress::Running(match (operation.recovered, waits) {
            (true, _) => {
                format!("{survivor} is a cluster of one now, and restarts as a regular member")
            }
            (false, Some(waits)) => format!(
                "the recovery waits: {}; or repeat the command with --others-are-gone",
                waits.message
            ),
            (false, None) => {
                format!("stopping the other members, then making {survivor} a cluster of one")
            }
        });
    }
    if count(now) > count(before) {
        let ready =
            now.condition(ConditionType::Ready).is_some_and(|condition| condition.status == "True");
        let numbers = status.quorum.as_ref().map(quorum).unwrap_or_default();
        if ready && operation.is_none() {
            return Progress::Done(numbers);
        }
        let joining = operation.map(|operation| operation.joining.join(", "));
        return Progress::Running(match joining.filter(|names| !names.is_empty()) {
            Some(names) => format!("recovered; adding {names}; {numbers}"),
            None => format!("recovered; {numbers}"),
        });
    }
    match (rejection(before), rejection(now)) {
        (old, Some(new)) if old != Some(new) => Progress::Rejected(new.to_owned()),
        _ if now.recovery_request() != Some(request) => Progress::Rejected(format!(
            "the annotation {RECOVER_FROM_ANNOTATION} was removed or changed: by the operator, because the quorum is \
             back, or by a user"
        )),
        _ => Progress::Running("waiting for the operator to start the recovery".to_owned()),
    }
}

/// Returns why the operator rejects a recovery request.
fn rejection(cluster: &Cluster) -> Option<&str> {
    let mut waiting = cluster.status.as_ref()?.waiting.iter();
    let rejected = waiting.find(|wait| wait.reason == Reason::RecoveryRefused.as_str());
    rejected.map(|wait| wait.message.as_str())
}

fn wait(kubectl: &Kubectl, before: &Cluster, request: &str, timeout: Duration) -> Result<()> {
    let name = &before.metadata.name;
    let since = Instant::now();
    let mut last = String::new();
    let mut now = before.clone();
    while since.elapsed() < timeout {
        now = kubectl.cluster(name)?;
        let mut progress = progress(before, &now, request);
        // The same rejection as before the request: it applies to this request if it stays.
        if let (Progress::Running(_), Some(reason)) = (&progress, rejection(&now))
            && since.elapsed() > PROCESSED_WITHIN
        {
            progress = Progress::Rejected(reason.to_owned());
        }
        match progress {
            Progress::Done(quorum) => {
                return print(&format!("{name} is ready: {quorum}\n"));
            }
            Progress::Rejected(reason) => {
                remove_request(kubectl, &now, request);
                bail!("{name} was not recovered: {reason}");
            }
            Progress::Running(state) => {
                if state != last {
                    print(&format!("{state}\n"))?;
                    last = state;
                }
            }
        }
        std::thread::sleep(POLL_INTERVAL);
    }
    bail!(
        "{name} is not ready after {timeout:?}: {last}. The annotation {RECOVER_FROM_ANNOTATION} is {}; \
         `kubectl quorate status {name}` shows the progress",
        if now.recovery_request().is_some() {
            "still set, and the operator continues"
        } else {
            "no longer set"
        }
    )
}

/// Removes a rejected request: it must not start a recovery later.
fn remove_request(kubectl: &Kubectl, now: &Cluster, request: &str) {
    if now.recovery_request() != Some(request) {
        return;
    }
    let removal = format!("{RECOVER_FROM_ANNOTATION}-");
    let words = ["annotate", CLUSTERS, &now.metadata.name, &removal];
    if let Err(error) = kubectl.output(&words) {
        eprintln!(
            "warning: cannot remove the rejected request; run `kubectl {}`: {error:#}",
            words.join(" ")
        );
    }
}
