//! Names, labels and annotations.

use std::collections::BTreeMap;

use crd::QuorateCluster;
use kube::ResourceExt;

pub const CLIENT_PORT: i32 = 2379;
pub const PEER_PORT: i32 = 2380;
/// Metrics and probes. The port is plain HTTP also if the other ports use TLS, because the kubelet has
/// no client certificate.
pub(crate) const METRICS_PORT: i32 = 2381;

pub const CONTAINER: &str = "quorate";
/// Mount path of a member's volume.
pub(crate) const VOLUME_PATH: &str = "/var/lib/quorate";
/// The data directory is below the mount, as a file system may have a `lost+found` there.
pub(crate) const DATA_DIR: &str = "/var/lib/quorate/data";
/// The audit log. It is not in the data directory, which a repair or a recovery replaces.
pub const AUDIT_LOG_PATH: &str = "/var/lib/quorate/audit/audit.log";
/// Mount path of the Secret with a member's certificate.
pub const TLS_PATH: &str = "/etc/quorate/tls";

/// Mount path of the key of `spec.auth.jwt`.
pub const JWT_PATH: &str = "/etc/quorate/jwt";
/// User and group of the container, as in the image.
pub const USER: i64 = 65532;

/// Label on every object of a cluster: the cluster's name.
pub const CLUSTER_LABEL: &str = "quorate.dev/cluster";
/// Label on every object of a member: the member's name.
pub const MEMBER_LABEL: &str = "quorate.dev/member";
/// Label on a Pod: `true` for a voter that is not about to be removed. The PodDisruptionBudget and
/// the client Service select these Pods.
pub const VOTER_LABEL: &str = "quorate.dev/voter";
/// Label on a Pod: the [`revision`](crate::revision()) from which it was created.
pub const REVISION_LABEL: &str = "quorate.dev/revision";
/// Label on every object of a cluster but its volume claims. GitOps tools delete objects with this
/// label that are not in their repository, and a claim has no owner that prevents that.
pub const INSTANCE_LABEL: &str = "app.kubernetes.io/instance";
/// Label on a volume claim: `true` if its member was removed. Such a volume is never used again.
pub const RELEASED_LABEL: &str = "quorate.dev/released";

/// Annotation on a Pod: how its member starts, `new`, `existing` or `recover`.
pub const START_ANNOTATION: &str = "quorate.dev/start";
/// Annotation on a Pod with TLS: the connections that its ports accept, see [`crd::Transport`].
pub const TRANSPORT_ANNOTATION: &str = "quorate.dev/transport";
/// Annotation on a Pod: the digest of the member list in its `--initial-cluster`
/// (docs/machines/membership.md).
pub const MEMBERSHIP_ANNOTATION: &str = "quorate.dev/membership";
/// Annotation on a volume claim, and on a Secret of cert-manager: UID of the cluster that it belongs to.
pub const CLUSTER_UID_ANNOTATION: &str = "quorate.dev/cluster-uid";
/// Annotation on a volume claim: the namespace in which its data was written.
pub const NAMESPACE_ANNOTATION: &str = "quorate.dev/namespace";
/// Annotation on a volume claim: the backup from which its cluster has started.
pub const RESTORED_FROM_ANNOTATION: &str = "quorate.dev/restored-from";

/// Annotations on a volume claim: the size in bytes and the class that the operator has requested.
/// The claim itself may have others, from a user or an admission webhook.
pub const SIZE_ANNOTATION: &str = "quorate.dev/size";
pub const CLASS_ANNOTATION: &str = "quorate.dev/class";
/// Annotation on a volume claim: when the operator last requested a larger size.
pub const RESIZED_ANNOTATION: &str = "quorate.dev/resized-at";
/// Annotations on a volume claim: the keys of the labels and of the annotations that it has from
/// `spec.storage`, separated by commas, so that those that leave the spec can be removed.
pub const SPEC_LABELS_ANNOTATION: &str = "quorate.dev/spec-labels";
pub const SPEC_ANNOTATIONS_ANNOTATION: &str = "quorate.dev/spec-annotations";

/// Value of `app.kubernetes.io/managed-by`.
pub const MANAGED_BY: &str = "quorate-operator";

/// `<cluster>-<number>`: the name of the member, its object, its Pod and its host.
pub fn member_name(cluster: &str, number: u64) -> String {
    format!("{cluster}-{number}")
}

/// The number in a member's name; `None` if [`member_name`] does not build this name for the
/// cluster.
pub fn member_number(cluster: &str, name: &str) -> Option<u64> {
    let number: u64 = name.strip_prefix(cluster)?.strip_prefix('-')?.parse().ok()?;
    (member_name(cluster, number) == name).then_some(number)
}

/// The name of the volume claim of a member.
pub fn volume_claim_name(member: &str) -> String {
    format!("data-{member}")
}

/// The member whose volume claim has this name.
pub fn member_of_volume_claim(name: &str) -> Option<&str> {
    name.strip_prefix("data-")
}

/// The headless Service for members.
pub fn peer_service_name(cluster: &str) -> String {
    format!("{cluster}-peers")
}

/// The Service for clients.
pub fn client_service_name(cluster: &str) -> String {
    cluster.to_owned()
}

/// The name of the disruption budget of a cluster.
pub fn budget_name(cluster: &str) -> String {
    cluster.to_owned()
}

/// The name of the network policy of a cluster.
pub(crate) fn network_policy_name(cluster: &str) -> String {
    cluster.to_owned()
}

/// The Secret with the certificate authority of a cluster.
pub fn authority_secret_name(cluster: &str) -> String {
    format!("{cluster}-ca")
}

/// The Secret with the certificate of the members, which their Pods mount.
pub fn server_secret_name(cluster: &str) -> String {
    format!("{cluster}-server")
}

/// The Secret with the certificate for clients.
pub fn client_secret_name(cluster: &str) -> String {
    format!("{cluster}-client")
}

/// The Secret with the certificate of the operator, whose user has the role root.
pub fn operator_secret_name(cluster: &str) -> String {
    format!("{cluster}-operator")
}

/// The Secret with the certificate of a user in `spec.auth.users`.
pub fn user_secret_name(cluster: &str, user: &str) -> String {
    let user = user.to_ascii_lowercase().replace(['_', '.', '@', ':'], "-");
    format!("{cluster}-user-{user}")
}

/// The Secret with the generated password of the user root.
pub fn root_secret_name(cluster: &str) -> String {
    format!("{cluster}-root")
}

/// The Secret with the password of root with which the operator has last logged in.
pub fn login_secret_name(cluster: &str) -> String {
    format!("{cluster}-root-applied")
}

/// `--initial-cluster-token`. It contains the UID, so that members of different clusters never join
/// each other, not even those of a deleted cluster of the same name.
pub fn cluster_token(cluster: &QuorateCluster) -> String {
    format!(
        "{}-{}-{}",
        cluster.namespace().unwrap_or_default(),
        cluster.name_any(),
        cluster.uid().unwrap_or_default()
    )
}

/// The selector of all Pods of a cluster, as text for the scale subresource.
pub fn selector_text(cluster: &str) -> String {
    format!("{CLUSTER_LABEL}={cluster}")
}

/// The selector of all Pods of a cluster.
pub fn selector(cluster: &str) -> BTreeMap<String, String> {
    [(CLUSTER_LABEL.to_owned(), cluster.to_owned())].into()
}

/// The selector of the Pods of voters.
pub fn voters(cluster: &str) -> BTreeMap<String, String> {
    let mut selector = selector(cluster);
    selector.insert(VOTER_LABEL.to_owned(), "true".to_owned());
    selector
}

/// Labels of every object of a cluster.
pub(crate) fn cluster_labels(cluster: &str) -> BTreeMap<String, String> {
    [
        ("app.kubernetes.io/name", "quorate"),
        (INSTANCE_LABEL, cluster),
        ("app.kubernetes.io/managed-by", MANAGED_BY),
        (CLUSTER_LABEL, cluster),
    ]
    .into_iter()
    .map(|(key, value)| (key.to_owned(), value.to_owned()))
    .collect()
}

/// Labels of every object of a member.
pub fn member_labels(cluster: &str, member: &str) -> BTreeMap<String, String> {
    let mut labels = cluster_labels(cluster);
    labels.insert("app.kubernetes.io/component".to_owned(), "member".to_owned());
    labels.insert(MEMBER_LABEL.to_owned(), member.to_owned());
    labels
}

/// The labels of a member's volume claim, by which the operator finds it.
pub fn volume_claim_labels(cluster: &str, member: &str) -> BTreeMap<String, String> {
    let mut labels = member_labels(cluster, member);
    labels.remove(INSTANCE_LABEL);
    labels
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_names_of_members_have_a_number() {
        assert_eq!(member_number("a", "a-0"), Some(0));
        assert_eq!(member_number("a", &member_name("a", u64::MAX)), Some(u64::MAX));
        for other in ["a", "a-", "a-01", "a-+1", "a-b-1", "b-1", "a1", "a-99999999999999999999"] {
            assert_eq!(member_number("a", other), None, "{other}");
        }
        assert_eq!(member_of_volume_claim(&volume_claim_name("a-3")), Some("a-3"));
    }
}
