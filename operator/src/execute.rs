//! Executes one action, conditional on the objects that the plan is based on.
//!
//! | action | fails if |
//! |---|---|
//! | a record in the cluster's status | the object has another resource version (`status/writer.rs`) |
//! | create | the object exists; an object of another owner is not changed |
//! | change, delete | the object has another UID or resource version |
//! | membership call | the member list has another digest |
//!
//! Every action may be repeated. On a conflict the result is [`Done::Stale`], and the cluster is
//! reconciled again.

mod act;
mod client_service;
mod dispatch;
mod error;
mod member_objects;
mod migration;
mod pods;

use std::time::Duration;

use crd::QuorateClusterStatus;
use kube::runtime::events::EventType;
use planner::WaitingOn;

use self::act::{Clients, Done};
use self::dispatch::dispatch;
use crate::clock::now_ms;
use crate::cluster::objects::template_of;
use crate::cluster::reconciliation::Reconciliation;
use crate::cluster::records;
use crate::context::Scope;
use crate::context::certificate_cache::read_interval;
use crate::error::{Error, within};
use crate::intervals::{AFTER_ACTION, AT_REST, WAITING};
use crate::kubernetes::queue::Action;
use crate::status::cluster::waits_only_for_auth;
use crate::status::events::{ClusterEvent, publish};
use crate::status::recovery_order::remove_done_order;

/// No action removes anything if the members' responses are older.
const RESPONSES_MAX_AGE: Duration = Duration::from_secs(5);

/// If the action is a record, writes it into `status` and returns true. The write of the status
/// then executes it.
pub(crate) fn record_action(status: &mut QuorateClusterStatus, current: &Reconciliation) -> bool {
    if let Some(planner::Action::RecordMigration(stage)) = &current.plan.action {
        return crate::status::migration::record(status, *stage, current);
    }
    let template = |revision: &str| template_of(&current.objects, revision);
    let action = current.plan.action.as_ref();
    action.is_some_and(|action| records::write(status, action, template, current.observed.now_ms))
}

/// Executes the action of the plan, if it has one, and returns when to reconcile again.
///
/// `recorded`: the action was a record in the status, which now has this resource version.
pub(crate) async fn execute(
    scope: &Scope<'_>,
    current: &Reconciliation,
    recorded: Option<&String>,
) -> Result<Action, Error> {
    let context = scope.context;
    let plan = &current.plan;
    let Some(action) = &plan.action else {
        // A dry run, a halted rollout and a cluster that was handed over wait only for a user.
        let is_final = |reason: &WaitingOn| match reason {
            WaitingOn::AwaitingApproval { .. } => current.objects.awaits_source(),
            WaitingOn::RolloutHalted { .. } | WaitingOn::NewerMember { .. } => true,
            reason => reason.is_note() || *reason == WaitingOn::HandedOver,
        };
        let idle = plan.waiting.iter().all(is_final) && plan.summary.operation.is_none();
        let idle = idle && !waits_only_for_auth(current);
        // With short lifetimes, a step in the change of an authority could miss the expiry.
        let renewal = read_interval(&current.objects.cluster, 0);
        let at_rest = renewal.clamp(WAITING, AT_REST);
        return Ok(Action::poll(if idle { at_rest } else { WAITING }, at_rest));
    };
    if let Some(version) = recorded {
        tracing::info!(cluster = %scope.key, act = %action, "recorded");
        context.http_state.metrics.act(action.name());
        remove_done_order(scope, &current.objects, action, version).await;
        return Ok(Action::requeue(AFTER_ACTION));
    }
    if !context.leadership.may_act() {
        return Err(Error::NotLeading);
    }
    attempt(scope, current, action).await
}

/// Sends the requests of an action, and keeps the result for the next plan.
async fn attempt(
    scope: &Scope<'_>,
    current: &Reconciliation,
    action: &planner::Action,
) -> Result<Action, Error> {
    let context = scope.context;
    let members = scope.members().and_etcd(&current.responses.etcd_urls);
    let clients =
        Clients { client: &context.client, members: &members, settings: &context.settings };
    if action.is_removal() && current.responses.is_older_than(RESPONSES_MAX_AGE) {
        tracing::info!(cluster = %scope.key, act = %action, "postponed, because the responses of the members are too old");
        return Ok(Action::requeue(AFTER_ACTION));
    }
    tracing::info!(cluster = %scope.key, act = %action, "acting");
    let work = dispatch(clients, current, action);
    let done = if action.takes_long() { work.await } else { within(action.name(), work).await };
    match done {
        Ok(Done::Yes) => {
            context.http_state.metrics.act(action.name());
            scope.with_cache(|cache| cache.memory.done(action, now_ms()));
            if action.calls_member() || action.changes_source() {
                let event = ClusterEvent {
                    kind: EventType::Normal,
                    reason: action.name().to_owned(),
                    note: action.to_string(),
                    action: "Act".to_owned(),
                };
                publish(scope, &current.objects, event).await;
            }
        }
        Ok(Done::Stale(why)) => {
            tracing::info!(cluster = %scope.key, act = %action, why, "the objects have changed since they were read");
            scope.with_cache(|cache| {
                cache.memory.conflict(action, why, now_ms());
            });
        }
        Ok(Done::Differs(why)) => {
            tracing::error!(cluster = %scope.key, why, "the data of the members differs");
            let generation = current.objects.cluster.metadata.generation;
            scope.with_cache(|cache| cache.memory.differs(action, why, generation, now_ms()));
        }
        // The next plan takes the failure into account: it continues with what does not depend
        // on this action, and retries it after a growing delay.
        Err(error) => {
            context.http_state.metrics.failure();
            tracing::warn!(cluster = %scope.key, %error, "the action failed");
            let why = error.why();
            let rejected = error.rejects_pod();
            scope.with_cache(|cache| {
                // The action may have taken minutes.
                cache.memory.failed(action, why, rejected, now_ms());
            });
        }
    }
    Ok(Action::requeue(AFTER_ACTION))
}
