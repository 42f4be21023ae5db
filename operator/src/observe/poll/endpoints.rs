//! Asks the Pods that the Services of a migration select on the side of etcd for their IDs.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

use crd::url_host;
use futures::future::join_all;

use super::etcd::Etcd;
use crate::cluster::migration::Endpoint;
use crate::cluster::responses::Identity;
use crate::member_client::{ASK, Members};

/// `own`: the names and the client URLs of the operator's members, which a selector may select too.
pub(super) async fn identify<'a>(
    members: &Members,
    endpoints: impl Iterator<Item = &'a Endpoint>,
    etcd: &Etcd,
    own: &[(String, String)],
) -> BTreeMap<SocketAddr, Identity> {
    let endpoints: BTreeMap<SocketAddr, &Endpoint> =
        endpoints.map(|endpoint| (endpoint.address, endpoint)).collect();
    let mut asked = Vec::new();
    for (address, endpoint) in endpoints {
        let Some(url) = url(address, &etcd.urls) else { continue };
        asked.push(async move {
            let hosts = hosts(endpoint, &etcd.urls);
            (address, members.identify(&url, &hosts, member_url(endpoint, etcd, own)).await)
        });
    }
    join_all(asked).await.into_iter().collect()
}

/// `etcd_urls` show whether a port has TLS.
fn url(address: SocketAddr, etcd_urls: &[String]) -> Option<String> {
    let port = format!(":{}", address.port());
    let similar = etcd_urls.iter().find(|url| url.ends_with(&port)).or(etcd_urls.first())?;
    let (scheme, _) = similar.split_once("://")?;
    Some(format!("{scheme}://{address}"))
}

/// The hosts of which a member's certificate has one, the most likely first. Few have an IP address.
fn hosts(endpoint: &Endpoint, etcd_urls: &[String]) -> Vec<String> {
    let mut hosts: Vec<String> = etcd_urls.iter().map(|url| url_host(url).to_owned()).collect();
    hosts.sort_by_key(|host| host.split('.').next() != Some(&endpoint.pod));
    hosts.push(endpoint.address.ip().to_string());
    hosts
}

/// The URL of the member whose token the Pod may get: the Pod has its name or its IP address.
async fn member_url<'a>(
    endpoint: &Endpoint,
    etcd: &'a Etcd,
    own: &'a [(String, String)],
) -> Option<&'a str> {
    if let Some((_, url)) = own.iter().find(|(name, _)| *name == endpoint.pod) {
        return Some(url);
    }
    if let Some((_, urls)) = etcd.members.iter().find(|(name, _)| *name == endpoint.pod) {
        return urls.first().or(etcd.urls.first()).map(String::as_str);
    }
    let mut lookups = Vec::new();
    for url in etcd.members.iter().flat_map(|(_, urls)| urls) {
        lookups.push(async move {
            resolves_to(url, endpoint.address.ip()).await.then_some(url.as_str())
        });
    }
    join_all(lookups).await.into_iter().flatten().next()
}

async fn resolves_to(url: &str, ip: IpAddr) -> bool {
    let lookup = tokio::time::timeout(ASK, tokio::net::lookup_host((url_host(url), 0))).await;
    lookup.into_iter().flatten().flatten().any(|address| address.ip() == ip)
}
