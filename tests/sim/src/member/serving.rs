//! The calls of clients, in the order of the steps of `rpc` and `server`: quota, read index, token
//! and permission, then the read or the proposal.

use std::time::Duration;

use api::Error;
use api::etcdserverpb as pb;
use api::etcdserverpb::alarm_request::AlarmAction;
use api::etcdserverpb::request_op::Request as Op;
use api::etcdserverpb::response_op::Response as OpResponse;
use apply::{PermissionCheck, quota};
use auth::Identity;
use lease::{LeaseId, Renewal};
use prost::Message as _;
use raftnode::Payload;
use server::bootstrap;

use super::{Action, Context, Running, Waiter};
use crate::Breakage;
use crate::calls::{AuthChange, Call, Reply, Request, Response};

impl Running {
    /// Handles a client's call.
    pub(crate) fn call(&mut self, call: Call, waiter: Waiter, context: &mut Context<'_>) {
        if !self.has_space_for(&call.request) {
            if self.authorize(&call, 0, context).is_ok() {
                self.raise_no_space(context);
            }
            return context.actions.push(Action::Reply(waiter, Err(Error::NoSpace)));
        }
        let needs_read_index = match &call.request {
            Request::Defragment => return self.request_defragmentation(waiter, context),
            // Only the leader renews leases. The client uses another member.
            Request::LeaseKeepAlive(_) if self.leading.is_none() => {
                return context.actions.push(Action::Reply(waiter, Err(Error::NotLeader)));
            }
            Request::LeaseKeepAlive(_) | Request::Authenticate(_) => true,
            Request::Kv(Op::RequestRange(range)) => {
                !range.serializable && context.breakage != Breakage::StaleRead
            }
            Request::Kv(Op::RequestTxn(txn)) if apply::is_read_only(txn) => {
                !apply::is_serializable(txn) && context.breakage != Breakage::StaleTxn
            }
            // This member may not have applied the login or the grant yet.
            _ => self.authorize(&call, 0, context).is_err(),
        };
        if needs_read_index {
            let id = self.next_request();
            self.reads.insert(id, (waiter, call));
            self.inputs.reads.push(id);
            self.schedule_turn(context);
        } else {
            self.serve(&call, waiter, context);
        }
    }

    /// Continues a call that has its read index, or needs none.
    pub(super) fn serve(&mut self, call: &Call, waiter: Waiter, context: &mut Context<'_>) {
        let reply = match &call.request {
            Request::Kv(op) if call.request.is_read() => self.read(call, op, context),
            Request::LeaseKeepAlive(lease) => self.renew(LeaseId(*lease), context),
            _ => {
                let id = self.next_request();
                match self.authorize(call, id, context) {
                    Ok(request) => {
                        self.waiting.insert(id, waiter);
                        let data = request.encode_to_vec().into();
                        return self.propose(id, Payload::Data(data), context);
                    }
                    Err(error) => Err(error),
                }
            }
        };
        context.actions.push(Action::Reply(waiter, reply));
    }

    /// Proposes the alarm NOSPACE for this member.
    pub(super) fn raise_no_space(&mut self, context: &mut Context<'_>) {
        let alarm = pb::AlarmRequest {
            action: AlarmAction::Activate.into(),
            member_id: self.id.0,
            alarm: pb::AlarmType::Nospace.into(),
        };
        let id = self.next_request();
        let request = pb::InternalRaftRequest { alarm: Some(alarm), ..self.request_as_root(id) };
        self.propose(id, Payload::Data(request.encode_to_vec().into()), context);
    }

    /// A request of the member itself, with only its header.
    pub(super) fn request_as_root(&self, id: u64) -> pb::InternalRaftRequest {
        let auth = self.applier.auth();
        let root = || Identity { user: auth::ROOT.to_owned(), revision: auth.revision() };
        with_header(id, auth.is_enabled().then(root).unwrap_or_default())
    }

    /// Identifies the user of a token, and checks its permissions.
    pub(super) fn permit(
        &self,
        token: Option<&str>,
        context: &Context<'_>,
        permits: impl FnOnce(&PermissionCheck<'_>) -> Result<(), Error>,
    ) -> Result<Identity, Error> {
        let auth = self.applier.auth();
        let now = Duration::from_micros(context.now_us);
        let identity = match token.filter(|_| auth.is_enabled()) {
            Some(token) => auth.token_user(token, now).ok_or(Error::InvalidAuthToken)?,
            None => Identity::default(),
        };
        permits(&PermissionCheck::new(auth, self.applier.lessor(), &identity))?;
        Ok(identity)
    }

    fn has_space_for(&self, request: &Request) -> bool {
        let cost = match request {
            Request::Kv(Op::RequestPut(put)) => quota::put_cost(put),
            Request::Kv(Op::RequestTxn(txn)) => quota::txn_cost(txn),
            Request::LeaseGrant { .. } => quota::lease_grant_cost(&Default::default()),
            _ => 0,
        };
        bootstrap::quota(&self.config).allows(self.applier.backend(), cost)
    }

    /// The entry for a call that is permitted.
    fn authorize(
        &self,
        call: &Call,
        id: u64,
        context: &Context<'_>,
    ) -> Result<pb::InternalRaftRequest, Error> {
        let mut request = entry_of(&call.request, id);
        let token = call.login.as_ref().map(|login| login.token.as_str());
        let identity = self.permit(token, context, |check| check.request(&request))?;
        request.header = with_header(id, identity).header;
        Ok(request)
    }

    fn read(&self, call: &Call, op: &Op, context: &Context<'_>) -> Reply {
        if context.breakage != Breakage::ReadWithoutPermission {
            self.authorize(call, 0, context)?;
        }
        let mvcc = self.applier.mvcc();
        let response = match op {
            Op::RequestRange(range) => {
                mvcc::range_request(mvcc.as_ref(), range).map(OpResponse::ResponseRange)
            }
            Op::RequestTxn(txn) => {
                apply::read_only_txn(&mvcc.pin(), txn).map(OpResponse::ResponseTxn)
            }
            Op::RequestPut(_) | Op::RequestDeleteRange(_) => unreachable!("{op:?} is no read"),
        };
        response.map(Response::of_kv).map_err(|error| server::from_mvcc(&error))
    }

    fn renew(&self, lease: LeaseId, context: &Context<'_>) -> Reply {
        match self.applier.lessor().renew(lease, context.lease_clock()) {
            Ok(Renewal::Renewed(seconds)) => Ok(Response::Ttl(seconds)),
            Err(lease::Error::NotFound) => Ok(Response::Ttl(0)),
            // The lease is being revoked, or another member leads.
            Ok(_) | Err(_) => Err(Error::NotLeader),
        }
    }
}

/// The response of the API for that of the applier.
pub(super) fn response_of(response: apply::Response) -> Response {
    match response {
        apply::Response::Put(put) => Response::of_kv(OpResponse::ResponsePut(put)),
        apply::Response::DeleteRange(delete) => {
            Response::of_kv(OpResponse::ResponseDeleteRange(delete))
        }
        apply::Response::Txn(txn) => Response::of_kv(OpResponse::ResponseTxn(txn)),
        apply::Response::LeaseGrant(granted) => Response::Ttl(granted.ttl),
        apply::Response::Alarm(listed) => Response::Alarms(listed.alarms),
        apply::Response::Auth { token, .. } if !token.is_empty() => Response::Token(token),
        _ => Response::Done,
    }
}

fn with_header(id: u64, identity: Identity) -> pb::InternalRaftRequest {
    let header =
        pb::RequestHeader { id, username: identity.user, auth_revision: identity.revision };
    pb::InternalRaftRequest { header: Some(header), ..Default::default() }
}

/// No password is hashed or verified, which would take most of the time of a run. The ID of the
/// request stands in for the hash, and for the random letters of a token.
fn entry_of(request: &Request, id: u64) -> pb::InternalRaftRequest {
    let unique = || format!("{id:016x}");
    let mut entry = pb::InternalRaftRequest::default();
    match request.clone() {
        Request::Kv(Op::RequestRange(range)) => entry.range = Some(range),
        Request::Kv(Op::RequestPut(put)) => entry.put = Some(put),
        Request::Kv(Op::RequestDeleteRange(delete)) => entry.delete_range = Some(delete),
        Request::Kv(Op::RequestTxn(txn)) => entry.txn = Some(txn),
        Request::Compact(revision) => entry.compaction.get_or_insert_default().revision = revision,
        Request::LeaseGrant { id, ttl } => {
            entry.lease_grant = Some(pb::LeaseGrantRequest { id, ttl });
        }
        Request::LeaseRevoke(id) => entry.lease_revoke = Some(pb::LeaseRevokeRequest { id }),
        Request::Alarm(alarm) => entry.alarm = Some(alarm),
        Request::Authenticate(name) => {
            let login = entry.authenticate.get_or_insert_default();
            login.name = name;
            login.simple_token = unique();
        }
        Request::Auth(AuthChange::Enable) => entry.auth_enable = Some(Default::default()),
        Request::Auth(AuthChange::Disable) => entry.auth_disable = Some(Default::default()),
        Request::Auth(AuthChange::UserAdd(name)) => {
            let add = entry.auth_user_add.get_or_insert_default();
            add.name = name;
            add.hashed_password = unique();
        }
        Request::Auth(AuthChange::UserChangePassword(name)) => {
            let change = entry.auth_user_change_password.get_or_insert_default();
            change.name = name;
            change.hashed_password = unique();
        }
        Request::Auth(AuthChange::UserGrantRole { user, role }) => {
            entry.auth_user_grant_role = Some(pb::AuthUserGrantRoleRequest { user, role });
        }
        Request::Auth(AuthChange::RoleAdd(name)) => {
            entry.auth_role_add = Some(pb::AuthRoleAddRequest { name });
        }
        Request::Auth(AuthChange::RoleGrantPermission(name, permission)) => {
            let grant = pb::AuthRoleGrantPermissionRequest { name, perm: Some(permission) };
            entry.auth_role_grant_permission = Some(grant);
        }
        Request::Auth(AuthChange::RoleRevokePermission { role, key, range_end }) => {
            let revoke = pb::AuthRoleRevokePermissionRequest { role, key, range_end };
            entry.auth_role_revoke_permission = Some(revoke);
        }
        Request::LeaseKeepAlive(_) | Request::Defragment => unreachable!("{request} has no entry"),
    }
    entry
}
