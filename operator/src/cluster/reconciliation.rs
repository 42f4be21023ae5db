//! The state of one reconcile: the observations of a cluster, and the plan that follows from them.

use planner::{Observed, Plan};

use crate::cluster::objects::ClusterObjects;
use crate::cluster::responses::MemberResponses;

/// The objects and responses that one reconcile has read of a cluster, and the plan that follows from
/// them. Built once per plan and never changed; all later steps read it.
pub(crate) struct Reconciliation {
    pub objects: ClusterObjects,
    pub responses: MemberResponses,
    pub observed: Observed,
    pub plan: Plan,
}
