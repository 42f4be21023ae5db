//! Reads the objects around a source.

use crd::QuorateCluster;
use k8s_openapi::api::core::v1::{Pod, Secret, Service};
use kube::api::ListParams;

use super::objects::read;
use crate::cluster::migration::surroundings::Surroundings;
use crate::cluster::objects::ClusterObjects;
use crate::context::Scope;

pub(super) async fn read_surroundings(scope: &Scope<'_>, objects: &ClusterObjects) -> Surroundings {
    let cluster = &objects.cluster;
    let is_rolled_back = cluster.spec.migration.iter().any(|migration| migration.rollback);
    if !objects.awaits_source() || is_rolled_back {
        return Surroundings::default();
    }
    let services = async {
        let all = ListParams::default();
        read("Services", "of the namespace", scope.api::<Service>().list(&all)).await
    };
    let pod = async {
        let set = cluster.migration_source().and_then(|source| source.stateful_set_name.as_ref());
        let Some(name) = set.map(|set| format!("{set}-0")) else {
            return Ok(None);
        };
        read("Pod", &name, scope.api::<Pod>().get(&name)).await
    };
    let secrets = secret_names(cluster).into_iter().map(|(field, name)| async move {
        let secret = read("Secret", name, scope.api::<Secret>().get_metadata(name)).await;
        secret.map(|secret| secret.map(|secret| (field, secret.metadata)))
    });
    let (services, pod, secrets) =
        futures::join!(services, pod, futures::future::join_all(secrets));
    let mut errors = Vec::new();
    let services = kept(services, &mut errors).map(|list| list.items).unwrap_or_default();
    let pod = kept(pod, &mut errors);
    let secrets = secrets.into_iter().filter_map(|secret| kept(secret, &mut errors)).collect();
    Surroundings { services, pod, secrets, errors }
}

fn kept<T>(found: Result<Option<T>, String>, errors: &mut Vec<String>) -> Option<T> {
    found.map_err(|why| errors.push(why)).ok().flatten()
}

/// The Secrets without which the members or the operator cannot work, each after its field.
fn secret_names(cluster: &QuorateCluster) -> Vec<(&'static str, &str)> {
    let auth = &cluster.spec.auth;
    let tls = &cluster.spec.tls;
    let single = [
        ("spec.auth.rootPasswordSecretName", auth.root_password_secret_name.as_ref()),
        ("spec.auth.jwt.secretName", auth.jwt.as_ref().map(|jwt| &jwt.secret_name)),
        ("spec.tls.serverSecretName", tls.server_secret_name.as_ref()),
        ("spec.tls.clientSecretName", tls.client_secret_name.as_ref()),
        ("spec.tls.operatorSecretName", tls.operator_secret_name.as_ref()),
    ];
    let users = auth.users.iter();
    let users = users.map(|user| ("spec.auth.users", user.password_secret_name.as_ref()));
    let volumes = cluster.spec.pod_template.volumes.iter().map(|volume| {
        let secret = volume.secret.as_ref();
        ("spec.podTemplate.volumes", secret.and_then(|secret| secret.secret_name.as_ref()))
    });
    let all = single.into_iter().chain(users).chain(volumes);
    all.filter_map(|(field, name)| Some((field, name?.as_str()))).collect()
}
