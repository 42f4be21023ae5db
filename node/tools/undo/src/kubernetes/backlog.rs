//! How long the garbage collector may still work on a deletion whose objects are all gone.
//!
//! The deletion of an owner puts its dependents into a queue, which is limited to 40 requests a second.
//! If a dependent returns while it is in that queue, the collector finds the owner in its cache of
//! deleted ones, and deletes the dependent again. The store does not show the queue, so its end is
//! estimated. There is one queue for the whole cluster, so every deleted object counts as a dependent
//! that may be ahead, unless the plan shows that it had no owner.
//!
//! Revisions have no times. But each API server renews its Lease every ten seconds, so the versions of
//! that key are a clock, also if it is encrypted.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::time::Duration;

use anyhow::Result;
use api::mvccpb::KeyValue;

use super::checks::{Candidate, Checks, Returning};
use super::registry::Registry;
use crate::history::{Compacted, KeyRange, Live, View};

/// With a fifth for the collector's other work.
const TIME_PER_REQUEST: Duration = Duration::from_millis(30);

/// The requests for an object that the collector deletes itself. One that is gone already needs one.
const REQUESTS_PER_DELETION: u32 = 4;

/// Older deletions do not count, and longer waits are cut to this.
const BACKLOG_MAX: Duration = Duration::from_mins(10);

/// A shorter rest of a wait is within the error of the estimate.
const REST_MIN: Duration = Duration::from_secs(1);

const RENEWAL_INTERVAL: Duration = Duration::from_secs(10);

/// The deletions between two renewals.
#[derive(Clone, Copy, Default)]
struct Interval {
    deletions: u32,
    /// One of them is that of a dependent which returns.
    has_own: bool,
}

/// The rest of the time that the collector may need for the dependents that return.
pub(crate) fn remaining(
    checks: &Checks<'_>,
    cluster: &dyn Live,
    candidates: &[Candidate],
) -> Result<Duration> {
    let returning = Returning::of(candidates);
    let dependents = returning.all.iter().filter(|candidate| returning.may_be_queued(candidate));
    let own: BTreeSet<&[u8]> = dependents.map(|candidate| &candidate.key[..]).collect();
    if own.is_empty() {
        return Ok(Duration::ZERO);
    }
    let Clock { renewals, is_compacted } = Clock::read(checks.registry, checks.now)?;
    let (Some(oldest), Some(newest)) = (renewals.first(), renewals.last()) else {
        return Ok(Duration::ZERO);
    };
    // The first interval ends with the oldest renewal, and the last one has not ended.
    let mut intervals = vec![Interval::default(); renewals.len() + 1];
    let first = if is_compacted { 1 } else { oldest.mod_revision };
    deletions(checks.registry, cluster, first..=cluster.revision()?, &mut |key, revision| {
        let at = renewals.partition_point(|renewal| renewal.mod_revision < revision);
        let is_own = own.contains(key);
        intervals[at].has_own |= is_own;
        intervals[at].deletions += u32::from(is_own || !returning.keys.contains(key));
    })?;
    let last_own = intervals.iter().rposition(|interval| interval.has_own);
    let backlog = match last_own {
        None if is_compacted => {
            after_compaction(checks.then, newest, own.len())?.max(queue(&intervals, 0))
        }
        None => Duration::ZERO,
        Some(last_own) => queue(&intervals, last_own),
    };
    Ok(backlog.min(BACKLOG_MAX))
}

/// Waits for the backlog, and then for the time that further deletions may have taken from it.
pub(crate) fn wait(
    registry: &Registry,
    cluster: &dyn Live,
    mut backlog: Duration,
    pause: &dyn Fn(Duration) -> Result<()>,
) -> Result<()> {
    let mut allowed = BACKLOG_MAX;
    while !backlog.is_zero() {
        let first = cluster.revision()? + 1;
        pause(backlog)?;
        allowed = allowed.saturating_sub(backlog);
        let mut count = 0;
        deletions(registry, cluster, first..=cluster.revision()?, &mut |_, _| count += 1)?;
        backlog = Some(work(count, backlog)).filter(|rest| *rest >= REST_MIN).unwrap_or_default();
        backlog = backlog.min(allowed);
    }
    Ok(())
}

/// What is left of the queue at the end, or nothing if it was empty at some time after `last_own`.
fn queue(intervals: &[Interval], last_own: usize) -> Duration {
    let mut backlog = Duration::ZERO;
    for (at, Interval { deletions, .. }) in intervals.iter().enumerate() {
        let elapsed = if at + 1 < intervals.len() { RENEWAL_INTERVAL } else { Duration::ZERO };
        let rest = (backlog + work(*deletions, elapsed)).saturating_sub(elapsed);
        if at > last_own && rest.is_zero() {
            return rest;
        }
        // They may all have been at the end of the interval.
        backlog = rest.max(TIME_PER_REQUEST * *deletions);
    }
    backlog
}

/// The collector's time for deletions that took `elapsed`. It may have made as many of them itself as
/// fit into that time, and finds the others gone.
fn work(deletions: u32, elapsed: Duration) -> Duration {
    let all_gone = TIME_PER_REQUEST * deletions;
    let by_itself = (all_gone * REQUESTS_PER_DELETION).min(elapsed);
    all_gone + by_itself - by_itself / REQUESTS_PER_DELETION
}

/// Only the beginning of the deletion is known, which is usually just after the last good state. From
/// there on, the collector may have had all of the work.
fn after_compaction(then: View<'_>, clock: &KeyValue, dependents: usize) -> Result<Duration> {
    let first = then.get(&clock.key)?;
    let Some(first) = first.filter(|first| first.create_revision == clock.create_revision) else {
        return Ok(Duration::ZERO);
    };
    let age = RENEWAL_INTERVAL * u32::try_from(clock.version - first.version - 2).unwrap_or(0);
    let all_gone = TIME_PER_REQUEST * u32::try_from(dependents).unwrap_or(u32::MAX);
    Ok((all_gone * REQUESTS_PER_DELETION).saturating_sub(age).min(all_gone))
}

/// The deletions of objects that can have an owner.
fn deletions(
    registry: &Registry,
    cluster: &dyn Live,
    revisions: RangeInclusive<i64>,
    visit: &mut dyn FnMut(&[u8], i64),
) -> Result<()> {
    cluster.deletions(&registry.range(), revisions, &mut |key, revision| {
        if registry.place(key).is_some_and(|place| !place.is_generated()) {
            visit(key, revision);
        }
    })
}

/// The recent renewals of one API server.
struct Clock {
    /// Oldest first; none if the store has no such Lease.
    renewals: Vec<KeyValue>,
    /// A compaction has removed the renewal before them.
    is_compacted: bool,
}

impl Clock {
    fn read(registry: &Registry, now: View<'_>) -> Result<Self> {
        // The Lease of a server that has stopped stays for an hour.
        let folder = registry.key("leases/kube-system/apiserver-");
        let mut leases = now.cursor(&KeyRange::prefix(&folder));
        let all = std::iter::from_fn(|| leases.next().transpose()).collect::<Result<Vec<_>>>()?;
        let mut renewals = Vec::from_iter(all.into_iter().max_by_key(|lease| lease.mod_revision));
        let mut is_compacted = false;
        for _ in 0..BACKLOG_MAX.as_secs() / RENEWAL_INTERVAL.as_secs() {
            let Some(later) = renewals.last().filter(|later| later.version > 1) else { break };
            match now.at(later.mod_revision - 1).get(&later.key) {
                Ok(Some(earlier)) => renewals.push(earlier),
                Ok(None) => break,
                Err(error) if error.is::<Compacted>() => {
                    is_compacted = true;
                    break;
                }
                Err(error) => return Err(error),
            }
        }
        renewals.reverse();
        Ok(Self { renewals, is_compacted })
    }
}
