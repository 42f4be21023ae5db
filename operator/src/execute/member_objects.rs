//! The actions that create, change and delete `QuorateMember` objects.

use crd::{MEMBER_FINALIZER, QuorateMember};
use kube::ResourceExt as _;
use serde_json::json;

use super::act::{Act, Done};
use super::error::Error;
use super::pods::try_pod;
use crate::cluster::objects::template_of;
use crate::kubernetes::requests::{posting, set_finalizer};

/// Creates the object of a member, or gives it the template of another revision.
pub(super) async fn ensure_member_object(
    act: &Act<'_>,
    name: &str,
    number: u64,
    seed: bool,
    revision: &str,
) -> Result<Done, Error> {
    let template = template_of(act.objects, revision)
        .ok_or_else(|| act.missing("no template has this revision"))?;
    match act.objects.member(name) {
        None => {
            let object = manifests::member_object(&act.objects.cluster, number, seed, template);
            match try_pod(act, &object).await? {
                Done::Yes => act.create(&object).await,
                stale => Ok(stale),
            }
        }
        Some(member) => {
            let mut member = member.as_ref().clone();
            member.spec.template = template;
            match try_pod(act, &member).await? {
                Done::Yes => {}
                stale => return Ok(stale),
            }
            let params = posting();
            match act.api::<QuorateMember>().replace(name, &params, &member).await {
                Ok(_) => Ok(Done::Yes),
                Err(error) => act.api_result(error),
            }
        }
    }
}

/// Sets or removes an annotation, unless a user has changed the object since it was read.
pub(super) async fn annotate_member(
    act: &Act<'_>,
    name: &str,
    annotation: &str,
    value: Option<&str>,
) -> Result<Done, Error> {
    let member = act.member(name)?;
    let patch = json!({"metadata": {
        "uid": member.uid(),
        "resourceVersion": member.resource_version(),
        "annotations": {annotation: value},
    }});
    act.patch::<QuorateMember>(name, &patch).await
}

/// The deletion comes before the removal of the finalizer, so that an operator that is killed
/// in between leaves an object that is marked for deletion.
pub(super) async fn delete_member(act: &Act<'_>, name: &str, uid: &str) -> Result<Done, Error> {
    let member = act.member(name)?;
    if member.metadata.deletion_timestamp.is_none()
        && let Done::Stale(why) = act.delete(act.objects.member(name), uid).await?
    {
        return Ok(Done::Stale(why));
    }
    // Read again: another client may have added a finalizer.
    let api = act.api::<QuorateMember>();
    let released = match api.get(name).await {
        Ok(now) if now.uid().as_deref() == Some(uid) => {
            set_finalizer(&api, &now, MEMBER_FINALIZER, false).await
        }
        Ok(_) => return Ok(Done::Stale(format!("{name} was deleted and created again"))),
        Err(error) => Err(error),
    };
    released.map_or_else(|error| act.api_result(error), |()| Ok(Done::Yes))
}
