//! The queues of the locks for which calls wait on this member.
//!
//! Each queue has one task and one watcher, however many calls wait. The task reads the keys of the
//! lock once, applies their events, and ends with the last waiter.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use mvcc::watch::Response;
use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot};

use super::requests::{Contender, Prefix};
use super::watcher::Watcher;
use crate::context::Context;
use crate::handlers::kv;
use crate::locks::queue::{Keys, Queue, Ticket, Turn};
use crate::memory::LockMemory;
use crate::status::Status;

/// More keys are sorted on another thread, so that other clients do not wait.
const SORT_INLINE_KEYS_MAX: usize = 1000;

/// By prefix. Only the task of a queue removes it.
static QUEUES: Mutex<BTreeMap<Bytes, Followed>> = Mutex::new(BTreeMap::new());

static NEXT_WAITER: AtomicU64 = AtomicU64::new(0);

type Waiter = oneshot::Sender<Result<Turn, Status>>;

struct Followed {
    queue: Queue<Waiter>,
    /// Notifies the task that the last waiter has left.
    emptied: Arc<Notify>,
}

/// Removes a waiter from its queue when it is dropped.
struct Place<'a> {
    prefix: &'a Bytes,
    ticket: Ticket,
}

/// Returns when the key with this create revision is the oldest of its lock, or has been deleted.
pub(super) async fn wait(
    context: &Arc<Context>,
    contender: &Contender,
    created: i64,
) -> Result<Turn, Status> {
    let prefix = &contender.prefix;
    let id = NEXT_WAITER.fetch_add(1, Ordering::Relaxed);
    let place = Place { prefix: &prefix.key, ticket: Ticket { created, id } };
    let (waiter, turn) = oneshot::channel();
    {
        let mut queues = QUEUES.lock();
        let followed = queues.entry(prefix.key.clone()).or_insert_with(|| {
            let emptied = Arc::new(Notify::new());
            tokio::spawn(follow(context.clone(), prefix.clone(), emptied.clone()));
            Followed { queue: Queue::default(), emptied }
        });
        let key = contender.key.clone();
        if let Some(turn) = followed.queue.join(place.ticket, key, waiter) {
            return Ok(turn);
        }
    }
    let stopped = |_| Err(api::Error::Stopped.into());
    turn.await.unwrap_or_else(stopped)
}

impl Drop for Place<'_> {
    fn drop(&mut self) {
        if let Some(followed) = QUEUES.lock().get_mut(self.prefix) {
            followed.queue.leave(self.ticket);
            if followed.queue.is_empty() {
                followed.emptied.notify_one();
            }
        }
    }
}

/// The task of a queue.
async fn follow(context: Arc<Context>, prefix: Prefix, emptied: Arc<Notify>) {
    let Err(status) = apply_events(&context, &prefix, &emptied).await else {
        return;
    };
    let Some(followed) = QUEUES.lock().remove(&prefix.key) else {
        return;
    };
    for waiter in followed.queue.into_waiters() {
        let _ = waiter.send(Err(status.clone()));
    }
}

/// Returns `Ok` after it has removed the empty queue.
async fn apply_events(context: &Context, prefix: &Prefix, emptied: &Notify) -> Result<(), Status> {
    let mut memory = LockMemory::default();
    loop {
        // Before the read, so that no event is missed.
        let watcher = Watcher::new(context, &prefix.key, &prefix.end, 0);
        let keys = Box::pin(read_keys(context, prefix)).await?;
        update(prefix, &mut memory, |queue| queue.replace(keys))?;
        loop {
            let response = tokio::select! {
                response = watcher.next() => response,
                () = emptied.notified() => match remove_if_empty(prefix) {
                    Some(_) => return Ok(()),
                    None => continue,
                },
            };
            let Response::Events { events, .. } = response else {
                break;
            };
            let changes = events.iter().map(|event| &event.change);
            update(prefix, &mut memory, |queue| queue.apply(changes))?;
        }
    }
}

async fn read_keys(context: &Context, prefix: &Prefix) -> Result<Keys, api::Error> {
    let read = kv::read_range(context, None, &prefix.keys()).await?;
    let revision = read.header.map_or(0, |header| header.revision);
    if read.kvs.len() <= SORT_INLINE_KEYS_MAX {
        return Ok(Keys::new(revision, &read.kvs));
    }
    let sorted = tokio::task::spawn_blocking(move || Keys::new(revision, &read.kvs));
    sorted.await.map_err(|_| api::Error::Stopped)
}

/// Changes a queue, wakes the waiters whose turn is decided, and counts the memory of the keys.
fn update(
    prefix: &Prefix,
    memory: &mut LockMemory,
    change: impl FnOnce(&mut Queue<Waiter>) -> Vec<(Waiter, Turn)>,
) -> Result<(), Status> {
    let (decided, bytes) = match QUEUES.lock().get_mut(&prefix.key) {
        Some(followed) => (change(&mut followed.queue), followed.queue.key_bytes()),
        None => return Ok(()),
    };
    for (waiter, turn) in decided {
        let _ = waiter.send(Ok(turn));
    }
    memory.resize(bytes)
}

/// Returns the queue, so that its keys are freed without the lock.
fn remove_if_empty(prefix: &Prefix) -> Option<Followed> {
    let mut queues = QUEUES.lock();
    if queues.get(&prefix.key)?.queue.is_empty() { queues.remove(&prefix.key) } else { None }
}
