//! Compares the member lists of the voters and the data of members, and checks that the voters
//! reach all members.

use std::time::Duration;

use api::etcdserverpb as pb;
use api::etcdserverpb::auth_client::AuthClient;
use api::etcdserverpb::lease_client::LeaseClient;
use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use migration::agreement::{self, Agreement, Auth, Count, Doubt, Hash, Position, Refusal};
use quorum::MemberId;
use tokio::time::Instant;

use super::{CALL, Error, LONG_CALL, Members, answer, bounded, digest};

/// The pause before a member that lags is asked again.
const LAG_PAUSE: Duration = Duration::from_millis(100);

/// The pauses of one comparison end after this time, and it fails.
const LAG_WAIT_MAX: Duration = Duration::from_secs(10);

/// Requests for the TTL of a lease that are in flight.
const TTL_REQUESTS_MAX: usize = 32;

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
        let request = bounded(pb::MemberListRequest { linearizable: false }, CALL);
        let list = answer("member list", CALL, self.cluster(url)?.member_list(request)).await?;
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

impl Requests<'_> {
    fn url(&self, id: MemberId) -> &str {
        let member = self.members.iter().find(|member| member.id == id);
        member.map_or("", |member| &member.url)
    }
}

impl agreement::Members for Requests<'_> {
    async fn status(&mut self, member: MemberId) -> Result<Position, String> {
        let client = self.client;
        let url = self.url(member);
        let call = || async {
            let request = bounded(pb::StatusRequest {}, CALL);
            answer("status", CALL, client.maintenance(url)?.status(request)).await
        };
        let status = client.logged_in(url, call).await.map_err(|error| error.to_string())?;
        let header = status.header.unwrap_or_default();
        Ok(Position {
            member: MemberId(header.member_id),
            revision: header.revision,
            committed: status.raft_index,
            applied: status.raft_applied_index,
            version: status.version,
        })
    }

    async fn read_ahead(&mut self, member: MemberId) -> Duration {
        let client = self.client;
        let url = self.url(member);
        let call = || async {
            let request = bounded(pb::HashRequest {}, LONG_CALL);
            answer("read ahead", LONG_CALL, client.maintenance(url)?.hash(request)).await
        };
        let began = Instant::now();
        let _ = client.logged_in(url, call).await;
        began.elapsed()
    }

    async fn may_stall_renewals(&mut self, member: MemberId) -> bool {
        let guarded = self.members.iter().find(|other| other.id == member && other.guards_leases);
        let Some(guarded) = guarded else { return false };
        guarded.is_leader || self.auth(member).await.ok().is_none_or(|auth| auth.is_enabled)
    }

    async fn shortest_ttl(&mut self, member: MemberId) -> Result<Option<Duration>, String> {
        let client = self.client;
        let url = self.url(member);
        let call = || async {
            let mut service = LeaseClient::new(client.authorized(url)?);
            let request = bounded(pb::LeaseLeasesRequest {}, CALL);
            let list = answer("list of leases", CALL, service.lease_leases(request)).await?;
            let requests =
                stream::iter(list.leases).map(|lease| {
                    let mut service = service.clone();
                    let request =
                        bounded(pb::LeaseTimeToLiveRequest { id: lease.id, keys: false }, CALL);
                    async move {
                        answer("TTL of a lease", CALL, service.lease_time_to_live(request)).await
                    }
                });
            requests.buffer_unordered(TTL_REQUESTS_MAX).try_collect::<Vec<_>>().await
        };
        let leases = client.logged_in(url, call).await.map_err(|error| error.to_string())?;
        Ok(agreement::shortest_ttl(leases.iter().map(|lease| lease.granted_ttl)))
    }

    async fn hash(&mut self, member: MemberId, revision: i64) -> Result<Hash, Refusal> {
        let client = self.client;
        let url = self.url(member);
        let call = || async {
            let request = bounded(pb::HashKvRequest { revision }, LONG_CALL);
            answer("hash", LONG_CALL, client.maintenance(url)?.hash_kv(request)).await
        };
        let hash = client.logged_in(url, call).await.map_err(|error| refusal(&error))?;
        let header = hash.header.unwrap_or_default();
        Ok(Hash {
            member: MemberId(header.member_id),
            current_revision: header.revision,
            compact_revision: hash.compact_revision,
            hash: hash.hash,
        })
    }

    async fn count(&mut self, member: MemberId, revision: i64) -> Result<Count, Refusal> {
        let client = self.client;
        let url = self.url(member);
        let call = || async {
            let all_keys = pb::RangeRequest {
                key: Bytes::from_static(b"\0"),
                range_end: Bytes::from_static(b"\0"),
                count_only: true,
                serializable: true,
                revision,
                ..pb::RangeRequest::default()
            };
            answer("count", LONG_CALL, client.kv(url)?.range(bounded(all_keys, LONG_CALL))).await
        };
        let range = client.logged_in(url, call).await.map_err(|error| refusal(&error))?;
        let member = MemberId(range.header.unwrap_or_default().member_id);
        Ok(Count { member, keys: range.count })
    }

    async fn auth(&mut self, member: MemberId) -> Result<Auth, String> {
        let client = self.client;
        let url = self.url(member);
        let call = || async {
            let service = AuthClient::new(client.authorized(url)?);
            let mut service = service.max_decoding_message_size(super::ANSWER_BYTES_MAX);
            let request = bounded(pb::AuthStatusRequest {}, CALL);
            answer("auth status", CALL, service.auth_status(request)).await
        };
        let status = client.logged_in(url, call).await.map_err(|error| error.to_string())?;
        let member = MemberId(status.header.unwrap_or_default().member_id);
        Ok(Auth { member, is_enabled: status.enabled, revision: status.auth_revision })
    }

    async fn pause(&mut self) -> bool {
        let began = Instant::now();
        tokio::time::sleep(LAG_PAUSE).await;
        self.paused += began.elapsed();
        self.paused < LAG_WAIT_MAX
    }
}

fn refusal(error: &Error) -> Refusal {
    Refusal::of(error.to_string())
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
