//! Searches the history for deletions, with watches that filter out puts.
//!
//! For such a watch a member reads all its records from the start revision on, whatever their keys
//! are. So a search begins with the latest revisions, and its result is kept: later requests only add
//! the new revisions, and those for a subfolder or a key use the search of a folder above it.

use std::collections::VecDeque;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, anyhow, bail};
use api::etcdserverpb::watch_create_request::FilterType;
use connect::Step;
use parking_lot::Mutex;
use readable::escape;
use serde_json::{Value, json};
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout};

use crate::deletions::{Burst, Deletions, bursts};
use crate::replay::{Wanted, is_too_large, replay};
use crate::store::{Compacted, Keys, Store};
use crate::undo::Undo;

/// The revisions that are searched until the user asks for more.
const DEPTH_FIRST: i64 = 10_000;

/// The least recently used search is dropped, which ends its watch.
const SEARCHES_MAX: usize = 4;

/// So is one that no request has used for this long, in which a restore could have gone unnoticed.
const UNUSED_MAX: Duration = Duration::from_secs(30);

/// A request returns what was found in this time, and the search continues.
const WAIT: Duration = Duration::from_secs(1);

/// A watch that takes longer fails. The next one waits this many times as long as it has taken.
const WATCH_TIME_MAX: Duration = Duration::from_secs(60);
const PAUSE_FACTOR: u32 = 5;
const PAUSE_MAX: Duration = Duration::from_secs(30);

/// A search starts again if its member is silent for this long, and another one serves the requests.
const SILENCE_MAX: Duration = Duration::from_secs(3);

/// About a million deletions in one response of etcd. A larger one fails, and is asked for rarely.
const RESPONSE_BYTES_MAX: usize = 64 << 20;
const TOO_LARGE_PAUSE: Duration = Duration::from_secs(600);

/// Of more bursts, the latest are returned.
const BURSTS_MAX: usize = 30;

/// The recent searches, the last used one first.
#[derive(Default)]
pub(crate) struct Searches(Mutex<VecDeque<Arc<Search>>>);

struct Search {
    keys: Keys,
    epoch: (u64, u64),
    depth: i64,
    state: Arc<Mutex<State>>,
    watch: tokio::sync::Mutex<Option<Task>>,
}

struct State {
    deletions: Deletions,
    /// When the last watch has begun, or received a response.
    updated: Instant,
    /// Why the last watch has failed, and when the next one may start.
    failure: Option<(String, Instant)>,
    /// The member of the last watch, until that has succeeded.
    awaited: Option<String>,
    used: Instant,
}

struct Task(JoinHandle<()>);

impl Drop for Task {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// The result of a search so far.
pub(crate) struct Found {
    /// By revision, the oldest first.
    pub revisions: Vec<Burst>,
    /// For the page: which revisions were searched, and how to search more.
    pub extent: Value,
}

/// The latest bursts of deletions below a prefix, each with the command that undoes it.
pub(crate) async fn deleted(store: &Store, found: Found, undo: &Undo) -> Result<Value> {
    let mut bursts = bursts(found.revisions);
    let omitted = bursts.len().saturating_sub(BURSTS_MAX);
    bursts.truncate(BURSTS_MAX);
    // A compaction may have followed the search. If one revision is stored, all later ones are.
    let mut stored_from = i64::MAX;
    let mut rows = Vec::new();
    for burst in bursts.iter().rev() {
        let before = burst.first.saturating_sub(1);
        if before < stored_from
            && let Some((key, _)) = burst.keys.first()
        {
            match store.metadata(key, before).await {
                Err(error) if error.is::<Compacted>() => {}
                result => stored_from = result.map(|_| before)?,
            }
        }
        let prefix = burst.prefix.clone();
        let keys = if burst.count == 1 { Keys::One(prefix) } else { Keys::Prefix(prefix) };
        let named = burst.keys.iter();
        let named =
            named.map(|(key, revision)| json!({ "key": escape(key), "revision": revision }));
        rows.push(json!({
            "first": burst.first,
            "last": burst.last,
            "count": burst.count,
            "prefix": escape(&burst.prefix),
            "keys": named.collect::<Value>(),
            "stored": before >= stored_from,
            "undo": undo.of_deletion(&keys, burst.first, burst.last),
            "undo_namespace": undo.of_namespace(&keys),
        }));
    }
    rows.reverse();
    Ok(json!({ "bursts": rows, "omitted": omitted, "searched": found.extent }))
}

impl Searches {
    /// The deletions of these keys in at least the last `depth` revisions.
    pub(crate) async fn find(&self, store: &Store, keys: &Keys, depth: i64) -> Result<Found> {
        let depth = depth.max(DEPTH_FIRST);
        let search = self.select(store, keys, depth);
        let _ = timeout(WAIT, search.extend(store)).await;
        let state = search.state.lock();
        let deletions = &state.deletions;
        let is_done = deletions.until >= store.revision;
        if let Some((error, _)) = state.failure.as_ref().filter(|_| !is_done) {
            bail!("cannot search for deletions: {error}");
        }
        // If this search has just lost keys, the next request starts one for exactly these keys.
        let is_exact = search.keys == *keys || deletions.has_all_keys();
        let has_older = deletions.after > 1 && !deletions.is_compacted && !deletions.is_full;
        let extent = json!({
            "after": deletions.after,
            "done": is_done && is_exact,
            "compacted": deletions.is_compacted,
            "full": deletions.is_full,
            "deeper": has_older.then(|| search.depth.saturating_mul(10)),
        });
        let mut revisions = deletions.of(keys);
        revisions.retain(|deletion| is_exact && deletion.last <= store.revision);
        Ok(Found { revisions, extent })
    }

    /// For a cluster that does not answer, and may return with another history.
    pub(crate) fn forget(&self) {
        self.0.lock().clear();
    }

    fn select(&self, store: &Store, keys: &Keys, depth: i64) -> Arc<Search> {
        let mut searches = self.0.lock();
        searches.retain(|search| {
            search.epoch == store.epoch && search.state.lock().used.elapsed() < UNUSED_MAX
        });
        // After a long pause, catching up would cost more than a new search. Only a restore
        // makes a linearizable read return a lower revision than one that was seen before it.
        searches.retain(|search| {
            let state = search.state.lock();
            let behind = store.revision.saturating_sub(state.deletions.until);
            let is_new = state.deletions.until == state.deletions.after;
            let is_restored = behind < 0 && store.is_confirmed && state.updated < store.began;
            let is_stuck = state.awaited.as_ref().is_some_and(|member| *member != store.endpoint)
                && state.updated.elapsed() > SILENCE_MAX;
            (is_new || behind <= search.depth.saturating_mul(2)) && !is_restored && !is_stuck
        });
        let serves = |search: &Arc<Search>| {
            let state = search.state.lock();
            let is_whole = state.failure.is_none() && state.deletions.has_all_keys();
            search.depth >= depth && (search.keys == *keys || search.keys.covers(keys) && is_whole)
        };
        let known = searches.iter().position(serves).and_then(|index| searches.remove(index));
        let search = known.unwrap_or_else(|| {
            let deletions = Deletions::starting_after(store.revision.saturating_sub(depth).max(1));
            let now = Instant::now();
            let state = State { deletions, updated: now, failure: None, awaited: None, used: now };
            let state = Arc::new(Mutex::new(state));
            Arc::new(Search {
                keys: keys.clone(),
                epoch: store.epoch,
                depth,
                state,
                watch: Default::default(),
            })
        });
        search.state.lock().used = Instant::now();
        searches.push_front(search.clone());
        searches.truncate(SEARCHES_MAX);
        search
    }
}

impl Search {
    /// Waits for the running watch, and then for one that reaches the revision of the store.
    async fn extend(&self, store: &Store) {
        let mut watch = self.watch.lock().await;
        loop {
            if let Some(Task(running)) = watch.as_mut() {
                let _ = running.await;
                *watch = None;
            }
            let state = self.state.lock();
            let is_paused = state.failure.as_ref().is_some_and(|(_, next)| *next > Instant::now());
            if is_paused || state.deletions.until >= store.revision {
                return;
            }
            let task = catch_up(store.clone(), self.keys.clone(), self.state.clone());
            *watch = Some(Task(tokio::spawn(task)));
        }
    }
}

async fn catch_up(store: Store, keys: Keys, state: Arc<Mutex<State>>) {
    let began = Instant::now();
    let after = {
        let mut state = state.lock();
        state.awaited = Some(store.endpoint.clone());
        state.updated = began;
        state.deletions.until
    };
    let filters = &[FilterType::Noput];
    let wanted = Wanted { keys: &keys, after, filters, response_bytes_max: RESPONSE_BYTES_MAX };
    let events = replay(&store, wanted, |step| {
        let State { deletions, updated, .. } = &mut *state.lock();
        *updated = Instant::now();
        match step {
            Step::Compacted(revision) => {
                *deletions = Deletions::starting_after(revision);
                deletions.is_compacted = true;
            }
            Step::Reached(revision) => deletions.until = deletions.until.max(revision),
            Step::Event(event) => {
                let pair = event.kv.unwrap_or_default();
                deletions.add(&pair.key, pair.mod_revision);
            }
        }
        ControlFlow::Continue(())
    });
    let late = |_| Err(anyhow!("the member has not sent its history within {WATCH_TIME_MAX:?}"));
    let error = timeout(WATCH_TIME_MAX, events).await.unwrap_or_else(late).err();
    let is_too_large = error.as_ref().is_some_and(is_too_large);
    let pause = PAUSE_MAX.min(WAIT + began.elapsed() * PAUSE_FACTOR);
    let pause = if is_too_large { TOO_LARGE_PAUSE } else { pause };
    let next = Instant::now() + pause;
    let mut state = state.lock();
    state.deletions.drop_unfinished();
    state.awaited.take_if(|_| error.is_none() || is_too_large);
    state.failure = error.map(|error| (format!("{error:#}"), next));
}
