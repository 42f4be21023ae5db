//! `list`: a table of the backups that `schedule` has saved.

use anyhow::Result;
use clap::Args;

use crate::catalog::Catalog;
use crate::layout::Directory;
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
        for backups in catalog.backups.chunk_by(|a, b| a.history == b.history) {
            let newest = &backups[0];
            let archive = catalog.head_after(newest).map_or("no archive".to_owned(), |head| {
                format!("archived until {:.0}, revision {}", head.time, head.revision)
            });
            let cluster_id = &newest.manifest.cluster_id;
            lines.push(format!("cluster {cluster_id}, history {}: {archive}", newest.history));
            lines.extend(backups.iter().map(|backup| {
                let manifest = &backup.manifest;
                format!(
                    "  {}  {:.0}  revision {}  {}  {}",
                    backup.name,
                    manifest.time,
                    manifest.revision,
                    metrics::size_text(manifest.size_bytes),
                    if backup.is_lost { "LOST" } else { "verified" }
                )
            }));
        }
    }
    Ok(lines.join("\n"))
}
