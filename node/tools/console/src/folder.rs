//! One page of the keys and subfolders below a prefix, now or at a past revision.
//!
//! A listing skips each subfolder with one request, so its cost depends on the entries that it shows
//! and not on the keys below them.

use std::time::Duration;

use anyhow::Result;
use api::etcdserverpb as pb;
use futures::future::try_join_all;
use readable::escape;
use serde_json::{Value, json};
use tokio::time::Instant;

use crate::store::Store;

/// Entries of one page. A page is shorter if it takes longer than [`LIST_TIME`].
const ENTRIES_MAX: usize = 500;
const LIST_TIME: Duration = Duration::from_secs(1);

/// The limit of the first range, and of that after a subfolder. It grows by this factor while the
/// ranges return no subfolder, because etcd reads the value of each key that it returns.
const LIMIT_FIRST: usize = 8;

/// The present state of this many keys is read at once, so that a page needs few round trips.
const READS_MAX: usize = 64;

/// The entries from the key `from` on. At a past revision, each has its present state too.
pub(crate) async fn list(store: &Store, prefix: &[u8], from: &[u8], at: i64) -> Result<Value> {
    let began = Instant::now();
    let mut entries = Vec::new();
    let mut next = Some(from.max(prefix).to_vec());
    let mut limit = LIMIT_FIRST;
    let mut remaining = None;
    let is_full = |entries: &Vec<Value>| {
        entries.len() >= ENTRIES_MAX || !entries.is_empty() && began.elapsed() > LIST_TIME
    };
    while !is_full(&entries)
        && let Some(from) = next.take()
    {
        let mut request = keys_from(&from, prefix, at);
        request.limit = limit.min(ENTRIES_MAX - entries.len()) as i64;
        limit = ENTRIES_MAX.min(limit * LIMIT_FIRST);
        let page = store.range(request).await?;
        remaining.get_or_insert(page.count);
        let mut present = Vec::new().into_iter();
        for (number, pair) in (1..).zip(&page.kvs) {
            let rest = pair.key.get(prefix.len()..).unwrap_or_default();
            if let Some(slash) = rest.iter().position(|byte| *byte == b'/') {
                let folder = &pair.key[..=prefix.len() + slash];
                let mut entry =
                    json!({ "key": escape(folder), "keys": count(store, folder, at).await? });
                if at > 0 {
                    entry["keys_now"] = count(store, folder, 0).await?.into();
                }
                entries.push(entry);
                next = Some(api::prefix_end(folder));
                limit = LIMIT_FIRST;
                break;
            }
            let mut entry = json!({ "key": escape(&pair.key) });
            if at > 0 {
                if present.as_slice().is_empty() {
                    let mut reads = Vec::new();
                    for later in page.kvs[number - 1..].iter().take(READS_MAX) {
                        if later.key.get(prefix.len()..).unwrap_or_default().contains(&b'/') {
                            break;
                        }
                        reads.push(store.metadata(&later.key, 0));
                    }
                    present = try_join_all(reads).await?.into_iter();
                }
                entry["since"] = match present.next().flatten() {
                    None => "deleted",
                    Some(now) if now.mod_revision != pair.mod_revision => "changed",
                    Some(_) => "unchanged",
                }
                .into();
            }
            entries.push(entry);
            next = (page.more || number < page.kvs.len()).then(|| [&pair.key[..], &[0]].concat());
            if at > 0 && present.as_slice().is_empty() && is_full(&entries) {
                break;
            }
        }
    }
    let remaining = remaining.unwrap_or_default();
    let keys = if from > prefix { count(store, prefix, at).await? } else { remaining };
    Ok(json!({
        "entries": entries,
        "keys": keys,
        "keys_before": keys.saturating_sub(remaining).max(0),
        "next": next.as_deref().map(escape),
        "took_ms": began.elapsed().as_millis() as u64,
    }))
}

async fn count(store: &Store, prefix: &[u8], revision: i64) -> Result<i64> {
    let request = pb::RangeRequest { count_only: true, ..keys_from(prefix, prefix, revision) };
    Ok(store.range(request).await?.count)
}

fn keys_from(from: &[u8], prefix: &[u8], revision: i64) -> pb::RangeRequest {
    pb::RangeRequest {
        key: from.max(&[0]).to_vec().into(),
        range_end: api::prefix_end(prefix).into(),
        revision,
        keys_only: true,
        ..Default::default()
    }
}
