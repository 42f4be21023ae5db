//! Rules for the health of the members, their alarms and the membership.

use quorum::MemberId;

use crate::cause::Cause;
use crate::cluster::{Cluster, Member};
use crate::finding::{Code, Findings};
use crate::observed::{Alarm, Failure, Listed, Observed, PeerReply, Status};

/// A voter that lags by this many entries would delay all writes while another one is stopped. It is
/// the lag at which etcd rejects writes.
const BEHIND_ENTRIES: u64 = 5_000;

pub(super) fn check(observed: &Observed, cluster: &Cluster, findings: &mut Findings) {
    if cluster.leader.is_none() {
        findings.add(
            Code::NoLeader,
            None,
            "no member that answers has a leader",
            "restore the quorum first; `quorate explain` shows what is missing",
        );
    }
    for member in &cluster.members {
        match &member.status {
            Some(status) => of_running(member, status, cluster, findings),
            None => of_silent(&member.listed, observed, cluster, findings),
        }
        name(&member.listed, observed, cluster, findings);
    }
    for alarm in cluster.statuses().flat_map(|status| &status.alarms) {
        of_alarm(alarm, findings);
    }
    lists(observed, cluster, findings);
    if !cluster.tolerates_a_restart() {
        findings.add(
            Code::RestartCostsQuorum,
            None,
            "with fewer than three voters, the cluster does not serve while one of them is stopped",
            "plan for an outage of some seconds, or let new members join",
        );
    }
}

fn of_silent(listed: &Listed, observed: &Observed, cluster: &Cluster, findings: &mut Findings) {
    let id = listed.id;
    if listed.name.is_empty() && listed.client_urls.is_empty() {
        return findings.add(
            Code::MemberNotStarted,
            Some(id),
            "the member was added, but has never started",
            format!("start it, or run `etcdctl member remove {id}`"),
        );
    }
    let mut errors = Vec::new();
    let own = observed.endpoints.iter();
    for endpoint in own.filter(|endpoint| listed.client_urls.contains(&endpoint.url)) {
        let url = &endpoint.url;
        match &endpoint.answer {
            Ok(other) => errors.push(format!("; {url} is member {}", other.member)),
            Err(Failure::Unreachable(error)) => errors.push(format!("; {url}: {error}")),
            Err(Failure::Denied(error)) => {
                return findings.add(
                    Code::AccessDenied,
                    Some(id),
                    format!("{url} does not return its status, although other members do: {error}"),
                    "pass a user with the role root, and the endpoints of all members; give all members the same --auth-token",
                );
            }
        }
    }
    let cause = cause_of_silence(listed, observed, cluster);
    let next_step = match cause {
        Some(Cause::SharedUrl) => {
            "it has no client URL of its own; pass an endpoint for each member".to_owned()
        }
        Some(_) => "it runs; add an endpoint at which this machine reaches it".to_owned(),
        None => format!(
            "if it runs, add an endpoint at which this machine reaches it; otherwise start it, or run `etcdctl member remove {id}`"
        ),
    };
    let message = format!("the member does not answer{}", errors.concat());
    findings.add_caused(Code::MemberUnreachable, cause, Some(id), message, next_step);
}

/// `None` if the member may be down.
fn cause_of_silence(listed: &Listed, observed: &Observed, cluster: &Cluster) -> Option<Cause> {
    let is_shared = |url: &String| {
        let mut others = cluster.members.iter().map(|member| &member.listed);
        others.any(|other| other.id != listed.id && other.client_urls.contains(url))
    };
    if !listed.client_urls.is_empty() && listed.client_urls.iter().all(is_shared) {
        return Some(Cause::SharedUrl);
    }
    let mut peers = observed.peers.iter().filter(|peer| listed.peer_urls.contains(&peer.url));
    let has_peer_port = peers.any(|peer| peer.reply == PeerReply::Cluster(cluster.id));
    let is_connected = cluster.statuses().any(|status| status.connected.contains(&listed.id))
        && !cluster.statuses().any(|status| status.disconnected.contains(&listed.id));
    (has_peer_port || is_connected).then_some(Cause::Running)
}

fn of_running(member: &Member, status: &Status, cluster: &Cluster, findings: &mut Findings) {
    let id = status.member;
    if member.listed.is_learner {
        findings.add(
            Code::LearnerPresent,
            Some(id),
            "the member is a learner, and new members must be the only learner while they join",
            format!("run `etcdctl member promote {id}` or `etcdctl member remove {id}`"),
        );
    }
    let Some(leader) = cluster.leader else {
        return;
    };
    let of_leader = cluster.statuses().find(|status| status.member == leader);
    let behind = of_leader.map_or(0, |leader| leader.applied.saturating_sub(status.applied));
    if status.leader != Some(leader)
        || of_leader.is_some_and(|leading| leading.disconnected.contains(&id))
    {
        findings.add(
            Code::MemberDisconnected,
            Some(id),
            format!("the member is not connected to the leader {}", cluster.name(leader)),
            "check again, since an election may be running; then check the network between them, and the member's log",
        );
    } else if behind >= BEHIND_ENTRIES && !member.listed.is_learner {
        findings.add(
            Code::MemberBehind,
            Some(id),
            format!("the member has applied {behind} entries fewer than the leader"),
            "wait until it has caught up; if it does not, check its disk and its log",
        );
    }
}

/// `--initial-cluster` of a new member identifies the members by their names.
fn name(listed: &Listed, observed: &Observed, cluster: &Cluster, findings: &mut Findings) {
    let name = &listed.name;
    if observed.new_member.name.as_ref() == Some(name) {
        findings.add(
            Code::NameInUse,
            Some(listed.id),
            format!("the name {name:?} of the new member is in use"),
            "choose another --name",
        );
    }
    let mut others = cluster.members.iter().map(|member| &member.listed);
    if !name.is_empty() && others.any(|other| other.id != listed.id && other.name == *name) {
        findings.add_caused(
            Code::NameInUse,
            Cause::RepeatedName,
            Some(listed.id),
            format!("several members have the name {name:?}"),
            "restart them with different values of --name",
        );
    }
}

fn of_alarm(alarm: &Alarm, findings: &mut Findings) {
    let (code, next_step) = match alarm.kind.as_str() {
        "NOSPACE" => (
            Code::AlarmNoSpace,
            "compact and defragment, or raise --quota-backend-bytes; then run `etcdctl alarm disarm`",
        ),
        "CORRUPT" => (
            Code::AlarmCorrupt,
            "replace the member whose data differs, so that it is not copied; then run `etcdctl alarm disarm`",
        ),
        _ => (Code::Alarm, "find its cause in the member's log; then run `etcdctl alarm disarm`"),
    };
    let member = Some(alarm.member).filter(|id| id.0 != 0);
    let message = format!("the alarm {} is active", alarm.kind);
    findings.add(code, member, message, next_step);
}

/// Compares the list of each member that has answered, also of one that the cluster does not list.
fn lists(observed: &Observed, cluster: &Cluster, findings: &mut Findings) {
    let expected: Vec<&Listed> = cluster.members.iter().map(|member| &member.listed).collect();
    let answers = observed.endpoints.iter();
    let answers = answers.filter_map(|endpoint| endpoint.answer.as_ref().ok());
    for status in
        answers.filter(|status| status.cluster == cluster.id && !status.members.is_empty())
    {
        let found: Vec<&Listed> = status.members.iter().collect();
        let differs = |listed: &&&Listed| entry(&found, listed.id) != entry(&expected, listed.id);
        let Some(other) = expected.iter().chain(&found).find(differs) else {
            continue;
        };
        findings.add(
            Code::MembershipsDiffer,
            Some(status.member),
            format!(
                "the member lists differ: {} is {} here, but {} in the cluster's list",
                cluster.name(other.id),
                entry(&found, other.id),
                entry(&expected, other.id)
            ),
            "check again, since a change may be running; if the difference stays, replace the member with the wrong list",
        );
    }
}

/// What a list says about a member, as far as raft depends on it.
fn entry(list: &[&Listed], id: MemberId) -> String {
    let Some(listed) = list.iter().find(|listed| listed.id == id) else {
        return "missing".to_owned();
    };
    let mut urls = listed.peer_urls.clone();
    urls.sort();
    let role = if listed.is_learner { "learner" } else { "voter" };
    format!("a {role} at {}", urls.join(","))
}
