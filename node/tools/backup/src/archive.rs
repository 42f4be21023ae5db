//! `archive`: saves every revision, from a watch of all keys.
//!
//! ```text
//! collect events for an interval ─▶ read the current revision ─▶ collect up to it
//!        ▲                                                             │
//!        └──────────────── write the head ◀── write a segment ◀────────┘
//! ```
//!
//! The read is linearizable. So the head states a time before which no revision is missing, also if
//! the cluster is idle or the member is cut off. After any error the archiver starts again from the
//! head in the store: the cluster keeps the revisions until it is compacted.

use std::collections::btree_map::Entry;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use api::etcdserverpb::watch_request::RequestUnion;
use api::etcdserverpb::{
    LeaseTimeToLiveRequest, LeaseTimeToLiveResponse, WatchCreateRequest, WatchRequest,
    WatchResponse,
};
use api::mvccpb::Event;
use clap::Args;
use jiff::Timestamp;
use prost::Message as _;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::Instant;

use crate::audit::Audit;
use crate::codec::Codec;
use crate::layout::{Directory, Gap, Head, Segment, Transaction};
use crate::member::{self, CALL_TIMEOUT, Member, STREAM_TIMEOUT, within};
use crate::progress::Progress;
use crate::store::{self, Store};
use crate::{one_line, wait};

/// A segment is written early when its events have this size. As many bytes may wait during an
/// upload; beyond that the member holds the events back.
const SEGMENT_BYTES: usize = 16 << 20;

/// The pause after an error.
const PAUSE: Duration = Duration::from_millis(500);

/// The TTL in seconds that is recorded for a lease that ended before the archiver could query it.
const UNKNOWN_TTL: i64 = 60;

/// Queries of leases that run concurrently; then the archiver waits. One at a time, it would fall
/// behind clients that grant a lease for each key.
const LEASE_QUERIES_MAX: usize = 128;

/// The process exits if it cannot read the head for this long, because the credentials may have been
/// replaced, and Secrets are read only at its start.
const STORE_FAILURE_MAX: Duration = Duration::from_secs(60);

const DIVERGED: &str = "the cluster has lost revisions, as in a recovery from a loss of the quorum, and needs a new directory in the store";

#[derive(Debug, Args)]
pub(crate) struct Flags {
    /// The directory in the store
    #[arg(long, value_name = "PREFIX")]
    directory: Directory,
    /// The time between two uploads
    #[arg(long, value_name = "MS", default_value_t = 5000, value_parser = cli::number(10..=8000_u64))]
    interval_ms: u64,
    #[command(flatten)]
    member: member::Flags,
    #[command(flatten)]
    store: store::Flags,
}

/// Returns only if the store cannot be used at the start, or later for [`STORE_FAILURE_MAX`].
pub(crate) fn run(flags: &Flags, progress: &Progress) -> Result<String> {
    progress.step("connecting to the store");
    let store = Arc::new(Store::open(&flags.store)?);
    let mut audit = Audit::new(store.clone(), flags.directory.clone());
    let mut attempt = 0;
    let mut exit_at = Instant::now();
    loop {
        let error = match read_head(flags, &store, progress) {
            Ok(head) => {
                let Err(error) = follow(flags, &store, head, attempt, &mut audit, progress);
                exit_at = Instant::now() + STORE_FAILURE_MAX;
                error
            }
            Err(error) if Instant::now() >= exit_at => return Err(error),
            Err(error) => error,
        };
        progress.step(one_line(&error));
        attempt += 1;
        std::thread::sleep(PAUSE);
    }
}

fn read_head(flags: &Flags, store: &Store, progress: &Progress) -> Result<Option<Head>> {
    let stored = flags.directory.read_head(store)?;
    if let Some(head) = &stored {
        progress.archived(head);
        head.check_key(store)?;
    }
    Ok(stored)
}

/// Archives the revisions of one member until there is an error.
fn follow(
    flags: &Flags,
    store: &Store,
    mut stored: Option<Head>,
    attempt: usize,
    audit: &mut Audit,
    progress: &Progress,
) -> Result<Infallible> {
    let directory = &flags.directory;
    let mut member = Member::connect(&flags.member, attempt)?;
    // If the store has lost the head, the archive continues after its last segment.
    if stored.is_none()
        && let Some((revisions, _)) = directory.segments(store)?.pop()
    {
        stored = Some(Head {
            start_revision: *revisions.end(),
            revision: *revisions.end(),
            time: Timestamp::UNIX_EPOCH,
            ..empty_archive(&mut member, &store.codec)?
        });
    }
    let mut archiver = Archiver::start(member, &store.codec, stored)?;
    let mut due = Instant::now();
    loop {
        let segment = archiver.collect(due)?;
        due = Instant::now() + Duration::from_millis(flags.interval_ms);
        if let Some((first, last)) = segment
            .transactions
            .first()
            .zip(segment.transactions.last())
        {
            let key = directory.segment(first.revision, last.revision, store.codec.extension());
            store.put(&key, store.codec.encode(&segment.encode_to_vec()[..])?)?;
        }
        audit.poll(&mut archiver.head, progress);
        store.put_json(&directory.head(), &archiver.head)?;
        progress.archived(&archiver.head);
        progress.step(format!(
            "archiving the revisions of {}",
            archiver.member.endpoint
        ));
    }
}

struct Archiver<'a> {
    codec: &'a Codec,
    member: Member,
    watch: Watch,
    lease_queries: JoinSet<Result<LeaseTimeToLiveResponse, client::Error>>,
    /// Includes the revisions that are collected and not yet stored.
    head: Head,
}

impl<'a> Archiver<'a> {
    fn start(mut member: Member, codec: &'a Codec, stored: Option<Head>) -> Result<Self> {
        let current = empty_archive(&mut member, codec)?;
        let head = stored.unwrap_or_else(|| current.clone());
        ensure!(
            head.cluster_id == current.cluster_id,
            "the archive is of cluster {}, expected {}; use another directory",
            head.cluster_id,
            current.cluster_id
        );
        ensure!(
            head.revision <= current.revision,
            "the archive ends at revision {}, the cluster at {}: {DIVERGED}",
            head.revision,
            current.revision
        );
        // The last archived revision is received again, to be compared.
        let from = head.revision.saturating_add(head.digest.is_none().into());
        let watch = Watch::start(&mut member, from)?;
        Ok(Self {
            member,
            codec,
            watch,
            lease_queries: JoinSet::new(),
            head,
        })
    }

    /// Collects all revisions that are made until `due`, or as many as fit into a segment.
    fn collect(&mut self, due: Instant) -> Result<Segment> {
        let mut segment = Segment {
            cluster_id: self.head.cluster_id.clone(),
            after_us: self.head.time.as_microsecond(),
            ..Segment::default()
        };
        let mut bytes = 0;
        // The time and the result of the linearizable read.
        let mut goal = None;
        // A segment that is half full is ended, so that the goal is reached under high load too.
        while bytes < SEGMENT_BYTES {
            if goal.is_none() && (Instant::now() >= due || bytes >= SEGMENT_BYTES / 2) {
                goal = Some((Timestamp::now(), self.member.revision()?));
            }
            let next = match goal {
                Some((time, revision)) if self.head.revision >= revision => {
                    self.head.time = time;
                    break;
                }
                Some(_) => {
                    let next = self.watch.next(Instant::now() + STREAM_TIMEOUT)?;
                    Some(next.context("the watch delivers no events")?)
                }
                None => self.watch.next(due)?,
            };
            let Some((response, received)) = next else {
                continue;
            };
            if response.compact_revision > 0 {
                self.continue_after_compaction(response.compact_revision)?;
                break;
            }
            ensure!(
                !response.canceled,
                "the member canceled the watch: {}",
                response.cancel_reason
            );
            bytes += response.encoded_len();
            // Without `fragment`, the events of a revision are in one response.
            for events in response
                .events
                .chunk_by(|a, b| revision_of(a) == revision_of(b))
            {
                self.add(&mut segment, events, received)?;
            }
        }
        self.await_leases(&mut segment, 0)?;
        if let Some(last) = segment.transactions.last()
            && last.revision == self.head.revision
        {
            self.head.digest = Some(digest(self.codec, &last.events));
        }
        Ok(segment)
    }

    fn add(&mut self, segment: &mut Segment, events: &[Event], received: Timestamp) -> Result<()> {
        let revision = events.first().map_or(0, revision_of);
        if revision == self.head.revision {
            ensure!(
                self.head.digest == Some(digest(self.codec, events)),
                "revision {revision} differs from the archived one: {DIVERGED}"
            );
            return Ok(());
        }
        let expected = self.head.revision.saturating_add(1);
        ensure!(
            revision == expected,
            "the member sent revision {revision}, expected {expected}"
        );
        let leases = events
            .iter()
            .filter_map(|event| Some(event.kv.as_ref()?.lease));
        for id in leases.filter(|id| *id != 0) {
            if let Entry::Vacant(entry) = segment.leases.entry(id) {
                entry.insert(UNKNOWN_TTL);
                self.await_leases(segment, LEASE_QUERIES_MAX - 1)?;
                self.query_lease(id);
            }
        }
        segment.transactions.push(Transaction {
            revision,
            received_us: received.as_microsecond(),
            events: events.to_vec(),
        });
        self.head.revision = revision;
        Ok(())
    }

    fn query_lease(&mut self, id: i64) {
        let mut connection = self.member.connection.clone();
        self.lease_queries.spawn(async move {
            let request = LeaseTimeToLiveRequest { id, keys: false };
            connection
                .unary("/etcdserverpb.Lease/LeaseTimeToLive", &request)
                .await
        });
    }

    /// Records the results of queries until this many are left.
    fn await_leases(&mut self, segment: &mut Segment, left: usize) -> Result<()> {
        while self.lease_queries.len() > left {
            let next = async { Ok(self.lease_queries.join_next().await) };
            let lease = within(CALL_TIMEOUT, next)?.context("no lease is queried")???;
            if lease.granted_ttl > 0 {
                segment.leases.insert(lease.id, lease.granted_ttl);
            }
        }
        Ok(())
    }

    /// Records a gap, unless only archived revisions were compacted. The revisions after a gap need
    /// a new snapshot, so the archive continues at the current one.
    fn continue_after_compaction(&mut self, compacted: i64) -> Result<()> {
        let first_revision = self.head.revision.saturating_add(1);
        if compacted > first_revision {
            self.head = empty_archive(&mut self.member, self.codec)?;
            let last_revision = self.head.revision;
            eprintln!(
                "the archive lacks the revisions {first_revision} to {last_revision}, because the cluster was compacted at {compacted}; save a new snapshot"
            );
            self.head.last_gap = Some(Gap {
                first_revision,
                last_revision,
            });
        }
        self.watch = Watch::start(&mut self.member, self.head.revision.saturating_add(1))?;
        Ok(())
    }
}

/// The head of an archive that starts now.
fn empty_archive(member: &mut Member, codec: &Codec) -> Result<Head> {
    let (time, revision) = (Timestamp::now(), member.revision()?);
    Ok(Head {
        cluster_id: member.cluster_id.clone(),
        start_revision: revision,
        revision,
        time,
        digest: None,
        last_gap: None,
        older_gaps: Vec::new(),
        key_id: codec.key_id(),
    })
}

fn revision_of(event: &Event) -> i64 {
    event.kv.as_ref().map_or(0, |kv| kv.mod_revision)
}

fn digest(codec: &Codec, events: &[Event]) -> String {
    let encoded: Vec<_> = events
        .iter()
        .map(Event::encode_length_delimited_to_vec)
        .collect();
    codec.digest(&encoded.concat())
}

/// A watch of all keys. A task receives its responses, so that an upload does not delay their times.
struct Watch {
    responses: mpsc::UnboundedReceiver<(WatchResponse, Timestamp, OwnedSemaphorePermit)>,
    task: JoinHandle<Result<Infallible>>,
}

impl Watch {
    fn start(member: &mut Member, start_revision: i64) -> Result<Self> {
        let call = member.connection.exchange("/etcdserverpb.Watch/Watch");
        let mut stream = within(CALL_TIMEOUT, call)?;
        stream.send(&WatchRequest {
            request_union: Some(RequestUnion::CreateRequest(WatchCreateRequest {
                key: "\0".into(),
                range_end: "\0".into(),
                start_revision,
                ..WatchCreateRequest::default()
            })),
        })?;
        let (sender, responses) = mpsc::unbounded_channel();
        let task = tokio::spawn(async move {
            let room = Arc::new(Semaphore::new(SEGMENT_BYTES));
            loop {
                let response: WatchResponse =
                    stream.next().await?.context("the member ended the watch")?;
                let received = Timestamp::now();
                let bytes = size_of::<WatchResponse>() + response.encoded_len();
                let permit = room
                    .clone()
                    .acquire_many_owned(bytes.min(SEGMENT_BYTES) as u32);
                sender.send((response, received, permit.await?))?;
            }
        });
        Ok(Self { responses, task })
    }

    /// The next response and its time; `None` at the deadline.
    fn next(&mut self, deadline: Instant) -> Result<Option<(WatchResponse, Timestamp)>> {
        match wait(tokio::time::timeout_at(deadline, self.responses.recv())) {
            Ok(Some((response, received, _))) => Ok(Some((response, received))),
            Ok(None) => match wait(&mut self.task)?? {},
            Err(_) => Ok(None),
        }
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        self.task.abort();
    }
}
