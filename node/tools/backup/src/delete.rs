//! `delete`: removes a snapshot, and the revisions before the oldest remaining one.

use anyhow::Result;
use clap::Args;
use jiff::{SignedDuration, Timestamp};

use crate::codec::EXTENSIONS;
use crate::layout::Directory;
use crate::store::{self, Store};

/// An archive that was not written for this time has no archiver.
const ABANDONED: SignedDuration = SignedDuration::from_hours(1);

#[derive(Debug, Args)]
pub(crate) struct Flags {
    /// The directory in the store
    #[arg(long, value_name = "PREFIX")]
    directory: Directory,
    /// The name of the snapshot
    #[arg(long)]
    name: String,
    #[command(flatten)]
    store: store::Flags,
}

pub(crate) fn run(flags: &Flags) -> Result<String> {
    let (store, directory) = (Store::open(&flags.store)?, &flags.directory);
    // The manifest goes first, because it promises a complete snapshot.
    store.delete([directory.manifest(&flags.name)])?;
    for extension in EXTENSIONS {
        let key = directory.snapshot(&flags.name, extension);
        store.delete_unfinished(&key);
        store.delete([key])?;
    }
    let unneeded = unneeded_revisions(&store, directory)?;
    let count = unneeded.len();
    store.delete(unneeded)?;
    Ok(format!(
        "deleted the snapshot {} and {count} objects of the archive",
        flags.name
    ))
}

fn unneeded_revisions(store: &Store, directory: &Directory) -> Result<Vec<String>> {
    let Some(head) = directory.read_head(store)? else {
        return Ok(Vec::new());
    };
    let segments = directory.segments(store)?.into_iter();
    // A snapshot of an unknown revision may need all segments.
    let snapshots = directory.snapshot_revisions(store)?.into_iter();
    let oldest = snapshots.map(Option::unwrap_or_default).min();
    Ok(match oldest {
        Some(oldest) => segments
            .filter(|(revisions, _)| *revisions.end() <= oldest)
            .map(|(_, key)| key)
            .collect(),
        None if Timestamp::now().duration_since(head.time) > ABANDONED => segments
            .map(|(_, key)| key)
            .chain([directory.head()])
            .collect(),
        // A snapshot that is being saved may need them.
        None => Vec::new(),
    })
}
