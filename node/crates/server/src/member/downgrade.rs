//! Downgrades of the cluster (etcd `etcdserver/version`).
//!
//! A client enables a downgrade through raft. The leader then lowers the cluster version (see
//! [`crate::background`]), each member changes the schema of its database, and the members can be
//! replaced by the older version. When all members run it, or hold it with
//! `--hold-cluster-version`, the leader ends the downgrade.

use api::etcdserverpb as pb;
use api::membershippb;
use membership::{Membership, Version};

use crate::bootstrap::startup_check::PEER_VERSION_MIN;
use crate::loops::raft_client::RaftClient;
use crate::member::Member;

impl Member {
    /// Checks whether the cluster can be downgraded to this version. Returns the cluster version.
    pub async fn downgrade_validate(
        &self,
        raft_client: &RaftClient,
        target: &str,
    ) -> Result<String, api::Error> {
        let target = target_version(target)?;
        self.may_downgrade_to(raft_client, &target).await?;
        self.version_or_error()
    }

    /// Starts a downgrade to this version. Returns the cluster version.
    pub async fn downgrade_enable(
        &self,
        raft_client: &RaftClient,
        target: &str,
    ) -> Result<String, api::Error> {
        let target = target_version(target)?;
        self.may_downgrade_to(raft_client, &target).await?;
        let request = set_downgrade(true, target.to_string());
        self.propose(raft_client, request).await?;
        self.version_or_error()
    }

    /// Cancels the downgrade. Returns the cluster version.
    ///
    /// etcd also reports success if there is no downgrade, or if the cancellation fails. A failure
    /// must not look like a success, so both are errors here.
    pub async fn downgrade_cancel(&self, raft_client: &RaftClient) -> Result<String, api::Error> {
        self.wait_decisions(raft_client).await?;
        if !self.state.get().cluster.get().downgrade().enabled {
            return Err(api::Error::NoInflightDowngrade);
        }
        self.propose(raft_client, set_downgrade(false, String::new())).await?;
        self.version_or_error()
    }

    async fn may_downgrade_to(
        &self,
        raft_client: &RaftClient,
        target: &Version,
    ) -> Result<(), api::Error> {
        self.wait_decisions(raft_client).await?;
        let cluster = self.state.get().cluster.get();
        let version = cluster.version().ok_or(api::Error::ClusterVersionUnavailable)?;
        // Quorate cannot be a member of a cluster below that version.
        if !is_downgrade(version, target) || *target < PEER_VERSION_MIN {
            return Err(api::Error::InvalidDowngradeTargetVersion);
        }
        if cluster.downgrade().enabled {
            return Err(api::Error::DowngradeInProcess);
        }
        Ok(())
    }

    /// Waits until this member has applied earlier decisions. A new cluster can serve clients a moment
    /// before it has a version.
    async fn wait_decisions(&self, raft_client: &RaftClient) -> Result<(), api::Error> {
        raft_client.linearizable_read().await?;
        if self.state.get().cluster.get().version().is_none() {
            self.wait_version_decided().await?;
        }
        Ok(())
    }

    fn version_or_error(&self) -> Result<String, api::Error> {
        let cluster: std::sync::Arc<Membership> = self.state.get().cluster.get();
        // As in etcd, without the patch version.
        let version = cluster.version().ok_or(api::Error::ClusterVersionUnavailable)?;
        Ok(format!("{}.{}", version.major, version.minor))
    }
}

/// The request that starts a downgrade to version `ver`, or ends it.
pub(crate) fn set_downgrade(enabled: bool, ver: String) -> pb::InternalRaftRequest {
    pb::InternalRaftRequest {
        downgrade_info_set: Some(membershippb::DowngradeInfoSetRequest { enabled, ver }),
        ..Default::default()
    }
}

/// Whether `target` is the minor version before `version`, the only one to which a cluster can be
/// downgraded.
pub(crate) fn is_downgrade(version: &Version, target: &Version) -> bool {
    version.major == target.major && version.minor == target.minor + 1
}

/// Reads `3.6.0` or `3.6`. The patch version is ignored.
fn target_version(text: &str) -> Result<Version, api::Error> {
    let parsed: Version = text
        .parse()
        .or_else(|_| format!("{text}.0").parse())
        .map_err(|_| api::Error::WrongDowngradeVersionFormat)?;
    Ok(parsed.to_minor())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_target_may_have_a_patch_version() {
        for text in ["3.6.0", "3.6", "3.6.9"] {
            assert_eq!(target_version(text).expect(text).to_string(), "3.6.0");
        }
        for text in ["", "3", "x", "3.6.0.0", "v3.6.0"] {
            assert_eq!(
                target_version(text),
                Err(api::Error::WrongDowngradeVersionFormat),
                "{text}"
            );
        }
    }

    #[test]
    fn a_downgrade_is_one_minor_version() {
        let version = |text: &str| text.parse::<Version>().expect(text);
        assert!(is_downgrade(&version("3.7.0"), &version("3.6.0")));
        for target in ["3.7.0", "3.5.0", "3.8.0", "2.6.0"] {
            assert!(!is_downgrade(&version("3.7.0"), &version(target)), "{target}");
        }
    }
}
