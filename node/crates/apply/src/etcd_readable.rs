//! Finds the entries of the log that an etcd of the cluster's version cannot apply.
//!
//! - Members of etcd 3.5 write v2 requests. etcd 3.6 and 3.7.5 end at most of them, and 3.7.3 at all.
//! - After a downgrade, the log has the entries of the higher version, at which the lower one ends.
//!
//! etcd applies the log after the last snapshot again at each start, and a new member receives the
//! log from its first entry on while the leader has that. A snapshot after such entries ends both.

use api::membershippb::DowngradeInfoSetRequest;
use bytes::Bytes;
use membership::Version;
use prost::Message as _;
use raftpb::{Entry, EntryType};

use crate::Applier;

/// Members from this version on end at a v2 request that is not about the cluster, and the early
/// 3.7 at every v2 request. Only older members propose them. While the cluster version is lower,
/// there is such a member, or the cluster has no version yet.
pub(crate) const WITHOUT_V2: Version = Version::new(3, 6);

/// Two fields of `InternalRaftRequest`. Decoding skips the others, whatever their size.
#[derive(prost::Message)]
struct Marks {
    /// In an entry that is a v2 request itself, this field is its method.
    #[prost(bytes = "bytes", optional, tag = "2")]
    v2: Option<Bytes>,
    #[prost(message, optional, tag = "1302")]
    downgrade: Option<DowngradeInfoSetRequest>,
}

impl Applier {
    /// Reads the log after the last snapshot, at the start. Returns whether its applied part needs a
    /// snapshot at once, as with [`Hints::force_snapshot`](crate::Hints::force_snapshot): the previous
    /// process may have ended before that snapshot, or was a program that takes none.
    pub fn log_needs_snapshot(&mut self, log: &[Entry]) -> bool {
        let applied = self.applied().index;
        let is_downgrading = self.cluster.get().downgrade().enabled;
        let mut has_downgrade = false;
        for entry in log.iter().take_while(|entry| entry.index <= applied) {
            has_downgrade |= is_downgrading;
            if entry.entry_type() == EntryType::EntryNormal
                && let Ok(marks) = Marks::decode(entry.data.clone())
            {
                self.has_v2_entries |= marks.v2.is_some();
                has_downgrade |= marks.downgrade.is_some();
            }
        }
        let has_outdated_v2 = self.take_outdated_v2();
        has_downgrade || has_outdated_v2
    }

    /// Whether the log has v2 requests, and the cluster has left the versions that apply them.
    /// The caller must have a snapshot taken, since the next call returns false.
    pub(crate) fn take_outdated_v2(&mut self) -> bool {
        let has_left = self.cluster.get().version().is_some_and(|version| *version >= WITHOUT_V2);
        has_left && std::mem::take(&mut self.has_v2_entries)
    }
}
