//! Reads the recent events of a scope: from the archive, which has their times, and otherwise from the
//! cluster's history.

use std::time::{Duration, Instant};

use ::undo::{Bursts, Listing, Scope, Since};
use anyhow::{Context as _, Result, bail, ensure};
use api::etcdserverpb::watch_request::RequestUnion;
use api::etcdserverpb::{WatchCreateRequest, WatchProgressRequest, WatchRequest, WatchResponse};
use client::Error;
use jiff::{SignedDuration, Timestamp};
use replica::member::{STREAM_TIMEOUT, within};
use replica::wait;

use super::backups::{Archive, Backups, name_of};
use super::cluster::Cluster;
use crate::layout::Segment;
use crate::one_line;
use crate::progress::Progress;

/// How far a listing looks back by default, and how far if that finds no deletion. etcd delays its
/// writes while it reads many old revisions.
const REVISIONS: [i64; 2] = [10_000, 100_000];
const AGE: SignedDuration = SignedDuration::from_hours(1);

/// A silent watch is asked this often whether it has sent everything.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(20);

/// The notes name at most this many gaps.
const GAPS_MAX: usize = 8;

struct Search<'a> {
    scope: &'a Scope,
    cluster: &'a Cluster<'a>,
    progress: &'a Progress,
    bursts: Bursts<'a>,
    /// The revisions to search, and the next one.
    first: i64,
    last: i64,
    next: i64,
    /// The cluster has compacted the events before this revision.
    oldest: i64,
    gaps: Vec<(i64, i64)>,
}

pub(super) fn search(
    scope: &Scope,
    since: Option<Since>,
    cluster: &Cluster<'_>,
    backups: &Backups<'_>,
    progress: &Progress,
) -> Result<Listing> {
    progress.step("searching the history");
    let last = cluster.revision()?;
    let [near, far] = REVISIONS;
    let mut listing = search_back(scope, since, (last, near), cluster, backups, progress)?;
    if since.is_none()
        && last - near > cluster.oldest_revision()?
        && listing.may_lack_deletion(last - near)
    {
        listing = search_back(scope, since, (last, far), cluster, backups, progress)?;
    }
    if listing.bursts.is_empty() {
        listing.notes.insert(0, format!("If you expect some, {}.", scope.hint()));
    }
    Ok(listing)
}

/// Without `since`, it searches at least a number of revisions up to the last one.
fn search_back(
    scope: &Scope,
    since: Option<Since>,
    (last, revisions): (i64, i64),
    cluster: &Cluster<'_>,
    backups: &Backups<'_>,
    progress: &Progress,
) -> Result<Listing> {
    let mut notes = Vec::new();
    let mut note =
        |error: anyhow::Error| notes.push(format!("The archive is not used: {}", one_line(&error)));
    let archive = backups.is_configured().then(|| backups.archive(None));
    let archive = archive.and_then(|archive| archive.map_err(&mut note).ok());
    let of_age = |age| archive.as_ref().map(|archive| first_revision(archive, age)).transpose();
    let first = match since {
        Some(Since::Revision(revision)) => revision,
        Some(Since::Age(age)) => of_age(age)?.flatten().context(
            "only an archive knows the times of revisions; set --store and --directory, or give --since a revision",
        )?,
        None => of_age(AGE).map_err(&mut note).ok().flatten().flatten().unwrap_or(last).min(last - revisions),
    };
    // No event has the first revision.
    let first = first.max(2);
    let oldest = cluster.oldest_revision()? + 1;
    let bursts = Bursts::new(scope);
    let mut search = Search {
        scope,
        cluster,
        progress,
        bursts,
        first,
        last,
        next: first,
        oldest,
        gaps: Vec::new(),
    };
    if let Some(archive) = &archive {
        search.read_archive(archive)?;
    }
    search.read_cluster(last)?;
    notes.extend(search.describe_range());
    if !search.gaps.is_empty() || search.first > 2 {
        notes.push(match backups.last_before(last) {
            Ok(manifest) => format!(
                "To compare with the last backup, of {:.0}, add --revision={} or --backup={}.",
                manifest.time,
                manifest.revision,
                name_of(&manifest)
            ),
            Err(_) => {
                "To compare with an older state, give a backup or a snapshot of etcd.".to_owned()
            }
        });
    }
    Ok(Listing { scope: scope.to_string(), bursts: search.bursts.finish(), notes })
}

/// `None` if the archive is empty.
fn first_revision(archive: &Archive<'_>, age: SignedDuration) -> Result<Option<i64>> {
    let time = Timestamp::now().checked_sub(age).unwrap_or(Timestamp::MIN);
    let start =
        archive.segments.get(archive.first_after(time)?).map(|(revisions, _)| *revisions.start());
    Ok(start.or(archive.segments.last().map(|(revisions, _)| revisions.end().saturating_add(1))))
}

impl Search<'_> {
    fn read_archive(&mut self, archive: &Archive<'_>) -> Result<()> {
        for (revisions, key) in &archive.segments {
            if *revisions.end() < self.next || *revisions.start() > self.last {
                continue;
            }
            self.read_cluster(revisions.start() - 1)?;
            // The cluster may have its revisions, and otherwise they are reported as a gap.
            let Ok(segment) = Segment::read(archive.store, key) else { continue };
            for transaction in &segment.transactions {
                if (self.next..=self.last).contains(&transaction.revision) {
                    let time = Some(transaction.received_us);
                    transaction.events.iter().for_each(|event| self.bursts.add(event, time));
                    self.pass(transaction.revision);
                }
            }
        }
        Ok(())
    }

    /// Reads up to a revision, as far as the cluster still has the events.
    fn read_cluster(&mut self, last: i64) -> Result<()> {
        while self.next <= last {
            if self.next < self.oldest {
                let end = last.min(self.oldest - 1);
                self.gaps.push((self.next, end));
                self.pass(end);
            } else {
                self.watch(last)?;
            }
        }
        Ok(())
    }

    /// Ends at that revision, or at a compaction.
    fn watch(&mut self, last: i64) -> Result<()> {
        let mut connection = self.cluster.connection()?;
        let mut stream = within(STREAM_TIMEOUT, connection.exchange("/etcdserverpb.Watch/Watch"))?;
        let range = self.scope.bounds();
        let request = |request| WatchRequest { request_union: Some(request) };
        // Without fragments, for which etcd needs minutes if a revision has many events.
        stream.send(&request(RequestUnion::CreateRequest(WatchCreateRequest {
            key: range.start,
            range_end: range.end,
            start_revision: self.next,
            ..WatchCreateRequest::default()
        })))?;
        let mut heard = Instant::now();
        let mut is_created = false;
        while self.next <= last {
            let Ok(message) =
                wait(async { tokio::time::timeout(PROGRESS_INTERVAL, stream.next()).await })
            else {
                ensure!(
                    heard.elapsed() < STREAM_TIMEOUT,
                    "the member has sent no event for {STREAM_TIMEOUT:?}; try another endpoint, or a later --since"
                );
                if is_created {
                    stream
                        .send(&request(RequestUnion::ProgressRequest(WatchProgressRequest {})))?;
                }
                continue;
            };
            let response: Option<WatchResponse> =
                message.map_err(|error| self.cluster.explain(&error))?;
            let response =
                response.context("the member has ended the watch; run the command again")?;
            heard = Instant::now();
            is_created = true;
            if response.compact_revision >= self.next {
                self.oldest = response.compact_revision.saturating_add(1);
                return Ok(());
            }
            if response.canceled {
                let error = Error::Status {
                    code: api::Code::Canceled as u32,
                    text: response.cancel_reason,
                };
                bail!(self.cluster.explain(&error));
            }
            let revision =
                |event: &api::mvccpb::Event| event.kv.as_ref().map_or(0, |pair| pair.mod_revision);
            for event in response.events.iter().filter(|event| revision(event) <= last) {
                self.bursts.add(event, None);
            }
            // A response without events shows that all events up to its revision were sent.
            let sent = response
                .events
                .last()
                .map(revision)
                .or(response.header.map(|header| header.revision));
            if let Some(sent) = sent.filter(|_| !response.created) {
                self.pass(sent.min(last));
            }
        }
        Ok(())
    }

    fn pass(&mut self, revision: i64) {
        self.next = self.next.max(revision.saturating_add(1));
        self.progress.advance(self.next.abs_diff(self.first), self.last.abs_diff(self.first) + 1);
    }

    fn describe_range(&self) -> Vec<String> {
        let leading = self
            .gaps
            .iter()
            .fold(self.first, |next, (first, last)| if *first == next { last + 1 } else { next });
        let last = self.last;
        let mut notes = vec![if leading > last {
            format!(
                "The cluster is at revision {last}, and has no earlier changes in the searched part of its history."
            )
        } else if leading == self.first && leading > 2 {
            format!("Searched the revisions {leading} to {last}; --since looks further back.")
        } else if leading > 2 {
            format!("Searched the revisions {leading} to {last}; those before are compacted.")
        } else {
            format!("Searched all revisions, up to {last}.")
        }];
        for (first, last) in self.gaps.iter().filter(|(first, _)| *first > leading).take(GAPS_MAX) {
            notes.push(format!(
                "The archive has a gap: the revisions {first} to {last} are missing, and compacted."
            ));
        }
        notes
    }
}
