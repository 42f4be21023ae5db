//! The prefix under which a key is counted.

/// A longer prefix would be an ID rather than a name; the key counts for a shorter one.
const PREFIX_BYTES_MAX: usize = 128;

/// The folder of all keys of Kubernetes.
pub const KUBERNETES: &str = "/registry/";

/// The folders of Kubernetes' own resource types.
const BUILT_IN: &str = "
    apiextensions.k8s.io/customresourcedefinitions apiregistration.k8s.io/apiservices
    certificatesigningrequests clusterrolebindings clusterroles configmaps controllerrevisions
    controllers cronjobs csidrivers csinodes csistoragecapacities daemonsets deployments deviceclasses
    endpointslices events flowschemas horizontalpodautoscalers ingress ingressclasses ipaddresses jobs
    leases limitranges masterleases minions mutatingwebhookconfigurations namespaces networkpolicies
    persistentvolumeclaims persistentvolumes poddisruptionbudgets pods podtemplates priorityclasses
    prioritylevelconfigurations ranges replicasets resourceclaims resourceclaimtemplates resourcequotas
    resourceslices rolebindings roles runtimeclasses secrets serviceaccounts servicecidrs
    services/endpoints services/specs statefulsets storageclasses validatingadmissionpolicies
    validatingadmissionpolicybindings validatingwebhookconfigurations volumeattachments";

/// The resource type of a key of Kubernetes, otherwise the first two folders. It ends with a slash,
/// or is empty.
pub fn of(key: &[u8]) -> &[u8] {
    let two = folders(key, 2);
    // Custom resources are below their API group, and two types share `services`.
    let is_deeper = two
        .strip_prefix(KUBERNETES.as_bytes())
        .is_some_and(|name| name.contains(&b'.') || name == b"services/");
    if is_deeper { folders(key, 3) } else { two }
}

/// The first `count` folders of a key, or as many as it has.
pub fn folders(key: &[u8], count: usize) -> &[u8] {
    let bytes = key.iter().enumerate().take(PREFIX_BYTES_MAX).skip(1);
    let last = bytes.filter(|(_, byte)| **byte == b'/').take(count).last();
    &key[..last.map_or(0, |(at, _)| at + 1)]
}

/// Whether a prefix of a report is a built-in resource type of Kubernetes, and so reveals no name that
/// a user has chosen. Other programs have keys below `/registry/` too.
pub fn is_kubernetes(prefix: &str) -> bool {
    let name = prefix.strip_prefix(KUBERNETES).and_then(|name| name.strip_suffix('/'));
    name.is_some_and(|name| BUILT_IN.split_whitespace().any(|known| known == name))
}

/// Whether a prefix is a resource type of Kubernetes, also a custom one. Each user of that cluster can
/// list these names.
pub fn is_resource_type(prefix: &str) -> bool {
    let name = prefix.strip_prefix(KUBERNETES).and_then(|name| name.strip_suffix('/'));
    let is_plain = |byte: u8| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'.' | b'-');
    let is_custom = |(group, plural): (&str, &str)| {
        group.contains('.') && group.bytes().chain(plural.bytes()).all(is_plain)
    };
    is_kubernetes(prefix) || name.and_then(|name| name.split_once('/')).is_some_and(is_custom)
}

/// The prefix in a report.
pub(crate) fn name(prefix: &[u8]) -> String {
    match prefix {
        [] => "(no prefix)".to_owned(),
        _ => readable::escape(prefix),
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_name_of_an_object_is_no_resource_type() {
        for (prefix, expected) in [
            ("/registry/pods/", true),
            ("/registry/a.io/things/", true),
            ("/registry/a.io/things/ns/", false),
            ("/registry/secrets/team/", false),
            ("/app/a.io/things/", false),
        ] {
            assert_eq!(super::is_resource_type(prefix), expected, "{prefix}");
        }
    }

    #[test]
    fn a_prefix_is_a_resource_type_or_two_folders() {
        for (key, prefix) in [
            ("/registry/pods/default/web", "/registry/pods/"),
            ("/registry/minions/node.example", "/registry/minions/"),
            ("/registry/services/specs/a/b", "/registry/services/specs/"),
            ("/registry/a.io/things/ns/b", "/registry/a.io/things/"),
            ("/app/users/7/name", "/app/users/"),
            ("app/7", "app/"),
            ("/plain", ""),
            ("", ""),
            (&format!("a/{}/b", "x".repeat(200)), "a/"),
        ] {
            assert_eq!(super::of(key.as_bytes()), prefix.as_bytes(), "{key}");
        }
    }
}
