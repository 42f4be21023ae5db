//! Reads and writes Secrets.

use std::collections::BTreeMap;

use ::certificates::{Content, KeyPair};
use crd::QuorateCluster;
use k8s_openapi::api::core::v1::Secret;
use kube::ResourceExt as _;

use crate::context::Scope;
use crate::error::{Error, api_error, check_owner};
use crate::kubernetes::requests::apply;

pub(super) const AUTHORITIES: &str = "ca.crt";
pub(super) const CERTIFICATE: &str = "tls.crt";
pub(super) const KEY: &str = "tls.key";
/// Key of the Secrets of clients: the URL of the client Service, in the form of `ETCDCTL_ENDPOINTS`.
pub(super) const ENDPOINTS: &str = "endpoints";
/// Key of the members' Secret, see [`Content::former_authorities`].
const FORMER_AUTHORITIES: &str = "former-ca.crt";

/// Annotations with the times of a [`Content`], in seconds since 1970.
const EXTENDED: &str = "quorate.dev/authority-added-at";
const TRUSTED_UNTIL: &str = "quorate.dev/old-authorities-trusted-until";

/// A Secret of the cluster as it was read.
pub(super) struct Stored {
    pub object: Option<Secret>,
    pub content: Option<Content>,
}

/// A Secret of the cluster. One of another owner is an error.
pub(crate) async fn read_secret(
    scope: &Scope<'_>,
    cluster: &QuorateCluster,
    name: &str,
) -> Result<Option<Secret>, Error> {
    let object = read_given_secret(scope, name).await?;
    if let Some(object) = &object {
        let ours = manifests::secret(cluster, name, BTreeMap::new(), BTreeMap::new());
        check_owner(object, &ours)?;
    }
    Ok(object)
}

/// A Secret that a spec names.
pub(crate) async fn read_given_secret(
    scope: &Scope<'_>,
    name: &str,
) -> Result<Option<Secret>, Error> {
    // The name becomes a part of a URL, and no Secret has another one.
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || c == '-' || c == '.';
    if name.starts_with('.') || !name.chars().all(is_allowed) {
        return Ok(None);
    }
    let object = scope.api::<Secret>().get_opt(name).await;
    object.map_err(api_error("read a Secret"))
}

pub(super) async fn read_stored(
    scope: &Scope<'_>,
    cluster: &QuorateCluster,
    name: &str,
) -> Result<Stored, Error> {
    let object = read_secret(scope, cluster, name).await?;
    let secret = object.as_ref();
    let time = |key: &str| secret?.annotations().get(key)?.parse().ok();
    let content = pair(secret).map(|pair| Content {
        authorities: text(secret, AUTHORITIES).unwrap_or_default(),
        pair,
        extended_s: time(EXTENDED).unwrap_or_default(),
        trusted_until_s: time(TRUSTED_UNTIL).unwrap_or_default(),
        former_authorities: text(secret, FORMER_AUTHORITIES).unwrap_or_default(),
    });
    Ok(Stored { object, content })
}

/// Writes a Secret unless it has this content. Only that of a client has `endpoints`.
pub(super) async fn store(
    scope: &Scope<'_>,
    cluster: &QuorateCluster,
    name: &str,
    stored: &Stored,
    content: &Content,
    endpoints: Option<String>,
) -> Result<(), Error> {
    let object = stored.object.as_ref();
    let has_endpoints = endpoints.is_none() || text(object, ENDPOINTS) == endpoints;
    if stored.content.as_ref() == Some(content) && has_endpoints {
        return Ok(());
    }
    let others = [
        (AUTHORITIES, content.authorities.clone()),
        (FORMER_AUTHORITIES, content.former_authorities.clone()),
        (ENDPOINTS, endpoints.unwrap_or_default()),
    ];
    let others = others.into_iter().filter(|(_, value)| !value.is_empty());
    let times = [(EXTENDED, content.extended_s), (TRUSTED_UNTIL, content.trusted_until_s)];
    let times = times.into_iter().filter(|(_, time_s)| *time_s > 0);
    let times = times.map(|(key, time_s)| (key.to_owned(), time_s.to_string()));
    let data = others.chain(data_of(&content.pair));
    let data = data.map(|(key, value)| (key.to_owned(), value));
    let secret = manifests::secret(cluster, name, times.collect(), data.collect());
    replace_secret(scope, object, secret).await
}

/// Writes a Secret that has only a certificate and its key.
pub(super) async fn store_pair(
    scope: &Scope<'_>,
    cluster: &QuorateCluster,
    name: &str,
    object: Option<&Secret>,
    pair: &KeyPair,
) -> Result<(), Error> {
    let data = data_of(pair).map(|(key, value)| (key.to_owned(), value));
    let secret = manifests::secret(cluster, name, BTreeMap::new(), data.into());
    replace_secret(scope, object, secret).await
}

/// Applies a Secret if it has not changed since it was read.
async fn replace_secret(
    scope: &Scope<'_>,
    read: Option<&Secret>,
    mut secret: Secret,
) -> Result<(), Error> {
    if !scope.context.leadership.may_act() {
        return Err(Error::NotLeading);
    }
    if let Some(read) = read {
        secret.metadata.uid = read.uid();
        secret.metadata.resource_version = read.resource_version();
    }
    tracing::info!(cluster = %scope.key, secret = secret.name_any(), "writing certificates");
    let applied = apply(&scope.api::<Secret>(), &secret).await;
    applied.map(drop).map_err(api_error("write a Secret"))
}

/// The value of a key.
pub(crate) fn text(secret: Option<&Secret>, key: &str) -> Option<String> {
    let value = secret?.data.as_ref()?.get(key)?;
    String::from_utf8(value.0.clone()).ok()
}

pub(super) fn pair(secret: Option<&Secret>) -> Option<KeyPair> {
    Some(KeyPair { certificate: text(secret, CERTIFICATE)?, key: text(secret, KEY)? })
}

fn data_of(pair: &KeyPair) -> [(&'static str, String); 2] {
    [(CERTIFICATE, pair.certificate.clone()), (KEY, pair.key.clone())]
}

/// The error for an invalid certificate or key in a Secret.
pub(super) fn invalid(secret: &str) -> impl Fn(::certificates::Error) -> Error {
    move |error| Error::Certificates(format!("Secret {secret}: {error}"))
}
