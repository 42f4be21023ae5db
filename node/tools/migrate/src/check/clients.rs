//! Queries the client port of a member: what `quorate explain` reads, and three pages.

use std::time::Duration;

use client::{Page, Security};
use explain::{Answer, Program};
use migration::{Alarm, Endpoint, Failure, Listed, MemberId, Status, V2};
use serde_json::Value;

use super::access::{Issued, is_denial};
use crate::Review;

/// What the queries of all client URLs share.
#[derive(Clone)]
pub(super) struct Clients {
    pub(super) security: Security,
    pub(super) token: Option<Issued>,
    pub(super) timeout: Duration,
    pub(super) review: Review,
}

/// A page, as far as it could be read.
#[derive(Default)]
struct Fetched {
    status: u16,
    json: Value,
    not_after_s: Option<i64>,
}

impl Clients {
    pub(super) async fn query(self, url: String, is_given: bool) -> Endpoint {
        let endpoint = self.security.endpoint(&url);
        let token = self.token.as_ref().and_then(|token| token.for_url(&url));
        let (answer, version, variables, v2_root) = tokio::join!(
            explain::poll(&endpoint, &self.security, token, self.timeout),
            self.fetch(&endpoint, "/version"),
            self.fetch(&endpoint, "/debug/vars"),
            self.fetch(&endpoint, "/v2/keys/")
        );
        let answer = match answer {
            Ok(answer) => Ok(Status {
                // The storage version follows the cluster version, and needs no HTTP.
                cluster_version: (version.json["etcdcluster"].as_str())
                    .or(Some(&answer.storage_version[..]).filter(|text| !text.is_empty()))
                    .map(str::to_owned),
                not_after_s: version.not_after_s,
                flags: arguments(&variables.json).map(|words| (self.review)(&words)),
                v2: v2(&v2_root),
                ..status(answer)
            }),
            Err(error) if is_denial(&error) => Err(Failure::Denied(error)),
            Err(error) => Err(Failure::Unreachable(error)),
        };
        Endpoint {
            url,
            is_given,
            answer,
        }
    }

    /// A port that serves only gRPC has no pages; the rules report what is unknown then.
    async fn fetch(&self, endpoint: &str, path: &str) -> Fetched {
        let fetch = async {
            let socket = self.security.connect_http1(endpoint).await.ok()?;
            let not_after_s = socket.peer_certificate().and_then(|it| it.expiry());
            let page = Page::get(socket, endpoint, path).await.ok()?;
            Some(Fetched {
                status: page.status,
                json: serde_json::from_str(&page.body).unwrap_or_default(),
                not_after_s,
            })
        };
        let fetched = tokio::time::timeout(self.timeout, fetch).await;
        fetched.ok().flatten().unwrap_or_default()
    }
}

fn status(answer: Answer) -> Status {
    let bytes = |size: i64| u64::try_from(size).unwrap_or(0);
    let urls = |urls: Vec<String>| urls.into_iter().map(without_user).collect();
    let alarms = answer.alarms.into_iter().map(|alarm| Alarm {
        member: MemberId(alarm.member),
        kind: alarm.kind,
    });
    let members = answer.members.into_iter().map(|member| Listed {
        id: MemberId(member.id),
        name: member.name,
        peer_urls: urls(member.peer_urls),
        client_urls: urls(member.client_urls),
        is_learner: member.is_learner,
    });
    let peers = answer.connected.into_iter().flatten();
    let disconnected = peers.filter(|(_, is_connected)| !is_connected);
    Status {
        cluster: answer.cluster,
        member: MemberId(answer.member),
        leader: (answer.leader != 0).then_some(MemberId(answer.leader)),
        term: answer.term,
        applied: answer.applied,
        version: answer.version,
        is_quorate: answer.program == Program::Quorate,
        is_program_unknown: answer.program == Program::Unknown,
        holds_version: answer.holds_version,
        is_downgrading: answer.is_downgrading,
        database_bytes: bytes(answer.database_bytes),
        database_used_bytes: bytes(answer.database_used_bytes),
        quota_bytes: answer.quota_bytes,
        alarms: alarms.collect(),
        members: members.collect(),
        disconnected: disconnected.map(|(id, _)| MemberId(id)).collect(),
        ..Status::default()
    }
}

/// etcd accepts URLs with a user and a password, which must not be printed.
fn without_user(url: String) -> String {
    match (url.split_once("://"), url.rsplit_once('@')) {
        (Some((scheme, _)), Some((_, address))) => format!("{scheme}://{address}"),
        _ => url,
    }
}

/// The command line in Go's `expvar`, without the program.
fn arguments(variables: &Value) -> Option<Vec<String>> {
    let words = variables["cmdline"].as_array()?.iter().skip(1);
    words.map(|word| word.as_str().map(str::to_owned)).collect()
}

fn v2(root: &Fetched) -> V2 {
    let keys = root.json["node"]["nodes"].as_array();
    match root.status {
        200 if keys.is_some_and(|keys| !keys.is_empty()) => V2::HasKeys,
        // The v2 API has users of its own.
        200 | 401 => V2::Served,
        _ => V2::NotServed,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_password_in_a_url_is_dropped() {
        assert_eq!(without_user("https://u:p@w@a:1".into()), "https://a:1");
        assert_eq!(without_user("http://a:1".into()), "http://a:1");
    }
}
