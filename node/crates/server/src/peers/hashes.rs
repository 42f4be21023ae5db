//! Asks peers for a hash of their keys as they are now. The peers may run any version of etcd or
//! Quorate.

use std::time::Duration;

use membership::Member as MemberInfo;
use mvcc::KeyValueHash;
use rafthttp::{ClusterId, Limits, PeerClient};

use crate::config::Config;
use crate::peers::NO_KEYS_TO_HASH;
use crate::peers::repair::{ComputedHash, Request};

/// The timeout of a request for a read or for the members.
pub(crate) const REQUEST_TIME_MAX: Duration = Duration::from_secs(3);

/// A peer has this long for its hash, and ten times as long as this member took, whose file may have
/// been in memory.
const HASH_TIME_MIN: Duration = Duration::from_secs(60);

/// A client for the peer ports of one cluster, which needs no running member.
pub(crate) struct PeerPorts {
    pub client: PeerClient,
    pub cluster: ClusterId,
}

impl PeerPorts {
    /// Opens no connection yet.
    pub(crate) fn new(config: &Config, cluster: ClusterId) -> PeerPorts {
        let timeouts = config.transport.timeouts(&config.raft);
        let client = PeerClient::new(&timeouts, &Limits::default(), &config.transport.peer_tls);
        PeerPorts { client, cluster }
    }

    /// Whether the peer serves a linearizable read, which it makes for `/downgrade/enabled`.
    pub(crate) async fn serves_read(&self, peer: &MemberInfo) -> bool {
        self.client.within(REQUEST_TIME_MAX).downgrade_enabled(&peer.peer_urls).await.is_ok()
    }

    /// Asks one peer after the other until one has the same hash. For pages without checksums, a
    /// second copy is the only evidence that they are intact. `took`: the time for `ours`.
    ///
    /// # Errors
    /// What each peer has answered.
    pub(crate) async fn confirm(
        &self,
        peers: &[MemberInfo],
        ours: KeyValueHash,
        took: Duration,
    ) -> Result<(), String> {
        let mut answers = Vec::new();
        for peer in peers {
            let answer = match self.hash_of(peer, ours, took).await {
                Ok(theirs) if theirs == ComputedHash::of(ours) => return Ok(()),
                Err(error) if error.contains(NO_KEYS_TO_HASH) && !ours.has_keys => return Ok(()),
                Ok(theirs) if theirs.compact_revision == ours.compact_revision => {
                    format!("has hash {}, expected {}", theirs.hash, ours.hash)
                }
                Ok(_) => "has compacted at another revision".to_owned(),
                Err(error) => format!("has sent no hash: {error}"),
            };
            answers.push(format!("member {} {answer}", peer.id));
        }
        answers.extend(peers.is_empty().then(|| "there is none".to_owned()));
        Err(format!(
            "no other member confirms the hash at revision {}: {}",
            ours.revision,
            answers.join(", ")
        ))
    }

    /// The hash of a peer at the revision of `ours`. It is never one that a compaction has stored,
    /// which would show no later damage, unless etcd has written since.
    pub(crate) async fn hash_of(
        &self,
        peer: &MemberInfo,
        ours: KeyValueHash,
        took: Duration,
    ) -> Result<ComputedHash, String> {
        // After the read it has applied that revision. Without a quorum it may have it too.
        self.serves_read(peer).await;
        let patient = self.client.within(HASH_TIME_MIN + 10 * took);
        let mut reason = "it has no peer URL".to_owned();
        for url in &peer.peer_urls {
            let request = Request::Hash { revision: ours.revision }.encode();
            let computed = match patient.repair(url, self.cluster, request).await {
                Err(rafthttp::Error::Status { status: 404, .. }) => {
                    self.hash_of_etcd(&patient, url, ours).await.map(Some)
                }
                response => response.map(|body| ComputedHash::decode(&body)),
            };
            match computed {
                Ok(Some(computed)) => return Ok(computed),
                Ok(None) => reason = "its response is not a hash".to_owned(),
                Err(error) => reason = error.to_string(),
            }
        }
        Err(reason)
    }

    /// For the revision of a compaction, etcd returns the hash of that time. It computes that of
    /// revision 0, which is the same revision unless there was a write since.
    async fn hash_of_etcd(
        &self,
        patient: &PeerClient,
        url: &str,
        ours: KeyValueHash,
    ) -> Result<ComputedHash, rafthttp::Error> {
        let mut current = None;
        if ours.revision == ours.compact_revision {
            current = patient.hash_kv(url, self.cluster, 0).await.ok();
        }
        let answer = match current.filter(|answer| answer.revision == ours.revision) {
            Some(answer) => answer,
            None => patient.hash_kv(url, self.cluster, ours.revision).await?,
        };
        Ok(ComputedHash { hash: answer.hash, compact_revision: answer.compact_revision })
    }
}
