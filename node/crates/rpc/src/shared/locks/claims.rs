//! Decides whether an abandoned call may delete its key.
//!
//! All calls with the same name and lease have the same key, and a client may repeat a call at once
//! after a timeout, also on another member. The deletion for the first call must then neither end the
//! wait of the second, nor release a lock that the second has returned. These rules prevent that:
//!
//! 1. A member deletes a key only at the mod revision that it has written itself: its [`Claim`].
//! 2. It does so when the last of its calls with this key ends, unless one has returned the key, or
//!    the key may have held the lock before this member wrote it.
//! 3. A call waits with a key, or returns it, only if it [`is_safe`](Share::is_safe). Otherwise the
//!    call writes the key again, so that all deletions that are under way fail their comparison.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use api::mvccpb::KeyValue;
use bytes::Bytes;
use parking_lot::Mutex;

/// Keys that this member is known to have returned. A holder that repeats its call later costs one
/// more write.
const GRANTS_KEPT: usize = 4096;

/// The claims of one member.
#[derive(Default)]
pub(crate) struct Claims(Mutex<State>);

/// The last write of this member to a key.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Claim {
    pub created: i64,
    pub modified: i64,
    /// Whether it is certain that no call has returned the key.
    pub is_removable: bool,
    /// The user who wrote the key, and as whom it is deleted.
    pub user: String,
}

/// The part of one call in the claim of its key. The call must end with [`Share::leave`].
pub(crate) struct Share {
    claims: Arc<Claims>,
    key: Bytes,
}

#[derive(Default)]
struct State {
    /// The keys of the calls in progress.
    keys: BTreeMap<Bytes, Calls>,
    /// The create revisions of the keys that were returned last.
    granted: VecDeque<i64>,
}

#[derive(Default)]
struct Calls {
    count: usize,
    claim: Option<Claim>,
}

impl Share {
    /// Begins a call with this key.
    pub(crate) fn of(claims: &Arc<Claims>, key: Bytes) -> Self {
        claims.0.lock().keys.entry(key.clone()).or_default().count += 1;
        Self { claims: claims.clone(), key }
    }

    /// Records a write, unless a later one is recorded.
    pub(crate) fn claim(&self, new: Claim) {
        if let Some(calls) = self.claims.0.lock().keys.get_mut(&self.key)
            && calls.claim.as_ref().is_none_or(|claim| claim.modified < new.modified)
        {
            calls.claim = Some(new);
        }
    }

    /// Moves the claim from one mod revision to the next one of the key.
    pub(crate) fn rewritten(&self, before: i64, after: i64) {
        if let Some(claim) = self.claims.0.lock().claim(&self.key)
            && claim.modified == before
        {
            claim.modified = after;
        }
    }

    /// Whether no deletion of the key in this state can be under way.
    pub(crate) fn is_safe(&self, kv: &KeyValue) -> bool {
        let mut claims = self.claims.0.lock();
        let claim = claims.claim(&self.key);
        claim.is_some_and(|claim| claim.modified == kv.mod_revision)
            || claims.granted.contains(&kv.create_revision)
    }

    /// Calls `send`, and records that the key was returned if that succeeds. Both happen in one step,
    /// because the client's next call may arrive on another thread.
    pub(crate) fn grant(&self, created: i64, send: impl FnOnce() -> bool) {
        let mut claims = self.claims.0.lock();
        if !send() {
            return;
        }
        if let Some(claim) = claims.claim(&self.key) {
            claim.is_removable &= claim.created != created;
        }
        claims.granted.truncate(GRANTS_KEPT - 1);
        claims.granted.push_front(created);
    }

    /// Ends the call. Returns the claim if the caller must delete the key.
    pub(crate) fn leave(&self) -> Option<Claim> {
        let mut claims = self.claims.0.lock();
        let calls = claims.keys.get_mut(&self.key)?;
        calls.count -= 1;
        if calls.count > 0 {
            return None;
        }
        let claim = claims.keys.remove(&self.key)?.claim;
        claim.filter(|claim| claim.is_removable)
    }
}

impl State {
    fn claim(&mut self, key: &Bytes) -> Option<&mut Claim> {
        self.keys.get_mut(key)?.claim.as_mut()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn created(revision: i64) -> Claim {
        Claim { created: revision, modified: revision, is_removable: true, user: String::new() }
    }

    fn kv(created: i64, modified: i64) -> KeyValue {
        KeyValue { create_revision: created, mod_revision: modified, ..KeyValue::default() }
    }

    #[test]
    fn the_last_abandoned_call_deletes_the_key_and_a_later_one_must_write_it() {
        let claims = Arc::default();
        let first = Share::of(&claims, "a".into());
        let second = Share::of(&claims, "a".into());
        first.claim(created(10));
        assert!(second.is_safe(&kv(10, 10)) && !second.is_safe(&kv(10, 11)));
        assert_eq!(first.leave(), None);
        second.grant(10, || false);
        assert_eq!(second.leave(), Some(created(10)));
        let third = Share::of(&claims, "a".into());
        assert!(!third.is_safe(&kv(10, 10)));
        assert_eq!(third.leave(), None);
    }

    #[test]
    fn a_key_that_was_returned_is_not_deleted_and_needs_no_write() {
        let claims = Arc::default();
        let first = Share::of(&claims, "b".into());
        let second = Share::of(&claims, "b".into());
        first.claim(created(20));
        second.grant(20, || true);
        first.rewritten(20, 21);
        assert_eq!((second.leave(), first.leave()), (None, None));
        let third = Share::of(&claims, "b".into());
        assert!(third.is_safe(&kv(20, 22)) && !third.is_safe(&kv(23, 23)));
        assert_eq!(third.leave(), None);
    }
}
