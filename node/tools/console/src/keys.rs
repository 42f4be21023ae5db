//! The key browser: the entries of a folder, the history of a key, and changes.
//!
//! A listing skips each subfolder with one request, so its cost depends on the entries that it shows
//! and not on the keys below them.

use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use api::etcdserverpb as pb;
use api::mvccpb::event::EventType;
use connect::Session;
use readable::escape;
use serde_json::{Value, json};
use tokio::time::Instant;

use crate::value;

/// Entries of one page of a folder. A page is shorter if it takes longer than [`LIST_TIME`].
const ENTRIES_MAX: usize = 100;
const LIST_TIME: Duration = Duration::from_secs(1);

/// Revisions of a key that are shown.
const VERSIONS_MAX: usize = 10;

/// How long a request for changes waits for one, and how many of the latest it returns.
const CHANGES_WAIT: Duration = Duration::from_secs(5);
const CHANGES_MAX: usize = 50;

/// A watch starts at most this many revisions ago: a busy store has more than a page can show.
const CHANGES_REVISIONS_MAX: i64 = 1000;

/// The keys and subfolders below a prefix, from the key `from` on.
pub(crate) async fn list(session: &Session, prefix: &[u8], from: &[u8]) -> Result<Value> {
    let deadline = Instant::now() + LIST_TIME;
    let mut entries = Vec::new();
    let mut next = Some(from.max(prefix).to_vec());
    while entries.len() < ENTRIES_MAX
        && Instant::now() < deadline
        && let Some(from) = next.take()
    {
        let mut request = keys_from(&from, prefix);
        request.limit = (ENTRIES_MAX - entries.len()) as i64;
        let page = range(session, &request).await?;
        for pair in &page.kvs {
            let rest = pair.key.get(prefix.len()..).unwrap_or_default();
            if let Some(slash) = rest.iter().position(|byte| *byte == b'/') {
                let folder = &pair.key[..=prefix.len() + slash];
                let mut request = keys_from(folder, folder);
                request.count_only = true;
                let keys = range(session, &request).await?.count;
                entries.push(json!({ "key": escape(folder), "keys": keys }));
                next = Some(end_of(folder));
                break;
            }
            entries.push(json!({ "key": escape(&pair.key) }));
            next = page.more.then(|| [&pair.key[..], &[0]].concat());
        }
    }
    Ok(json!({ "entries": entries, "next": next.as_deref().map(escape) }))
}

/// The latest revisions of a key, the newest first, and its lease.
pub(crate) async fn history(session: &Session, key: &[u8], reveal: bool) -> Result<Value> {
    let mut request =
        pb::RangeRequest { key: key.to_vec().into(), serializable: true, ..Default::default() };
    let mut pair = range(session, &request).await?.kvs.pop();
    let lease = match pair.as_ref().map_or(0, |pair| pair.lease) {
        0 => Value::Null,
        id => {
            let request = pb::LeaseTimeToLiveRequest { id, keys: false };
            let left = session.call_any("/etcdserverpb.Lease/LeaseTimeToLive", &request);
            let left: Option<(_, pb::LeaseTimeToLiveResponse)> = left.await.ok();
            json!({ "id": format!("{id:x}"), "ttl": left.map(|(_, left)| left.ttl) })
        }
    };
    let mut versions = Vec::new();
    while let Some(found) = pair.take() {
        versions.push(value::describe(&found, reveal));
        if found.version > 1 && versions.len() < VERSIONS_MAX {
            request.revision = found.mod_revision.saturating_sub(1);
            // The history ends where it is compacted.
            let older = range(session, &request).await;
            pair = older.ok().and_then(|mut older| older.kvs.pop());
        }
    }
    Ok(json!({ "versions": versions, "lease": lease }))
}

/// The changes below a prefix after a revision, without values; waits a while for the first.
pub(crate) async fn changes(session: &Session, prefix: &[u8], after: Option<i64>) -> Result<Value> {
    let keys = keys_from(prefix, prefix);
    let first = pb::RangeRequest { range_end: Default::default(), ..keys.clone() };
    let (endpoint, now) = range_at(session, &first).await?;
    let now = now.header.unwrap_or_default().revision;
    let Some(after) = after else {
        return Ok(json!({ "revision": now, "changes": [] }));
    };
    let skipped = after < now.saturating_sub(CHANGES_REVISIONS_MAX);
    let after = after.max(now.saturating_sub(CHANGES_REVISIONS_MAX));
    let create = pb::WatchCreateRequest {
        key: keys.key,
        range_end: keys.range_end,
        start_revision: after.saturating_add(1),
        // Events have their values. Only the first part of a large response is read.
        fragment: true,
        ..Default::default()
    };
    let events = tokio::time::timeout(CHANGES_WAIT, async {
        let mut connection = session.connect(&endpoint).await?;
        let mut watch = connection.exchange("/etcdserverpb.Watch/Watch").await?;
        watch.send(&pb::WatchRequest {
            request_union: Some(pb::watch_request::RequestUnion::CreateRequest(create)),
        })?;
        loop {
            let response = watch.next::<pb::WatchResponse>().await?;
            let response = response.context("the member has ended the watch")?;
            if response.canceled || !response.events.is_empty() {
                return anyhow::Ok(response);
            }
        }
    });
    let response = events.await.unwrap_or(Ok(pb::WatchResponse::default()))?;
    let latest = response.events.iter().rev().take(CHANGES_MAX);
    let changes: Vec<Value> = latest
        .filter_map(|event| {
            let pair = event.kv.as_ref()?;
            Some(json!({
                "key": escape(&pair.key),
                "revision": pair.mod_revision,
                "deleted": event.r#type() == EventType::Delete,
            }))
        })
        .collect();
    let revision = match changes.first().and_then(|change| change["revision"].as_i64()) {
        Some(last) if response.fragment => last.max(now),
        last => last.unwrap_or(now),
    };
    let skipped = skipped || response.fragment;
    Ok(json!({ "revision": revision, "changes": changes, "skipped": skipped }))
}

const RANGE: &str = "/etcdserverpb.KV/Range";

async fn range(session: &Session, request: &pb::RangeRequest) -> Result<pb::RangeResponse> {
    Ok(range_at(session, request).await?.1)
}

/// The endpoint that has answered, and its response.
async fn range_at(
    session: &Session,
    request: &pb::RangeRequest,
) -> Result<(String, pb::RangeResponse)> {
    match session.call_any(RANGE, request).await {
        Err(error) if error.to_string().contains("permission denied") => {
            bail!("permission denied; enter a prefix that a role of the console's user may read")
        }
        result => result,
    }
}

/// Serializable, so that the browser also works without a quorum.
fn keys_from(from: &[u8], prefix: &[u8]) -> pb::RangeRequest {
    pb::RangeRequest {
        key: from.max(&[0]).to_vec().into(),
        range_end: end_of(prefix).into(),
        keys_only: true,
        serializable: true,
        ..Default::default()
    }
}

/// The first key after all with this prefix; a zero byte if there is none.
fn end_of(prefix: &[u8]) -> Vec<u8> {
    match prefix.iter().rposition(|byte| *byte < 0xff) {
        Some(last) => [&prefix[..last], &[prefix[last] + 1]].concat(),
        None => vec![0],
    }
}
