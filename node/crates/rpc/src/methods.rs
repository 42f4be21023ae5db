//! The table of all methods: name, handler, rules, and how each is counted.
//!
//! A new method is a row here and a handler. Every protocol finds its methods here ([`find`],
//! [`dispatch`]).
//!
//! ```text
//! "Name" [mark] at "/v3/path" | "/v3/other": function of `invoke` (request) => handler,
//!     audit: |request| subject,
//!     needs: |request| permission, other fields of `Rules` that differ from their default;
//! ```
//!
//! The function of [`invoke`] also gives the label `grpc_type` of the metrics. The optional mark is
//! [`diagnosis`](Row::diagnosis). The paths after `at` are those
//! of the JSON gateway; it does not serve a method without one. The rows are in the order of
//! `/metrics`, with frequent methods first, since they are searched linearly.

use std::sync::Arc;

use api::etcdserverpb as pb;
use api::etcdserverpb::alarm_request::AlarmAction;
use api::health::{HealthCheckRequest, HealthListRequest};
use api::{v3electionpb, v3lockpb};
use audit::subjects::{self, always, only_denials};

use crate::call::admission;
use crate::call::audited;
use crate::call::context::{CallInfo, Context};
use crate::call::invoke::{self, Front};
use crate::call::relay::Relay;
use crate::call::rules::Basis::{CaughtUp, Current, Own};
use crate::call::rules::Needs::{self, CheckedByHandler, Nothing, Root, User};
use crate::call::rules::Rules;
use crate::call::withdrawal::WhileWithdrawn::{
    Explained, NotExecuted, NotExecutedByFollower, Resumed, Served, ServedIfIntact, Waits,
};
use crate::handlers::{auth, cluster, election, kv, lease, lock, maintenance, usage, watch};
use crate::method::{Kind, METHODS_CAPACITY, Method};
use crate::observation::spans;
use crate::status::Status;

/// A membership change checks the permission again when it has found the leader. Without a quorum
/// it can therefore still be refused at once, with the reason.
const MEMBERSHIP_CHANGE: Needs = Root(Own);

/// Turns the rows into [`METHODS`] and into the two functions that call their handlers. It is a macro
/// because each handler has types of its own, and a call should need no allocation.
macro_rules! methods {
    (frequent { $($frequent:tt)* } rare { $($rare:tt)* }) => {
        methods!(@list $($frequent)* $($rare)*);
        // Boxed, so that the tasks of frequent calls stay small.
        methods!(@function dispatch_frequent,
            |context, call, service, name, front|
                Box::pin(dispatch_rare(context, call, service, name, front)).await,
            $($frequent)*);
        methods!(@function dispatch_rare,
            |context, call, service, name, front| Err(unknown(service, name)),
            $($rare)*);
    };
    (@list $($service:literal {$(
        $name:literal $([$mark:ident])? $(at $($path:literal)|+)?:
            $invoke:ident($request:ty) => $handler:path,
            $($rule:ident: $value:expr),+;
    )*})*) => {
        static METHODS: [Row; [$($($name,)*)*].len()] = numbered([$($(
            Row::new($service, $name, methods!(@kind $invoke), &[$($($path),+)?])$(.$mark())?,
        )*)*]);
    };
    (@function $function:ident,
        |$context:ident, $call:ident, $service_name:ident, $method_name:ident, $front:ident| $other:expr,
        $($service:literal {$(
            $name:literal $([$mark:ident])? $(at $($path:literal)|+)?:
            $invoke:ident($request:ty) => $handler:path,
                audit: $audit:expr, needs: $needs:expr $(, $rule:ident: $value:expr)*;
        )*})*
    ) => {
        async fn $function<F: Front>(
            $context: &Arc<Context>,
            $call: CallInfo,
            $service_name: &str,
            $method_name: &str,
            $front: F,
        ) -> Result<F::Response, Status> {
            match ($service_name, $method_name) {
                $($(($service, $name) => {
                    static RULES: Rules<$request> =
                        Rules { $($rule: $value,)* ..Rules::new($name, concat!("/", $service, "/", $name), $needs, $audit) };
                    invoke::$invoke($context, $call, $front, &RULES, $handler).await
                })*)*
                _ => $other,
            }
        }
    };
    (@kind server_stream) => { Kind::ServerStream };
    (@kind lasting_server_stream) => { Kind::ServerStream };
    (@kind bidi_stream) => { Kind::BidiStream };
    (@kind $unary:ident) => { Kind::Unary };
}

methods! {
    frequent {
        "etcdserverpb.KV" {
            "Range" at "/v3/kv/range": unary(pb::RangeRequest) => kv::range,
                audit: subjects::range,
                needs: |_| CheckedByHandler, served_by_learner: |range| range.serializable,
                span: spans::range,
                relay: |range| if kv::is_probe(range) { Relay::Never } else { Relay::Read },
                while_withdrawn: |range| if range.serializable { ServedIfIntact } else { Explained };
            "Put" at "/v3/kv/put": unary(pb::PutRequest) => kv::put,
                audit: subjects::put,
                needs: |_| CheckedByHandler, is_write: |_| true, span: spans::put;
            "Txn" at "/v3/kv/txn": unary(pb::TxnRequest) => kv::txn,
                audit: subjects::txn,
                needs: |_| CheckedByHandler, is_write: |txn| !apply::is_read_only(txn),
                check_encoded: kv::check_encoded_txn, explain_undecodable: kv::explain_invalid_txn,
                span: spans::txn,
                relay: |txn| if apply::is_read_only(txn) { Relay::Read } else { Relay::Once },
                while_withdrawn: |txn| {
                    let is_local = apply::is_read_only(txn) && apply::is_serializable(txn);
                    if is_local { ServedIfIntact } else { NotExecuted }
                };
            "DeleteRange" at "/v3/kv/deleterange":
                unary(pb::DeleteRangeRequest) => kv::delete_range,
                audit: subjects::delete_range,
                needs: |_| CheckedByHandler, is_write: |_| true, span: spans::delete_range;
            "Compact" at "/v3/kv/compaction": unary(pb::CompactionRequest) => kv::compact,
                audit: subjects::compaction,
                needs: |_| Root(Current), span: spans::compact, is_compaction: true;
            "RangeStream": server_stream(pb::RangeRequest) => kv::range_stream,
                audit: subjects::range,
                needs: |_| CheckedByHandler, span: spans::range_stream,
                relay: |_| Relay::Read, while_withdrawn: |_| Waits;
        }
        // Here and in `LeaseKeepAlive`, the handler audits each request on the stream.
        "etcdserverpb.Watch" {
            "Watch" at "/v3/watch": bidi_stream(()) => watch::watch,
                audit: |_| only_denials(),
                needs: |_| CheckedByHandler,
                relay: |_| Relay::ByHandler, while_withdrawn: |_| Resumed;
        }
        "etcdserverpb.Lease" {
            "LeaseKeepAlive" at "/v3/lease/keepalive": bidi_stream(()) => lease::keep_alive,
                audit: |_| only_denials(),
                needs: |_| CheckedByHandler,
                relay: |_| Relay::ByHandler, while_withdrawn: |_| Served;
            "LeaseGrant" at "/v3/lease/grant": unary(pb::LeaseGrantRequest) => lease::grant,
                audit: |grant| subjects::lease(grant.id).with("ttl", grant.ttl.to_string()),
                needs: |_| User(CaughtUp), span: spans::lease_grant;
            "LeaseRevoke" at "/v3/lease/revoke" | "/v3/kv/lease/revoke":
                unary(pb::LeaseRevokeRequest) => lease::revoke,
                audit: |revoke| subjects::lease(revoke.id),
                needs: |_| User(CaughtUp), span: spans::lease_revoke;
            "LeaseTimeToLive" at "/v3/lease/timetolive" | "/v3/kv/lease/timetolive":
                unary(pb::LeaseTimeToLiveRequest) => lease::time_to_live,
                audit: subjects::time_to_live,
                needs: |_| User(Current), relay: |_| Relay::Read;
            "LeaseLeases" at "/v3/lease/leases" | "/v3/kv/lease/leases":
                unary(pb::LeaseLeasesRequest) => lease::leases,
                audit: |_| only_denials(),
                needs: |_| User(Current),
                relay: |_| Relay::Read, while_withdrawn: |_| Explained;
        }
    }
    rare {
        "v3lockpb.Lock" {
            "Lock" at "/v3/lock/lock": unary(v3lockpb::LockRequest) => lock::lock,
                audit: |lock| subjects::lock(&lock.name, lock.lease),
                needs: |_| CheckedByHandler, is_write: |_| true,
                relay: |lock| lock::relay(lock.lease);
            "Unlock" at "/v3/lock/unlock": unary(v3lockpb::UnlockRequest) => lock::unlock,
                audit: |unlock| subjects::deletion(std::slice::from_ref(&unlock.key)),
                needs: |_| CheckedByHandler;
        }
        "v3electionpb.Election" {
            "Campaign" at "/v3/election/campaign":
                unary(v3electionpb::CampaignRequest) => election::campaign,
                audit: |campaign| subjects::lock(&campaign.name, campaign.lease),
                needs: |_| CheckedByHandler, is_write: |_| true,
                relay: |campaign| lock::relay(campaign.lease);
            "Proclaim" at "/v3/election/proclaim":
                unary(v3electionpb::ProclaimRequest) => election::proclaim,
                audit: |proclaim| subjects::proclaim(proclaim.leader.as_ref()),
                needs: |_| CheckedByHandler;
            "Leader" at "/v3/election/leader":
                unary(v3electionpb::LeaderRequest) => election::leader,
                audit: |leader| subjects::election(&leader.name),
                needs: |_| CheckedByHandler, relay: |_| Relay::Read;
            "Observe" at "/v3/election/observe":
                lasting_server_stream(v3electionpb::LeaderRequest) => election::observe,
                audit: |observe| subjects::election(&observe.name),
                needs: |_| CheckedByHandler,
                relay: |_| Relay::Never, while_withdrawn: |_| Waits;
            "Resign" at "/v3/election/resign":
                unary(v3electionpb::ResignRequest) => election::resign,
                audit: |resign| subjects::resign(resign.leader.as_ref()),
                needs: |_| CheckedByHandler;
        }
        "etcdserverpb.Cluster" {
            "MemberAdd" at "/v3/cluster/member/add":
                unary_with_options(pb::MemberAddRequest) => cluster::add,
                audit: |add| subjects::member(0, &add.peer_urls),
                needs: |_| MEMBERSHIP_CHANGE, is_write: |_| true,
                check_encoded: cluster::check_encoded_urls,
                relay: |_| Relay::Never, while_withdrawn: |_| NotExecutedByFollower;
            "MemberRemove" at "/v3/cluster/member/remove":
                unary_with_options(pb::MemberRemoveRequest) => cluster::remove,
                audit: |remove| subjects::member(remove.id, &[]),
                needs: |_| MEMBERSHIP_CHANGE, is_write: |_| true,
                relay: |_| Relay::Never, while_withdrawn: |_| NotExecutedByFollower;
            "MemberUpdate" at "/v3/cluster/member/update":
                unary_with_options(pb::MemberUpdateRequest) => cluster::update,
                audit: |update| subjects::member(update.id, &update.peer_urls),
                needs: |_| MEMBERSHIP_CHANGE, is_write: |_| true,
                check_encoded: cluster::check_encoded_urls,
                relay: |_| Relay::Never, while_withdrawn: |_| NotExecutedByFollower;
            "MemberList" [diagnosis] at "/v3/cluster/member/list":
                unary(pb::MemberListRequest) => cluster::list,
                audit: |_| only_denials(),
                needs: |list| User(if list.linearizable { Current } else { Own }),
                relay: |_| Relay::Never,
                while_withdrawn: |list| if list.linearizable { Explained } else { Served };
            "MemberPromote" at "/v3/cluster/member/promote":
                unary_with_options(pb::MemberPromoteRequest) => cluster::promote,
                audit: |promote| subjects::member(promote.id, &[]),
                needs: |_| MEMBERSHIP_CHANGE, is_write: |_| true,
                relay: |_| Relay::Never, while_withdrawn: |_| NotExecutedByFollower;
        }
        "etcdserverpb.Maintenance" {
            "Alarm" at "/v3/maintenance/alarm": unary(pb::AlarmRequest) => maintenance::alarm,
                audit: subjects::alarm,
                needs: |alarm| match alarm.action() {
                    AlarmAction::Get => User(Current),
                    _ => Root(Current),
                },
                is_write: |alarm| alarm.action() != AlarmAction::Get, relay: |_| Relay::Never;
            "Status" [diagnosis] at "/v3/maintenance/status":
                unary_with_options(pb::StatusRequest) => maintenance::status,
                audit: |_| only_denials(),
                needs: |_| User(Own), served_by_learner: |_| true,
                relay: |_| Relay::Never, while_withdrawn: |_| Served;
            "Defragment" at "/v3/maintenance/defragment":
                unary(pb::DefragmentRequest) => maintenance::defragment,
                audit: |_| always().essential(),
                needs: |_| Root(Own),
                relay: |_| Relay::Never, while_withdrawn: |_| Served;
            "Hash" at "/v3/maintenance/hash": unary(pb::HashRequest) => maintenance::hash,
                audit: |_| only_denials(),
                needs: |_| Root(Own),
                relay: |_| Relay::Never, while_withdrawn: |_| Served;
            "HashKV" at "/v3/maintenance/hashkv": unary(pb::HashKvRequest) => maintenance::hash_kv,
                audit: |_| only_denials(),
                needs: |_| Root(Own), served_by_learner: |_| true,
                relay: |_| Relay::Never, while_withdrawn: |_| Served;
            "Snapshot" at "/v3/maintenance/snapshot":
                server_stream(pb::SnapshotRequest) => maintenance::snapshot,
                audit: |_| subjects::snapshot(),
                needs: |_| maintenance::SNAPSHOT_NEEDS, served_by_learner: |_| true,
                relay: |_| Relay::Never, while_withdrawn: |_| Served;
            // Only the leader transfers its leadership, and one that was replaced has none to transfer.
            "MoveLeader" at "/v3/maintenance/transfer-leadership":
                unary(pb::MoveLeaderRequest) => maintenance::move_leader,
                audit: |transfer| subjects::member(transfer.target_id, &[]).essential(),
                needs: |_| Root(Own),
                relay: |_| Relay::Never, while_withdrawn: |_| Served;
            "Downgrade" at "/v3/maintenance/downgrade":
                unary(pb::DowngradeRequest) => maintenance::downgrade,
                audit: subjects::downgrade,
                needs: |_| Root(Current), relay: |_| Relay::Never;
        }
        "etcdserverpb.Auth" {
            "AuthStatus" at "/v3/auth/status": unary(pb::AuthStatusRequest) => auth::status,
                audit: |_| only_denials(),
                needs: |_| Nothing, served_by_learner: |_| true;
            "Authenticate" at "/v3/auth/authenticate":
                unary(pb::AuthenticateRequest) => auth::authenticate,
                audit: |login| subjects::user(&login.name).essential(),
                needs: |_| Nothing, waits_for_election: true, relay: |_| Relay::Password;
            "AuthEnable" at "/v3/auth/enable":
                unary(pb::AuthEnableRequest) => auth::enable,
                audit: |_| always(),
                needs: |_| CheckedByHandler;
            "AuthDisable" at "/v3/auth/disable":
                unary(pb::AuthDisableRequest) => auth::disable,
                audit: |_| always(),
                needs: |_| CheckedByHandler;
            "UserAdd" at "/v3/auth/user/add":
                unary(pb::AuthUserAddRequest) => auth::user_add,
                audit: |add| subjects::user(&add.name),
                needs: |_| CheckedByHandler, relay: |_| Relay::Password;
            "UserGet" at "/v3/auth/user/get":
                unary(pb::AuthUserGetRequest) => auth::user_get,
                audit: |_| only_denials(),
                needs: |_| CheckedByHandler;
            "UserList" at "/v3/auth/user/list":
                unary(pb::AuthUserListRequest) => auth::user_list,
                audit: |_| only_denials(),
                needs: |_| CheckedByHandler;
            "UserDelete" at "/v3/auth/user/delete":
                unary(pb::AuthUserDeleteRequest) => auth::user_delete,
                audit: |delete| subjects::user(&delete.name),
                needs: |_| CheckedByHandler;
            "UserChangePassword" at "/v3/auth/user/changepw":
                unary(pb::AuthUserChangePasswordRequest) => auth::user_change_password,
                audit: |change| subjects::user(&change.name),
                needs: |_| CheckedByHandler, relay: |_| Relay::Password;
            "UserGrantRole" at "/v3/auth/user/grant":
                unary(pb::AuthUserGrantRoleRequest) => auth::user_grant_role,
                audit: |grant| subjects::user(&grant.user).with("role", &grant.role),
                needs: |_| CheckedByHandler;
            "UserRevokeRole" at "/v3/auth/user/revoke":
                unary(pb::AuthUserRevokeRoleRequest) => auth::user_revoke_role,
                audit: |revoke| subjects::user(&revoke.name).with("role", &revoke.role),
                needs: |_| CheckedByHandler;
            "RoleAdd" at "/v3/auth/role/add":
                unary(pb::AuthRoleAddRequest) => auth::role_add,
                audit: |add| subjects::role(&add.name),
                needs: |_| CheckedByHandler;
            "RoleGet" at "/v3/auth/role/get":
                unary(pb::AuthRoleGetRequest) => auth::role_get,
                audit: |_| only_denials(),
                needs: |_| CheckedByHandler;
            "RoleList" at "/v3/auth/role/list":
                unary(pb::AuthRoleListRequest) => auth::role_list,
                audit: |_| only_denials(),
                needs: |_| CheckedByHandler;
            "RoleDelete" at "/v3/auth/role/delete":
                unary(pb::AuthRoleDeleteRequest) => auth::role_delete,
                audit: |delete| subjects::role(&delete.role),
                needs: |_| CheckedByHandler;
            "RoleGrantPermission" at "/v3/auth/role/grant":
                unary(pb::AuthRoleGrantPermissionRequest) => auth::role_grant_permission,
                audit: subjects::grant,
                needs: |_| CheckedByHandler;
            "RoleRevokePermission" at "/v3/auth/role/revoke":
                unary(pb::AuthRoleRevokePermissionRequest) => auth::role_revoke_permission,
                audit: |revoke| subjects::permission(&revoke.role, &revoke.key, &revoke.range_end),
                needs: |_| CheckedByHandler;
        }
        "quorate.Usage" {
            "Usage": unary(::usage::Request) => usage::report,
                audit: |_| subjects::any_keys().essential(),
                needs: |_| Root(Own), served_by_learner: |_| true,
                relay: |_| Relay::Never, while_withdrawn: |_| Served;
        }
        "quorate.Relay" {
            "PermitWatch": unary(pb::RangeRequest) => watch::permit::permit_watch,
                audit: |_| only_denials(),
                needs: |_| CheckedByHandler, relay: |_| Relay::Never;
        }
        "quorate.Health" {
            "Report" [diagnosis]: unary(health::Request) => maintenance::health_report,
                audit: |_| only_denials(),
                needs: |_| User(Own), served_by_learner: |_| true,
                relay: |_| Relay::Never, while_withdrawn: |_| Served;
        }
        "grpc.health.v1.Health" {
            "Check": unary(HealthCheckRequest) => maintenance::health_check,
                audit: |_| only_denials(),
                needs: |_| Nothing,
                relay: |_| Relay::Never, while_withdrawn: |_| Served;
            "List": unary(HealthListRequest) => maintenance::health_list,
                audit: |_| only_denials(),
                needs: |_| Nothing,
                relay: |_| Relay::Never, while_withdrawn: |_| Served;
            "Watch": server_stream(HealthCheckRequest) => maintenance::health_watch,
                audit: |_| only_denials(),
                needs: |_| Nothing, always_admitted: true;
        }
    }
}

/// The part of a row that does not depend on the types of its messages.
struct Row {
    method: Method,
    gateway_paths: &'static [&'static str],
    is_diagnosis: bool,
}

impl Row {
    const fn new(
        service: &'static str,
        name: &'static str,
        kind: Kind,
        gateway_paths: &'static [&'static str],
    ) -> Self {
        Self {
            method: Method { service, name, kind, index: 0 },
            gateway_paths,
            is_diagnosis: false,
        }
    }

    /// The member answers before it has published itself, so that `quorate explain` and the operator
    /// can examine a cluster without a quorum. The method must change nothing, and return no keys.
    const fn diagnosis(mut self) -> Self {
        self.is_diagnosis = true;
        self
    }
}

/// Gives each method its [`Method::index`].
const fn numbered<const ROWS: usize>(mut rows: [Row; ROWS]) -> [Row; ROWS] {
    assert!(ROWS <= METHODS_CAPACITY, "the table has too many rows: raise METHODS_CAPACITY");
    let mut index = 0;
    while index < ROWS {
        rows[index].method.index = index;
        index += 1;
    }
    rows
}

/// Runs a call: waits for the start of the member, and passes the call to [`invoke`] with the rules and
/// the handler of its method.
pub(crate) async fn dispatch<F: Front>(
    context: &Arc<Context>,
    call: CallInfo,
    service: &str,
    name: &str,
    front: F,
) -> Result<F::Response, Status> {
    if !context.member.lifecycle.is_published() {
        let row = row(service, name);
        let is_diagnosis = row.is_some_and(|row| row.is_diagnosis);
        // Boxed, so that the tasks of all later calls stay small.
        Box::pin(admission::wait_for_start(context, &call, is_diagnosis)).await.inspect_err(
            |error| {
                if let Some(row) = row {
                    audited::unread(context, &call, row.method.name, error.code());
                }
            },
        )?;
    }
    dispatch_frequent(context, call, service, name, front).await
}

/// The method with these names; `None` if it is unknown.
pub(crate) fn find(service: &str, name: &str) -> Option<&'static Method> {
    row(service, name).map(|row| &row.method)
}

/// The method with the path `/service/method`; `None` if it is unknown.
pub(crate) fn of_path(path: &[u8]) -> Option<&'static Method> {
    let path = path.strip_prefix(b"/")?;
    let mut all = METHODS.iter().map(|row| &row.method);
    all.find(|Method { service, name, .. }| {
        path.len() == service.len() + 1 + name.len()
            && path.ends_with(name.as_bytes())
            && path.starts_with(service.as_bytes())
            && path[service.len()] == b'/'
    })
}

/// All methods, in the order of the table.
pub(crate) fn all() -> Vec<&'static Method> {
    METHODS.iter().map(|row| &row.method).collect()
}

/// Each path of the JSON gateway, with the service and the name of its method.
pub(crate) fn gateway_paths() -> impl Iterator<Item = (&'static str, &'static str, &'static str)> {
    METHODS.iter().flat_map(|row| {
        let Method { service, name, .. } = row.method;
        row.gateway_paths.iter().map(move |path| (*path, service, name))
    })
}

/// Whether there is a service with this name.
pub(crate) fn is_service(name: &str) -> bool {
    METHODS.iter().any(|row| row.method.service == name)
}

/// Service and method of `/service/method`; the service may contain slashes.
pub(crate) fn names(path: &str) -> Option<(&str, &str)> {
    path.strip_prefix('/')?.rsplit_once('/')
}

fn row(service: &str, name: &str) -> Option<&'static Row> {
    METHODS.iter().find(|row| row.method.name == name && row.method.service == service)
}

fn unknown(service: &str, name: &str) -> Status {
    if is_service(service) {
        Status::unknown_method(service, name)
    } else {
        Status::unknown_service(service)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_method_is_found_by_service_and_name() {
        let range = find("etcdserverpb.KV", "Range").map(Method::path);
        assert_eq!(range.as_deref(), Some("/etcdserverpb.KV/Range"));
        assert!(find("etcdserverpb.Watch", "Range").is_none());
        assert_eq!(of_path(b"/etcdserverpb.KV/Range").map(Method::path), range);
        assert!(of_path(b"/etcdserverpb.KV.Range").is_none());
    }

    #[test]
    fn each_method_has_counters_of_its_own() {
        for (index, method) in all().into_iter().enumerate() {
            assert_eq!(method.index, index, "{}", method.name);
        }
    }

    #[test]
    fn the_method_is_the_last_part_of_a_path() {
        assert_eq!(names("/a/b/c"), Some(("a/b", "c")));
        assert_eq!(names("/a"), None);
        assert_eq!(names("//"), Some(("", "")));
    }
}
