//! Members before etcd 3.5, next to which this program must not run: they panic at the entries that
//! publish a member or set the cluster version, and again at each restart.

use membership::Version;
use rafthttp::PeerClient;
use tokio::task::JoinSet;

use super::members::Error;

/// The oldest version of a peer.
pub(crate) const PEER_VERSION_MIN: Version = Version::new(3, 5);

/// Whether a cluster of this version has had a member before 3.5. Version 3.0 means that the leader
/// does not know the versions of all members yet.
pub(crate) fn is_old_cluster(version: &Version) -> bool {
    Version::new(3, 0) < *version && *version < PEER_VERSION_MIN
}

/// Checks the version of a program, or of its cluster, that `url` has reported.
pub(crate) fn check_peer_version(url: &str, version: &str) -> Result<(), Error> {
    match version.parse::<Version>() {
        Ok(parsed) if parsed.to_minor() < PEER_VERSION_MIN => Err(Error::Other(format!(
            "incompatible with current running cluster: {url} has version {version}, and members before etcd 3.5 would crash at the entries of this program: upgrade all members to etcd 3.5 first, or restore a snapshot as a new cluster"
        ))),
        _ => Ok(()),
    }
}

/// Checks the peers that respond. The others are checked before this member proposes anything.
pub(super) async fn check_peers(
    peer_client: &PeerClient,
    urls: impl Iterator<Item = &String>,
) -> Result<(), Error> {
    let mut requests = JoinSet::new();
    for url in urls {
        let url = url.clone();
        let peer_client = peer_client.clone();
        requests.spawn(async move {
            match peer_client.version(std::slice::from_ref(&url)).await {
                Ok(versions) => check_peer_version(&url, &versions.server),
                Err(_) => Ok(()),
            }
        });
    }
    requests.join_all().await.into_iter().collect()
}
