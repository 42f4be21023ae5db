//! The user of Pods in a namespace. OpenShift admits only the IDs of a range that it writes on each
//! namespace.

use k8s_openapi::api::core::v1::Namespace;
use kube::{Api, Client, ResourceExt as _};
use manifests::{PodUser, Settings};

/// The settings for a new Pod in this namespace. Pods are created rarely, so nothing is cached.
///
/// # Errors
/// The API server's error.
pub(crate) async fn settings_in(
    client: &Client,
    namespace: &str,
    settings: &Settings,
) -> Result<Settings, kube::Error> {
    let mut settings = settings.clone();
    match Api::<Namespace>::all(client.clone()).get(namespace).await {
        Ok(namespace) => settings.pod_user = PodUser::of_namespace(namespace.annotations()),
        // Hand-written roles may lack the permission, which only OpenShift needs.
        Err(kube::Error::Api(status)) if matches!(status.code, 403 | 404) => {
            tracing::warn!(
                namespace,
                error = status.message,
                "cannot read the namespace; Pods get the default user"
            );
        }
        Err(error) => return Err(error),
    }
    Ok(settings)
}
