//! Queries the members with `quorate explain`, on this machine or in a member's Pod.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow};
use connect::Variables;
use crd::{Health, Role};
use serde::Deserialize;

use crate::flags::{Endpoints, Explain, Login};
use crate::kubectl::{Cluster, Kubectl, Member};
use crate::print;

/// Default timeout for one member.
pub(crate) const TIMEOUT_MS: u64 = 2000;

/// The time for `kubectl exec` to reach a Pod. It waits without end on a node that hangs.
pub(crate) const EXEC_TIMEOUT: Duration = Duration::from_secs(20);

/// In addition, `quorate explain` gets this many timeouts of a member, for its rounds of requests.
const ROUNDS_MAX: u32 = 10;

/// `kubectl quorate explain NAME`
pub(crate) fn explain(flags: &Explain) -> Result<()> {
    let timeout = flags.timeout;
    let json = flags.output.is_json();
    let endpoints = flags.endpoints.list();
    let kubectl = Kubectl::with(flags.kubectl.given());
    let cluster = kubectl.cluster(&flags.name)?;
    if !endpoints.is_empty() {
        return print(&run_here(&flags.endpoints, timeout, json)?);
    }
    let members = cluster.own(&kubectl.members(false)?);
    let login = &flags.endpoints.login;
    print(&run_in_pod(&kubectl, &cluster, &members, login, timeout, json)?)
}

fn run_here(endpoints: &Endpoints, timeout_ms: u64, json: bool) -> Result<String> {
    let mut flags = endpoints.connect_flags();
    flags.set_timeout(Some(Duration::from_millis(timeout_ms)));
    let target = flags.resolve(&Variables::of_process(), explain::DEFAULTS)?;
    explain::diagnose(target, json)
}

/// Runs it in the first Pod where that is possible; it reaches the other members by their names.
fn run_in_pod(
    kubectl: &Kubectl,
    cluster: &Cluster,
    members: &[Member],
    login: &Login,
    timeout_ms: u64,
    json: bool,
) -> Result<String> {
    let login = login.with_password()?;
    let connect = connect_flags(cluster, members);
    let pod_timeout = EXEC_TIMEOUT + Duration::from_millis(timeout_ms) * ROUNDS_MAX;
    let mut failures = Vec::new();
    for pod in healthiest_first(cluster, members) {
        let words = explain_words(&pod, &connect, login.is_some(), timeout_ms, json);
        let words: Vec<&str> = words.iter().map(String::as_str).collect();
        match kubectl.output_within(&words, login.as_deref(), pod_timeout) {
            Ok(text) => return Ok(text),
            Err(error) => failures.push(format!("  {pod}: {}", format!("{error:#}").trim())),
        }
    }
    Err(anyhow!(
        "cannot run `quorate explain` in any Pod of {}; if this machine reaches the members directly, set --endpoints\n{}",
        cluster.metadata.name,
        if failures.is_empty() {
            "  the cluster has no members".to_owned()
        } else {
            failures.join("\n")
        }
    ))
}

/// The arguments of kubectl that run `quorate explain` in a Pod. A login is read from the input,
/// because arguments would appear in the audit log of Kubernetes.
pub(crate) fn explain_words(
    pod: &str,
    connect: &[String],
    has_login: bool,
    timeout_ms: u64,
    json: bool,
) -> Vec<String> {
    let timeout = format!("--timeout={timeout_ms}");
    let mut words = vec!["exec"];
    words.extend(has_login.then_some("-i"));
    words.extend([pod, "-c", manifests::CONTAINER, "--"]);
    words.extend(["quorate", "explain", &timeout]);
    words.extend(has_login.then_some("--user-from-input"));
    words.extend(connect.iter().map(String::as_str));
    words.extend(json.then_some("--json"));
    words.into_iter().map(str::to_owned).collect()
}

/// The flags with which a command in a member's Pod reaches all members.
pub(crate) fn connect_flags(cluster: &Cluster, members: &[Member]) -> Vec<String> {
    let endpoints = endpoints(cluster, members).join(",");
    let mut flags = Vec::new();
    if !endpoints.is_empty() {
        flags.push(format!("--endpoints={endpoints}"));
    }
    // The Pod has the members' certificate, which is also valid for clients.
    if endpoints.contains("https://") {
        let files = [("cacert", "ca.crt"), ("cert", "tls.crt"), ("key", "tls.key")];
        flags.extend(files.map(|(flag, file)| format!("--{flag}={}/{file}", manifests::TLS_PATH)));
    }
    flags
}

/// The members' endpoints inside the Kubernetes cluster. The list in the cluster's status begins with the Service,
/// which is not a member. Without a quorum it has no voters, and the peer URLs are used.
pub(crate) fn endpoints(cluster: &Cluster, members: &[Member]) -> Vec<String> {
    let voters = cluster.status.iter().flat_map(|status| &status.endpoints);
    let peers = members
        .iter()
        .filter_map(|member| member.status.as_ref()?.peer_url.as_deref())
        .filter_map(|url| url.strip_suffix(&format!(":{}", manifests::PEER_PORT)))
        .map(|url| format!("{url}:{}", manifests::CLIENT_PORT));
    let mut all = BTreeMap::new();
    for url in voters.skip(1).cloned().chain(peers) {
        let endpoint = url.trim_start_matches("http://").to_owned();
        let address = endpoint.trim_start_matches("https://").to_owned();
        all.entry(address).or_insert(endpoint);
    }
    all.into_values().collect()
}

/// Names of the Pods: first the leader's, then those of members that respond.
pub(crate) fn healthiest_first(cluster: &Cluster, members: &[Member]) -> Vec<String> {
    let summaries = cluster.status.iter().flat_map(|status| &status.members);
    let mut pods: Vec<(u8, String)> = summaries
        .map(|member| {
            let rank = match (member.role, member.health) {
                (Role::Leader, Health::Healthy) => 0,
                (_, Health::Healthy) => 1,
                (_, Health::Unhealthy) => 2,
                (_, Health::Unknown) => 3,
            };
            (rank, member.name.clone())
        })
        .collect();
    for member in members {
        let name = &member.metadata.name;
        if pods.iter().all(|(_, known)| known != name) {
            pods.push((4, name.clone()));
        }
    }
    pods.sort();
    pods.into_iter().map(|(_, name)| name).collect()
}

/// The fields of the report of `quorate explain --json` that the plugin reads (docs/on-call/explain.md).
#[derive(Debug, Clone, Default, Deserialize)]
pub(crate) struct Report {
    /// by cluster ID
    pub clusters: Vec<ClusterReport>,
}

/// One cluster, as its members report it.
#[derive(Debug, Clone, Default, Deserialize)]
pub(crate) struct ClusterReport {
    cluster_id: String,
    /// whether it can commit now
    pub can_commit: bool,
    pub members: Vec<MemberReport>,
}

#[derive(Debug, Clone, Default, Deserialize)]
pub(crate) struct MemberReport {
    /// empty until it has started
    pub name: String,
    /// `voter` or `learner`
    pub role: String,
    pub answer: Option<Answer>,
}

/// The state of a member's log.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
pub(crate) struct Answer {
    pub term: u64,
    /// commit index
    pub committed: u64,
    /// applied index
    pub applied: u64,
    pub revision: i64,
}

/// Returns the members' report of the cluster; `None` if no member responds.
///
/// # Errors
/// No member can be reached.
pub(crate) fn cluster_report(
    kubectl: &Kubectl,
    cluster: &Cluster,
    members: &[Member],
    endpoints: &Endpoints,
) -> Result<Option<ClusterReport>> {
    let text = if endpoints.list().is_empty() {
        run_in_pod(kubectl, cluster, members, &endpoints.login, TIMEOUT_MS, true)?
    } else {
        run_here(endpoints, TIMEOUT_MS, true)?
    };
    let report: Report = serde_json::from_str(&text)
        .context("cannot parse the output of `quorate explain --json`")?;
    let recorded =
        cluster.status.as_ref().and_then(|status| status.cluster_id.as_ref()?.number().ok());
    Ok(report
        .clusters
        .into_iter()
        .find(|cluster| u64::from_str_radix(&cluster.cluster_id, 16).ok() == recorded))
}
