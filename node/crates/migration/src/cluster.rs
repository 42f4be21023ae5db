//! The observations, arranged by member.

use quorum::MemberId;

use crate::observed::{Listed, Observed, PeerReply, PeerVersion, Status};
use crate::version::Version;

/// A cluster according to its leader, or to the first member that has answered.
#[derive(Clone, Debug)]
pub struct Cluster {
    pub id: u64,
    pub leader: Option<MemberId>,
    /// The cluster version. If no member reports it, the series of the oldest member.
    pub version: Option<Version>,
    pub members: Vec<Member>,
}

/// A member of the list.
#[derive(Clone, Debug)]
pub struct Member {
    pub listed: Listed,
    /// `None` if no endpoint has answered as this member.
    pub status: Option<Status>,
    /// To the nearest of its peer URLs.
    pub round_trip_us: Option<u64>,
}

impl Member {
    /// Whether the member is known to run Quorate.
    pub fn runs_quorate(&self) -> bool {
        self.status.as_ref().is_some_and(|status| status.is_quorate)
    }
}

impl Cluster {
    /// Returns `None` if no endpoint has returned a member list of the cluster with this ID.
    pub(crate) fn of(observed: &Observed, id: u64) -> Option<Cluster> {
        let answers = observed.endpoints.iter();
        let answers = answers.filter_map(|endpoint| endpoint.answer.as_ref().ok());
        let statuses: Vec<&Status> = answers.filter(|status| status.cluster == id).collect();
        let all = || statuses.iter().copied();
        let followers = all().filter(|status| status.leader.is_some());
        let leader = followers.max_by_key(|status| status.term);
        let leader = leader.and_then(|status| status.leader);
        let lists = all().filter(|status| !status.members.is_empty());
        let list = lists.min_by_key(|status| Some(status.member) != leader)?;
        // Any other endpoint can be a load balancer, whose pages come from several members.
        let is_own = |url: &String| {
            let owners = list.members.iter();
            owners.filter(|member| member.client_urls.contains(url)).count() == 1
        };
        let members = list.members.iter().map(|listed| {
            let answers = observed.endpoints.iter();
            let status = answers
                .filter_map(|endpoint| Some((&endpoint.url, endpoint.answer.as_ref().ok()?)))
                .filter(|(_, status)| (status.cluster, status.member) == (id, listed.id))
                .min_by_key(|(url, _)| !is_own(url));
            let peers = observed.peers.iter();
            let peers = peers.filter(|peer| listed.peer_urls.contains(&peer.url));
            let mut of_cluster = peers.clone().filter(|peer| peer.reply == PeerReply::Cluster(id));
            let version = of_cluster.find_map(|peer| peer.version.as_ref());
            Member {
                listed: listed.clone(),
                status: status.map(|(_, status)| completed(status.clone(), version)),
                round_trip_us: peers.filter_map(|peer| peer.round_trip_us).min(),
            }
        });
        let members: Vec<Member> = members.collect();
        let agreed = all().chain(members.iter().filter_map(|member| member.status.as_ref()));
        let agreed = agreed.filter_map(|status| Version::parse(status.cluster_version.as_ref()?));
        let own = all().filter_map(|status| Version::parse(&status.version));
        Some(Cluster {
            id,
            leader,
            version: agreed.min().or(own.min()).map(Version::series),
            members,
        })
    }

    /// `None` if no member has answered.
    pub fn largest_database_bytes(&self) -> Option<u64> {
        self.statuses().map(|status| status.database_bytes).max()
    }

    /// The name of a member, or its ID if it has none.
    pub fn name(&self, id: MemberId) -> String {
        let member = self.members.iter().find(|member| member.listed.id == id);
        match member {
            Some(member) if !member.listed.name.is_empty() => member.listed.name.clone(),
            _ => id.to_string(),
        }
    }

    /// The members that have answered.
    pub(crate) fn statuses(&self) -> impl Iterator<Item = &Status> + Clone {
        let members = self.members.iter();
        members.filter_map(|member| member.status.as_ref())
    }

    /// The members that have answered and still run etcd.
    pub(crate) fn old_statuses(&self) -> impl Iterator<Item = &Status> + Clone {
        self.statuses().filter(|status| !status.is_quorate)
    }

    pub(crate) fn voters(&self) -> usize {
        let members = self.members.iter();
        members.filter(|member| !member.listed.is_learner).count()
    }

    /// Whether the other voters are a quorum while one is stopped.
    pub(crate) fn tolerates_a_restart(&self) -> bool {
        self.voters() > quorum::need(self.voters())
    }
}

/// Takes from the peer port what a client port without HTTP does not show.
fn completed(mut status: Status, peer: Option<&PeerVersion>) -> Status {
    let Some(peer) = peer.filter(|_| status.is_program_unknown) else { return status };
    status.is_program_unknown = false;
    status.is_quorate = peer.is_quorate;
    // Without a hold, a member announces a release; a cluster version has the patch number 0.
    status.holds_version = peer.is_quorate && peer.server == peer.cluster;
    if Version::parse(&peer.cluster).is_some() {
        status.cluster_version = Some(peer.cluster.clone());
    }
    status
}
