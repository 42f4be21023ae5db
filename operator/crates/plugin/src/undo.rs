//! `kubectl quorate undo`: runs `quorate-backup undo` in a Pod of its own, which has the operator's
//! certificate for the cluster and the credentials of its backups.
//!
//! A member's Pod has no access to the backups, and must not share its memory with a copy of them.

use std::io::IsTerminal as _;
use std::process::Stdio;
use std::time::{Duration, Instant};

use ::undo::{Listing, Request};
use anyhow::{Context as _, Result, bail, ensure};
use audit_search::Query;
use clap::Args;
use crd::{
    BackupSource, QuorateBackup, QuorateBackupSchedule, QuorateBackupSpec, QuorateCluster, Store,
};
use k8s_openapi::api::core::v1::Pod;
use manifests::backup::{PROGRAM, snapshot_name, source, undo_pod};
use tokio::signal::unix::{SignalKind, signal};

use crate::backup::{BACKUPS, SCHEDULES, name_of};
use crate::flags::KubectlFlags;
use crate::kubectl::{CLUSTERS, Kubectl, KubectlError, Member};
use crate::{audit, print, query};

/// The time for a Pod to get a node, its volumes and its image.
const START_TIMEOUT: Duration = Duration::from_secs(120);
const START_POLL: Duration = Duration::from_millis(250);

#[derive(Debug, Args)]
pub(crate) struct Flags {
    name: String,
    /// The objects in this namespace of the Kubernetes that stores its data in the cluster
    #[arg(long, value_name = "NAME", help_heading = Request::KEYS_HEADING)]
    of_namespace: Option<String>,
    /// The QuorateBackupSchedule whose backups are used [default: one of the cluster, if possible with an archive]
    #[arg(long, value_name = "NAME", group = "source")]
    schedule: Option<String>,
    /// Take the earlier keys from this QuorateBackup
    #[arg(long, value_name = "NAME", group = "source", conflicts_with = "revert")]
    backup: Option<String>,
    /// Use only the cluster's own history, so that the Pod needs no access to a store
    #[arg(long, group = "source")]
    without_backups: bool,
    /// Use that backup although it is of another cluster, such as the one before a restore
    #[arg(long, requires = "backup")]
    accept_other_cluster: bool,
    /// The image of the Pod [default: that of the members]
    #[arg(long)]
    image: Option<String>,
    #[command(flatten)]
    request: Request,
    #[command(flatten)]
    kubectl: KubectlFlags,
}

/// Where the earlier keys come from if the cluster has compacted them.
struct Backups {
    spec: Option<QuorateBackupSpec>,
    source: BackupSource,
    /// Further flags of the command in the Pod.
    flags: Vec<String>,
}

/// A Pod that is deleted when this is dropped.
struct Temporary<'a> {
    kubectl: &'a Kubectl,
    name: String,
}

/// `kubectl quorate undo NAME`
pub(crate) fn command(flags: &Flags) -> Result<()> {
    let request = &flags.request;
    request.scope(flags.of_namespace.as_deref(), "--of-namespace")?;
    let lists = request.lists(flags.backup.is_some())?;
    let kubectl = Kubectl::with(flags.kubectl.given());
    let cluster: QuorateCluster = kubectl.get(&[CLUSTERS, &flags.name])?;
    let summary = kubectl.cluster(&flags.name)?;
    let members = summary.own(&kubectl.members(false)?);
    let backups = find_backups(&kubectl, &cluster, flags)?;
    let mut pods = query::healthiest_first(&summary, &members).into_iter();
    let member: Pod =
        pods.find_map(|name| kubectl.get(&["pod", &name]).ok()).with_context(|| {
            format!("found no Pod of a member of {0}; see `kubectl quorate status {0}`", flags.name)
        })?;
    let endpoints = query::endpoints(&summary, &members).join(",");
    let tls = endpoints.contains("https://");
    let (mut pod, mut arguments) =
        undo_pod(&cluster, &backups.source, backups.spec.as_ref(), tls, &member);
    if let Some((container, image)) =
        pod.spec.as_mut().and_then(|spec| spec.containers.first_mut()).zip(flags.image.clone())
    {
        container.image = Some(image);
    }
    let shown = shown_command(flags);
    arguments.extend([format!("--endpoints={endpoints}"), format!("--shown-as={shown}")]);
    arguments.extend(flags.of_namespace.iter().map(|name| format!("--namespace={name}")));
    arguments
        .extend([backups.flags, request.scope_arguments(), request.other_arguments()].concat());

    let pod = Temporary::start(&kubectl, &pod)?;
    let mut words = vec!["exec", &pod.name, "-c", PROGRAM];
    let has_terminal = !lists && std::io::stdin().is_terminal();
    words.extend(has_terminal.then_some(["-i", "-t"]).into_iter().flatten());
    words.extend(["--", PROGRAM, "undo"]);
    words.extend(arguments.iter().map(String::as_str));
    if lists {
        words.push("--json");
        let mut listing: Listing = serde_json::from_str(&kubectl.output(&words)?)
            .context("cannot parse the output of `quorate-backup undo --json`")?;
        if cluster.spec.options.audit.is_some() {
            add_callers(&kubectl, &members, &mut listing);
        }
        return print(&listing.text(&shown));
    }
    let input = if has_terminal { Stdio::inherit() } else { Stdio::null() };
    let status = kubectl.command(&words).stdin(input).status().context("cannot run kubectl")?;
    ensure!(status.success(), KubectlError::printed(status.code()));
    Ok(())
}

fn find_backups(kubectl: &Kubectl, cluster: &QuorateCluster, flags: &Flags) -> Result<Backups> {
    let name = &flags.name;
    let source_of = |store: &Store, schedule| {
        source(cluster, store, schedule).with_context(|| {
            format!("{name} has had no quorum yet, or is being recovered or deleted; see `kubectl quorate status {name}`")
        })
    };
    if let Some(backup) = &flags.backup {
        let backup: QuorateBackup = kubectl.get(&[BACKUPS, backup])?;
        let saved = backup.status.as_ref().and_then(|status| status.source.as_ref());
        let Some(saved) = saved.filter(|_| backup.snapshot().is_some()) else {
            bail!("{} is not completed: {}", name_of(&backup.metadata), backup.message());
        };
        let source = BackupSource {
            directory: saved.directory.clone(),
            ..source_of(&backup.spec.store, None)?
        };
        let mut own = vec![format!("--backup={}", snapshot_name(&backup))];
        own.extend(flags.accept_other_cluster.then(|| "--accept-other-cluster".to_owned()));
        return Ok(Backups { spec: Some(backup.spec), source, flags: own });
    }
    let mut schedules: Vec<QuorateBackupSchedule> = match &flags.schedule {
        Some(schedule) => vec![kubectl.get(&[SCHEDULES, schedule])?],
        None if flags.without_backups => Vec::new(),
        None => kubectl.list(SCHEDULES, false)?,
    };
    schedules.retain(|schedule| schedule.spec.cluster_name == *name);
    let schedule =
        schedules.iter().min_by_key(|schedule| (!schedule.archives(), schedule.spec.suspend));
    if let Some(named) = flags.schedule.as_ref().filter(|_| schedule.is_none()) {
        bail!(
            "the schedule {named} is of another cluster than {name}; name one of its backups with --backup"
        );
    }
    let source = match schedule {
        Some(schedule) => source_of(&schedule.spec.store, Some(name_of(&schedule.metadata)))?,
        None => source_of(&Store::default(), None)?,
    };
    Ok(Backups {
        spec: schedule.map(QuorateBackupSchedule::backup_spec),
        source,
        flags: Vec::new(),
    })
}

/// This command with the flags that select the cluster and the keys.
fn shown_command(flags: &Flags) -> String {
    let mut words: Vec<String> =
        ["kubectl", "quorate", "undo", &flags.name].map(str::to_owned).into();
    words.extend(flags.kubectl.given());
    let named = [
        ("schedule", &flags.schedule),
        ("image", &flags.image),
        ("of-namespace", &flags.of_namespace),
    ];
    words.extend(
        named.iter().filter_map(|(flag, value)| Some(format!("--{flag}={}", value.as_ref()?))),
    );
    words.extend(flags.without_backups.then(|| "--without-backups".to_owned()));
    words.extend(flags.request.scope_arguments());
    readable::command_line(&words)
}

fn add_callers(kubectl: &Kubectl, members: &[Member], listing: &mut Listing) {
    if listing.bursts.is_empty() {
        return;
    }
    let query = Query::of_revisions(listing.first_revisions());
    let (report, failures) = audit::search(kubectl, members, &query);
    for (revision, time, caller) in report.callers() {
        listing.add_caller(revision, &time, &caller);
    }
    let note = |failure: &String| format!("Users may be missing, because of {}", failure.trim());
    listing.notes.extend(failures.iter().map(note));
}

impl<'a> Temporary<'a> {
    /// Creates the Pod, and waits until it runs.
    fn start(kubectl: &'a Kubectl, pod: &Pod) -> Result<Self> {
        // From now on Ctrl-C ends only kubectl, so that the plugin still deletes the Pod.
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let mut interrupts = runtime.block_on(async { signal(SignalKind::interrupt()) })?;
        // `pod/NAME created`
        let created = kubectl.create(pod)?;
        let name = created.split_whitespace().next().and_then(|word| word.strip_prefix("pod/"));
        let name = name.with_context(|| {
            format!("kubectl has printed {created:?}, expected the name of a Pod")
        })?;
        let temporary = Self { kubectl, name: name.to_owned() };
        eprintln!("starting the Pod {name}");
        let since = Instant::now();
        loop {
            let status = kubectl.get::<Pod>(&["pod", name])?.status.unwrap_or_default();
            let mut containers = status.container_statuses.into_iter().flatten();
            let state = containers
                .find(|container| container.name == PROGRAM)
                .and_then(|container| container.state);
            let state = state.unwrap_or_default();
            if state.running.is_some() {
                return Ok(temporary);
            }
            if let Some(ended) = state.terminated {
                bail!(
                    "the Pod {name} has ended at once, as it does if the members' version has no undo; set --image to a later one: {}",
                    readable::printable(ended.message.unwrap_or_default().trim())
                );
            }
            if since.elapsed() >= START_TIMEOUT {
                let mut conditions = status.conditions.into_iter().flatten();
                let waiting = state.waiting.and_then(|waiting| waiting.message.or(waiting.reason));
                let cause = waiting.or_else(|| conditions.find_map(|condition| condition.message));
                bail!(
                    "the Pod {name} has not started within {START_TIMEOUT:?}: {}; see `kubectl events`; if the store of the backups is the cause, try --without-backups",
                    readable::printable(&cause.unwrap_or_default())
                );
            }
            let pause = async { tokio::time::timeout(START_POLL, interrupts.recv()).await };
            ensure!(runtime.block_on(pause).is_err(), "interrupted");
        }
    }
}

impl Drop for Temporary<'_> {
    fn drop(&mut self) {
        if let Err(error) = self.kubectl.output(&["delete", "pod", &self.name, "--wait=false"]) {
            eprintln!("warning: cannot delete the Pod {}: {error:#}", self.name);
        }
    }
}
