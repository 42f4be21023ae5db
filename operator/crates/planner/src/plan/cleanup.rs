//! Work that needs no operation: report unknown members, restore member objects, clean up after
//! removed members, set labels, resolve alarms, maintain the disruption budget. Also the deletion
//! of the cluster.

use crate::facts::{answer, claim_deleted, fault, is_terminating, pod, volume};
use crate::{
    Action, AlarmKind, MemberId, MemberObject, OperationKind, Part, Pod, PodPhase, Remedy,
    Retention, Role, Side, Volume, VolumePhase, WaitingOn, Why,
};

use super::{AGAIN_MAX_MS, Next, Planner};

/// The member ID of a CORRUPT alarm if no majority of members agrees.
const NO_MEMBER: MemberId = MemberId(0);

/// The NOSPACE alarm is disarmed when every database is below this many tenths of its quota.
const FULL_TENTHS: u64 = 9;

const DELETION_WITHOUT_RECORD: &str = "the deletion waits, because the record of the migration is \
    lost, and members of etcd may need the votes of these members; give the Services in \
    spec.migration.services their former selectors, and remove each member of this QuorateCluster \
    with `etcdctl member remove`; if no etcd needs them, remove spec.migration instead";

impl<'a> Planner<'a> {
    /// Deletes the cluster's Pods, volumes and objects. This takes no membership change, because no
    /// quorum has to be preserved.
    pub(super) fn deleted(&mut self) -> Next {
        let desired = &self.facts.observed.desired;
        if !desired.deletion_requested {
            return Next::Idle;
        }
        if desired.deletion_protection {
            self.note(WaitingOn::DeletionProtected);
            return Next::Idle;
        }
        if desired.orphans {
            return Next::Act(Action::ReleaseCluster);
        }
        if self.facts.leaves_before_deletion() {
            return Next::Idle;
        }
        if self.may_share_cluster_without_record() {
            self.note(WaitingOn::MigrationBlocked { why: DELETION_WITHOUT_RECORD.to_owned() });
            // With a membership, Pods are still repaired, and the stage `unknown_members` ends the plan.
            return if self.facts.membership.is_some() { Next::Idle } else { Next::Wait };
        }
        if let Some(refused) = self.refuses_data_loss(Why::ClusterDeleted) {
            return self.wait(refused);
        }
        let retention = desired.retention;
        let pods = self.for_each_member(|planner, object| {
            if object.pod == Pod::Unknown {
                return planner.unreadable(&object.name, Part::Pod);
            }
            planner.delete_pod(object, Why::ClusterDeleted)
        });
        if let Next::Act(_) = pods {
            return pods;
        }
        // Pods on nodes that do not report disappear with the Node object.
        let left = self.facts.objects.iter().filter_map(|object| pod(object));
        let left = left.filter(|pod| !pod.node_silent).count();
        if left > 0 {
            return self.wait(WaitingOn::PodsLeaving { pods: left });
        }
        if let Next::Wait = pods {
            return Next::Wait;
        }
        let volumes = self.for_each_member(|planner, object| {
            let facts = &planner.facts;
            let has_left_etcd = facts.moving().is_some()
                && facts.membership.is_some()
                && facts.member_of(object).is_none();
            if retention != Retention::Delete && !facts.has_never_served(object) && !has_left_etcd {
                return Next::Idle;
            }
            if object.volume == Volume::Unknown {
                return planner.unreadable(&object.name, Part::Volume);
            }
            match volume(object) {
                // Only this cluster's own volumes. The claim of a deleted cluster that was to be
                // adopted stays, and so does one that a user has restored.
                Some(volume)
                    if volume.phase != VolumePhase::Terminating
                        && volume.cluster_uid == desired.uid
                        && !volume.recreated =>
                {
                    let name = object.name.clone();
                    let uid = volume.uid.clone();
                    match retention {
                        Retention::Delete => planner.attempt(Action::DeleteVolume { name, uid }),
                        Retention::Retain if volume.released => Next::Idle,
                        // The next cluster of this name would wait for a quorum on it, or not migrate.
                        Retention::Retain => planner.attempt(Action::ReleaseVolume { name, uid }),
                    }
                }
                _ => Next::Idle,
            }
        });
        match volumes {
            Next::Idle => {}
            next => return next,
        }
        let objects = self.for_each_member(|planner, object| {
            planner.attempt(Action::DeleteMemberObject {
                name: object.name.clone(),
                uid: object.uid.clone(),
            })
        });
        match objects {
            Next::Idle => Next::Act(Action::ReleaseCluster),
            next => next,
        }
    }

    /// Whether a deletion could leave dead members in the source of a migration whose record is lost.
    fn may_share_cluster_without_record(&self) -> bool {
        if !self.facts.observed.has_lost_migration {
            return false;
        }
        if let Some(membership) = self.facts.membership {
            let mut members = membership.members.iter();
            return members.any(|member| self.facts.side_of(member).is_none())
                && !self.facts.side(Side::Own).is_empty();
        }
        // Removed members exit, and a deletion that has begun ends the quorum itself.
        let objects = &self.facts.objects;
        let has_begun =
            objects.iter().any(|object| object.pod == Pod::Absent || is_terminating(object));
        let mut pods = objects.iter().filter_map(|object| pod(object));
        !has_begun && pods.any(|pod| matches!(pod.phase, PodPhase::Running { .. }))
    }

    /// While there is a member that the operator did not add, it changes neither the membership nor
    /// running Pods, except that it rolls back a migration.
    pub(super) fn unknown_members(&mut self) -> Next {
        let Some(membership) = self.facts.membership else {
            return Next::Idle;
        };
        for member in &membership.members {
            if self.facts.side_of(member).is_none() {
                self.note(WaitingOn::UnknownMember {
                    id: member.id,
                    name: member.name.clone(),
                    peer_urls: member.peer_urls.clone(),
                });
            }
        }
        let stops = |reason: &WaitingOn| matches!(reason, WaitingOn::UnknownMember { .. });
        let moving = self.facts.moving();
        let rolls_back = moving.is_some_and(|migration| self.facts.rolls_back(migration));
        if self.waiting.iter().any(stops) && !rolls_back { Next::Wait } else { Next::Idle }
    }

    /// Creates the missing object of a member that the operator has added.
    pub(super) fn missing_objects(&mut self) -> Next {
        let Some(membership) = self.facts.membership else {
            return Next::Idle;
        };
        for member in &membership.members {
            if let (None, Some(number)) = (self.facts.object_of(member), member.number) {
                let name = self.facts.name_for(number);
                if let Next::Act(action) = self.ensure_object(&name, number, false) {
                    return Next::Act(action);
                }
            }
        }
        Next::Idle
    }

    /// Cleans up after objects that are neither in the membership nor about to join.
    pub(super) fn cleanup(&mut self) -> Next {
        if self.facts.membership.is_none() {
            return Next::Idle;
        }
        for object in self.facts.objects.clone() {
            if self.facts.member_of(object).is_some() || self.facts.joins(object) {
                continue;
            }
            if object.pod == Pod::Unknown {
                self.unreadable(&object.name, Part::Pod);
                continue;
            }
            if let Next::Act(action) = self.delete_leftovers(object) {
                return Next::Act(action);
            }
        }
        Next::Idle
    }

    /// The disruption budget counts Pods with the voter label. A member gets the label after its
    /// promotion and loses it before its removal, so the budget never counts a Pod that does not
    /// vote.
    pub(super) fn labels(&mut self) -> Next {
        let leaving = match self.facts.operation().map(|operation| &operation.kind) {
            Some(OperationKind::RemoveMember { member }) => Some(member),
            _ => None,
        };
        if self.is_promoting() {
            return Next::Idle;
        }
        for object in self.facts.objects.clone() {
            let voter = self.is_voter(object) && leaving != Some(&object.name);
            if let Some(pod) = pod(object)
                && pod.labelled_voter != voter
                && pod.phase != PodPhase::Terminating
                && self.facts.member_of(object).is_some()
                && !(voter && self.removes_next(object))
                && let Next::Act(action) = self.attempt(Action::LabelPod {
                    name: object.name.clone(),
                    uid: pod.uid.clone(),
                    voter,
                })
            {
                return Next::Act(action);
            }
        }
        Next::Idle
    }

    /// Whether the operation's next action removes this member. That action first removes the voter
    /// label, which an operator that continues after an interruption must not restore.
    fn removes_next(&mut self, object: &MemberObject) -> bool {
        let notes = std::mem::take(&mut self.waiting);
        let removes = match self.continue_operation() {
            Next::Act(ref action @ Action::MemberRemove { ref name, .. }) => {
                *name == object.name && !self.is_delayed(action)
            }
            _ => false,
        };
        self.waiting = notes;
        removes
    }

    /// One of two new members was promoted. The other one is promoted before anything else is done.
    fn is_promoting(&self) -> bool {
        let Some(OperationKind::AddMembers { members }) =
            self.facts.operation().map(|operation| &operation.kind)
        else {
            return false;
        };
        let roles = members.iter().filter_map(|name| self.facts.object(name));
        let roles: Vec<_> = roles.filter_map(|object| self.facts.role(object)).collect();
        roles.contains(&Role::Voter) && roles.contains(&Role::Learner)
    }

    /// NOSPACE: compact, defragment (the leader last), disarm. The stage `replace` handles CORRUPT,
    /// except for the alarm of a removed member. CORRUPT comes first, because no member compacts
    /// while it is active.
    pub(super) fn alarms(&mut self) -> Next {
        let Some(membership) = self.facts.membership else {
            return Next::Idle;
        };
        let mut no_space = None;
        let mut corrupt = false;
        for alarm in &membership.alarms {
            // The alarm stays until a user resolves it: nothing else stops writes to members whose
            // data differs.
            if alarm.member == NO_MEMBER && alarm.kind == AlarmKind::Corrupt {
                let member = None;
                let kind = alarm.kind;
                self.note(WaitingOn::AlarmRaised { member, kind });
                corrupt = true;
                continue;
            }
            let known = membership.members.iter().any(|member| member.id == alarm.member);
            if !known {
                let disarm = Action::Disarm { member: alarm.member, kind: alarm.kind };
                if let Next::Act(action) = self.attempt(disarm) {
                    return Next::Act(action);
                }
                continue;
            }
            self.note(WaitingOn::AlarmRaised {
                member: Some(self.facts.name_of(alarm.member)),
                kind: alarm.kind,
            });
            match alarm.kind {
                AlarmKind::NoSpace => no_space = no_space.or(Some(alarm.member)),
                AlarmKind::Corrupt => corrupt = true,
            }
        }
        // During a migration the history belongs to the owner of etcd.
        match no_space {
            Some(member) if !corrupt && self.facts.moving().is_none() => {
                match self.free_space(member) {
                    Next::Act(action) => Next::Act(action),
                    Next::Wait | Next::Idle => Next::Idle,
                }
            }
            _ => Next::Idle,
        }
    }

    fn free_space(&mut self, alarmed: quorum::MemberId) -> Next {
        let Some(membership) = self.facts.membership.filter(|membership| membership.quota > 0)
        else {
            return Next::Idle;
        };
        let is_full =
            |bytes: u64| bytes.saturating_mul(10) >= membership.quota.saturating_mul(FULL_TENTHS);
        let objects = self.facts.objects.clone();
        let members = objects
            .into_iter()
            .filter(|object| self.facts.member_of(object).is_some())
            .filter_map(|object| answer(object).map(|answer| (object, answer)));
        let mut full: Vec<_> = members.filter(|(_, answer)| is_full(answer.db_size)).collect();
        if full.is_empty() {
            return self.attempt(Action::Disarm { member: alarmed, kind: AlarmKind::NoSpace });
        }
        let compacted = membership.compacted_revision >= membership.store_revision;
        // The loop continues after the action is known, so that every failure is noted in every
        // plan. Otherwise each retry would cause a new Event.
        let mut act = None;
        if !compacted && !self.has_failed(Remedy::Compact, None) {
            act = Some(Action::Compact { revision: membership.store_revision });
        }
        full.sort_by_key(|(object, _)| self.facts.leads(object));
        let mut others_hold = false;
        for (object, answer) in &full {
            if is_full(answer.db_in_use) {
                others_hold = true;
                // How much of it is live data is known only after a compaction.
                if !compacted {
                    continue;
                }
                self.note(WaitingOn::QuotaExhausted {
                    member: object.name.clone(),
                    in_use: answer.db_in_use,
                    quota: membership.quota,
                });
                continue;
            }
            let name = object.name.clone();
            let has_failed = self.has_failed(Remedy::Defragment(answer.id), Some(&name));
            // A member that has not applied the compaction yet will have to be defragmented too.
            let wait = others_hold || !self.others_have_applied(answer.applied_index);
            if self.facts.leads(object) && wait {
                continue;
            }
            if has_failed {
                others_hold = true;
                continue;
            }
            // A member serves during a defragmentation, and the alarm has stopped all writes. So
            // this does not wait for an unhealthy voter.
            act = act.or(Some(Action::Defragment { name, id: answer.id }));
        }
        act.map_or(Next::Idle, Next::Act)
    }

    /// Whether it has failed and its delay has not passed. The failure is noted even if the delay
    /// has passed.
    fn has_failed(&mut self, remedy: Remedy, member: Option<&String>) -> bool {
        let failed = self.facts.observed.failed.iter();
        let those = failed.filter(|failed| failed.action.remedy() == Some(remedy));
        let age = those.map(|failed| self.facts.since(failed.at_ms)).min();
        let Some(age) = age else {
            return false;
        };
        let in_ms = AGAIN_MAX_MS.saturating_sub(age);
        self.note(WaitingOn::RemedyFailed { remedy, member: member.cloned(), in_ms });
        in_ms > 0
    }

    /// The leader is defragmented last, after the others have applied as much as the given one:
    /// their databases may still turn out to be full. A member that has been down for longer is not
    /// waited for.
    fn others_have_applied(&self, index: u64) -> bool {
        let mut others =
            self.facts.objects.iter().filter(|object| {
                self.facts.member_of(object).is_some() && !self.facts.leads(object)
            });
        others.all(|object| match answer(object) {
            Some(answer) => answer.applied_index >= index,
            None => self.facts.dead(object),
        })
    }

    /// `minAvailable` is the quorum of the current voters. It is raised just before a learner is
    /// promoted, not when the spec requests more replicas, because until then every drain would be
    /// blocked.
    pub(super) fn budget(&mut self) -> Next {
        let Some(target) = self.facts.target() else {
            return Next::Idle;
        };
        // There is no Pod to protect.
        if self.facts.moving().is_some() && self.facts.objects.is_empty() {
            return Next::Idle;
        }
        let policy = self.facts.policy;
        if !policy.budget {
            return self.set_budget(None);
        }
        let promoted = self
            .facts
            .learner_objects()
            .filter(|object| self.facts.joins(object) && self.facts.healthy(object))
            .count();
        let voters = self.facts.voters() + promoted;
        let mut min_available = quorum::need(voters);
        if voters.max(target.replicas as usize) <= 2 {
            if !policy.evict_with_outage {
                self.note(WaitingOn::EvictionsRefused { voters });
            } else if !self.facts.guards_only_voter() || self.facts.lacks_spare_node() {
                min_available = 0;
            }
        } else {
            // The budget counts ready Pods, and a member with a full or slow disk may still be ready.
            let is_miscounted = |voter: &&MemberObject| {
                let is_ready =
                    pod(voter).is_some_and(|pod| pod.phase == PodPhase::Running { ready: true });
                is_ready && fault(voter).is_some()
            };
            let miscounted = self.facts.voter_objects().filter(is_miscounted).count();
            min_available = voters.min(min_available + miscounted);
        }
        // Its data would be lost with the eviction.
        if self.facts.voter_objects().any(claim_deleted) {
            min_available = voters;
        }
        let min_available = u32::try_from(min_available).unwrap_or(u32::MAX);
        match self.set_budget(Some(min_available)) {
            // The rest of the work does not wait for a disruption budget that the API server
            // refuses.
            Next::Wait if self.budget_is_refused() => Next::Idle,
            next => next,
        }
    }

    fn budget_is_refused(&self) -> bool {
        let mut failed = self.facts.observed.failed.iter();
        failed.any(|failed| matches!(failed.action, Action::UpdateBudget { .. }))
    }

    pub(super) fn set_budget(&mut self, min_available: Option<u32>) -> Next {
        let is = match self.facts.observed.budget {
            crate::Budget::Unknown => {
                let cluster = self.facts.observed.desired.cluster.clone();
                return self.unreadable(&cluster, Part::Budget);
            }
            crate::Budget::Absent => None,
            crate::Budget::Present(min_available) => Some(min_available),
        };
        if is == min_available {
            Next::Idle
        } else {
            self.attempt(Action::UpdateBudget { min_available })
        }
    }
}
