//! The latest changes below a prefix, without their values.

use std::collections::VecDeque;
use std::ops::ControlFlow;
use std::time::Duration;

use anyhow::Result;
use api::mvccpb::event::EventType;
use connect::Step;
use readable::escape;
use serde_json::{Value, json};

use crate::replay::{Wanted, is_too_large, replay};
use crate::store::{Keys, Store};

/// Of more changes, the latest are returned.
const CHANGES_MAX: usize = 50;

/// A watch starts at most this many revisions ago: a busy store has more than a page can show.
const REVISIONS_MAX: i64 = 1000;

/// Events have their values. After so many bytes, or this time, the remaining changes are skipped.
const BYTES_MAX: usize = 2 << 20;
const TIME_MAX: Duration = Duration::from_secs(2);

/// The changes after a revision, the newest first, and the revision after which the next call continues.
/// The first call has zero.
pub(crate) async fn since(store: &Store, prefix: &[u8], after: i64) -> Result<Value> {
    let wanted = if after > 0 { after } else { store.revision };
    let after = wanted.max(store.revision.saturating_sub(REVISIONS_MAX));
    let mut is_skipped = wanted < after;
    let mut latest = VecDeque::new();
    let mut until = after;
    let mut bytes = 0;
    let keys = Keys::Prefix(prefix.to_vec());
    let wanted = Wanted { keys: &keys, after, filters: &[], response_bytes_max: 2 * BYTES_MAX };
    let events = replay(store, wanted, |step| {
        match step {
            Step::Compacted(_) => is_skipped = true,
            Step::Reached(revision) => until = until.max(revision),
            Step::Event(event) => {
                let is_deleted = event.r#type() == EventType::Delete;
                let pair = event.kv.unwrap_or_default();
                bytes += pair.key.len() + pair.value.len();
                latest.push_front((pair, is_deleted));
                is_skipped |= latest.len() > CHANGES_MAX;
                latest.truncate(CHANGES_MAX);
            }
        }
        if bytes < BYTES_MAX { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    });
    match tokio::time::timeout(TIME_MAX, events).await {
        Ok(Err(error)) if !is_too_large(&error) => return Err(error),
        _ => {}
    }
    let newest = latest.front().map_or(until, |(pair, _)| pair.mod_revision);
    let end = store.revision.max(until).max(newest);
    let changes = latest.iter().map(|(pair, is_deleted)| {
        json!({ "key": escape(&pair.key), "revision": pair.mod_revision, "deleted": is_deleted })
    });
    Ok(json!({
        // A restore can lower the revision.
        "revision": if store.is_confirmed && after > store.revision { store.revision } else { end },
        "changes": changes.collect::<Value>(),
        "skipped": is_skipped || until < end,
        // The skipped changes follow the returned ones.
        "unfinished": until < end,
    }))
}
