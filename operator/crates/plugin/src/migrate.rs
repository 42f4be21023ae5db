//! `kubectl quorate migrate`: shows the progress of `spec.migration`, and changes how far it goes.

use std::fmt::Write as _;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use clap::{Args, ValueEnum};
use crd::{MigrationStage, MigrationStatus, QuorateClusterStatus};
use serde_json::{Value, json};

use crate::flags::{KubectlFlags, Output};
use crate::kubectl::{CLUSTERS, Cluster, Kubectl};
use crate::print;
use crate::words::{self, columns};

/// Increased when a field is removed or changes its meaning.
const VERSION: u32 = 1;

const POLL: Duration = Duration::from_secs(1);

#[derive(Debug, Args)]
pub(crate) struct Flags {
    name: String,
    /// The change of spec.migration; without it, only the progress is shown
    step: Option<Step>,
    /// Print each change, until the migration has gone as far as the spec allows
    #[arg(long, short = 'w')]
    wait: bool,
    /// With --wait, fail after this many seconds
    #[arg(long, value_name = "SECONDS", requires = "wait")]
    timeout: Option<u64>,
    #[command(flatten)]
    output: Output,
    #[command(flatten)]
    kubectl: KubectlFlags,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Step {
    /// Add the new members, also after a rollback; the old ones keep a quorum of their own
    Join,
    /// Remove the old members; this cannot be undone
    Replace,
    /// Remove spec.migration, which raises the cluster version and closes the way back to older etcd
    Finish,
    /// Take no further step
    Pause,
    /// Continue after a pause
    Resume,
    /// Route the clients back, and remove the new members
    Rollback,
}

/// `kubectl quorate migrate NAME [STEP]`
pub(crate) fn command(flags: &Flags) -> Result<()> {
    let kubectl = Kubectl::with(flags.kubectl.given());
    let name = &flags.name;
    let mut cluster = kubectl.cluster(name)?;
    ensure!(
        cluster.spec.migration.is_some(),
        "QuorateCluster {name} has no spec.migration; docs/migrate/with-the-operator.md has examples"
    );
    if let Some(step) = flags.step {
        let patch = json!({"spec": {"migration": change(step, &cluster)?}}).to_string();
        kubectl.output(&["patch", CLUSTERS, "--type=merge", "-p", &patch, "--", name])?;
        if step == Step::Finish {
            return print("The members restart one by one, and then the cluster version rises.\n");
        }
        cluster = kubectl.cluster(name)?;
    }
    let mut last = String::new();
    let mut waited = Duration::ZERO;
    while flags.wait && !is_at_rest(&cluster) {
        let line = progress(&cluster);
        if line != last && !flags.output.is_json() {
            print(&format!("{}\n", readable::printable(&line)))?;
        }
        if flags.timeout.is_some_and(|seconds| waited.as_secs() >= seconds) {
            bail!(
                "the migration has not come to rest within the timeout: {}",
                readable::printable(&line)
            );
        }
        std::thread::sleep(POLL);
        last = line;
        waited += POLL;
        cluster = kubectl.cluster(name)?;
    }
    let status = cluster.status.clone().unwrap_or_default();
    if flags.output.is_json() {
        print(&format!("{:#}\n", json!({"version": VERSION, "migration": status.migration})))
    } else {
        print(&render(&cluster, &status))
    }
}

fn migration(cluster: &Cluster) -> Option<&MigrationStatus> {
    cluster.status.as_ref()?.migration.as_ref()
}

/// The merge patch for `spec.migration`.
fn change(step: Step, cluster: &Cluster) -> Result<Value> {
    let spec = cluster.spec.migration.as_ref().context("there is no migration")?;
    let record = migration(cluster).and_then(|status| status.record.as_ref());
    let record = record.filter(|record| record.to_etcd == spec.get("to").is_some());
    let is_irreversible = record.is_some_and(|record| {
        matches!(record.stage, MigrationStage::Irreversible | MigrationStage::Replaced)
    });
    Ok(match step {
        Step::Rollback | Step::Join if is_irreversible => bail!(
            "the removal of the old members has begun; complete it, and then migrate in the other direction"
        ),
        Step::Join => json!({"until": "Joined", "rollback": false}),
        Step::Replace if spec["rollback"] == true && !is_irreversible => {
            bail!("the migration is rolled back; begin it again with `join`")
        }
        Step::Replace => json!({"until": "Replaced", "rollback": false}),
        Step::Finish => Value::Null,
        Step::Pause => json!({"paused": true}),
        Step::Resume => json!({"paused": false}),
        // After a rollback, the replacement needs a new approval.
        Step::Rollback if spec["until"] == "Replaced" => {
            json!({"paused": false, "rollback": true, "until": "Joined"})
        }
        Step::Rollback => json!({"paused": false, "rollback": true}),
    })
}

fn is_current(cluster: &Cluster) -> bool {
    let observed = cluster.status.as_ref().and_then(|status| status.observed_generation);
    observed == Some(cluster.metadata.generation)
}

/// Whether the next step is the owner's. A problem may pass by itself, so it is only printed.
fn is_at_rest(cluster: &Cluster) -> bool {
    let mut waiting = cluster.status.iter().flat_map(|status| &status.waiting);
    let needs_owner = waiting.any(|wait| matches!(&*wait.reason, "AwaitingApproval" | "Paused"));
    let phase = migration(cluster).map_or("", |status| &status.phase);
    let has_ended = matches!(phase, "Checked" | "Replaced" | "RolledBack");
    cluster.spec.migration.is_none() || is_current(cluster) && (needs_owner || has_ended)
}

/// One line. Its text changes only with the step, because durations are left out.
fn progress(cluster: &Cluster) -> String {
    let Some(status) = migration(cluster).filter(|_| is_current(cluster)) else {
        return "waiting for the operator".to_owned();
    };
    let is_stalled = cluster.condition(crd::ConditionType::Stalled).is_some();
    let is_refused = cluster.status.iter().any(|status| status.blocked.is_some());
    let problem = status.waiting_for.as_ref().filter(|_| is_stalled || is_refused);
    match problem.or(status.steps.first()) {
        Some(text) => format!("{}: {text}", status.phase),
        None => status.phase.clone(),
    }
}

fn render(cluster: &Cluster, status: &QuorateClusterStatus) -> String {
    let Some(migration) = status.migration.as_ref().filter(|_| is_current(cluster)) else {
        return "The operator has not processed this spec yet; --wait follows the progress.\n"
            .to_owned();
    };
    let facts = [
        ("Phase:", Some(migration.phase.clone())),
        ("Waiting for:", migration.waiting_for.clone()),
        ("Lag:", migration.lag.map(|lag| format!("{lag} entries"))),
        ("Held version:", migration.held_version.clone()),
        ("Backup:", migration.backup_name.clone()),
    ];
    let facts = facts
        .into_iter()
        .filter_map(|(label, value)| Some([label.to_owned(), readable::printable(&value?)]));
    let mut text = columns(&facts.collect::<Vec<_>>(), "");
    let etcd = migration
        .etcd_members
        .iter()
        .map(|member| (&member.name, "etcd", member.role, member.health));
    let own =
        status.members.iter().map(|member| (&member.name, "operator", member.role, member.health));
    let rows = etcd.chain(own).map(|(name, runs, role, health)| {
        [name, runs, words::role(role), words::health(health)].map(readable::printable)
    });
    let head = ["MEMBER", "SIDE", "ROLE", "HEALTH"].map(str::to_owned);
    let rows: Vec<[String; 4]> = std::iter::once(head).chain(rows).collect();
    if rows.len() > 1 {
        text = format!("{text}\n{}", columns(&rows, ""));
    }
    let findings = migration.findings.iter().filter(|_| migration.phase.starts_with("Check"));
    let findings = findings.map(|finding| format!("- {finding}")).collect();
    let steps = (1..).zip(&migration.steps).map(|(number, step)| format!("{number}. {step}"));
    let lists: [(&str, Vec<String>); 2] = [("Findings", findings), ("Next steps", steps.collect())];
    for (title, lines) in lists.iter().filter(|(_, lines)| !lines.is_empty()) {
        let _ = write!(text, "\n{title}:\n");
        for line in lines {
            let _ = writeln!(text, "{}", readable::printable(line));
        }
    }
    text
}
