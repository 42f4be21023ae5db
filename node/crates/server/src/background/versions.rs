//! The cluster version, which the leader decides from the versions of all members, the end of a
//! downgrade, and the log lines of a hold.

use std::sync::Arc;
use std::time::{Duration, Instant};

use api::etcdserverpb as pb;
use api::membershippb;
use membership::Version;
use tokio::task::JoinSet;

use crate::background::pace;
use crate::bootstrap::startup_check::{PEER_VERSION_MIN, check_peer_version, is_old_cluster};
use crate::config::ANNOUNCED_VERSION;
use crate::loops::raft_client::RaftClient;
use crate::member::Member;
use crate::member::downgrade::{is_downgrade, set_downgrade};
use crate::version_hold::{Effect, VersionHold};

/// How often the leader checks the versions of its members (etcd `monitorVersionInterval`: 5 s).
const VERSION_INTERVAL: Duration = Duration::from_secs(4);

/// The same while the cluster version is [`VERSION_FIRST`], because some member did not respond.
const VERSION_FIRST_INTERVAL: Duration = Duration::from_secs(1);

/// How long the leader of a new cluster waits for members that do not respond, before it decides on
/// [`VERSION_FIRST`].
const VERSION_TIMEOUT: Duration = Duration::from_secs(2);

/// The cluster version while the versions of some members are unknown (etcd `MinClusterVersion`).
const VERSION_FIRST: &str = "3.0.0";

/// The version that a member announces to its peers.
struct Announced {
    name: String,
    /// Without the patch version.
    version: Version,
    /// The member runs Quorate and announces an older version than this program has.
    is_held: bool,
}

/// Sets the cluster version to the lowest version of its members while this member is the leader.
pub(super) async fn decide(member: Arc<Member>, raft_client: Arc<RaftClient>) {
    let mut leadership = member.progress.leadership();
    let first: Option<Version> = VERSION_FIRST.parse().ok();
    let mut undecided_since: Option<Instant> = None;
    let mut holders = Vec::new();
    let mut published = member.lifecycle.published();
    let mut is_new_term = false;
    loop {
        let cluster = member.state.get().cluster.get();
        let wait = match cluster.version() {
            None => member.config.raft.tick,
            version if version == first.as_ref() => VERSION_FIRST_INTERVAL,
            Some(_) => VERSION_INTERVAL,
        };
        // A tick gives the first entry of the term time to be applied.
        let pause = if is_new_term { member.config.raft.tick } else { wait };
        tokio::select! {
            () = pace::wait(&member, pause) => {}
            // The first clients of a new cluster arrive now.
            Ok(()) = published.changed(), if cluster.version().is_none() => {}
            changed = leadership.changed(), if !is_new_term => {
                if changed.is_err() {
                    return;
                }
                is_new_term = true;
                continue;
            }
        }
        is_new_term = false;
        let Some(term) = member.progress.leading_term() else {
            undecided_since = None;
            holders.clear();
            continue;
        };
        let versions = member_versions(&member, wait.max(VERSION_FIRST_INTERVAL)).await;
        if let Some(versions) = &versions {
            log_holders(versions, &mut holders);
        }
        let lowest = versions.and_then(|all| all.into_iter().map(|member| member.version).min());
        if lowest.as_ref().is_some_and(|lowest| *lowest < PEER_VERSION_MIN) {
            continue;
        }
        let cluster = member.state.get().cluster.get();
        let target = if cluster.downgrade().enabled {
            downgrade_target(&cluster, lowest.as_ref())
        } else {
            match (cluster.version(), lowest) {
                (None, Some(lowest)) => Some(lowest),
                // Some members do not respond. The lowest version is safe until they do.
                (None, None) => {
                    let since = *undecided_since.get_or_insert_with(Instant::now);
                    first.clone().filter(|_| since.elapsed() >= VERSION_TIMEOUT)
                }
                (Some(decided), lowest) => lowest.filter(|lowest| decided < lowest),
            }
        };
        let Some(target) = target else { continue };
        let request = pb::InternalRaftRequest {
            cluster_version_set: Some(membershippb::ClusterVersionSetRequest {
                ver: target.to_string(),
            }),
            ..Default::default()
        };
        tracing::info!(version = %target, "updating cluster version using v3 API");
        if let Err(error) = member.propose_here(&raft_client, request, term).await {
            tracing::warn!(%error, "failed to update the cluster version");
        }
    }
}

/// Logs the members that hold the cluster version, unless they are those in `logged`. The owner
/// thus finds a member on which the flag was forgotten.
fn log_holders(versions: &[Announced], logged: &mut Vec<String>) {
    let holders = versions.iter().filter(|member| member.is_held);
    let mut holders: Vec<String> = holders.map(|member| member.name.clone()).collect();
    holders.sort();
    if holders != *logged && !holders.is_empty() {
        tracing::info!(
            members = holders.join(","),
            "these members hold the cluster version with --hold-cluster-version"
        );
    }
    *logged = holders;
}

/// Logs what the hold of this member does, at the start and after each change of the cluster
/// version.
pub(super) async fn log_hold(member: Arc<Member>, hold: VersionHold) {
    // Until then, a joining member applies the earlier versions of its cluster.
    let _ = member.lifecycle.published().wait_for(|done| *done).await;
    let mut logged = None;
    loop {
        let cluster = member.state.get().cluster.get().version().cloned();
        let cluster = cluster.filter(|version| *version >= PEER_VERSION_MIN);
        if let Some(version) = cluster.as_ref().filter(|_| cluster != logged) {
            let now = format!("{}.{}", version.major, version.minor);
            match hold.effect(version) {
                Effect::Holds => tracing::info!(
                    "holding the cluster version at {hold}, so that etcd {hold} can start on the data and join; to end this, remove --hold-cluster-version from all members"
                ),
                Effect::MayRise => tracing::warn!(
                    "the cluster version is {now}, and --hold-cluster-version={hold} lets it rise to {hold}: to keep the way back to etcd {now}, set --hold-cluster-version={now}"
                ),
                Effect::TooLate => tracing::warn!(
                    "the cluster version is already {now}, and --hold-cluster-version={hold} does not lower it, so etcd {hold} can neither start on the data nor join: lower it with `etcdctl downgrade enable {}.{}`, or remove the flag",
                    version.major,
                    version.minor - 1
                ),
            }
        }
        logged = cluster;
        tokio::time::sleep(VERSION_FIRST_INTERVAL).await;
    }
}

/// Stops this member if a peer is older than 3.5 and did not respond at the start. If the cluster
/// has had such members, all started ones must respond. To be called before the first proposal.
pub(super) async fn exclude_old_members(member: &Arc<Member>) -> Result<(), api::Error> {
    let cluster = || member.state.get().cluster.get();
    if cluster().version() >= Some(&PEER_VERSION_MIN) {
        return Ok(());
    }
    member.wait_leader(Instant::now() + member.config.raft.request_timeout()).await?;
    let cluster = cluster();
    let deadline = Instant::now() + VERSION_FIRST_INTERVAL;
    let mut requests = JoinSet::new();
    for other in cluster.members().filter(|other| other.id != member.id) {
        let member = member.clone();
        let other = other.clone();
        requests.spawn(async move {
            let versions = member.peers.versions(&other.peer_urls, deadline).await;
            (other, versions)
        });
    }
    let mut result = Ok(());
    for (other, versions) in requests.join_all().await {
        let urls = other.peer_urls.join(",");
        if let Some(versions) = versions {
            if let Err(error) = check_peer_version(&urls, &versions.server) {
                member.lifecycle.fatal(error.to_string());
                return Err(api::Error::Stopped);
            }
        } else if !other.client_urls.is_empty() && cluster.version().is_some_and(is_old_cluster) {
            let text = format!(
                "{urls} does not respond, and may run etcd before 3.5: start it with a newer version, or remove it"
            );
            result = Err(api::Error::Other(text.into()));
        }
    }
    if result.is_err() {
        tokio::time::sleep(VERSION_FIRST_INTERVAL).await;
    }
    result
}

/// The next cluster version during a downgrade: its target, if all members can still run it.
fn downgrade_target(cluster: &membership::Membership, lowest: Option<&Version>) -> Option<Version> {
    let target: Version = cluster.downgrade().target_version.parse().ok()?;
    let decided = cluster.version()?;
    let lowest = lowest?;
    if target == *decided {
        return None;
    }
    // A member of etcd 3.5 accepts a target that is too old for this one.
    if !is_downgrade(decided, &target)
        || !is_downgrade(lowest, &target)
        || target < PEER_VERSION_MIN
    {
        tracing::error!(
            %target, cluster_version = %decided, minimal_server_version = %lowest,
            "cannot downgrade to the target: a member cannot run it; run `etcdctl downgrade cancel`"
        );
        return None;
    }
    Some(target)
}

/// Checks every `--downgrade-check-time` whether a downgrade is complete, while this member is the
/// leader.
pub(super) async fn end_downgrades(member: Arc<Member>, raft_client: Arc<RaftClient>) {
    let interval = member.config.background.downgrade_check_time;
    if interval.is_zero() {
        return;
    }
    loop {
        pace::wait(&member, interval).await;
        if let Some(term) = member.progress.leading_term()
            && member.state.get().cluster.get().downgrade().enabled
        {
            let versions = member_versions(&member, VERSION_INTERVAL).await;
            let versions = versions.as_deref().unwrap_or_default();
            end_downgrade(&member, &raft_client, versions, term).await;
        }
    }
}

/// Ends the downgrade if every member runs or holds its target.
async fn end_downgrade(
    member: &Member,
    raft_client: &RaftClient,
    versions: &[Announced],
    term: u64,
) {
    let target = member.state.get().cluster.get().downgrade().target_version.clone();
    let Ok(target) = target.parse::<Version>() else {
        return;
    };
    if versions.is_empty() || versions.iter().any(|member| member.version != target.to_minor()) {
        return;
    }
    tracing::info!(cluster_version = %target, "the cluster has been downgraded");
    let request = set_downgrade(false, String::new());
    if let Err(error) = member.propose_here(raft_client, request, term).await {
        tracing::warn!(%error, "failed to cancel downgrade");
    }
}

/// The versions of all members; `None` if one of them does not respond in time.
async fn member_versions(member: &Member, timeout: Duration) -> Option<Vec<Announced>> {
    let cluster = member.state.get().cluster.get();
    let announced = |name: &str, version: &str, is_quorate: bool| {
        let version = minor(version)?;
        Some(Announced {
            name: name.to_owned(),
            is_held: is_quorate && version < minor(ANNOUNCED_VERSION)?,
            version,
        })
    };
    let own = announced(&member.config.cluster.name, &member.version_for_peers(), true)?;
    let mut versions = vec![own];
    let deadline = Instant::now() + timeout;
    for other in cluster.members().filter(|other| other.id != member.id) {
        let versions_of_other = member.peers.versions(&other.peer_urls, deadline).await?;
        if let Some(theirs) = versions_of_other.max_learners {
            let ours = member.config.cluster.max_learners;
            member.peer_diagnostics.learner_limit(other.id, theirs, ours);
        }
        let is_quorate = versions_of_other.quorate.is_some();
        versions.push(announced(&other.name, &versions_of_other.server, is_quorate)?);
    }
    Some(versions)
}

/// `3.7.3` → `3.7.0`
fn minor(version: &str) -> Option<Version> {
    let mut parts = version.split('.');
    format!("{}.{}.0", parts.next()?, parts.next()?).parse().ok()
}
