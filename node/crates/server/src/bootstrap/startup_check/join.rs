//! Whether a member can join a running cluster: its flags agree with the members, and its version
//! with the cluster version.

use std::collections::BTreeMap;
use std::time::Duration;

use membership::newer::{self, SERIES_MAX};
use membership::{Member as MemberInfo, Membership, Version, format_initial_cluster};
use rafthttp::{ClusterId, PeerClient, Versions};
use raftpb::MemberId;
use tokio::task::JoinSet;

use super::members::{
    Error, bootstrapped, check_learners, check_name, endpoints, list, own, same_urls,
};
use super::old_members::{check_peer_version, is_old_cluster};
use super::requests::{ClusterReport, TIME_LIMIT};
use crate::config::{self, MIN_CLUSTER_VERSION};

/// The pause between two requests to a cluster that has not decided its version yet.
const VERSION_PAUSE: Duration = Duration::from_millis(200);

/// A larger difference of the clocks is logged. The probes of peers use the same limit.
const CLOCK_DRIFT_WARN_MS: u64 = 1000;

pub(super) fn decide_join(
    config: &config::Cluster,
    membership: Membership,
    reports: &[ClusterReport],
) -> Result<Membership, Error> {
    let (_, own_urls) = own(config, &membership);
    let mut responses = Vec::new();
    let mut failures = Vec::new();
    for ClusterReport { name, url, result } in reports {
        match result {
            Ok((cluster, members)) => responses.push((url, *cluster, members)),
            Err(error) => failures.push(format!("{name}: {error}")),
        }
    }
    let Some(&(one, cluster, _)) = responses.first() else {
        return Err(Error::Other(format!(
            "cannot fetch cluster info from peer urls: could not retrieve cluster information from the given URLs. {}: start one of them, or correct their URLs in --initial-cluster",
            failures.join("; ")
        )));
    };
    for failure in failures {
        tracing::warn!(failure, "a peer did not return the members of the cluster");
    }
    if let Some(&(other, other_cluster, _)) = responses.iter().find(|report| report.1 != cluster) {
        return Err(Error::Other(format!(
            "the peers in --initial-cluster belong to two clusters: {one} to {cluster}, {other} to {other_cluster}: remove the peers of the cluster that this member must not join"
        )));
    }
    // A member that is behind may not know the new one yet, so one matching response is enough. One
    // response that this member has run before is enough to reject the start.
    let mut first_error = None;
    let mut joined = None;
    for &(url, _, members) in &responses {
        match adopt(config, &membership, url, cluster, members, &own_urls) {
            Err(error @ Error::Bootstrapped(_)) if !knows_only_flags(url, members, &own_urls) => {
                return Err(error);
            }
            Err(error) => {
                first_error.get_or_insert(error);
            }
            Ok(membership) => joined = Some(membership),
        }
    }
    joined.ok_or_else(|| first_error.expect("there was a response, and none matched"))
}

/// Whether the peer at `url` has not caught up with its cluster, and so may have the name of this
/// member only from its own `--initial-cluster`. Client URLs come only from the log.
fn knows_only_flags(url: &str, members: &[MemberInfo], own_urls: &[String]) -> bool {
    let is_unpublished = |member: &&MemberInfo| member.client_urls.is_empty();
    let mut unpublished = members.iter().filter(is_unpublished).map(|member| &member.peer_urls);
    unpublished.clone().any(|urls| urls.iter().any(|other| other == url))
        && unpublished.any(|urls| same_urls(urls, own_urls).unwrap_or(false))
}

/// Returns the membership of the joining member according to the response of one peer.
fn adopt(
    config: &config::Cluster,
    membership: &Membership,
    url: &str,
    cluster: ClusterId,
    members: &[MemberInfo],
    own_urls: &[String],
) -> Result<Membership, Error> {
    let running = Membership::of_remote(cluster.0, members.to_vec());
    let is_own = |member: &MemberInfo| same_urls(&member.peer_urls, own_urls).unwrap_or(false);
    let Some(listed) = members.iter().find(|member| is_own(member)) else {
        let name = &config.name;
        let urls = own_urls.join(",");
        let endpoints = endpoints(members);
        let members = list(members);
        return Err(Error::Other(format!(
            "error validating peerURLs: cluster {cluster} has no member with the peer URLs {urls}; it has {members}. Add this one first: `etcdctl{endpoints} member add {name} --peer-urls={urls}`"
        )));
    };
    if membership::is_started(listed) {
        return Err(bootstrapped(config, listed.id, url));
    }
    check_name(config, listed.id, url, members)?;
    let mut membership = membership.clone();
    let mut same = |a: &[String], b: &[String]| same_urls(a, b).map_err(|error| error.to_string());
    let right = || right_initial_cluster(config, listed.id, members);
    match membership::adopt_ids(&mut membership, &running, &mut same) {
        Ok(()) => {}
        Err(membership::Error::CountUnequal { local, remote }) => {
            let right = right();
            return Err(Error::Other(format!(
                "error validating peerURLs: member count is unequal: {local} in --initial-cluster, {remote} in the running cluster {cluster}: start this member with --initial-cluster={right}"
            )));
        }
        Err(membership::Error::NoMatch { id, urls, reason }) => {
            let urls = urls.join(",");
            let right = right();
            let reason = match reason.as_str() {
                "<nil>" => String::new(),
                reason => format!(", {reason}"),
            };
            return Err(Error::Other(format!(
                "error validating peerURLs: unmatched member while checking PeerURLs: no match found for existing member {id} ({urls}){reason}: start this member with --initial-cluster={right}"
            )));
        }
        Err(error) => return Err(error.into()),
    }
    check_learners(config, members.iter())?;
    membership.set_ids(listed.id, cluster.0);
    Ok(membership)
}

/// Checks the cluster version before a join, as etcd does: this program must support every version
/// that a member reports, and one member must report a version. A new cluster has time to decide
/// it.
pub(super) async fn check_versions(
    peer_client: &PeerClient,
    others: &[(String, String)],
    time_limit: Duration,
) -> Result<(), Error> {
    let deadline = tokio::time::Instant::now() + time_limit;
    loop {
        let mut requests = JoinSet::new();
        for (_, url) in others.iter().cloned() {
            let peer_client = peer_client.clone();
            requests.spawn(async move {
                let urls = [url];
                let versions = peer_client.version(&urls).await;
                let downgrade = peer_client.downgrade_enabled(&urls).await.unwrap_or(false);
                let [url] = urls;
                (url, versions, downgrade)
            });
        }
        let mut responses = requests.join_all().await;
        responses.sort_by(|a, b| a.0.cmp(&b.0));
        let downgrade = responses.iter().any(|(_, _, enabled)| *enabled);
        let mut known = false;
        let mut without = Vec::new();
        for (url, versions, _) in &responses {
            if let Ok(versions) = versions {
                check_peer_version(url, &versions.server)?;
            }
            match versions {
                Ok(Versions { cluster, .. }) => match cluster.parse::<Version>() {
                    Ok(version) => {
                        if is_old_cluster(&version) {
                            check_peer_version(url, cluster)?;
                        }
                        known = true;
                        check_version(url, &version, downgrade)?;
                    }
                    Err(_) => without.push(format!("{url}: {cluster}")),
                },
                Err(error) => without.push(format!("{url}: {error}")),
            }
        }
        if known {
            return Ok(());
        }
        if tokio::time::Instant::now() + VERSION_PAUSE > deadline {
            return Err(Error::Other(format!(
                "incompatible with current running cluster: no member has a cluster version ({}): wait until the cluster has a leader, and start this member again",
                without.join("; ")
            )));
        }
        tokio::time::sleep(VERSION_PAUSE).await;
    }
}

/// Checks a cluster version as etcd's `allowedVersionRange` does, but for one case: during a
/// downgrade, etcd joins a cluster that still has the next minor version, and then stops at its log.
fn check_version(url: &str, version: &Version, downgrade: bool) -> Result<(), Error> {
    let lowest = MIN_CLUSTER_VERSION.parse::<Version>()?;
    if *version < lowest || *version > SERIES_MAX {
        let remedy = if *version < lowest {
            "use a program of the cluster's version".to_owned()
        } else {
            // etcd changes the cluster version only while all members respond.
            format!("remove this member from the cluster, then {}", newer::way_back(version))
        };
        return Err(Error::Other(format!(
            "incompatible with current running cluster: the cluster version of {url} is {version}, but this program supports {lowest} to {SERIES_MAX}: {remedy}"
        )));
    }
    if downgrade {
        return Err(Error::Other(format!(
            "incompatible with current running cluster: a downgrade is enabled, during which no member can join {url}: run `etcdctl downgrade cancel`, and start this member again"
        )));
    }
    Ok(())
}

/// Logs clocks that differ. As in etcd, the member starts nevertheless, but leases and certificates
/// may expire at the wrong time.
pub(super) async fn warn_of_clocks(peer_client: &PeerClient, reports: &[ClusterReport]) {
    let peer_client = peer_client.within(TIME_LIMIT);
    for report in reports.iter().filter(|report| report.result.is_ok()) {
        if let Ok(drift_ms) = peer_client.clock_drift_ms(&report.url).await
            && drift_ms.unsigned_abs() > CLOCK_DRIFT_WARN_MS
        {
            tracing::warn!(
                "the clock of {} ({}) is {drift_ms} ms ahead of this one: set the clocks of both hosts (`timedatectl`)",
                report.url,
                report.name
            );
        }
    }
}

/// The value of `--initial-cluster` with which this member can join.
fn right_initial_cluster(
    config: &config::Cluster,
    own: MemberId,
    members: &[MemberInfo],
) -> String {
    let mut by_name = BTreeMap::new();
    for member in members {
        let name = match member.name.as_str() {
            _ if member.id == own => config.name.clone(),
            // A member that has not started has no name yet, and any name is accepted.
            "" => member.id.to_string(),
            name => name.to_owned(),
        };
        by_name.insert(name, member.peer_urls.clone());
    }
    format_initial_cluster(&by_name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_peer_that_is_joining_too_does_not_prove_an_earlier_start() {
        let url = |id: u64| format!("http://10.0.0.{id}:2380");
        let member = |id, name: &str, is_published: bool| MemberInfo {
            id: MemberId(id),
            name: name.to_owned(),
            peer_urls: vec![url(id)],
            client_urls: Vec::from_iter(is_published.then(|| url(id))),
            ..MemberInfo::default()
        };
        let report = |id, members: &[MemberInfo]| ClusterReport {
            name: format!("n{id}"),
            url: url(id),
            result: Ok((ClusterId(7), members.to_vec())),
        };
        let flags = [member(1, "n1", false), member(2, "n2", false), member(3, "n3", false)];
        let config = config::Cluster { name: "n2".into(), ..config::Cluster::default() };
        let join = |reports: &[ClusterReport]| {
            decide_join(&config, Membership::of_remote(0, flags.to_vec()), reports).map(drop)
        };
        let running = [member(1, "n1", true), member(2, "", false), member(3, "", false)];
        assert!(join(&[report(1, &running), report(3, &flags)]).is_ok());
        assert!(matches!(join(&[report(3, &flags)]), Err(Error::Bootstrapped(_))));
        // n1 is behind, and n3 has the entry with which this member has published itself.
        let later = [member(1, "n1", true), member(2, "n2", true), member(3, "n3", false)];
        let refused = join(&[report(1, &running), report(3, &later)]);
        assert!(matches!(refused, Err(Error::Bootstrapped(_))));
    }

    /// Tests both ends of the range, also during a downgrade.
    #[test]
    fn clusters_of_these_versions_are_compatible() {
        let ours = SERIES_MAX;
        let minor = |minor| Version::new(ours.major, minor);
        let lowest: Version = MIN_CLUSTER_VERSION.parse().expect("our own");
        let too_old = Version::new(lowest.major - 1, 9);
        for (version, downgrade, served) in [
            (ours.clone(), false, true),
            (lowest.clone(), false, true),
            (minor(ours.minor + 1), false, false),
            (too_old.clone(), false, false),
            // The member would receive the log or the database of that version.
            (minor(ours.minor + 1), true, false),
            (ours.clone(), true, false),
            (minor(ours.minor + 2), true, false),
            (too_old, true, false),
        ] {
            let answer = check_version("http://a:2380", &version, downgrade);
            assert_eq!(answer.is_ok(), served, "{version} {downgrade}: {answer:?}");
        }
        let text = check_version("http://a:2380", &minor(ours.minor + 1), false)
            .expect_err("too new")
            .to_string();
        let range = format!(
            "the cluster version of http://a:2380 is {}, but this program supports {lowest} to {ours}",
            minor(ours.minor + 1)
        );
        assert!(text.contains(&range), "{text}");
    }
}
