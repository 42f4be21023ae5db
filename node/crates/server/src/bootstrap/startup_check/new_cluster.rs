//! Whether a member can start a new cluster, or one that is already starting.

use membership::{Member as MemberInfo, Membership};
use rafthttp::ClusterId;

use super::members::{Error, bootstrapped, check_name, endpoints, list, own};
use super::requests::ClusterReport;
use crate::bootstrap::Start;
use crate::config;

/// Decides whether this member can start a new cluster, or a member of it that is already starting.
pub(super) fn decide_new(
    config: &config::Cluster,
    mut membership: Membership,
    reports: &[ClusterReport],
) -> Result<Start, Error> {
    let (id, own_urls) = own(config, &membership);
    let ours = ClusterId(membership.cluster_id());
    for ClusterReport { url, result, .. } in reports {
        let Ok((theirs, members)) = result else {
            continue;
        };
        let same_id = members.iter().find(|member| member.id == id);
        let has_run = |member: &MemberInfo| !member.client_urls.is_empty();
        if *theirs != ours && config.initial_cluster_token_given && !same_id.is_some_and(has_run) {
            // As in etcd, a new cluster may replace the members of another one in place.
            tracing::warn!(
                cluster_id = %ours,
                running_cluster_id = %theirs,
                peer_url = url,
                initial_cluster_token = config.initial_cluster_token,
                "a peer in --initial-cluster belongs to another cluster; this member starts the new cluster of its --initial-cluster-token"
            );
            continue;
        }
        let same_url = || members.iter().find(|member| member.peer_urls == own_urls);
        // The names do not show whether a member has run: the first members have them from the
        // flags.
        if let Some(member) = same_id.or_else(same_url)
            && has_run(member)
        {
            return Err(bootstrapped(config, member.id, url));
        }
        let name = &config.name;
        let token = &config.initial_cluster_token;
        let endpoints = endpoints(members);
        let urls = own_urls.join(",");
        if *theirs == ours {
            check_name(config, id, url, members)?;
            if same_id.is_none() {
                return Err(Error::Other(format!(
                    "member {id} ({name}) was removed from cluster {ours}: {url} no longer lists it, and its ID cannot be used again. Add it as a new member: `etcdctl{endpoints} member add {name} --peer-urls={urls}`, then start it with --initial-cluster-state=existing"
                )));
            }
        } else if Membership::of_remote(theirs.0, members.clone()).peer_urls()
            == membership.peer_urls()
        {
            return Err(Error::Other(format!(
                "cluster ID mismatch: {url} belongs to cluster {theirs}, whose members have the peer URLs of --initial-cluster, but with --initial-cluster-token={token} their cluster ID would be {ours}: use the token of the other members; if they were added one by one, start this member with --initial-cluster-state=existing"
            )));
        } else {
            let members = list(members);
            return Err(Error::Other(format!(
                "{url} already belongs to cluster {theirs} with the members {members}; --initial-cluster-state=new would create another cluster, {ours}. To join it: `etcdctl{endpoints} member add {name} --peer-urls={urls}`, then start with --initial-cluster-state=existing and its members in --initial-cluster"
            )));
        }
    }
    membership.set_ids(id, ours.0);
    Ok(Start::New(membership))
}

#[cfg(test)]
mod tests {
    use super::*;
    use raftpb::MemberId;

    /// The report of a running cluster whose members have the URLs of `--initial-cluster` and
    /// client URLs.
    fn running(config: &config::Cluster, token: &str) -> ClusterReport {
        let by_name = config.peer_urls_by_name();
        let mut running = Membership::seed(&by_name, token, 1).expect("two members");
        let cluster = ClusterId(running.cluster_id());
        running.set_ids(MemberId(1), cluster.0);
        let members = running
            .members()
            .cloned()
            .map(|member| MemberInfo { client_urls: vec!["http://c:2379".to_owned()], ..member });
        ClusterReport {
            name: "b".to_owned(),
            url: "http://b:2380".to_owned(),
            result: Ok((cluster, members.collect())),
        }
    }

    #[test]
    fn an_explicit_token_starts_a_new_cluster_in_place_of_another_one() {
        let mut config = config::Cluster {
            name: "a".to_owned(),
            initial_cluster: vec![
                ("a".to_owned(), "http://a:2380".to_owned()),
                ("b".to_owned(), "http://b:2380".to_owned()),
            ],
            ..config::Cluster::default()
        };
        let decide = |config: &config::Cluster, running: ClusterReport| {
            let by_name = config.peer_urls_by_name();
            let token = &config.initial_cluster_token;
            let membership = Membership::seed(&by_name, token, 1).expect("two members");
            decide_new(config, membership, &[running])
        };
        // Without an explicit token, this member may have lost its disk.
        let refused = decide(&config, running(&config, "old"));
        assert!(matches!(refused, Err(Error::Bootstrapped(_))), "{refused:?}");

        config.initial_cluster_token_given = true;
        let started = decide(&config, running(&config, "old"));
        assert!(matches!(started, Ok(Start::New(_))), "{started:?}");
        // A member with the computed ID has already run.
        let refused = decide(&config, running(&config, &config.initial_cluster_token));
        assert!(matches!(refused, Err(Error::Bootstrapped(_))), "{refused:?}");
    }
}
