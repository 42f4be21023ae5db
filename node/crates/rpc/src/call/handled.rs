//! What a unary handler returns: its message, and what the front and the audit log need besides.

use api::etcdserverpb as pb;
use api::health::{HealthCheckResponse, HealthListResponse};
use api::{v3electionpb, v3lockpb};
use audit::Outcome;
use prost::Message;
use server::reconfig_check::digest::Digest;

/// The result of a unary handler.
pub(crate) trait Handled: Send + 'static {
    /// The response.
    type Message: Message + 'static;

    /// The parts for the audit log.
    fn outcome(&self) -> Outcome<'_>;

    /// The response, and the digest of the membership for its metadata.
    fn into_message(self) -> (Self::Message, Option<Digest>);
}

/// A response that does not show whether the call has deleted its key.
pub(crate) struct Deleting<R> {
    pub response: R,
    pub deleted: i64,
}

impl<R: Handled> Handled for Deleting<R> {
    type Message = R::Message;

    fn outcome(&self) -> Outcome<'_> {
        Outcome { deleted: Some(self.deleted), ..self.response.outcome() }
    }

    fn into_message(self) -> (R::Message, Option<Digest>) {
        self.response.into_message()
    }
}

impl<R: Handled> Handled for (R, Digest) {
    type Message = R::Message;

    fn outcome(&self) -> Outcome<'_> {
        self.0.outcome()
    }

    fn into_message(self) -> (R::Message, Option<Digest>) {
        (self.0.into_message().0, Some(self.1))
    }
}

/// The outcome that has only the revision of a header.
pub(crate) fn at_revision(header: &Option<pb::ResponseHeader>) -> Outcome<'static> {
    Outcome { revision: header.as_ref().map_or(0, |header| header.revision), ..Outcome::default() }
}

/// The key of a lock ends with its lease.
fn lease_of_lock(key: &[u8]) -> i64 {
    let last = key.rsplit(|byte| *byte == b'/').next().unwrap_or_default();
    i64::from_str_radix(&String::from_utf8_lossy(last), 16).unwrap_or(0)
}

macro_rules! messages {
    ($($($message:ty),+ => |$response:pat_param| $outcome:expr;)*) => {$($(
        impl Handled for $message {
            type Message = Self;

            fn outcome(&self) -> Outcome<'_> {
                let $response = self;
                $outcome
            }

            fn into_message(self) -> (Self, Option<Digest>) {
                (self, None)
            }
        }
    )+)*};
}

messages! {
    pb::DeleteRangeResponse =>
        |response| Outcome { deleted: Some(response.deleted), ..at_revision(&response.header) };
    pb::TxnResponse => |response| Outcome { txn: Some(response), ..at_revision(&response.header) };
    pb::LeaseGrantResponse =>
        |response| Outcome { lease: response.id, ..at_revision(&response.header) };
    pb::MemberAddResponse => |response| Outcome {
        member: response.member.as_ref().map_or(0, |member| member.id),
        ..at_revision(&response.header)
    };
    // A request without a lease has got one.
    v3lockpb::LockResponse =>
        |response| Outcome { lease: lease_of_lock(&response.key), ..at_revision(&response.header) };
    v3electionpb::CampaignResponse => |response| Outcome {
        lease: response.leader.as_ref().map_or(0, |leader| leader.lease),
        ..at_revision(&response.header)
    };

    pb::PutResponse, pb::CompactionResponse, pb::LeaseRevokeResponse, pb::LeaseTimeToLiveResponse,
    pb::LeaseLeasesResponse, pb::MemberRemoveResponse, pb::MemberUpdateResponse,
    pb::MemberListResponse, pb::MemberPromoteResponse, pb::AlarmResponse, pb::StatusResponse,
    pb::DefragmentResponse, pb::HashResponse, pb::HashKvResponse, pb::MoveLeaderResponse,
    pb::DowngradeResponse, pb::AuthStatusResponse, pb::AuthenticateResponse, pb::AuthEnableResponse,
    pb::AuthDisableResponse, pb::AuthUserAddResponse, pb::AuthUserGetResponse,
    pb::AuthUserListResponse, pb::AuthUserDeleteResponse, pb::AuthUserChangePasswordResponse,
    pb::AuthUserGrantRoleResponse, pb::AuthUserRevokeRoleResponse, pb::AuthRoleAddResponse,
    pb::AuthRoleGetResponse, pb::AuthRoleListResponse, pb::AuthRoleDeleteResponse,
    pb::AuthRoleGrantPermissionResponse, pb::AuthRoleRevokePermissionResponse,
    v3lockpb::UnlockResponse,
    v3electionpb::ProclaimResponse, v3electionpb::LeaderResponse, v3electionpb::ResignResponse =>
        |response| at_revision(&response.header);

    usage::Report, health::Report, HealthCheckResponse, HealthListResponse => |_| Outcome::default();
}
