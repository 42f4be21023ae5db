//! A blocking client that sends the requests of the model as `root`, as `user`, or without a login.

use api::etcdserverpb as pb;
use api::etcdserverpb::auth_client::AuthClient;
use api::etcdserverpb::kv_client::KvClient;
use api::etcdserverpb::lease_client::LeaseClient;
use api::etcdserverpb::maintenance_client::MaintenanceClient;
use api::etcdserverpb::watch_client::WatchClient;
use pb::response_op::Response;
use pb::watch_request::RequestUnion;
use tokio::sync::mpsc::{self, UnboundedSender};
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::transport::Channel;
use tonic::{Status, Streaming};

use super::request::{Answer, Caller, Request};
use crate::load::runtime;
use crate::watches::channel;

/// No lease expires during a test.
const TTL_SECONDS: i64 = 3600;

/// The password of a user is its name.
const USERS: [&str; 2] = ["root", "user"];

pub(crate) struct Client {
    pub channel: Channel,
    /// Of [`USERS`], once authentication is enabled.
    pub tokens: Vec<String>,
}

impl Client {
    /// Connects at the first call.
    pub(crate) fn connect(endpoint: &str) -> Client {
        Client { channel: channel(endpoint), tokens: Vec::new() }
    }

    /// A client of another member, with the same tokens.
    pub(crate) fn of_member(&self, endpoint: &str) -> Client {
        Client { channel: channel(endpoint), tokens: self.tokens.clone() }
    }

    /// Adds `root`, and `user` with these new roles.
    pub(crate) fn add_users(&self, roles: &[&str]) {
        let mut auth = AuthClient::new(self.channel.clone());
        for (user, roles) in USERS.into_iter().zip([&["root"][..], roles]) {
            let add = pb::AuthUserAddRequest {
                name: user.to_owned(),
                password: user.to_owned(),
                ..Default::default()
            };
            runtime().block_on(auth.user_add(add)).expect("a new user");
            for role in roles {
                let name = (*role).to_owned();
                runtime()
                    .block_on(auth.role_add(pb::AuthRoleAddRequest { name }))
                    .expect("a new role");
                let grant = pb::AuthUserGrantRoleRequest {
                    user: user.to_owned(),
                    role: (*role).to_owned(),
                };
                runtime().block_on(auth.user_grant_role(grant)).expect("both exist");
            }
        }
    }

    /// Enables authentication, and logs both users in.
    pub(crate) fn enable_auth(&mut self) {
        let mut auth = AuthClient::new(self.channel.clone());
        runtime().block_on(auth.auth_enable(pb::AuthEnableRequest {})).expect("root exists");
        self.log_in();
    }

    /// Replaces the tokens of both users.
    pub(crate) fn log_in(&mut self) {
        let mut auth = AuthClient::new(self.channel.clone());
        self.tokens.clear();
        for user in USERS {
            let login = auth.authenticate(pb::AuthenticateRequest {
                name: user.to_owned(),
                password: user.to_owned(),
            });
            let login = runtime().block_on(login).expect("the password is right");
            self.tokens.push(login.into_inner().token);
        }
    }

    /// A request with the token of `caller`.
    pub(crate) fn by<T>(&self, caller: Caller, message: T) -> tonic::Request<T> {
        let token = match caller {
            Caller::Root => self.tokens.first(),
            Caller::User => self.tokens.get(1),
            Caller::WithoutLogin => None,
        };
        let mut request = tonic::Request::new(message);
        if let Some(token) = token {
            request.metadata_mut().insert("token", token.parse().expect("a token is ASCII"));
        }
        request
    }

    /// Returns the answer, or the text of the error.
    pub(crate) fn call(&self, caller: Caller, request: &Request) -> Result<Answer, String> {
        let answer = runtime().block_on(self.send(caller, request.clone()));
        answer.map_err(|status| status.message().to_owned())
    }

    async fn send(&self, caller: Caller, request: Request) -> Result<Answer, Status> {
        let mut kv = KvClient::new(self.channel.clone());
        let mut leases = LeaseClient::new(self.channel.clone());
        let mut auth = AuthClient::new(self.channel.clone());
        Ok(match request {
            Request::Range(range) => {
                let response = kv.range(self.by(caller, range)).await?;
                Answer::of_kv(Response::ResponseRange(response.into_inner()))
            }
            Request::RangeStream(range) => {
                let chunks = kv.range_stream(self.by(caller, range)).await?;
                Answer::of_kv(Response::ResponseRange(merge(chunks.into_inner()).await?))
            }
            Request::Put(put) => {
                let response = kv.put(self.by(caller, put)).await?;
                Answer::of_kv(Response::ResponsePut(response.into_inner()))
            }
            Request::Delete(delete) => {
                let response = kv.delete_range(self.by(caller, delete)).await?;
                Answer::of_kv(Response::ResponseDeleteRange(response.into_inner()))
            }
            Request::Txn(txn) => {
                let response = kv.txn(self.by(caller, txn)).await?;
                Answer::of_kv(Response::ResponseTxn(response.into_inner()))
            }
            Request::Compact(revision) => {
                let physical = true;
                kv.compact(self.by(caller, pb::CompactionRequest { revision, physical })).await?;
                Answer::Done
            }
            Request::LeaseGrant(id) => {
                let ttl = TTL_SECONDS;
                leases.lease_grant(self.by(caller, pb::LeaseGrantRequest { id, ttl })).await?;
                Answer::Done
            }
            Request::LeaseRevoke(id) => {
                leases.lease_revoke(self.by(caller, pb::LeaseRevokeRequest { id })).await?;
                Answer::Done
            }
            Request::LeaseKeys(id) => {
                let request = self.by(caller, pb::LeaseTimeToLiveRequest { id, keys: true });
                let mut lease = leases.lease_time_to_live(request).await?.into_inner();
                lease.keys.sort();
                Answer::Keys((lease.ttl != -1).then_some(lease.keys))
            }
            Request::Grant(role, permission) => {
                let grant = pb::AuthRoleGrantPermissionRequest {
                    name: role.to_owned(),
                    perm: Some(permission),
                };
                auth.role_grant_permission(self.by(caller, grant)).await?;
                Answer::Done
            }
            Request::Revoke(role, range) => {
                let revoke = pb::AuthRoleRevokePermissionRequest {
                    role: role.to_owned(),
                    key: range.key,
                    range_end: range.range_end,
                };
                auth.role_revoke_permission(self.by(caller, revoke)).await?;
                Answer::Done
            }
            Request::RoleGet(role) => {
                let role = role.to_owned();
                let response =
                    auth.role_get(self.by(caller, pb::AuthRoleGetRequest { role })).await?;
                Answer::of_permissions(&response.into_inner().perm)
            }
        })
    }

    /// Opens a stream with one watch. It ends when the sender is dropped.
    pub(super) fn watch(
        &self,
        caller: Caller,
        create: pb::WatchCreateRequest,
    ) -> (UnboundedSender<pb::WatchRequest>, Streaming<pb::WatchResponse>) {
        let (requests, sent) = mpsc::unbounded_channel();
        let request_union = Some(RequestUnion::CreateRequest(create));
        requests.send(pb::WatchRequest { request_union }).expect("the receiver exists");
        let mut client = WatchClient::new(self.channel.clone());
        let stream = client.watch(self.by(caller, UnboundedReceiverStream::new(sent)));
        let responses = runtime().block_on(stream).expect("a stream opens");
        (requests, responses.into_inner())
    }

    /// The hash of all revisions, and the last one of them.
    pub(crate) fn hash(&self, revision: i64) -> (u32, i64) {
        let mut client = MaintenanceClient::new(self.channel.clone());
        let hash = client.hash_kv(self.by(Caller::Root, pb::HashKvRequest { revision }));
        let hash = runtime().block_on(hash).expect("a hash").into_inner();
        (hash.hash, hash.hash_revision)
    }
}

/// The chunks of a range stream as one response.
async fn merge(
    mut chunks: Streaming<pb::RangeStreamResponse>,
) -> Result<pb::RangeResponse, Status> {
    let mut merged = pb::RangeResponse::default();
    while let Some(chunk) = chunks.message().await? {
        let chunk = chunk.range_response.unwrap_or_default();
        merged.kvs.extend(chunk.kvs);
        merged = pb::RangeResponse { kvs: merged.kvs, ..chunk };
    }
    Ok(merged)
}
