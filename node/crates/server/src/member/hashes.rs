//! The hashes of the keys of the other members, for the comparison with that of this member.

use std::time::{Duration, Instant};

use mvcc::KeyValueHash;
use raftpb::MemberId;

use crate::member::Member;
use crate::peers::NO_KEYS_TO_HASH;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct PeerHash {
    pub id: MemberId,
    /// The current revision of its store.
    pub revision: i64,
    pub hash: u32,
    pub compact_revision: i64,
}

impl PeerHash {
    /// A peer sends no hash of a revision without keys. If this member has keys there, that proves a
    /// difference, because no compaction changes which keys are live. Returns a hash that shows it.
    pub(crate) fn of_refusal(
        id: MemberId,
        error: &rafthttp::Error,
        ours: KeyValueHash,
    ) -> Option<PeerHash> {
        let has_no_keys =
            matches!(error, rafthttp::Error::Status { body, .. } if body.contains(NO_KEYS_TO_HASH));
        (has_no_keys && ours.has_keys).then_some(PeerHash {
            id,
            revision: ours.revision,
            hash: !ours.hash,
            compact_revision: ours.compact_revision,
        })
    }

    /// Whether this hash of the same revision must be equal to `ours`.
    pub(crate) fn is_comparable(&self, ours: KeyValueHash) -> bool {
        ours.is_comparable() && self.compact_revision == ours.compact_revision
    }
}

/// Whether all comparable peers share another hash than `ours`, and are a majority of all `members`.
pub(crate) fn differs_alone(ours: KeyValueHash, peers: &[PeerHash], members: usize) -> bool {
    let comparable = peers.iter().filter(|peer| peer.is_comparable(ours));
    let hashes: Vec<u32> = comparable.map(|peer| peer.hash).collect();
    hashes.len() > members / 2 && hashes.iter().all(|hash| *hash != ours.hash && *hash == hashes[0])
}

impl Member {
    /// The hash at a revision, where 0 is the current one, and those of the peers.
    pub(crate) async fn all_hashes(
        &self,
        revision: i64,
    ) -> Result<(KeyValueHash, Vec<PeerHash>), api::Error> {
        /// A peer may have a slower disk, or less of its database in memory.
        const PEER_SLOWER: u32 = 4;
        let began = Instant::now();
        let (ours, _) = self.hash_kv(revision).await?;
        let peers = self.peer_hashes(ours, PEER_SLOWER * began.elapsed());
        Ok((ours, peers.await))
    }

    /// `reading`: the time that a peer may need to read its database.
    pub(crate) async fn peer_hashes(&self, ours: KeyValueHash, reading: Duration) -> Vec<PeerHash> {
        let revision = ours.revision;
        let cluster = self.state.get().cluster.get();
        let others = || cluster.members().filter(|other| other.id != self.id);
        // Each peer has its share of the time, so that one without a response does not use all of
        // it.
        let share = self.config.raft.request_timeout()
            / u32::try_from(others().count().max(1)).unwrap_or(u32::MAX);
        let mut hashes = Vec::new();
        for other in others() {
            let deadline = Instant::now() + share + reading;
            match self.peers.hash_kv(&other.peer_urls, revision, deadline).await {
                Ok(response) => hashes.push(PeerHash {
                    id: other.id,
                    revision: response.revision,
                    hash: response.hash,
                    compact_revision: response.compact_revision,
                }),
                Err(error) => {
                    tracing::warn!(peer = %other.id, revision, %error, "a peer returned no hash");
                    hashes.extend(PeerHash::of_refusal(other.id, &error, ours));
                }
            }
        }
        hashes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_differs_alone_only_from_a_majority_that_agrees() {
        let ours = KeyValueHash { hash: 7, compact_revision: 5, revision: 10, has_keys: true };
        let peer = |hash| PeerHash { id: MemberId(2), revision: 10, hash, compact_revision: 5 };
        assert!(differs_alone(ours, &[peer(8), peer(8)], 3));
        assert!(differs_alone(ours, &[peer(8), peer(8), peer(8)], 5));
        assert!(!differs_alone(ours, &[peer(7), peer(7)], 3));
        assert!(!differs_alone(ours, &[peer(8), peer(9)], 3));
        assert!(!differs_alone(ours, &[peer(8)], 2));
        assert!(!differs_alone(ours, &[peer(8), peer(8)], 5));
        assert!(!differs_alone(ours, &[peer(8), peer(8), peer(8), peer(7)], 5));
        let compacted = PeerHash { compact_revision: 6, ..peer(8) };
        assert!(!differs_alone(ours, &[peer(8), compacted], 3));
    }
}
