//! The limits and budgets by prefix, which the applier informs and the handlers of writes consult.
//!
//! The applier calls [`Space`] while it holds the lock of the key-value store. So no other thread
//! may read that store while it holds the lock in here.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use overload::{Budgets, Fill, Limits, Refusal, Stage};
use parking_lot::{MappedMutexGuard, Mutex, MutexGuard};

use crate::config;
use crate::state::State;

/// About what a record takes besides its key and its value.
const RECORD_BYTES: u64 = 48;

/// Kubernetes writes this key outside of its prefix, whatever that is.
const COMPACTION_KEY: &[u8] = b"compact_rev_key";

/// One put of a request.
pub(crate) struct Put {
    pub(crate) key: Bytes,
    pub(crate) bytes: u64,
    /// Whether a comparison lets it happen only if the key exists.
    pub(crate) needs_key: bool,
}

#[derive(Debug)]
pub(crate) struct Space {
    counted_bytes_min: u64,
    /// Readers hold so much for a moment after a commit, which must not be blamed on a prefix.
    held_bytes_ignored: u64,
    has_budgets: bool,
    /// While this is false and there are no budgets, a write takes no lock.
    is_near_quota: AtomicBool,
    rules: Mutex<Rules>,
}

#[derive(Debug)]
struct Rules {
    limits: Limits,
    budgets: Budgets,
}

impl Space {
    pub(crate) fn new(config: &config::Storage) -> Space {
        let quota_bytes = config.quota_bytes.unwrap_or(u64::MAX);
        Space {
            counted_bytes_min: Limits::counted_bytes_min(quota_bytes),
            held_bytes_ignored: quota_bytes / 8,
            has_budgets: !config.prefix_budgets.is_empty(),
            is_near_quota: AtomicBool::new(false),
            rules: Mutex::new(Rules {
                limits: Limits::new(quota_bytes, config.auto_limit),
                budgets: Budgets::new(&config.prefix_budgets),
            }),
        }
    }

    /// Whether writes are counted, and need [`Space::admit`].
    pub(crate) fn is_active(&self) -> bool {
        self.has_budgets || self.is_near_quota.load(Ordering::Relaxed)
    }

    /// Called by the applier after each batch. Only that thread may read the store under the lock,
    /// because no other one changes the store.
    pub(crate) fn judge(&self, applier: &apply::Applier, now: impl FnOnce() -> Duration) {
        let used_bytes = self.used_bytes(applier.backend());
        let is_near_quota = used_bytes >= self.counted_bytes_min;
        if !is_near_quota && !self.is_near_quota.load(Ordering::Relaxed) {
            return;
        }
        self.is_near_quota.store(is_near_quota, Ordering::Relaxed);
        let mvcc = applier.mvcc();
        let fill = Fill { now: now(), used_bytes, compact_revision: mvcc.compact_revision() };
        let has_other_keys = |prefix: &[u8]| {
            mvcc.keys_with(prefix) + usize::from(mvcc.contains(COMPACTION_KEY)) < mvcc.keys()
        };
        self.rules.lock().limits.judge(fill, has_other_keys);
    }

    /// Returns how long a request with these keys and sizes must wait; `None` if no rule is about it.
    pub(crate) fn admit(
        &self,
        state: &State,
        now: Duration,
        puts: &[Put],
    ) -> Result<Option<Duration>, Refusal> {
        let mut wait = None;
        for Put { key, needs_key, .. } in puts {
            let (is_limited, over_budget) = {
                let rules = self.rules.lock();
                (rules.limits.covers(key), rules.budgets.refusal(key))
            };
            if !is_limited && over_budget.is_none() {
                continue;
            }
            let is_new = !needs_key && !state.mvcc.contains(key);
            if let Some(refusal) = over_budget.filter(|_| is_new) {
                return Err(refusal);
            }
            let fill = self.fill(state, now);
            let limits = &mut self.rules.lock().limits;
            limits.relax(fill);
            // The first put of a transaction waits for all, which are applied together.
            let bytes = if wait.is_none() { covered_bytes(limits, puts) } else { 0 };
            match limits.admit(fill, key, bytes, is_new) {
                Err(Refusal::Update { .. }) if wait.is_some() => {}
                Err(refusal) => return Err(refusal),
                Ok(own_wait) => wait = wait.or(is_limited.then_some(own_wait)),
            }
        }
        Ok(wait)
    }

    /// The prefixes that are named or refused now.
    pub(crate) fn stages(&self, state: &State, now: Duration) -> Vec<(Vec<u8>, Stage)> {
        if !self.is_active() {
            return Vec::new();
        }
        let fill = self.fill(state, now);
        let mut rules = self.rules.lock();
        rules.limits.relax(fill);
        let budgets = rules.budgets.reached().map(|budget| (&budget.prefix[..], Stage::OverBudget));
        let stages = rules.limits.stages().chain(budgets);
        stages.map(|(prefix, stage)| (prefix.to_vec(), stage)).collect()
    }

    /// The budgets, for the results of scans.
    pub(crate) fn budgets(&self) -> MappedMutexGuard<'_, Budgets> {
        MutexGuard::map(self.rules.lock(), |rules| &mut rules.budgets)
    }

    fn fill(&self, state: &State, now: Duration) -> Fill {
        let compact_revision = state.mvcc.compact_revision();
        Fill { now, used_bytes: self.used_bytes(&state.backend), compact_revision }
    }

    /// A runaway writes a tenth of a small quota between two commits, so those bytes count too.
    fn used_bytes(&self, backend: &backend::Backend) -> u64 {
        let with_held = backend.size_in_use_bytes().saturating_sub(self.held_bytes_ignored);
        backend.uncommitted_bytes() + backend.tree_bytes().max(with_held)
    }
}

impl mvcc::Observer for Space {
    fn put(&self, key: &[u8], value_bytes: usize, is_new: bool) {
        if self.is_active() {
            let bytes = (key.len() + value_bytes) as u64;
            let mut rules = self.rules.lock();
            rules.limits.put(key, bytes + RECORD_BYTES, is_new);
            if is_new {
                rules.budgets.create(key, bytes);
            }
        }
    }

    fn delete(&self, key: &[u8]) {
        if self.is_active() {
            let mut rules = self.rules.lock();
            rules.limits.delete(key);
            rules.budgets.delete(key);
        }
    }
}

fn covered_bytes(limits: &Limits, puts: &[Put]) -> u64 {
    puts.iter().filter(|put| limits.covers(&put.key)).map(|put| put.bytes).sum()
}
