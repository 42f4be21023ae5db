//! Which requests may enter the log.

use api::etcdserverpb::range_request::SortTarget;
use api::etcdserverpb::request_op::Request;
use api::etcdserverpb::{InternalRaftRequest, RangeRequest, RequestV2, TxnRequest};
use api::nesting;
use bytes::Bytes;
use membership::legacy::{self, LegacyRequest};
use membership::{MemberId, Membership, Version};
use prost::Message as _;

use crate::check;
use crate::etcd_readable::WITHOUT_V2;

/// The longest key in etcd's database, that of bbolt. A user or role with a longer name would end
/// every etcd member that adds it. The names of users and roles are the only keys of the database
/// that clients choose.
pub const KEY_BYTES_MAX: usize = 32_768;

/// Whether the applier of this version, and those of etcd members, can apply the data of a normal
/// entry. A leader and its followers call it for proposals that another member has forwarded.
/// `cluster` is the present membership.
///
/// An entry that cannot be applied would stop every member, and again at each start, because the
/// log is applied again. Requests of this member's own clients never have this form.
///
/// # Errors
/// The reason, for the log.
pub fn check_proposal(data: &Bytes, cluster: &Membership) -> Result<(), String> {
    if data.is_empty() {
        return Err("it is empty, which marks the first entry of a leader".to_owned());
    }
    let mut request = match InternalRaftRequest::decode(data.clone()) {
        Ok(request) => {
            request.txn.as_ref().map_or(Ok(()), check_txn)?;
            request
        }
        Err(error) => match nesting::decode_flat(data) {
            Some((request, txns)) => {
                check_deep_txn(&txns)?;
                request
            }
            // Members before etcd 3.6 propose their attributes in this form.
            None => {
                return match RequestV2::decode(data.clone()) {
                    Ok(request) if !request.method.is_empty() => check_legacy(&request, cluster),
                    _ => Err(format!("it is not a valid request: {error}")),
                };
            }
        },
    };
    if let Some(request) = &request.v2 {
        return check_legacy(request, cluster);
    }
    if request.id == 0 && request.header.is_none() {
        return Err("it has neither an ID nor a header".to_owned());
    }
    check_cluster_request(&request, cluster)?;
    if let Some(range) = &request.range {
        check_range(range)?;
    }
    let user = request.auth_user_add.as_ref().map(|add| &add.name);
    let role = request.auth_role_add.as_ref().map(|add| &add.name);
    if let Some(name) = user.into_iter().chain(role).find(|name| name.len() > KEY_BYTES_MAX) {
        return Err(format!(
            "it adds a user or role whose name has {} bytes; the database has keys of up to {KEY_BYTES_MAX} bytes",
            name.len()
        ));
    }
    request.id = 0;
    request.header = None;
    if request == InternalRaftRequest::default() {
        return Err("it contains no request that this version knows".to_owned());
    }
    Ok(())
}

fn check_cluster_request(
    request: &InternalRaftRequest,
    cluster: &Membership,
) -> Result<(), String> {
    if let Some(set) = &request.cluster_version_set {
        return Err(only_by_leader(&set.ver));
    }
    if let Some(set) = &request.downgrade_info_set
        && set.enabled
    {
        version(&set.ver)?;
    }
    if let Some(set) = &request.cluster_member_attr_set {
        if set.member_attributes.is_none() {
            return Err("it sets the attributes of a member, but contains none".to_owned());
        }
        check_member(MemberId(set.member_id), cluster)?;
    }
    if request.downgrade_version_test.is_some() && has_old_members(cluster) {
        return Err("members before version 3.6 do not know its request".to_owned());
    }
    Ok(())
}

/// A new member that is not known here yet publishes its attributes again after a timeout.
fn check_member(id: MemberId, cluster: &Membership) -> Result<(), String> {
    if cluster.member(id).is_some() || cluster.is_removed(id) {
        Ok(())
    } else {
        Err(format!("it sets the attributes of {id}, which is no member"))
    }
}

fn has_old_members(cluster: &Membership) -> bool {
    cluster.version().is_none_or(|version| *version < WITHOUT_V2)
}

/// etcd checks the same for its clients, and its applier relies on it.
fn check_txn(request: &TxnRequest) -> Result<(), String> {
    let mut keeps_prior = false;
    let mut waiting = vec![request];
    while let Some(txn) = waiting.pop() {
        check_ops(txn)?;
        keeps_prior |= changes(txn).0;
        waiting.extend(check::nested(txn));
    }
    if keeps_prior
        && (check::has_overlaps(&request.success) || check::has_overlaps(&request.failure))
    {
        return Err(KEEPS_DELETED.to_owned());
    }
    Ok(())
}

/// Like [`check_txn`], for a transaction that is nested deeper than any of a real client. Here the
/// keys are not compared, which would need a stack.
fn check_deep_txn(txns: &[TxnRequest]) -> Result<(), String> {
    let mut keeps_prior = false;
    let mut deletes = false;
    for txn in txns {
        check_ops(txn)?;
        let changes = changes(txn);
        keeps_prior |= changes.0;
        deletes |= changes.1;
    }
    if keeps_prior && deletes {
        return Err(KEEPS_DELETED.to_owned());
    }
    Ok(())
}

const KEEPS_DELETED: &str =
    "its transaction may delete a key and then put it with the value or lease that it had";

/// Whether a level of a transaction has puts that keep the value or lease of their key, and whether
/// it has deletes.
fn changes(txn: &TxnRequest) -> (bool, bool) {
    let mut keeps_prior = false;
    let mut deletes = false;
    for op in txn.success.iter().chain(&txn.failure) {
        match &op.request {
            Some(Request::RequestPut(put)) => keeps_prior |= put.ignore_value || put.ignore_lease,
            Some(Request::RequestDeleteRange(_)) => deletes = true,
            _ => {}
        }
    }
    (keeps_prior, deletes)
}

fn check_ops(txn: &TxnRequest) -> Result<(), String> {
    for op in txn.success.iter().chain(&txn.failure) {
        match &op.request {
            None => return Err("its transaction has an operation without a request".to_owned()),
            Some(Request::RequestRange(range)) => check_range(range)?,
            Some(_) => {}
        }
    }
    Ok(())
}

fn check_range(range: &RangeRequest) -> Result<(), String> {
    match SortTarget::try_from(range.sort_target) {
        Ok(_) => Ok(()),
        Err(error) => Err(format!("it sorts keys by an unknown field: {error}")),
    }
}

fn check_legacy(request: &RequestV2, cluster: &Membership) -> Result<(), String> {
    if !has_old_members(cluster) {
        return Err(format!(
            "it is a v2 request, but all members have at least version {WITHOUT_V2}"
        ));
    }
    match legacy::read(request)? {
        LegacyRequest::Version(version) => Err(only_by_leader(&version)),
        LegacyRequest::Attributes { id, .. } => check_member(id, cluster),
        // Without it, a member that serves the v2 API reports itself as unhealthy.
        LegacyRequest::Routine => Ok(()),
    }
}

/// A version that a member does not support ends it, and only the leader requests the versions of all
/// members. If a former leader has forwarded its decision, the new one decides again.
fn only_by_leader(version: &str) -> String {
    format!("it sets the cluster version to {version:.32}, which only the leader decides")
}

fn version(text: &str) -> Result<Version, String> {
    text.parse().map_err(|error| format!("it sets an invalid version: {error}"))
}

#[cfg(test)]
mod tests {
    use api::etcdserverpb as pb;
    use api::etcdserverpb::RequestOp;
    use api::membershippb as mpb;
    use prost::encoding::{WireType, encode_key, encode_varint};

    use super::*;
    use crate::tests::node;

    /// The membership of a cluster with the members a and b.
    fn cluster(version: Version) -> Membership {
        let mut node = node();
        let mut cluster = Membership::clone(&node.applier.cluster().get());
        cluster.set_version(version, node.applier.writer());
        cluster
    }

    fn with_id(request: InternalRaftRequest) -> InternalRaftRequest {
        InternalRaftRequest { id: 7, ..request }
    }

    fn txn(success: Vec<Option<Request>>) -> InternalRaftRequest {
        let success = success.into_iter().map(|request| RequestOp { request });
        with_id(InternalRaftRequest {
            txn: Some(TxnRequest { success: success.collect(), ..TxnRequest::default() }),
            ..InternalRaftRequest::default()
        })
    }

    #[test]
    fn only_requests_that_every_member_can_apply_are_accepted() {
        let cluster = cluster(Version::new(3, 7));
        let member = cluster.members().next().expect("a member").id.0;
        let check = |request: &InternalRaftRequest| {
            check_proposal(&request.encode_to_vec().into(), &cluster)
        };
        let empty = with_id(InternalRaftRequest::default());
        let put = InternalRaftRequest { put: Some(pb::PutRequest::default()), ..empty.clone() };
        let version = |ver: &str| InternalRaftRequest {
            cluster_version_set: Some(mpb::ClusterVersionSetRequest { ver: ver.to_owned() }),
            ..empty.clone()
        };
        let downgrade = |enabled, ver: &str| InternalRaftRequest {
            downgrade_info_set: Some(mpb::DowngradeInfoSetRequest { enabled, ver: ver.to_owned() }),
            ..empty.clone()
        };
        let attributes = |member_id, member_attributes| InternalRaftRequest {
            cluster_member_attr_set: Some(mpb::ClusterMemberAttrSetRequest {
                member_id,
                member_attributes,
            }),
            ..empty.clone()
        };
        let user = |bytes| InternalRaftRequest {
            auth_user_add: Some(pb::AuthUserAddRequest {
                name: "u".repeat(bytes),
                ..pb::AuthUserAddRequest::default()
            }),
            ..empty.clone()
        };
        let role = |bytes| InternalRaftRequest {
            auth_role_add: Some(pb::AuthRoleAddRequest { name: "r".repeat(bytes) }),
            ..empty.clone()
        };
        let range = |sort_target| RangeRequest { sort_target, ..RangeRequest::default() };
        let delete = || {
            Some(Request::RequestDeleteRange(pb::DeleteRangeRequest {
                key: "k".into(),
                ..pb::DeleteRangeRequest::default()
            }))
        };
        let keep = |key: &'static str| {
            Some(Request::RequestPut(pb::PutRequest {
                key: key.into(),
                ignore_value: true,
                ..pb::PutRequest::default()
            }))
        };
        let header = InternalRaftRequest {
            id: 0,
            header: Some(pb::RequestHeader::default()),
            ..put.clone()
        };
        for good in [
            &put,
            &header,
            &downgrade(true, "3.6.0"),
            &downgrade(false, ""),
            &attributes(member, Some(mpb::Attributes::default())),
            &user(KEY_BYTES_MAX),
            &role(KEY_BYTES_MAX),
            &txn(vec![Some(Request::RequestRange(range(4)))]),
            &txn(vec![delete(), keep("other")]),
        ] {
            assert_eq!(check(good), Ok(()));
        }
        for (bad, reason) in [
            (&empty, "contains no request"),
            (&InternalRaftRequest { id: 0, ..put.clone() }, "neither an ID nor a header"),
            (&version("3.7.0"), "only the leader"),
            (&version("9.0.0"), "only the leader"),
            (&version("x"), "only the leader"),
            (&downgrade(true, "x"), "invalid version"),
            (&attributes(member, None), "contains none"),
            (&attributes(1, Some(mpb::Attributes::default())), "1, which is no member"),
            (&user(KEY_BYTES_MAX + 1), "has 32769 bytes"),
            (&role(KEY_BYTES_MAX + 1), "has 32769 bytes"),
            (&txn(vec![None]), "an operation without a request"),
            (&txn(vec![Some(Request::RequestRange(range(5)))]), "unknown field"),
            (&txn(vec![delete(), keep("k")]), "delete a key and then put it"),
        ] {
            let rejected = check(bad).expect_err(reason);
            assert!(rejected.contains(reason), "{reason}: {rejected}");
        }
        for bytes in [&b""[..], b"\xff\xff\xff", b"random bytes"] {
            let data = Bytes::copy_from_slice(bytes);
            assert!(check_proposal(&data, &cluster).is_err(), "{bytes:?}");
        }
    }

    #[test]
    fn v2_requests_are_accepted_only_while_there_may_be_members_that_write_them() {
        let check = |version: Version, path: &str, val: &str| {
            let cluster = cluster(version);
            let member = cluster.members().next().expect("a member").id;
            let request = RequestV2 {
                id: 7,
                method: "PUT".to_owned(),
                path: path.replace("ID", &member.to_string()),
                val: val.to_owned(),
                ..RequestV2::default()
            };
            let raw = check_proposal(&request.encode_to_vec().into(), &cluster);
            let within =
                InternalRaftRequest { v2: Some(request), ..InternalRaftRequest::default() };
            let within = check_proposal(&within.encode_to_vec().into(), &cluster);
            assert_eq!(raw, within);
            raw
        };
        let old = Version::new(3, 5);
        let new = Version::new(3, 6);
        assert_eq!(check(old.clone(), "/0/members/ID/attributes", "{}"), Ok(()));
        for (version, path, val) in [
            (&old, "/0/version", "3.5.0"),
            (&old, "/0/version", "9.0.0"),
            (&old, "/0/members/1/attributes", "{}"),
            (&old, "/0/members/ID/attributes", "{"),
            (&old, "/1/key", "value"),
            (&new, "/0/members/ID/attributes", "{}"),
            (&new, "/0/version", "3.5.0"),
        ] {
            assert!(check(version.clone(), path, val).is_err(), "{version} {path} {val}");
        }
    }

    #[test]
    fn the_health_check_and_the_clock_of_an_old_member_are_accepted() {
        for (minor, method, path, is_accepted) in [
            (5, "QGET", "", true),
            (5, "SYNC", "", true),
            (5, "QGET", "/1/key", false),
            (5, "DELETE", "", false),
            (6, "QGET", "", false),
            (6, "SYNC", "", false),
        ] {
            let request = RequestV2 {
                id: 7,
                method: method.to_owned(),
                path: path.to_owned(),
                ..RequestV2::default()
            };
            let cluster = cluster(Version::new(3, minor));
            let result = check_proposal(&request.encode_to_vec().into(), &cluster);
            assert_eq!(result.is_ok(), is_accepted, "3.{minor} {method} {path}: {result:?}");
        }
    }

    /// The clients of an etcd member may nest transactions deeper than prost decodes.
    #[test]
    fn a_deep_transaction_is_accepted_without_a_deep_stack() {
        let cluster = cluster(Version::new(3, 7));
        let check = |levels: usize, innermost: Option<Request>| {
            let within = |tag, message: &[u8]| {
                let mut field = Vec::with_capacity(message.len() + 8);
                encode_key(tag, WireType::LengthDelimited, &mut field);
                encode_varint(message.len() as u64, &mut field);
                field.extend_from_slice(message);
                field
            };
            let mut message = within(2, &RequestOp { request: innermost }.encode_to_vec());
            for _ in 1..levels {
                message = within(2, &within(4, &message));
            }
            let data = [&[8, 7], &within(6, &message)[..]].concat();
            check_proposal(&data.into(), &cluster)
        };
        let put = Some(Request::RequestPut(pb::PutRequest::default()));
        let levels_max = nesting::LEVELS_MAX / 2 - 1;
        for levels in [1, 49, 50, 200, levels_max] {
            assert_eq!(check(levels, put.clone()), Ok(()), "{levels}");
            assert!(check(levels, None).is_err(), "{levels}");
        }
        assert!(check(levels_max + 1, put).is_err());
    }
}
