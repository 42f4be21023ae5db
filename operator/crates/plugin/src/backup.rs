//! `kubectl quorate backup`, and the backups in `kubectl quorate status`.

use std::ops::ControlFlow;
use std::time::{Duration, Instant};

use anyhow::{Result, bail, ensure};
use clap::Args;
use crd::{BackupPhase, ConditionType, QuorateBackup, QuorateBackupSchedule};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use k8s_openapi::jiff::Timestamp;
use serde_json::{Value, json};

use crate::flags::KubectlFlags;
use crate::kubectl::{Cluster, Kubectl};
use crate::print;
use crate::words::{age, columns, or_dash};

pub(crate) const BACKUPS: &str = "quoratebackups.quorate.dev";
pub(crate) const SCHEDULES: &str = "quoratebackupschedules.quorate.dev";

const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The text of `status` has this many of the newest backups.
const SHOWN: usize = 5;

#[derive(Debug, Args)]
pub(crate) struct Flags {
    pub name: String,
    /// The QuorateBackupSchedule whose settings are used [default: the only one of the cluster]
    #[arg(long, value_name = "NAME")]
    schedule: Option<String>,
    /// Give the backup this name, and exempt it from the retention of the schedule
    #[arg(long, value_name = "NAME")]
    keep_as: Option<String>,
    /// How long to wait until the backup is completed, in seconds; 0 only requests it
    #[arg(long, value_name = "SECONDS", default_value_t = 3600, value_parser = cli::number(0..=86_400_u64))]
    wait_timeout: u64,
    #[command(flatten)]
    kubectl: KubectlFlags,
}

/// `kubectl quorate backup NAME`
pub(crate) fn command(flags: &Flags) -> Result<()> {
    let kubectl = Kubectl::with(flags.kubectl.given());
    let cluster = kubectl.cluster(&flags.name)?.metadata.name;
    let mut schedules: Vec<QuorateBackupSchedule> = match &flags.schedule {
        Some(name) => vec![kubectl.get(&[SCHEDULES, name])?],
        None => kubectl.list(SCHEDULES, false)?,
    };
    schedules.retain(|schedule| schedule.spec.cluster_name == cluster);
    let mut backup = match schedules.as_slice() {
        [schedule] => schedule.backup(Timestamp::now()),
        [] => bail!(
            "found no QuorateBackupSchedule of {cluster} that names a store; create one, which may be suspended, or create a QuorateBackup"
        ),
        several => {
            let names: Vec<&str> =
                several.iter().map(|schedule| name_of(&schedule.metadata)).collect();
            bail!("{cluster} has the schedules {}; select one with --schedule", names.join(", "))
        }
    };
    if flags.keep_as.is_some() {
        backup.metadata.name = flags.keep_as.clone();
        backup.metadata.labels = None;
    }
    print(&kubectl.create(&backup)?)?;
    let name = name_of(&backup.metadata);
    follow(flags.wait_timeout, || {
        let backup: QuorateBackup = kubectl.get(&[BACKUPS, name])?;
        let message = backup.message();
        ensure!(backup.phase() != BackupPhase::Failed, "{name} has failed: {message}");
        ensure!(
            !backup.waits_for_cordoned_node(),
            "{message}\n{name} starts when a node accepts its Pod, or fails after {}",
            backup.spec.timeout.0
        );
        Ok(match backup.snapshot() {
            Some(snapshot) => ControlFlow::Break(format!("{message}: {}", snapshot.uri)),
            None => ControlFlow::Continue(message.to_owned()),
        })
    })
}

/// Prints each new state that is not empty, until the last one.
pub(crate) fn follow(
    timeout_s: u64,
    read: impl Fn() -> Result<ControlFlow<String, String>>,
) -> Result<()> {
    let since = Instant::now();
    let mut last = String::new();
    while since.elapsed().as_secs() < timeout_s {
        match read()? {
            ControlFlow::Break(result) => return print(&format!("{result}\n")),
            ControlFlow::Continue(state) if state != last && !state.is_empty() => {
                print(&format!("{state}\n"))?;
                last = state;
            }
            ControlFlow::Continue(_) => {}
        }
        std::thread::sleep(POLL_INTERVAL);
    }
    ensure!(
        timeout_s == 0,
        "not finished after {timeout_s}s: {last}. The operator continues; see `kubectl quorate status`"
    );
    Ok(())
}

pub(crate) fn name_of(metadata: &ObjectMeta) -> &str {
    metadata.name.as_deref().unwrap_or_default()
}

/// Schedules, and backups with the newest first.
#[derive(Clone, Default)]
pub(crate) struct Overview {
    schedules: Vec<QuorateBackupSchedule>,
    backups: Vec<QuorateBackup>,
}

impl Overview {
    /// A user who may not read backups still gets the status of the clusters.
    pub(crate) fn read(kubectl: &Kubectl, all_namespaces: bool) -> Self {
        let read = || -> Result<Self> {
            let mut backups: Vec<QuorateBackup> = kubectl.list(BACKUPS, all_namespaces)?;
            backups.sort_by_key(|backup| {
                std::cmp::Reverse(backup.metadata.creation_timestamp.clone())
            });
            let schedules = kubectl.list(SCHEDULES, all_namespaces)?;
            Ok(Self { schedules, backups })
        };
        read().unwrap_or_else(|error| {
            eprintln!("Backups are not shown: {}", error.to_string().trim_end());
            Self::default()
        })
    }

    pub(crate) fn of(&self, cluster: &Cluster) -> Self {
        let is_own = |metadata: &ObjectMeta, name: &str| {
            metadata.namespace.as_ref() == Some(&cluster.metadata.namespace)
                && name == cluster.metadata.name
        };
        let schedules = self
            .schedules
            .iter()
            .filter(|schedule| is_own(&schedule.metadata, &schedule.spec.cluster_name));
        let backups = self
            .backups
            .iter()
            .filter(|backup| is_own(&backup.metadata, &backup.spec.cluster_name));
        Self { schedules: schedules.cloned().collect(), backups: backups.cloned().collect() }
    }

    pub(crate) fn add_to(&self, mut cluster: Value) -> Value {
        let schedules = self.schedules.iter();
        let backups = self.backups.iter();
        cluster["backupSchedules"] = schedules
            .map(|schedule| json!({"name": schedule.metadata.name, "status": schedule.status}))
            .collect();
        cluster["backups"] = backups
            .map(|backup| json!({"name": backup.metadata.name, "status": backup.status}))
            .collect();
        cluster
    }

    pub(crate) fn text(&self, now: Timestamp) -> String {
        let mut text = String::new();
        for schedule in &self.schedules {
            let status = schedule.status.clone().unwrap_or_default();
            let ready = status
                .conditions
                .iter()
                .find(|condition| condition.type_ == ConditionType::Ready.as_str());
            let state = or_dash(ready.map(|ready| format!("{}: {}", ready.reason, ready.message)));
            text += &format!("\n  schedule {}: {state}\n", name_of(&schedule.metadata));
            if let Some(next) = &status.next_schedule_time {
                text += &format!("    next backup at {}\n", next.0);
            }
            if let Some(archive) = &status.archive {
                text += &format!(
                    "    archived up to revision {} at {}\n",
                    archive.revision, archive.time.0
                );
            }
            let archive = status.archive.iter();
            for gap in
                archive.flat_map(|archive| archive.older_gaps.iter().chain(&archive.last_gap))
            {
                text += &format!(
                    "    the revisions {} to {} are missing\n",
                    gap.first_revision, gap.last_revision
                );
            }
        }
        let mut rows = vec![["BACKUP", "PHASE", "AGE", "MESSAGE"].map(str::to_owned)];
        rows.extend(self.backups.iter().take(SHOWN).map(|backup| {
            [
                name_of(&backup.metadata).to_owned(),
                format!("{:?}", backup.phase()),
                or_dash(backup.metadata.creation_timestamp.as_ref().map(|time| age(time, now))),
                backup.message().to_owned(),
            ]
        }));
        if !self.backups.is_empty() {
            text += &format!("\n{}", columns(&rows, "  "));
        }
        text
    }
}
