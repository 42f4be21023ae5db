//! The responses of the members of a cluster, and their URLs.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use crd::{QuorateCluster, QuorateMember};
use kube::ResourceExt as _;
use manifests::{Host, HostTemplate};

use super::objects::ClusterObjects;
use super::tls_switch::current_url;
use crate::member_client::{MemberList, MemberStatus};

/// The IDs of a Pod that a Service selects, or why they are unknown.
pub(crate) type Identity = Result<(planner::ClusterId, planner::MemberId), planner::Unidentified>;

/// The members' responses in one reconcile.
#[derive(Debug, Clone, Default)]
pub(crate) struct MemberResponses {
    /// when the poll began
    pub at: Option<Instant>,
    /// by the name of the object, or by [`etcd_key`]
    pub(crate) by_member: BTreeMap<String, MemberStatus>,
    /// the client URL of each response
    pub(crate) urls: BTreeMap<String, String>,
    /// members that answer, but not to the operator
    pub(crate) denied: Vec<String>,
    /// during a migration, the members without an object
    pub(crate) etcd_ids: Vec<u64>,
    /// the URLs at which these were polled
    pub(crate) etcd_urls: Vec<String>,
    /// the cluster ID and the member ID at the endpoints of the Services of a migration
    pub(crate) by_address: BTreeMap<SocketAddr, Identity>,
    /// linearizable
    pub member_list: Option<MemberList>,
    /// client URL of the leader, if it has responded
    pub(crate) leader_url: Option<String>,
    /// commit index of the leader, read before the last status of the other members
    pub committed: u64,
    /// the revision up to which the store is known to be compacted
    pub compacted: i64,
    /// with NOSPACE, a phrase that names them
    pub(crate) largest_prefixes: Option<String>,
}

impl MemberResponses {
    pub(crate) fn is_older_than(&self, age: Duration) -> bool {
        self.at.is_none_or(|at| at.elapsed() > age)
    }
}

/// The key of a member without an object. No object has such a name.
pub(crate) fn etcd_key(id: u64) -> String {
    format!("etcd/{id:x}")
}

/// The host of a member.
pub(crate) fn host(template: &HostTemplate, cluster: &QuorateCluster, member: &str) -> Host {
    template.host(
        &cluster.namespace().unwrap_or_default(),
        &cluster.name_any(),
        member,
        cluster.spec.membership.domain.as_deref(),
    )
}

/// The URL at which the operator reaches a member.
pub(crate) fn client_url(
    template: &HostTemplate,
    objects: &ClusterObjects,
    member: &str,
) -> String {
    let object = objects.member(member);
    let tls = object.is_some_and(|member| objects.transport_of(member).has_tls());
    host(template, &objects.cluster, member).client_url(tls)
}

/// The peer URL of a member: that of its creation, also after the template has changed, with the
/// scheme in `member_list`.
pub(crate) fn peer_url(
    template: &HostTemplate,
    cluster: &QuorateCluster,
    member: &QuorateMember,
    member_list: Option<&MemberList>,
) -> String {
    let known =
        member.status.as_ref().and_then(|status| status.peer_url.clone()).unwrap_or_else(|| {
            let tls = member.spec.template.transport.requires_peer_tls();
            host(template, cluster, &member.name_any()).peer_url(tls)
        });
    current_url(&known, member_list)
}

pub(crate) fn member_id(response: &MemberStatus) -> u64 {
    response.status.header.as_ref().map_or(0, |header| header.member_id)
}

pub(crate) fn cluster_id(response: &MemberStatus) -> u64 {
    response.status.header.as_ref().map_or(0, |header| header.cluster_id)
}

pub(crate) fn revision(by_member: &BTreeMap<String, MemberStatus>) -> i64 {
    by_member
        .values()
        .filter_map(|response| response.status.header.as_ref())
        .map(|header| header.revision)
        .max()
        .unwrap_or_default()
}
