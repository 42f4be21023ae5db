//! The healthy majority that a repair needs, and its word on a fetched database. The peers may run
//! any version of etcd or Quorate.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use futures::future::join_all;
use membership::{Member as MemberInfo, json};
use mvcc::KeyValueHash;
use quorum::need;
use rafthttp::{Limits, PeerClient};
use raftpb::MemberId;

use crate::config::Config;
use crate::peers::NO_KEYS_TO_HASH;
use crate::peers::repair::{ComputedHash, Request};
use crate::repair::log::{Ids, Log};

/// The timeout of a request for a read or for the members.
const REQUEST_TIME_MAX: Duration = Duration::from_secs(3);

/// The pause between two searches for a majority.
const RETRY_PAUSE: Duration = Duration::from_millis(250);

/// A peer has this long for its hash, and ten times as long as this member took, whose file was in
/// memory.
const HASH_TIME_MIN: Duration = Duration::from_secs(60);

/// Voters that serve linearizable reads, list the same members, and are a quorum without this member.
pub(super) struct Majority {
    pub serving: Vec<MemberInfo>,
    members: Vec<MemberInfo>,
    ids: Ids,
    peer_client: PeerClient,
}

/// The response of a voter to the request for its hash.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Answer {
    Hash {
        hash: u32,
        compact_revision: i64,
    },
    /// No key exists at that revision.
    NoKeys,
    /// It has no hash of that revision, for example after a compaction.
    Refused,
    Silent,
}

/// A client for the peer ports of the others.
pub(super) fn peer_client(config: &Config) -> PeerClient {
    let timeouts = config.transport.timeouts(&config.raft);
    PeerClient::new(&timeouts, &Limits::default(), &config.transport.peer_tls)
}

impl Majority {
    /// Searches for as long as a request may take, since the others may be starting or electing.
    pub(super) async fn wait_for(config: &Config, log: &Log) -> Result<Majority, String> {
        let given = config.cluster.initial_cluster.iter().map(|(_, url)| url);
        let mut urls: BTreeSet<&String> = log.peer_urls.iter().chain(given).collect();
        urls.retain(|url| !config.cluster.advertise_peer_urls.contains(url));
        if urls.is_empty() {
            return Err("this member has no peers".to_owned());
        }
        let peer_client = peer_client(config).within(REQUEST_TIME_MAX);
        let deadline = Instant::now() + config.raft.request_timeout();
        loop {
            let found = Majority::search(&peer_client, log, &urls).await;
            if found.is_ok() || Instant::now() >= deadline {
                return found;
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }

    async fn search(
        peer_client: &PeerClient,
        log: &Log,
        urls: &BTreeSet<&String>,
    ) -> Result<Majority, String> {
        let ids = log.ids;
        let requests = urls.iter().map(|url| Box::pin(current_members(peer_client, ids, url)));
        let (members, _) = futures::future::select_ok(requests)
            .await
            .map_err(|reason| format!("no healthy majority: no peer serves a read ({reason})"))?;
        if members.iter().all(|member| member.id != ids.member) {
            return Err(format!("{} is not a member of the cluster any more", ids.member));
        }
        // The list follows a linearizable read, and an ID never returns.
        if let Some(removed) = members.iter().find(|member| log.removed.contains(&member.id)) {
            return Err(format!(
                "the peers list member {}, whose removal this log has committed: they continue another history, as after --force-new-cluster; stop them",
                removed.id
            ));
        }
        let is_serving = async |voter: &MemberInfo| {
            for url in &voter.peer_urls {
                let theirs = current_members(peer_client, ids, url).await;
                if theirs.is_ok_and(|theirs| roles(&theirs) == roles(&members)) {
                    return Some(voter.clone());
                }
            }
            None
        };
        let voters = || members.iter().filter(|member| !member.is_learner);
        let others = voters().filter(|voter| voter.id != ids.member);
        let serving: Vec<MemberInfo> =
            join_all(others.map(is_serving)).await.into_iter().flatten().collect();
        let voters = voters().count();
        if serving.len() < need(voters) {
            return Err(format!(
                "no healthy majority: {} of {voters} voters serve reads, expected {}",
                serving.len(),
                need(voters)
            ));
        }
        Ok(Majority { serving, members, ids, peer_client: peer_client.clone() })
    }

    /// Checks the members in a database. raft takes its configuration from them.
    pub(super) fn check_members<'a>(
        &self,
        stored: impl IntoIterator<Item = &'a MemberInfo>,
    ) -> Result<(), String> {
        if roles(stored) == roles(&self.members) {
            return Ok(());
        }
        Err("its database lists other members, roles or peer URLs than the cluster: the membership is changing, or etcd 3.5 has not stored a change".to_owned())
    }

    /// Compares the hash of a database with the voters. Without this, a repair could copy silent
    /// damage, and make it the majority. `took`: the time for that hash.
    pub(super) async fn check_hash(
        &self,
        source: MemberId,
        fetched: KeyValueHash,
        took: Duration,
    ) -> Result<(), String> {
        let peer_client = self.peer_client.within(HASH_TIME_MIN + 10 * took);
        let request = async |voter: &MemberInfo| {
            (voter.id, self.request_hash(&peer_client, voter, fetched).await)
        };
        let answers = join_all(self.serving.iter().map(request)).await;
        let voters = self.members.iter().filter(|member| !member.is_learner).count();
        let confirmations = judge(fetched, source, &answers, need(voters))?;
        tracing::info!(
            revision = fetched.revision,
            confirmations,
            "compared the hash of the received database with the peers"
        );
        Ok(())
    }

    async fn request_hash(
        &self,
        patient: &PeerClient,
        voter: &MemberInfo,
        fetched: KeyValueHash,
    ) -> Answer {
        for url in &voter.peer_urls {
            // After the read it has applied that revision.
            if self.peer_client.downgrade_enabled(std::slice::from_ref(url)).await.is_err() {
                continue;
            }
            let request = Request::Hash { revision: fetched.revision }.encode();
            let computed = match patient.repair(url, self.ids.cluster, request).await {
                Err(rafthttp::Error::Status { status: 404, .. }) => {
                    self.request_hash_of_etcd(patient, url, fetched).await.map(Some)
                }
                response => response.map(|body| ComputedHash::decode(&body)),
            };
            match computed {
                Ok(Some(ComputedHash { hash, compact_revision })) => {
                    return Answer::Hash { hash, compact_revision };
                }
                Err(rafthttp::Error::Status { status: 400, body, .. }) => {
                    return if body.contains(NO_KEYS_TO_HASH) {
                        Answer::NoKeys
                    } else {
                        Answer::Refused
                    };
                }
                Ok(None) | Err(_) => {}
            }
        }
        Answer::Silent
    }

    /// For the revision of a compaction, etcd returns the hash of that time, which shows no later damage.
    /// It computes that of revision 0, which is the same revision unless there was a write since.
    async fn request_hash_of_etcd(
        &self,
        patient: &PeerClient,
        url: &str,
        fetched: KeyValueHash,
    ) -> Result<ComputedHash, rafthttp::Error> {
        let mut current = None;
        if fetched.revision == fetched.compact_revision {
            current = patient.hash_kv(url, self.ids.cluster, 0).await.ok();
        }
        let answer = match current.filter(|answer| answer.revision == fetched.revision) {
            Some(answer) => answer,
            None => patient.hash_kv(url, self.ids.cluster, fetched.revision).await?,
        };
        Ok(ComputedHash { hash: answer.hash, compact_revision: answer.compact_revision })
    }
}

/// The members that a peer lists after a linearizable read, which it makes for `/downgrade/enabled`.
async fn current_members(
    peer_client: &PeerClient,
    ids: Ids,
    url: &String,
) -> Result<Vec<MemberInfo>, String> {
    let read = peer_client.downgrade_enabled(std::slice::from_ref(url)).await;
    read.map_err(|error| error.to_string())?;
    let (body, cluster) = peer_client.members(url).await.map_err(|error| error.to_string())?;
    if cluster != ids.cluster {
        return Err(format!("{url} belongs to cluster {cluster}, expected {}", ids.cluster));
    }
    json::decode_member_list(&body).map_err(|error| format!("{url}: {error}"))
}

/// What raft and the transport need of the members: IDs, whether they are learners, and peer URLs.
fn roles<'a>(
    members: impl IntoIterator<Item = &'a MemberInfo>,
) -> BTreeSet<(MemberId, bool, BTreeSet<&'a String>)> {
    let role =
        |member: &'a MemberInfo| (member.id, member.is_learner, member.peer_urls.iter().collect());
    members.into_iter().map(role).collect()
}

/// Accepts a database that a quorum confirms, and returns the number of confirmations.
///
/// Hashes after different compactions cannot be compared. So a quorum of responses without any
/// difference is enough too, if a voter other than the sender confirms: the sender has the same
/// damage as its copy, so its own hash proves nothing.
fn judge(
    fetched: KeyValueHash,
    source: MemberId,
    answers: &[(MemberId, Answer)],
    quorum: usize,
) -> Result<usize, String> {
    let own = Answer::Hash { hash: fetched.hash, compact_revision: fetched.compact_revision };
    // After a compaction during the transfer, the sender stands for its database.
    let of_source = answers.iter().filter(|(id, _)| *id == source).map(|(_, answer)| *answer);
    let is_later = |answer: &Answer| matches!(answer, Answer::Hash { compact_revision, .. } if *compact_revision > fetched.compact_revision);
    let references: Vec<Answer> = [own].into_iter().chain(of_source.filter(is_later)).collect();
    let is_equal = |answer: Answer| match answer {
        // Correct members can differ here.
        Answer::Hash { .. } if !fetched.is_comparable() => (answer == own).then_some(true),
        Answer::Hash { hash, compact_revision } => {
            references.iter().find_map(|reference| match *reference {
                Answer::Hash { hash: known, compact_revision: since }
                    if since == compact_revision =>
                {
                    Some(known == hash)
                }
                _ => None,
            })
        }
        Answer::NoKeys => Some(!fetched.has_keys),
        Answer::Refused | Answer::Silent => None,
    };
    let with = |wanted| answers.iter().filter(move |(_, answer)| is_equal(*answer) == Some(wanted));
    let confirmations = with(true).count();
    let differ: Vec<String> = with(false).map(|(id, _)| id.to_string()).collect();
    let responses = answers.iter().filter(|(_, answer)| *answer != Answer::Silent).count();
    let has_witness = with(true).any(|(id, _)| *id != source);
    if has_witness && (confirmations >= quorum || differ.is_empty() && responses >= quorum) {
        Ok(confirmations)
    } else if differ.is_empty() && responses < quorum {
        Err(format!("no healthy majority: {responses} voters sent a hash, expected {quorum}"))
    } else if differ.is_empty() {
        Err(format!(
            "no other voter confirms its database: none has a hash of revision {} that can be compared, as after a compaction during the transfer; start this member again",
            fetched.revision
        ))
    } else {
        Err(format!(
            "no majority has the same data: at revision {}, the hash of its database differs from that of {}",
            fetched.revision,
            differ.join(", ")
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FETCHED: KeyValueHash =
        KeyValueHash { hash: 7, compact_revision: 5, revision: 10, has_keys: true };

    /// The first answer is that of the sender.
    fn accepts(fetched: KeyValueHash, answers: &[Answer], quorum: usize) -> bool {
        let answers: Vec<_> = (1..).map(MemberId).zip(answers.iter().copied()).collect();
        judge(fetched, MemberId(1), &answers, quorum).is_ok()
    }

    fn hash(hash: u32, compact_revision: i64) -> Answer {
        Answer::Hash { hash, compact_revision }
    }

    #[test]
    fn a_database_that_differs_from_a_voter_needs_a_quorum() {
        let same = hash(7, 5);
        assert!(accepts(FETCHED, &[same, same], 2));
        assert!(!accepts(FETCHED, &[same, hash(8, 5)], 2));
        assert!(!accepts(FETCHED, &[hash(8, 5), hash(8, 5)], 2), "damaged on its way");
        assert!(!accepts(FETCHED, &[same, Answer::NoKeys], 2));
        assert!(!accepts(FETCHED, &[same, Answer::Silent], 2));
        assert!(accepts(FETCHED, &[same, same, hash(8, 5), same], 3));
    }

    #[test]
    fn after_a_compaction_the_voters_are_compared_with_the_sender() {
        assert!(accepts(FETCHED, &[hash(1, 6), hash(1, 6)], 2));
        assert!(!accepts(FETCHED, &[hash(1, 6), hash(2, 6)], 2));
    }

    #[test]
    fn a_voter_other_than_the_sender_must_confirm() {
        let same = hash(7, 5);
        for other in [hash(2, 4), hash(2, 6), Answer::Refused] {
            assert!(!accepts(FETCHED, &[same, other], 2), "{other:?}");
            assert!(accepts(FETCHED, &[other, same], 2), "{other:?}");
            assert!(accepts(FETCHED, &[same, same, other], 3), "{other:?}");
        }
        assert!(!accepts(FETCHED, &[Answer::Refused, Answer::Refused], 2));
        assert!(!accepts(FETCHED, &[hash(1, 6), Answer::Refused], 2));
        assert!(!accepts(FETCHED, &[same], 1), "a learner next to the only voter");
    }

    #[test]
    fn a_database_without_keys_is_confirmed_by_a_voter_without_keys() {
        let empty = KeyValueHash { has_keys: false, ..FETCHED };
        assert!(accepts(empty, &[Answer::NoKeys, Answer::NoKeys], 2));
        assert!(accepts(empty, &[hash(8, 5), hash(7, 5)], 2));
        assert!(!accepts(empty, &[Answer::NoKeys, hash(8, 5)], 2));
    }
}
