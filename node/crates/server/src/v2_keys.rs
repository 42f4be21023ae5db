//! The guard for keys of etcd's v2 API, which the next snapshot of this member would drop.
//!
//! They arrive in the data directory, in a leader's snapshot, or in its entries. Each ends the member,
//! as it ends etcd 3.6, before the member can raise the cluster version and so lock etcd 3.5 out.

use membership::{Membership, V2Keys, Version};
use raftpb::Entry;

use crate::config::Storage;

/// From this cluster version on, etcd 3.5 does not start, and no program serves the keys.
const UNREADABLE_FROM: Version = Version::new(3, 6);

/// The member must not go on.
#[derive(Debug, thiserror::Error)]
#[error(
    "the v2 store has keys, which Quorate does not serve and would drop: with etcd 3.5 (--enable-v2), copy what you need from /v2/keys and delete all keys there, with `?recursive=true`; or start with --v2-deprecation=write-only-drop-data to drop them"
)]
pub struct WouldDrop;

/// Decides whether a member goes on although keys exist.
pub(crate) fn allow_drop(storage: &Storage, membership: &Membership) -> Result<(), WouldDrop> {
    let is_too_late = membership.version().is_some_and(|version| *version >= UNREADABLE_FROM);
    if !storage.may_drop_v2_keys && !is_too_late {
        return Err(WouldDrop);
    }
    tracing::warn!("the v2 store has keys: they are not served, and the next snapshot drops them");
    Ok(())
}

/// The keys that entries write while the member runs.
#[derive(Debug, Default)]
pub(crate) struct Written {
    /// The start has checked the log up to this index as a whole, with the deletions at its end.
    checked_index: u64,
    keys: V2Keys,
}

impl Written {
    /// For a member that has started with these entries.
    pub(crate) fn after(entries: &[Entry]) -> Written {
        let checked_index = entries.last().map_or(0, |entry| entry.index);
        Written { checked_index, keys: V2Keys::default() }
    }

    /// Follows an entry that the applier has ignored.
    pub(crate) fn note(&mut self, entry: &Entry) {
        if entry.index > self.checked_index {
            self.keys.apply_entry(entry);
        }
    }

    /// Whether the entries since the last call have left keys.
    pub(crate) fn take(&mut self) -> bool {
        !std::mem::take(&mut self.keys).is_empty()
    }
}
