//! The database of a mirror, and how it follows the keys, compactions and leases of the source.

use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::time::{Duration, Instant};

use anyhow::anyhow;
use api::leasepb::Lease;
use api::mvccpb::Event;
use backend::Bucket;
use prost::Message as _;
use replica::database::{Damaged, Database, check_storage_version};
use replica::directory::NewDirectory;
use replica::member::{Member, STREAM_TIMEOUT};
use replica::watch::Watch;

use super::output::note;
use super::source::{self, Auth};

/// Changes stay in memory until they have this size, so the last commit is short.
const COMMIT_BYTES: usize = 4 << 20;

/// A hash depends on the progress of a compaction, so one difference proves nothing.
const COMPARISONS_MAX: usize = 5;

/// Why the mirror has stopped following.
pub(super) enum Interruption {
    /// Another connection may continue.
    Connection(anyhow::Error),
    /// The copy cannot reach the state of the source without a new snapshot.
    Outdated(String),
    Fatal(anyhow::Error),
}

impl From<anyhow::Error> for Interruption {
    fn from(error: anyhow::Error) -> Self {
        Interruption::Connection(error)
    }
}

impl Interruption {
    pub(super) fn into_error(self) -> anyhow::Error {
        match self {
            Interruption::Connection(error) | Interruption::Fatal(error) => error,
            Interruption::Outdated(why) => anyhow!(why),
        }
    }
}

/// For the errors of the local database.
fn fatal(error: impl Into<anyhow::Error>) -> Interruption {
    Interruption::Fatal(error.into().context("the database of the mirror has failed"))
}

pub(super) struct Copy {
    pub(super) database: Database,
    /// From before the snapshot.
    auth: Auth,
    /// The snapshot was taken after the request to switch, and the switch has not waited for clients.
    pub(super) is_last: bool,
    /// The hashes have been equal, so a difference comes from the watch and not from the snapshot.
    was_equal: bool,
    /// Those in the database.
    leases: BTreeSet<i64>,
    /// Leases in recent events. A client may have used the ID of an ended one again.
    used_leases: BTreeSet<i64>,
    uncommitted_bytes: usize,
    is_compacting: bool,
}

impl Copy {
    pub(super) fn receive(
        member: &Member,
        directory: &NewDirectory,
        is_last: bool,
    ) -> Result<Copy, Interruption> {
        check_storage_version(&source::status(member)?.storage_version).map_err(|error| {
            Interruption::Fatal(error.context(format!("cannot mirror {}", member.endpoint)))
        })?;
        let auth = source::auth(member)?;
        // The member has applied that status after this.
        member.revision()?;
        let file = directory.prepare().map_err(fatal)?;
        note(format_args!("receiving a snapshot from {}", member.endpoint));
        let (_, written) = member.save_snapshot(&file, |_, _| ())?;
        // Otherwise the switch would wait for these writes.
        std::fs::File::open(&file).and_then(|file| file.sync_all()).map_err(fatal)?;
        let database = Database::open_any(&file, written.arrived).map_err(|error| {
            let Some(damaged) = error.downcast_ref::<Damaged>() else {
                return fatal(error);
            };
            for line in &damaged.lines {
                note(format_args!("damaged: {line}"));
            }
            // Another member may be intact.
            Interruption::Connection(error)
        })?;
        let mut leases = BTreeSet::new();
        let scanned = database.writer.scan(Bucket::Lease, &[0], None, &mut |key, _| {
            leases.extend(key.try_into().map(i64::from_be_bytes));
            ControlFlow::Continue(())
        });
        scanned.map_err(fatal)?;
        Ok(Copy {
            database,
            auth,
            is_last,
            was_equal: false,
            leases,
            used_leases: BTreeSet::new(),
            uncommitted_bytes: 0,
            is_compacting: true,
        })
    }

    /// Applies the next response of the watch, or a step of a compaction. Returns whether there was a
    /// response.
    pub(super) fn apply_next(
        &mut self,
        watch: &mut Watch,
        wait: Duration,
    ) -> Result<bool, Interruption> {
        if self.is_compacting {
            self.is_compacting = self.database.compaction_step().map_err(fatal)?;
            self.uncommitted_bytes += COMMIT_BYTES / 16;
        }
        if self.uncommitted_bytes >= COMMIT_BYTES {
            self.database.commit().map_err(fatal)?;
            self.uncommitted_bytes = 0;
        }
        let wait = if self.is_compacting { Duration::ZERO } else { wait };
        let Some((response, _)) = watch.next((Instant::now() + wait).into())? else {
            return Ok(false);
        };
        if response.compact_revision > 0 {
            let revision = response.compact_revision;
            let why =
                format!("the source was compacted at revision {revision}, ahead of the mirror");
            return Err(Interruption::Outdated(why));
        }
        if response.canceled {
            return Err(anyhow!("the member ended the watch: {}", response.cancel_reason).into());
        }
        let revision_of = |event: &Event| event.kv.as_ref().map_or(0, |kv| kv.mod_revision);
        for events in response.events.chunk_by(|a, b| revision_of(a) == revision_of(b)) {
            let revision = revision_of(&events[0]);
            if !self.database.apply(revision, events).map_err(fatal)? {
                let why = format!("revision {revision} of the source does not continue the mirror");
                return Err(Interruption::Outdated(why));
            }
            let leases = events.iter().flat_map(|event| &event.kv).map(|kv| kv.lease);
            self.used_leases.extend(leases.filter(|id| *id != 0));
        }
        self.uncommitted_bytes += response.encoded_len();
        Ok(true)
    }

    /// Follows the watch up to a revision that the source has.
    pub(super) fn catch_up(
        &mut self,
        member: &Member,
        watch: &mut Watch,
        revision: i64,
    ) -> Result<(), Interruption> {
        let mut progress = Instant::now();
        while self.database.mvcc.revision() < revision {
            if self.apply_next(watch, Duration::from_secs(1))? {
                progress = Instant::now();
            } else if progress.elapsed() > STREAM_TIMEOUT {
                // A compaction of etcd 3.4 can remove a deletion without cancelling the watch.
                let why = format!("the watch has not reached revision {revision}");
                return Err(Interruption::Outdated(why));
            }
        }
        let own = self.database.mvcc.revision();
        let current = member.revision()?;
        if own > current {
            let why =
                format!("the source is back at revision {current}, behind the mirror at {own}");
            return Err(Interruption::Outdated(why));
        }
        Ok(())
    }

    /// Compares the hashes, and returns their revision.
    pub(super) fn verify(
        &mut self,
        member: &Member,
        watch: &mut Watch,
    ) -> Result<i64, Interruption> {
        let mut difference = String::new();
        for attempt in 0..COMPARISONS_MAX {
            std::thread::sleep(Duration::from_secs(attempt as u64));
            member.revision()?;
            let (expected, revision) = source::hash(member)?;
            self.catch_up(member, watch, revision)?;
            self.compact(expected.compact_revision)?;
            // For the revision of a compaction, the hash would be that from before it.
            let is_current = revision == self.database.mvcc.revision();
            let found = self.database.mvcc.hash_by_revision(if is_current { 0 } else { revision });
            match found.map(|(found, _)| found.hash) {
                Ok(hash) if hash == expected.hash => {
                    self.was_equal = true;
                    return Ok(revision);
                }
                Ok(hash) => difference = format!("the hash {hash} at revision {revision}"),
                Err(error) => difference = format!("no hash at revision {revision} ({error})"),
            }
            difference += &format!(", and {} has {}", member.endpoint, expected.hash);
            while self.is_compacting {
                self.apply_next(watch, Duration::ZERO)?;
            }
        }
        if self.was_equal {
            return Err(Interruption::Outdated(format!("the mirror has {difference}")));
        }
        Err(Interruption::Fatal(anyhow!(
            "the mirror has {difference}; compare the members of the source with `etcdctl endpoint hashkv --cluster`"
        )))
    }

    /// The hashes are equal only after the same compactions.
    pub(super) fn follow_compaction(&mut self, member: &Member) -> Result<(), Interruption> {
        let mvcc = &self.database.mvcc;
        match source::compaction(member, mvcc.compact_revision(), mvcc.revision())? {
            Some(revision) => self.compact(revision),
            None => Ok(()),
        }
    }

    fn compact(&mut self, revision: i64) -> Result<(), Interruption> {
        if revision > self.database.mvcc.compact_revision().max(0) {
            self.database.compact(revision).map_err(fatal)?;
            self.is_compacting = true;
        }
        Ok(())
    }

    /// Also queries the known leases: one from the snapshot may have a checkpoint from before its last
    /// renewal, and an ID may have been granted again.
    pub(super) fn renew_leases(&mut self, member: &Member) -> Result<(), Interruption> {
        self.used_leases.extend(&self.leases);
        member.revision()?;
        self.follow_leases(member)
    }

    /// The member must have applied a linearizable read just before.
    pub(super) fn follow_leases(&mut self, member: &Member) -> Result<(), Interruption> {
        let listed: BTreeSet<i64> = source::leases(member)?.into_iter().collect();
        let is_due = |id: &i64| !self.leases.contains(id) || self.used_leases.contains(id);
        let due: Vec<i64> = listed.iter().copied().filter(is_due).collect();
        let writer = &mut self.database.writer;
        for (id, ttl) in source::granted(member, &due)? {
            let remaining_ttl = 0;
            let lease = Lease { id, ttl, remaining_ttl };
            writer.put(Bucket::Lease, &id.to_be_bytes(), lease.encode_to_vec().into());
            self.leases.insert(id);
            self.uncommitted_bytes += size_of::<Lease>();
        }
        for id in self.leases.difference(&listed) {
            writer.delete(Bucket::Lease, &id.to_be_bytes());
        }
        self.leases.retain(|id| listed.contains(id));
        self.used_leases.clear();
        Ok(())
    }

    /// Whether auth is enabled. etcd 3.4 shows that only in a snapshot.
    pub(super) fn has_auth(&self) -> Result<bool, Interruption> {
        let enabled = self.database.writer.get(Bucket::Auth, b"authEnabled").map_err(fatal)?;
        Ok(enabled.as_deref() == Some(&[1]))
    }

    /// `switches`: a source that does not show changes needs one more snapshot now.
    pub(super) fn check_auth(&self, member: &Member, switches: bool) -> Result<(), Interruption> {
        let why = match source::auth(member)? {
            auth if auth != self.auth => "a user or a role of the source has changed",
            Auth::Listed(..) if switches && !self.is_last => {
                "etcd 3.4 does not show whether a password has changed"
            }
            _ => return Ok(()),
        };
        Err(Interruption::Outdated(why.to_owned()))
    }
}
