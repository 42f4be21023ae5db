//! DNS discovery: one SRV record for each member.
//!
//! ```text
//!   _etcd-server-ssl._tcp.DOMAIN   members with https peer URLs
//!   _etcd-server._tcp.DOMAIN       members with http peer URLs
//! ```
//!
//! The records have no names of members. This member finds itself by its address, and names the
//! others after their hosts until they publish their names. Member IDs depend only on the URLs.

use std::net::SocketAddr;

use dns::Target;
use tokio::net::lookup_host;

use crate::{Error, Own, Peer};

/// The services with the schemes of their URLs.
const SERVICES: [(&str, &str); 2] = [("etcd-server-ssl", "https"), ("etcd-server", "http")];

/// `--discovery-srv*`
#[derive(Debug, Clone)]
pub struct Config {
    /// `--discovery-srv`
    pub domain: String,
    /// `--discovery-srv-name`; may be empty
    pub service_name: String,
}

impl Config {
    /// The name of the SRV records of a service.
    fn record_name(&self, service: &str) -> String {
        let suffix = match self.service_name.as_str() {
            "" => String::new(),
            name => format!("-{name}"),
        };
        format!("_{service}{suffix}._tcp.{}", self.domain)
    }
}

/// A host and port with its addresses.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Resolved {
    /// `scheme://host:port`
    url: String,
    addresses: Vec<SocketAddr>,
}

impl Resolved {
    fn is_same_host(&self, other: &Resolved) -> bool {
        self.addresses.iter().any(|address| other.addresses.contains(address))
    }

    fn scheme(&self) -> &str {
        self.url.split_once("://").map_or("", |(scheme, _)| scheme)
    }
}

/// Looks up the members of the cluster.
///
/// # Errors
/// There are no records, one of their hosts cannot be resolved, or this member is not among them.
pub async fn lookup(config: &Config, own: Own<'_>) -> Result<Vec<Peer>, Error> {
    let mut advertised = Vec::new();
    for url in own.peer_urls {
        advertised.push(resolve(url.clone()).await?);
    }
    let mut members = Vec::new();
    let mut reasons = Vec::new();
    for (service, scheme) in SERVICES {
        let name = config.record_name(service);
        match dns::lookup_srv(&name).await {
            Ok(targets) => {
                let mut found = Vec::new();
                for Target { host, port } in targets {
                    found.push(resolve(format!("{scheme}://{host}:{port}")).await?);
                }
                match check_schemes(&found, &advertised) {
                    Ok(()) => members.extend(found),
                    Err(reason) => reasons.push(format!(
                        "bootstrap from DNS for {name} has scheme mismatch: {reason}"
                    )),
                }
            }
            Err(reason) => {
                reasons.push(format!("error querying DNS SRV records for {name}: {reason}"))
            }
        }
    }
    for reason in &reasons {
        tracing::info!(discovery_srv = config.domain, "{reason}");
    }
    if members.is_empty() {
        let name = config.record_name("etcd-server");
        return Err(Error::srv(&format!(
            "{}: add one SRV record for each member, and check them with `dig SRV {name}`",
            reasons.join("; ")
        )));
    }
    let peers = name_members(own.name, &members, &advertised)?;
    for peer in &peers {
        tracing::info!(
            node = format!("{}={}", peer.name, peer.url),
            "got bootstrap from DNS for etcd-server"
        );
    }
    Ok(peers)
}

/// Resolves the host of a URL.
async fn resolve(url: String) -> Result<Resolved, Error> {
    let (_, host_port) = url.split_once("://").unwrap_or(("", &url));
    let addresses = match lookup_host(host_port).await {
        Ok(addresses) => addresses.collect(),
        Err(error) => {
            let host = host_port.rsplit_once(':').map_or(host_port, |(host, _)| host);
            return Err(Error::srv(&format!(
                "failed to resolve {url}: {error}: check the name (`getent hosts {host}`) and its records in the DNS"
            )));
        }
    };
    Ok(Resolved { url, addresses })
}

/// Checks that the records of a service do not list this member with another scheme than the one
/// that it advertises. Such records are for a cluster with other URLs.
fn check_schemes(found: &[Resolved], advertised: &[Resolved]) -> Result<(), String> {
    for member in found {
        let same_host: Vec<&Resolved> =
            advertised.iter().filter(|own| member.is_same_host(own)).collect();
        if let Some(own) = same_host.first()
            && same_host.iter().all(|own| own.scheme() != member.scheme())
        {
            return Err(format!(
                "{} is this member, which has --initial-advertise-peer-urls={}",
                member.url, own.url
            ));
        }
    }
    Ok(())
}

/// Gives this member its name, and the others `host:port`. etcd numbers them, which can be the name
/// of another member.
fn name_members(
    own_name: &str,
    members: &[Resolved],
    advertised: &[Resolved],
) -> Result<Vec<Peer>, Error> {
    let mut is_listed = false;
    let mut peers = Vec::new();
    for member in members {
        let url = &member.url;
        let name = if advertised.iter().any(|own| member.is_same_host(own)) {
            is_listed = true;
            own_name
        } else {
            url.split_once("://").map_or(url.as_str(), |(_, host)| host)
        };
        peers.push(Peer { name: name.to_owned(), url: url.clone() });
    }
    if is_listed {
        return Ok(peers);
    }
    let urls = |hosts: &[Resolved]| {
        let urls: Vec<&str> = hosts.iter().map(|host| host.url.as_str()).collect();
        urls.join(",")
    };
    Err(Error::srv(&format!(
        "cannot find local etcd member {own_name:?} in SRV records: they list {}, and none of these has the address of --initial-advertise-peer-urls={}: add a record for this member, or correct that flag",
        urls(members),
        urls(advertised)
    )))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn host(url: &str, address: &str) -> Resolved {
        Resolved { url: url.to_owned(), addresses: vec![address.parse().expect("an address")] }
    }

    #[test]
    fn the_service_name_is_a_suffix_of_the_service() {
        let mut config = Config { domain: "example.com".to_owned(), service_name: String::new() };
        assert_eq!(config.record_name("etcd-server"), "_etcd-server._tcp.example.com");
        config.service_name = "blue".to_owned();
        assert_eq!(config.record_name("etcd-server-ssl"), "_etcd-server-ssl-blue._tcp.example.com");
    }

    #[test]
    fn this_member_is_found_by_its_address() {
        let members = [
            host("http://a.test:1", "10.0.0.1:1"),
            host("http://b.test:1", "10.0.0.2:1"),
            host("http://c.test:1", "10.0.0.3:1"),
        ];
        let named = |name: &str, own: &str| {
            let own = [host("http://own:1", own)];
            let peers = name_members(name, &members, &own)?;
            Ok::<_, Error>(peers.into_iter().map(|peer| peer.name).collect::<Vec<_>>())
        };
        let names = ["a.test:1", "m1", "c.test:1"].map(str::to_owned);
        assert_eq!(named("m1", "10.0.0.2:1"), Ok(names.to_vec()));
        let error = named("m1", "10.0.0.2:9").expect_err("another port").to_string();
        let part = "cannot find local etcd member \"m1\" in SRV records: they list http://a.test:1,http://b.test:1,http://c.test:1,";
        assert!(error.contains(part), "{error}");
    }

    #[test]
    fn records_with_another_scheme_than_this_member_are_not_used() {
        let own = [host("http://10.0.0.1:1", "10.0.0.1:1")];
        let others = host("https://b.test:1", "10.0.0.2:1");
        assert_eq!(check_schemes(std::slice::from_ref(&others), &own), Ok(()));
        let found = [others, host("https://a.test:1", "10.0.0.1:1")];
        assert_eq!(
            check_schemes(&found, &own),
            Err("https://a.test:1 is this member, which has --initial-advertise-peer-urls=http://10.0.0.1:1".to_owned())
        );
        let both = [own[0].clone(), host("https://10.0.0.1:1", "10.0.0.1:1")];
        assert_eq!(check_schemes(&found, &both), Ok(()));
    }
}
