//! Which endpoints from member lists may receive the token.
//!
//! A member advertises the address that its clients use. From the machine of a command, that address
//! can lead to another cluster: `localhost:2379` always does, and so can a private address behind a
//! tunnel. The metrics of an endpoint need no user, and show the ID of its member.
//!
//! IDs are derived from peer URLs, so members with default settings all have the same. Such an ID, and
//! every loopback address, counts only if the cluster runs on this machine.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::{Duration, Instant};

use api::etcdserverpb as pb;

/// The ID of a member that was created with the default peer URL. It stays when the URL is updated.
const DEFAULT_MEMBER_ID: u64 = 0x8e9e_05c5_2164_694d;

/// Limit for members from lists, which are data from the network. Further ones get no token.
const MEMBERS_MAX: usize = 1024;

/// A proof also holds for the connections that are opened within this time. `top` and the console open
/// several in each second, and the metrics are a large page.
const PROOF_AGE_MAX: Duration = Duration::from_secs(5);

/// The members of the cluster, and the endpoints at which they were found.
#[derive(Debug, Default)]
pub(crate) struct Trust {
    /// Members whose ID no other cluster is likely to have.
    distinct: BTreeSet<u64>,
    /// Members that run on this machine.
    local: BTreeSet<u64>,
    proofs: BTreeMap<String, Instant>,
}

/// What an endpoint has shown without credentials.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Evidence {
    Member(u64),
    /// It has no metrics, but a certificate for its name that the command has verified.
    Certificate,
    None,
}

impl Evidence {
    /// Reads the ID of the member from its metrics.
    pub(crate) fn of_metrics(metrics: &str) -> Option<Evidence> {
        let (_, rest) = metrics.split_once("\netcd_server_id{server_id=\"")?;
        u64::from_str_radix(rest.split_once('"')?.0, 16).ok().map(Evidence::Member)
    }
}

impl Trust {
    /// Adds the list that a trusted endpoint has returned.
    pub(crate) fn add_members(&mut self, source: &str, members: &[pb::Member]) {
        // A tunnel or a container has a loopback address too, but its port is not the advertised one.
        let is_source = |url: &String| is_loopback(url) && split(url).1 == split(source).1;
        let mut urls = members.iter().flat_map(|member| &member.client_urls);
        let is_local = is_loopback(source) && urls.any(is_source);
        for member in members {
            let has_own_url = member.peer_urls.iter().any(|url| !is_loopback(url));
            if has_own_url && member.id != DEFAULT_MEMBER_ID && self.distinct.len() < MEMBERS_MAX {
                self.distinct.insert(member.id);
            }
            if is_local {
                self.add_local_member(member.id);
            }
        }
    }

    pub(crate) fn add_local_member(&mut self, id: u64) {
        if self.local.len() < MEMBERS_MAX {
            self.local.insert(id);
        }
    }

    /// Records and returns whether the evidence proves that the endpoint belongs to the cluster.
    pub(crate) fn judge(&mut self, endpoint: &str, evidence: Evidence) -> bool {
        let is_remote = !is_loopback(endpoint);
        let is_proved = match evidence {
            Evidence::Member(id) => {
                self.local.contains(&id) || (is_remote && self.distinct.contains(&id))
            }
            Evidence::Certificate => is_remote && !self.distinct.is_empty(),
            Evidence::None => false,
        };
        if is_proved {
            self.proofs.insert(endpoint.to_owned(), Instant::now());
        } else {
            self.proofs.remove(endpoint);
        }
        is_proved
    }

    /// The result of the last [`Trust::judge`].
    pub(crate) fn was_proved(&self, endpoint: &str) -> bool {
        self.proofs.contains_key(endpoint)
    }

    pub(crate) fn has_recent_proof(&self, endpoint: &str) -> bool {
        self.proofs.get(endpoint).is_some_and(|at| at.elapsed() < PROOF_AGE_MAX)
    }
}

/// The host and the port of a URL or an endpoint.
fn split(url: &str) -> (&str, &str) {
    let rest = url.split_once("://").map_or(url, |(_, rest)| rest);
    let authority = rest.split('/').next().unwrap_or(rest);
    let address = authority.rsplit('@').next().unwrap_or(authority);
    let (host, port) = address.rsplit_once(':').unwrap_or((address, ""));
    (host.trim_matches(['[', ']']), port)
}

/// Whether the URL leads to this machine, wherever it was written.
fn is_loopback(url: &str) -> bool {
    let host = split(url).0.trim_end_matches('.').to_ascii_lowercase();
    match host.parse::<IpAddr>().map(|address| address.to_canonical()) {
        Ok(address) => address.is_loopback() || address.is_unspecified(),
        Err(_) => host.is_empty() || host.split('.').any(|label| label == "localhost"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_member_of_the_list_is_trusted_and_loopback_only_on_its_machine() {
        let own = Evidence::Member(7);
        let other = Evidence::Member(8);
        // The given endpoint, the peer URL and the client URL of member 7, and what answers there.
        for (source, peer, client, evidence, expected) in [
            ("a:1", "http://b:2", "b:1", own, true),
            ("a:1", "http://b:2", "b:1", other, false),
            ("a:1", "http://b:2", "https://b:1", other, false),
            ("a:1", "http://b:2", "b:1", Evidence::None, false),
            ("a:1", "http://b:2", "https://b:1", Evidence::Certificate, true),
            ("a:1", "http://b:2", "https://localhost:1", Evidence::Certificate, false),
            ("a:1", "http://b:2", "localhost:1", own, false),
            ("a:1", "http://b:2", "0.0.0.0:1", own, false),
            ("a:1", "http://b:2", "[::ffff:127.0.0.2]:1", own, false),
            ("a:1", "http://localhost:2", "b:1", own, false),
            ("127.0.0.1:9", "http://b:2", "b:1", own, true),
            ("127.0.0.1:9", "http://localhost:2", "localhost:1", own, false),
            ("127.0.0.1:1", "http://localhost:2", "localhost:1", own, true),
            ("127.0.0.1:1", "http://localhost:2", "localhost:1", other, false),
        ] {
            let member = pb::Member {
                id: 7,
                peer_urls: vec![peer.to_owned()],
                client_urls: vec![client.to_owned()],
                ..pb::Member::default()
            };
            let mut trust = Trust::default();
            assert!(!trust.judge(client, evidence), "there is no list yet");
            trust.add_members(source, &[member]);
            assert_eq!(trust.judge(client, evidence), expected, "{source} {client} {evidence:?}");
            assert_eq!(trust.has_recent_proof(client), expected);
        }
    }
}
