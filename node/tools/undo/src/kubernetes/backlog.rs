//! How long the garbage collector may still work on a deletion whose objects are all gone.
//!
//! The deletion of an owner puts its dependents into a queue, which is limited to 40 requests a second.
//! If a dependent returns while it is in that queue, the collector finds the owner in its cache of
//! deleted ones, and deletes the dependent again. The store does not show the queue, so its end is
//! estimated: once all dependents are gone, each needs at most one more request.
//!
//! Revisions have no times. But each API server renews its Lease every ten seconds, so the versions of
//! that key are a clock, also if it is encrypted.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::Result;

use super::checks::{Candidate, Checks, Returning};
use crate::history::{Compacted, KeyRange, View};

/// With a fifth for the collector's other work.
const TIME_PER_REQUEST: Duration = Duration::from_millis(30);

/// The requests for an object that the collector deletes itself.
const REQUESTS_PER_DELETION: u32 = 4;

/// Longer waits are cut to this.
const BACKLOG_MAX: Duration = Duration::from_mins(10);

const RENEWAL_INTERVAL: Duration = Duration::from_secs(10);

/// The rest of the time that the collector may need. `generated` is the number of deleted dependents
/// that do not return, such as Pods, which share the queue.
pub(crate) fn remaining(
    checks: &Checks<'_>,
    candidates: &[Candidate],
    generated: usize,
) -> Result<Duration> {
    let returning = Returning::of(candidates);
    // An encrypted object may be a dependent, if it is not alone.
    let dependents = returning.all.iter().filter(|candidate| {
        candidate.object.is_opaque() && returning.uids.len() > 1
            || returning.has_owner_of(candidate)
    });
    let keys: Vec<&[u8]> = dependents.map(|candidate| &candidate.key[..]).collect();
    if keys.is_empty() {
        return Ok(Duration::ZERO);
    }
    // A Pod may outlive the others, so its deletion counts too.
    let requests = u32::try_from(keys.len() + 2 * generated).unwrap_or(u32::MAX);
    let backlog = TIME_PER_REQUEST.saturating_mul(requests).min(BACKLOG_MAX);
    Ok(backlog.saturating_sub(age(checks, &keys, backlog)?))
}

/// For how long all keys have been missing, counted up to a limit. Without a clock, it is that limit.
fn age(checks: &Checks<'_>, keys: &[&[u8]], limit: Duration) -> Result<Duration> {
    let Checks { registry, then, now, .. } = *checks;
    // The Lease of a server that has stopped stays for an hour.
    let mut leases = now.cursor(&KeyRange::prefix(&registry.key("leases/kube-system/apiserver-")));
    let all = std::iter::from_fn(|| leases.next().transpose()).collect::<Result<Vec<_>>>()?;
    let Some(clock) = all.into_iter().max_by_key(|lease| lease.mod_revision) else {
        return Ok(limit);
    };
    let since = |version: i64| {
        RENEWAL_INTERVAL.saturating_mul(u32::try_from(clock.version - version).unwrap_or(0))
    };
    let mut age = Duration::ZERO;
    let mut renewal = clock.clone();
    while age < limit {
        let before = now.at(renewal.mod_revision - 1);
        match has_any(before, keys).and_then(|found| Ok((found, before.get(&clock.key)?))) {
            Ok((true, _)) => return Ok(age),
            Ok((false, Some(earlier))) if earlier.version < renewal.version => {
                age = since(renewal.version);
                renewal = earlier;
            }
            Ok((false, _)) => return Ok(since(renewal.version)),
            // Only the beginning of the deletion is known, which is usually just after the last good
            // state. From there on, the collector may have had all of the work.
            Err(error) if error.is::<Compacted>() => {
                let first = then.get(&clock.key)?;
                let first = first.filter(|first| first.create_revision == clock.create_revision);
                let work = limit * (REQUESTS_PER_DELETION - 1);
                let estimate = first.map(|first| since(first.version + 2).saturating_sub(work));
                return Ok(estimate.unwrap_or(limit).max(age));
            }
            Err(error) => return Err(error),
        }
    }
    Ok(age)
}

/// Reads the folders of the keys, which are usually empty.
fn has_any(view: View<'_>, keys: &[&[u8]]) -> Result<bool> {
    let mut folders = BTreeMap::<&[u8], BTreeSet<&[u8]>>::new();
    for key in keys {
        let end = key.iter().rposition(|byte| *byte == b'/').map_or(0, |slash| slash + 1);
        folders.entry(&key[..end]).or_default().insert(key);
    }
    for (folder, keys) in folders {
        let mut cursor = view.cursor(&KeyRange::prefix(folder));
        while let Some(pair) = cursor.next()? {
            if keys.contains(&pair.key[..]) {
                return Ok(true);
            }
        }
    }
    Ok(false)
}
