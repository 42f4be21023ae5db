//! The backups and the archive that continue in the running cluster.
//!
//! The store is opened only when it is needed, so that an undo from the cluster's history also works
//! while the store is down.

use std::cell::OnceCell;

use ::undo::Compacted;
use anyhow::{Context as _, Result, bail, ensure};
use jiff::Timestamp;

use crate::head;
use crate::history::History;
use crate::inventory::Inventory;
use crate::layout::{Directory, Manifest, Segment, Segments, backup_of};
use crate::replay::{check_cluster, is_after};
use crate::store::{self, Store};

pub(super) struct Backups<'a> {
    flags: Option<&'a store::Flags>,
    /// That of `schedule`, with a directory for each cluster, or that of one cluster.
    base: Option<&'a Directory>,
    cluster_id: String,
    store: OnceCell<Store>,
}

/// The segments of one history.
pub(super) struct Archive<'a> {
    pub(super) store: &'a Store,
    pub(super) segments: Segments,
    directory: Directory,
}

impl<'a> Backups<'a> {
    pub(super) fn new(
        flags: Option<&'a store::Flags>,
        base: Option<&'a Directory>,
        cluster_id: String,
    ) -> Self {
        Self { flags, base, cluster_id, store: OnceCell::new() }
    }

    pub(super) fn is_configured(&self) -> bool {
        self.flags.is_some()
    }

    pub(super) fn store(&self) -> Result<&Store> {
        if let Some(store) = self.store.get() {
            return Ok(store);
        }
        let flags = self.flags.context("this needs the backups; set --store and --directory")?;
        let store = Store::open(flags)?;
        Ok(self.store.get_or_init(|| store))
    }

    /// The last good backup with this revision or an earlier one.
    pub(super) fn last_before(&self, revision: i64) -> Result<Manifest> {
        let all = self.manifests(&self.own_directory()?)?.into_iter();
        let (earlier, later): (Vec<_>, Vec<_>) =
            all.partition(|manifest| manifest.revision <= revision);
        earlier.into_iter().max_by_key(|manifest| manifest.revision).ok_or_else(|| {
            let oldest = later.iter().map(|manifest| manifest.revision).min();
            let hint = oldest.map(|oldest| format!("; the oldest has revision {oldest}")).unwrap_or_default();
            Compacted(format!(
                "the cluster has compacted revision {revision}, and its history has no backup from before it{hint}; choose another revision, or a source with --backup or --snapshot-file"
            ))
            .into()
        })
    }

    /// A backup of any cluster and history.
    pub(super) fn named(&self, name: &str) -> Result<Manifest> {
        let store = self.store()?;
        let base = self.base()?;
        let clusters = self.cluster_ids()?.into_iter().map(|id| base.child(&id));
        for cluster in clusters.chain([base.clone()]) {
            for history in History::all(store, &cluster)? {
                let mut all = self.manifests(&history.directory)?.into_iter();
                if let Some(manifest) = all.find(|manifest| name_of(manifest) == name) {
                    return Ok(manifest);
                }
            }
        }
        bail!(
            "the directory {:?} has no good backup {name:?}; see `quorate-backup list`",
            base.as_str()
        )
    }

    /// That of the running cluster, or the one that continues a backup.
    pub(super) fn archive(&self, backup: Option<&str>) -> Result<Archive<'_>> {
        let directory = match backup {
            Some(name) => {
                Directory::of_snapshot(&self.named(name)?.key)
                    .context("the backup has no archive")?
                    .0
            }
            None => self.own_directory()?,
        };
        let store = self.store()?;
        Ok(Archive { store, segments: directory.segments(store)?, directory })
    }

    /// The revision that the cluster had at a time.
    pub(super) fn revision_at(&self, backup: Option<&str>, time: Timestamp) -> Result<i64> {
        const ADVICE: &str =
            "run this command without --time for a list of revisions, and use --revision";
        ensure!(
            self.is_configured(),
            "only an archive knows the times of revisions; set --store and --directory, or {ADVICE}"
        );
        let archive = self.archive(backup)?;
        let head = head::read(archive.store, &archive.directory)?;
        let head = head.with_context(|| {
            format!("there is no archive, so the times of revisions are unknown; {ADVICE}")
        })?;
        if backup.is_none() {
            check_cluster(&head.cluster_id, &self.cluster_id)?;
        }
        ensure!(
            time <= head.time,
            "the archive ends at {:.0}, before {time}; check the time zone, or {ADVICE}",
            head.time
        );
        let place = archive.first_after(time)?;
        let previous_end =
            archive.segments[..place].iter().map(|(revisions, _)| *revisions.end()).max();
        let Some((_, key)) = archive.segments.get(place) else {
            ensure!(
                previous_end.is_none_or(|end| end >= head.revision),
                "the archive has a gap before its end; {ADVICE}"
            );
            return Ok(head.revision);
        };
        let segment =
            Segment::read(archive.store, key).with_context(|| format!("cannot read {key}"))?;
        for (index, transaction) in segment.transactions.iter().enumerate() {
            if is_after(time, &segment, transaction)? {
                let revision = transaction.revision - 1;
                let is_known = index > 0
                    || segment.after_us <= time.as_microsecond()
                    || previous_end >= Some(revision);
                ensure!(is_known, "the archive has a gap at {time}, or begins later; {ADVICE}");
                return Ok(revision);
            }
        }
        bail!("{key} has changed while it was read; run the command again")
    }

    /// The last history of the running cluster.
    fn own_directory(&self) -> Result<Directory> {
        let base = self.base()?;
        let clusters = self.cluster_ids()?;
        let directory = if clusters.contains(&self.cluster_id) {
            base.child(&self.cluster_id)
        } else {
            base.clone()
        };
        let directory = History::last(self.store()?, &directory)?.directory;
        let found = self.manifests(&directory)?.into_iter().map(|manifest| manifest.cluster_id);
        let mut found: Vec<String> = found.chain(clusters).collect();
        found.sort();
        found.dedup();
        ensure!(
            found.is_empty() || found.contains(&self.cluster_id),
            "the backups in {:?} are of another cluster: they have the ID {}, and the endpoints {}; check --directory and --endpoints, or set --backup and --accept-other-cluster",
            base.as_str(),
            readable::printable(&found.join(", ")),
            self.cluster_id
        );
        Ok(directory)
    }

    fn base(&self) -> Result<&Directory> {
        self.base.context("a store needs the directory of the backups; set --directory")
    }

    fn cluster_ids(&self) -> Result<Vec<String>> {
        let names = self.store()?.directories(self.base()?.as_str())?.into_iter();
        Ok(names.filter(|name| crate::catalog::is_hex(name, 16)).collect())
    }

    /// Those whose snapshot the store has.
    fn manifests(&self, directory: &Directory) -> Result<Vec<Manifest>> {
        let store = self.store()?;
        let all = Inventory::read(store, directory)?.manifests(store)?.into_iter().flatten();
        Ok(all.filter(|(_, is_complete)| *is_complete).map(|(manifest, _)| manifest).collect())
    }
}

impl Archive<'_> {
    /// The index of the first segment with a revision that was received after a time.
    pub(super) fn first_after(&self, time: Timestamp) -> Result<usize> {
        let mut low = 0;
        let mut high = self.segments.len();
        while low < high {
            let middle = low.midpoint(high);
            let key = &self.segments[middle].1;
            let segment =
                Segment::read(self.store, key).with_context(|| format!("cannot read {key}"))?;
            if segment
                .transactions
                .last()
                .is_some_and(|last| last.received_us > time.as_microsecond())
            {
                high = middle;
            } else {
                low = middle + 1;
            }
        }
        Ok(low)
    }
}

/// As `list` prints it.
pub(super) fn name_of(manifest: &Manifest) -> &str {
    manifest.key.rsplit('/').next().and_then(backup_of).unwrap_or_default()
}
