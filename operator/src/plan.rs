//! The step that plans: builds the planner's input, calls the planner, and checks its plan.

use manifests::HostTemplate;
use planner::{Observed, Plan};

use crate::clock::now_ms;
use crate::cluster::memory::Memory;
use crate::cluster::objects::ClusterObjects;
use crate::cluster::reconciliation::Reconciliation;
use crate::cluster::responses::MemberResponses;
use crate::context::Scope;
use crate::error::{Error, MEMBER_OBJECTS_MAX};
use crate::observe::desired::policy;
use crate::observe::{self, default_image};
use crate::status::writer::write_why_stopped;

/// Only the operator creates QuorateMember objects. A user with the permission to create them could
/// otherwise keep the operator busy with one cluster.
pub(crate) async fn refuse_too_many_members(
    scope: &Scope<'_>,
    objects: &ClusterObjects,
) -> Result<(), Error> {
    let found = objects.members.len();
    if found <= MEMBER_OBJECTS_MAX {
        return Ok(());
    }
    let error = Error::TooManyMembers(found);
    write_why_stopped(scope, objects, &error).await;
    Err(error)
}

/// Plans. If that is not possible, the status shows the reason.
pub(crate) async fn plan(
    scope: &Scope<'_>,
    mut objects: ClusterObjects,
    responses: MemberResponses,
) -> Result<Reconciliation, Error> {
    default_image::mark_outdated(&mut objects, &scope.context.settings);
    let template = &scope.context.settings.member_host;
    let planned = scope.with_cache(|cache| {
        checked_plan(&objects, &responses, &mut cache.memory, template, now_ms())
    });
    match planned {
        Ok((observed, plan)) => Ok(Reconciliation { objects, responses, observed, plan }),
        Err(error) => {
            write_why_stopped(scope, &objects, &error).await;
            Err(error)
        }
    }
}

/// Plans, and checks the plan.
pub(crate) fn checked_plan(
    objects: &ClusterObjects,
    responses: &MemberResponses,
    memory: &mut Memory,
    template: &HostTemplate,
    now_ms: u64,
) -> Result<(Observed, Plan), Error> {
    let observed = observe::observed(objects, responses, memory, template, now_ms)?;
    let policy = policy(&objects.cluster);
    let plan = planner::plan(&observed, &policy);
    planner::check(&observed, &policy, &plan).map_err(Error::UnsafePlan)?;
    Ok((observed, plan))
}
