//! Finds the members of etcd during a migration, and the URLs at which to poll them.

use api::etcdserverpb as pb;
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;

use crate::cluster::objects::ClusterObjects;
use crate::cluster::responses::peer_url;
use crate::context::Scope;
use crate::member_client::Members;

/// Client URLs that are taken from one entry of a member list, which is data from the network.
const URLS_OF_MEMBER_MAX: usize = 3;

/// The name and the client URLs of a member.
type Advertised<'a> = (&'a str, &'a [String]);

#[derive(Default)]
pub(super) struct Etcd {
    /// Responses with another ID do not count.
    pub cluster_id: u64,
    /// The members without an object.
    pub ids: Vec<u64>,
    /// First the URLs that only one member has, then those that may be load balancers.
    pub urls: Vec<String>,
    /// The name of each member, with those of `urls` that only it has.
    pub members: Vec<(String, Vec<String>)>,
}

/// `own`: the client URLs of the operator's members.
pub(super) async fn find(scope: &Scope<'_>, objects: &ClusterObjects, own: &[String]) -> Etcd {
    let cluster = &objects.cluster;
    let cluster_id = objects.etcd_cluster_id().filter(|_| objects.migration.rival.is_none());
    // After the migration, only a member that has added itself again is polled.
    let is_listed = cluster.is_mixed() || objects.awaits_source();
    let endpoints = cluster.migration_source().filter(|_| is_listed);
    let endpoints = endpoints.map_or(&[][..], |source| &source.endpoints);
    let record = cluster.migration_record().filter(|_| cluster.is_mixed());
    let recorded = record.iter().flat_map(|record| &record.members);
    let recorded: Vec<Advertised<'_>> =
        recorded.map(|member| (&member.name[..], &member.client_urls[..])).collect();
    let allowed = |advertised: &[Advertised<'_>]| -> Vec<String> {
        let of_members: Vec<&[String]> = advertised.iter().map(|(_, urls)| *urls).collect();
        let urls = urls(&of_members, endpoints).into_iter();
        urls.filter_map(|url| objects.etcd_url(&url)).collect()
    };
    let by_name = |advertised: &[Advertised<'_>]| -> Vec<(String, Vec<String>)> {
        let polled = allowed(advertised);
        let members = advertised.iter().map(|(name, urls)| {
            let holders = |url| advertised.iter().filter(|(_, urls)| urls.contains(url)).count();
            let own = urls.iter().filter(|url| holders(url) == 1);
            let own = own.filter_map(|url| objects.etcd_url(url));
            ((*name).to_owned(), own.filter(|url| polled.contains(url)).collect())
        });
        members.collect()
    };
    let known = match cluster_id {
        Some(_) => allowed(&recorded),
        None => Vec::new(),
    };
    let all = [own, &known].concat();
    let members = scope.members().and_etcd(&known);
    if let Some(login) = members.login() {
        login.set_urls(all);
    }
    let Some(cluster_id) = cluster_id else {
        return Etcd::default();
    };
    // An empty cluster that a chart starts in the place of the source has the same IDs, so the
    // operator's members decide while they have a quorum.
    let mut listed = first_list(&members, own, cluster_id).await;
    if listed.is_none() {
        listed = first_list(&members, &known, cluster_id).await;
    }
    let Some(mut listed) = listed else {
        let ids = record.iter().flat_map(|record| &record.members);
        return Etcd {
            cluster_id,
            ids: ids.filter_map(|member| member.member_id.as_ref()?.number().ok()).collect(),
            urls: known,
            members: by_name(&recorded),
        };
    };
    let template = &scope.context.settings.member_host;
    let rest = |url: &str| url.split_once("://").map(|(_, rest)| rest.to_owned());
    let own_peers = objects.members.iter();
    let own_peers: Vec<_> =
        own_peers.map(|name| rest(&peer_url(template, cluster, name, None))).collect();
    listed.retain(|member| !member.peer_urls.iter().any(|url| own_peers.contains(&rest(url))));
    let advertised: Vec<Advertised<'_>> =
        listed.iter().map(|member| (&member.name[..], &member.client_urls[..])).collect();
    Etcd {
        cluster_id,
        ids: listed.iter().map(|member| member.id).collect(),
        urls: allowed(&advertised),
        members: by_name(&advertised),
    }
}

/// The members according to the first member that has a quorum.
async fn first_list(
    members: &Members,
    urls: &[String],
    cluster_id: u64,
) -> Option<Vec<pb::Member>> {
    let mut lists: FuturesUnordered<_> = urls.iter().map(|url| members.members(url)).collect();
    while let Some(list) = lists.next().await {
        if let Some(list) =
            list.filter(|list| list.header.iter().any(|header| header.cluster_id == cluster_id))
        {
            return Some(list.members);
        }
    }
    None
}

/// A token from a port with TLS is not sent to one without.
fn urls(of_members: &[&[String]], endpoints: &[String]) -> Vec<String> {
    let is_tls = |url: &String| url.starts_with("https:");
    let needs_tls = !endpoints.is_empty() && endpoints.iter().all(is_tls);
    let is_own = |url: &&String| of_members.iter().filter(|urls| urls.contains(url)).count() == 1;
    let own = of_members.iter().flat_map(|urls| {
        let usable = urls.iter().filter(is_own).filter(|url| is_tls(url) || !needs_tls);
        usable.take(URLS_OF_MEMBER_MAX)
    });
    let mut urls: Vec<String> = own.cloned().collect();
    let others: Vec<String> =
        endpoints.iter().filter(|endpoint| !urls.contains(endpoint)).cloned().collect();
    urls.extend(others);
    urls
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shared_url_is_polled_only_as_an_endpoint_and_tls_is_kept() {
        let list =
            |urls: &[&str]| -> Vec<String> { urls.iter().map(|url| (*url).to_owned()).collect() };
        let a = list(&["https://a:1", "https://service:1", "http://a:2"]);
        let b = list(&["https://service:1", "https://b:1"]);
        let found = |endpoints| urls(&[&a, &b], &list(endpoints));
        assert_eq!(
            found(&["https://service:1"]),
            ["https://a:1", "https://b:1", "https://service:1"]
        );
        assert_eq!(found(&["http://a:2"]), ["https://a:1", "http://a:2", "https://b:1"]);
    }
}
