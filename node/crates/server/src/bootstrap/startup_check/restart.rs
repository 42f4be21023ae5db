//! Whether a member with a log may run: its data belongs to the cluster, and no other process runs as
//! this member.

use membership::{Member as MemberInfo, Membership};
use rafthttp::ClusterId;
use raftpb::MemberId;
use tokio::task::JoinSet;

use super::members::{Error, check_learners, check_name};
use super::old_members::{self, PEER_VERSION_MIN};
use super::requests::{ClusterReport, TIME_LIMIT, peer_client, request_members, urls_of};
use crate::bootstrap::Bootstrapped;
use crate::config::{self, Config};

/// Checks whether a member with a log may run: its data belongs to the cluster, and no other
/// process runs as this member.
///
/// # Errors
/// The member must not run.
pub async fn check_restart(config: &Config, bootstrapped: &Bootstrapped) -> Result<(), Error> {
    if config.cluster.force_new_cluster {
        return Ok(());
    }
    let id = bootstrapped.id;
    let disk = ClusterId(bootstrapped.cluster_id);
    let members = bootstrapped.applier.cluster().get();
    // etcd does not start then. But the flag may have changed on all members, and the quorum needs
    // them.
    if let Err(error) = check_learners(&config.cluster, members.members()) {
        tracing::warn!(%error, "starts although the cluster has too many learners");
    }
    let peer_client = peer_client(config).within(TIME_LIMIT);
    let listed = members.members().filter(|member| member.id != id);
    let listed = listed.flat_map(|member| &member.peer_urls);
    let listed: Vec<(String, String)> =
        listed.map(|url| ("in its data".to_owned(), url.clone())).collect();
    let given = urls_of(&config.cluster.peer_urls_by_name(), |name| name != config.cluster.name);
    let may_be_old = members.version() < Some(&PEER_VERSION_MIN);
    let maybe_old = listed.iter().filter(|_| may_be_old).map(|(_, url)| url);
    let (versions, other_process, listed, given) = tokio::join!(
        old_members::check_peers(&peer_client, maybe_old),
        check_other_process(config, bootstrapped),
        request_members(&peer_client, &listed, TIME_LIMIT),
        request_members(&peer_client, &given, TIME_LIMIT)
    );
    other_process?;
    versions?;
    check_twins(config, bootstrapped, &given).await?;
    let of_cluster = listed.iter().chain(&given).filter_map(|report| {
        let (theirs, members) = report.result.as_ref().ok()?;
        (*theirs == disk).then_some((report.url.as_str(), members.as_slice()))
    });
    let of_cluster: Vec<_> = of_cluster.collect();
    for (url, members) in &of_cluster {
        check_changed_name(&config.cluster, id, url, members)?;
    }
    if !of_cluster.is_empty() {
        return Ok(());
    }
    let was_always_alone = members.members().count() == 1 && members.removed().next().is_none();
    if was_always_alone && config.cluster.peer_urls_by_name().len() > 1 {
        tracing::warn!(
            data_dir = %config.storage.data_dir.display(),
            "--initial-cluster has several members, but the data has only this one, so it serves as a cluster of its own; if a snapshot was restored on each machine, stop all, and restore it with --name, --initial-cluster and --initial-advertise-peer-urls"
        );
    }
    let own: Vec<MemberInfo> = members.members().cloned().collect();
    let dir = config.storage.data_dir.display().to_string();
    check_changed_name(&config.cluster, id, &dir, &own)?;
    let responded =
        |report: &'_ ClusterReport| Some((report.url.clone(), report.result.as_ref().ok()?.0));
    let Some((url, theirs)) = given.iter().find_map(responded) else {
        return Ok(());
    };
    if is_of_given_token(&config.cluster, disk)
        || is_own_data(&config.cluster, &members, &listed, &given)
    {
        tracing::warn!(
            cluster_id = %disk,
            running_cluster_id = %theirs,
            peer_url = url,
            initial_cluster_token = config.cluster.initial_cluster_token,
            "a peer in --initial-cluster belongs to another cluster; this member continues in the cluster of its data"
        );
        return Ok(());
    }
    Err(Error::Other(format!(
        "cluster ID mismatch: the data in {dir} belongs to cluster {disk}, but {url} in --initial-cluster belongs to cluster {theirs}: use another --data-dir for this member, or correct --initial-cluster; to join that cluster, add this member (`etcdctl member add`) and start it with an empty directory"
    )))
}

/// Checks that no other process runs as this member. The listeners of this process close every
/// connection until the member serves, so any response is from another process.
///
/// # Errors
/// Another process responds, and both could vote.
pub async fn check_other_process(
    config: &Config,
    bootstrapped: &Bootstrapped,
) -> Result<(), Error> {
    let id = bootstrapped.id;
    let cluster = ClusterId(bootstrapped.cluster_id);
    let peer_client = peer_client(config).within(TIME_LIMIT);
    let members = bootstrapped.applier.cluster().get();
    let listed = members.member(id).map(|member| member.peer_urls.clone());
    let mut own = listed.unwrap_or_default();
    own.extend(config.cluster.advertise_peer_urls.iter().cloned());
    own.sort();
    own.dedup();
    let mut requests = JoinSet::new();
    for url in own {
        let peer_client = peer_client.clone();
        requests.spawn(async move {
            let is_member = peer_client.is_member(&url, cluster, id, None).await;
            (url, matches!(is_member, Ok(true)))
        });
    }
    while let Some(response) = requests.join_next().await {
        if let Ok((url, true)) = response {
            let endpoints = config.cluster.advertise_client_urls.join(",");
            let urls = config.cluster.advertise_peer_urls.join(",");
            return Err(Error::Other(format!(
                "member {id} is already running at {url}: this data directory is a copy of its directory. Two processes of one member could vote twice. To run the copy as a cluster of its own, start it with --force-new-cluster and give it its own URL: `etcdctl --endpoints={endpoints} member update {id} --peer-urls={urls}`; to run an additional member, add it (`etcdctl member add`) and start it with an empty directory"
            )));
        }
    }
    Ok(())
}

/// Checks that no other member of `--initial-cluster` runs with the ID of this one. A restore without the
/// flags of a cluster gives every directory the same IDs, and each is then a cluster of its own.
async fn check_twins(
    config: &Config,
    bootstrapped: &Bootstrapped,
    given: &[ClusterReport],
) -> Result<(), Error> {
    let id = bootstrapped.id;
    let cluster = ClusterId(bootstrapped.cluster_id);
    let peer_client = peer_client(config).within(TIME_LIMIT);
    for ClusterReport { name, url, result } in given {
        // A real peer is listed by its cluster, which lists this member at its own URL. It gets no
        // message for another ID, which early releases of etcd 3.5 would accept.
        let shows_real_peer = |member: &MemberInfo| {
            if member.id == id {
                member.peer_urls.iter().any(|own| config.cluster.advertise_peer_urls.contains(own))
            } else {
                member.name == *name || member.peer_urls.contains(url)
            }
        };
        let Ok((theirs, members)) = result else { continue };
        let may_be_twin =
            members.iter().all(|member| member.id == id) || !members.iter().any(shows_real_peer);
        if *theirs == cluster
            && may_be_twin
            && matches!(peer_client.is_member(url, cluster, id, None).await, Ok(true))
        {
            return Err(Error::Other(format!(
                "{name} of --initial-cluster runs at {url} with the same member ID as this member, {id}, so each would serve as a cluster of its own: their directories are copies, or were restored without the flags of the cluster. Restore the snapshot on each machine with its --name, --initial-cluster and --initial-advertise-peer-urls; or keep {name}, add this member to it (`etcdctl member add`), and start it with an empty directory"
            )));
        }
    }
    Ok(())
}

/// Whether the data is that of this member although peers of another cluster respond, which may have
/// got the addresses of former members. It is not if that cluster expects this member, if it has the
/// addresses of the voters that this member needs, or if the data is that of another member.
fn is_own_data(
    config: &config::Cluster,
    members: &Membership,
    listed: &[ClusterReport],
    given: &[ClusterReport],
) -> bool {
    let has_own_url = |member: &MemberInfo| {
        let mut urls = member.peer_urls.iter();
        urls.any(|url| config.advertise_peer_urls.contains(url))
    };
    let mut foreign = given.iter().filter_map(|report| report.result.as_ref().ok());
    let is_expected = foreign.any(|(_, members)| members.iter().any(has_own_url));
    let is_taken = |voter: &&MemberInfo| {
        let mut responded = listed.iter().filter(|report| report.result.is_ok());
        responded.any(|report| voter.peer_urls.contains(&report.url))
    };
    let has_no_quorum =
        2 * members.voters().filter(is_taken).count() >= members.voters().count().max(1);
    // The data of a member that has applied nothing does not list it.
    let own = members.member(members.local_id());
    let is_other_member = own.is_some_and(|own| own.name != config.name && !has_own_url(own));
    !(is_expected || has_no_quorum || is_other_member)
}

/// Whether this is the cluster that an explicit `--initial-cluster-token` and `--initial-cluster`
/// create.
fn is_of_given_token(config: &config::Cluster, cluster: ClusterId) -> bool {
    let by_name = config.peer_urls_by_name();
    let token = &config.initial_cluster_token;
    config.initial_cluster_token_given
        && Membership::seed(&by_name, token, config.max_learners)
            .is_ok_and(|given| given.cluster_id() == cluster.0)
}

/// Checks that a member does not change its name to that of another one. etcd allows two members
/// with one name; such a member can restart.
fn check_changed_name(
    config: &config::Cluster,
    id: MemberId,
    source: &str,
    members: &[MemberInfo],
) -> Result<(), Error> {
    let is_unchanged = |member: &MemberInfo| member.id == id && member.name == config.name;
    match check_name(config, id, source, members) {
        Err(taken) if members.iter().any(is_unchanged) => {
            tracing::warn!("two members have the same name: {taken}");
            Ok(())
        }
        result => result,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(id: u64, name: &str) -> MemberInfo {
        MemberInfo { id: MemberId(id), name: name.to_owned(), ..MemberInfo::default() }
    }

    #[test]
    fn a_member_cannot_change_its_name_to_that_of_another() {
        let config = config::Cluster { name: "a".to_owned(), ..config::Cluster::default() };
        let refused = |members: &[MemberInfo]| {
            let answer = check_changed_name(&config, MemberId(1), "http://b:2380", members);
            answer.map_err(|error| error.to_string()).err()
        };
        assert_eq!(refused(&[member(1, "a"), member(2, "b")]), None);
        assert_eq!(refused(&[member(1, "c"), member(2, "b")]), None);
        let taken = refused(&[member(1, "c"), member(2, "a")]).expect("an error");
        assert!(taken.contains("the name a is already used by member 2"), "{taken}");
        assert_eq!(refused(&[member(1, "a"), member(2, "a")]), None);
    }
}
