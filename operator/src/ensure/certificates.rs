//! The Secrets with the certificates of a cluster.
//!
//! ```text
//! <cluster>-ca            the certificate authority of the operator, and <cluster>-ca-copy
//! <cluster>-server        mounted by the members
//! <cluster>-operator      for the operator; its user has the role root
//! <cluster>-client        for applications
//! <cluster>-user-<name>   for each user in `spec.auth`
//! ```
//!
//! Certificates of users and of cert-manager are copied into these Secrets. So a change of their origin
//! restarts no member, and is the same as a change of the authority.
//!
//! What a Secret should contain is computed by the crate `certificates`. The Secrets are read by their
//! names from time to time, since the operator has no permission to list or watch Secrets.

mod authority;
pub(super) mod cert_manager;
mod desired;
mod given;
pub(super) mod secrets;
mod status;
#[cfg(test)]
mod tests;
mod update;

use std::collections::BTreeMap;
use std::time::Instant;

use ::certificates::{common_name, usable_until_s, valid_since_s};
use crd::{QuorateCluster, TlsStatus};
use manifests::{client_secret_name, operator_secret_name, server_secret_name};

use self::secrets::read_stored;
use self::update::{Updated, update_secrets};
use crate::cluster::objects::ClusterObjects;
use crate::context::certificate_cache::{Certificates, Trigger, Users};
use crate::context::{ClusterCache, Scope};
use crate::error::{Error, within};
use crate::member_client::credentials::Credentials;
use crate::metrics::Validity;

/// Creates and renews the Secrets of a cluster whose members use TLS.
///
/// `may_change` is false if the cluster is paused or deleted. Then the Secrets are only read, so that
/// the operator can query the members.
pub(crate) async fn ensure_certificates(
    scope: &Scope<'_>,
    objects: &ClusterObjects,
    may_change: bool,
) -> Result<(), Error> {
    let cluster = &objects.cluster;
    let made_for = Some(Trigger::of(cluster));
    let uses_tls = cluster.spec.tls.enabled || objects.needs_certificates();
    let (is_current, is_applied) = scope.with_cache(|cache| {
        if !uses_tls {
            cache.certificates = None;
        }
        let known = cache.certificates.as_ref();
        let known = known.filter(|known| known.made_for == made_for);
        let is_current = known.is_some_and(|known| !known.is_due(cluster));
        (is_current || !uses_tls, known.is_some())
    });
    if is_current {
        return Ok(());
    }
    let mut updated = Updated {
        contents: BTreeMap::new(),
        status: cluster.status.as_ref().and_then(|old| old.tls.clone()),
    };
    let mut result = Ok(());
    if may_change {
        let update = update_secrets(scope, cluster, is_applied, &mut updated);
        result = within("updating the certificates", update).await;
    }
    // After a failure the operator still reaches the members with the last certificate.
    let made_for = made_for.filter(|_| result.is_ok());
    let used = use_certificate(scope, cluster, made_for, updated);
    let result = result.and(within("reading the certificates", used).await);
    // A deletion starts no member and needs no response of one.
    let is_deleted =
        cluster.metadata.deletion_timestamp.is_some() && !cluster.spec.deletion_protection;
    if is_deleted { Ok(()) } else { result }
}

/// The value of `status.tls`.
pub(crate) fn tls_status(scope: &Scope<'_>) -> Option<TlsStatus> {
    scope.with_cache(|cache| cache.certificates.as_ref()?.status.clone())
}

/// Uses the operator's certificate for connections to the members. Secrets that were not updated
/// are read.
async fn use_certificate(
    scope: &Scope<'_>,
    cluster: &QuorateCluster,
    made_for: Option<Trigger>,
    updated: Updated,
) -> Result<(), Error> {
    let mut contents = updated.contents;
    let operator = operator_secret_name(&scope.key.name);
    let client = client_secret_name(&scope.key.name);
    for name in [&operator, &client, &server_secret_name(&scope.key.name)] {
        if !contents.contains_key(name)
            && let Some(content) = read_stored(scope, cluster, name).await?.content
        {
            contents.insert(name.clone(), content);
        }
    }
    let user = |name: &String| common_name(&contents.get(name)?.pair.certificate).ok();
    let users = Users {
        operator: user(&operator).unwrap_or_default(),
        client: user(&client).unwrap_or_default(),
    };
    let validities = contents.iter().filter_map(|(secret, content)| {
        let chain = &content.pair.certificate;
        Some(Validity {
            secret: secret.clone(),
            since_s: valid_since_s(chain).ok()?,
            until_s: usable_until_s(chain, &content.authorities).ok()?,
        })
    });
    let validities = validities.collect();
    let operator = contents.remove(&operator).ok_or_else(|| {
        Error::Certificates(format!("there is no Secret {operator} with a certificate, so the members cannot be queried; it is created when the cluster is neither paused nor deleted"))
    })?;
    scope.with_cache(|cache| {
        // New credentials would close all connections.
        let credentials = match cache.certificates.take() {
            Some(old) if old.operator == operator => old.credentials,
            _ => {
                let (required, _) = manifests::server_names(cluster);
                Credentials::new(&operator, &required[0]).map_err(Error::Certificates)?
            }
        };
        cache.certificates = Some(Certificates {
            made_for,
            credentials,
            users,
            validities,
            status: updated.status,
            operator,
            read_at: Instant::now(),
        });
        Ok(())
    })
}

/// Whether members with TLS can start.
pub(crate) fn has_certificates(scope: &Scope<'_>) -> bool {
    let known = |cache: &mut ClusterCache| cache.certificates.is_some();
    scope.with_cache(known)
}
