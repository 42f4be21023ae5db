//! Rules for the clients: whoever can connect to an old member must be able to connect to a new one.
//!
//! A member does not show which clients it has, so each way that it accepts counts as used.

use std::collections::BTreeSet;

use super::network::{host, is_loopback};
use crate::cause::Cause;
use crate::client_ports::{ClientPort, NewClientPort, PortTls, Trust};
use crate::cluster::Cluster;
use crate::finding::{Code, Findings};
use crate::observed::{Access, Observed};

pub(super) fn check(observed: &Observed, cluster: &Cluster, findings: &mut Findings) {
    let Some(new) = &observed.new_client_port else {
        let tls = ports_of(observed, cluster).filter_map(|port| port.tls.as_ref());
        return tls.for_each(|tls| unchecked(tls, findings));
    };
    let has_auth = matches!(observed.access, Access::Granted(_));
    for port in ports_of(observed, cluster) {
        if port.accepts_plaintext && !serves(new, "http://", port) {
            findings.add_caused(
                Code::ClientsRefused,
                Cause::Plaintext,
                None,
                "clients can connect without TLS, which the new member would refuse",
                "add a URL with http to its --listen-client-urls",
            );
        }
        match &port.tls {
            Some(tls) if serves(new, "https://", port) => {
                client_certificates(tls, new, has_auth, findings);
                server_certificate(tls, findings);
            }
            Some(_) => findings.add_caused(
                Code::ClientsRefused,
                Cause::Tls,
                None,
                "clients can connect with TLS, which the new member would not serve",
                "add a URL with https to its --listen-client-urls, and set its --cert-file",
            ),
            None if has_answered_with_tls(port, observed) => findings.add(
                Code::ClientsRefused,
                None,
                format!("the TLS of {} could not be examined, so clients may be refused", port.url),
                "check again",
            ),
            None => {}
        }
    }
    names(new, cluster, findings);
}

/// The client ports that belong to the cluster: it has answered there, or lists the URL.
pub fn ports_of<'a>(
    observed: &'a Observed,
    cluster: &'a Cluster,
) -> impl Iterator<Item = &'a ClientPort> {
    observed.client_ports.iter().filter(|port| {
        let endpoint = observed.endpoints.iter().find(|endpoint| endpoint.url == port.url);
        match endpoint.map(|endpoint| &endpoint.answer) {
            Some(Ok(status)) => status.cluster == cluster.id,
            _ => cluster.members.iter().any(|member| member.listed.client_urls.contains(&port.url)),
        }
    })
}

fn has_answered_with_tls(port: &ClientPort, observed: &Observed) -> bool {
    let mut endpoints = observed.endpoints.iter().filter(|endpoint| endpoint.url == port.url);
    port.url.starts_with("https://") && endpoints.any(|endpoint| endpoint.answer.is_ok())
}

/// A port on the loopback interface replaces only another such port.
fn serves(new: &NewClientPort, scheme: &str, old: &ClientPort) -> bool {
    let mut urls = new.urls.iter().filter(|url| url.starts_with(scheme));
    urls.any(|url| is_loopback(&old.url) || !is_loopback(url))
}

fn unchecked(tls: &PortTls, findings: &mut Findings) {
    let way = match &tls.client_authorities {
        None => "without a certificate".to_owned(),
        Some(names) if names.is_empty() => "with a certificate".to_owned(),
        Some(names) => format!("with a certificate of {}", names.join(" or ")),
    };
    findings.add(
        Code::ClientTlsUnchecked,
        None,
        format!("clients can connect with TLS and {way}; the client port of a new member was not checked"),
        "run the check on its machine, with its --listen-client-urls, --cert-file, --trusted-ca-file and --client-cert-auth",
    );
}

fn client_certificates(
    tls: &PortTls,
    new: &NewClientPort,
    has_auth: bool,
    findings: &mut Findings,
) {
    let needs_certificate = tls.client_authorities.is_some();
    if !needs_certificate && new.requires_certificate {
        findings.add_caused(
            Code::ClientsRefused,
            Cause::NoCertificate,
            None,
            "clients can connect with TLS and without a certificate, but the new member would require one",
            "remove its --trusted-ca-file and --client-cert-auth",
        );
    }
    if needs_certificate && has_auth && !new.identifies_by_certificate {
        findings.add_caused(
            Code::ClientsRefused,
            Cause::CertificateUser,
            None,
            "the user of a client can be the name in its certificate, which the new member would ignore",
            "set its --trusted-ca-file and --client-cert-auth",
        );
    }
    if !tls.lost_authorities.is_empty() {
        findings.add_caused(
            Code::ClientsRefused,
            Cause::ClientAuthority,
            None,
            format!(
                "clients can have certificates of {}, which the new member would not trust",
                tls.lost_authorities.join(" or ")
            ),
            "add the authorities of the old members' --trusted-ca-file to that of the new one",
        );
    }
}

fn server_certificate(tls: &PortTls, findings: &mut Findings) {
    // Its clients verify nothing.
    if tls.is_automatic {
        return;
    }
    match &tls.trust {
        Trust::Kept => {}
        Trust::Unknown => findings.add_caused(
            Code::ClientTlsUnchecked,
            Cause::ServerAuthority,
            None,
            "no given file has the authority of the old members' certificate, so it is unknown whether clients accept the new one",
            "pass the authorities of your clients with --cacert",
        ),
        Trust::Lost(authority, error) => findings.add_caused(
            Code::ClientsRefused,
            Cause::ServerAuthority,
            None,
            format!("clients that trust {authority} would reject the certificate of the new member: {error}"),
            "give it a --cert-file of that authority, or first change the clients and the old members to the new one",
        ),
    }
    if !tls.lost_names.is_empty() {
        findings.add_caused(
            Code::ClientsRefused,
            Cause::ServerName,
            None,
            format!(
                "clients can verify the name {}, which the certificate of the new member lacks",
                tls.lost_names.join(" or ")
            ),
            "give it a --cert-file with each name of --client-names",
        );
    }
}

fn names(new: &NewClientPort, cluster: &Cluster, findings: &mut Findings) {
    let urls = cluster.members.iter().flat_map(|member| &member.listed.client_urls);
    let hosts = urls.filter(|url| !is_loopback(url)).map(|url| host(url));
    let ending: BTreeSet<&str> =
        hosts.filter(|host| new.names.iter().all(|name| name != host)).collect();
    if !ending.is_empty() {
        findings.add(
            Code::NamesEnd,
            None,
            format!("these addresses end with the old members: {}", Vec::from_iter(ending).join(", ")),
            "give their clients other endpoints before you remove a member; list those that will lead to new members in --client-names",
        );
    }
}

/// Clients that rely on the members to compact would fill the database of the new ones.
pub(super) fn compaction(observed: &Observed, cluster: &Cluster, findings: &mut Findings) {
    let mut flags = cluster.statuses().filter_map(|status| status.flags.as_ref());
    let is_seen = flags.any(|flags| flags.settings.contains_key("auto-compaction-retention"));
    if observed.is_compacted && !is_seen {
        findings.add(
            Code::CompactionUnseen,
            None,
            "the history is compacted, by a client or by a setting that cannot be seen; without compaction the database grows to its quota",
            "unless a client compacts it, give each new member the --auto-compaction-mode and --auto-compaction-retention of the old ones",
        );
    }
}
