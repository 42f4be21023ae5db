//! Queries the client port of a member: what `quorate explain` reads, and three pages.

use std::time::Duration;

use client::Page;
use explain::{Answer, Program, Unanswered};
use migration::{Alarm, Endpoint, Failure, Listed, MemberId, OwnSettings, Status, V2};
use serde_json::Value;

use crate::Review;

/// What the queries of all client URLs share.
#[derive(Clone)]
pub(super) struct Clients {
    pub(super) cluster: connect::Target,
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
        let endpoint = self.cluster.security.endpoint(&url);
        let (answer, version, variables, v2_root) = tokio::join!(
            explain::poll(&endpoint, &self.cluster, self.timeout),
            self.fetch(&endpoint, "/version"),
            self.fetch(&endpoint, "/debug/vars"),
            self.fetch(&endpoint, "/v2/keys/")
        );
        let answer = match answer {
            Ok(answer) => Ok(Status {
                // The storage version follows the cluster version, and needs no HTTP.
                cluster_version: version.json["etcdcluster"]
                    .as_str()
                    .or(Some(&answer.storage_version[..]).filter(|text| !text.is_empty()))
                    .map(str::to_owned),
                not_after_s: version.not_after_s,
                flags: arguments(&variables.json).map(|words| (self.review)(&words)),
                own_settings: own_settings(&variables.json),
                v2: v2(&v2_root),
                ..status(answer)
            }),
            Err(Unanswered { failure, .. }) if failure.cause.is_denial() => {
                Err(Failure::Denied(failure.reason()))
            }
            Err(Unanswered { failure, .. }) => Err(Failure::Unreachable(failure.reason())),
        };
        Endpoint { url, is_given, answer }
    }

    /// A port that serves only gRPC has no pages; the rules report what is unknown then.
    async fn fetch(&self, endpoint: &str, path: &str) -> Fetched {
        let fetch = async {
            let socket = self.cluster.security.connect_http1(endpoint).await.ok()?;
            let not_after_s =
                socket.peer_certificate().and_then(|certificate| certificate.expiry());
            let Ok(page) = Page::get(socket, endpoint, path).await else {
                return Some(Fetched { not_after_s, ..Fetched::default() });
            };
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
    let alarms = answer
        .alarms
        .into_iter()
        .map(|alarm| Alarm { member: MemberId(alarm.member), kind: alarm.kind });
    let members = answer.members.into_iter().map(|member| Listed {
        id: MemberId(member.id),
        name: member.name,
        peer_urls: member.peer_urls,
        client_urls: member.client_urls,
        is_learner: member.is_learner,
    });
    let peers = answer.connected.into_iter().flatten();
    let (connected, disconnected): (Vec<_>, Vec<_>) =
        peers.partition(|(_, is_connected)| *is_connected);
    Status {
        cluster: answer.cluster,
        member: MemberId(answer.member),
        leader: (answer.leader != 0).then_some(MemberId(answer.leader)),
        term: answer.term,
        applied: answer.applied,
        version: answer.version,
        storage_version: answer.storage_version,
        is_quorate: answer.program == Program::Quorate,
        is_program_unknown: answer.program == Program::Unknown,
        lacks_metrics: answer.program == Program::Unknown,
        holds_version: answer.holds_version,
        is_downgrading: answer.is_downgrading,
        database_bytes: bytes(answer.database_bytes),
        database_used_bytes: bytes(answer.database_used_bytes),
        quota_bytes: answer.quota_bytes,
        alarms: alarms.collect(),
        members: members.collect(),
        disconnected: disconnected.into_iter().map(|(id, _)| MemberId(id)).collect(),
        connected: connected.into_iter().map(|(id, _)| MemberId(id)).collect(),
        ..Status::default()
    }
}

/// The command line in Go's `expvar`, without the program.
fn arguments(variables: &Value) -> Option<Vec<String>> {
    let words = variables["cmdline"].as_array()?.iter().skip(1);
    words.map(|word| word.as_str().map(str::to_owned)).collect()
}

fn own_settings(variables: &Value) -> Option<OwnSettings> {
    serde_json::from_value(variables["quorate.settings"]["given"].clone()).ok().map(|given| {
        let keys = variables["quorate.settings"]["keys_ignored_by_etcd"].clone();
        OwnSettings {
            given,
            keys_ignored_by_etcd: serde_json::from_value(keys).unwrap_or_default(),
        }
    })
}

fn v2(root: &Fetched) -> V2 {
    let keys = root.json["node"]["nodes"].as_array();
    match root.status {
        200 if keys.is_some_and(|keys| !keys.is_empty()) => V2::HasKeys,
        // The v2 API has users of its own.
        200 | 401 => V2::Served,
        404 => V2::NotServed,
        _ => V2::Unknown,
    }
}
