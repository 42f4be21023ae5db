//! The hold of the cluster version (`--hold-cluster-version`), as rules without I/O.
//!
//! Every leader, of etcd or of Quorate, raises the cluster version to the lowest version that the
//! members announce at `/version` of their peer ports, and only if all of them respond. A member
//! with a hold announces the held version there, so one such member binds every leader. The
//! storage version and the content of the log follow the cluster version.

use std::fmt;
use std::str::FromStr;

use membership::Version;

/// The versions that can be held: those of etcd that can be peers, from the oldest to our own.
const VERSIONS: [&str; 3] = ["3.5", "3.6", "3.7"];

/// The version above which the cluster version must not rise.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VersionHold(Version);

/// What a hold does in a cluster of a given version.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Effect {
    /// The cluster has the held version.
    Holds,
    /// The cluster version is lower, and can still rise to the held one.
    MayRise,
    /// The cluster version is higher already. The hold keeps it there, and does not lower it.
    TooLate,
}

impl VersionHold {
    /// The version that the member announces to its peers. It is never below the cluster version:
    /// a leader of etcd 3.5 would lower the cluster version to it, and other leaders would reject
    /// a downgrade.
    pub(crate) fn announced(&self, cluster: Option<&Version>) -> Version {
        let cluster = cluster.map(Version::to_minor).unwrap_or_default();
        cluster.max(self.0.clone())
    }

    /// The effect in a cluster of this version.
    pub(crate) fn effect(&self, cluster: &Version) -> Effect {
        match cluster.to_minor().cmp(&self.0) {
            std::cmp::Ordering::Less => Effect::MayRise,
            std::cmp::Ordering::Equal => Effect::Holds,
            std::cmp::Ordering::Greater => Effect::TooLate,
        }
    }
}

impl FromStr for VersionHold {
    /// What was expected.
    type Err = String;

    fn from_str(text: &str) -> Result<VersionHold, String> {
        let version = format!("{text}.0").parse().ok();
        let version = version.filter(|_| VERSIONS.contains(&text));
        version.map(VersionHold).ok_or_else(|| {
            format!(
                "expected one of {}: the first two numbers of `etcdcluster` at /version of a member",
                VERSIONS.join(", ")
            )
        })
    }
}

impl fmt::Display for VersionHold {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.0.major, self.0.minor)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bootstrap::startup_check::PEER_VERSION_MIN;
    use crate::config::ANNOUNCED_VERSION;

    #[test]
    fn the_versions_of_possible_peers_can_be_held() {
        let [oldest, .., newest] = VERSIONS.map(|text| text.parse::<VersionHold>().expect(text));
        assert_eq!(oldest.0, PEER_VERSION_MIN);
        let announced: Version = ANNOUNCED_VERSION.parse().expect("a version");
        assert_eq!(newest.0, announced.to_minor());
        assert_eq!(newest.0, membership::newer::SERIES_MAX);
        for text in ["3.4", "3.8", "3", "3.5.0", "3.5.21", "v3.5", "3.05", "3.5 "] {
            assert!(text.parse::<VersionHold>().is_err(), "{text}");
        }
    }

    #[test]
    fn the_announced_version_is_never_below_the_cluster_version() {
        let hold: VersionHold = "3.6".parse().expect("a hold");
        assert_eq!(hold.announced(None), Version::new(3, 6));
        for (cluster, announced, effect) in [
            (0, 6, Effect::MayRise),
            (5, 6, Effect::MayRise),
            (6, 6, Effect::Holds),
            (7, 7, Effect::TooLate),
        ] {
            let cluster = Version::new(3, cluster);
            assert_eq!(hold.announced(Some(&cluster)), Version::new(3, announced));
            assert_eq!(hold.effect(&cluster), effect, "{cluster}");
        }
    }
}
