//! Finds an endpoint for each member, and sends the requests of the comparison.

use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use api::etcdserverpb as pb;
use client::{Error, Page};
use connect::{Session, Target, has_tls, within};
use explain::Program;
use migration::MemberId;
use migration::agreement::requests::{self, Calls, Method};
use migration::agreement::{Auth, Count, Hash, Members, Position, Refusal};
use prost::Message;
use serde_json::Value;

/// Members of a list, which is data from the network, and URLs of each that are tried.
pub const MEMBERS_MAX: usize = 64;
pub const URLS_MAX: usize = 4;

/// Between two requests for the status of a member that lags.
const PAUSE: Duration = Duration::from_millis(100);

const NOT_FOR_LEARNER: &str = "rpc not supported for learner";

/// A member of the list.
pub(super) struct Member {
    pub(super) id: MemberId,
    /// The ID until the member has started.
    pub(super) name: String,
    pub(super) is_learner: bool,
    peer_urls: Vec<String>,
    /// Where it has answered, or why it has not.
    endpoint: Result<String, String>,
}

pub(super) struct Cluster {
    pub(super) id: u64,
    pub(super) members: Vec<Member>,
    session: Session,
    /// How long members that lag may still be waited for.
    patience: Duration,
    /// `--allow-lease-expiry`
    allows_expiry: bool,
}

/// An endpoint, and the header of its status.
type Probed = (String, Result<pb::ResponseHeader, String>);

impl Cluster {
    /// # Errors
    /// There is no member list, or a given endpoint belongs to another cluster.
    pub(super) async fn find(target: Target, allows_expiry: bool) -> Result<Cluster> {
        let session = Session::new(target);
        // The list of a member that lags could lack a new member.
        let request = pb::MemberListRequest { linearizable: true };
        let (source, list): (_, pb::MemberListResponse) =
            session.call_any("/etcdserverpb.Cluster/MemberList", &request).await?;
        if !(1..=MEMBERS_MAX).contains(&list.members.len()) {
            bail!("the list has {} members, expected 1 to {MEMBERS_MAX}", list.members.len());
        }
        session.target.add_members(&source, &list.members);
        let id = list.header.unwrap_or_default().cluster_id;
        let given = probe(&session, session.target.endpoints.clone());
        // A URL of several members is a load balancer.
        let is_own = |url: &&String| {
            list.members.iter().filter(|member| member.client_urls.contains(url)).count() == 1
        };
        let listed: Vec<_> = list
            .members
            .iter()
            .map(|member| member.client_urls.iter().take(URLS_MAX).filter(is_own))
            .map(|urls| urls.map(|url| session.target.security.endpoint(url)).collect())
            .map(|endpoints| probe(&session, endpoints))
            .collect();
        let given = given.await;
        for (endpoint, header) in &given {
            if let Ok(pb::ResponseHeader { cluster_id, .. }) = header
                && *cluster_id != id
            {
                bail!(
                    "{endpoint} belongs to cluster {cluster_id:x}, expected {id:x}; pass the endpoints of one cluster"
                );
            }
        }
        let mut members = Vec::new();
        for (member, own) in list.members.into_iter().zip(listed) {
            let member_id = MemberId(member.id);
            members.push(Member {
                id: member_id,
                name: if member.name.is_empty() { member_id.to_string() } else { member.name },
                is_learner: member.is_learner,
                peer_urls: member.peer_urls,
                endpoint: choose(id, member_id, &own.await, &given),
            });
        }
        let patience = session.target.command_timeout;
        Ok(Cluster { id, members, session, patience, allows_expiry })
    }

    fn member(&self, id: MemberId) -> &Member {
        let found = self.members.iter().find(|member| member.id == id);
        found.expect("the comparison has only members of the list")
    }

    /// A learner of etcd returns its hash only at its peer port.
    async fn hash_of_learner(&self, id: MemberId, revision: i64) -> Result<Hash, Refusal> {
        let target = &self.session.target;
        let mut reason = "it has no peer URL".to_owned();
        for url in self.member(id).peer_urls.iter().take(URLS_MAX) {
            let endpoint = target.security.endpoint(url);
            let request = async {
                let socket = target.security.connect_http1(&endpoint).await?;
                let body = format!("{{\"revision\":{revision}}}");
                Page::get_with_body(socket, &endpoint, "/members/hashkv", &body).await
            };
            let request = async { request.await.map_err(|error| Error::Broken(error.to_string())) };
            reason = match within(target.command_timeout, request).await {
                Ok(page) => match peer_hash(&page, self.id, id) {
                    Ok(hash) => return Ok(hash),
                    Err(Refusal::Revision) => return Err(Refusal::Revision),
                    Err(Refusal::Other(reason)) => format!("{endpoint}: {reason}"),
                },
                Err(error) => format!("{endpoint}: {error}"),
            };
        }
        Err(Refusal::Other(format!(
            "a learner of etcd returns its hash only at its peer port ({reason}); promote it, and compare before clients use it"
        )))
    }
}

impl Calls for Cluster {
    async fn call<Response: Message + Default>(
        &self,
        member: MemberId,
        method: Method,
        request: &impl Message,
    ) -> Result<Response, String> {
        call(&self.session, &self.member(member).endpoint.clone()?, method, request).await
    }
}

impl Members for Cluster {
    async fn status(&mut self, member: MemberId) -> Result<Position, String> {
        requests::status(self, member).await
    }

    async fn read_ahead(&mut self, member: MemberId) -> Duration {
        let began = Instant::now();
        requests::read_ahead(self, member).await;
        began.elapsed()
    }

    async fn may_stall_renewals(&mut self, member: MemberId) -> bool {
        let endpoint = match &self.member(member).endpoint {
            Ok(endpoint) if !self.allows_expiry => endpoint,
            _ => return false,
        };
        let target = &self.session.target;
        let Ok(answer) = explain::poll(endpoint, target, target.command_timeout).await else {
            return true;
        };
        if answer.is_learner || answer.program == Program::Quorate || answer.health.is_some() {
            return false;
        }
        answer.leader == member.0 || self.auth(member).await.ok().is_none_or(|auth| auth.is_enabled)
    }

    async fn shortest_ttl(&mut self, member: MemberId) -> Result<Option<Duration>, String> {
        requests::shortest_ttl(self, member).await
    }

    async fn hash(&mut self, member: MemberId, revision: i64) -> Result<Hash, Refusal> {
        match requests::hash(self, member, revision).await {
            Err(text) if text.contains(NOT_FOR_LEARNER) => {
                self.hash_of_learner(member, revision).await
            }
            hash => hash.map_err(Refusal::of),
        }
    }

    async fn count(&mut self, member: MemberId, revision: i64) -> Result<Count, Refusal> {
        requests::count(self, member, revision).await.map_err(Refusal::of)
    }

    async fn auth(&mut self, member: MemberId) -> Result<Auth, String> {
        requests::auth(self, member).await
    }

    async fn pause(&mut self) -> bool {
        let Some(left) = self.patience.checked_sub(PAUSE) else { return false };
        self.patience = left;
        tokio::time::sleep(PAUSE).await;
        true
    }
}

/// Starts to request the status of all endpoints at once.
fn probe(session: &Session, endpoints: Vec<String>) -> impl Future<Output = Vec<Probed>> + use<> {
    let tasks: Vec<_> = endpoints
        .into_iter()
        .map(|endpoint| {
            let session = session.clone();
            tokio::spawn(async move {
                let status: Result<pb::StatusResponse, _> =
                    call(&session, &endpoint, Method::Status, &pb::StatusRequest {}).await;
                (endpoint, status.map(|status| status.header.unwrap_or_default()))
            })
        })
        .collect();
    async move {
        let mut probed = Vec::new();
        for task in tasks {
            probed.push(task.await.expect("a request neither panics nor is aborted"));
        }
        probed
    }
}

async fn call<Response: Message + Default>(
    session: &Session,
    endpoint: &str,
    method: Method,
    request: &impl Message,
) -> Result<Response, String> {
    let call = session.call_with_token(endpoint, method.path(), request);
    // A status needs neither a quorum nor a disk, so a member that is slow with it is down.
    let response = match method {
        Method::Status => within(session.target.dial_timeout, call).await,
        _ => call.await,
    };
    response.map_err(|error| session.target.failure(endpoint, &error).to_string())
}

/// Returns an endpoint at which the member has answered. A given one is preferred, but if the member
/// does not advertise it, it may be a load balancer, and follows those of `own` that are as secure.
fn choose(cluster: u64, id: MemberId, own: &[Probed], given: &[Probed]) -> Result<String, String> {
    let is_member =
        |header: &pb::ResponseHeader| (header.cluster_id, header.member_id) == (cluster, id.0);
    let needs_tls = given.iter().any(|(endpoint, _)| has_tls(endpoint));
    let own_given = own.iter().filter(|(url, _)| given.iter().any(|(endpoint, _)| endpoint == url));
    let own_secure = own.iter().filter(|(url, _)| !needs_tls || has_tls(url));
    let mut all = own_given.chain(own_secure).chain(given).chain(own);
    if let Some((endpoint, _)) = all.find(|(_, header)| header.as_ref().is_ok_and(is_member)) {
        return Ok(endpoint.clone());
    }
    Err(match own.first() {
        None => "it has not started yet, or has no client URL of its own and none in --endpoints"
            .to_owned(),
        Some((_, Err(reason))) => reason.clone(),
        Some((endpoint, Ok(header))) => format!(
            "member {} answers at {endpoint}; add an endpoint of each member to --endpoints",
            MemberId(header.member_id)
        ),
    })
}

/// Parses the response of `/members/hashkv`, which names the cluster but no member.
fn peer_hash(page: &Page, cluster: u64, member: MemberId) -> Result<Hash, Refusal> {
    if page.status != 200 {
        return Err(Refusal::of(format!("HTTP status {}: {}", page.status, page.body.trim())));
    }
    let json: Value = serde_json::from_str(&page.body).unwrap_or_default();
    let is_of_cluster = page.header("X-Etcd-Cluster-ID") == Some(&format!("{cluster:x}"));
    let current_revision = json["header"]["revision"].as_i64().filter(|_| is_of_cluster);
    // Go leaves out the fields that are zero.
    let hash = u32::try_from(json["hash"].as_u64().unwrap_or(0)).ok();
    let (Some(current_revision), Some(hash)) = (current_revision, hash) else {
        return Err(Refusal::Other("the response is no hash of this cluster".to_owned()));
    };
    let compact_revision = json["compact_revision"].as_i64().unwrap_or(0);
    Ok(Hash { member, current_revision, compact_revision, hash })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_given_endpoint_is_preferred_unless_it_may_be_a_load_balancer() {
        let header = pb::ResponseHeader { cluster_id: 1, member_id: 2, ..Default::default() };
        let answering = |endpoints: &[&str]| -> Vec<Probed> {
            endpoints.iter().map(|endpoint| ((*endpoint).to_owned(), Ok(header))).collect()
        };
        let chosen = |own: &[&str], given: &str| {
            choose(1, MemberId(2), &answering(own), &answering(&[given])).unwrap()
        };
        assert_eq!(chosen(&["a:1", "a:2"], "a:2"), "a:2");
        assert_eq!(chosen(&["a:1"], "https://tunnel:1"), "https://tunnel:1");
        assert_eq!(chosen(&["a:1", "https://a:2"], "https://balancer:1"), "https://a:2");
        assert_eq!(chosen(&["a:1"], "balancer:1"), "a:1");
    }
}
