//! The reasons why a spec does not fit the members of etcd, which `quorate migrate check` cannot see.

use api::etcdserverpb as pb;
use crd::{Migration, QuorateCluster, url_host};
use k8s_openapi::api::core::v1::Service;
use kube::ResourceExt as _;

use crate::cluster::migration::{CheckReport, hosts};
use crate::cluster::objects::ClusterObjects;

/// The default of `--quota-backend-bytes`.
const QUOTA_BYTES_DEFAULT: i64 = 2 << 30;

/// The files of the log with the default settings.
const LOG_BYTES: i64 = 500_000_000;

const RIVAL: &str = "the source belongs to another QuorateCluster, or another one is joining it; \
    roll that migration back, or delete this cluster";

/// For a source that has passed its check, and its members.
pub(super) fn of_source(
    objects: &ClusterObjects,
    report: &CheckReport,
    members: &[pb::Member],
) -> Vec<String> {
    let cluster = &objects.cluster;
    let mut found = Vec::new();
    let spec = &cluster.spec;
    let mut add = |holds: bool, text: &str| {
        found.extend(holds.then(|| text.to_owned()));
    };
    add(members.iter().any(is_of_an_operator), RIVAL);

    let sets_token =
        spec.options.extra_args.iter().any(|argument| argument.0.starts_with("--auth-token=jwt"));
    let has_jwt = spec.auth.jwt.is_some() || sets_token;
    add(
        report.has_auth && !spec.auth.enabled,
        "auth is enabled in the source; set spec.auth.enabled",
    );
    add(
        !report.has_auth && spec.auth.enabled,
        "auth is not enabled in the source, so spec.auth.enabled would lock its clients out; set it \
         after the migration",
    );
    add(
        report.has_jwt == Some(true) && !has_jwt,
        "the source issues JSON Web Tokens; set spec.auth.jwt to the Secret with its key",
    );
    add(
        report.has_jwt == Some(false) && has_jwt,
        "the source issues simple tokens; set spec.auth.jwt only after the migration",
    );

    let quota = spec.options.quota_backend_bytes.as_ref();
    let quota = quota.and_then(|quota| quota.as_bytes().ok()).unwrap_or(QUOTA_BYTES_DEFAULT);
    let size = report.database_bytes.unwrap_or(0);
    let needed = report.quota_bytes.unwrap_or(0);
    add(
        quota < needed.max(size),
        &format!(
            "a member with a lower quota than the source would stop the writes of all; set \
             spec.options.quotaBackendBytes to at least {}",
            needed.max(size)
        ),
    );
    let needed = size.saturating_add(LOG_BYTES);
    add(
        spec.storage.size.as_bytes().is_ok_and(|bytes| bytes < needed),
        &format!("the database and the log need {needed} bytes; raise spec.storage.size"),
    );

    let set = cluster.migration_source().and_then(|source| source.stateful_set_name.as_ref());
    match (set, &objects.migration.stateful_set) {
        (_, Some(Err(why))) => add(true, why),
        (Some(set), Some(Ok(scale))) => {
            let is_its_pod = |member: &pb::Member| {
                member.peer_urls.iter().all(|url| is_pod(objects, set, &member.name, url))
            };
            let has_all = scale.iter().any(|scale| scale.replicas as usize == members.len());
            add(!has_all || !members.iter().all(is_its_pod), &other_stateful_set(set));
        }
        _ => {}
    }
    let namespace = cluster.namespace().unwrap_or_default();
    let mut peer_urls = members.iter().flat_map(|member| &member.peer_urls);
    add(
        !objects.migration.services.is_empty()
            && peer_urls.any(|url| hosts::is_in_other_namespace(url, &namespace)),
        "the source runs in another namespace, so no Service of this one selects it; correct \
         spec.migration.from.endpoints, or remove spec.migration.services",
    );
    add(
        report.has_client_tls == Some(true) && !spec.tls.enabled,
        "clients can connect to the source with TLS, which the members would not serve; set spec.tls \
         to certificates of the authority that they trust",
    );
    let services = spec.migration.iter().flat_map(|migration| &migration.services);
    for service in services.filter(|_| spec.tls.enabled && report.has_client_tls != Some(false)) {
        let mut names = spec.tls.extra_names.iter();
        add(
            !names.any(|name| name.split('.').next() == Some(service)),
            &format!(
                "clients verify the name of the Service {service}; add the names that they use, such \
                 as {service}.{namespace}.svc, to spec.tls.extraNames, and to a certificate of your own"
            ),
        );
    }
    let urls = members.iter().flat_map(|member| &member.peer_urls);
    let names = members.iter().map(|member| &member.name);
    found.extend(of_members(cluster, names, urls));
    found
}

/// Whether a member can be a Pod of this StatefulSet in the cluster's namespace.
pub(super) fn is_pod(objects: &ClusterObjects, set: &str, name: &str, peer_url: &str) -> bool {
    let namespace = objects.cluster.namespace().unwrap_or_default();
    manifests::member_number(set, name).is_some()
        && !hosts::is_in_other_namespace(peer_url, &namespace)
}

pub(super) fn other_stateful_set(name: &str) -> String {
    format!(
        "the members of the source are not the Pods of a StatefulSet {name} in this namespace; \
         correct spec.migration.from.statefulSetName"
    )
}

/// A Service that the operator takes over must be one of the source's StatefulSet.
pub(super) fn of_service(objects: &ClusterObjects, service: &Service) -> Result<(), String> {
    let Some(Ok(Some(set))) = &objects.migration.stateful_set else {
        return Ok(());
    };
    let selector = manifests::migration::former_selector(service);
    let shared = selector.iter().filter(|(key, _)| set.labels.contains_key(*key));
    let agreement: Vec<bool> = shared.map(|(key, value)| set.labels[key] == *value).collect();
    if !agreement.contains(&false) {
        return Ok(());
    }
    Err(format!(
        "the Service {} does not select the Pods of the source's StatefulSet; correct \
         spec.migration.services or from.statefulSetName",
        service.name_any()
    ))
}

/// For a member of the list `all` that does not answer the operator.
pub(super) fn of_silent_member(
    objects: &ClusterObjects,
    member: &pb::Member,
    all: &[pb::Member],
) -> String {
    let is_own = |url: &&String| {
        all.iter().all(|other| other.id == member.id || !other.client_urls.contains(url))
    };
    let own: Vec<&String> = member.client_urls.iter().filter(is_own).collect();
    let next_step = match own.first() {
        None => "list an endpoint for each member in spec.migration.from.endpoints".to_owned(),
        Some(first) if own.iter().all(|url| objects.etcd_url(url).is_none()) => {
            objects.etcd_url_hint(first)
        }
        Some(_) => "check that it runs and that NetworkPolicies admit the operator".to_owned(),
    };
    format!(
        "the operator does not reach the member {} at {}; {next_step}",
        member.name,
        member.client_urls.join(", "),
    )
}

pub(super) fn of_hosts<'a>(
    objects: &ClusterObjects,
    urls: impl Iterator<Item = &'a String>,
) -> Vec<String> {
    let refused = urls.filter(|url| objects.etcd_url(url).is_none());
    let text = |url: &String| {
        format!("the operator may not connect to {url}: {}", objects.etcd_url_hint(url))
    };
    refused.map(text).collect()
}

/// For the members that are to take a cluster over.
pub(super) fn of_destination(objects: &ClusterObjects, migration: &Migration) -> Vec<String> {
    let cluster = &objects.cluster;
    let members: Vec<_> = migration.to.iter().flat_map(|to| &to.members).collect();
    let urls = members.iter().map(|member| &member.peer_url);
    let mut found = of_hosts(objects, urls.clone());
    found.extend(of_members(cluster, members.iter().map(|member| &member.name), urls));
    let repeats = members.iter().enumerate().any(|(at, member)| {
        let mut earlier = members[..at].iter();
        earlier.any(|other| other.name == member.name || other.peer_url == member.peer_url)
    });
    found.extend(repeats.then(|| {
        "two members in spec.migration.to have the same name or peer URL; correct one".to_owned()
    }));
    let tls = &cluster.spec.tls;
    let is_plain = members.iter().any(|member| member.peer_url.starts_with("http:"));
    found.extend((tls.enabled && is_plain).then(|| {
        "the members use TLS between them; give the members in spec.migration.to peer URLs with https"
            .to_owned()
    }));
    found
}

fn of_members<'a>(
    cluster: &QuorateCluster,
    mut names: impl Iterator<Item = &'a String>,
    urls: impl Iterator<Item = &'a String> + Clone,
) -> Vec<String> {
    let own = cluster.name_any();
    let tls = &cluster.spec.tls;
    let has = |scheme: &str| urls.clone().any(|url| url.starts_with(scheme));
    let from_source = cluster.migration_source().is_some();
    let problems = [
        (
            names.any(|name| manifests::member_number(&own, name).is_some()),
            "a member of etcd has a name that the operator gives to its own; choose other names for the \
             QuorateCluster or for those members",
        ),
        (
            has("https:") && !tls.enabled,
            "the members of etcd use TLS between them; set spec.tls to certificates that they trust",
        ),
        (
            from_source && has("http:") && tls.enabled && !tls.allow_plaintext,
            "the members of etcd use no TLS between them; set spec.tls.allowPlaintext until the \
             migration is complete",
        ),
    ];
    let problems = problems.into_iter().filter(|(holds, _)| *holds);
    problems.map(|(_, text)| text.to_owned()).collect()
}

/// Whether the member has the name and the host of a `QuorateMember`, perhaps of another operator.
fn is_of_an_operator(member: &pb::Member) -> bool {
    let Some((cluster, _)) = member.name.rsplit_once('-') else {
        return false;
    };
    let start = format!("{}.{}.", member.name, manifests::peer_service_name(cluster));
    member.peer_urls.iter().any(|url| url_host(url).starts_with(&start))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use serde_json::{Value, json};

    use super::*;
    use crate::fixtures::Fixture;

    fn obstacles(change: &Value, report: &CheckReport, name: &str, url: &str) -> Vec<String> {
        let mut spec = json!({"version": "0.1.0", "storage": {"size": "1Gi"},
            "migration": {"from": {"endpoints": ["http://etcd:2379"]}, "services": ["etcd"]}});
        spec.as_object_mut().unwrap().extend(change.as_object().unwrap().clone());
        let mut objects = Fixture::settled().objects;
        Arc::make_mut(&mut objects.cluster).spec = serde_json::from_value(spec).unwrap();
        let member = pb::Member {
            name: name.to_owned(),
            peer_urls: vec![url.to_owned()],
            ..pb::Member::default()
        };
        of_source(&objects, report, &[member])
    }

    #[test]
    fn a_stateful_set_and_a_service_must_be_those_of_the_source() {
        let mut objects = Fixture::settled().objects;
        let url = |namespace| format!("http://etcd-0.etcd.{namespace}.svc:2380");
        let own = url(objects.cluster.namespace().unwrap());
        assert!(is_pod(&objects, "etcd", "etcd-0", &own));
        assert!(!is_pod(&objects, "postgres", "etcd-0", &own));
        assert!(!is_pod(&objects, "etcd", "etcd-0", &url("other".into())));

        let labels = [("app".to_owned(), "etcd".to_owned())].into();
        let scale = crate::cluster::migration::Scale { replicas: 1, labels };
        objects.migration.stateful_set = Some(Ok(Some(scale)));
        let service =
            |app| serde_json::from_value(json!({"spec": {"selector": {"app": app}}})).unwrap();
        assert_eq!(of_service(&objects, &service("etcd")), Ok(()));
        assert!(of_service(&objects, &service("postgres")).is_err());
    }

    #[test]
    fn a_spec_that_does_not_fit_the_source_has_one_obstacle_that_names_the_field() {
        let fits = CheckReport::default;
        let plain = "http://etcd-0:2380";
        let secure = "https://etcd-0:2380";
        assert_eq!(obstacles(&json!({}), &fits(), "etcd-0", plain), [""; 0]);
        let tls = json!({"tls": {"enabled": true, "extraNames": ["etcd.n.svc"]}});
        assert_eq!(obstacles(&tls, &fits(), "etcd-0", secure), [""; 0]);
        let clients = |has_tls| CheckReport { has_client_tls: Some(has_tls), ..fits() };
        let unnamed = json!({"tls": {"enabled": true, "allowPlaintext": true}});
        assert_eq!(obstacles(&unnamed, &clients(false), "etcd-0", secure), [""; 0]);
        let jwt = json!({"auth": {"jwt": {"secretName": "a", "secretKey": "b"}}});
        let tokens = |has_jwt| CheckReport { has_jwt: Some(has_jwt), ..fits() };
        let none = json!({});
        #[rustfmt::skip]
        let cases = [
            (&none, CheckReport { has_auth: true, ..fits() }, "etcd-0", plain, "auth.enabled"),
            (&json!({"auth": {"enabled": true}}), fits(), "etcd-0", plain, "lock its clients out"),
            (&none, tokens(true), "etcd-0", plain, "JSON Web Tokens"),
            (&jwt, tokens(false), "etcd-0", plain, "simple tokens"),
            (&none, CheckReport { quota_bytes: Some(8 << 30), ..fits() }, "etcd-0", plain, "at least 8589934592"),
            (&none, CheckReport { database_bytes: Some(1 << 30), ..fits() }, "etcd-0", plain, "storage.size"),
            (&none, fits(), "a-7", plain, "other names"),
            (&none, fits(), "etcd-0", secure, "set spec.tls to"),
            (&none, clients(true), "etcd-0", plain, "would not serve"),
            (&tls, fits(), "etcd-0", plain, "allowPlaintext"),
            (&json!({"tls": {"enabled": true}}), fits(), "etcd-0", secure, "extraNames"),
            (&none, fits(), "b-0", "http://b-0.b-peers.other.svc:2380", "another QuorateCluster"),
        ];
        for (change, report, name, url, text) in cases {
            let found = obstacles(change, &report, name, url);
            assert!(found.len() == 1 && found[0].contains(text), "{text}: {found:?}");
        }
    }
}
