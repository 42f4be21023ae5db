//! The earlier revisions: those of the cluster, and where it has compacted them, those of a copy.
//!
//! The copy is a database in a scratch file, which is made when it is first needed. So a compaction
//! in the middle of a plan only delays it.

use std::cell::{Cell, OnceCell};
use std::fs::File;
use std::io::{self, Write as _};
use std::ops::ControlFlow;
use std::path::Path;

use ::undo::{
    Bursts, Compacted, History, KeyRange, Listing, Live as _, Page, Scope, View, contradicts,
};
use anyhow::{Context as _, Result, bail, ensure};
use api::mvccpb::event::EventType;
use api::mvccpb::{Event, KeyValue};
use backend::Bucket;
use mvcc::{RangeOptions, ReadView as _, RecordKey, Revision};
use prost::Message as _;
use replica::database::Database;
use replica::snapshot_file::SnapshotFile;

use super::backups::{Backups, name_of};
use super::cluster::Cluster;
use super::interrupt::Interrupt;
use crate::codec::Codec;
use crate::layout::Manifest;
use crate::progress::Progress;
use crate::replay::Replay;
use crate::snapshot;
use crate::target::{self, Target};

pub(super) const COMPARING: &str = "comparing keys";

/// The copy keeps this many revisions before the wanted one, in which a deletion may have begun.
const EARLIER_REVISIONS: i64 = 100_000;

/// A snapshot file has no cluster ID, so this many of its keys are compared with the cluster.
const SAMPLE_KEYS: usize = 64;

const OTHER_CLUSTER: &str =
    "nothing was written; check it and --endpoints, or add --accept-other-cluster";

/// The source that the user has chosen.
pub(super) enum Origin<'a> {
    Cluster,
    Backup(&'a str),
    File(&'a Path),
}

pub(super) struct Past<'a> {
    /// The last good one.
    pub(super) revision: i64,
    /// The highest revision that is read.
    last: i64,
    copier: Copier<'a>,
    copy: OnceCell<Copy>,
    /// The copy has the revisions up to this one, and the cluster the later ones.
    copied_to: Cell<i64>,
}

/// Makes the copy.
pub(super) struct Copier<'a> {
    pub(super) cluster: &'a Cluster<'a>,
    pub(super) backups: &'a Backups<'a>,
    pub(super) scratch_dir: &'a Path,
    pub(super) accepts_other_cluster: bool,
    pub(super) interrupt: &'a Interrupt,
    pub(super) progress: &'a Progress,
}

struct Copy {
    database: Database,
    /// Its origin, for the user.
    name: String,
}

impl<'a> Past<'a> {
    /// Without a revision, it is that of the named backup or file.
    pub(super) fn open(
        copier: Copier<'a>,
        origin: Origin<'_>,
        revision: Option<i64>,
        until: Option<i64>,
    ) -> Result<Self> {
        let current = copier.cluster.revision()?;
        let copy = match origin {
            Origin::Cluster => None,
            Origin::File(file) => Some(copier.of_file(file)?),
            Origin::Backup(name) => {
                let manifest = copier.backups.named(name)?;
                let revision = revision.unwrap_or(manifest.revision);
                let last = copier.last_to_copy(revision, until.unwrap_or(revision))?;
                Some(copier.of_backup(&manifest, revision, last.max(revision))?)
            }
        };
        let copied_to = copy.as_ref().map(|copy| copy.database.mvcc.revision());
        let revision =
            revision.or(copied_to).context("give the last good state with --revision")?;
        if let Some(end) = copied_to.filter(|end| *end < revision) {
            bail!(
                "the snapshot ends at revision {end}, before revision {revision}; leave out --revision, or use a later one"
            );
        }
        let last = until.unwrap_or(revision);
        ensure!(
            last.max(revision) <= current || copier.accepts_other_cluster,
            "the cluster is at revision {current}, and has not had revision {}; check the revision, the source and --endpoints",
            last.max(revision)
        );
        let copy = copy.map_or_else(OnceCell::new, OnceCell::from);
        Ok(Self { revision, last, copier, copy, copied_to: Cell::new(copied_to.unwrap_or(0)) })
    }

    /// A line that names the copy, if one was needed.
    pub(super) fn source(&self) -> String {
        let line = |copy: &Copy| {
            format!("The earlier keys are from {}.\n", readable::printable(&copy.name))
        };
        self.copy.get().map(line).unwrap_or_default()
    }

    /// The deletions in the history of the copy.
    pub(super) fn deletions_in_copy(&self, scope: &Scope) -> Result<Listing> {
        let Copy { database, name } = self.copy(self.revision)?;
        let mut bursts = Bursts::new(scope);
        let first = Revision::new(database.mvcc.compact_revision().max(0) + 1, 0).to_bytes();
        database.writer.view().scan(Bucket::Key, &first, None, &mut |key, value| {
            // Opening the database has verified the records.
            if let (Ok(record), Ok(pair)) = (RecordKey::from_bytes(key), KeyValue::decode(value)) {
                let kind = if record.tombstone { EventType::Delete } else { EventType::Put };
                let kv = Some(KeyValue { mod_revision: record.revision.main, ..pair });
                bursts.add(&Event { r#type: kind.into(), kv, prev_kv: None }, None);
            }
            ControlFlow::Continue(())
        })?;
        let mut bursts = bursts.finish();
        bursts.retain(|burst| burst.is_deletion);
        let notes = vec![format!(
            "These are from before the end of {name}, with which the plan below compares."
        )];
        Ok(Listing { scope: scope.to_string(), bursts, notes })
    }

    /// The copy for a revision that the cluster has compacted.
    fn copy(&self, revision: i64) -> Result<&Copy> {
        if let Some(copy) = self.copy.get() {
            return Ok(copy);
        }
        let copier = &self.copier;
        if !copier.backups.is_configured() {
            bail!(Compacted(format!(
                "the cluster has compacted revision {revision}, and its history begins at {}; give a snapshot from before the mistake with --snapshot-file, or the backups with --store and --directory",
                copier.cluster.oldest_revision()?
            )));
        }
        let first = revision.min(self.revision);
        let manifest = copier.backups.last_before(first)?;
        let copy =
            copier.of_backup(&manifest, first, copier.last_to_copy(self.revision, self.last)?)?;
        copier.progress.step(COMPARING);
        self.copied_to.set(copy.database.mvcc.revision());
        Ok(self.copy.get_or_init(|| copy))
    }
}

impl History for Past<'_> {
    fn page(&self, range: &KeyRange, revision: i64, limit: usize) -> Result<Page> {
        if revision > self.copied_to.get() {
            match self.copier.cluster.page(range, revision, limit) {
                Err(error) if error.is::<Compacted>() => {}
                result => return result,
            }
        }
        self.copy(revision)?.page(range, revision, limit)
    }
}

impl History for Copy {
    fn page(&self, range: &KeyRange, revision: i64, limit: usize) -> Result<Page> {
        let mvcc = &self.database.mvcc;
        if !(mvcc.compact_revision()..=mvcc.revision()).contains(&revision) {
            bail!(Compacted(format!(
                "revision {revision} is compacted, and {} has only the revisions {} to {}; choose another revision or source",
                self.name,
                mvcc.compact_revision().max(1),
                mvcc.revision()
            )));
        }
        let options = RangeOptions {
            end: &range.end,
            revision,
            limit: limit as i64,
            ..RangeOptions::key(&range.start)
        };
        let pairs = mvcc.range(&options)?.kvs;
        Ok(Page { has_more: pairs.len() >= limit && !range.end.is_empty(), pairs })
    }
}

impl Copier<'_> {
    /// The archive is applied only as far as the cluster cannot serve the wanted revisions.
    fn last_to_copy(&self, revision: i64, last: i64) -> Result<i64> {
        let compacted = self.cluster.oldest_revision()? - 1;
        Ok([last, revision].into_iter().find(|wanted| *wanted <= compacted).unwrap_or(compacted))
    }

    /// The snapshot, and the archive up to `last`. It keeps the revisions from `first` on.
    fn of_backup(&self, manifest: &Manifest, first: i64, last: i64) -> Result<Copy> {
        let Manifest { key, sha256, cluster_id, .. } = manifest;
        let name = name_of(manifest);
        ensure!(
            *cluster_id == self.cluster.id() || self.accepts_other_cluster,
            "the backup {name} is of another cluster: it has the ID {}, and the endpoints {}; {OTHER_CLUSTER}",
            readable::printable(cluster_id),
            self.cluster.id()
        );
        let store = self.backups.store()?;
        let replay =
            (last > manifest.revision).then(|| target::plan(store, key, Target::Revision(last)));
        let unreachable = || {
            format!(
                "cannot get revision {last} from the backup {name}, whose own state you get with --revision={}",
                manifest.revision
            )
        };
        let replay = replay.transpose().with_context(unreachable)?;
        let replay = replay.map(|replay| Replay { kept_from: first - EARLIER_REVISIONS, ..replay });
        let database = self.in_scratch_file(|file| {
            let mut database = snapshot::download(store, key, sha256, file, self.progress)?;
            if let Some(replay) = &replay {
                replay.run(store, &mut database, None, self.progress).with_context(unreachable)?;
            }
            Ok(database)
        })?;
        let archive = if replay.is_some() { " and its archive" } else { "" };
        Ok(Copy { database, name: format!("the backup {name}{archive}") })
    }

    fn of_file(&self, path: &Path) -> Result<Copy> {
        let database = self.in_scratch_file(|file| {
            self.progress.step("reading the snapshot");
            let source = File::open(path)?;
            let size = source.metadata()?.len();
            let mut output = SnapshotFile::create(file)?;
            io::copy(&mut Codec(None).decode(self.progress.reading(source, size))?, &mut output)?;
            output.flush()?;
            snapshot::open(file, output.finish()?.arrived, self.progress)
        });
        let name = format!("the snapshot {}", path.display());
        let copy = Copy { database: database.with_context(|| format!("cannot use {name}"))?, name };
        ensure!(
            self.accepts_other_cluster || self.is_of_cluster(&copy)?,
            "{} is of another cluster: its keys or its members are not those of the endpoints; {OTHER_CLUSTER}",
            copy.name
        );
        Ok(copy)
    }

    /// Keys decide it, because clusters with the same settings have the same members, and a cluster may
    /// have replaced all of its own. The plan compares its own keys too.
    fn is_of_cluster(&self, copy: &Copy) -> Result<bool> {
        let revision = copy.database.mvcc.revision();
        let mut has_same_key = false;
        for then in copy.page(&KeyRange::prefix(b""), revision, SAMPLE_KEYS)?.pairs {
            // The user may lack the permission for it.
            let Ok(Some(now)) = (View { history: self.cluster, revision: 0 }).get(&then.key) else {
                continue;
            };
            if contradicts(revision, Some(&then), &now) {
                return Ok(false);
            }
            has_same_key |= then == now;
        }
        if has_same_key {
            return Ok(true);
        }
        for id in self.cluster.member_ids()? {
            if copy.database.writer.get(Bucket::Members, format!("{id:x}").as_bytes())?.is_some() {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// The file has all keys without encryption, so it loses its name as soon as it is complete.
    fn in_scratch_file(&self, fill: impl FnOnce(&Path) -> Result<Database>) -> Result<Database> {
        let directory = tempfile::tempdir_in(self.scratch_dir).with_context(|| {
            format!("cannot use the directory {}; set --scratch-dir", self.scratch_dir.display())
        })?;
        self.interrupt.set_scratch(Some(directory.path().to_owned()));
        let database = fill(&directory.path().join("db"));
        drop(directory);
        self.interrupt.set_scratch(None);
        database
    }
}
