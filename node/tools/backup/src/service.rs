//! `schedule`: backups without the operator, as a service on each machine of a cluster.
//!
//! ```text
//!   supervisor ─┬─ claim ─── which machine is active; the others stand by
//!               ├─ plan ──── pure: whether a backup is due, and which ones have expired
//!               ├─ gauges ── the metrics
//!               └─ task ──── a child process, as the operator has a Pod ─┬─ backup: save, then delete
//!                                                                        └─ archive
//! ```
//!
//! All state is in the store, and nothing is written to the cluster. The crate `schedule` has the
//! rules that the operator applies too.

mod backup;
mod claim;
mod flags;
mod gauges;
mod plan;
mod supervisor;
mod task;

use std::net::SocketAddr;

use anyhow::Result;
use replica::member::Endpoints;

pub(crate) use self::flags::Flags;
pub(crate) use self::gauges::metrics_reference;
use crate::archive;
use crate::progress::Progress;

/// Runs the service, one of its tasks, or one backup.
pub(crate) fn run(flags: Flags, listen: Option<SocketAddr>, progress: &Progress) -> Result<String> {
    let rules = flags.rules()?;
    if let Some(cluster_id) = &flags.archive_of {
        task::exit_with_parent();
        let directory = flags.directory.child(cluster_id);
        let Flags { interval_ms, member, store, .. } = flags;
        return archive::run(&archive::Flags { directory, interval_ms, member, store }, progress);
    }
    if let Some(cluster_id) = flags.backup_of.clone() {
        task::exit_with_parent();
        return backup::run(flags, &rules, &cluster_id, progress);
    }
    progress.step(flags.store.describe_encryption());
    if flags.now {
        let cluster_id = Endpoints::new(&flags.member).connect()?.cluster_id;
        return backup::run(flags, &rules, &cluster_id, progress);
    }
    supervisor::run(&flags, &rules, listen)
}
