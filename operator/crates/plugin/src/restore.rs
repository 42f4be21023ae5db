//! `kubectl quorate restore`: creates a new cluster from a backup. It changes no existing cluster.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use anyhow::{Context as _, Result, ensure};
use clap::{ArgGroup, Args};
use crd::{ConditionType, QuorateBackup, QuorateBackupSchedule, RestoreFrom, Restored, Snapshot};
use k8s_openapi::jiff::Timestamp;
use serde_json::{Value, json};

use crate::backup::{BACKUPS, SCHEDULES, follow, name_of};
use crate::flags::KubectlFlags;
use crate::kubectl::{CLUSTERS, Kubectl};
use crate::print;
use crate::words::{age, or_dash, quorum};

#[derive(Debug, Args)]
#[command(group = ArgGroup::new("source").required(true))]
pub(crate) struct Flags {
    /// The name of the new cluster
    name: String,
    /// The cluster whose newest suitable backup is restored; it may be deleted
    #[arg(long, value_name = "CLUSTER", group = "source")]
    from: Option<String>,
    /// The QuorateBackup that is restored
    #[arg(long, value_name = "NAME", group = "source")]
    backup: Option<String>,
    /// Apply archived revisions up to this one
    #[arg(long, group = "target")]
    revision: Option<i64>,
    /// Apply archived revisions up to this time, such as 2026-12-24T18:00:00Z
    #[arg(long, group = "target")]
    time: Option<Timestamp>,
    /// Apply all archived revisions
    #[arg(long, group = "target")]
    latest: bool,
    /// A QuorateCluster whose spec is used [default: the cluster of the backup]
    #[arg(long, short, value_name = "FILE")]
    filename: Option<String>,
    /// Print the new QuorateCluster instead of creating it
    #[arg(long)]
    dry_run: bool,
    /// How long to wait until the cluster is ready, in seconds; 0 only creates it
    #[arg(long, value_name = "SECONDS", default_value_t = 3600, value_parser = cli::number(0..=86_400_u64))]
    wait_timeout: u64,
    #[command(flatten)]
    kubectl: KubectlFlags,
}

/// `kubectl quorate restore NAME`
pub(crate) fn command(flags: &Flags) -> Result<()> {
    let (kubectl, name) = (Kubectl::with(flags.kubectl.given()), &flags.name);
    let backups: Vec<QuorateBackup> = match &flags.backup {
        Some(backup) => vec![kubectl.get(&[BACKUPS, backup])?],
        None => kubectl.list(BACKUPS, false)?,
    };
    let backup = select(flags, &backups, &kubectl.list(SCHEDULES, false)?)?;
    let mut spec = spec_of(&kubectl, flags, &backup.spec.cluster_name)?;
    spec["bootstrap"] = json!({"restoreFrom": RestoreFrom {
        backup_name: backup.metadata.name.clone(),
        revision: flags.revision,
        time: flags.time.map(|time| time.to_string()),
        latest: flags.latest,
        ..RestoreFrom::default()
    }});
    let cluster = json!({
        "apiVersion": format!("{}/{}", crd::GROUP, crd::VERSION),
        "kind": "QuorateCluster",
        "metadata": {"name": name, "namespace": backup.metadata.namespace},
        "spec": spec,
    });
    if flags.dry_run {
        return print(&format!("{cluster:#}\n"));
    }
    print(&kubectl.create(&cluster)?)?;
    print(&format!("restoring from {}\n", name_of(&backup.metadata)))?;
    follow(flags.wait_timeout, || {
        let status = kubectl.cluster(name)?.status.unwrap_or_default();
        if crd::is_true(&status.conditions, ConditionType::Ready) {
            let numbers = or_dash(status.quorum.as_ref().map(quorum));
            let restored = status.restored.as_ref().map(describe).unwrap_or_default();
            return Ok(ControlFlow::Break(format!(
                "{restored}{name} is ready: {numbers}"
            )));
        }
        let messages: Vec<&str> = status
            .waiting
            .iter()
            .map(|one| one.message.as_str())
            .collect();
        Ok(ControlFlow::Continue(messages.join("; ")))
    })
}

/// With the age, because an archive may have ended long before the cluster was lost.
fn describe(restored: &Restored) -> String {
    match &restored.time {
        Some(time) => format!("{restored} ({} ago)\n", age(time, Timestamp::now())),
        None => format!("{restored}\n"),
    }
}

/// The newest completed backup from before the target.
fn select<'a>(
    flags: &Flags,
    backups: &'a [QuorateBackup],
    schedules: &[QuorateBackupSchedule],
) -> Result<&'a QuorateBackup> {
    let needs_archive = flags.revision.is_some() || flags.time.is_some() || flags.latest;
    // A schedule that was deleted may have had one.
    let has_archive = |backup: &QuorateBackup| {
        let mut own = schedules.iter().filter(|schedule| schedule.has(backup));
        backup.schedule().is_some()
            && own.all(|schedule| {
                schedule
                    .status
                    .iter()
                    .any(|status| status.archive.is_some())
            })
    };
    let is_suitable = |(backup, snapshot): &(&QuorateBackup, &Snapshot)| {
        flags.from.iter().all(|from| *from == backup.spec.cluster_name)
            && (!needs_archive || has_archive(backup))
            && flags.revision.is_none_or(|revision| snapshot.revision <= revision)
            // The status has whole seconds.
            && flags.time.is_none_or(|time| snapshot.time.0.as_second() < time.as_second())
    };
    let completed = backups
        .iter()
        .filter_map(|backup| Some((backup, backup.snapshot()?)));
    let archived_until = |backup: &QuorateBackup| {
        let schedule = schedules
            .iter()
            .find(|schedule| flags.latest && schedule.has(backup))?;
        Some(schedule.status.as_ref()?.archive.as_ref()?.time.0)
    };
    let mut suitable: Vec<_> = completed.filter(is_suitable).collect();
    suitable.sort_by_key(|(backup, snapshot)| {
        (archived_until(backup), snapshot.time.0, snapshot.revision)
    });
    // The newest cluster of this name may have been created empty after an accident, and a recovered
    // one may have other data at the same revision.
    let mut histories = BTreeMap::new();
    for (backup, snapshot) in &suitable {
        let (name, revision, time) = (
            name_of(&backup.metadata),
            snapshot.revision,
            snapshot.time.0,
        );
        histories.insert(
            backup.history(),
            format!("\n  {name}: revision {revision} at {time}"),
        );
    }
    ensure!(
        histories.len() <= 1 || flags.time.is_some(),
        "found backups of several histories, because the cluster was created again or its quorum was recovered; select one with --backup:{}",
        histories.into_values().collect::<String>()
    );
    let newest = suitable.pop();
    newest.map(|(backup, _)| backup).context(match needs_archive {
        true => "found no completed backup from before that point, of a schedule with an archive; see `kubectl get quoratebackups`",
        false => "found no completed backup; see `kubectl get quoratebackups`",
    })
}

/// The spec for the new cluster. It is never guessed, because that could lose TLS or a network policy.
fn spec_of(kubectl: &Kubectl, flags: &Flags, source: &str) -> Result<Value> {
    let text = match &flags.filename {
        Some(file) => kubectl.output(&[
            "create",
            "--dry-run=client",
            "--output=json",
            "--filename",
            file,
        ])?,
        None => kubectl.output(&[
            "get",
            "--ignore-not-found",
            "--output=json",
            CLUSTERS,
            source,
        ])?,
    };
    ensure!(
        !text.is_empty(),
        "QuorateCluster {source} does not exist; pass its manifest with --filename"
    );
    let object: Value = serde_json::from_str(&text).unwrap_or_default();
    let spec = object["spec"]
        .as_object()
        .filter(|_| object["kind"] == "QuorateCluster");
    let mut spec = spec
        .context("expected exactly one QuorateCluster in the file")?
        .clone();
    // The old cluster may have been stopped because of the accident.
    spec.retain(|field, value| field != "paused" && (field != "replicas" || *value != 0));
    Ok(spec.into())
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Command {
        #[command(flatten)]
        flags: Flags,
    }

    #[test]
    fn a_revision_that_exists_before_and_after_a_recovery_is_rejected() {
        let backups = [("before", 0, 800), ("after", 1, 850)].map(|(name, recoveries, revision)| {
            let backup = json!({
                "metadata": {"name": name, "labels": {crd::SCHEDULE_LABEL: "s"}},
                "spec": {"clusterName": "a", "store": {}},
                "status": {
                    "source": {"clusterID": "7", "recoveries": recoveries, "version": "", "directory": ""},
                    "snapshot": {"key": "", "sizeBytes": 1, "sha256": "", "databaseBytes": 1,
                        "revision": revision, "hash": 1, "storageVersion": "", "time": "2027-01-10T00:00:00Z"},
                },
            });
            serde_json::from_value::<QuorateBackup>(backup).unwrap()
        });
        let selected = |revision| {
            let command =
                Command::parse_from(["restore", "new", "--from=a", "--revision", revision]);
            select(&command.flags, &backups, &[]).map(|backup| name_of(&backup.metadata))
        };
        assert_eq!(selected("820").unwrap(), "before");
        let error = selected("900").unwrap_err().to_string();
        assert!(error.contains("before: revision 800"), "{error}");
    }
}
