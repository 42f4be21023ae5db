//! One request for every method, and a client that reduces a response to its verdict.

use api::etcdserverpb as pb;
use api::v3electionpb::LeaderKey;
use bytes::{Buf as _, Bytes, BytesMut};
use http_body_util::{BodyExt as _, Full};
use hyper::client::conn::http2::{SendRequest, handshake};
use hyper_util::rt::{TokioExecutor, TokioIo};
use pb::request_op::Request;
use prost::Message as _;
use testkit::pki::Files;

use crate::api::wire::framed;

/// Receives an event that was written after the last change of users and roles.
const LATER_EVENT: &str = "Watch, later event";

pub(super) const SECRET: &str = "secret";
pub(super) const LEASE: i64 = 7;

/// The errors of etcd that refuse a caller.
const REFUSALS: [&str; 6] = [
    "user name is empty",
    "user name not found",
    "permission denied",
    "invalid auth token",
    "revision of auth store is old",
    "not supported for learner",
];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Verdict {
    Succeeded,
    /// Permitted, but it failed for its arguments.
    Failed,
    Refused(&'static str),
    /// No response, or an error that clients retry.
    Unanswered,
}

#[derive(Clone)]
pub(super) struct Method {
    /// The method, and after a comma its variant.
    pub name: &'static str,
    path: String,
    message: Bytes,
}

/// What the requests refer to.
pub(super) struct Targets {
    /// A running voter.
    pub member: u64,
    pub peer_url: String,
    /// The revision of a write to [`SECRET`] after the last change of users and roles.
    pub revision: i64,
}

/// No request changes users, roles, members or alarms, except for `AuthDisable`.
pub(super) fn methods(targets: &Targets) -> Vec<Method> {
    let mut all = Vec::new();
    macro_rules! add {
        ($service:literal: $($rows:tt)*) => { add! { etcdserverpb.$service: $($rows)* } };
        ($package:ident.$service:literal: $($name:expr => $message:ident { $($field:ident: $value:expr),* };)*) => {$(
            #[allow(clippy::needless_update)]
            let message = api::$package::$message { $($field: $value,)* ..Default::default() };
            let method = $name.split(',').next().expect("a name");
            all.push(Method {
                name: $name,
                path: format!("/{}.{}/{method}", stringify!($package), $service),
                message: framed(&message),
            });
        )*};
    }
    let range = |key: &'static str| pb::RangeRequest {
        key: key.into(),
        serializable: true,
        ..Default::default()
    };
    let put = pb::PutRequest { key: "written".into(), ..Default::default() };
    let only = |request| vec![pb::RequestOp { request: Some(request) }];
    let watch = |start_revision| {
        Some(pb::watch_request::RequestUnion::CreateRequest(pb::WatchCreateRequest {
            key: SECRET.into(),
            start_revision,
            ..Default::default()
        }))
    };
    let urls = || vec![targets.peer_url.clone()];
    let user = || "reader".to_owned();
    let role = || "none".to_owned();
    let deactivate = pb::alarm_request::AlarmAction::Deactivate.into();
    add! { "KV":
        "Range" => RangeRequest { key: SECRET.into() };
        "Range, permitted key" => RangeRequest { key: "public".into() };
        "Range, serializable" => RangeRequest { key: SECRET.into(), serializable: true };
        "RangeStream" => RangeRequest { key: SECRET.into() };
        "RangeStream, serializable" => RangeRequest { key: SECRET.into(), serializable: true };
        "Put" => PutRequest { key: "written".into() };
        "DeleteRange" => DeleteRangeRequest { key: "written".into() };
        "Txn" => TxnRequest { success: only(Request::RequestPut(put)) };
        "Txn, serializable" => TxnRequest { success: only(Request::RequestRange(range(SECRET))) };
        "Compact" => CompactionRequest { revision: 1 };
    }
    add! { "Watch":
        "Watch" => WatchRequest { request_union: watch(0) };
        LATER_EVENT => WatchRequest { request_union: watch(targets.revision) };
    }
    add! { "Lease":
        "LeaseGrant" => LeaseGrantRequest { ttl: 600 };
        "LeaseRevoke" => LeaseRevokeRequest { id: LEASE + 1 };
        "LeaseKeepAlive" => LeaseKeepAliveRequest { id: LEASE };
        "LeaseTimeToLive" => LeaseTimeToLiveRequest { id: LEASE };
        "LeaseTimeToLive, keys" => LeaseTimeToLiveRequest { id: LEASE, keys: true };
        "LeaseLeases" => LeaseLeasesRequest {};
    }
    add! { "Cluster":
        "MemberAdd" => MemberAddRequest { peer_urls: urls(), is_learner: true };
        "MemberRemove" => MemberRemoveRequest { id: 1 };
        "MemberUpdate" => MemberUpdateRequest { id: targets.member, peer_urls: urls() };
        "MemberPromote" => MemberPromoteRequest { id: targets.member };
        "MemberList" => MemberListRequest { linearizable: true };
        "MemberList, serializable" => MemberListRequest {};
    }
    add! { "Maintenance":
        "Alarm" => AlarmRequest {};
        "Alarm, deactivate" => AlarmRequest { action: deactivate, member_id: 1, alarm: 1 };
        "Status" => StatusRequest {};
        "Defragment" => DefragmentRequest {};
        "Hash" => HashRequest {};
        "HashKV" => HashKvRequest {};
        "Snapshot" => SnapshotRequest {};
        "MoveLeader" => MoveLeaderRequest { target_id: 1 };
        "Downgrade" => DowngradeRequest { version: "3.6".to_owned() };
    }
    // The lease does not exist, so no call waits. `Observe` does not report a refusal.
    add! { v3lockpb."Lock":
        "Lock" => LockRequest { name: SECRET.into(), lease: LEASE + 1 };
        "Unlock" => UnlockRequest { key: "written".into() };
    }
    let leader =
        || Some(LeaderKey { name: SECRET.into(), key: "written".into(), rev: 1, lease: LEASE + 1 });
    add! { v3electionpb."Election":
        "Campaign" => CampaignRequest { name: SECRET.into(), lease: LEASE + 1 };
        "Proclaim" => ProclaimRequest { leader: leader() };
        "Leader" => LeaderRequest { name: SECRET.into() };
        "Resign" => ResignRequest { leader: leader() };
    }
    // Where a change names a user that does not exist, its error would look like a refusal.
    add! { "Auth":
        "AuthEnable" => AuthEnableRequest {};
        "AuthDisable" => AuthDisableRequest {};
        "AuthStatus" => AuthStatusRequest {};
        "Authenticate" => AuthenticateRequest { name: user(), password: user() };
        "UserAdd" => AuthUserAddRequest { name: user(), password: user() };
        "UserGet" => AuthUserGetRequest { name: user() };
        "UserList" => AuthUserListRequest {};
        "UserDelete" => AuthUserDeleteRequest { name: "root".to_owned() };
        "UserChangePassword" => AuthUserChangePasswordRequest { name: user(), hashed_password: "?".to_owned() };
        "UserGrantRole" => AuthUserGrantRoleRequest { user: user(), role: role() };
        "UserRevokeRole" => AuthUserRevokeRoleRequest { name: user(), role: role() };
        "RoleAdd" => AuthRoleAddRequest { name: user() };
        "RoleGet" => AuthRoleGetRequest { role: user() };
        "RoleList" => AuthRoleListRequest {};
        "RoleDelete" => AuthRoleDeleteRequest { role: role() };
        "RoleGrantPermission" => AuthRoleGrantPermissionRequest { name: role() };
        "RoleRevokePermission" => AuthRoleRevokePermissionRequest { role: role() };
    }
    all
}

/// A kind of client.
#[derive(Clone, Default)]
pub(super) struct Caller {
    pub name: &'static str,
    pub certificate: Option<Files>,
    pub metadata: Vec<(&'static str, String)>,
}

#[derive(Clone)]
pub(super) struct Client {
    sender: SendRequest<Full<Bytes>>,
    metadata: Vec<(&'static str, String)>,
}

impl Client {
    /// Connects to the port with TLS if the caller has a certificate, otherwise to the plain one.
    pub(super) async fn connect(caller: Caller, plain: &str, secure: &str) -> Option<Client> {
        let endpoint = caller.certificate.as_ref().map_or(plain, |_| secure);
        let socket = tokio::net::TcpStream::connect(endpoint).await.ok()?;
        socket.set_nodelay(true).ok()?;
        let stream = match caller.certificate {
            None => tls::Stream::Plain(socket),
            Some(Files { cert, key }) => {
                let settings = tls::Settings {
                    certificate: Some(tls::KeyPairFiles { cert, key }),
                    skip_server_verification: true,
                    ..tls::Settings::default()
                };
                let connector = tls::Connector::new(settings, tls::Protocols::Http2);
                connector.connect("127.0.0.1", socket).await.ok()?
            }
        };
        let (sender, connection) =
            handshake(TokioExecutor::new(), TokioIo::new(stream)).await.ok()?;
        tokio::spawn(connection);
        let metadata = caller.metadata;
        Some(Client { sender, metadata })
    }

    /// Returns `None` if the connection has ended.
    pub(super) async fn call(mut self, method: &Method) -> Option<Verdict> {
        let mut request = http::Request::post(format!("http://member{}", method.path))
            .header("te", "trailers")
            .header("content-type", "application/grpc");
        for (name, value) in &self.metadata {
            request = request.header(*name, value);
        }
        let request = request.body(Full::new(method.message.clone()));
        let response = self.sender.send_request(request.expect("a valid request"));
        let (head, mut body) = response.await.ok()?.into_parts();
        let mut status = head.headers;
        let mut buffer = BytesMut::new();
        while !status.contains_key("grpc-status") {
            match body.frame().await?.ok()?.into_data() {
                Ok(data) => buffer.extend_from_slice(&data),
                Err(frame) => status = frame.into_trailers().ok()?,
            }
            while buffer.len() >= 5 && buffer.len() >= 5 + (&buffer[1..]).get_u32() as usize {
                if !method.name.starts_with("Watch") {
                    return Some(Verdict::Succeeded);
                }
                buffer.advance(1);
                let length = buffer.get_u32() as usize;
                let watch = pb::WatchResponse::decode(buffer.split_to(length));
                let watch = watch.expect("a valid response");
                if watch.canceled {
                    return Some(of_error(&watch.cancel_reason));
                }
                if method.name != LATER_EVENT || !watch.events.is_empty() {
                    return Some(Verdict::Succeeded);
                }
            }
        }
        let text = status.get("grpc-message").and_then(|text| text.to_str().ok());
        Some(match of_error(text.unwrap_or_default()) {
            Verdict::Failed if status["grpc-status"] == "14" => Verdict::Unanswered,
            verdict => verdict,
        })
    }
}

fn of_error(text: &str) -> Verdict {
    match REFUSALS.into_iter().find(|refusal| text.contains(refusal)) {
        Some(refusal) => Verdict::Refused(refusal),
        None if text.contains("deadline exceeded") || text.contains("timed out") => {
            Verdict::Unanswered
        }
        None => Verdict::Failed,
    }
}
