//! The gRPC methods that the operator calls. The type of a request selects its method.

use api::etcdserverpb as pb;
use prost::Message;

/// The request of a unary method.
pub(crate) trait Unary: Message {
    const PATH: &'static str;
    type Response: Message + Default;
}

impl Unary for health::Request {
    const PATH: &'static str = health::METHOD;
    type Response = health::Report;
}

impl Unary for usage::Request {
    const PATH: &'static str = usage::METHOD;
    type Response = usage::Report;
}

macro_rules! methods_of_etcd {
    ($($method:literal: $request:ident => $response:ident;)*) => {
        $(impl Unary for pb::$request {
            const PATH: &'static str = concat!("/etcdserverpb.", $method);
            type Response = pb::$response;
        })*

        #[cfg(test)]
        const ROWS: &[&str] =
            &[$(concat!($method, " ", stringify!($request), " ", stringify!($response))),*];
    };
}

methods_of_etcd! {
    "KV/Range": RangeRequest => RangeResponse;
    "KV/Compact": CompactionRequest => CompactionResponse;
    "Cluster/MemberAdd": MemberAddRequest => MemberAddResponse;
    "Cluster/MemberList": MemberListRequest => MemberListResponse;
    "Cluster/MemberPromote": MemberPromoteRequest => MemberPromoteResponse;
    "Cluster/MemberRemove": MemberRemoveRequest => MemberRemoveResponse;
    "Cluster/MemberUpdate": MemberUpdateRequest => MemberUpdateResponse;
    "Maintenance/Alarm": AlarmRequest => AlarmResponse;
    "Maintenance/Defragment": DefragmentRequest => DefragmentResponse;
    "Maintenance/MoveLeader": MoveLeaderRequest => MoveLeaderResponse;
    "Maintenance/Status": StatusRequest => StatusResponse;
    "Auth/AuthDisable": AuthDisableRequest => AuthDisableResponse;
    "Auth/AuthEnable": AuthEnableRequest => AuthEnableResponse;
    "Auth/AuthStatus": AuthStatusRequest => AuthStatusResponse;
    "Auth/RoleAdd": AuthRoleAddRequest => AuthRoleAddResponse;
    "Auth/RoleDelete": AuthRoleDeleteRequest => AuthRoleDeleteResponse;
    "Auth/RoleGet": AuthRoleGetRequest => AuthRoleGetResponse;
    "Auth/RoleGrantPermission": AuthRoleGrantPermissionRequest => AuthRoleGrantPermissionResponse;
    "Auth/RoleList": AuthRoleListRequest => AuthRoleListResponse;
    "Auth/RoleRevokePermission": AuthRoleRevokePermissionRequest => AuthRoleRevokePermissionResponse;
    "Auth/UserAdd": AuthUserAddRequest => AuthUserAddResponse;
    "Auth/UserChangePassword": AuthUserChangePasswordRequest => AuthUserChangePasswordResponse;
    "Auth/UserDelete": AuthUserDeleteRequest => AuthUserDeleteResponse;
    "Auth/UserGet": AuthUserGetRequest => AuthUserGetResponse;
    "Auth/UserGrantRole": AuthUserGrantRoleRequest => AuthUserGrantRoleResponse;
    "Auth/UserList": AuthUserListRequest => AuthUserListResponse;
    "Auth/UserRevokeRole": AuthUserRevokeRoleRequest => AuthUserRevokeRoleResponse;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_row_is_a_method_of_the_proto_files() {
        let files = prost_types::FileDescriptorSet::decode(api::DESCRIPTORS).unwrap().file;
        let mut declared = Vec::new();
        for service in files.iter().flat_map(|file| &file.service) {
            for method in &service.method {
                let types = format!("{} {}", method.input_type(), method.output_type());
                let types = types.replace(".etcdserverpb.", "");
                declared.push(format!("{}/{} {types}", service.name(), method.name()));
            }
        }
        for row in ROWS {
            assert!(declared.iter().any(|method| method == row), "{row}");
        }
    }
}
