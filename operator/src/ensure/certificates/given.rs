//! Reads and checks the certificates that the operator has not issued.

use ::certificates::{KeyPair, check, common_name, read_authorities};
use crd::{OPERATOR_USER, QuorateCluster};
use kube::api::DynamicObject;

use super::cert_manager::not_issued;
use super::desired::DesiredSecret;
use super::secrets::{AUTHORITIES, CERTIFICATE, KEY, invalid, pair, read_given_secret, text};
use crate::context::Scope;
use crate::error::Error;

/// A certificate of a user or of cert-manager.
pub(super) struct Given {
    pub pair: KeyPair,
    /// Empty, or in a form that members can load.
    pub authorities: String,
}

/// Reads the Secret `origin`. The chain of a client is not verified here, because its authority may
/// be in another Secret. `request` is the Certificate for which cert-manager writes it.
pub(super) async fn read_given(
    scope: &Scope<'_>,
    cluster: &QuorateCluster,
    wanted: &DesiredSecret,
    origin: &str,
    request: Option<&DynamicObject>,
    now_s: u64,
) -> Result<Given, Error> {
    let object = read_given_secret(scope, origin).await?;
    let object = object.as_ref();
    if let (None, Some(request)) = (object, request) {
        return Err(not_issued(request));
    }
    let (Some(pair), Some(authorities)) = (pair(object), text(object, AUTHORITIES)) else {
        return Err(Error::Certificates(format!(
            "there is no Secret {origin} with the keys {AUTHORITIES}, {CERTIFICATE} and {KEY} in PEM; add what is missing, or correct spec.tls"
        )));
    };
    let authorities = read_authorities(&authorities);
    let authorities = authorities.map_err(invalid(&format!("{origin}, {AUTHORITIES}")))?;
    let is_member = !wanted.subject.names.is_empty();
    if is_member {
        let (required, _) = manifests::server_names(cluster);
        check(&pair, &authorities, &required, now_s).map_err(invalid(origin))?;
    }
    let uses_auth = cluster.spec.auth.is_used() || cluster.auth_status().is_some();
    let user = common_name(&pair.certificate).map_err(invalid(origin))?;
    if uses_auth && wanted.subject.common_name == OPERATOR_USER && user != OPERATOR_USER {
        return Err(Error::Certificates(format!(
            "the operator's certificate in Secret {origin} has the common name {user:?}; with auth, issue one for {OPERATOR_USER}"
        )));
    }
    Ok(Given { pair, authorities })
}
