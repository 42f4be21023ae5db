//! `save`: a verified snapshot.
//!
//! ```text
//! member ── Snapshot ──▶ scratch file ── encode ──▶ store ── decode ──▶ scratch database
//!    └───── HashKV at the revision of the file ─────── must equal ─────────────┘
//! ```
//!
//! The snapshot goes to a file first, because the member cannot reuse pages while it sends, and
//! because its hash is comparable only until the next compaction. Neither should depend on the
//! speed of the store.

use std::fs::File;
use std::io::{Read as _, Write as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use api::etcdserverpb::{HashKvRequest, HashKvResponse, SnapshotRequest, SnapshotResponse};
use clap::Args;
use jiff::Timestamp;

use crate::codec::{Hashing, hex};
use crate::database::{self, Database};
use crate::layout::{Directory, Manifest, new_attempt};
use crate::member::{self, CALL_TIMEOUT, Member, STREAM_TIMEOUT, within};
use crate::progress::Progress;
use crate::store::{self, Store};

/// Attempts to receive a snapshot. A restart of the member or a compaction makes one fail.
const ATTEMPTS: usize = 4;
/// Together the pauses outlast an election.
const PAUSE: Duration = Duration::from_secs(1);

/// The member reads its whole database for a hash.
const HASH_TIMEOUT: Duration = Duration::from_secs(600);

#[derive(Debug, Args)]
pub(crate) struct Flags {
    /// The directory in the store
    #[arg(long, value_name = "PREFIX")]
    directory: Directory,
    /// The name of the snapshot; an existing one is reported and not replaced
    #[arg(long)]
    name: String,
    /// A directory with space for one copy of the database
    #[arg(long, value_name = "DIRECTORY", default_value_os_t = std::env::temp_dir())]
    scratch_dir: PathBuf,
    #[command(flatten)]
    member: member::Flags,
    #[command(flatten)]
    store: store::Flags,
}

/// The facts about a snapshot that was received from a member.
struct Received {
    checksum: [u8; 32],
    revision: i64,
    /// As computed by the member.
    hash: u32,
    cluster_id: String,
    time: Timestamp,
}

/// Returns the manifest as JSON.
pub(crate) fn run(flags: &Flags, progress: &Progress) -> Result<String> {
    progress.step("connecting to the store");
    let store = Store::open(&flags.store)?;
    let directory = &flags.directory;
    if let Some(manifest) = saved(&store, flags)? {
        return Ok(serde_json::to_string(&manifest)?);
    }
    // A damaged archive must not prevent snapshots.
    if let Ok(Some(head)) = directory.read_head(&store) {
        head.check_key(&store)?;
    }
    let scratch =
        tempfile::tempdir_in(&flags.scratch_dir).context("cannot use the scratch directory")?;
    let file = scratch.path().join("db");
    let received = receive_with_retries(&flags.member, &file, progress)?;

    progress.step("uploading the snapshot");
    directory.delete_unfinished(&store, &flags.name);
    let attempt = new_attempt(&flags.name)?;
    let key = directory.snapshot(&attempt, store.codec.extension());
    let database = progress.reading(File::open(&file)?, file.metadata()?.len());
    let mut encoded = Hashing::new(store.codec.encode(database.chain(&received.checksum[..]))?);
    let size_bytes = store.put(&key, &mut encoded)?;
    let sha256 = hex(encoded.finish()?);

    std::fs::remove_file(&file)?;
    let restored = Database::download(&store, &key, &sha256, &file, progress)
        .and_then(|restored| compare(&restored, &received).map(|()| restored));
    // Another attempt may have completed meanwhile, and a backup has only one snapshot.
    let other = saved(&store, flags).unwrap_or_default();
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
        revision: received.revision,
        hash: received.hash,
        storage_version: restored.storage_version,
        cluster_id: received.cluster_id,
        time: received.time,
    };
    store.put_json(&directory.manifest(&attempt), &manifest)?;
    Ok(serde_json::to_string(&manifest)?)
}

/// The manifest of a completed attempt.
fn saved(store: &Store, flags: &Flags) -> Result<Option<Manifest>> {
    let (manifests, _) = flags.directory.attempts(store, &flags.name)?;
    manifests
        .first()
        .map_or(Ok(None), |key| store.get_json(key))
}

fn receive_with_retries(
    flags: &member::Flags,
    file: &Path,
    progress: &Progress,
) -> Result<Received> {
    let attempt = |number| receive(Member::connect(flags, number)?, file, progress);
    for number in 0..ATTEMPTS - 1 {
        match attempt(number) {
            Ok(received) => return Ok(received),
            Err(error) => progress.step(format!("trying again: {error:#}")),
        }
        std::thread::sleep(PAUSE);
    }
    attempt(ATTEMPTS - 1).with_context(|| format!("cannot get a snapshot in {ATTEMPTS} attempts"))
}

fn receive(mut member: Member, file: &Path, progress: &Progress) -> Result<Received> {
    const FULL: &str =
        "cannot write to the scratch directory, which needs the size of the database";
    progress.step(format!("receiving a snapshot from {}", member.endpoint));
    let call = member
        .connection
        .exchange("/etcdserverpb.Maintenance/Snapshot");
    let mut stream = within(CALL_TIMEOUT, call)?;
    stream.send_last(&SnapshotRequest::default())?;
    let mut output = database::create(file)?;
    let (mut done, mut time) = (0, None);
    while let Some(message) = within(STREAM_TIMEOUT, stream.next::<SnapshotResponse>())? {
        time.get_or_insert_with(Timestamp::now);
        output.write_all(&message.blob).context(FULL)?;
        done += message.blob.len() as u64;
        progress.advance(done, done.saturating_add(message.remaining_bytes));
    }
    output.flush().context(FULL)?;
    progress.step("requesting the member's hash");
    let checksum = database::remove_checksum(file)?;
    let mvcc = Database::open(file)?.mvcc;
    Ok(Received {
        checksum,
        revision: mvcc.revision(),
        hash: hash_of(&mut member, mvcc.revision(), mvcc.compact_revision())?,
        cluster_id: member.cluster_id,
        time: time.context("the member sent no snapshot")?,
    })
}

/// The member's hash of the revisions from `compacted` to `revision`.
fn hash_of(member: &mut Member, revision: i64, compacted: i64) -> Result<u32> {
    // For the revision of a compaction, a member returns the hash from before that compaction.
    let request = HashKvRequest {
        revision: if revision == compacted { 0 } else { revision },
    };
    let call = member
        .connection
        .unary("/etcdserverpb.Maintenance/HashKV", &request);
    let response: HashKvResponse =
        within(HASH_TIMEOUT, call).context("cannot get the member's hash")?;
    if (response.compact_revision, response.hash_revision) != (compacted, revision) {
        bail!(
            "the cluster was compacted while it sent the snapshot, so the hashes cannot be compared; compact it less often"
        );
    }
    Ok(response.hash)
}

fn compare(restored: &Database, expected: &Received) -> Result<()> {
    let (found, revision) = restored.mvcc.hash_by_revision(0)?;
    ensure!(
        (found.hash, revision) == (expected.hash, expected.revision),
        "the restored database has the hash {} at revision {revision}, expected the member's hash {} at revision {}; compare the members with `etcdctl endpoint hashkv`",
        found.hash,
        expected.hash,
        expected.revision
    );
    Ok(())
}
