//! Reads the recent events of a scope: from the archive, which has their times, and otherwise from the
//! cluster's history.

use std::ops::ControlFlow;

use ::undo::{Bursts, Listing, Live as _, Scope, Since};
use anyhow::{Context as _, Result};
use api::etcdserverpb::WatchCreateRequest;
use connect::Step;
use jiff::{SignedDuration, Timestamp};

use super::backups::{Archive, Backups, name_of};
use super::cluster::Cluster;
use crate::layout::Segment;
use crate::one_line;
use crate::progress::Progress;

/// How far a listing looks back by default, and how far if that finds no deletion. etcd delays its
/// writes while it reads many old revisions.
const REVISIONS: [i64; 2] = [10_000, 100_000];
const AGE: SignedDuration = SignedDuration::from_hours(1);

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
        let range = self.scope.bounds();
        let watch = WatchCreateRequest {
            key: range.start,
            range_end: range.end,
            start_revision: self.next,
            ..WatchCreateRequest::default()
        };
        self.cluster.replay(watch, last, |step| {
            match step {
                Step::Event(event) => {
                    if event.kv.as_ref().is_some_and(|pair| pair.mod_revision <= last) {
                        self.bursts.add(&event, None);
                    }
                }
                Step::Reached(revision) => self.pass(revision.min(last)),
                Step::Compacted(revision) => {
                    self.oldest = revision.saturating_add(1);
                    return ControlFlow::Break(());
                }
            }
            ControlFlow::Continue(())
        })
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
