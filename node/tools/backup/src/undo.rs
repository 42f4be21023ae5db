//! `undo`: puts deleted and overwritten keys back into a running cluster.
//!
//! ```text
//!   search    the archive, and a watch of the cluster ──▶ a listing of bursts
//!   past      the cluster's history, or else a backup in a scratch database ──▶ a plan
//!   cluster   the plan, once it is confirmed ──▶ transactions
//! ```
//!
//! The crate `undo` decides what is listed and written. These modules connect it to the world.

mod backups;
mod cluster;
mod command_line;
mod interrupt;
mod past;
mod room;
mod search;

use std::io::{self, IsTerminal as _, Write as _};
use std::path::PathBuf;
use std::time::Duration;

use ::undo::{Plan, Planner, Request, Scope};
use anyhow::{Context as _, Result, bail, ensure};
use clap::{ArgGroup, Args};

use self::backups::Backups;
use self::cluster::Cluster;
use self::interrupt::Interrupt;
use self::past::{Origin, Past};
use self::room::Room;
use crate::layout::Directory;
use crate::progress::Progress;
use crate::store;

pub(crate) const EXAMPLES: &str = "Examples:
  quorate-backup undo --prefix /orders/                  list the recent deletions and overwrites
  quorate-backup undo --prefix /orders/ --revision 121   show the plan, and write it if you confirm
  quorate-backup undo --namespace shop --snapshot-file etcd.db";

const SOURCE: &str = "Where the earlier keys come from, if the cluster has compacted them";

#[derive(Debug, Args)]
#[command(group = ArgGroup::new("named_source"))]
pub(crate) struct Flags {
    /// The objects in this namespace of Kubernetes, and without --resource the Namespace itself
    #[arg(long, value_name = "NAME", help_heading = Request::KEYS_HEADING)]
    namespace: Option<String>,
    #[command(flatten)]
    request: Request,
    /// Take the users and times of the list from this audit log; repeat it for each member
    #[arg(long, value_name = "FILE")]
    audit_log: Vec<PathBuf>,
    /// Print the list as JSON
    #[arg(long, conflicts_with_all = ["revision", "time", "revert", "named_source"])]
    json: bool,
    /// The beginning of the commands that are printed, with the flags that select the keys
    #[arg(long, hide = true)]
    shown_as: Option<String>,
    /// Use only members of the cluster with this ID: 16 hexadecimal digits
    #[arg(long, value_name = "ID")]
    cluster_id: Option<String>,
    #[command(flatten)]
    connect: connect::Flags,
    /// A file of `etcdctl snapshot save`
    #[arg(long, value_name = "FILE", group = "named_source", conflicts_with_all = ["time", "revert"], help_heading = SOURCE)]
    snapshot_file: Option<PathBuf>,
    /// The backup with this name, as printed by `list` [default: the last one before the revision]
    #[arg(long, value_name = "NAME", group = "named_source", conflicts_with = "revert", help_heading = SOURCE)]
    backup: Option<String>,
    /// Use that file or backup although it is of another cluster, such as the one before a restore
    #[arg(long, requires = "named_source", conflicts_with = "until", help_heading = SOURCE)]
    accept_other_cluster: bool,
    /// A directory with space for the plan, and for one copy of the database [default: $TMPDIR or /tmp]
    #[arg(long, value_name = "DIRECTORY", help_heading = SOURCE)]
    scratch_dir: Option<PathBuf>,
    /// The directory of the backups in the store
    #[arg(long, value_name = "PREFIX", help_heading = SOURCE)]
    directory: Option<Directory>,
    #[command(flatten, next_help_heading = SOURCE)]
    store: Option<store::Flags>,
}

/// Returns the last lines of the output.
pub(crate) fn run(flags: &Flags) -> Result<String> {
    let request = &flags.request;
    let scope = request.scope(flags.namespace.as_deref(), "--namespace")?;
    let lists = request.lists(flags.snapshot_file.is_some() || flags.backup.is_some())?;
    let interrupt = Interrupt::handle()?;
    let progress = Progress::with_bar();
    let cluster = Cluster::connect(flags, &scope, &interrupt, &progress)?;
    let backups = Backups::new(flags.store.as_ref(), flags.directory.as_ref(), cluster.id());
    let command = flags.shown_as.clone().unwrap_or_else(command_line::without_action);
    let result = if lists {
        list(flags, &scope, &cluster, &backups, &progress, &command)
    } else {
        plan(flags, &scope, &cluster, &backups, &interrupt, &progress, &command)
            .and_then(|plan| write(request, &scope, &cluster, &plan, &progress, &command))
    };
    progress.end();
    result
}

fn list(
    flags: &Flags,
    scope: &Scope,
    cluster: &Cluster<'_>,
    backups: &Backups<'_>,
    progress: &Progress,
    command: &str,
) -> Result<String> {
    let mut listing = search::search(scope, flags.request.since, cluster, backups, progress)?;
    if !flags.audit_log.is_empty() && !listing.bursts.is_empty() {
        progress.step("reading the audit logs");
        let query = audit_search::Query::of_revisions(listing.first_revisions());
        for (revision, time, caller) in audit_search::search(&query, &flags.audit_log)?.callers() {
            listing.add_caller(revision, &time, &caller);
        }
    }
    if flags.json {
        return Ok(serde_json::to_string(&listing)?);
    }
    Ok(listing.text(command).trim_end().to_owned())
}

fn plan(
    flags: &Flags,
    scope: &Scope,
    cluster: &Cluster<'_>,
    backups: &Backups<'_>,
    interrupt: &Interrupt,
    progress: &Progress,
    command: &str,
) -> Result<Plan> {
    let request = &flags.request;
    let origin = match (&flags.snapshot_file, &flags.backup) {
        (Some(file), _) => Origin::File(file),
        (None, Some(name)) => Origin::Backup(name),
        (None, None) => Origin::Cluster,
    };
    let reverted = request.revert.as_ref().and_then(|revisions| revisions.bounds());
    let at_time = request.time.map(|time| backups.revision_at(flags.backup.as_deref(), time));
    let revision =
        request.revision.or(at_time.transpose()?).or(reverted.map(|(first, _)| first - 1));
    let scratch_dir = flags.scratch_dir.clone().unwrap_or_else(std::env::temp_dir);
    let accepts_other_cluster = flags.accept_other_cluster;
    let copier = past::Copier {
        cluster,
        backups,
        scratch_dir: &scratch_dir,
        accepts_other_cluster,
        interrupt,
        progress,
    };
    let past =
        Past::open(copier, origin, revision, request.until.or(reverted.map(|(_, last)| last)))?;
    // The snapshot may have been saved after the mistake, to keep its history from a compaction.
    if let Some(file) = flags.snapshot_file.as_ref().filter(|_| revision.is_none()) {
        let listing = past.deletions_in_copy(scope)?;
        if !listing.bursts.is_empty() {
            progress.end();
            let source = readable::command_line(&[format!("--snapshot-file={}", file.display())]);
            print(&(listing.text(&format!("{command} {source}")) + "\n"))?;
        }
    }
    progress.step(past::COMPARING);
    let planner = Planner {
        request,
        scope,
        past: &past,
        cluster,
        has_lease: &|id| cluster.has_lease(id),
        advance: &|keys| progress.advance(keys, 0),
        accepts_other_cluster,
        scratch_dir: &scratch_dir,
    };
    let plan = match &request.revert {
        Some(revisions) => planner.revert(revisions)?,
        None => planner.restore(past.revision)?,
    };
    progress.end();
    print(&format!("{plan}\n{}", past.source()))?;
    Ok(plan)
}

fn write(
    request: &Request,
    scope: &Scope,
    cluster: &Cluster<'_>,
    plan: &Plan,
    progress: &Progress,
    command: &str,
) -> Result<String> {
    if plan.writes() == 0 {
        return Ok("There is nothing to write.".to_owned());
    }
    let room = Room::of(cluster)?;
    match &room {
        Some(room) => room.check_plan(plan.writes(), plan.bytes)?,
        None => print(
            "Note: The quota is unknown. Check that the store has room for three times this size.\n",
        )?,
    }
    if request.dry_run {
        return Ok("Nothing was written, because of --dry-run.".to_owned());
    }
    if !request.yes {
        confirm(&plan.question())?;
    }
    progress.step("writing");
    let mut outcome =
        plan.write(scope, cluster, &cluster.writer(plan.writes(), room), request.limit);
    if outcome.failure.is_none() {
        // The longer command does the same.
        let _ = outcome.shorten_command(scope, cluster);
    }
    progress.end();
    let text = outcome.text(command);
    if let Some(failure) = &outcome.failure {
        print(&text)?;
        bail!("{failure:#}; no key is half written, and the same command continues with the rest");
    }
    if outcome.has_rejections() {
        print(&text)?;
        bail!("some keys are not back; the lines above name them");
    }
    Ok(text.trim_end().to_owned())
}

/// A script would hang on a pipe that stays open.
fn confirm(question: &str) -> Result<()> {
    ensure!(
        io::stdin().is_terminal(),
        "nothing was written, because the input is not a terminal; add --yes to confirm this plan"
    );
    eprint!("{question} Type yes: ");
    let mut answer = String::new();
    io::stdin().read_line(&mut answer).context("cannot read the answer")?;
    let is_confirmed = matches!(answer.trim().to_lowercase().as_str(), "y" | "yes");
    ensure!(is_confirmed, "nothing was written, because the plan was not confirmed");
    Ok(())
}

/// A plan that cannot be shown must not be executed.
fn print(text: &str) -> Result<()> {
    io::stdout().write_all(text.as_bytes()).context("cannot write the output")
}

/// The command of a Pod in which `kubectl quorate undo` runs this one. The Pod ends by itself if the
/// plugin is killed.
pub(crate) fn idle(seconds: u64) -> String {
    std::thread::sleep(Duration::from_secs(seconds));
    format!("idle for {seconds} seconds")
}
