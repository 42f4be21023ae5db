//! The set of keys attached to one lease, in little memory.

use std::collections::BTreeSet;

/// The keys of a lease. Most leases have none or one (a lock, a session); some have a hundred
/// thousand. Keys are copied, because a slice of the log entry that contains them would keep the
/// whole entry in memory.
#[derive(Debug, Default)]
pub(crate) enum Keys {
    #[default]
    None,
    One(Box<[u8]>),
    /// Sorted, because a revoke deletes the keys in this order.
    Many(BTreeSet<Box<[u8]>>),
}

impl Keys {
    pub(crate) fn insert(&mut self, key: &[u8]) {
        match self {
            Keys::None => *self = Keys::One(key.into()),
            Keys::One(first) if **first == *key => {}
            Keys::One(first) => {
                *self = Keys::Many(BTreeSet::from([std::mem::take(first), key.into()]))
            }
            Keys::Many(keys) => {
                keys.insert(key.into());
            }
        }
    }

    pub(crate) fn remove(&mut self, key: &[u8]) {
        match self {
            Keys::One(only) if **only == *key => *self = Keys::None,
            Keys::None | Keys::One(_) => {}
            Keys::Many(keys) => {
                keys.remove(key);
                if keys.is_empty() {
                    *self = Keys::None;
                }
            }
        }
    }

    /// Removes all keys, and returns them in ascending order.
    pub(crate) fn take(&mut self) -> impl Iterator<Item = Box<[u8]>> + use<> {
        match std::mem::take(self) {
            Keys::None => None.into_iter().chain(BTreeSet::new()),
            Keys::One(key) => Some(key).into_iter().chain(BTreeSet::new()),
            Keys::Many(keys) => None.into_iter().chain(keys),
        }
    }

    /// Iterates in ascending order.
    pub(crate) fn iter(&self) -> impl DoubleEndedIterator<Item = &[u8]> {
        let (one, many) = match self {
            Keys::None => (None, None),
            Keys::One(key) => (Some(&**key), None),
            Keys::Many(keys) => (None, Some(keys)),
        };
        one.into_iter().chain(many.into_iter().flatten().map(|key| &**key))
    }
}
