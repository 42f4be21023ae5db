//! The Services through which the clients follow a migration.

use std::ops::ControlFlow::{self, Break, Continue};

use super::super::{Next, Planner};
use crate::{Action, Migration, Side, Stage};

impl Planner<'_> {
    /// Routes clients back to the old side in a rollback, and when the new side has failed, also
    /// during a pause. It also repairs a selector that Helm has changed.
    pub(in crate::plan) fn services(&mut self) -> Next {
        let migration = self.facts.observed.migration.as_ref();
        let Some(migration) = migration.filter(|migration| migration.has_begun()) else {
            return Next::Idle;
        };
        let mut new_voters = self.facts.side_voters(migration.to).into_iter();
        let has_failed = new_voters.all(|voter| self.facts.is_dead(voter));
        let side = if has_failed || self.facts.rolls_back(migration) {
            migration.to.other()
        } else if migration.stage != Some(Stage::Reversible) {
            migration.to
        } else if migration.services.iter().any(|service| service.is_torn) {
            migration.to.other()
        } else {
            return Next::Idle;
        };
        match self.route(migration, side) {
            act @ Next::Act(_) => act,
            Next::Wait | Next::Idle => Next::Idle,
        }
    }

    /// Routes clients to the new side when it has joined. Learners serve no clients.
    pub(super) fn take_services(&mut self, migration: &Migration) -> ControlFlow<Next> {
        for service in &migration.services {
            if let Err(why) = &service.side {
                return Break(self.blocked(why));
            }
        }
        match self.route(migration, migration.to) {
            Next::Idle => Continue(()),
            next => Break(next),
        }
    }

    /// `Idle` if no Service selects the other side, or this one has no healthy voter.
    fn route(&mut self, migration: &Migration, to: Side) -> Next {
        let mut voters = self.facts.side_voters(to).into_iter();
        let serves = voters.any(|voter| self.facts.is_healthy(voter));
        let mut services = migration.services.iter();
        match services.find(|service| service.side == Ok(to.other()) || service.is_torn) {
            Some(service) if serves => {
                self.attempt(Action::RouteService { name: service.name.clone(), to })
            }
            _ => Next::Idle,
        }
    }
}
