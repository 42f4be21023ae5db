//! The passwords with which the operator logs in as root.
//!
//! When a user changes the password in the Secret of the spec, the store still has the old one, and the
//! operator needs it to make the change. So it keeps the password of its last login in a Secret of
//! its own.

use std::time::{Duration, Instant};

use k8s_openapi::api::core::v1::Secret;
use kube::ResourceExt as _;
use manifests::login_secret_name;

use super::changes::ROOT;
use super::passwords::PASSWORD;
use crate::cluster::objects::ClusterObjects;
use crate::context::Scope;
use crate::context::auth_cache::{LoginCache, RETRY_INTERVAL};
use crate::ensure::certificates::secrets::{read_given_secret, read_secret, text};
use crate::error::{Error, api_error};
use crate::kubernetes::requests::apply;

/// The time between two reads of the Secrets while the login works.
const READ_AGAIN: Duration = Duration::from_secs(60);

/// Provides the passwords for the next poll, and keeps that of the last login. Returns an error
/// while the login fails.
pub(crate) async fn ensure_login(
    scope: &Scope<'_>,
    objects: &ClusterObjects,
    may_change: bool,
) -> Result<(), Error> {
    let cluster = &objects.cluster;
    if !objects.needs_login() {
        scope.with_cache(|cache| cache.login = None);
        return Ok(());
    }
    let known = scope.with_cache(|cache| cache.login.clone());
    let is_current = known.as_ref().is_some_and(|known| {
        let (at, generation) = known.read;
        let interval = known.login.failure().map_or(READ_AGAIN, |_| RETRY_INTERVAL);
        generation == cluster.metadata.generation && at.elapsed() < interval
    });
    let own_name = login_secret_name(&cluster.name_any());
    let mut cache = match known {
        Some(known) if is_current => known,
        known => {
            let auth = &cluster.spec.auth;
            let mut given = None;
            if let Some(name) = &auth.root_password_secret_name {
                let secret = read_given_secret(scope, name).await?;
                given = text(secret.as_ref(), auth.root_password_key());
            }
            let kept = match read_secret(scope, cluster, &own_name).await {
                Err(Error::NameConflict(_) | Error::DeletedCluster) => None,
                secret => text(secret?.as_ref(), PASSWORD),
            };
            let login = known.map(|known| known.login).unwrap_or_default();
            let mut passwords: Vec<String> = given.into_iter().chain(kept.clone()).collect();
            passwords.dedup();
            login.set_passwords(passwords);
            let read = (Instant::now(), cluster.metadata.generation);
            LoginCache { login, read, kept }
        }
    };
    scope.with_cache(|all| all.login = Some(cache.clone()));

    if let Some(password) = cache.login.accepted_password()
        && cache.kept.as_ref() != Some(&password)
        && may_change
    {
        // This fails for a Secret of another owner.
        read_secret(scope, cluster, &own_name).await?;
        let secret = manifests::password_secret(cluster, &own_name, ROOT, &password);
        let written = apply(&scope.api::<Secret>(), &secret).await;
        written.map_err(api_error("write a Secret"))?;
        cache.kept = Some(password);
        scope.with_cache(|all| all.login = Some(cache.clone()));
    }
    cache.login.failure().map_or(Ok(()), |why| {
        Err(Error::Auth(format!(
            "the operator cannot log in as root: {why}; check that spec.auth.rootPasswordSecretName has the current password"
        )))
    })
}
