//! The `Certificate` objects with which the operator requests certificates from cert-manager.

use ::certificates::Subject;
use crd::{IssuerRef, QuorateCluster};
use k8s_openapi::api::core::v1::Secret;
use kube::api::{
    ApiResource, DeleteParams, DynamicObject, GroupVersionKind, Patch, PatchParams, Preconditions,
};
use kube::{Api, ResourceExt as _};
use manifests::user_secret_name;

use crate::clock::{ms, now_ms};
use crate::context::Scope;
use crate::error::{Error, api_error};
use crate::kubernetes::ownership::controller;
use crate::kubernetes::requests::MANAGER;

/// A certificate that is missing for longer is reported. Issuers usually need a few seconds.
const ISSUANCE_MAX_MS: u64 = 20_000;

/// Creates or updates a Certificate, and returns it. `is_applied`: if it exists, it has this spec.
pub(super) async fn request_certificate(
    scope: &Scope<'_>,
    cluster: &QuorateCluster,
    issuer: &IssuerRef,
    name: &str,
    subject: &Subject,
    is_applied: bool,
) -> Result<DynamicObject, Error> {
    let api = certificate_api(scope);
    if is_applied && let Ok(known) = api.get(name).await {
        return Ok(known);
    }
    let secret = issued_secret_name(name);
    let Subject { common_name, names } = subject;
    let object = manifests::certificate(cluster, name, &secret, common_name, names, issuer);
    let params = PatchParams::apply(MANAGER);
    match api.patch(name, &params, &Patch::Apply(&object)).await {
        Err(kube::Error::Api(status)) if status.code == 404 => {
            let text = "the API server has no kind Certificate; install cert-manager, or remove spec.tls.issuerRef";
            Err(Error::Certificates(text.to_owned()))
        }
        applied => applied.map_err(api_error("apply a Certificate of cert-manager")),
    }
}

/// Deletes the Secret and the Certificate of a user that was removed from the spec.
pub(crate) async fn delete_user_certificate(
    scope: &Scope<'_>,
    cluster: &QuorateCluster,
    user: &str,
) -> Result<(), Error> {
    let name = user_secret_name(&scope.key.name, user);
    // The user was renamed, as from `app_user` to `app-user`.
    let mut users = cluster.spec.auth.users.iter();
    if users.any(|other| user_secret_name(&scope.key.name, &other.name) == name) {
        return Ok(());
    }
    if cluster.spec.tls.issuer_ref.is_some() {
        delete_if_owned(&certificate_api(scope), &name, cluster)
            .await
            .map_err(api_error("delete a Certificate of cert-manager"))?;
    }
    // cert-manager keeps its Secret, and would give the old key to a new user of this name.
    for secret in [issued_secret_name(&name), name] {
        delete_if_owned(&scope.api::<Secret>(), &secret, cluster)
            .await
            .map_err(api_error("delete a Secret"))?;
    }
    Ok(())
}

fn certificate_api(scope: &Scope<'_>) -> Api<DynamicObject> {
    let kind = GroupVersionKind::gvk("cert-manager.io", "v1", "Certificate");
    let kind = ApiResource::from_gvk_with_plural(&kind, "certificates");
    let namespace = scope.namespace();
    Api::namespaced_with(scope.context.client.clone(), namespace, &kind)
}

/// The Secret in which cert-manager stores a certificate.
pub(super) fn issued_secret_name(name: &str) -> String {
    format!("{name}-issued")
}

/// The error for a Certificate whose Secret does not exist.
pub(super) fn not_issued(certificate: &DynamicObject) -> Error {
    let name = certificate.name_any();
    let text = format!(
        "cert-manager has not issued the certificate {name} yet; see `kubectl describe certificate {name}`"
    );
    match certificate.creation_timestamp() {
        Some(created) if now_ms().abs_diff(ms(&created)) < ISSUANCE_MAX_MS => {
            Error::CertificatesPending(text)
        }
        _ => Error::Certificates(text),
    }
}

async fn delete_if_owned<K>(api: &Api<K>, name: &str, cluster: &QuorateCluster) -> kube::Result<()>
where
    K: kube::Resource + Clone + std::fmt::Debug + serde::de::DeserializeOwned,
{
    let is_owned = |object: &K| {
        let annotated = object.annotations().get(manifests::CLUSTER_UID_ANNOTATION);
        annotated.or(controller(object).map(|owner| &owner.uid)) == cluster.metadata.uid.as_ref()
    };
    if let Some(object) = api.get_opt(name).await?.filter(is_owned) {
        let params = DeleteParams::default()
            .preconditions(Preconditions { uid: object.uid(), resource_version: None });
        api.delete(name, &params).await?;
    }
    Ok(())
}
