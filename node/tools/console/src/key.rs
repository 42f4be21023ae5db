//! One key: its present state, its stored revisions, and the value of one of them.

use std::time::Duration;

use anyhow::{Context as _, Result};
use api::etcdserverpb as pb;
use connect::Session;
use serde_json::{Value, json};
use tokio::sync::Semaphore;

use crate::search::Searches;
use crate::store::{Compacted, Keys, Store};
use crate::undo::Undo;
use crate::value;

/// Revisions in one page of a history.
const REVISIONS_MAX: usize = 20;

/// Only the leader has the time of a lease. Without an answer in this time, it is not shown.
const LEASE_TIME: Duration = Duration::from_secs(1);

/// One value is formatted at a time, which bounds the memory and the CPU time.
static FORMATTING: Semaphore = Semaphore::const_new(1);

/// The latest revision of a key, which is null if the key does not exist.
pub(crate) async fn state(store: &Store, key: &[u8]) -> Result<Value> {
    let pair = store.metadata(key, 0).await?;
    Ok(json!({ "revision": pair.map(|pair| pair.mod_revision) }))
}

/// The seconds that are left of a lease; null if they are not known. The ID comes with a value,
/// because etcd 3.7 omits it from a range without values.
pub(crate) async fn lease(session: &Session, id: &str) -> Result<Value> {
    let id = u64::from_str_radix(id, 16).context("the ID of a lease must be hexadecimal")?;
    let request = pb::LeaseTimeToLiveRequest { id: id.cast_signed(), keys: false };
    let left = session.call_any("/etcdserverpb.Lease/LeaseTimeToLive", &request);
    let left = tokio::time::timeout(LEASE_TIME, left).await.ok().and_then(Result::ok);
    Ok(json!({ "ttl": left.map(|(_, left): (_, pb::LeaseTimeToLiveResponse)| left.ttl) }))
}

/// The puts and deletions of a key up to the revision `until` (zero: the latest), the newest first.
///
/// Each put leads to the one before it. Only a deletion has to be searched for.
pub(crate) async fn history(
    store: &Store,
    searches: &Searches,
    key: &[u8],
    until: i64,
    depth: i64,
) -> Result<Value> {
    let mut at = if until > 0 { until } else { store.revision };
    let mut revisions: Vec<Value> = Vec::new();
    let mut found = None;
    let mut stored_at = at;
    let end = loop {
        let pair = match store.metadata(key, at).await {
            Err(error) if error.is::<Compacted>() => {
                // A compaction keeps the value that was current, but no longer at its own revision.
                if let Some(oldest) = revisions.last_mut() {
                    oldest["stored_at"] = stored_at.into();
                }
                break json!({ "compacted": true });
            }
            pair => pair?,
        };
        let (revision, row) = if let Some(pair) = pair {
            (pair.mod_revision, json!({ "revision": pair.mod_revision, "version": pair.version }))
        } else {
            let found = match &found {
                Some(found) => found,
                None => found.insert(searches.find(store, &Keys::One(key.to_vec()), depth).await?),
            };
            let deletion = found.revisions.iter().rfind(|deletion| deletion.last <= at);
            match deletion.filter(|_| found.extent["done"] == true) {
                Some(deletion) => {
                    (deletion.last, json!({ "revision": deletion.last, "deleted": true }))
                }
                None => break json!({ "searched": found.extent }),
            }
        };
        if revisions.len() == REVISIONS_MAX {
            break json!({ "older": revision });
        }
        revisions.push(row);
        stored_at = at;
        // Zero would be the latest revision. Revision 1 has no keys.
        at = revision.saturating_sub(1).max(1);
    };
    Ok(json!({ "revisions": revisions, "end": end }))
}

/// What the page wants to see of a value.
pub(crate) struct Wanted {
    /// The value is the one that the key had at this revision.
    pub revision: i64,
    /// The same for the other side of the difference; zero for the put before the shown one.
    pub base: i64,
    pub view: value::View,
}

/// A value, its difference from another, and the command that brings it back.
pub(crate) async fn value(store: &Store, key: &[u8], wanted: Wanted, undo: &Undo) -> Result<Value> {
    let revision = wanted.revision;
    let pair = store.pair(key, revision).await?;
    let seen_at = if revision > 0 { revision } else { store.revision };
    let pair = pair.with_context(|| format!("the key did not exist at revision {seen_at}"))?;
    let base = match wanted.base {
        0 => pair.mod_revision.saturating_sub(1).max(1),
        base => base,
    };
    let (base, lack) = match store.pair(key, base).await {
        Ok(Some(base)) => (Some(base), None),
        Ok(None) => (None, Some("absent")),
        Err(error) if error.is::<Compacted>() && wanted.base == 0 && pair.version == 1 => {
            (None, Some("absent"))
        }
        Err(error) if error.is::<Compacted>() => (None, Some("compacted")),
        Err(error) => return Err(error),
    };
    let keys = Keys::One(key.to_vec());
    let lease = (pair.lease != 0).then(|| format!("{:x}", pair.lease));
    let permit = FORMATTING.acquire().await?;
    let described = tokio::task::spawn_blocking(move || {
        let _permit = permit;
        value::describe(&pair, base.as_ref(), &wanted.view)
    });
    let mut described = described.await?;
    described["no_base"] = lack.into();
    described["lease"] = lease.into();
    described["undo"] = json!({
        "deleted": undo.command(&keys, seen_at, false),
        "overwritten": undo.command(&keys, seen_at, true),
    });
    Ok(described)
}
