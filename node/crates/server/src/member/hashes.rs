//! The hashes of the keys of the other members, for the comparison with that of this member.

use std::time::{Duration, Instant};

use mvcc::KeyValueHash;
use rafthttp::ClusterId;
use raftpb::MemberId;

use crate::member::Member;
use crate::peers::NO_KEYS_TO_HASH;
use crate::peers::hashes::PeerPorts;
use crate::peers::repair::ComputedHash;
use crate::state::findings::peer_with_hash;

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
    pub(crate) fn of_refusal(id: MemberId, error: &str, ours: KeyValueHash) -> Option<PeerHash> {
        (error.contains(NO_KEYS_TO_HASH) && ours.has_keys).then_some(PeerHash {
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

/// The peers with another hash than `ours`; `None` if a majority of all `members` has it.
fn differing(ours: KeyValueHash, peers: &[PeerHash], members: usize) -> Option<Vec<&PeerHash>> {
    let comparable = peers.iter().filter(|peer| peer.is_comparable(ours));
    let (equal, differ): (Vec<_>, Vec<_>) = comparable.partition(|peer| peer.hash == ours.hash);
    (equal.len() < members / 2).then_some(differ)
}

impl Member {
    /// The hash of the records as they are now, at a revision, where 0 is the current one.
    pub(crate) async fn compute_hash(&self, revision: i64) -> Result<KeyValueHash, String> {
        let state = self.state.get();
        let computed = tokio::task::spawn_blocking(move || state.mvcc.compute_hash(revision)).await;
        let computed = computed.map_err(|error| error.to_string())?;
        computed.map(|(hash, _)| hash).map_err(|error| error.to_string())
    }

    /// The same for a peer, if it can be compared.
    pub(crate) async fn hash_for_peer(&self, revision: i64) -> Result<ComputedHash, String> {
        let hash = self.compute_hash(revision).await?;
        hash.is_comparable().then(|| ComputedHash::of(hash)).ok_or(NO_KEYS_TO_HASH.to_owned())
    }

    /// Like [`Member::all_hashes`], but without the hashes that a compaction has stored.
    pub(crate) async fn computed_hashes(
        &self,
        revision: i64,
    ) -> Result<(KeyValueHash, Vec<PeerHash>), String> {
        let began = Instant::now();
        let ours = self.compute_hash(revision).await?;
        let took = began.elapsed();
        let ports = PeerPorts::new(&self.config, ClusterId(self.cluster_id));
        let cluster = self.state.get().cluster.get();
        let revision = ours.revision;
        let mut hashes = Vec::new();
        for other in cluster.members().filter(|other| other.id != self.id) {
            match ports.hash_of(other, ours, took).await {
                Ok(ComputedHash { hash, compact_revision }) => {
                    hashes.push(PeerHash { id: other.id, revision, hash, compact_revision });
                }
                Err(error) => {
                    tracing::warn!(peer = %other.id, revision, error, "a peer returned no hash");
                    hashes.extend(PeerHash::of_refusal(other.id, &error, ours));
                }
            }
        }
        Ok((ours, hashes))
    }

    /// Compares the hash at a revision with those of the peers. It records the finding `Diverged` if one
    /// differs and no majority has this member's hash, and ends it if a majority has.
    ///
    /// # Errors
    /// Why there is no finding.
    pub(crate) async fn compare_with_peers(&self, revision: i64) -> Result<(), String> {
        let state = self.state.get();
        let (ours, peers) = self.computed_hashes(revision).await?;
        let Some(differ) = differing(ours, &peers, state.cluster.get().members().count()) else {
            *state.findings.divergence.lock() = None;
            return Err("its hash does not differ from that of a majority".to_owned());
        };
        if differ.is_empty() {
            return Err("too few hashes can be compared".to_owned());
        }
        let others: Vec<String> =
            differ.iter().map(|peer| peer_with_hash(peer.id, peer.hash)).collect();
        *state.findings.divergence.lock() = Some(format!(
            "found data inconsistency with peers: at revision {} the hash of this member is {}, but {}",
            ours.revision,
            ours.hash,
            others.join(" and ")
        ));
        Ok(())
    }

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
                    hashes.extend(PeerHash::of_refusal(other.id, &error.to_string(), ours));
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
    fn a_member_differs_from_its_peers_unless_a_majority_has_its_hash() {
        let ours = KeyValueHash { hash: 7, compact_revision: 5, revision: 10, has_keys: true };
        let peer = |hash| PeerHash { id: MemberId(2), revision: 10, hash, compact_revision: 5 };
        let count = |peers: &[PeerHash], members| Some(differing(ours, peers, members)?.len());
        assert_eq!(count(&[peer(8), peer(8)], 3), Some(2));
        assert_eq!(count(&[peer(8), peer(9)], 3), Some(2));
        assert_eq!(count(&[peer(8)], 2), Some(1));
        assert_eq!(count(&[peer(7), peer(8)], 5), Some(1));
        assert_eq!(count(&[peer(7), peer(8)], 3), None);
        assert_eq!(count(&[], 1), None);
        let compacted = PeerHash { compact_revision: 6, ..peer(8) };
        assert_eq!(count(&[compacted], 3), Some(0));
    }
}
