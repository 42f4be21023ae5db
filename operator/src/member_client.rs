//! The gRPC client for members: status, member list, membership changes, maintenance.
//!
//! Every call has a deadline, and every failure is a value: a member that does not respond is
//! neither healthy nor lost.

pub(crate) mod compare;
pub(crate) mod credentials;
mod identify;
pub(crate) mod login;
mod peers;
mod usage;
mod verdict;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use api::etcdserverpb as pb;
use api::etcdserverpb::auth_client::AuthClient;
use api::etcdserverpb::cluster_client::ClusterClient;
use api::etcdserverpb::kv_client::KvClient;
use api::etcdserverpb::maintenance_client::MaintenanceClient;
use parking_lot::Mutex;
use quorum::{DISK_TEST_TIME_MAX, Fault, Finding, TEST_DISKS_METADATA};
use sha2::{Digest as _, Sha256};
use tonic::Request;
use tonic::metadata::AsciiMetadataValue;
use tonic::service::Interceptor;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::{Channel, Endpoint};

use crate::member_client::credentials::Credentials;
use crate::member_client::login::Login;

/// A member that does not respond within this time counts as silent.
pub(crate) const ASK: Duration = Duration::from_secs(2);

/// A membership call waits until a learner counts as healthy, up to five seconds, and for a commit.
pub(crate) const CALL: Duration = Duration::from_secs(9);

/// Defragmentation copies the whole database.
const LONG_CALL: Duration = Duration::from_secs(120);

/// When there are more connections, all are closed, and with them those of deleted members. Two for
/// every cluster of a large installation.
const CONNECTIONS_MAX: usize = 2048;

/// Bytes of one response. A tenant chooses the image of its members and with it their responses,
/// and one operator serves all tenants, so a longer response is an error.
const ANSWER_BYTES_MAX: usize = 64 << 10;

/// Members in a list: seven voters, their learners, and members of another cluster that is being
/// taken over. A longer list is rejected before it is processed.
const MEMBERS_MAX: usize = 32;

/// Alarms in a list: one of each kind for every member, and some of removed members.
const ALARMS_MAX: usize = 4 * MEMBERS_MAX;

/// Request metadata that makes a membership call conditional, see docs/machines/membership.md.
const EXPECTED: &str = "quorate-expected-membership";

/// Response metadata with the reason of an error whose text is etcd's, which clients compare.
const REASON: &str = "quorate-reason";

#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    #[error("{url:?} is not a valid address of a member: {source}")]
    Address { url: String, source: tonic::transport::Error },
    #[error("{what}: no answer within {within:?}")]
    Silent { what: &'static str, within: Duration },
    /// a list that is longer than that of any cluster
    #[error("{what}: the list has {found} entries, at most {most} are expected")]
    TooMany { what: &'static str, found: usize, most: usize },
    #[error("{what}: {}", words(.status))]
    Refused { what: &'static str, status: Box<tonic::Status> },
}

impl Error {
    /// Whether the member returned this error. etcd's protocol distinguishes errors by their exact
    /// texts, which are in the table of `api`.
    pub(crate) fn is(&self, error: &api::Error) -> bool {
        matches!(self, Error::Refused { status, .. } if status.message() == error.text())
    }

    /// Whether a login could help.
    fn is_denial(&self) -> bool {
        use api::Error::{InvalidAuthToken, PermissionDenied, UserEmpty, UserNotFound};
        let denials = [UserEmpty, InvalidAuthToken, UserNotFound, PermissionDenied];
        denials.iter().any(|denial| self.is(denial))
    }
}

/// The error's text, with the reason that a Quorate member adds in metadata.
fn words(status: &tonic::Status) -> String {
    let text = match status.message() {
        "" => status.code().to_string(),
        text => text.to_owned(),
    };
    let reason = status.metadata().get(REASON);
    match reason.and_then(|reason| reason.to_str().ok()) {
        Some(reason) => format!("{text}: {reason}"),
        None => text,
    }
}

/// Connections to members, reused by the next reconcile.
#[derive(Clone, Default)]
pub(crate) struct Members {
    channels: Arc<Mutex<HashMap<String, Connection>>>,
    /// for `https` URLs
    credentials: Option<Credentials>,
    login: Option<Arc<Login>>,
    /// Client URLs of etcd members. Their certificates have their own hosts, not the cluster's name.
    etcd_urls: Arc<[String]>,
}

/// Adds the token of a login to each request.
#[derive(Clone)]
struct Token(Option<AsciiMetadataValue>);

impl Interceptor for Token {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, tonic::Status> {
        if let Some(token) = &self.0 {
            request.metadata_mut().insert("token", token.clone());
        }
        Ok(request)
    }
}

type Authorized = InterceptedService<Channel, Token>;

struct Connection {
    channel: Channel,
    credentials: Option<Credentials>,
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
        Self { channels: Arc::clone(&self.channels), credentials, login, etcd_urls: Arc::default() }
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

    pub(crate) fn channel(&self, url: &str) -> Result<Channel, Error> {
        let credentials = self.credentials_for(url);
        let credentials = credentials.as_ref();
        let mut channels = self.channels.lock();
        if let Some(known) = channels.get(url) {
            let same = match (&known.credentials, credentials) {
                (Some(known), Some(credentials)) => known.is(credentials),
                (known, credentials) => known.is_none() && credentials.is_none(),
            };
            if same {
                return Ok(known.channel.clone());
            }
        }
        let endpoint = Endpoint::from_shared(url.to_owned())
            .map_err(|source| Error::Address { url: url.to_owned(), source })?;
        let endpoint = endpoint.connect_timeout(ASK).tcp_nodelay(true);
        let channel =
            match credentials.cloned() {
                None => endpoint.connect_lazy(),
                Some(credentials) => endpoint.connect_with_connector_lazy(tower::service_fn(
                    move |uri: http::Uri| credentials.clone().connect(uri),
                )),
            };
        if channels.len() >= CONNECTIONS_MAX {
            channels.clear();
        }
        let connection = Connection { channel: channel.clone(), credentials: credentials.cloned() };
        channels.insert(url.to_owned(), connection);
        Ok(channel)
    }

    /// Drops the connection, so that the next call opens a new one.
    fn forget(&self, url: &str) {
        self.channels.lock().remove(url);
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
    ) -> Result<(AsciiMetadataValue, String), String> {
        let mut why = "its Secret is missing, or has no password under that key".to_owned();
        let deadline = tokio::time::Instant::now() + CALL;
        'members: for url in urls {
            for password in passwords {
                let request =
                    pb::AuthenticateRequest { name: "root".to_owned(), password: password.clone() };
                let channel = self.channel(url).map_err(|error| error.to_string())?;
                let mut client =
                    AuthClient::new(channel).max_decoding_message_size(ANSWER_BYTES_MAX);
                let call = answer("login", 2 * ASK, client.authenticate(request));
                let Ok(result) = tokio::time::timeout_at(deadline, call).await else {
                    return Err(format!("no member has answered within {CALL:?}"));
                };
                let error = match result {
                    Ok(response) => {
                        let token = response.token.parse().map_err(|_| "the token is not ASCII")?;
                        return Ok((token, password.clone()));
                    }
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
            self.forget(url);
            Silence::Unreachable
        })
    }

    async fn status_and_read(&self, url: &str) -> Result<MemberStatus, Error> {
        let mut client = self.maintenance(url)?;
        let status = client.status(bounded(pb::StatusRequest {}, ASK));
        let status = answer("status", ASK, status).await?;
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
        let mut client = self.kv(url)?;
        let read = client.range(bounded(read, ASK / 2));
        match answer("read", ASK / 2, read).await {
            Ok(_) => Ok(true),
            // etcd 3.5 returns its status to every client.
            Err(error) if error.is_denial() && self.login.is_some() => Err(error),
            // GOAWAY may follow, and the next request would fail as if the member were unreachable.
            Err(error)
                if error.is(&api::Error::Withdrawn) || error.is(&api::Error::NotExecuted) =>
            {
                self.forget(url);
                Ok(false)
            }
            // A user or a role was changed during the read.
            Err(error) => Ok(error.is(&api::Error::AuthOldRevision)),
        }
    }

    /// Reads a member's status after it has tested its disks. etcd ignores the request for a test.
    pub(crate) async fn test_disks(&self, url: &str) -> Result<pb::StatusResponse, Error> {
        let call = || async {
            let mut request = bounded(pb::StatusRequest {}, DISK_TEST_TIME_MAX);
            let test = AsciiMetadataValue::from_static("true");
            request.metadata_mut().insert(TEST_DISKS_METADATA, test);
            let mut client = self.maintenance(url)?;
            answer("disk test", DISK_TEST_TIME_MAX, client.status(request)).await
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
        let mut client = self.cluster(url)?;
        let list = client.member_list(bounded(pb::MemberListRequest { linearizable: true }, ASK));
        let list = answer("member list", ASK, list).await?;
        few("member list", list.members.len(), MEMBERS_MAX)?;
        Ok(list)
    }

    async fn member_list_of(&self, url: &str) -> Result<MemberList, Error> {
        let list = self.members_of(url).await?;
        let mut client = self.maintenance(url)?;
        let alarms = client.alarm(bounded(pb::AlarmRequest::default(), ASK));
        let alarms = answer("alarms", ASK, alarms).await?;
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
        let Ok(mut client) = self.kv(url) else {
            return false;
        };
        let read = pb::RangeRequest {
            key: bytes::Bytes::from_static(b"quorate-operator"),
            count_only: true,
            serializable: true,
            revision,
            ..pb::RangeRequest::default()
        };
        let read = client.range(bounded(read, ASK));
        answer("read", ASK, read).await.is_err_and(|error| error.is(&api::Error::Compacted))
    }

    pub(crate) async fn add_learner(
        &self,
        url: &str,
        peer_url: &str,
        expected: &str,
    ) -> Result<(), Error> {
        let request =
            pb::MemberAddRequest { peer_urls: vec![peer_url.to_owned()], is_learner: true };
        let mut client = self.cluster(url)?;
        let call = client.member_add(conditional(request, expected));
        answer("member add", CALL, call).await.map(drop)
    }

    pub(crate) async fn promote(&self, url: &str, id: u64, expected: &str) -> Result<(), Error> {
        let mut client = self.cluster(url)?;
        let call = client.member_promote(conditional(pb::MemberPromoteRequest { id }, expected));
        answer("member promote", CALL, call).await.map(drop)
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
        let mut client = self.cluster(url)?;
        let call = client.member_update(conditional(request, expected));
        answer("member update", CALL, call).await.map(drop)
    }

    pub(crate) async fn remove(&self, url: &str, id: u64, expected: &str) -> Result<(), Error> {
        let mut client = self.cluster(url)?;
        let call = client.member_remove(conditional(pb::MemberRemoveRequest { id }, expected));
        answer("member remove", CALL, call).await.map(drop)
    }

    /// To be called on the leader.
    pub(crate) async fn move_leader(&self, url: &str, to: u64) -> Result<(), Error> {
        let mut client = self.maintenance(url)?;
        let call = client.move_leader(bounded(pb::MoveLeaderRequest { target_id: to }, CALL));
        answer("move leader", CALL, call).await.map(drop)
    }

    /// Compacts, and waits until the space is free within the database file.
    pub(crate) async fn compact(&self, url: &str, revision: i64) -> Result<(), Error> {
        let request = pb::CompactionRequest { revision, physical: true };
        let mut client = self.kv(url)?;
        let call = client.compact(bounded(request, LONG_CALL));
        match answer("compact", LONG_CALL, call).await {
            // Another client has compacted to this revision.
            Err(error) if error.is(&api::Error::Compacted) => Ok(()),
            done => done.map(drop),
        }
    }

    pub(crate) async fn defragment(&self, url: &str) -> Result<(), Error> {
        let mut client = self.maintenance(url)?;
        let call = client.defragment(bounded(pb::DefragmentRequest {}, LONG_CALL));
        answer("defragment", LONG_CALL, call).await.map(drop)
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
        let mut client = self.maintenance(url)?;
        let call = client.alarm(bounded(request, CALL));
        answer("disarm", CALL, call).await.map(drop)
    }

    fn authorized(&self, url: &str) -> Result<Authorized, Error> {
        let token = Token(self.login().and_then(|login| login.token(url)));
        Ok(InterceptedService::new(self.channel(url)?, token))
    }

    fn cluster(&self, url: &str) -> Result<ClusterClient<Authorized>, Error> {
        Ok(ClusterClient::new(self.authorized(url)?).max_decoding_message_size(ANSWER_BYTES_MAX))
    }

    fn kv(&self, url: &str) -> Result<KvClient<Authorized>, Error> {
        Ok(KvClient::new(self.authorized(url)?).max_decoding_message_size(ANSWER_BYTES_MAX))
    }

    fn maintenance(&self, url: &str) -> Result<MaintenanceClient<Authorized>, Error> {
        let client = MaintenanceClient::new(self.authorized(url)?);
        Ok(client.max_decoding_message_size(ANSWER_BYTES_MAX))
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

/// Waits for the whole response: gRPC's deadline ends with its first byte.
pub(crate) async fn answer<T>(
    what: &'static str,
    within: Duration,
    call: impl Future<Output = Result<tonic::Response<T>, tonic::Status>>,
) -> Result<T, Error> {
    match tokio::time::timeout(within, call).await {
        Ok(Ok(response)) => Ok(response.into_inner()),
        Ok(Err(status)) => Err(refused(what)(status)),
        Err(_) => Err(Error::Silent { what, within }),
    }
}

fn few(what: &'static str, found: usize, most: usize) -> Result<(), Error> {
    if found <= most { Ok(()) } else { Err(Error::TooMany { what, found, most }) }
}

fn refused(what: &'static str) -> impl FnOnce(tonic::Status) -> Error {
    move |status| Error::Refused { what, status: Box::new(status) }
}

fn bounded<T>(message: T, at_most: Duration) -> Request<T> {
    let mut request = Request::new(message);
    request.set_timeout(at_most);
    request
}

fn conditional<T>(message: T, expected: &str) -> Request<T> {
    let mut request = bounded(message, CALL);
    if let Ok(value) = expected.parse() {
        request.metadata_mut().insert(EXPECTED, value);
    }
    request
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
    #[test]
    fn a_refusal_has_the_reason_that_the_member_gives() {
        let text = "etcdserver: can only promote a learner member which is in sync with leader";
        let mut status = tonic::Status::failed_precondition(text);
        let refused = |status: &tonic::Status| refused("member promote")(status.clone());
        assert_eq!(refused(&status).to_string(), format!("member promote: {text}"));
        let reason =
            "the learner has entries up to 7 of 9 and cannot catch up: it is not connected";
        let value = reason.parse().expect("printable ASCII");
        status.metadata_mut().insert(REASON, value);
        let error = refused(&status);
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
