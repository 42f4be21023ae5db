//! How long the garbage collector may still work on a deletion whose objects are all gone.
//!
//! The deletion of an owner puts its dependents into a queue, which is limited to 40 requests a second.
//! If a dependent returns while it is in that queue, the collector finds the owner in its cache of
//! deleted ones, and deletes the dependent again. The store does not show the queue, so its end is
//! estimated from the number of dependents and the age of the deletion.
//!
//! Revisions have no times. But each API server renews its Lease every ten seconds, so the versions of
//! that key are a clock, also if it is encrypted.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::Result;

use super::checks::{Candidate, Checks};
use crate::history::{Compacted, KeyRange};
use crate::summary::Fate;

/// Up to four requests.
const TIME_PER_DEPENDENT: Duration = Duration::from_millis(100);

/// Longer waits are cut to this.
const BACKLOG_MAX: Duration = Duration::from_mins(10);

const RENEWAL_INTERVAL: Duration = Duration::from_secs(10);

/// The rest of the time that the collector may need.
pub(crate) fn remaining(checks: &Checks<'_>, candidates: &[Candidate]) -> Result<Duration> {
    let returning = || candidates.iter().filter(|candidate| candidate.fate == Fate::Returns);
    let uids: BTreeSet<&str> = returning().map(|candidate| &*candidate.object.uid).collect();
    // An encrypted object may be a dependent, if it is not alone.
    let is_dependent = |candidate: &&Candidate| {
        candidate.object.is_opaque() && uids.len() > 1
            || candidate.object.owners.iter().any(|owner| uids.contains(&*owner.uid))
    };
    let Some(sample) = returning().rfind(is_dependent) else {
        return Ok(Duration::ZERO);
    };
    let count = u32::try_from(returning().filter(is_dependent).count()).unwrap_or(u32::MAX);
    let backlog = TIME_PER_DEPENDENT.saturating_mul(count).min(BACKLOG_MAX);
    Ok(backlog.saturating_sub(age(checks, &sample.key, backlog)?))
}

/// For how long a key has been missing, counted up to a limit. Without a clock, it is that limit.
fn age(checks: &Checks<'_>, key: &[u8], limit: Duration) -> Result<Duration> {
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
        match before.get(key).and_then(|pair| Ok((pair, before.get(&clock.key)?))) {
            Ok((Some(_), _)) => return Ok(age),
            Ok((None, Some(earlier))) if earlier.version < renewal.version => {
                age = since(renewal.version);
                renewal = earlier;
            }
            Ok((None, _)) => return Ok(since(renewal.version)),
            // The deletion has begun after the last good state, and usually just after it.
            Err(error) if error.is::<Compacted>() => {
                let first = then.get(&clock.key)?;
                let first = first.filter(|first| first.create_revision == clock.create_revision);
                return Ok(first.map_or(limit, |first| since(first.version + 2)).max(age));
            }
            Err(error) => return Err(error),
        }
    }
    Ok(age)
}
