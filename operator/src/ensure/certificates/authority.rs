//! The Secrets with the certificate authority of the operator.
//!
//! A user deletes `<cluster>-ca` to get a new authority. The old one must then sign its successor, so
//! its key is also in `<cluster>-ca-copy`, until the successor overwrites it.

use ::certificates::{KeyPair, Period, next_authority};
use crd::QuorateCluster;
use manifests::authority_secret_name;

use super::secrets::{invalid, pair, read_secret, store_pair};
use crate::context::Scope;
use crate::error::Error;

/// The authority is valid for this many lifetimes of a certificate: ten years with the default of 90
/// days. Clients outside of the Kubernetes cluster have copies of it.
const AUTHORITY_LIFETIMES: u64 = 40;

/// The authority of the operator. It is replaced after two thirds of its lifetime, or if its Secret
/// was deleted. `is_in_use` is false if the members' Secret was deleted too, as after a theft.
pub(super) async fn own_authority(
    scope: &Scope<'_>,
    cluster: &QuorateCluster,
    is_in_use: bool,
    now_s: u64,
) -> Result<KeyPair, Error> {
    let name = authority_secret_name(&scope.key.name);
    let name_of_copy = format!("{name}-copy");
    let object = read_secret(scope, cluster, &name).await?;
    let current = pair(object.as_ref());
    let copy = match read_secret(scope, cluster, &name_of_copy).await {
        Err(Error::NameConflict(_) | Error::DeletedCluster) => None,
        copy => Some(copy?),
    };
    let copied = copy.as_ref().and_then(|copy| pair(copy.as_ref()));
    let deleted = copied.as_ref().filter(|_| is_in_use);
    let lifetime_s = cluster.spec.tls.duration.as_s() * AUTHORITY_LIFETIMES;
    // The time distinguishes it from its predecessor.
    let common_name = format!("{name} {now_s}");
    let period = Period { now_s, lifetime_s };
    let next = next_authority(current.as_ref(), deleted, &common_name, period);
    let next = next.map_err(invalid(&name))?;
    if let Some(next) = &next {
        store_pair(scope, cluster, &name, object.as_ref(), next).await?;
    }
    let authority = next.or(current).ok_or(::certificates::Error::NoCertificate);
    let authority = authority.map_err(invalid(&name))?;
    // Without the copy, clients only have less time for their restart.
    if let Some(copy) = copy.filter(|_| copied.as_ref() != Some(&authority))
        && let Err(error) =
            store_pair(scope, cluster, &name_of_copy, copy.as_ref(), &authority).await
    {
        tracing::warn!(cluster = %scope.key, %error, "cannot copy the certificate authority");
    }
    Ok(authority)
}
