//! Applies the log of a survivor to its database, and raises the revision.
//!
//! The lost members may have served revisions that the survivor lacks. The revision can rise only
//! after the last kept entry, because transactions compare revisions.
//!
//! No entry describes that change, so no member may get to it by a replay of the log. It therefore
//! looks like a received snapshot: its term differs from that of the entry at its index.
//!
//! ```text
//!   log        … kept entries │ empty entry, term T │ empty entry, removals: term T + 1
//!   snapshot                  │ term T + 1          │
//! ```
//!
//! The hard state that commits the snapshot and the removals is the last write. Until then the member
//! is not alone, so an interrupted recovery can be run again. But its former peers could return, and
//! it would follow them with another revision. So [`RECOVERING_FILE`] exists from before the first
//! write until after the last, and no member starts next to it.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use apply::Applier;
use apply::quota::Quota;
use backend::{Backend, Committer};
use membership::{Cluster, ForcedLog, History, Membership};
use platform::{Disk, OpenMode};
use raftpb::{Entry, HardState, Snapshot, SnapshotMetadata};
use snap::Snapshotter;
use wal::{SnapshotRecord, Wal};

use crate::survey::{Paths, Survey};

/// The empty file in the directory `member` that marks a recovery that has not ended.
pub const RECOVERING_FILE: &str = "recovering";

/// Changes stay in memory until this many entries are applied, or entries of this size.
const COMMIT_ENTRIES: usize = 1000;
const COMMIT_BYTES: usize = 8 << 20;

/// The end of the recovered member's data.
pub(crate) struct Raised {
    pub(crate) revision: i64,
    pub(crate) last_index: u64,
}

/// Writes the database and the log of the cluster of one. `wal` keeps other processes out.
pub(crate) fn write(
    disk: &Arc<dyn Disk>,
    survivor: &Survey,
    alone: &ForcedLog,
    mut wal: Wal,
    now_us: i64,
) -> Result<Raised> {
    let kept = &survivor.log.entries[..alone.kept];
    let index = kept.last().map_or(survivor.snapshot.index, |entry| entry.index) + 1;
    let term = alone.hard_state.term + 1;
    begin(disk, &survivor.paths)?;
    let snapshotter = Snapshotter::new(disk.clone(), &survivor.paths.snap());
    let (mut applier, mut committer) = open(disk, survivor, &snapshotter)?;

    // The database must never be ahead of the log.
    wal.save(None, &[Entry { index, term: alone.hard_state.term, ..Entry::default() }])?;
    wal.sync()?;
    apply(&mut applier, &mut committer, kept)?;
    let revision = mvcc::unused_revision(applier.mvcc().revision(), now_us);
    mvcc::raise_revision(applier.writer(), revision);
    applier.writer().end_entry(index, term);
    commit(&mut committer)?;

    let members = applier.cluster().get();
    let conf_state = Some(members.conf_state().clone());
    snapshotter.save(&Snapshot {
        data: membership::v2store::encode(&members).into(),
        metadata: Some(SnapshotMetadata { conf_state: conf_state.clone(), index, term }),
    })?;
    wal.save_snapshot(&SnapshotRecord { index, term, conf_state })?;

    // Without an entry after the snapshot, etcd would read dropped entries again.
    let entries = std::iter::once(Entry::default()).chain(alone.forced.iter().cloned());
    let entries: Vec<Entry> =
        entries.zip(index + 1..).map(|(entry, index)| Entry { index, term, ..entry }).collect();
    let last_index = index + entries.len() as u64;
    wal.save(Some(&HardState { term, vote: 0, commit: last_index }), &entries)?;
    wal.close()?;
    end(disk, &survivor.paths)?;
    Ok(Raised { revision, last_index })
}

/// Ends a recovery that was interrupted after its last write, if there is one. Returns whether
/// there was.
pub(crate) fn complete(disk: &Arc<dyn Disk>, survivor: &Survey) -> Result<bool> {
    let marker = marker(&survivor.paths);
    if !disk.exists(&marker).with_context(|| format!("cannot access {}", marker.display()))? {
        return Ok(false);
    }
    // That write may not be synced yet.
    let (wal, _) = Wal::open(disk.clone(), &survivor.paths.wal(), survivor.snapshot.clone())?;
    wal.close()?;
    end(disk, &survivor.paths)?;
    Ok(true)
}

fn begin(disk: &Arc<dyn Disk>, paths: &Paths) -> Result<()> {
    let marker = marker(paths);
    disk.open(&marker, OpenMode::Create)
        .and_then(|file| file.sync_all())
        .and_then(|()| disk.sync_dir(&paths.data_dir.join("member")))
        .with_context(|| format!("cannot create {}", marker.display()))
}

fn end(disk: &Arc<dyn Disk>, paths: &Paths) -> Result<()> {
    let marker = marker(paths);
    disk.remove_file(&marker)
        .and_then(|()| disk.sync_dir(&paths.data_dir.join("member")))
        .with_context(|| format!("cannot remove {}", marker.display()))
}

fn marker(paths: &Paths) -> PathBuf {
    paths.data_dir.join("member").join(RECOVERING_FILE)
}

/// Opens the database as a member does at its start.
fn open(
    disk: &Arc<dyn Disk>,
    survivor: &Survey,
    snapshotter: &Snapshotter,
) -> Result<(Applier, Committer)> {
    let path = survivor.paths.database();
    if survivor.is_database_stale {
        snapshotter.set_database_aside()?;
    }
    if survivor.database != path {
        disk.rename(&survivor.database, &path)
            .and_then(|()| disk.sync_dir(&survivor.paths.snap()))
            .with_context(|| format!("cannot install {}", survivor.database.display()))?;
    }
    let (backend, mut writer, committer) =
        Backend::open(disk.clone(), &path, backend::Options::default())?;
    let view = backend.view();
    membership::store::check_schema(&view)?;
    let history = History {
        snapshot: &snapshotter.of_record(survivor.snapshot.metadata()),
        entries: &survivor.log.entries,
        applied: survivor.applied.index,
    };
    let stored = Membership::load(&view, survivor.cluster, survivor.member, usize::MAX)?;
    let members = stored.reconcile(&view, &history)?.membership;
    drop(view);
    members.save_differences(&mut writer)?;
    writer.end_local();
    let applier = Applier::open(backend, writer, Arc::new(Cluster::new(members)), config())?;
    Ok((applier, committer))
}

/// The member's flags are unknown, so these are their defaults. Only the quota is off, because it
/// could reject an acknowledged write.
fn config() -> apply::Config {
    apply::Config {
        quota: Quota::from_flag(-1),
        lease: lease::Config { ttl_seconds_min: 2, checkpoint_interval: None },
        auth: auth::Config { simple_token_ttl: None, bcrypt_cost: 10 },
        persist_checkpoints: false,
        results_bytes_max: usize::MAX,
        server_version: membership::newer::SERIES_MAX,
    }
}

fn apply(applier: &mut Applier, committer: &mut Committer, entries: &[Entry]) -> Result<()> {
    let applied = applier.applied().index;
    let run = || -> Result<()> {
        let mut bytes = 0;
        for (count, entry) in (1..).zip(entries.iter().filter(|entry| entry.index > applied)) {
            applier.apply_entry(entry, &|_| false, Duration::ZERO)?;
            bytes += entry.data.len();
            if count % COMMIT_ENTRIES == 0 || bytes >= COMMIT_BYTES {
                commit(committer)?;
                bytes = 0;
            }
        }
        Ok(())
    };
    std::thread::scope(|scope| {
        let builder = std::thread::Builder::new().stack_size(apply::STACK_BYTES);
        let thread = builder.spawn_scoped(scope, run).context("cannot start a thread")?;
        thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })
}

fn commit(committer: &mut Committer) -> Result<()> {
    ensure!(committer.commit_all(Duration::ZERO)?, "the database has an unfinished entry");
    Ok(())
}
