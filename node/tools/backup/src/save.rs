//! `save`: a verified snapshot.
//!
//! ```text
//! member ── Snapshot ──▶ scratch file ── encode ──▶ store ── decode ──▶ scratch database
//!    └───── HashKV at the revision of the file ─────── must equal ─────────────┘
//! ```
//!
//! The snapshot goes to a file first, because the member cannot reuse pages while it sends, and
//! because its hash is comparable only until the next compaction. Neither should depend on the
//! speed of the store. If the member has no comparable hash any more, its checksum at the end of
//! the snapshot still shows that the file is intact.

use std::fs::File;
use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use api::etcdserverpb::{HashKvRequest, HashKvResponse};
use clap::Args;
use jiff::Timestamp;
use replica::database::Database;
use replica::member::{self, Endpoints, Member};
use tempfile::TempDir;

use crate::codec::{Hashing, hex};
use crate::head;
use crate::history::{Diverged, History, Point};
use crate::inventory::Inventory;
use crate::layout::{Directory, Manifest, Verification, new_attempt};
use crate::progress::Progress;
use crate::snapshot::{self, WrongObject};
use crate::store::{self, Store, twice};

/// Attempts to receive a snapshot. A restart of the member makes one fail.
const ATTEMPTS: usize = 4;
/// Together the pauses outlast an election.
const PAUSE: Duration = Duration::from_secs(1);

/// The member reads its whole database for a hash.
const HASH_TIMEOUT: Duration = Duration::from_secs(600);

#[derive(Debug, Args)]
pub(crate) struct Flags {
    /// The directory in the store
    #[arg(long, value_name = "PREFIX")]
    pub(crate) directory: Directory,
    /// The name of the snapshot; an existing one is reported and not replaced
    #[arg(long)]
    pub(crate) name: String,
    /// A directory with space for one copy of the database [default: $TMPDIR or /tmp]
    #[arg(long, value_name = "DIRECTORY")]
    pub(crate) scratch_dir: Option<PathBuf>,
    #[arg(skip)]
    pub(crate) is_for_users: bool,
    #[command(flatten)]
    pub(crate) member: member::Flags,
    #[command(flatten)]
    pub(crate) store: store::Flags,
}

/// The facts about a snapshot that was received from a member.
struct Received {
    checksum: [u8; 32],
    database: Database,
    member: Member,
    time: Timestamp,
}

/// Returns the manifest as JSON.
pub(crate) fn run(flags: &Flags, progress: &Progress) -> Result<String> {
    progress.step("connecting to the store");
    let store = Store::open(&flags.store)?;
    if let Some(manifest) = saved(&store, flags)? {
        return Ok(serde_json::to_string(&manifest)?);
    }
    let mut history = History::last(&store, &flags.directory)?;
    // A damaged archive must not prevent snapshots.
    let head = twice(|| head::read(&store, &history.directory)).unwrap_or_default();
    head.iter().try_for_each(|head| head.check_key(&store))?;
    let ends = [history.last_snapshot(&store)?, head.as_ref().map(Point::from)];
    let scratch = scratch_in(flags.scratch_dir.as_deref())?;
    let file = scratch.path().join("db");
    let Received { checksum, database, member, time } =
        receive_with_retries(&flags.member, &file, progress)?;
    let revision = database.mvcc.revision();
    let of_member = hash_of(&member, &database, progress);
    let sum = database.state()?.sum();
    let ends = ends.iter().flatten();
    let ends = ends.filter(|end| end.cluster_id == member.cluster_id);
    if let Some(end) = ends.max_by_key(|end| (end.revision, end.state.is_some()))
        && let Err(error) = end
            .check(&store.codec, revision, |at| Ok(database.state_at(at)?.map(|state| state.sum())))
    {
        history = history.next(&flags.directory, &error.downcast::<Diverged>()?);
    }
    drop(database);

    progress.step("uploading the snapshot");
    let directory = &history.directory;
    directory.delete_unfinished(&store, &flags.name);
    let attempt = new_attempt(&flags.name)?;
    let key = directory.snapshot(&attempt, store.codec.extension());
    let bytes = file.metadata()?.len();
    let content = progress.reading(File::open(&file)?, bytes);
    // An archiver of format 1 may still run.
    let macs = head.is_none_or(|head| head.mac.is_some());
    let encoded = store.codec.encode_announcing(content.chain(&checksum[..]), macs);
    let mut encoded = Hashing::new(encoded?);
    let size_bytes = store.put_large(&key, &mut encoded, bytes)?;
    let sha256 = hex(encoded.finish()?);

    std::fs::remove_file(&file)?;
    let verified = match snapshot::download(&store, &key, &sha256, &file, progress) {
        // This says nothing about the upload, which may be the only copy.
        Err(error) if !error.is::<WrongObject>() => {
            return Err(error.context(format!(
                "{key} with the SHA-256 {sha256} stays in the store, but could not be verified"
            )));
        }
        restored => restored.and_then(|mut restored| {
            let (hash, verification) = compare(&mut restored, of_member)?;
            Ok((restored, hash, verification))
        }),
    };
    // Another attempt may have completed meanwhile, and a backup has only one snapshot.
    let other = twice(|| saved(&store, flags)).unwrap_or_default();
    if (verified.is_err() || other.is_some())
        && let Err(error) = store.delete([key.clone()])
    {
        eprintln!("{key} remains in the store: {error:#}");
    }
    if let Some(manifest) = other {
        return Ok(serde_json::to_string(&manifest)?);
    }
    let (restored, hash, verification) = verified.context("the verification failed")?;
    let manifest = Manifest {
        key,
        size_bytes,
        sha256,
        database_bytes: restored.size_bytes()?,
        revision,
        hash,
        storage_version: restored.storage_version.unwrap_or_default(),
        cluster_id: member.cluster_id,
        time,
        verification,
        is_for_users: flags.is_for_users,
        state: Some(store.codec.state_digest(sum)),
        key_id: store.codec.key_id(),
        mac: None,
    };
    store.put_signed(&directory.manifest(&attempt), &manifest)?;
    Ok(serde_json::to_string(&manifest)?)
}

/// A new directory below `--scratch-dir`. Its default is read only now, because the settings file may
/// have set it.
pub(crate) fn scratch_in(directory: Option<&Path>) -> Result<TempDir> {
    let scratch = directory.map_or_else(tempfile::tempdir, tempfile::tempdir_in);
    scratch.context("cannot use the scratch directory")
}

/// The manifest of a completed attempt whose snapshot the store still has.
fn saved(store: &Store, flags: &Flags) -> Result<Option<Manifest>> {
    for history in History::all(store, &flags.directory)? {
        let inventory = Inventory::read(store, &history.directory)?;
        for key in inventory.attempts(&flags.name).0 {
            let manifest = store.get_signed(&key)?;
            if manifest.as_ref().is_some_and(|manifest| inventory.is_complete(manifest)) {
                return Ok(manifest);
            }
        }
    }
    Ok(None)
}

fn receive_with_retries(
    flags: &member::Flags,
    file: &Path,
    progress: &Progress,
) -> Result<Received> {
    let mut endpoints = Endpoints::new(flags);
    let mut attempt = || receive(endpoints.connect()?, file, progress);
    for _ in 1..ATTEMPTS {
        match attempt() {
            Ok(received) => return Ok(received),
            Err(error) => progress.step(format!("trying again: {error:#}")),
        }
        std::thread::sleep(PAUSE);
    }
    attempt().with_context(|| format!("cannot get a snapshot in {ATTEMPTS} attempts"))
}

fn receive(member: Member, file: &Path, progress: &Progress) -> Result<Received> {
    progress.step(format!("receiving a snapshot from {}", member.endpoint));
    let (time, written) = member.save_snapshot(file, |done, all| progress.advance(done, all))?;
    progress.step("checking the database");
    Ok(Received {
        checksum: written.checksum,
        database: Database::open(file, written.arrived)?,
        member,
        time,
    })
}

/// The member's hash at the revision of the snapshot, if it still has one. Another snapshot would
/// not help a database that takes longer to send than from one compaction to the next.
fn hash_of(member: &Member, snapshot: &Database, progress: &Progress) -> Option<HashKvResponse> {
    progress.step("requesting the member's hash");
    let revision = snapshot.mvcc.revision();
    let compacted = snapshot.mvcc.compact_revision();
    // For the revision of a compaction, a member returns the hash from before that compaction.
    let request = HashKvRequest { revision: if revision == compacted { 0 } else { revision } };
    let call = member.unary::<HashKvResponse>("/etcdserverpb.Maintenance/HashKV", &request);
    let cause = match member.while_alive(HASH_TIMEOUT, call) {
        Ok(hash) if hash.hash_revision == revision && hash.compact_revision == compacted => {
            return Some(hash);
        }
        // Without keys, the hash depends on the progress of the compaction.
        Ok(hash)
            if hash.hash_revision == revision
                && (compacted..revision).contains(&hash.compact_revision)
                && snapshot.mvcc.keys() > 0 =>
        {
            return Some(hash);
        }
        Ok(_) => "its hash covers other revisions, as after a compaction".to_owned(),
        Err(error) => format!("{error:#}"),
    };
    eprintln!(
        "the member has no hash of revision {revision}, so only its checksum is compared: {cause}"
    );
    None
}

/// Returns the hash of the snapshot, and what it was compared with.
fn compare(
    restored: &mut Database,
    of_member: Option<HashKvResponse>,
) -> Result<(u32, Verification)> {
    let (own, revision) = restored.mvcc.hash_by_revision(0)?;
    let Some(expected) = of_member else {
        return Ok((own.hash, Verification::Checksum));
    };
    let mut found = own;
    if expected.compact_revision > own.compact_revision {
        // The hash does not depend on whether the records are removed yet.
        restored.keys.compact(&mut restored.writer, expected.compact_revision)?;
        found = restored.mvcc.hash_by_revision(0)?.0;
    }
    ensure!(
        (found.hash, revision) == (expected.hash, expected.hash_revision),
        "the restored database has the hash {} at revision {revision}, expected the member's hash {} at revision {}; compare the members with `etcdctl endpoint hashkv`",
        found.hash,
        expected.hash,
        expected.hash_revision
    );
    Ok((own.hash, Verification::HashKv))
}
