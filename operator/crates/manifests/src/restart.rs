//! The annotations that show which requests to restart a Pod fulfils.
//!
//! A Pod records the requests that existed when it was created. So any new Pod fulfils them, and
//! neither a clock nor a further write is involved.

use std::collections::BTreeMap;

use crd::RESTART_ANNOTATION;

/// On a Pod: the request to restart all members that it fulfils.
pub const CLUSTER_RESTART_ANNOTATION: &str = "quorate.dev/cluster-restart";

/// On a Pod: the request to restart its member that it fulfils.
pub const MEMBER_RESTART_ANNOTATION: &str = "quorate.dev/member-restart";

type Annotations = BTreeMap<String, String>;

/// Whether a cluster or a member has a request that the Pod's annotation `mark` does not have.
pub fn awaits_restart(requester: &Annotations, pod: &Annotations, mark: &str) -> bool {
    request(requester).is_some_and(|request| pod.get(mark) != Some(request))
}

pub(crate) fn request(annotations: &Annotations) -> Option<&String> {
    annotations.get(RESTART_ANNOTATION).filter(|value| !value.is_empty())
}
