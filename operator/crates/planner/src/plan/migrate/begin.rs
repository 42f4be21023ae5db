//! The stages before a migration has begun, and after the operator's last member has left.

use std::ops::ControlFlow::{Break, Continue};

use super::super::{Next, Planner};
use crate::{Action, Check, Migration, Part, Side, Stage, Until, WaitingOn};

impl Planner<'_> {
    /// Takes the place of the bootstrap: a cluster that is to join a source never starts empty.
    pub(in crate::plan) fn examine_source(&mut self) -> Next {
        let Some(migration) = &self.facts.observed.migration else {
            return Next::Idle;
        };
        if migration.rollback && migration.stage == Some(Stage::Replaced) {
            self.too_late_to_roll_back();
        }
        self.note_removed_by_others();
        match (migration.to, migration.stage) {
            (Side::Etcd, Some(Stage::Replaced)) => return self.wait(WaitingOn::HandedOver),
            (Side::Etcd, _) => return Next::Idle,
            _ => {}
        }
        let is_over = migration.has_begun() || migration.rollback;
        let is_obsolete = match migration.check {
            Check::Absent => false,
            Check::Outdated => true,
            _ => is_over,
        };
        if is_obsolete && let act @ Next::Act(_) = self.attempt(Action::DeleteCheck) {
            return act;
        }
        if migration.has_begun() {
            return Next::Idle;
        }
        if migration.rollback {
            return self.wait(WaitingOn::HandedOver);
        }
        // After a rollback, the claims are those of this migration.
        if migration.stage.is_none() {
            if self.facts.observed.kept_volumes.is_none() {
                return self.unreadable(&self.facts.observed.desired.cluster, Part::KeptVolumes);
            }
            if let Some(data) = self.facts.data_before_migration() {
                return self.wait(WaitingOn::ExistingData(data));
            }
        }
        match &migration.check {
            Check::Absent => Next::Act(Action::StartCheck),
            Check::Outdated => Next::Wait,
            Check::Running(state) => self.migrating(format!("checking the source: {state}")),
            Check::Failed(why) => self.blocked(why),
            Check::Passed => self.begin_migration(migration),
        }
    }

    /// Only the first plan after the removal knows the member's role, so no action may precede this.
    fn note_removed_by_others(&mut self) {
        if self.facts.moving().is_none() || self.facts.membership.is_none() {
            return;
        }
        let leaving = self.facts.operation().and_then(|operation| operation.kind.leaving());
        for object in self.facts.objects.clone() {
            let is_gone = object.last_role.is_some() && self.facts.member_of(object).is_none();
            if is_gone && leaving != Some(&object.name) {
                let member = object.name.clone();
                self.note(WaitingOn::RemovedByOthers { member });
            }
        }
    }

    /// The last stage: a hand-over begins when the cluster matches its spec, so that its members
    /// accept those of etcd.
    pub(in crate::plan) fn begin_hand_over(&mut self) -> Next {
        let Some(migration) = &self.facts.observed.migration else {
            return Next::Idle;
        };
        let is_due = migration.to == Side::Etcd && !migration.has_begun() && !migration.rollback;
        let is_settled = self.waiting.iter().all(WaitingOn::is_note) && !self.differs();
        let is_dry_run =
            migration.until == Until::Checked && self.facts.obstacles(migration).is_empty();
        if !is_due || !is_settled || is_dry_run {
            return Next::Idle;
        }
        self.begin_migration(migration)
    }

    fn begin_migration(&mut self, migration: &Migration) -> Next {
        if let Break(blocked) = self.no_obstacle(migration) {
            return blocked;
        }
        if self.facts.membership.is_none() {
            return self.blocked(
                "the check has passed, but the operator cannot read the members of the source; check \
                 that it still runs, and that NetworkPolicies let the operator reach its client port",
            );
        }
        if migration.until == Until::Checked {
            return self.approval(
                "the check has passed, and nothing was changed; to let the members join, set \
                 spec.migration.until to Joined",
            );
        }
        match self.may_continue(migration) {
            Continue(()) => Next::Act(Action::RecordMigration(Stage::Reversible)),
            Break(next) => next,
        }
    }
}
