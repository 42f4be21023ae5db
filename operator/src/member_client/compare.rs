//! Compares the member lists of the voters and the data of members, and checks that the voters
//! reach all members.

use std::time::Duration;

use api::etcdserverpb as pb;
use migration::agreement::requests::{self, Calls, Method};
use migration::agreement::{self, Agreement, Auth, Count, Doubt, Hash, Position, Refusal};
use prost::Message;
use quorum::MemberId;
use tokio::time::Instant;

use super::call::RESPONSE_BYTES_MAX;
use super::{CALL, Error, LONG_CALL, Members, digest};

/// The pause before a member that lags is asked again.
const LAG_PAUSE: Duration = Duration::from_millis(100);

/// The pauses of one comparison end after this time, and it fails.
const LAG_WAIT_MAX: Duration = Duration::from_secs(10);

/// The list of leases: about 350,000 IDs.
const LEASES_BYTES_MAX: u64 = 4 << 20;

/// A member, and a client URL at which it has answered.
pub(crate) struct Reached {
    pub name: String,
    pub id: MemberId,
    pub url: String,
    pub is_leader: bool,
    /// It is a voter of etcd, and the spec does not allow that its hash lets leases expire.
    pub guards_leases: bool,
}

struct Listed {
    id: MemberId,
    digest: String,
    /// The name and the peer URLs of a member that it cannot reach.
    unreached: Option<String>,
}

/// The requests of [`agreement::compare`].
struct Requests<'a> {
    client: &'a Members,
    members: &'a [Reached],
    paused: Duration,
}

impl Members {
    /// # Errors
    /// The first voter that has another list than that of `digest`, or does not reach a member.
    pub(crate) async fn compare_lists(
        &self,
        voters: &[Reached],
        digest: &str,
    ) -> Result<(), String> {
        for voter in voters {
            let listed = self.logged_in(&voter.url, || self.listed(&voter.url)).await;
            let listed = listed.map_err(|error| format!("{}: {error}", voter.name))?;
            check_list(voter, &listed, digest)?;
        }
        Ok(())
    }

    /// Returns the proof if two members have different data.
    ///
    /// # Errors
    /// Why they could not be compared.
    pub(crate) async fn compare_data(&self, members: &[Reached]) -> Result<Option<String>, String> {
        if members.len() < 2 {
            return Ok(None);
        }
        let ids: Vec<_> = members.iter().map(|member| member.id).collect();
        let mut requests = Requests { client: self, members, paused: Duration::ZERO };
        verdict(agreement::compare(&ids, &mut requests).await.agreement, members)
    }

    async fn listed(&self, url: &str) -> Result<Listed, Error> {
        let request = pb::MemberListRequest { linearizable: false };
        let list = self.call(url, "member list", CALL).send(request).await?;
        let inactive = self.unreached_peers(url).await;
        let unreached = list.members.iter().find(|member| inactive.contains(&member.id));
        Ok(Listed {
            unreached: unreached
                .map(|member| format!("{} at {}", member.name, member.peer_urls.join(", "))),
            id: MemberId(list.header.as_ref().map_or(0, |header| header.member_id)),
            digest: digest(&list.members),
        })
    }
}

fn check_list(voter: &Reached, listed: &Listed, digest: &str) -> Result<(), String> {
    let name = &voter.name;
    if listed.id != voter.id {
        Err(format!(
            "{} is not always {name}; add a URL of each member to spec.migration.from.endpoints",
            voter.url
        ))
    } else if let Some(peer) = &listed.unreached {
        Err(format!(
            "{name} does not reach {peer}; if that lasts, check its DNS, its route there, and the \
             NetworkPolicies of both sides"
        ))
    } else if listed.digest != digest {
        Err(format!(
            "{name} has another member list than the leader; if that lasts, replace that member"
        ))
    } else {
        Ok(())
    }
}

fn verdict(agreement: Agreement, members: &[Reached]) -> Result<Option<String>, String> {
    let name = |id: MemberId| {
        let member = members.iter().find(|member| member.id == id);
        member.map_or_else(|| id.to_string(), |member| member.name.clone())
    };
    match agreement {
        Agreement::Equal { .. } => Ok(None),
        Agreement::Differ(difference) => Ok(Some(difference.message(name))),
        Agreement::Unknown(doubts) => Err(match doubts.first() {
            Some((id, doubt @ Doubt::LeasesAtRisk { .. })) => format!(
                "{} {doubt}; give it memory for its database, or compact and defragment it, or \
                 accept the risk with spec.migration.allowLeaseExpiry",
                name(*id)
            ),
            Some((id, doubt)) => format!("{} {doubt}", name(*id)),
            None => "the members could not be compared".to_owned(),
        }),
    }
}

impl Calls for Requests<'_> {
    async fn call<Response: Message + Default>(
        &self,
        member: MemberId,
        method: Method,
        request: &impl Message,
    ) -> Result<Response, String> {
        let (what, within, bytes_max) = match method {
            Method::Status => ("status", CALL, RESPONSE_BYTES_MAX),
            Method::ReadAhead => ("read ahead", LONG_CALL, RESPONSE_BYTES_MAX),
            Method::Leases => ("list of leases", CALL, LEASES_BYTES_MAX),
            Method::TimeToLive => ("TTL of a lease", CALL, RESPONSE_BYTES_MAX),
            Method::Hash => ("hash", LONG_CALL, RESPONSE_BYTES_MAX),
            Method::Count => ("count", LONG_CALL, RESPONSE_BYTES_MAX),
            Method::AuthStatus => ("auth status", CALL, RESPONSE_BYTES_MAX),
        };
        let reached = self.members.iter().find(|reached| reached.id == member);
        let url = reached.map_or("", |reached| &reached.url);
        let call = || {
            let call = self.client.call(url, what, within).with_bytes_max(bytes_max);
            call.send_to(method.path(), request)
        };
        self.client.logged_in(url, call).await.map_err(|error| error.to_string())
    }
}

impl agreement::Members for Requests<'_> {
    async fn status(&mut self, member: MemberId) -> Result<Position, String> {
        requests::status(self, member).await
    }

    async fn read_ahead(&mut self, member: MemberId) -> Duration {
        let began = Instant::now();
        requests::read_ahead(self, member).await;
        began.elapsed()
    }

    async fn may_stall_renewals(&mut self, member: MemberId) -> bool {
        let guarded = self.members.iter().find(|other| other.id == member && other.guards_leases);
        let Some(guarded) = guarded else { return false };
        guarded.is_leader || self.auth(member).await.ok().is_none_or(|auth| auth.is_enabled)
    }

    async fn shortest_ttl(&mut self, member: MemberId) -> Result<Option<Duration>, String> {
        requests::shortest_ttl(self, member).await
    }

    async fn hash(&mut self, member: MemberId, revision: i64) -> Result<Hash, Refusal> {
        requests::hash(self, member, revision).await.map_err(Refusal::of)
    }

    async fn count(&mut self, member: MemberId, revision: i64) -> Result<Count, Refusal> {
        requests::count(self, member, revision).await.map_err(Refusal::of)
    }

    async fn auth(&mut self, member: MemberId) -> Result<Auth, String> {
        requests::auth(self, member).await
    }

    async fn pause(&mut self) -> bool {
        let began = Instant::now();
        tokio::time::sleep(LAG_PAUSE).await;
        self.paused += began.elapsed();
        self.paused < LAG_WAIT_MAX
    }
}

#[cfg(test)]
mod tests {
    use migration::agreement::{Difference, Evidence};

    use super::*;

    fn member(id: u64) -> Reached {
        Reached {
            name: format!("m{id}"),
            id: MemberId(id),
            url: String::new(),
            is_leader: false,
            guards_leases: false,
        }
    }

    #[test]
    fn a_voter_with_another_list_or_id_or_an_unreached_peer_fails_the_comparison() {
        let check = |id, digest: &str, unreached: Option<&str>| {
            let unreached = unreached.map(str::to_owned);
            let listed = Listed { id: MemberId(id), digest: digest.to_owned(), unreached };
            check_list(&member(2), &listed, "d")
        };
        assert_eq!(check(2, "d", None), Ok(()));
        assert!(check(2, "e", None).unwrap_err().contains("m2 has another member list"));
        assert!(check(2, "d", Some("m3")).unwrap_err().contains("m2 does not reach m3"));
        assert!(check(1, "d", None).unwrap_err().contains("is not always m2"));
    }

    #[test]
    fn only_a_proof_is_a_difference_and_no_member_may_stay_unknown() {
        let of = |agreement| verdict(agreement, &[member(1), member(2)]);
        let unanswered =
            |why: &str| Agreement::Unknown(vec![(MemberId(2), Doubt::Unanswered(why.to_owned()))]);
        let evidence = Evidence::Revisions([9, 8]);
        let difference = Difference { members: [MemberId(1), MemberId(2)], evidence };
        assert!(of(Agreement::Differ(difference)).unwrap().unwrap().contains("m2 has 8"));
        assert!(of(unanswered("hash: no answer")).unwrap_err().starts_with("m2 "));
        let at_risk = Doubt::LeasesAtRisk { stall: LAG_WAIT_MAX, ttl: LAG_WAIT_MAX };
        let error = of(Agreement::Unknown(vec![(MemberId(2), at_risk)])).unwrap_err();
        assert!(error.ends_with("spec.migration.allowLeaseExpiry"), "{error}");
        let learner = of(unanswered("hash: etcdserver: rpc not supported for learner"));
        assert!(learner.unwrap_err().ends_with("not supported for learner"));
    }
}
