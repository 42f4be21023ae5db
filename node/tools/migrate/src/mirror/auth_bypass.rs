//! Whether an alarm would switch off the permission checks of the source.
//!
//! When an alarm is raised, etcd before 3.5.36 replaces its applier by one without the layer for auth.
//! Until the alarm is cleared or the member restarts, it applies the requests of any client.

use std::collections::BTreeMap;

use anyhow::Result;
use replica::member::{self, Endpoints, Member};

use super::source;

/// The first release that keeps the layer; 3.6 has had it from the start.
const FIXED: [u64; 3] = [3, 5, 36];

/// A cluster with this storage version has no member of 3.5.
const STORAGE_FIXED: [u64; 3] = [3, 6, 0];

/// Names the members that may have the defect. One whose version no endpoint reports is among them.
pub(super) fn affected_members(member: &Member, flags: &member::Flags) -> Result<Vec<String>> {
    if is_at_least(&source::status(member)?.storage_version, STORAGE_FIXED) {
        return Ok(Vec::new());
    }
    let mut versions = BTreeMap::new();
    let mut endpoints = Endpoints::new(flags);
    for _ in &flags.target()?.endpoints {
        if let Ok(status) = endpoints.connect().and_then(|other| source::status(&other)) {
            versions.extend(status.header.map(|header| (header.member_id, status.version)));
        }
    }
    let members = source::members(member)?.into_iter();
    Ok(members.filter_map(|listed| describe(listed.id, versions.get(&listed.id))).collect())
}

/// What the alarm would do to these members.
pub(super) fn consequence(members: &[String]) -> String {
    format!(
        "the source has auth, and etcd before 3.5.36 checks no permissions of writes while it has an alarm, so a client without a login can change it ({})",
        members.join("; ")
    )
}

fn describe(id: u64, version: Option<&String>) -> Option<String> {
    match version {
        Some(version) if is_at_least(version, FIXED) => None,
        Some(version) => Some(format!("member {id:x} runs {}", version.escape_debug())),
        None => Some(format!("member {id:x} is not reached through --endpoints")),
    }
}

/// A text that is no version is below all.
fn is_at_least(version: &str, least: [u64; 3]) -> bool {
    let numbers =
        version.split(['.', '-', '+']).take(3).map_while(|number| number.parse::<u64>().ok());
    numbers.ge(least)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_member_that_is_known_to_have_the_fix_is_not_affected() {
        let is_affected = |version: &str| describe(1, Some(&version.to_owned())).is_some();
        for version in ["3.4.40", "3.5.4", "3.5.35", "3.5", "", "next"] {
            assert!(is_affected(version), "{version}");
        }
        for version in ["3.5.36", "3.5.100", "3.6.0-rc.1", "3.7.3", "3.10.0"] {
            assert!(!is_affected(version), "{version}");
        }
        assert!(describe(1, None).is_some());
    }
}
