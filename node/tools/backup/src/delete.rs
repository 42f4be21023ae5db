//! `delete`: removes a snapshot, and the revisions before the oldest remaining one.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use anyhow::Result;
use clap::Args;
use jiff::{SignedDuration, Timestamp};

use crate::history::History;
use crate::inventory::Inventory;
use crate::layout::{Directory, Head};
use crate::store::{self, Store, twice};

/// An archive that was not written for this time has no archiver.
const ABANDONED: SignedDuration = SignedDuration::from_hours(1);
/// An archiver writes the head more often than this, after its pause.
const HEAD_AGE_MAX: SignedDuration = SignedDuration::from_secs(10);
/// Enough for an archiver to stop and for its last head to exceed [`HEAD_AGE_MAX`].
const STOP_TIMEOUT: Duration = Duration::from_secs(20);
const POLL: Duration = Duration::from_secs(1);

#[derive(Debug, Args)]
pub(crate) struct Flags {
    /// The directory in the store
    #[arg(long, value_name = "PREFIX")]
    directory: Directory,
    /// The name of the snapshot
    #[arg(long)]
    name: String,
    /// Delete the archive with the last snapshot, unless an archiver still writes to it
    #[arg(long)]
    abandoned: bool,
    #[command(flatten)]
    store: store::Flags,
}

pub(crate) fn run(flags: &Flags) -> Result<String> {
    let store = Store::open(&flags.store)?;
    let Flags { directory, name, abandoned, .. } = flags;
    let (was_found, count) = delete(&store, directory, &[name.as_str()].into(), *abandoned)?;
    // No error, since the operator repeats a deletion whose result it has missed.
    let snapshot = if was_found {
        format!("deleted the snapshot {name}")
    } else {
        format!("found no snapshot {name} in {}", directory.as_str())
    };
    Ok(format!("{snapshot}, and deleted {count} objects of the archive"))
}

/// Returns whether any of the snapshots existed, and the number of deleted objects of the archive.
/// It lists the directory and reads all manifests once, however many names there are.
pub(crate) fn delete(
    store: &Store,
    base: &Directory,
    names: &BTreeSet<&str>,
    abandoned: bool,
) -> Result<(bool, usize)> {
    let mut histories = History::all(store, base)?.into_iter();
    let mut was_found = false;
    let mut count = 0;
    while let Some(History { directory, .. }) = histories.next() {
        let inventory = Inventory::read(store, &directory)?;
        let (manifests, snapshots) = inventory.attempts(|name| names.contains(name));
        let has_others = inventory.manifest_keys().count() > manifests.len();
        was_found |= !manifests.is_empty() || !snapshots.is_empty();
        // A manifest goes first, because it promises a complete snapshot.
        store.delete(manifests)?;
        store.delete(snapshots)?;
        directory.delete_unfinished(store, |name| names.contains(name));
        // Only the last history can have an archiver.
        let is_last = histories.len() == 0;
        let abandoned = || Ok(!is_last || abandoned && !has_archiver(store, &directory)?);
        let unneeded = unneeded_revisions(store, &directory, has_others, abandoned)?;
        count += unneeded.len();
        store.delete(unneeded)?;
    }
    Ok((was_found, count))
}

/// A Pod may start long after its creation, when a schedule uses the directory again.
fn has_archiver(store: &Store, directory: &Directory) -> Result<bool> {
    let is_recent =
        |head: &Head| Timestamp::now().duration_since(head.time) <= HEAD_AGE_MAX + head.pause();
    let start = Instant::now();
    while let Some(head) = directory.read_head(store)?.filter(is_recent) {
        if start.elapsed() > STOP_TIMEOUT + head.pause().unsigned_abs() {
            return Ok(true);
        }
        std::thread::sleep(POLL);
    }
    Ok(false)
}

/// `has_others`: other backups remain.
/// `abandoned` may wait for an archiver, so it is called only if the result depends on it.
fn unneeded_revisions(
    store: &Store,
    directory: &Directory,
    has_others: bool,
    abandoned: impl Fn() -> Result<bool>,
) -> Result<Vec<String>> {
    let head = directory.read_head(store)?;
    let is_old = |head: &Head| Timestamp::now().duration_since(head.time) > ABANDONED;
    // Without a head, an archiver continues after the last segment.
    let is_decisive = head.is_none() || !has_others;
    let abandoned = head.as_ref().is_some_and(is_old) || is_decisive && abandoned()?;
    if head.is_none() && !abandoned {
        return Ok(Vec::new());
    }
    let segments = directory.segments(store)?.into_iter();
    // A snapshot of an unknown revision may need all segments.
    let inventory = Inventory::read(store, directory)?;
    if inventory.has_recent_upload(Timestamp::now()) {
        return Ok(Vec::new());
    }
    let snapshots = twice(|| inventory.manifests(store)).unwrap_or_else(|error| {
        eprintln!("no revisions of the archive are deleted: {error:#}");
        vec![None]
    });
    let snapshots = snapshots.into_iter();
    let oldest =
        snapshots.map(|snapshot| snapshot.map_or(0, |(manifest, _)| manifest.revision)).min();
    Ok(match oldest {
        Some(oldest) => segments
            .filter(|(revisions, _)| *revisions.end() <= oldest)
            .map(|(_, key)| key)
            .collect(),
        None if abandoned => segments
            .map(|(_, key)| key)
            .chain(directory.head_copies(store)?)
            .chain([directory.head()])
            .collect(),
        // A snapshot that is being saved may need them.
        None => Vec::new(),
    })
}
