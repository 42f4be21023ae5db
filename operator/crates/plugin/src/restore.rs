//! `kubectl quorate restore`: creates a new cluster from a backup. It changes no existing cluster.

mod select;
mod spec;

use std::cell::Cell;
use std::ops::ControlFlow;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use clap::{ArgGroup, Args};
use crd::{
    AuthStatus, ConditionType, QuorateBackup, Reach, Restorable, RestoreFrom, RestorePoint,
    Restored,
};
use k8s_openapi::jiff::Timestamp;
use serde_json::json;

use self::select::{Request, select};
use crate::backup::{BACKUPS, SCHEDULES, follow, name_of};
use crate::flags::KubectlFlags;
use crate::kubectl::Kubectl;
use crate::print;
use crate::words::{age, or_dash, quorum};

/// The time between two reads of a schedule whose archive does not have the revision yet.
const ARCHIVE_POLL: Duration = Duration::from_secs(2);

/// The start of the error of `quorate-backup` for a point after the end of the archive, and how long
/// a running archiver may need to get there.
const ARCHIVE_ENDS: &str = "the archive ends at";
const ARCHIVE_DELAY_MAX: Duration = Duration::from_secs(90);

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
    let kubectl = Kubectl::with(flags.kubectl.given());
    let name = &flags.name;
    let backup = find_backup(&kubectl, flags)?;
    let source = &backup.spec.cluster_name;
    let mut spec = spec::of(&kubectl, flags.filename.as_deref(), source, name)?;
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
    let too_late_since = Cell::new(None);
    follow(flags.wait_timeout, || {
        let status = kubectl.cluster(name)?.status.unwrap_or_default();
        if crd::is_true(&status.conditions, ConditionType::Ready) {
            let numbers = or_dash(status.quorum.as_ref().map(quorum));
            let restored = status.restored.as_ref().map(describe).unwrap_or_default();
            if let Some(warning) = status.auth.as_ref().and_then(AuthStatus::restored_users_warning)
            {
                eprintln!("Warning: {warning}");
            }
            return Ok(ControlFlow::Break(format!("{restored}{name} is ready: {numbers}")));
        }
        let messages: Vec<&str> = status.waiting.iter().map(|wait| wait.message.as_str()).collect();
        let state = messages.join("; ");
        // The archiver of an idle cluster may extend its archive only after minutes.
        if state.contains(ARCHIVE_ENDS) && !state.contains("idle time") {
            let since = too_late_since.get().unwrap_or_else(Instant::now);
            too_late_since.set(Some(since));
            ensure!(
                since.elapsed() < ARCHIVE_DELAY_MAX,
                "{state}\nDelete QuorateCluster {name}, and restore an earlier point"
            );
        }
        Ok(ControlFlow::Continue(state))
    })
}

/// With the age, because an archive may have ended long before the cluster was lost.
fn describe(restored: &Restored) -> String {
    match &restored.time {
        Some(time) => format!("{restored} ({} ago)\n", age(time, Timestamp::now())),
        None => format!("{restored}\n"),
    }
}

/// Waits for the status of a running archive if only that can show whether a revision exists.
fn find_backup(kubectl: &Kubectl, flags: &Flags) -> Result<QuorateBackup> {
    let point = flags
        .revision
        .map(RestorePoint::Revision)
        .or(flags.time.map(RestorePoint::Time))
        .or(flags.latest.then_some(RestorePoint::Latest));
    let request = Request { backup: flags.backup.as_deref(), point, time: Timestamp::now() };
    let cluster = match request.backup {
        Some(name) => kubectl.get::<QuorateBackup>(&[BACKUPS, name])?.spec.cluster_name,
        None => flags.from.clone().unwrap_or_default(),
    };
    let since = Instant::now();
    loop {
        let backups = kubectl.list(BACKUPS, false)?;
        let schedules = kubectl.list(SCHEDULES, false)?;
        let all = Restorable::all(&cluster, &backups, &schedules, Timestamp::now());
        match select(&request, &all)? {
            (_, Reach::Pending) if since.elapsed() < ARCHIVE_DELAY_MAX => {
                std::thread::sleep(ARCHIVE_POLL)
            }
            (selected, _) => return Ok(selected.backup.clone()),
        }
    }
}
