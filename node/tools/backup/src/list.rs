//! `list`: a table of the backups that `schedule` has saved.

use anyhow::Result;
use clap::Args;

use crate::catalog::{Backup, Catalog, Unreadable};
use crate::layout::{Directory, Verification};
use crate::store::{self, Store};

#[derive(Debug, Args)]
pub(crate) struct Flags {
    /// The directory of the schedule in the store
    #[arg(long, value_name = "PREFIX")]
    directory: Directory,
    #[command(flatten)]
    store: store::Flags,
}

pub(crate) fn run(flags: &Flags) -> Result<String> {
    let store = Store::open(&flags.store)?;
    let mut lines = Vec::new();
    for catalog in Catalog::of_all_clusters(&store, &flags.directory)? {
        for (history, head) in catalog.heads.iter().rev() {
            let readable = catalog.backups.iter().filter(|backup| backup.history == *history);
            let unreadable = catalog.unreadable.iter().filter(|backup| backup.history == *history);
            let rows: Vec<String> = readable
                .map(|backup| row(&store, backup))
                .chain(unreadable.map(row_without_manifest))
                .collect();
            if rows.is_empty() {
                continue;
            }
            let archive = head.as_ref().map_or("no archive".to_owned(), |head| {
                format!("archived until {:.0}, revision {}", head.time, head.revision)
            });
            lines.push(format!("cluster {}, history {history}: {archive}", catalog.cluster_id));
            lines.extend(rows);
        }
    }
    Ok(lines.join("\n"))
}

fn row(store: &Store, backup: &Backup) -> String {
    let manifest = &backup.manifest;
    // Format 1 does not record the key.
    let keys = manifest.key_id.clone().zip(store.codec.key_id());
    let encryption = if !manifest.is_encrypted() {
        "not encrypted"
    } else if keys.is_some_and(|(used, given)| used != given) {
        "encrypted with ANOTHER KEY"
    } else {
        "encrypted"
    };
    let state = if backup.is_lost {
        "LOST"
    } else if manifest.verification == Verification::Disputed {
        "DISPUTED"
    } else {
        "verified"
    };
    format!(
        "  {}  {:.0}  revision {}  {}  {encryption}  {state}",
        backup.name,
        manifest.time,
        manifest.revision,
        readable::size(manifest.size_bytes),
    )
}

fn row_without_manifest(backup: &Unreadable) -> String {
    let Unreadable { name, time, cause, .. } = backup;
    if backup.is_archived {
        format!("  {name}  {time:.0}  ARCHIVED")
    } else {
        format!("  {name}  {time:.0}  UNREADABLE: {cause}")
    }
}
