//! `archive`: saves every revision, from a watch of all keys.
//!
//! ```text
//! collect events for an interval ─▶ read the current revision ─▶ collect up to it
//!        ▲                                                             │
//!        └──────────────── write the head ◀── write a segment ◀────────┘
//! ```
//!
//! The read is linearizable. So the head states a time before which no revision is missing, also if
//! the cluster is idle or the member is cut off. After an error the archiver starts again from the
//! head in the store: the cluster keeps the revisions until it is compacted.
//!
//! Each connection begins with a read of all keys, because the cluster may have been rolled back
//! since the last one. The states in a segment therefore are states that the cluster has had,
//! whatever the store contains.

use std::collections::btree_map::Entry;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use api::etcdserverpb::{LeaseTimeToLiveRequest, LeaseTimeToLiveResponse};
use api::mvccpb::Event;
use clap::Args;
use jiff::Timestamp;
use prost::Message as _;
use replica::member::{self, CALL_TIMEOUT, Endpoints, Member, STREAM_TIMEOUT, within};
use replica::state::State;
use replica::watch::Watch;
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::audit::Audit;
use crate::codec::Codec;
use crate::history::{Diverged, History, Point};
use crate::layout::{Directory, Gap, Head, Segment, Transaction, UNKNOWN_TTL};
use crate::progress::Progress;
use crate::store::{self, Store};
use crate::users::{AuthChanges, AuthVersion};
use crate::{head, one_line};

/// A segment is written early when its events have this size.
const SEGMENT_BYTES: usize = 16 << 20;

/// The pause after an error.
const PAUSE: Duration = Duration::from_millis(500);

/// Queries of leases that run concurrently; then the archiver waits. One at a time, it would fall
/// behind clients that grant a lease for each key.
const LEASE_QUERIES_MAX: usize = 128;

/// The process exits if it cannot read the head for this long, because the credentials may have been
/// replaced, and Secrets are read only at its start.
const STORE_FAILURE_MAX: Duration = Duration::from_secs(60);

#[derive(Debug, Args)]
pub(crate) struct Flags {
    /// The directory in the store
    #[arg(long, value_name = "PREFIX")]
    pub(crate) directory: Directory,
    /// The time between two uploads
    #[arg(long, value_name = "MS", default_value_t = 5000, value_parser = cli::number(10..=8000_u64))]
    pub(crate) interval_ms: u64,
    #[command(flatten)]
    pub(crate) member: member::Flags,
    #[command(flatten)]
    pub(crate) store: store::Flags,
}

/// Returns only if the store cannot be used at the start, or later for [`STORE_FAILURE_MAX`].
pub(crate) fn run(flags: &Flags, progress: &Progress) -> Result<String> {
    progress.step("connecting to the store");
    let store = Arc::new(Store::open(&flags.store)?);
    let mut command = Command {
        flags,
        progress,
        endpoints: Endpoints::new(&flags.member),
        audit: Audit::new(store.clone(), flags.directory.clone()),
        store: &store,
    };
    let mut exit_at = Instant::now();
    loop {
        let error = match command.read_end() {
            Ok((history, head)) => {
                let Err(error) = command.follow(history, head);
                exit_at = Instant::now() + STORE_FAILURE_MAX;
                error
            }
            Err(error) if Instant::now() >= exit_at => return Err(error),
            Err(error) => error,
        };
        progress.step(one_line(&error));
        std::thread::sleep(PAUSE);
    }
}

/// What outlives a connection.
struct Command<'a> {
    flags: &'a Flags,
    progress: &'a Progress,
    store: &'a Store,
    endpoints: Endpoints<'a>,
    audit: Audit,
}

impl<'a> Command<'a> {
    fn read_end(&self) -> Result<(History, Option<Head>)> {
        let history = History::last(self.store, &self.flags.directory)?;
        let stored = head::read(self.store, &history.directory)?;
        if let Some(head) = &stored {
            self.progress.archived(history.number, head);
            head.check_key(self.store)?;
        }
        Ok((history, stored))
    }

    /// Archives the revisions of one member until there is an error.
    fn follow(&mut self, mut history: History, stored: Option<Head>) -> Result<Infallible> {
        let mut member = self.endpoints.connect()?;
        let mut archiver = match self.resume(&history, stored, member.clone()) {
            Ok(archiver) => archiver,
            Err(error) => {
                history = history.next(&self.flags.directory, &error.downcast::<Diverged>()?);
                let empty = empty_archive(&mut member, &self.store.codec)?;
                Archiver::start(member, &self.store.codec, empty)?
            }
        };
        let interval = Duration::from_millis(self.flags.interval_ms);
        let mut writer = head::Writer::new(self.store, &history.directory, interval)?;
        let mut due = Instant::now();
        loop {
            let (segment, is_compacted) =
                archiver.collect(due).inspect_err(|_| writer.finish(self.store))?;
            let now = Instant::now();
            due = now + interval;
            let has_segment = self.write_segment(&history.directory, &segment)?;
            self.audit.poll(&history, &mut archiver.head, self.progress)?;
            self.insist(&history.directory, || {
                writer.write(self.store, &mut archiver.head, has_segment, now)
            })?;
            self.progress.archived(history.number, &archiver.head);
            self.progress.step(format!("archiving the revisions of {}", archiver.member.endpoint));
            if is_compacted {
                archiver = Archiver::start(archiver.member, archiver.codec, archiver.head)?;
                due = now;
            }
        }
    }

    /// Fails with [`Diverged`] if the cluster does not continue the history.
    fn resume(
        &self,
        history: &History,
        stored: Option<Head>,
        mut member: Member,
    ) -> Result<Archiver<'a>> {
        let store = self.store;
        let codec = &self.store.codec;
        let snapshot = history.last_snapshot(store)?;
        let empty = empty_archive(&mut member, codec)?;
        let stored = match stored {
            None => head::recover(store, &history.directory, empty.clone())?,
            stored => stored,
        };
        self.progress.step(format!("reading the keys of {}", member.endpoint));
        if let Some(snapshot) = snapshot
            && snapshot.cluster_id == member.cluster_id
            && stored.iter().all(|head| head.revision < snapshot.revision)
        {
            snapshot.check(codec, empty.revision, |revision| {
                Ok(member.state_at(revision)?.as_ref().map(State::sum))
            })?;
        }
        Archiver::start(member, codec, stored.unwrap_or(empty))
    }

    /// Returns whether the segment has revisions.
    fn write_segment(&self, directory: &Directory, segment: &Segment) -> Result<bool> {
        let first = segment.transactions.first();
        let last = segment.transactions.last();
        let Some((first, last)) = first.zip(last) else {
            return Ok(false);
        };
        let codec = &self.store.codec;
        let key = directory.segment(first.revision, last.revision, codec.extension());
        let bytes = segment.encode_to_vec();
        self.insist(directory, || self.store.put(&key, codec.encode(&bytes[..])?))?;
        Ok(true)
    }

    /// Repeats a write as long as the store can be read. Each new connection would read all keys.
    fn insist<T>(&self, directory: &Directory, mut write: impl FnMut() -> Result<T>) -> Result<T> {
        loop {
            match write() {
                Ok(result) => return Ok(result),
                Err(error) if directory.read_head(self.store).is_err() => return Err(error),
                Err(error) => self.progress.step(one_line(&error)),
            }
            std::thread::sleep(PAUSE);
        }
    }
}

struct Archiver<'a> {
    codec: &'a Codec,
    member: Member,
    watch: Watch,
    lease_queries: JoinSet<Result<LeaseTimeToLiveResponse, client::Error>>,
    /// Includes the revisions that are collected and not yet stored.
    head: Head,
    /// At the revision of `head`, or at the next one.
    state: State,
}

impl<'a> Archiver<'a> {
    /// Continues after `head`, or after a gap. Fails with [`Diverged`] if the cluster has not had
    /// the state of `head`.
    fn start(mut member: Member, codec: &'a Codec, mut head: Head) -> Result<Self> {
        ensure!(
            head.cluster_id == member.cluster_id,
            "the archive is of cluster {}, expected {}; use another directory",
            head.cluster_id,
            member.cluster_id
        );
        let current = member.revision()?;
        let end = Point::from(&head);
        ensure!(end.revision <= current, Diverged::Behind { revision: end.revision, current });
        let next = head.revision.saturating_add(1);
        // Before the keys are read, so that events get their times meanwhile.
        let mut watch = Watch::start(&member, next)?;
        let mut state = member.state_at(head.revision)?;
        end.check(codec, current, |_| Ok(state.as_ref().map(State::sum)))?;
        if let Some(state) = &state {
            if head.state.is_none() {
                check_last_events(&mut member, codec, &head)?;
            }
            head.state = Some(codec.state_digest(state.sum()));
        } else {
            // A compaction at the next revision has lost nothing.
            state = member.state_at(next)?;
        }
        let state = match state {
            Some(state) => state,
            None => {
                // The revisions after a gap need a new snapshot, so there is no use for older ones.
                let version = AuthVersion::of_member(&member)?;
                head.auth_changes.record(version, head.time, Timestamp::now());
                let empty = empty_archive(&mut member, codec)?;
                head = Head { auth_changes: head.auth_changes, ..empty };
                watch = Watch::start(&member, head.revision.saturating_add(1))?;
                let state = member.state_at(head.revision)?.context(
                    "the cluster was compacted while its keys were read; let compactions keep the revisions of some minutes",
                )?;
                eprintln!(
                    "the archive lacks the revisions {next} to {}, because the cluster was compacted; save a new snapshot",
                    head.revision
                );
                head.state = Some(codec.state_digest(state.sum()));
                head.last_gap = Some(Gap { first_revision: next, last_revision: head.revision });
                state
            }
        };
        Ok(Self { member, codec, watch, lease_queries: JoinSet::new(), head, state })
    }

    /// Collects all revisions that are made until `due`, or as many as fit into a segment. Also
    /// returns whether a compaction has ended the watch.
    fn collect(&mut self, due: Instant) -> Result<(Segment, bool)> {
        let mut segment = Segment {
            cluster_id: self.head.cluster_id.clone(),
            after_us: self.head.time.as_microsecond(),
            ..Segment::default()
        };
        let previous_time = self.head.time;
        let mut bytes = 0;
        let mut is_compacted = false;
        let mut last_response = due;
        // The time and the result of the linearizable read.
        let mut goal = None;
        // A segment that is half full is ended, so that the goal is reached under high load too.
        while bytes < SEGMENT_BYTES && !is_compacted {
            if goal.is_none() && (Instant::now() >= due || bytes >= SEGMENT_BYTES / 2) {
                goal = Some((Timestamp::now(), self.member.revision()?));
                last_response = Instant::now();
            }
            let deadline = match goal {
                Some((time, revision)) if self.head.revision >= revision => {
                    self.head.time = time;
                    break;
                }
                Some(_) => Instant::now() + CALL_TIMEOUT,
                None => due,
            };
            let Some((response, received)) = self.watch.next(deadline)? else {
                if goal.is_some() {
                    // The member may have stopped to answer.
                    self.member.revision()?;
                    let is_patient = last_response.elapsed() < STREAM_TIMEOUT;
                    ensure!(is_patient, "the watch delivers no events");
                }
                continue;
            };
            last_response = Instant::now();
            is_compacted = response.compact_revision > 0;
            ensure!(
                is_compacted || !response.canceled,
                "the member canceled the watch: {}",
                response.cancel_reason
            );
            bytes += response.encoded_len();
            // Without `fragment`, the events of a revision are in one response.
            for events in by_revision(&response.events) {
                self.add(&mut segment, events, received)?;
            }
        }
        // After the last event, so that it has every change from before the revisions.
        let version = AuthVersion::of_member(&self.member)?;
        segment.auth_version = Some(version.0);
        self.head.auth_changes.record(version, previous_time, Timestamp::now());
        self.await_leases(&mut segment, 0)?;
        segment.ended_leases.sort_unstable();
        segment.until_us = self.head.time.as_microsecond();
        self.head.end_with(self.codec, &segment);
        Ok((segment, is_compacted))
    }

    fn add(&mut self, segment: &mut Segment, events: &[Event], received: Timestamp) -> Result<()> {
        let revision = events.first().map_or(0, revision_of);
        let expected = self.head.revision.saturating_add(1);
        ensure!(revision == expected, "the member sent revision {revision}, expected {expected}");
        let leases = events.iter().filter_map(|event| Some(event.kv.as_ref()?.lease));
        for id in leases.filter(|id| *id != 0) {
            if let Entry::Vacant(entry) = segment.leases.entry(id) {
                entry.insert(UNKNOWN_TTL);
                self.await_leases(segment, LEASE_QUERIES_MAX - 1)?;
                self.query_lease(id);
            }
        }
        self.state.apply(events);
        segment.transactions.push(Transaction {
            revision,
            received_us: received.as_microsecond(),
            events: events.to_vec(),
            state: Some(self.state.sum()),
        });
        self.head.revision = revision;
        Ok(())
    }

    fn query_lease(&mut self, id: i64) {
        let member = self.member.clone();
        self.lease_queries.spawn(async move {
            let request = LeaseTimeToLiveRequest { id, keys: false };
            member.unary("/etcdserverpb.Lease/LeaseTimeToLive", &request).await
        });
    }

    /// Records the results of queries until this many are left.
    fn await_leases(&mut self, segment: &mut Segment, left: usize) -> Result<()> {
        while self.lease_queries.len() > left {
            let next = async { Ok(self.lease_queries.join_next().await) };
            let lease = within(CALL_TIMEOUT, next)?.context("no lease is queried")???;
            if lease.granted_ttl > 0 {
                segment.leases.insert(lease.id, lease.granted_ttl);
            } else {
                segment.ended_leases.push(lease.id);
            }
        }
        Ok(())
    }
}

/// A head of format 1 has no state, only the digest of its last events.
fn check_last_events(member: &mut Member, codec: &Codec, head: &Head) -> Result<()> {
    let Some(expected) = &head.digest else {
        return Ok(());
    };
    let revision = head.revision;
    let deadline = Instant::now() + CALL_TIMEOUT;
    let mut watch = Watch::start(member, revision)?;
    // A compaction at this revision may have removed its events.
    while let Some((response, _)) = watch.next(deadline)? {
        if let Some(events) = by_revision(&response.events).next() {
            let is_later = events.iter().any(|event| revision_of(event) > revision);
            let is_equal = codec.events_digest(events) == *expected;
            ensure!(is_later || is_equal, Diverged::Differs { revision });
            break;
        }
    }
    Ok(())
}

/// The head of an archive that starts now.
fn empty_archive(member: &mut Member, codec: &Codec) -> Result<Head> {
    let time = Timestamp::now();
    let revision = member.revision()?;
    Ok(Head {
        cluster_id: member.cluster_id.clone(),
        start_revision: revision,
        revision,
        time,
        key_id: codec.key_id(),
        auth_changes: AuthChanges::starting_with(AuthVersion::of_member(member)?),
        ..Head::default()
    })
}

fn by_revision(events: &[Event]) -> impl Iterator<Item = &[Event]> {
    events.chunk_by(|a, b| revision_of(a) == revision_of(b))
}

fn revision_of(event: &Event) -> i64 {
    event.kv.as_ref().map_or(0, |kv| kv.mod_revision)
}
