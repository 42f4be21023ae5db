//! What the limits by prefix need from the store: its changes, and the keys of a prefix.

use std::sync::Arc;

use crate::index::Keys;
use crate::{Error, Mvcc, Observer, RangeOptions};

/// The pairs of one step of [`Mvcc::live_size`], each of which may have megabytes.
const STEP_KEYS: i64 = 64;

impl Mvcc {
    /// Sets the observer of all later changes, also of those after a received snapshot.
    ///
    /// # Panics
    /// If there is one already.
    pub fn observe(&self, observer: Arc<dyn Observer>) {
        assert!(self.observer.set(observer).is_ok(), "a store has one observer");
    }

    /// Whether a key is live. Reads only the index.
    pub fn contains(&self, key: &[u8]) -> bool {
        let state = self.state.read();
        state.index.get(key, state.current).is_some()
    }

    /// The number of live keys with a prefix. Reads only the index.
    pub fn keys_with(&self, prefix: &[u8]) -> usize {
        let end = Some(api::prefix_end(prefix)).filter(|end| *end != [0]);
        let keys = Keys { from: prefix, end: end.as_deref() };
        self.state.read().index.count(keys, i64::MAX).unwrap_or_default()
    }

    /// The number of live keys with a prefix at the current revision, and their bytes with those of
    /// their values. `None` if it was stopped, or a compaction or a snapshot has overtaken it.
    pub fn live_size(
        &self,
        prefix: &[u8],
        is_stopped: &dyn Fn() -> bool,
    ) -> Result<Option<(u64, u64)>, Error> {
        let revision = self.revision();
        let end = api::prefix_end(prefix);
        let mut from = prefix.to_vec();
        let mut keys = 0;
        let mut bytes = 0;
        while !is_stopped() {
            let options = RangeOptions {
                key: &from,
                end: &end,
                revision,
                limit: STEP_KEYS,
                ..Default::default()
            };
            let Some(page) = self.try_range(&options, None)? else { break };
            let Some(last) = page.kvs.last() else {
                return Ok(Some((keys, bytes)));
            };
            keys += page.kvs.len() as u64;
            bytes +=
                page.kvs.iter().map(|pair| (pair.key.len() + pair.value.len()) as u64).sum::<u64>();
            from = [&last.key[..], &[0]].concat();
        }
        Ok(None)
    }
}
