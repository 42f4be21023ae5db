//! What a migration must not leave to the Helm release of its source: Helm deletes a chart's objects
//! with the chart, and an upgrade or a sync writes them again.

use std::collections::BTreeMap;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::ResourceExt as _;

use crate::cluster::objects::ClusterObjects;

/// The labels with the tool, the release and the chart; older charts have the second of each. Unlike
/// Helm's annotations, they are also in the output of `helm template`.
const TOOL: [&str; 2] = ["app.kubernetes.io/managed-by", "heritage"];
const RELEASE: [&str; 2] = ["app.kubernetes.io/instance", "release"];
const CHART: [&str; 2] = ["app.kubernetes.io/name", "app"];

const POLICY_ANNOTATION: &str = "helm.sh/resource-policy";

/// One for each Secret of the source's chart that the spec names.
pub(super) fn obstacles(objects: &ClusterObjects) -> Vec<String> {
    let source = objects.source_labels();
    let secrets = objects.migration.surroundings.secrets.iter();
    let found = secrets.filter_map(|(field, secret)| {
        let release = release_of(secret)?;
        let chart = label(secret.labels.as_ref()?, CHART);
        // Another chart of the release stays when that of the source is disabled.
        let is_of_source = label(&source, RELEASE) == Some(release)
            && chart.is_none_or(|chart| label(&source, CHART) == Some(chart));
        is_of_source.then(|| {
            format!(
                "{field} names the Secret {} of the Helm release {release}, which a sync can change \
                 and which is deleted with the source; copy its data to a Secret without its labels, \
                 and name that",
                secret.name.as_deref().unwrap_or_default()
            )
        })
    });
    found.collect()
}

/// One for each Service that is to follow the members, and that Helm would delete.
pub(super) fn warnings(objects: &ClusterObjects) -> Vec<String> {
    let services = objects.migration.services.iter();
    let found = services.filter_map(|(name, service)| {
        let service = service.as_ref().ok()?.as_ref()?;
        let release = release_of(&service.metadata)?;
        let is_kept = service.annotations().get(POLICY_ANNOTATION).is_some_and(|text| text == "keep");
        (!is_kept).then(|| {
            format!(
                "the Service {name} belongs to the Helm release {release}, and selects no Pod after its \
                 next upgrade; annotate it with {POLICY_ANNOTATION}=keep and take it out of the chart, \
                 as in docs/migrate/from-helm.md"
            )
        })
    });
    found.collect()
}

fn release_of(object: &ObjectMeta) -> Option<&str> {
    let labels = object.labels.as_ref()?;
    label(labels, RELEASE).filter(|_| label(labels, TOOL) == Some("Helm"))
}

fn label<'a>(labels: &'a BTreeMap<String, String>, keys: [&str; 2]) -> Option<&'a str> {
    keys.into_iter().find_map(|key| labels.get(key)).map(String::as_str)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::fixtures::Fixture;

    #[test]
    fn only_a_secret_of_the_chart_of_the_source_is_an_obstacle() {
        let of = |release: &str, chart: &str| json!({TOOL[0]: "Helm", RELEASE[0]: release, CHART[0]: chart});
        let count = |labels: Value| {
            let mut objects = Fixture::settled().objects;
            let surroundings = &mut objects.migration.surroundings;
            let pod = json!({"metadata": {"labels": of("shop", "etcd")}});
            surroundings.pod = serde_json::from_value(pod).unwrap();
            let secret = serde_json::from_value(json!({"labels": labels})).unwrap();
            surroundings.secrets.push(("spec.auth.jwt.secretName", secret));
            obstacles(&objects).len()
        };
        assert_eq!(count(of("shop", "etcd")), 1);
        assert_eq!(count(json!({"heritage": "Helm", "release": "shop"})), 1);
        for other in [of("shop", "shop"), of("store", "etcd"), json!({RELEASE[0]: "shop"})] {
            assert_eq!(count(other), 0);
        }
    }
}
