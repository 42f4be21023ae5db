//! One pass over the Secrets of a cluster, which writes at most one step of each.

use std::collections::BTreeMap;

use ::certificates::{
    Content, Leaf, Source, check, first_certificate, next_client_content, next_content,
};
use crd::{QuorateCluster, TlsStatus};
use manifests::authority_secret_name;

use super::authority::own_authority;
use super::cert_manager::request_certificate;
use super::desired::{DesiredSecret, desired_secrets};
use super::given::read_given;
use super::secrets::{invalid, read_stored, store};
use super::status::{clients_restarted_s, rollover_status};
use crate::clock::now_ms;
use crate::context::Scope;
use crate::error::Error;

/// What a pass has achieved, also if it fails later.
pub(super) struct Updated {
    pub contents: BTreeMap<String, Content>,
    pub status: Option<TlsStatus>,
}

/// A certificate that fails does not delay the others: its holder continues with the last one, and
/// the first error is returned. `is_applied`: the requests to cert-manager have the current spec.
pub(super) async fn update_secrets(
    scope: &Scope<'_>,
    cluster: &QuorateCluster,
    is_applied: bool,
    updated: &mut Updated,
) -> Result<(), Error> {
    let now_s = now_ms() / 1000;
    let (of_members, of_clients) = desired_secrets(cluster);
    let mut result = Ok(());
    let server = read_stored(scope, cluster, &of_members.name).await?;
    let mut clients = Vec::new();
    for wanted in &of_clients {
        match read_stored(scope, cluster, &wanted.name).await {
            Ok(stored) => clients.push((wanted, stored)),
            Err(error) => result = result.and(Err(error)),
        }
    }

    // Members accept a client of any of these authorities, whichever Secret has it.
    let mut authorities = String::new();
    let mut given = BTreeMap::new();
    for wanted in std::iter::once(&of_members).chain(&of_clients) {
        let Some(origin) = &wanted.origin else {
            continue;
        };
        let mut request = None;
        if let Some(issuer) = &cluster.spec.tls.issuer_ref {
            let requested = request_certificate(
                scope,
                cluster,
                issuer,
                &wanted.name,
                &wanted.subject,
                is_applied,
            );
            match requested.await {
                Ok(certificate) => request = Some(certificate),
                // cert-manager still renews a Certificate that cannot be applied.
                Err(error) => result = result.and(Err(error)),
            }
        }
        let read = read_given(scope, cluster, wanted, origin, request.as_ref(), now_s);
        match read.await {
            Ok(read) => {
                authorities.extend([read.authorities.trim_end(), "\n"]);
                given.insert(&wanted.name, read.pair);
            }
            Err(error) => result = result.and(Err(error)),
        }
    }
    let own_name = authority_secret_name(&scope.key.name);
    let mut own = None;
    if of_members.origin.is_none() {
        let is_in_use = server.object.is_some();
        let authority = own_authority(scope, cluster, is_in_use, now_s).await?;
        authorities = first_certificate(&authority.certificate).map_err(invalid(&own_name))?;
        own = Some(authority);
    }

    let (required_names, _) = manifests::server_names(cluster);
    let in_use = clients.iter().flat_map(|(_, stored)| &stored.content);
    let in_use: Vec<&str> = in_use.map(|issued| issued.pair.certificate.as_str()).collect();
    let is_unread =
        |secret: &DesiredSecret| secret.origin.is_some() && !given.contains_key(&secret.name);
    let is_partial = of_clients.iter().any(is_unread);
    let mut sources = BTreeMap::new();
    for wanted in std::iter::once(&of_members).chain(&of_clients) {
        let subject = &wanted.subject;
        let leaf = match (&own, given.get(&wanted.name)) {
            (Some(authority), _) => Leaf::Issued { authority, subject },
            (None, Some(pair)) => Leaf::Given(pair),
            (None, None) => continue,
        };
        let source = Source {
            authorities: &authorities,
            is_partial,
            leaf,
            lifetime_s: cluster.spec.tls.duration.as_s(),
            required_names: &required_names,
            client_certificates: &in_use,
            clients_restarted_s: clients_restarted_s(cluster).unwrap_or_default(),
        };
        sources.insert(&wanted.name, source);
    }

    let content = match (sources.get(&of_members.name), &server.content) {
        (Some(source), current) => {
            let origin = of_members.origin.as_ref().unwrap_or(&own_name);
            let next = next_content(current.as_ref(), source, now_s);
            let next = next.map_err(invalid(origin))?;
            store(scope, cluster, &of_members.name, &server, &next.content, None).await?;
            updated.status = next.rollover.map(|rollover| rollover_status(cluster, &rollover));
            next.content
        }
        (None, Some(current)) => current.clone(),
        (None, None) => return result,
    };
    let contents = &mut updated.contents;
    contents.insert(of_members.name.clone(), content.clone());

    for (wanted, stored) in &clients {
        let current = stored.content.as_ref().map(|current| &current.pair);
        // Also with its last certificate a client needs the authorities of the members.
        let mut next = current.map(|pair| content.for_client(pair.clone()));
        if let Some(source) = sources.get(&wanted.name) {
            match client_content(current, &content, source, now_s) {
                Ok(valid) => next = Some(valid),
                Err(error) => {
                    let origin = wanted.origin.as_ref().unwrap_or(&own_name);
                    result = result.and(Err(invalid(origin)(error)));
                }
            }
        }
        let Some(next) = next else { continue };
        let endpoints = Some(manifests::client_url(cluster, true));
        let written = store(scope, cluster, &wanted.name, stored, &next, endpoints);
        match written.await {
            Ok(()) => drop(contents.insert(wanted.name.clone(), next)),
            Err(error) => result = result.and(Err(error)),
        }
    }
    result
}

/// The next content of a client's Secret. A given certificate is checked before its turn, and not with
/// an old authority, which the members are about to remove.
fn client_content(
    current: Option<&::certificates::KeyPair>,
    server: &Content,
    source: &Source<'_>,
    now_s: u64,
) -> Result<Content, ::certificates::Error> {
    if let Leaf::Given(pair) = source.leaf {
        check(pair, source.authorities, &[], now_s)?;
    }
    next_client_content(current, server, source, now_s)
}
