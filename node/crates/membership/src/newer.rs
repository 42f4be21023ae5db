//! The refusal of data and clusters of a newer etcd than this program implements (decision 79).

use api::etcdserverpb::InternalRaftRequest;
use prost::Message as _;
use raftpb::{Entry, EntryType};

use crate::{Error, Version};

/// The newest cluster version and storage version that this program implements.
pub const SERIES_MAX: Version = Version::new(3, 7);

/// Whether this version is of a later minor release of etcd. Another major version in a database is
/// more likely damage, and has its own errors.
#[must_use]
pub fn is_newer(version: &Version) -> bool {
    version.major == SERIES_MAX.major && version.minor > SERIES_MAX.minor
}

/// Checks the `kind` of version, "storage" or "cluster", that a database has.
///
/// # Errors
/// [`Error::Newer`], with the way back.
pub fn check(kind: &str, version: &Version) -> Result<(), Error> {
    if !is_newer(version) {
        return Ok(());
    }
    Err(Error::Newer(format!(
        "the data has the {kind} version {version}, but this program supports at most {SERIES_MAX}: {}",
        way_back(version)
    )))
}

/// Checks entries that the database has not applied: one of them may raise the cluster version.
///
/// # Errors
/// [`Error::Newer`], with the way back.
pub(crate) fn check_entries(entries: &[Entry]) -> Result<(), Error> {
    let normal = entries.iter().filter(|entry| entry.entry_type() == EntryType::EntryNormal);
    let requests = normal.filter_map(|entry| InternalRaftRequest::decode(entry.data.clone()).ok());
    let mut versions = requests.filter_map(|request| request.cluster_version_set?.ver.parse().ok());
    versions.try_for_each(|version| check("cluster", &version))
}

/// What the owner of a cluster of this newer version can do. Only etcd of that version can lower it.
#[must_use]
pub fn way_back(version: &Version) -> String {
    let theirs = format!("{}.{}", version.major, version.minor);
    let ours = format!("{}.{}", SERIES_MAX.major, SERIES_MAX.minor);
    let is_next = version.to_minor() == Version::new(SERIES_MAX.major, SERIES_MAX.minor + 1);
    let downgrade = if is_next {
        format!("while all members run etcd {theirs}, run `etcdctl downgrade enable {ours}`")
    } else {
        format!("downgrade the cluster with etcd to {ours}, one minor version at a time")
    };
    format!(
        "keep etcd {theirs}, use a newer Quorate, or go back: {downgrade}, and wait until `etcdctl endpoint status --cluster` shows the storage version {SERIES_MAX}. Quorate then starts on the members' data directories, and accepts a new snapshot"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_later_minor_versions_are_refused_and_only_the_next_one_has_a_single_command() {
        let check = |text: &str| check("storage", &text.parse().expect("a version"));
        for text in ["3.5.0", "3.7.0", "3.7.99"] {
            assert_eq!(check(text), Ok(()));
        }
        for (text, is_next) in [("3.8.0", true), ("3.8.0-alpha.0", true), ("3.10.0", false)] {
            let error = check(text).expect_err("it is newer").to_string();
            assert!(error.contains(&format!("storage version {text}")), "{error}");
            assert_eq!(error.contains("`etcdctl downgrade enable 3.7`"), is_next, "{error}");
        }
    }
}
