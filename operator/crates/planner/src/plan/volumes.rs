//! Gives the members the volumes of the spec, one at a time and the leader last.
//!
//! ```text
//! larger                     ─▶ edit the claim ─▶ device grows ─▶ file system grows
//!                                    └─ if either needs it: stop the member, as for a restart
//! smaller, or another class  ─▶ replace the member
//! ephemeral, and a new Pod   ─▶ replace the member
//! ```

use crate::facts::{answer, is_unready, pod, volume};
use crate::{
    Action, MemberObject, OperationKind, Outcome, PodPhase, Replace, Start, WaitingOn, Why,
};

use super::{Next, Planner};

/// Space for the log: five kept files of 64 MB, the current one and the next one, rounded up.
const LOG_BYTES: u64 = 500_000_000;

impl Planner<'_> {
    /// Requests a larger size for one claim, unless another one still grows. This
    /// needs no quorum: full volumes may be the reason why there is none.
    pub(super) fn grow_volumes(&mut self) -> Next {
        let mut members = self.facts.objects.clone();
        members.retain(|object| self.may_start(object));
        let mut waits = false;
        let mut is_stuck = false;
        for object in &members {
            if !self.facts.is_growing(object) {
                continue;
            }
            let member = object.name.clone();
            let overdue = self.facts.is_growth_overdue(object);
            self.note(WaitingOn::VolumeGrowing { member, overdue });
            waits |= !overdue;
            is_stuck |= overdue;
            // Without a quorum there are no operations, and stopping this member costs nothing.
            if self.facts.membership.is_none()
                && pod(object).is_some_and(|pod| matches!(pod.phase, PodPhase::CrashLooping { .. }))
                && self.facts.must_unmount(object)
                && let Next::Act(action) = self.delete_pod(object, Why::VolumeGrows)
            {
                return Next::Act(action);
            }
        }
        if waits || self.facts.grows_offline().is_some() && !is_stuck {
            return Next::Idle;
        }
        // A claim that is stuck delays only healthy members: the others may have full volumes.
        members.retain(|object| {
            self.facts.must_grow(object) && (!is_stuck || self.facts.dead(object))
        });
        members.sort_by_key(|object| (answer(object).is_some(), self.facts.leads(object)));
        let grow = members.first().and_then(|object| {
            Some(Action::GrowVolume {
                name: object.name.clone(),
                uid: volume(object)?.uid.clone(),
                bytes: self.facts.observed.desired.storage.bytes,
            })
        });
        grow.filter(|grow| !self.is_delayed(grow)).map_or(Next::Idle, Next::Act)
    }

    /// Starts the next operation that a volume needs. Restarts for a new revision wait until all
    /// volumes match the spec, because the revision may have a quota that only these can hold.
    pub(super) fn volumes(&mut self) -> Next {
        let mut voters: Vec<_> = self.facts.voter_objects().collect();
        voters.sort_by_key(|voter| {
            (!is_unready(voter), !self.has_tried_a_change(voter), self.facts.leads(voter))
        });
        if let Some(voter) = voters.iter().find(|voter| self.facts.must_unmount(voter))
            && self.may_stop(voter)
        {
            let member = voter.name.clone();
            return self.begin_operation(OperationKind::GrowOffline { member }, 0, false);
        }
        let replicas = self.facts.target().map(|target| target.replicas as usize);
        // A restart may repair an unhealthy voter.
        if self.facts.other_unhealthy_voter(None).is_some() || replicas != Some(voters.len()) {
            return Next::Idle;
        }
        if let Some(reason) = self.too_small() {
            return self.wait(reason);
        }
        if let Some(voter) = voters.iter().find(|voter| self.facts.needs_other_volume(voter)) {
            return match self.keep_service(voter) {
                Next::Idle => self.begin_replacement(voter, Replace::OtherVolume),
                next => next,
            };
        }
        if let Some(voter) = voters.iter().find(|voter| self.needs_new_ephemeral_pod(voter)) {
            if let Next::Wait = self.keep_service(voter) {
                return Next::Wait;
            }
            // The dry run. If the API server rejected the revision, the new member would get the old
            // one, and be replaced again.
            return match self.set_target_revision(voter) {
                Next::Idle => self.begin_replacement(voter, Replace::Ephemeral),
                next => next,
            };
        }
        let grows =
            |voter: &&MemberObject| self.facts.must_grow(voter) || self.facts.is_growing(voter);
        if voters.iter().any(grows) { Next::Wait } else { Next::Idle }
    }

    /// Continues the operation `GrowOffline`. The stage `start_again` creates the new Pod.
    pub(super) fn grow_offline(&mut self, name: &str) -> Next {
        let Some(object) = self.facts.object(name).filter(|object| self.is_voter(object)) else {
            return self.finish(Outcome::NotWanted);
        };
        if self.replaces_first() || self.facts.is_stopped(object) {
            return self.finish(Outcome::Preempted);
        }
        if self.facts.must_unmount(object) {
            if !self.may_stop(object) {
                return self.finish(Outcome::Preempted);
            }
            return match self.move_leader_off(object) {
                Next::Idle => self.delete_pod(object, Why::VolumeGrows),
                next => next,
            };
        }
        if self.facts.is_growing(object) {
            Next::Wait
        } else if self.facts.healthy(object) {
            self.finish(Outcome::Done)
        } else {
            self.wait_for(object)
        }
    }

    /// By the rules of a restart. Notes the reason if the quorum or the Service needs the voter.
    fn may_stop(&mut self, voter: &MemberObject) -> bool {
        let must_stay = self.facts.corrupt(voter)
            || self.facts.must_not_restart(voter)
            || self.facts.cannot_return(voter);
        if self.replaces_first() || must_stay || self.facts.is_stopped(voter) {
            return false;
        }
        if self.facts.healthy(voter) {
            matches!(self.may_restart(voter), Next::Idle)
        } else {
            self.facts.dead(voter) && self.quorum_can_spare(voter)
        }
    }

    /// The reason if the volumes are to shrink below what the data needs.
    fn too_small(&self) -> Option<WaitingOn> {
        let bytes = self.facts.observed.desired.storage.bytes;
        // A member holds a second copy while it receives a snapshot or is defragmented.
        let databases = self.facts.voter_objects().filter_map(answer);
        let largest = databases.map(|answer| answer.db_size).max();
        let needed = largest.unwrap_or_default().saturating_mul(2).saturating_add(LOG_BYTES);
        let shrinks = self.facts.voter_objects().any(|voter| self.facts.volume_shrinks(voter));
        (shrinks && bytes < needed).then_some(WaitingOn::VolumeTooSmall { bytes, needed })
    }

    /// Its Pod is outdated, or is the first one: after a reboot has emptied its memory, that one would
    /// bootstrap a second cluster next to the other voters.
    fn needs_new_ephemeral_pod(&self, voter: &MemberObject) -> bool {
        let bootstraps = pod(voter).is_some_and(|pod| pod.start == Start::New);
        self.facts.is_ephemeral()
            && (self.facts.outdated(voter) || bootstraps && self.facts.voters() > 1)
            && self.facts.may_have(voter, &self.revision())
    }
}
