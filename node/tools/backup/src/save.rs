//! `save`: a verified snapshot.
//!
//! ```text
//! member ── Snapshot ──▶ scratch file ── encode ──▶ store ── decode ──▶ scratch database
//!    └── HashKV ── must equal ──┘
//! ```
//!
//! The snapshot goes to a file first, because the member cannot reuse pages while it sends, and
//! because its hash is comparable only until the next compaction. Neither should depend on the
//! speed of the store.
//!
//! A snapshot that is damaged, or that [the other voters](crate::comparison) contradict, is replaced
//! by one from the next endpoint before anything is uploaded. The download has the SHA-256 of the
//! compared file, and its pages are verified again.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use clap::Args;
use jiff::Timestamp;
use replica::database::Damaged;
use replica::member::{self, Endpoints, Member};
use tempfile::TempDir;

use crate::codec::{Codec, Hashing, hex};
use crate::comparison::{self, Verified};
use crate::head;
use crate::history::{Diverged, History, Point};
use crate::inventory::Inventory;
use crate::layout::{Directory, Manifest, Verification, new_attempt};
use crate::progress::Progress;
use crate::snapshot::{self, WrongObject};
use crate::store::{self, Store, twice};

/// Attempts to receive a snapshot, unless there are more endpoints. A restart of the member makes
/// one fail.
const ATTEMPTS_MIN: usize = 4;
/// Together the pauses outlast an election.
const PAUSE: Duration = Duration::from_secs(1);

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
    member: Member,
    time: Timestamp,
    revision: i64,
    /// The sum of the state at that revision.
    sum: u64,
    /// Why the snapshot does not continue the history in the store.
    diverged: Option<Diverged>,
    verified: Verified,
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
    let mut damaged = BTreeSet::new();
    let receive = |member| receive(member, &file, &ends, &store.codec, &mut damaged, progress);
    let Received { checksum, member, time, revision, sum, diverged, verified } =
        receive_with_retries(&flags.member, receive, progress)?;
    let Verified { hash, verification } = verified;
    if let Some(diverged) = diverged {
        history = history.next(&flags.directory, &diverged);
    }

    progress.step("uploading the snapshot");
    let directory = &history.directory;
    directory.delete_unfinished(&store, |name| name == flags.name);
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
    let restored = match snapshot::download(&store, &key, &sha256, &file, progress) {
        // This says nothing about the upload, which may be the only copy.
        Err(error) if !error.is::<WrongObject>() => {
            return Err(error.context(format!(
                "{key} with the SHA-256 {sha256} stays in the store, but could not be verified"
            )));
        }
        restored => restored,
    };
    // Another attempt may have completed meanwhile, and a backup has only one snapshot.
    let other = twice(|| saved(&store, flags)).unwrap_or_default();
    if (restored.is_err() || other.is_some())
        && let Err(error) = store.delete([key.clone()])
    {
        eprintln!("{key} remains in the store: {error:#}");
    }
    if let Some(manifest) = other {
        return Ok(serde_json::to_string(&manifest)?);
    }
    let restored = restored.context("the verification failed")?;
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
        for key in inventory.attempts(|name| name == flags.name).0 {
            let manifest = store.get_signed(&key)?;
            if manifest.as_ref().is_some_and(|manifest| inventory.is_complete(manifest)) {
                return Ok(manifest);
            }
        }
    }
    Ok(None)
}

/// Tries the endpoints in turn. A disputed snapshot is better than none, so it is accepted when its
/// endpoint has its second turn: no other has had a better one then.
fn receive_with_retries(
    flags: &member::Flags,
    mut receive: impl FnMut(Member) -> Result<Received>,
    progress: &Progress,
) -> Result<Received> {
    let count = flags.target().map_or(0, |target| target.endpoints.len());
    let attempts = ATTEMPTS_MIN.max(count + 1);
    let mut endpoints = Endpoints::new(flags);
    let mut disputed = BTreeSet::new();
    let mut attempt = |is_last: bool| {
        let member = endpoints.connect()?;
        let endpoint = member.endpoint.clone();
        let received = receive(member).with_context(|| endpoint.clone())?;
        if received.verified.verification == Verification::Disputed {
            let is_first_turn = disputed.insert(endpoint.clone());
            ensure!(is_last || !is_first_turn, "{endpoint}: no other voter confirms its hash");
            eprintln!("warning: {}", comparison::DISPUTED);
        }
        Ok(received)
    };
    for _ in 1..attempts {
        match attempt(false) {
            Ok(received) => return Ok(received),
            Err(error) => progress.step(format!("trying again: {error:#}")),
        }
        std::thread::sleep(PAUSE);
    }
    attempt(true).with_context(|| format!("cannot get a snapshot in {attempts} attempts"))
}

/// `ends` are the last snapshot and the end of the archive in the store. `damaged` has the IDs of the
/// members whose snapshots have failed their checksums; their hashes dispute no other snapshot.
fn receive(
    member: Member,
    file: &Path,
    ends: &[Option<Point>],
    codec: &Codec,
    damaged: &mut BTreeSet<u64>,
    progress: &Progress,
) -> Result<Received> {
    progress.step(format!("receiving a snapshot from {}", member.endpoint));
    let (time, written) = member.save_snapshot(file, |done, all| progress.advance(done, all))?;
    let database = snapshot::open(file, written.arrived, progress).inspect_err(|error| {
        damaged.extend(error.is::<Damaged>().then_some(member.id));
    })?;
    let revision = database.mvcc.revision();
    let of_member = comparison::hash_of(&member, &database, progress);
    let sum = database.state()?.sum();
    let ends = ends.iter().flatten().filter(|end| end.cluster_id == member.cluster_id);
    let end = ends.max_by_key(|end| (end.revision, end.state.is_some()));
    let sum_at = |at| Ok(database.state_at(at)?.map(|state| state.sum()));
    let error = end.and_then(|end| end.check(codec, revision, sum_at).err());
    let diverged = error.map(anyhow::Error::downcast::<Diverged>).transpose()?;
    let voters = member.other_voters().filter(|voter| !damaged.contains(&voter.id));
    let is_in_doubt = comparison::reports_divergence(&member);
    let verified = comparison::compare(database, of_member, is_in_doubt, voters, progress)?;
    Ok(Received { checksum: written.checksum, member, time, revision, sum, diverged, verified })
}
