//! Waits in the queue of a lock, and keeps that queue up to date.
//!
//! Each queue has one task and one watcher, however many calls wait. The task reads the keys of the
//! lock once, applies their events, and ends with the last waiter.

use std::sync::Arc;

use mvcc::watch::Response;
use tokio::sync::{Notify, oneshot};

use super::requests::{Contender, Prefix};
use super::watcher::Watcher;
use crate::call::context::Context;
use crate::handlers::kv;
use crate::limits::memory::LockMemory;
use crate::shared::locks::queue::{Keys, Turn};
use crate::status::Status;

/// More keys are sorted on another thread, so that other clients do not wait.
const SORT_INLINE_KEYS_MAX: usize = 1000;

/// Returns when the key with this create revision is the oldest of its lock, or has been deleted.
pub(super) async fn wait(
    context: &Arc<Context>,
    contender: &Contender,
    created: i64,
) -> Result<Turn, Status> {
    let prefix = &contender.prefix;
    let place = context.shared.locks.queues.place(&prefix.key, created);
    let (waiter, turn) = oneshot::channel();
    let start_task = |emptied| {
        tokio::spawn(follow(context.clone(), prefix.clone(), emptied));
    };
    if let Some(turn) = place.join(contender.key.clone(), waiter, start_task) {
        return Ok(turn);
    }
    let stopped = |_| Err(api::Error::Stopped.into());
    turn.await.unwrap_or_else(stopped)
}

/// The task of a queue.
async fn follow(context: Arc<Context>, prefix: Prefix, emptied: Arc<Notify>) {
    if let Err(status) = apply_events(&context, &prefix, &emptied).await {
        context.shared.locks.queues.fail(&prefix.key, &status);
    }
}

/// Returns `Ok` after it has removed the empty queue.
async fn apply_events(context: &Context, prefix: &Prefix, emptied: &Notify) -> Result<(), Status> {
    let queues = &context.shared.locks.queues;
    let mut memory = LockMemory::new(&context.shared.memory.locks);
    loop {
        // Before the read, so that no event is missed.
        let watcher = Watcher::new(context, None, &prefix.key, &prefix.end, 0);
        let keys = Box::pin(read_keys(context, prefix)).await?;
        if let Some(key_bytes) = queues.update(&prefix.key, |queue| queue.replace(keys)) {
            memory.resize(key_bytes)?;
        }
        loop {
            let response = tokio::select! {
                response = watcher.next() => response,
                () = emptied.notified() => {
                    if queues.remove_if_empty(&prefix.key) {
                        return Ok(());
                    }
                    continue;
                }
            };
            let Response::Events { events, .. } = response else {
                break;
            };
            let changes = events.iter().map(|event| &event.change);
            if let Some(key_bytes) = queues.update(&prefix.key, |queue| queue.apply(changes)) {
                memory.resize(key_bytes)?;
            }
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
