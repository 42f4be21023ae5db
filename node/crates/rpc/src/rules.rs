//! The rules for each type of request: which permission it needs, against which state that is
//! checked, and whether a learner serves it.

use api::etcdserverpb as pb;
use bytes::Bytes;

use crate::grpc::Status;
use crate::handlers::{cluster, kv};
use crate::router::Config;

/// The permission that a request needs while authentication is enabled.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Needs {
    /// Not even a user.
    Nothing,
    /// Any user.
    User(Basis),
    /// A user with the role `root`.
    Root(Basis),
    /// Permissions that the handler and the applier check, because they depend on the content of the
    /// request and on the state.
    Keys,
}

/// The users and roles against which a permission is checked. Those of a member can be old: it may
/// be cut off from the others.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Basis {
    /// Those of this member, so that the request works without a quorum. It must not change the
    /// cluster, or return data that is newer than these users and roles.
    Own,
    /// Those of a member that has caught up with its present leader. For frequent requests, because
    /// it costs nothing while the leader stays the same.
    CaughtUp,
    /// Those after a linearizable read.
    Current,
}

/// The rules for a request, by its type. There is no default, so that no method is open by mistake.
pub(crate) trait Rules {
    /// The permission that this request needs.
    fn needs(&self) -> Needs;

    /// Whether a learner answers this request (etcd `isRPCSupportedForLearner`): true for `Status`
    /// and for serializable ranges.
    fn served_by_learner(&self) -> bool {
        false
    }

    /// Whether the request has an effect, and a response that can be too large to be sent.
    fn is_write(&self) -> bool {
        false
    }

    /// Limits the lists in a request, whose items need much more memory when they are decoded.
    fn check_encoded(_: &Bytes, _: &Config) -> Result<(), Status> {
        Ok(())
    }
}

/// A membership change checks the permission again when it has found the leader. Without a quorum
/// it can therefore still be refused at once, with the reason.
const MEMBERSHIP_CHANGE: Needs = Needs::Root(Basis::Own);

impl Rules for pb::TxnRequest {
    fn needs(&self) -> Needs {
        Needs::Keys
    }

    fn is_write(&self) -> bool {
        !apply::is_read_only(self)
    }

    fn check_encoded(request: &Bytes, config: &Config) -> Result<(), Status> {
        kv::check_encoded_txn(request, config.max_txn_ops)
    }
}

impl Rules for pb::MemberAddRequest {
    fn needs(&self) -> Needs {
        MEMBERSHIP_CHANGE
    }

    fn is_write(&self) -> bool {
        true
    }

    fn check_encoded(request: &Bytes, _: &Config) -> Result<(), Status> {
        cluster::check_encoded_urls(request)
    }
}

impl Rules for pb::MemberUpdateRequest {
    fn needs(&self) -> Needs {
        MEMBERSHIP_CHANGE
    }

    fn is_write(&self) -> bool {
        true
    }

    fn check_encoded(request: &Bytes, _: &Config) -> Result<(), Status> {
        cluster::check_encoded_urls(request)
    }
}

impl Rules for pb::MemberListRequest {
    fn needs(&self) -> Needs {
        match self.linearizable {
            true => Needs::User(Basis::Current),
            false => Needs::User(Basis::Own),
        }
    }
}

impl Rules for pb::RangeRequest {
    fn needs(&self) -> Needs {
        Needs::Keys
    }

    fn served_by_learner(&self) -> bool {
        self.serializable
    }
}

impl Rules for pb::StatusRequest {
    fn needs(&self) -> Needs {
        Needs::User(Basis::Own)
    }

    fn served_by_learner(&self) -> bool {
        true
    }
}

impl Rules for pb::AlarmRequest {
    fn needs(&self) -> Needs {
        match self.action() {
            pb::alarm_request::AlarmAction::Get => Needs::User(Basis::Current),
            _ => Needs::Root(Basis::Current),
        }
    }

    fn is_write(&self) -> bool {
        self.action() != pb::alarm_request::AlarmAction::Get
    }
}

macro_rules! rules {
    (is_write: $is_write:literal; $($needs:expr => $($message:ty),* ;)*) => {$($(
        impl Rules for $message {
            fn needs(&self) -> Needs {
                $needs
            }

            fn is_write(&self) -> bool {
                $is_write
            }
        }
    )*)*};
}

rules! {
    is_write: true;
    MEMBERSHIP_CHANGE =>
        pb::MemberRemoveRequest,
        pb::MemberPromoteRequest;
    Needs::Keys =>
        pb::PutRequest,
        pb::DeleteRangeRequest;
}

rules! {
    is_write: false;
    Needs::Nothing =>
        pb::AuthStatusRequest,
        pb::AuthenticateRequest,
        api::health::HealthCheckRequest,
        api::health::HealthListRequest;
    Needs::User(Basis::Own) =>
        pb::LeaseLeasesRequest;
    Needs::User(Basis::CaughtUp) =>
        pb::LeaseGrantRequest,
        pb::LeaseRevokeRequest;
    Needs::User(Basis::Current) =>
        pb::LeaseTimeToLiveRequest;
    // Only the leader transfers its leadership, and one that was replaced has none to transfer.
    Needs::Root(Basis::Own) =>
        pb::DefragmentRequest,
        pb::HashRequest,
        pb::HashKvRequest,
        pb::MoveLeaderRequest;
    Needs::Root(Basis::Current) =>
        pb::CompactionRequest,
        pb::DowngradeRequest;
    Needs::Keys =>
        pb::AuthEnableRequest,
        pb::AuthDisableRequest,
        pb::AuthUserAddRequest,
        pb::AuthUserGetRequest,
        pb::AuthUserListRequest,
        pb::AuthUserDeleteRequest,
        pb::AuthUserChangePasswordRequest,
        pb::AuthUserGrantRoleRequest,
        pb::AuthUserRevokeRoleRequest,
        pb::AuthRoleAddRequest,
        pb::AuthRoleGetRequest,
        pb::AuthRoleListRequest,
        pb::AuthRoleDeleteRequest,
        pb::AuthRoleGrantPermissionRequest,
        pb::AuthRoleRevokePermissionRequest;
}
