//! Keeps the cache of the key index recent, and halts the member if the index turns out to be wrong.
//!
//! A member that stops because of an error, or while it is halted, removes the cache, so its next start reads the database.

use std::sync::Arc;
use std::time::{Duration, Instant};

use marks::mark;
use mvcc::{CacheError, Difference};

use crate::background::pace;
use crate::member::Member;

/// How often the index and its cache are checked.
const INTERVAL: Duration = Duration::from_secs(5);

/// After a write of the cache or an interrupted comparison, the next one waits this many times as
/// long as it took.
const PAUSE_FACTOR: u32 = 30;

/// The pause after a write of the cache that has failed.
const RETRY_PAUSE: Duration = Duration::from_secs(300);

/// Writes or removes the cache when that is due.
pub(super) async fn keep_recent(member: Arc<Member>) {
    let cleaning = member.clone();
    let clean_up = move || cleaning.index_cache.clean_up(&cleaning.state.get().backend);
    let _ = tokio::task::spawn_blocking(clean_up).await;
    let mut not_before = Instant::now();
    loop {
        pace::wait(&member, INTERVAL).await;
        let began = Instant::now();
        let state = member.state.get();
        if began < not_before
            || state.findings.is_halted()
            || member.index_cache.is_idle(&state.backend)
        {
            continue;
        }
        let member = member.clone();
        let update = move || member.index_cache.update(&state);
        let pause = match tokio::task::spawn_blocking(update).await {
            // An interrupted write has cost time too, so frequent compactions cannot keep a core
            // busy.
            Ok(Ok(()) | Err(CacheError::Changing)) => began.elapsed() * PAUSE_FACTOR,
            Ok(Err(error)) => {
                tracing::warn!(%error, "cannot write the cache of the key index; the next start may take longer");
                RETRY_PAUSE
            }
            Err(_) => return,
        };
        not_before = Instant::now() + pause;
    }
}

/// Compares an index from the cache with the records, if the start has left that for later.
pub(super) async fn compare_with_records(member: Arc<Member>) {
    let Some(lineage) = member.index_cache.uncompared else {
        return;
    };
    let mut pause = INTERVAL;
    loop {
        tokio::time::sleep(pause).await;
        let mvcc = member.state.get().mvcc.clone();
        // The index of a received snapshot is built from its records.
        if member.state.get().backend.lineage() != Some(lineage) {
            return;
        }
        let lifecycle = member.lifecycle.clone();
        let keep_going = move || {
            platform::give_way();
            !lifecycle.is_stopping()
        };
        let began = Instant::now();
        match tokio::task::spawn_blocking(move || mvcc.compare(&keep_going)).await {
            Ok(Ok(Some(difference))) => return report(&member, &difference, began.elapsed()),
            // A compaction, a snapshot or the stop has interrupted it. It starts from the
            // beginning.
            Ok(Ok(None)) => pause = INTERVAL.max(began.elapsed() * PAUSE_FACTOR),
            Ok(Err(error)) => {
                if member.state.get().note_error(&error) {
                    return;
                }
                let reason = format!("comparing the key index with the database failed: {error}");
                return member.lifecycle.fatal(reason);
            }
            Err(_) => return,
        }
    }
}

fn report(member: &Member, difference: &Difference, took: Duration) {
    // With a contradiction, reads may return wrong results. No read returns a stale record, so the
    // member can continue with those.
    if difference.contradictions > 0 {
        let state = member.state.get();
        state.set_damage(format!(
            "the key index from the cache differs from the database in {} records: the database was edited or is damaged",
            difference.contradictions
        ));
        state.findings.halt();
    } else if difference.stale.is_empty() {
        mark!("key index is compared in the background");
        tracing::info!(?took, "compared the key index with the database");
    } else {
        tracing::error!(
            records = difference.stale.len(),
            "the database has stale records that the key index lacks; until the next compaction deletes them, backups and snapshots of this member contain deleted keys. Compact now, and report this message unless the database was edited"
        );
    }
}
