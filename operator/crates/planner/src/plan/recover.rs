//! Recovery of a lost quorum. A user names the survivor. The operator stops the other members, and
//! the survivor's data becomes a cluster of one.

use quorum::need;

use crate::facts::{answer, claim_deleted, has_usable_volume, pod, volume};
use crate::{
    Action, MemberObject, Operation, OperationKind, Outcome, Part, Pod, PodPhase, Recorded,
    RecoverOrder, RecoveryRefused, Start, Volume, WaitingOn, Why,
};

use super::{Next, Planner};

impl<'a> Planner<'a> {
    /// Ends the plan if a member reports another cluster ID than the recorded one.
    pub(super) fn same_cluster(&mut self) -> Next {
        let Some(recorded) = self.facts.observed.recorded.cluster_id else {
            return Next::Idle;
        };
        if let Some(membership) =
            self.facts.membership.filter(|membership| membership.cluster_id != recorded)
        {
            self.note(WaitingOn::ClusterIdMismatch {
                member: None,
                found: membership.cluster_id,
                recorded,
            });
        }
        for object in self.facts.objects.clone() {
            let found = answer(object).map(|answer| answer.cluster_id);
            if let Some(found) = found.filter(|found| *found != recorded) {
                self.note(WaitingOn::ClusterIdMismatch {
                    member: Some(object.name.clone()),
                    found,
                    recorded,
                });
            }
        }
        if self.waiting.iter().any(|reason| !reason.is_note()) { Next::Wait } else { Next::Idle }
    }

    // ---- recovery

    /// The request to recover, unless it was completed already.
    fn order(&self) -> Option<&RecoverOrder> {
        let Recorded { recovery_done, .. } = &self.facts.observed.recorded;
        let order = self.facts.observed.desired.recover.as_ref()?;
        (recovery_done.as_ref() != Some(&order.id)).then_some(order)
    }

    pub(super) fn recover(&mut self) -> Next {
        let operation = self.facts.operation().map(|operation| &operation.kind);
        if let Some(OperationKind::RecoverQuorum { survivor, order, begun, recovered }) = operation
        {
            self.overdue();
            return if *recovered {
                self.restart_survivor(survivor)
            } else {
                self.start_alone(survivor, order, *begun)
            };
        }
        let hibernates = self.facts.target().is_some_and(|target| target.replicas == 0);
        if hibernates {
            return Next::Idle;
        }
        if let Some(order) = self.facts.observed.desired.recover_malformed.clone() {
            let refused = match self.facts.membership {
                Some(_) => RecoveryRefused::NotLost,
                None => RecoveryRefused::Malformed { order },
            };
            self.note(WaitingOn::RecoveryRefused(refused));
            return Next::Idle;
        }
        let Some(order) = self.order() else {
            return Next::Idle;
        };
        match self.refusal(order) {
            Some(refused) => {
                self.note(WaitingOn::RecoveryRefused(refused));
                Next::Idle
            }
            None => {
                let kind = OperationKind::RecoverQuorum {
                    survivor: order.survivor.clone(),
                    order: order.id.clone(),
                    begun: false,
                    recovered: false,
                };
                self.begin_operation(kind, 0, false)
            }
        }
    }

    fn refusal(&self, order: &RecoverOrder) -> Option<RecoveryRefused> {
        // Refused whatever the request names; otherwise it would take effect when the quorum is
        // lost later.
        if self.facts.membership.is_some() {
            return Some(RecoveryRefused::NotLost);
        }
        let recorded = self.facts.observed.recorded.cluster_id;
        if recorded != Some(order.cluster_id) {
            let named = order.cluster_id;
            return Some(RecoveryRefused::OtherCluster { named, recorded });
        }
        let named = order.survivor.clone();
        let Some(survivor) = self.facts.object(&named) else {
            return Some(RecoveryRefused::NoSuchMember { named });
        };
        if self.facts.moving().is_some() && !order.others_are_gone {
            return Some(RecoveryRefused::Migrates);
        }
        if self.facts.is_ephemeral() {
            return Some(RecoveryRefused::Ephemeral);
        }
        if !has_usable_volume(survivor) && !volume(survivor).is_some_and(|data| data.recreated) {
            return Some(RecoveryRefused::NoVolume { named });
        }
        if pod(survivor).is_some_and(|pod| pod.node_silent) {
            return Some(RecoveryRefused::NodeSilent { named });
        }
        if self.facts.is_stopped_on_purpose() {
            return Some(RecoveryRefused::StartsAgain);
        }
        let mut ends = self.facts.objects.clone();
        ends.retain(|object| object.name != named && claim_deleted(object));
        if !ends.is_empty() && !self.facts.data_intact(survivor) {
            let members = ends.iter().map(|object| object.name.clone()).collect();
            return Some(RecoveryRefused::EndsLastCopies { named, members });
        }
        let (_, answering, needed) = self.facts.last_count();
        if answering >= needed {
            return Some(RecoveryRefused::QuorumAnswers { answering, needed });
        }
        // Kubelets probe their Pods locally, so the voters may serve although the operator does not
        // reach them.
        let ready = self.facts.last_voters().filter(|voter| may_serve(voter));
        let ready = ready.count();
        (ready >= needed).then_some(RecoveryRefused::PodsReady { ready, needed })
    }

    /// Stops the other members, then starts the survivor as a cluster of one.
    fn start_alone(&mut self, name: &str, order: &str, begun: bool) -> Next {
        let Some(survivor) = self.facts.object(name) else {
            return self.finish(Outcome::NotWanted);
        };
        let desired = &self.facts.observed.desired;
        let recorded = self.facts.observed.recorded.cluster_id;
        // The same request may be repeated with `others-are-gone`.
        let same = |now: &&RecoverOrder| now.survivor == name && Some(now.cluster_id) == recorded;
        let ordered = desired.recover.as_ref().filter(same);
        if let Some(now) = ordered.filter(|now| now.id != order) {
            return self.record_recovery(name, &now.id, begun, false);
        }
        let withdrawn = desired.recover.is_none() && desired.recover_malformed.is_none();
        if ordered.is_none() && !withdrawn {
            let survivor = name.to_owned();
            self.note(WaitingOn::RecoveryRefused(RecoveryRefused::UnderWay { survivor }));
        }
        // The survivor cannot be started there, and the others may form a quorum again. A user
        // can name another one.
        let out_of_reach = pod(survivor).is_some_and(|pod| pod.node_silent);
        if !begun && (withdrawn || out_of_reach) {
            return self.finish(Outcome::NotWanted);
        }
        let others_are_gone = ordered.is_some_and(|order| order.others_are_gone);
        if let Some(membership) = self.facts.membership {
            let alone = membership.members.len() == 1 && self.facts.member_of(survivor).is_some();
            if !(alone && begun) {
                return self.finish(Outcome::CameBack);
            }
            return self.record_recovery(name, order, true, true);
        }
        match self.stop_other_members(name, others_are_gone) {
            Next::Idle => {}
            next => return next,
        }
        match pod(survivor) {
            // Its data would be lost with this Pod. A user can name another survivor.
            Some(pod) if pod.start != Start::Recover && claim_deleted(survivor) => {
                self.finish(Outcome::NotWanted)
            }
            Some(pod) if pod.start != Start::Recover => {
                match self.delete_pod(survivor, Why::Recovers) {
                    Next::Idle => self.wait_for(survivor),
                    act => act,
                }
            }
            Some(_) => self.repair_or_wait_for(survivor),
            None if survivor.pod == Pod::Unknown => self.unreadable(name, Part::Pod),
            None if survivor.volume == Volume::Unknown => self.unreadable(name, Part::Volume),
            // Its volume was lost in the meantime. A user can name another survivor.
            None if !has_usable_volume(survivor) => self.finish(Outcome::NotWanted),
            None if !begun => self.record_recovery(name, order, true, false),
            None => self.start_pod(survivor, Start::Recover),
        }
    }

    /// Records the progress of the recovery.
    fn record_recovery(&self, survivor: &str, order: &str, begun: bool, recovered: bool) -> Next {
        let Some(operation) = self.facts.operation() else {
            return Next::Idle;
        };
        Next::Act(Action::RecordOperation {
            operation: Operation {
                kind: OperationKind::RecoverQuorum {
                    survivor: survivor.to_owned(),
                    order: order.to_owned(),
                    begun,
                    recovered,
                },
                ..operation.clone()
            },
            member_number_next: self.facts.next_number(),
            counts_as_replacement: false,
        })
    }

    /// No quorum may exist without the survivor: if two of three members returned from nodes that
    /// did not report, they would be a second cluster with the same ID.
    fn stop_other_members(&mut self, survivor: &str, others_are_gone: bool) -> Next {
        let may_return: Vec<_> = self
            .facts
            .last_voters()
            .filter(|object| object.name != survivor)
            .filter(|object| pod(object).is_some_and(|pod| pod.node_silent))
            .map(|object| object.name.clone())
            .collect();
        let needed = need(self.facts.last_voters().count());
        if may_return.len() >= needed && !others_are_gone {
            return self.wait(WaitingOn::OthersMayDecide { members: may_return, needed });
        }
        self.for_each_member(|planner, object| {
            if object.name == survivor {
                return Next::Idle;
            }
            if object.pod == Pod::Unknown {
                return planner.unreadable(&object.name, Part::Pod);
            }
            match planner.delete_pod(object, Why::Abandoned) {
                Next::Idle if pod(object).is_some_and(|pod| !pod.node_silent) => {
                    planner.wait_for(object)
                }
                next => next,
            }
        })
    }

    /// Replaces the survivor's Pod, which would recover again after each restart, by an ordinary
    /// one before any member joins.
    fn restart_survivor(&mut self, name: &str) -> Next {
        let Some(survivor) = self.facts.object(name) else {
            return self.finish(Outcome::NotWanted);
        };
        match pod(survivor) {
            Some(pod) if pod.start == Start::Recover && !claim_deleted(survivor) => {
                match self.delete_pod(survivor, Why::Recovers) {
                    Next::Idle => self.wait_for(survivor),
                    act => act,
                }
            }
            Some(_) if self.facts.membership.is_some() => self.finish(Outcome::Done),
            Some(_) => self.repair_or_wait_for(survivor),
            None if survivor.pod == Pod::Unknown => self.unreadable(name, Part::Pod),
            None if survivor.volume == Volume::Unknown => self.unreadable(name, Part::Volume),
            None if !has_usable_volume(survivor) => self.finish(Outcome::NotWanted),
            None => self.start_pod(survivor, Start::Existing),
        }
    }

    /// The other members have stopped, so `repair` can only concern the survivor.
    fn repair_or_wait_for(&mut self, survivor: &MemberObject) -> Next {
        match self.repair() {
            Next::Idle => self.wait_for(survivor),
            next => next,
        }
    }
}

/// Its Pod is ready or terminating, on a node that reports. The readiness probe is a linearizable
/// read, so it needs a quorum. A terminating Pod is no longer probed, and may serve until it
/// ends.
fn may_serve(object: &MemberObject) -> bool {
    pod(object).is_some_and(|pod| {
        let serves = matches!(pod.phase, PodPhase::Running { ready: true } | PodPhase::Terminating);
        !pod.node_silent && serves
    })
}
