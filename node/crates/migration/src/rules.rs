//! The list of the rules, by subject.

mod auth;
mod clients;
mod data;
mod entries;
mod flags;
mod members;
mod network;
mod versions;
pub(crate) mod way_out;

pub use clients::ports_of;

use crate::cause::Cause;
use crate::cluster::Cluster;
use crate::finding::{Code, Findings};
use crate::observed::{Access, Failure, Observed};
use crate::version::Target;

/// Finds the cluster behind the given endpoints, or reports why there is none to assess.
pub(crate) fn identify(observed: &Observed, findings: &mut Findings) -> Option<Cluster> {
    if matches!(observed.access, Access::Required | Access::Rejected) {
        auth::credentials(observed, findings);
        return None;
    }
    let given = || observed.endpoints.iter().filter(|endpoint| endpoint.is_given);
    let ids: Vec<(&str, u64)> = given()
        .filter_map(|endpoint| {
            Some((endpoint.url.as_str(), endpoint.answer.as_ref().ok()?.cluster))
        })
        .collect();
    if let Some((url, id)) = ids.first() {
        if let Some((other_url, other)) = ids.iter().find(|(_, other)| other != id) {
            findings.add(
                Code::ClustersDiffer,
                None,
                format!("{url} belongs to cluster {id:x}, but {other_url} to cluster {other:x}"),
                "pass the endpoints of one cluster",
            );
            return None;
        }
        if let Some(cluster) = Cluster::of(observed, *id) {
            return Some(cluster);
        }
    }
    for endpoint in given() {
        let url = &endpoint.url;
        match &endpoint.answer {
            Ok(_) => findings.add_caused(
                Code::NoAnswer,
                Cause::Learner,
                None,
                format!("{url} returns no member list: it is a learner, or is still joining"),
                "pass the endpoint of a voter",
            ),
            Err(Failure::Unreachable(error)) if has_auto_tls(url, observed) => findings.add_caused(
                Code::NoAnswer,
                Cause::AutoTls,
                None,
                format!("{url} has a certificate of --auto-tls, which no authority has signed: {error}"),
                "pass an endpoint with https, and --insecure-skip-tls-verify",
            ),
            Err(Failure::Unreachable(error)) => findings.add(
                Code::NoAnswer,
                None,
                format!("{url} does not answer: {error}"),
                "check that the member runs, and the endpoint; with TLS, also --cacert, --cert and --key",
            ),
            // The failed login is the cause.
            Err(Failure::Denied(_)) if matches!(observed.access, Access::Unknown(_)) => {
                auth::credentials(observed, findings);
            }
            Err(Failure::Denied(error)) => findings.add(
                Code::AccessDenied,
                None,
                format!("{url} does not return its status: {error}"),
                "pass a user with the role root",
            ),
        }
    }
    None
}

fn has_auto_tls(url: &str, observed: &Observed) -> bool {
    let ports = observed.client_ports.iter().filter(|port| port.url == url);
    ports.filter_map(|port| port.tls.as_ref()).any(|tls| tls.is_automatic)
}

/// Applies all rules to a cluster.
pub(crate) fn apply(observed: &Observed, cluster: &Cluster, findings: &mut Findings) {
    versions::check(observed, cluster, findings);
    members::check(observed, cluster, findings);
    data::check(observed, cluster, findings);
    entries::check(observed, cluster, None, findings);
    auth::check(observed, cluster, findings);
    network::check(observed, cluster, findings);
    clients::check(observed, cluster, findings);
    clients::compaction(observed, cluster, findings);
    flags::check(cluster, findings);
}

/// Applies the rules for a move to etcd. Those for health, auth and the network have no direction.
pub(crate) fn apply_way_out(
    observed: &Observed,
    cluster: &Cluster,
    target: Target,
    findings: &mut Findings,
) {
    versions::check(observed, cluster, findings);
    // Its next step is that of the other direction.
    findings.remove(Code::PartlyMoved);
    members::check(observed, cluster, findings);
    data::room(observed, cluster, findings);
    entries::check(observed, cluster, target.release, findings);
    auth::check(observed, cluster, findings);
    network::check(observed, cluster, findings);
    if observed.new_client_port.is_some() {
        clients::check(observed, cluster, findings);
    }
    way_out::check(cluster, target, findings);
}
