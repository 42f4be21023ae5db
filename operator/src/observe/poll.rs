//! Polls the members of a cluster: requests the status of each one, and the member list.

mod endpoints;
mod etcd;

use std::collections::BTreeMap;
use std::time::Instant;

use kube::ResourceExt as _;

use crate::cluster::objects::ClusterObjects;
use crate::cluster::responses::{
    MemberResponses, client_url, cluster_id, etcd_key, member_id, revision,
};
use crate::context::Scope;
use crate::member_client::{MemberStatus, Silence};

/// Requests the status of all members that have an object or take part in a migration, and the
/// member list.
pub(crate) async fn poll_members(scope: &Scope<'_>, objects: &ClusterObjects) -> MemberResponses {
    let template = &scope.context.settings.member_host;
    let mut urls: Vec<(String, String)> = objects
        .members
        .iter()
        // The member's name would lead to a process of another cluster.
        .filter(|member| !objects.has_former_pod(member))
        .map(|member| {
            let name = member.name_any();
            let url = client_url(template, objects, &name);
            (name, url)
        })
        .collect();
    let own_urls: Vec<String> = urls.iter().map(|(_, url)| url.clone()).collect();
    let etcd = etcd::find(scope, objects, &own_urls).await;
    let members = &scope.members().and_etcd(&etcd.urls);
    let at = Instant::now();
    let ask = |chosen: Vec<(String, String)>| async move {
        let asked =
            chosen.into_iter().map(|(name, url)| async move { (name, members.ask(&url).await) });
        futures::future::join_all(asked).await
    };
    let of_etcd = etcd.urls.iter().map(|url| (url.clone(), url.clone()));
    let selected = objects.migration.endpoints.values().flatten().flatten();
    let endpoints = endpoints::identify(members, selected, &etcd, &urls);
    let (own, of_etcd, by_address) =
        futures::join!(ask(urls.clone()), ask(of_etcd.collect()), endpoints);
    let mut by_member = BTreeMap::new();
    let mut denied = Vec::new();
    for (name, response) in own {
        match response {
            Ok(response) => drop(by_member.insert(name, response)),
            Err(Silence::Denied) => denied.push(name),
            Err(Silence::Unreachable) => {}
        }
    }
    for (url, response) in of_etcd {
        let Ok(response) = response else { continue };
        let id = member_id(&response);
        let key = etcd_key(member_id(&response));
        let is_listed = cluster_id(&response) == etcd.cluster_id && etcd.ids.contains(&id);
        if is_listed && !by_member.contains_key(&key) {
            urls.push((key.clone(), url));
            by_member.insert(key, response);
        }
    }
    let url_of =
        |name: &str| urls.iter().find(|(known, _)| known == name).map(|(_, url)| url.clone());
    let leader = leader(&by_member);
    let leader_url = leader.as_deref().and_then(url_of);
    // If an unknown member leads, or the leader did not respond, its commit index is at least the
    // highest known one. With 0 every member would count as caught up.
    let committed = match leader.as_ref().and_then(|name| by_member.get(name)) {
        Some(leader) => leader.status.raft_index,
        None => {
            let indexes = by_member.values().map(|response| response.status.raft_index);
            indexes.max().unwrap_or_default()
        }
    };
    // A member that responded before the leader may only seem to be behind.
    let behind: Vec<_> = urls
        .iter()
        .filter(|(name, _)| {
            by_member.get(name).is_some_and(|response| response.status.raft_index < committed)
        })
        .cloned()
        .collect();
    for (name, again) in ask(behind).await {
        // A load balancer may lead to another member now.
        let known = by_member.get(&name).map(member_id);
        if let Some(again) = again.ok().filter(|again| Some(member_id(again)) == known) {
            by_member.insert(name, again);
        }
    }
    let reader_url = reader(&by_member, leader.as_deref()).and_then(url_of);
    let mut member_list = None;
    let mut compacted = 0;
    if let Some(url) = &reader_url {
        member_list = members.member_list(url).await;
        let revision = revision(&by_member);
        if member_list.as_ref().is_some_and(|member_list| !member_list.alarms.is_empty())
            && members.is_compacted(url, revision - 1).await
        {
            compacted = revision;
        }
    }
    let mut alarms = member_list.iter().flat_map(|list| &list.alarms);
    let is_full = alarms.any(|alarm| alarm.alarm() == api::etcdserverpb::AlarmType::Nospace);
    let largest_prefixes = match &reader_url {
        Some(url) if is_full => members.largest_prefixes(url).await,
        _ => None,
    };
    MemberResponses {
        largest_prefixes,
        at: Some(at),
        by_member,
        urls: urls.into_iter().collect(),
        denied,
        etcd_ids: etcd.ids,
        etcd_urls: etcd.urls,
        by_address,
        member_list,
        leader_url,
        committed,
        compacted,
    }
}

/// The member that is asked for the linearizable list and the alarms. Any member can serve them, and
/// a sick leader may not: it rejects the calls until it has handed over.
fn reader<'a>(
    by_member: &'a BTreeMap<String, MemberStatus>,
    leader: Option<&'a str>,
) -> Option<&'a str> {
    let candidates = by_member.iter().map(|(name, response)| (name.as_str(), response));
    let serving = candidates.filter(|(_, response)| response.served);
    let best = serving.min_by_key(|(name, response)| (!response.is_good(), Some(*name) != leader));
    best.map(|(name, _)| name).or(leader)
}

/// The member that reports itself as the leader; of several, the one with the highest term.
fn leader(by_member: &BTreeMap<String, MemberStatus>) -> Option<String> {
    by_member
        .iter()
        .filter(|(_, response)| {
            let id = member_id(response);
            id != 0 && response.status.leader == id
        })
        .max_by_key(|(_, response)| response.status.raft_term)
        .map(|(name, _)| name.clone())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::Fixture;

    #[test]
    fn the_list_is_read_from_the_leader_unless_it_is_sick() {
        let mut by_member = Fixture::settled_with(3).responses().by_member;
        assert_eq!(reader(&by_member, Some("a-1")), Some("a-1"));
        let leader = by_member.get_mut("a-1").expect("a member");
        leader.status.errors.push("DiskHangs: for 2 s".to_owned());
        assert_eq!(reader(&by_member, Some("a-1")), Some("a-0"));
        by_member.values_mut().for_each(|response| response.served = false);
        assert_eq!(reader(&by_member, Some("a-1")), Some("a-1"));
    }
}
