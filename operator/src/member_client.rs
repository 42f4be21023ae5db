//! The gRPC client for members: status, member list, membership changes, maintenance.
//!
//! Every call has a deadline, and every failure is a value: a member that does not respond is
//! neither healthy nor lost.

pub(crate) mod call;
pub(crate) mod compare;
mod connections;
pub(crate) mod credentials;
mod identify;
pub(crate) mod login;
mod methods;
mod peers;
mod usage;
mod verdict;

use std::sync::Arc;
use std::time::Duration;

use api::etcdserverpb as pb;
use http::HeaderValue;
use quorum::{DISK_TEST_TIME_MAX, Fault, Finding, TEST_DISKS_METADATA};
use sha2::{Digest as _, Sha256};

use crate::member_client::connections::Connections;
use crate::member_client::credentials::Credentials;
use crate::member_client::login::Login;

/// A member that does not respond within this time counts as silent.
pub(crate) const ASK: Duration = Duration::from_secs(2);

/// A membership call waits until a learner counts as healthy, up to five seconds, and for a commit.
pub(crate) const CALL: Duration = Duration::from_secs(9);

/// Defragmentation copies the whole database.
const LONG_CALL: Duration = Duration::from_secs(120);

/// Members in a list: seven voters, their learners, and members of another cluster that is being
/// taken over. A longer list is rejected before it is processed.
const MEMBERS_MAX: usize = 32;

/// Alarms in a list: one of each kind for every member, and some of removed members.
const ALARMS_MAX: usize = 4 * MEMBERS_MAX;

/// Request metadata that makes a membership call conditional, see docs/machines/membership.md.
const EXPECTED: &str = "quorate-expected-membership";

#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    #[error("{what}: cannot connect to {url}: {source}")]
    Unconnected { what: &'static str, url: String, source: std::io::Error },
    #[error("{what}: no answer within {within:?}")]
    Silent { what: &'static str, within: Duration },
    /// a list that is longer than that of any cluster
    #[error("{what}: the list has {found} entries, at most {most} are expected")]
    TooMany { what: &'static str, found: usize, most: usize },
    #[error("{what}: {}", words(.error))]
    Refused { what: &'static str, error: client::Error },
}

impl Error {
    /// Whether the member returned this error.
    pub(crate) fn is(&self, expected: &api::Error) -> bool {
        matches!(self, Error::Refused { error, .. } if error.is(expected))
    }

    /// Whether a login could help.
    fn is_denial(&self) -> bool {
        use api::Error::{InvalidAuthToken, PermissionDenied, UserEmpty, UserNotFound};
        let denials = [UserEmpty, InvalidAuthToken, UserNotFound, PermissionDenied];
        denials.iter().any(|denial| self.is(denial))
    }
}

/// A member's text without its code, which adds nothing for a user.
fn words(error: &client::Error) -> String {
    match error {
        client::Error::Status { text, .. } if !text.is_empty() => text.clone(),
        other => other.to_string(),
    }
}

/// Connections to members, reused by the next reconcile.
#[derive(Clone, Default)]
pub(crate) struct Members {
    connections: Arc<Connections>,
    /// for `https` URLs
    credentials: Option<Credentials>,
    login: Option<Arc<Login>>,
    /// Client URLs of etcd members. Their certificates have their own hosts, not the cluster's name.
    etcd_urls: Arc<[String]>,
}

/// The status of one member, from itself.
#[derive(Debug, Clone)]
pub(crate) struct MemberStatus {
    pub status: pb::StatusResponse,
    /// whether it served a read: linearizable from a voter, serializable from a learner
    pub served: bool,
    /// the findings of its verdict that are no errors
    pub warnings: Vec<Finding>,
}

impl MemberStatus {
    /// Whether it served a read and reports no fault. A member whose disk is full, or hangs while
    /// nothing is written, still serves reads.
    pub(crate) fn is_good(&self) -> bool {
        self.served && Fault::of(&Finding::parse_all(&self.status.errors), false).is_none()
    }
}

/// Why a member has returned no status.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Silence {
    Unreachable,
    /// it answers, but not to the operator
    Denied,
}

/// The member list of the leader, from a linearizable read.
#[derive(Debug, Clone)]
pub(crate) struct MemberList {
    pub header: pb::ResponseHeader,
    pub members: Vec<pb::Member>,
    /// the digest that docs/machines/membership.md describes
    pub digest: String,
    pub alarms: Vec<pb::AlarmMember>,
}

impl Members {
    /// The same connections, for a cluster with these credentials.
    pub(crate) fn with(&self, credentials: Option<Credentials>, login: Option<Arc<Login>>) -> Self {
        Self {
            connections: Arc::clone(&self.connections),
            credentials,
            login,
            etcd_urls: Arc::default(),
        }
    }

    /// The same client, which also reaches members of etcd at these URLs.
    pub(crate) fn and_etcd(mut self, urls: &[String]) -> Self {
        self.etcd_urls = urls.into();
        self
    }

    pub(crate) fn login(&self) -> Option<&Login> {
        self.login.as_deref()
    }

    fn credentials_for(&self, url: &str) -> Option<Credentials> {
        let credentials = self.credentials.clone();
        let credentials = credentials.filter(|_| url.starts_with("https:"));
        if self.etcd_urls.iter().any(|etcd| etcd == url) {
            credentials.map(Credentials::for_any_host)
        } else {
            credentials
        }
    }

    /// Repeats a request after a login, if the member has denied it.
    async fn logged_in<T, F>(&self, url: &str, request: impl Fn() -> F) -> Result<T, Error>
    where
        F: Future<Output = Result<T, Error>>,
    {
        let Some(login) = &self.login else {
            return request().await;
        };
        let request = &request;
        let attempt = move || async move {
            let token = login.token(url);
            let result = request().await;
            match &result {
                Ok(_) => login.set_valid(url, token.clone()),
                Err(error) if error.is_denial() => login.set_valid(url, None),
                Err(_) => {}
            }
            (token, result)
        };
        // The token of a login for another member is tried first, but may have another key.
        for _ in 0..2 {
            let (token, denied) = match attempt().await {
                (token, Err(error)) if error.is_denial() => (token, error),
                (_, result) => return result,
            };
            let _only_one = login.renewal.lock().await;
            if login.token(url) == token {
                let Some((urls, passwords)) = login.attempts(url) else {
                    return Err(denied);
                };
                login.record(self.log_in(&urls, &passwords).await);
                if login.token(url) == token {
                    return Err(denied);
                }
                break;
            }
        }
        attempt().await.1
    }

    /// Returns a token of root and its password, from the first member that decides.
    async fn log_in(
        &self,
        urls: &[String],
        passwords: &[String],
    ) -> Result<(HeaderValue, String), String> {
        let mut why = "its Secret is missing, or has no password under that key".to_owned();
        let deadline = tokio::time::Instant::now() + CALL;
        'members: for url in urls {
            for password in passwords {
                let call =
                    self.call(url, "login", 2 * ASK).with_token(None).log_in("root", password);
                let Ok(result) = tokio::time::timeout_at(deadline, call).await else {
                    return Err(format!("no member has answered within {CALL:?}"));
                };
                let error = match result {
                    Ok(token) => return Ok((token, password.clone())),
                    Err(error) => error,
                };
                why = error.to_string();
                if !error.is(&api::Error::AuthFailed) {
                    continue 'members;
                }
            }
            break;
        }
        Err(why)
    }

    /// Reads a member's status, its warnings, and a key.
    pub(crate) async fn ask(&self, url: &str) -> Result<MemberStatus, Silence> {
        let read = || within_ask("status", self.status_and_read(url));
        self.logged_in(url, read).await.map_err(|error| {
            tracing::debug!(url, %error, "the member did not respond");
            if error.is_denial() {
                return Silence::Denied;
            }
            self.connections.forget(url);
            Silence::Unreachable
        })
    }

    async fn status_and_read(&self, url: &str) -> Result<MemberStatus, Error> {
        let status = self.call(url, "status", ASK).send(pb::StatusRequest {}).await?;
        let (served, warnings) = futures::join!(self.serves_read(url, &status), self.warnings(url));
        Ok(MemberStatus { served: served?, status, warnings })
    }

    /// Reads a key: linearizable from a voter, serializable from a learner.
    async fn serves_read(&self, url: &str, status: &pb::StatusResponse) -> Result<bool, Error> {
        // It would reject the read and close the connection, at every poll.
        if verdict::is_out_of_service(status) {
            return Ok(false);
        }
        let read = pb::RangeRequest {
            key: bytes::Bytes::from_static(b"quorate-operator"),
            count_only: true,
            serializable: status.is_learner,
            ..pb::RangeRequest::default()
        };
        // Half of the time: without a quorum the read gets no response, and the status has to count
        // all the same.
        match self.call(url, "read", ASK / 2).send(read).await {
            Ok(_) => Ok(true),
            // etcd 3.5 returns its status to every client.
            Err(error) if error.is_denial() && self.login.is_some() => Err(error),
            // GOAWAY may follow, and the next request would fail as if the member were unreachable.
            Err(error)
                if error.is(&api::Error::Withdrawn) || error.is(&api::Error::NotExecuted) =>
            {
                self.connections.forget(url);
                Ok(false)
            }
            // A user or a role was changed during the read.
            Err(error) => Ok(error.is(&api::Error::AuthOldRevision)),
        }
    }

    /// Reads a member's status after it has tested its disks. etcd ignores the request for a test.
    pub(crate) async fn test_disks(&self, url: &str) -> Result<pb::StatusResponse, Error> {
        let call = || {
            let call = self.call(url, "disk test", DISK_TEST_TIME_MAX);
            call.with_metadata(TEST_DISKS_METADATA, "true").send(pb::StatusRequest {})
        };
        self.logged_in(url, call).await
    }

    /// The member list and the alarms; `None`: they could not be read.
    pub(crate) async fn member_list(&self, url: &str) -> Option<MemberList> {
        let read = || within_ask("member list", self.member_list_of(url));
        let list = self.logged_in(url, read).await;
        list.inspect_err(|error| tracing::debug!(url, %error, "the membership cannot be read")).ok()
    }

    /// The member list alone. A request for the alarms is an entry of the log.
    pub(crate) async fn members(&self, url: &str) -> Option<pb::MemberListResponse> {
        self.logged_in(url, || self.members_of(url)).await.ok()
    }

    async fn members_of(&self, url: &str) -> Result<pb::MemberListResponse, Error> {
        let request = pb::MemberListRequest { linearizable: true };
        let list = self.call(url, "member list", ASK).send(request).await?;
        few("member list", list.members.len(), MEMBERS_MAX)?;
        Ok(list)
    }

    async fn member_list_of(&self, url: &str) -> Result<MemberList, Error> {
        let list = self.members_of(url).await?;
        let alarms = self.call(url, "alarms", ASK).send(pb::AlarmRequest::default()).await?;
        few("alarms", alarms.alarms.len(), ALARMS_MAX)?;
        Ok(MemberList {
            header: list.header.unwrap_or_default(),
            digest: digest(&list.members),
            members: list.members,
            alarms: alarms.alarms,
        })
    }

    /// Whether the store is compacted beyond this revision.
    pub(crate) async fn is_compacted(&self, url: &str, revision: i64) -> bool {
        let read = pb::RangeRequest {
            key: bytes::Bytes::from_static(b"quorate-operator"),
            count_only: true,
            serializable: true,
            revision,
            ..pb::RangeRequest::default()
        };
        let read = self.call(url, "read", ASK).send(read).await;
        read.is_err_and(|error| error.is(&api::Error::Compacted))
    }

    pub(crate) async fn add_learner(
        &self,
        url: &str,
        peer_url: &str,
        expected: &str,
    ) -> Result<(), Error> {
        let request =
            pb::MemberAddRequest { peer_urls: vec![peer_url.to_owned()], is_learner: true };
        let call = self.call(url, "member add", CALL).with_metadata(EXPECTED, expected);
        call.send(request).await.map(drop)
    }

    pub(crate) async fn promote(&self, url: &str, id: u64, expected: &str) -> Result<(), Error> {
        let call = self.call(url, "member promote", CALL).with_metadata(EXPECTED, expected);
        call.send(pb::MemberPromoteRequest { id }).await.map(drop)
    }

    /// Replaces the peer URL of a member.
    pub(crate) async fn update(
        &self,
        url: &str,
        id: u64,
        peer_url: &str,
        expected: &str,
    ) -> Result<(), Error> {
        let request = pb::MemberUpdateRequest { id, peer_urls: vec![peer_url.to_owned()] };
        let call = self.call(url, "member update", CALL).with_metadata(EXPECTED, expected);
        call.send(request).await.map(drop)
    }

    pub(crate) async fn remove(&self, url: &str, id: u64, expected: &str) -> Result<(), Error> {
        let call = self.call(url, "member remove", CALL).with_metadata(EXPECTED, expected);
        call.send(pb::MemberRemoveRequest { id }).await.map(drop)
    }

    /// To be called on the leader.
    pub(crate) async fn move_leader(&self, url: &str, to: u64) -> Result<(), Error> {
        self.call(url, "move leader", CALL)
            .send(pb::MoveLeaderRequest { target_id: to })
            .await
            .map(drop)
    }

    /// Compacts, and waits until the space is free within the database file.
    pub(crate) async fn compact(&self, url: &str, revision: i64) -> Result<(), Error> {
        let request = pb::CompactionRequest { revision, physical: true };
        match self.call(url, "compact", LONG_CALL).send(request).await {
            // Another client has compacted to this revision.
            Err(error) if error.is(&api::Error::Compacted) => Ok(()),
            done => done.map(drop),
        }
    }

    pub(crate) async fn defragment(&self, url: &str) -> Result<(), Error> {
        self.call(url, "defragment", LONG_CALL).send(pb::DefragmentRequest {}).await.map(drop)
    }

    pub(crate) async fn disarm(
        &self,
        url: &str,
        member: u64,
        alarm: pb::AlarmType,
    ) -> Result<(), Error> {
        let request = pb::AlarmRequest {
            action: pb::alarm_request::AlarmAction::Deactivate.into(),
            member_id: member,
            alarm: alarm.into(),
        };
        self.call(url, "disarm", CALL).send(request).await.map(drop)
    }
}

/// Limits several calls together.
async fn within_ask<T>(
    what: &'static str,
    calls: impl Future<Output = Result<T, Error>>,
) -> Result<T, Error> {
    let result = tokio::time::timeout(ASK, calls).await;
    result.unwrap_or(Err(Error::Silent { what, within: ASK }))
}

fn few(what: &'static str, found: usize, most: usize) -> Result<(), Error> {
    if found <= most { Ok(()) } else { Err(Error::TooMany { what, found, most }) }
}

/// The digest of a member list, as described in docs/machines/membership.md.
fn digest(members: &[pb::Member]) -> String {
    let mut lines: Vec<String> = members
        .iter()
        .map(|member| {
            let role = if member.is_learner { "learner" } else { "voter" };
            let mut urls = member.peer_urls.clone();
            urls.sort_unstable();
            format!("{:016x} {role} {}\n", member.id, urls.join(","))
        })
        .collect();
    lines.sort_unstable();
    let hash = Sha256::digest(lines.concat());
    hash[..8].iter().map(|byte| format!("{byte:02x}")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::grpc_server;

    #[test]
    fn the_digest_is_that_of_the_document() {
        let member = |id, is_learner, urls: &[&str]| pb::Member {
            id,
            peer_urls: urls.iter().map(|url| (*url).to_owned()).collect(),
            is_learner,
            ..pb::Member::default()
        };
        let members = [
            member(
                0x8211_f1d0_f64f_3269,
                false,
                &["http://a.example:2380", "http://10.0.0.1:2380"],
            ),
            member(0xa1, true, &["http://10.0.0.2:2380"]),
        ];
        assert_eq!(digest(&members), "cdd48d4524601b8a");
    }

    /// etcd's text is only that a learner is not in sync, and not that its disk is full.
    #[tokio::test]
    async fn a_refusal_has_the_reason_that_the_member_gives() {
        let text = "etcdserver: can only promote a learner member which is in sync with leader";
        let mut status = tonic::Status::failed_precondition(text);
        let refused = async |status: &tonic::Status| {
            let url = grpc_server(Err(status.clone())).await;
            Members::default().promote(&url, 1, "digest").await.expect_err("it is refused")
        };
        assert_eq!(refused(&status).await.to_string(), format!("member promote: {text}"));
        let reason =
            "the learner has entries up to 7 of 9 and cannot catch up: it is not connected";
        let value = reason.parse().expect("printable ASCII");
        status.metadata_mut().insert("quorate-reason", value);
        let error = refused(&status).await;
        assert_eq!(error.to_string(), format!("member promote: {text}: {reason}"));
        assert!(error.is(&api::Error::LearnerNotReady));
    }

    #[tokio::test]
    async fn a_list_that_no_cluster_can_have_is_refused_before_it_is_worked_on() {
        let list = |members: u64| {
            let member = |id| pb::Member { id, ..pb::Member::default() };
            let list = pb::MemberListResponse {
                header: None,
                members: (1..=members).map(member).collect(),
            };
            prost::Message::encode_to_vec(&list)
        };
        let error = async |members| {
            let url = grpc_server(Ok(list(members))).await;
            let member_list = Members::default().member_list_of(&url).await;
            member_list.expect_err("no cluster is so large")
        };
        assert!(matches!(error(33).await, Error::TooMany { found: 33, .. }));
        // As many as fit into a message of the usual size: the message is rejected unread.
        assert!(matches!(error(700_000).await, Error::Refused { .. }));
    }
}
