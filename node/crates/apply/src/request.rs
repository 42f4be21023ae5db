//! Applies normal entries, which contain requests.

use std::time::Duration;

use api::etcdserverpb as pb;
use api::etcdserverpb::alarm_request::AlarmAction;
use api::etcdserverpb::{AlarmType, InternalRaftRequest, RequestV2};
use api::nesting;
use auth::Identity;
use lease::LeaseId;
use marks::mark;
use membership::legacy::{self, LegacyRequest};
use membership::{DowngradeInfo, MemberId, Version};
use prost::Message;
use raftpb::Entry;

use crate::error::{Failure, lease_error};
use crate::outcome::header;
use crate::permission::PermissionCheck;
use crate::results::Results;
use crate::users::without_effect;
use crate::{Applier, Fatal, Hints, Outcome, Response, kv, quota, txn};

/// From this cluster version on, all members save checkpoints of leases to the database. Older
/// members do not, so their databases would differ.
const PERSISTS_CHECKPOINTS: Version = Version::new(3, 6);

/// The type of a request by etcd's name, for metrics; empty if this version does not serve it.
#[must_use]
pub fn request_type(request: &InternalRaftRequest) -> &'static str {
    match request {
        InternalRaftRequest { put: Some(_), .. } => "Put",
        InternalRaftRequest { txn: Some(_), .. } => "Txn",
        InternalRaftRequest { range: Some(_), .. } => "Range",
        InternalRaftRequest { delete_range: Some(_), .. } => "DeleteRange",
        InternalRaftRequest { compaction: Some(_), .. } => "Compaction",
        InternalRaftRequest { lease_grant: Some(_), .. } => "LeaseGrant",
        InternalRaftRequest { lease_revoke: Some(_), .. } => "LeaseRevoke",
        InternalRaftRequest { lease_checkpoint: Some(_), .. } => "LeaseCheckpoint",
        InternalRaftRequest { alarm: Some(_), .. } => "Alarm",
        InternalRaftRequest { authenticate: Some(_), .. } => "Authenticate",
        InternalRaftRequest { auth_enable: Some(_), .. } => "AuthEnable",
        InternalRaftRequest { auth_disable: Some(_), .. } => "AuthDisable",
        InternalRaftRequest { auth_user_add: Some(_), .. } => "AuthUserAdd",
        InternalRaftRequest { auth_user_delete: Some(_), .. } => "AuthUserDelete",
        InternalRaftRequest { auth_user_change_password: Some(_), .. } => "AuthUserChangePassword",
        InternalRaftRequest { auth_user_grant_role: Some(_), .. } => "AuthUserGrantRole",
        InternalRaftRequest { auth_user_revoke_role: Some(_), .. } => "AuthUserRevokeRole",
        InternalRaftRequest { auth_role_add: Some(_), .. } => "AuthRoleAdd",
        InternalRaftRequest { auth_role_delete: Some(_), .. } => "AuthRoleDelete",
        InternalRaftRequest { auth_role_grant_permission: Some(_), .. } => {
            "AuthRoleGrantPermission"
        }
        InternalRaftRequest { auth_role_revoke_permission: Some(_), .. } => {
            "AuthRoleRevokePermission"
        }
        InternalRaftRequest { cluster_version_set: Some(_), .. } => "ClusterVersionSet",
        InternalRaftRequest { cluster_member_attr_set: Some(_), .. } => "ClusterMemberAttrSet",
        InternalRaftRequest { downgrade_info_set: Some(_), .. } => "DowngradeInfoSet",
        _ => "",
    }
}

impl Applier {
    /// Applies a normal entry with data.
    pub(crate) fn apply_request(
        &mut self,
        entry: &Entry,
        has_waiter: &dyn Fn(u64) -> bool,
        now: Duration,
        outcome: &mut Outcome,
    ) -> Result<(), Fatal> {
        let mut request = match InternalRaftRequest::decode(entry.data.clone()) {
            Ok(request) => request,
            // An etcd member accepts deeper requests than this one.
            Err(error) => match nesting::decode_request(&entry.data) {
                Some(request) => request,
                None => {
                    // Before etcd 2.3, the entry itself was a v2 request.
                    if let Ok(request) = RequestV2::decode(entry.data.clone()) {
                        return self.apply_legacy(&request, outcome);
                    }
                    outcome.ignored = Some(format!(
                        "{} bytes are not a valid request: {error}",
                        entry.data.len()
                    ));
                    return Ok(());
                }
            },
        };
        let header_id = request.header.as_ref().map_or(0, |header| header.id);
        outcome.request_id = if request.id == 0 { header_id } else { request.id };
        outcome.request_type = request_type(&request);
        let is_awaited = outcome.request_id != 0 && has_waiter(outcome.request_id);

        if self.apply_cluster_request(&request, outcome)? {
            return Ok(());
        }
        let header = request.header.take().unwrap_or_default();
        let caller = Identity { user: header.username, revision: header.auth_revision };
        if let Some(result) = self.apply_auth(&request, &caller, entry.index, now) {
            outcome.result = Some(result);
            return Ok(());
        }
        if let Some(what) = without_effect(&request) {
            outcome.ignored = Some(what.to_owned());
            return Ok(());
        }
        if request.range.is_some() && !is_awaited {
            return Ok(());
        }
        let result = match self.dispatch(&request, &caller, is_awaited, now, outcome) {
            Ok(Some(response)) => Ok(response),
            Ok(None) => {
                outcome.ignored = Some("a request that this version does not support".to_owned());
                return Ok(());
            }
            Err(Failure::Client(error)) => Err(error),
            Err(Failure::Node(error)) => {
                return Err(Fatal::Mvcc { index: entry.index, error });
            }
        };
        outcome.result = Some(result);
        Ok(())
    }

    /// Applies a request about keys, leases or alarms. Returns `None` if it is none of these.
    fn dispatch(
        &mut self,
        request: &InternalRaftRequest,
        caller: &Identity,
        is_awaited: bool,
        now: Duration,
        outcome: &mut Outcome,
    ) -> Result<Option<Response>, Failure> {
        if let Some(range) = &request.range {
            self.reject_if_corrupt()?;
            self.permission(caller).range(range)?;
            let response = mvcc::range_request(&**self.mvcc(), range)?;
            return Ok(Some(Response::Range(response)));
        }
        if let Some(put) = &request.put {
            return self.put(put, caller, &mut outcome.hints).map(Some);
        }
        if let Some(delete) = &request.delete_range {
            self.reject_if_corrupt()?;
            self.permission(caller).delete_range(delete)?;
            let mut txn = self.mvcc.reading_txn(&mut self.writer);
            let mut moves = Vec::new();
            let results = Results::new(self.config.results_bytes_max);
            let response = kv::delete_range(&mut txn, &mut moves, delete, &results)?;
            self.lessor.move_keys(moves);
            txn.end();
            return Ok(Some(Response::DeleteRange(results.complete(response)?)));
        }
        if let Some(txn) = &request.txn {
            return self.txn(txn, caller, is_awaited, &mut outcome.hints).map(Some);
        }
        if let Some(compaction) = &request.compaction {
            self.reject_if_corrupt()?;
            self.mvcc.compact(&mut self.writer, compaction.revision)?;
            return Ok(Some(Response::Compaction(pb::CompactionResponse {
                header: self.header(),
            })));
        }
        if let Some(grant) = &request.lease_grant {
            return self.lease_grant(grant, now, &mut outcome.hints).map(Some);
        }
        if let Some(revoke) = &request.lease_revoke {
            self.reject_if_corrupt()?;
            self.permission(caller).write_lease(revoke.id)?;
            return self.lease_revoke(LeaseId(revoke.id)).map(Some);
        }
        if let Some(checkpoint) = &request.lease_checkpoint {
            return Ok(Some(self.lease_checkpoint(checkpoint, now)));
        }
        if let Some(alarm) = &request.alarm {
            return Ok(Some(self.alarm(alarm)));
        }
        Ok(None)
    }

    fn put(
        &mut self,
        put: &pb::PutRequest,
        caller: &Identity,
        hints: &mut Hints,
    ) -> Result<Response, Failure> {
        self.reject_if_corrupt()?;
        self.reject_if_no_space()?;
        self.permission(caller).put(put)?;
        let fits = self.fits(quota::put_cost(put));
        kv::check_lease(&self.lessor, put)?;
        let mut txn = self.mvcc.reading_txn(&mut self.writer);
        let prior = kv::prior(&txn, put)?;
        kv::check_prior(put, prior.as_ref())?;
        let mut moves = Vec::new();
        let response = kv::put(&mut txn, &mut moves, put, prior)?;
        self.lessor.move_keys(moves);
        txn.end();
        hints.raise_no_space = !fits;
        Ok(Response::Put(response))
    }

    fn txn(
        &mut self,
        request: &pb::TxnRequest,
        caller: &Identity,
        is_awaited: bool,
        hints: &mut Hints,
    ) -> Result<Response, Failure> {
        self.reject_if_corrupt()?;
        let cost = quota::txn_cost(request);
        if cost > 0 {
            self.reject_if_no_space()?;
        }
        self.permission(caller).txn(request)?;
        let fits = self.fits(cost);
        let mut txn = self.mvcc.reading_txn(&mut self.writer);
        let results = Results::new(self.config.results_bytes_max);
        let response = txn::txn(&mut txn, &self.lessor, request, is_awaited, results)?;
        txn.end();
        hints.raise_no_space = !fits;
        Ok(Response::Txn(response?))
    }

    fn lease_grant(
        &mut self,
        grant: &pb::LeaseGrantRequest,
        now: Duration,
        hints: &mut Hints,
    ) -> Result<Response, Failure> {
        self.reject_if_corrupt()?;
        self.reject_if_no_space()?;
        let fits = self.fits(quota::lease_grant_cost(grant));
        let ttl = self
            .lessor
            .grant(LeaseId(grant.id), grant.ttl, now, &mut self.writer)
            .map_err(|error| lease_error(&error))?;
        let response = pb::LeaseGrantResponse {
            header: self.header(),
            id: grant.id,
            ttl,
            ..pb::LeaseGrantResponse::default()
        };
        hints.raise_no_space = !fits;
        Ok(Response::LeaseGrant(response))
    }

    fn lease_revoke(&mut self, id: LeaseId) -> Result<Response, Failure> {
        let txn = self.mvcc.txn(&mut self.writer);
        let mut revoked = self.lessor.revoke(id).map_err(|error| lease_error(&error))?;
        txn.end_with_deletions(revoked.take_keys());
        revoked.finish(&mut self.writer);
        Ok(Response::LeaseRevoke(pb::LeaseRevokeResponse { header: self.header() }))
    }

    fn lease_checkpoint(
        &mut self,
        request: &pb::LeaseCheckpointRequest,
        now: Duration,
    ) -> Response {
        let cluster = self.cluster.get();
        let is_new = cluster.version().is_some_and(|version| *version >= PERSISTS_CHECKPOINTS);
        let persist = is_new || self.config.persist_checkpoints;
        for checkpoint in &request.checkpoints {
            let id = LeaseId(checkpoint.id);
            self.lessor.checkpoint(id, checkpoint.remaining_ttl, persist, now, &mut self.writer);
        }
        Response::LeaseCheckpoint(pb::LeaseCheckpointResponse { header: self.header() })
    }

    fn alarm(&mut self, request: &pb::AlarmRequest) -> Response {
        let alarm = pb::AlarmMember { member_id: request.member_id, alarm: request.alarm };
        let alarms = match AlarmAction::try_from(request.action) {
            Ok(AlarmAction::Get) => self.alarms.get(request.alarm),
            Ok(AlarmAction::Activate) if request.alarm == AlarmType::None as i32 => Vec::new(),
            Ok(AlarmAction::Activate) => vec![self.alarms.activate(alarm, &mut self.writer)],
            Ok(AlarmAction::Deactivate) => {
                self.alarms.deactivate(alarm, &mut self.writer).into_iter().collect()
            }
            Err(_) => Vec::new(),
        };
        Response::Alarm(pb::AlarmResponse { header: self.header(), alarms })
    }

    /// Applies a request between members about the cluster. Returns whether it was one.
    fn apply_cluster_request(
        &mut self,
        request: &InternalRaftRequest,
        outcome: &mut Outcome,
    ) -> Result<bool, Fatal> {
        if let Some(set) = &request.cluster_version_set {
            self.set_version(&set.ver, outcome)?;
        } else if let Some(set) = &request.cluster_member_attr_set {
            let attributes = set.member_attributes.clone().unwrap_or_default();
            self.set_attributes(
                MemberId(set.member_id),
                attributes.name,
                attributes.client_urls,
                outcome,
            )?;
        } else if let Some(set) = &request.downgrade_info_set {
            let info = DowngradeInfo {
                target_version: if set.enabled { set.ver.clone() } else { String::new() },
                enabled: set.enabled,
            };
            let writer = &mut self.writer;
            self.cluster.update(|membership| membership.set_downgrade(info, writer));
            outcome.result = Some(Ok(Response::Empty));
        } else if request.downgrade_version_test.is_some() {
            outcome.result = Some(Ok(Response::Empty));
        } else if let Some(request) = &request.v2 {
            self.apply_legacy(request, outcome)?;
        } else {
            return Ok(false);
        }
        Ok(true)
    }

    fn apply_legacy(&mut self, request: &RequestV2, outcome: &mut Outcome) -> Result<(), Fatal> {
        if outcome.request_id == 0 {
            outcome.request_id = request.id;
        }
        self.has_v2_entries = true;
        outcome.hints.force_snapshot = self.take_outdated_v2();
        match legacy::read(request) {
            Ok(LegacyRequest::Version(version)) => self.set_version(&version, outcome)?,
            Ok(LegacyRequest::Attributes { id, name, client_urls }) => {
                self.set_attributes(id, name, client_urls, outcome)?;
            }
            Ok(LegacyRequest::Routine) => {}
            Err(ignored) => outcome.ignored = Some(ignored),
        }
        Ok(())
    }

    fn set_version(&mut self, version: &str, outcome: &mut Outcome) -> Result<(), Fatal> {
        let version: Version = match version.parse() {
            Ok(version) => version,
            Err(error) => {
                outcome.ignored = Some(format!("cluster version: {error}"));
                return Ok(());
            }
        };
        let server = &self.config.server_version;
        if !server.can_serve(&version) {
            return Err(Fatal::TooOld {
                index: outcome.index,
                cluster: version.to_string(),
                server: server.to_string(),
                way_back: membership::newer::way_back(&version),
            });
        }
        let writer = &mut self.writer;
        let prior =
            self.cluster.update(|membership| membership.set_version(version.clone(), writer));
        outcome.hints.version_changed = true;
        outcome.hints.force_snapshot |= prior.is_some_and(|prior| version < prior);
        outcome.hints.force_snapshot |= self.take_outdated_v2();
        outcome.result = Some(Ok(Response::Empty));
        Ok(())
    }

    fn set_attributes(
        &mut self,
        id: MemberId,
        name: String,
        client_urls: Vec<String>,
        outcome: &mut Outcome,
    ) -> Result<(), Fatal> {
        let index = outcome.index;
        let writer = &mut self.writer;
        self.cluster
            .update(|membership| membership.set_attributes(id, name, client_urls, writer))
            .map_err(|_| Fatal::UnknownMember { index, id })?;
        outcome.result = Some(Ok(Response::Empty));
        Ok(())
    }

    /// Checks the quota. A request that exceeds it is still applied, as on members whose database is
    /// smaller. So its client gets a success, and the alarm rejects the next ones.
    fn fits(&self, cost: u64) -> bool {
        self.config.quota.allows(&self.backend, cost)
    }

    fn reject_if_no_space(&self) -> Result<(), Failure> {
        if self.alarms.is_raised(AlarmType::Nospace) {
            mark!("nospace alarm rejects a committed entry");
            Err(api::Error::NoSpace.into())
        } else {
            Ok(())
        }
    }

    fn reject_if_corrupt(&self) -> Result<(), Failure> {
        if self.alarms.is_raised(AlarmType::Corrupt) {
            Err(api::Error::Corrupt.into())
        } else {
            Ok(())
        }
    }

    fn permission<'a>(&'a self, caller: &'a Identity) -> PermissionCheck<'a> {
        PermissionCheck::new(&self.auth, &self.lessor, caller)
    }

    pub(crate) fn header(&self) -> Option<pb::ResponseHeader> {
        header(self.mvcc().revision())
    }
}
