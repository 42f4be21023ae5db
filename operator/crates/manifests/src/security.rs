//! The security contexts of Pods: the Pod Security Standard `restricted`, and the user.

use std::collections::BTreeMap;

use crd::PodTemplate;
use k8s_openapi::DeepMerge as _;
use k8s_openapi::api::core::v1::{
    Capabilities, PodSecurityContext, SeccompProfile, SecurityContext,
};

use crate::names::USER;

/// Annotations of a namespace on OpenShift: the IDs that its Pods may use.
const USER_RANGE: &str = "openshift.io/sa.scc.uid-range";
const GROUP_RANGES: &str = "openshift.io/sa.scc.supplemental-groups";

/// The IDs with which Pods run, unless the spec has others. By default those of the image.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PodUser {
    pub user: i64,
    pub group: i64,
}

impl Default for PodUser {
    fn default() -> Self {
        Self { user: USER, group: USER }
    }
}

impl PodUser {
    /// The IDs for a namespace with these annotations: the first ones of its ranges, which OpenShift
    /// would also assign. A range is `FIRST/COUNT` or `FIRST-LAST`.
    pub fn of_namespace(annotations: &BTreeMap<String, String>) -> Self {
        let first = |key: &str| -> Option<i64> {
            annotations.get(key)?.split(['/', '-']).next()?.parse().ok()
        };
        let user = first(USER_RANGE).filter(|id| *id > 0).unwrap_or(USER);
        let group = first(GROUP_RANGES).unwrap_or(user);
        Self { user, group }
    }
}

pub(crate) fn pod_security(ids: PodUser, overrides: &PodTemplate) -> PodSecurityContext {
    let mut context = PodSecurityContext {
        run_as_non_root: Some(true),
        run_as_user: Some(ids.user),
        run_as_group: Some(ids.group),
        fs_group: Some(ids.group),
        // Otherwise the kubelet changes the owner of all files of a large volume at every start.
        fs_group_change_policy: Some("OnRootMismatch".to_owned()),
        seccomp_profile: Some(SeccompProfile {
            type_: "RuntimeDefault".to_owned(),
            ..SeccompProfile::default()
        }),
        ..PodSecurityContext::default()
    };
    context.merge_from(overrides.security_context.clone().unwrap_or_default());
    context
}

/// For containers with Quorate's image.
pub(crate) fn container_security(overrides: &PodTemplate) -> SecurityContext {
    let of_pod = overrides.security_context.as_ref();
    let mut context = SecurityContext {
        read_only_root_filesystem: Some(true),
        run_as_non_root: of_pod.and_then(|pod| pod.run_as_non_root).or(Some(true)),
        ..restricted()
    };
    context.merge_from(overrides.container_security_context.clone().unwrap_or_default());
    context
}

/// For the container that changes the owner of files. It meets the standard `baseline`.
pub(crate) fn owner_security() -> SecurityContext {
    let mut context = SecurityContext {
        run_as_user: Some(0),
        run_as_non_root: Some(false),
        read_only_root_filesystem: Some(true),
        ..restricted()
    };
    context.capabilities.get_or_insert_default().add =
        Some(vec!["CHOWN".to_owned(), "DAC_OVERRIDE".to_owned()]);
    context
}

/// The settings that the standard requires of every container.
pub(crate) fn restricted() -> SecurityContext {
    SecurityContext {
        allow_privilege_escalation: Some(false),
        capabilities: Some(Capabilities {
            drop: Some(vec!["ALL".to_owned()]),
            ..Capabilities::default()
        }),
        ..SecurityContext::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pods_get_the_first_ids_of_their_namespace() {
        for (users, groups, user, group) in [
            ("1000650000/10000", "5000/10,7000/10", 1_000_650_000, 5000),
            ("2000-2999", "", 2000, 2000),
            ("0/10", "", USER, USER),
            ("many", "-1", USER, USER),
        ] {
            let annotations = [(USER_RANGE, users), (GROUP_RANGES, groups)];
            let annotations = annotations.map(|(key, value)| (key.to_owned(), value.to_owned()));
            assert_eq!(PodUser::of_namespace(&annotations.into()), PodUser { user, group });
        }
    }
}
