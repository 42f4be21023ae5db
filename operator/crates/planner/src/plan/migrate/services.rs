//! The Services through which the clients follow a migration.

use std::ops::ControlFlow::{self, Break, Continue};

use super::super::{Next, Planner};
use crate::facts::Route;
use crate::{Action, Migration, Service, Side, Stage};

impl Planner<'_> {
    /// Routes clients back to the old side in a rollback, and when the new side has failed or has
    /// other data, also during a pause. It also repairs a selector that Helm has changed.
    pub(in crate::plan) fn services(&mut self) -> Next {
        let migration = self.facts.observed.migration.as_ref();
        let Some(migration) = migration.filter(|migration| migration.has_begun()) else {
            return Next::Idle;
        };
        let mut new_voters = self.facts.side_voters(migration.to).into_iter();
        let has_failed = new_voters.all(|voter| self.facts.is_dead(voter));
        let is_torn = migration.services.iter().any(|service| service.is_torn);
        let to = if has_failed || self.facts.rolls_back(migration) {
            migration.to.other()
        } else if migration.stage != Some(Stage::Reversible) {
            migration.to
        } else if is_torn || self.facts.difference(migration).is_some() {
            migration.to.other()
        } else {
            return Next::Idle;
        };
        for service in migration.services.iter().filter(|service| service.has_to_move(to)) {
            if self.facts.route(migration, service, to) == Route::Open
                && let act @ Next::Act(_) = self.attempt(route(service, to))
            {
                return act;
            }
        }
        Next::Idle
    }

    /// Routes clients to the new side when it has joined.
    pub(super) fn take_services(&mut self, migration: &Migration) -> ControlFlow<Next> {
        let to = migration.to;
        for service in &migration.services {
            if let Err(why) = &service.side {
                return Break(self.blocked(why));
            }
        }
        for service in migration.services.iter().filter(|service| service.has_to_move(to)) {
            match self.facts.route(migration, service, to) {
                Route::Open => {
                    // A rollback would have to route it back.
                    if migration.stage == Some(Stage::Reversible)
                        && let Some(why) = self.facts.service_obstacle(migration, service)
                    {
                        return Break(self.blocked(why));
                    }
                    self.compared_for_clients(migration, true)?;
                    return Break(Next::Act(route(service, to)));
                }
                // The last learner is promoted only after the approval.
                Route::Early if !self.facts.is_approved(migration) => {}
                Route::Early | Route::Unready => return Break(self.no_ready_voter(service)),
                Route::Blocked(why) => return Break(self.blocked(why)),
            }
        }
        Continue(())
    }

    /// No member leaves in a rollback while a Service may still select it. The stage `services`
    /// routes them back as soon as it can.
    pub(super) fn services_are_back(&mut self, migration: &Migration) -> ControlFlow<Next> {
        let old = migration.to.other();
        for service in &migration.services {
            match &service.side {
                Err(why) if service.may_select_own => return Break(self.blocked(why)),
                Ok(side) if *side != old => {}
                _ => continue,
            }
            if let Route::Blocked(why) = self.facts.route(migration, service, old) {
                return Break(self.blocked(why));
            }
            self.all_voters_healthy()?;
            return Break(self.no_ready_voter(service));
        }
        Continue(())
    }

    fn no_ready_voter(&mut self, service: &Service) -> Next {
        self.migrating(format!(
            "the Service {} moves when the Pods that it would select are ready voters; if that \
             lasts, check their readiness probes",
            service.name
        ))
    }
}

fn route(service: &Service, to: Side) -> Action {
    Action::RouteService { name: service.name.clone(), to }
}
