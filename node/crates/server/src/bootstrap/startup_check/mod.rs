//! The checks before a member starts: whether its flags are consistent, and whether they agree with
//! the members that already run.
//!
//! ```text
//!  no log   flags ▶ request the members from every peer URL ▶ decide ▶ Start::New or Start::Join
//!  a log    disk (IDs, members) ▶ request the members from its own and the other peer URLs ▶ decide
//! ```
//!
//! Nothing is written before these checks. Each error states the cause, what was seen, and what to
//! do next. `docs/on-call/start-errors.md` and `docs/on-call/join-errors.md` list them, and a test
//! of the program produces each one.

mod join;
mod members;
mod new_cluster;
mod old_members;
mod requests;
mod restart;

use std::collections::BTreeMap;

use membership::{Membership, format_initial_cluster};

use self::members::same_urls;
use self::requests::{ClusterReport, TIME_LIMIT, peer_client, request_members, urls_of};
use crate::bootstrap::Start;
use crate::config::{self, Config};

pub use members::Error;
pub(crate) use old_members::{PEER_VERSION_MIN, check_peer_version, is_old_cluster};
pub use restart::{check_other_process, check_restart};

/// Decides how a member without a log starts. The disk is not changed.
///
/// # Errors
/// The member must not start.
pub async fn plan_first_start(config: &Config) -> Result<Start, Error> {
    let by_name = config.cluster.peer_urls_by_name();
    let membership = seed(&config.cluster, &by_name)?;
    let peer_client = peer_client(config);
    let others = urls_of(&by_name, |name| name != config.cluster.name);
    let own = urls_of(&by_name, |name| name == config.cluster.name);
    if config.cluster.new_cluster {
        let peer_client = peer_client.within(TIME_LIMIT);
        let (reports, own, versions) = tokio::join!(
            request_members(&peer_client, &others, TIME_LIMIT),
            request_members(&peer_client, &own, TIME_LIMIT),
            old_members::check_peers(&peer_client, others.iter().map(|(_, url)| url))
        );
        check_own_url(&own)?;
        versions?;
        new_cluster::decide_new(&config.cluster, membership, &reports)
    } else {
        if others.is_empty() {
            let initial = format_initial_cluster(&by_name);
            return Err(Error::Other(format!(
                "cannot join: --initial-cluster={initial} has no other member: add the running members (`etcdctl member list`), or start a new cluster with --initial-cluster-state=new"
            )));
        }
        let time_limit = config.raft.request_timeout();
        let (reports, own) = tokio::join!(
            request_members(&peer_client, &others, time_limit),
            request_members(&peer_client, &own, TIME_LIMIT)
        );
        check_own_url(&own)?;
        let membership = join::decide_join(&config.cluster, membership, &reports)?;
        join::warn_of_clocks(&peer_client, &reports).await;
        join::check_versions(&peer_client, &others, time_limit).await?;
        Ok(Start::Join(membership))
    }
}

/// Requests the members from these peer URLs, and returns each list or error.
pub async fn members_of_peers(
    config: &Config,
    urls: &[String],
) -> Vec<Result<Vec<membership::Member>, String>> {
    let urls: Vec<_> = urls.iter().map(|url| (String::new(), url.clone())).collect();
    let reports = request_members(&peer_client(config), &urls, config.raft.request_timeout()).await;
    reports.into_iter().map(|report| report.result.map(|(_, members)| members)).collect()
}

/// Returns the membership in `--initial-cluster`, if the flags are consistent.
fn seed(
    config: &config::Cluster,
    by_name: &BTreeMap<String, Vec<String>>,
) -> Result<Membership, Error> {
    let mut owners: BTreeMap<&String, &String> = BTreeMap::new();
    for (other, url) in &config.initial_cluster {
        if let Some(one) = owners.insert(url, other) {
            return Err(Error::Other(format!(
                "--initial-cluster has the peer URL {url} twice (for {one} and for {other}): each member needs its own"
            )));
        }
    }
    let initial = format_initial_cluster(by_name);
    let mut advertised = config.advertise_peer_urls.clone();
    advertised.sort();
    let name = &config.name;
    let Some(ours) = by_name.get(name) else {
        let urls = advertised.join(",");
        return Err(Error::Other(format!(
            "couldn't find local name {name:?} in the initial cluster configuration ({initial}): add {name}={urls} to --initial-cluster, or correct --name"
        )));
    };
    // As in etcd, the URLs of a joining member are not compared here: the running cluster has them
    // already.
    if config.new_cluster && !same_urls(ours, &advertised)? {
        let missing: Vec<String> = ours
            .iter()
            .filter(|url| !advertised.contains(url))
            .map(|url| format!("{name}={url}"))
            .collect();
        if !missing.is_empty() {
            let missing = missing.join(",");
            let advertised = advertised.join(",");
            return Err(Error::Other(format!(
                "--initial-cluster has {missing} but missing from --initial-advertise-peer-urls={advertised}: make both the same; if these URLs belong to two members, give each its own --name"
            )));
        }
        let missing = advertised.iter().filter(|url| !ours.contains(url));
        let missing = missing.cloned().collect::<Vec<_>>().join(",");
        return Err(Error::Other(format!(
            "--initial-advertise-peer-urls has {missing} but missing from --initial-cluster={initial}: make both the same"
        )));
    }
    let token = &config.initial_cluster_token;
    Ok(Membership::seed(by_name, token, config.max_learners)?)
}

/// Checks that no other process serves the peer URL of this member. The listeners of this process
/// close every connection until the member serves.
fn check_own_url(own: &[ClusterReport]) -> Result<(), Error> {
    let responded =
        own.iter().find_map(|report| Some((&report.url, report.result.as_ref().ok()?.0)));
    match responded {
        Some((url, cluster)) => Err(Error::Other(format!(
            "{url} is this member's peer URL, but another process serves it, of cluster {cluster}: two members cannot have the same URL. Stop that process, or use another --initial-advertise-peer-urls"
        ))),
        None => Ok(()),
    }
}
