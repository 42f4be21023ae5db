//! Corruption checks: compare the hashes of the keys of all members (etcd `corrupt.go`).
//!
//! A bug can make members differ although all checksums hold, and pages that etcd wrote have none.
//! If the hash of a member differs from the others, the leader raises a CORRUPT alarm for it. As in
//! etcd, the alarm stops all writes, but not reads. The `compare_…` functions depend on the hashes
//! only.
//!
//! No result replaces a database: a snapshot copies a changed value, so the majority can be wrong.
//!
//! A false alarm stops the cluster, so a hash that correct members need not share is no evidence
//! ([`KeyValueHash::is_comparable`]). That concerns only a store without keys.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use api::etcdserverpb as pb;
use mvcc::KeyValueHash;
use raftpb::MemberId;

use crate::loops::raft_client::RaftClient;
use crate::member::Member;
use crate::member::hashes::PeerHash;

/// The leader's periodic check: returns the first corrupt member, as etcd does. `before` and
/// `after` are the leader's hashes before and after a linearizable read, `revision` is the current
/// one after it.
fn compare_periodic(
    leader: MemberId,
    before: KeyValueHash,
    after: KeyValueHash,
    revision: i64,
    peers: &[PeerHash],
) -> Option<MemberId> {
    let same_moment =
        after.revision == before.revision && after.compact_revision == before.compact_revision;
    if same_moment && after.hash != before.hash {
        return Some(leader);
    }
    peers
        .iter()
        .find(|peer| {
            // The leader has applied everything that a follower can have applied, and hashes of the
            // same revisions must be equal. A compaction at revision 0 counts as none: etcd forgets
            // an unfinished one at a restart, and then sends snapshots without it.
            peer.revision > revision
                || peer.compact_revision > after.compact_revision.max(0)
                || (peer.is_comparable(before) && peer.hash != before.hash)
        })
        .map(|peer| peer.id)
}

/// The result of comparing the hashes of one compaction.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Compared {
    /// All members have the same hash.
    Equal,
    /// Some members could not be compared, and the others have the same hash.
    Incomplete,
    /// These members differ from a majority. Member 0 means that no majority agrees.
    Differ(Vec<MemberId>),
}

/// Compares the hash of a finished compaction. `members` is the number of all members, with the
/// leader.
fn compare_compaction(
    leader: MemberId,
    ours: KeyValueHash,
    peers: &[PeerHash],
    members: usize,
) -> Compared {
    let mut by_hash: BTreeMap<u32, Vec<MemberId>> = BTreeMap::from([(ours.hash, vec![leader])]);
    let comparable = peers.iter().filter(|peer| peer.is_comparable(ours));
    let mut compared = 1;
    for peer in comparable {
        by_hash.entry(peer.hash).or_default().push(peer.id);
        compared += 1;
    }
    if by_hash.len() == 1 {
        return if compared == members { Compared::Equal } else { Compared::Incomplete };
    }
    let majority = by_hash.values().position(|ids| ids.len() > members / 2);
    match majority {
        None => Compared::Differ(vec![MemberId(0)]),
        Some(majority) => Compared::Differ(
            by_hash
                .into_values()
                .enumerate()
                .filter(|(position, _)| *position != majority)
                .flat_map(|(_, ids)| ids)
                .collect(),
        ),
    }
}

/// Whether a member starts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Start {
    Allowed,
    /// The data of this member may be corrupt.
    Refused,
}

/// Returns the peers whose hash at this member's revision differs, and whether this member starts.
///
/// etcd refuses to start if any peer differs. Healthy members then cannot restart while one member
/// is corrupt, and an administrator who replaces the members that do not start would replace them
/// by copies of the corrupt one. Here a member starts if it agrees with a majority of all members;
/// the comparison of compactions finds the corrupt one. If there are not enough hashes for a
/// majority, the result is the same as in etcd.
fn compare_at_start(
    ours: KeyValueHash,
    peers: &[PeerHash],
    members: usize,
) -> (Vec<MemberId>, Start) {
    let comparable = peers.iter().filter(|peer| peer.is_comparable(ours));
    let (equal, differ): (Vec<&PeerHash>, Vec<&PeerHash>) =
        comparable.partition(|peer| peer.hash == ours.hash);
    let start = if differ.is_empty() || equal.len() + 1 > members / 2 {
        Start::Allowed
    } else {
        Start::Refused
    };
    (differ.into_iter().map(|peer| peer.id).collect(), start)
}

impl Member {
    fn member_count(&self) -> usize {
        self.state.get().cluster.get().members().count()
    }

    /// Lets these members compare themselves with the others, so that their verdicts show the
    /// difference. Member 0 stands for all.
    async fn let_report_difference(&self, ids: &[MemberId], revision: i64) {
        let cluster = self.state.get().cluster.get();
        let members = cluster.members().map(|member| member.id);
        for id in members.filter(|id| ids.contains(id) || ids == [MemberId(0)]) {
            let reported = if id == self.id {
                self.compare_with_peers(revision).await
            } else {
                self.peers.request_comparison(id, revision).await
            };
            if let Err(reason) = reported {
                tracing::warn!(member = %id, revision, reason, "the member that differs does not report it");
            }
        }
    }

    async fn raise_corrupt(&self, raft_client: &RaftClient, ids: &[MemberId]) {
        for id in ids {
            tracing::error!(member = %id, "found data inconsistency; raising alarm CORRUPT");
            let alarm = pb::AlarmRequest {
                member_id: id.0,
                action: pb::alarm_request::AlarmAction::Activate as i32,
                alarm: pb::AlarmType::Corrupt as i32,
            };
            let request = pb::InternalRaftRequest { alarm: Some(alarm), ..Default::default() };
            if let Err(error) = self.propose_own(raft_client, request).await {
                tracing::warn!(%error, "raising the CORRUPT alarm failed");
            }
        }
    }
}

/// How long a member whose hash differs from a peer waits at its start for the hashes of other
/// peers. If all members start at the same time, the healthy ones find each other within this time.
const WAIT_FOR_PEERS: Duration = Duration::from_secs(20);

/// The pause between two requests for these hashes, because each reads the whole database.
const HASH_RETRY_PAUSE: Duration = Duration::from_secs(1);

/// From this time on, the check is reported as the progress of the start.
const LONG_CHECK: Duration = Duration::from_secs(2);

/// The check before a member with data serves clients (feature gate `InitialCorruptCheck`).
///
/// # Errors
/// A peer has different data at the same revision, and no majority agrees with this member.
pub async fn initial_check(member: &Member) -> Result<()> {
    let mut until = None;
    let (ours, differ, start) = loop {
        let mut hashes = std::pin::pin!(member.all_hashes(0));
        let hashes = match tokio::time::timeout(LONG_CHECK, &mut hashes).await {
            Ok(hashes) => hashes,
            Err(_) => {
                let step = "comparing the hash of the data with the peers (InitialCorruptCheck)";
                tracing::info!(step, "reading the database");
                crate::bootstrap::set_progress(step.to_owned());
                hashes.await
            }
        };
        if member.state.get().damage().is_some() {
            // The member needs no comparison to know it, and repairs itself while it votes.
            return Ok(());
        }
        let (ours, peers) = hashes?;
        let members = member.member_count();
        let (differ, start) = compare_at_start(ours, &peers, members);
        let differ: Vec<String> = differ.iter().map(ToString::to_string).collect();
        let all_answered = peers.len() + 1 >= members;
        // From the end of the first round, which takes long with a large database.
        let until = *until.get_or_insert_with(|| Instant::now() + WAIT_FOR_PEERS);
        if start == Start::Allowed || all_answered || Instant::now() > until {
            break (ours, differ, start);
        }
        tracing::warn!(
            revision = ours.revision,
            members = differ.join(", "),
            "found data inconsistency with peers; waiting for the hashes of the others"
        );
        tokio::time::sleep(HASH_RETRY_PAUSE).await;
    };
    if start == Start::Refused {
        bail!(
            "{} found data inconsistency with peers: at revision {} the hash of this member is {}, but that of {} differs. Find out which data is right, because a snapshot can have copied damage to a majority. If this member is wrong, replace it by running `quorate repair --force` with its settings",
            member.id,
            ours.revision,
            ours.hash,
            differ.join(", ")
        );
    }
    if differ.is_empty() {
        tracing::info!("initial corruption checking passed; no corruption");
    } else {
        tracing::error!(
            revision = ours.revision,
            members = differ.join(", "),
            "found data inconsistency with peers; a majority has the same data as this member"
        );
    }
    Ok(())
}

/// Checks all members every `--corrupt-check-time` while this member is the leader.
pub(crate) async fn check_periodically(member: Arc<Member>, raft_client: Arc<RaftClient>) {
    let interval = member.config.background.corrupt_check_time;
    if interval.is_zero() {
        return;
    }
    loop {
        tokio::time::sleep(interval).await;
        if member.progress.is_leader()
            && let Err(error) = check_once(&member, &raft_client).await
        {
            tracing::warn!(%error, "failed to check hash KV");
        }
    }
}

async fn check_once(member: &Member, raft_client: &RaftClient) -> Result<(), api::Error> {
    let (before, peers) = member.all_hashes(0).await?;
    raft_client.linearizable_read().await?;
    let (after, revision) = member.hash_kv(0).await?;
    let number_of_peers_checked = peers.len();
    if let Some(id) = compare_periodic(member.id, before, after, revision, &peers) {
        member.raise_corrupt(raft_client, &[id]).await;
    }
    tracing::info!(number_of_peers_checked, "finished peer corruption check");
    Ok(())
}

/// Compares the hashes at the current revision, for the scrub of the leader. The scrub runs by
/// default, so it stops the writes only where a flag or a feature gate asks for such checks.
pub(super) async fn compare_current(
    member: &Member,
    raft_client: &RaftClient,
) -> Result<(), String> {
    let (ours, peers) = member.computed_hashes(0).await?;
    let members = member.member_count();
    let config = &member.config;
    let may_raise_alarm =
        config.features.compact_hash_check || !config.background.corrupt_check_time.is_zero();
    let revision = ours.revision;
    match compare_compaction(member.id, ours, &peers, members) {
        Compared::Equal => tracing::info!(revision, "the scrub found equal hashes on all members"),
        Compared::Incomplete => {
            tracing::info!(revision, "the scrub could not compare the hashes of all members");
        }
        Compared::Differ(ids) if may_raise_alarm => {
            member.raise_corrupt(raft_client, &ids).await;
        }
        Compared::Differ(ids) => {
            tracing::error!(
                revision,
                "the scrub found data inconsistency; compare the members with `etcdctl endpoint hashkv --cluster`"
            );
            member.let_report_difference(&ids, revision).await;
        }
    }
    Ok(())
}

/// Compares the hashes of the newest compaction that all members have finished, while this member
/// is the leader (feature gate `CompactHashCheck`).
pub(crate) async fn check_compactions(member: Arc<Member>, raft_client: Arc<RaftClient>) {
    if !member.config.features.compact_hash_check {
        return;
    }
    let mut checked = 0;
    let mut incomplete = IncompleteRounds::default();
    loop {
        tokio::time::sleep(
            member.config.background.compact_hash_check_time.max(Duration::from_millis(10)),
        )
        .await;
        if !member.progress.is_leader() {
            continue;
        }
        let members = member.member_count();
        let mut hashes = member.state.get().mvcc.stored_hashes();
        hashes.sort_by_key(|hash| std::cmp::Reverse(hash.revision));
        hashes.retain(|hash| hash.revision > checked && hash.is_comparable());
        incomplete.retain(&hashes);
        hashes.retain(|hash| incomplete.may_retry(hash.revision));
        let mut compared = 0;
        for ours in hashes {
            compared += 1;
            let peers = member.peer_hashes(ours, Duration::ZERO).await;
            match compare_compaction(member.id, ours, &peers, members) {
                Compared::Incomplete => {
                    // A member that did not respond may have the hash.
                    if peers.len() + 1 == members {
                        incomplete.count(ours.revision);
                    }
                    continue;
                }
                Compared::Equal => {
                    tracing::info!(
                        revision = ours.revision,
                        "successfully checked hash on whole cluster"
                    );
                    checked = ours.revision;
                }
                Compared::Differ(ids) => {
                    member.raise_corrupt(&raft_client, &ids).await;
                }
            }
            break;
        }
        tracing::info!(number_of_hashes_checked = compared, "finished compaction hash check");
    }
}

/// For each compaction, the number of rounds in which all members responded, but some without its
/// hash.
#[derive(Debug, Default)]
struct IncompleteRounds(BTreeMap<i64, u32>);

impl IncompleteRounds {
    /// A member that is still compacting has the hash a few rounds later. A member that has
    /// restarted since the compaction never has it, and reads its whole database for each response.
    /// After this number of rounds only later compactions are compared. etcd never stops
    /// requesting.
    const ROUNDS_MAX: u32 = 10;

    fn may_retry(&self, revision: i64) -> bool {
        self.0.get(&revision).is_none_or(|rounds| *rounds < Self::ROUNDS_MAX)
    }

    fn count(&mut self, revision: i64) {
        *self.0.entry(revision).or_default() += 1;
    }

    /// Removes compactions whose hash is not stored any more.
    fn retain(&mut self, hashes: &[KeyValueHash]) {
        self.0.retain(|revision, _| hashes.iter().any(|hash| hash.revision == *revision));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::peers::NO_KEYS_TO_HASH;

    const LEADER: MemberId = MemberId(1);

    fn hash(hash: u32, compact_revision: i64, revision: i64) -> KeyValueHash {
        KeyValueHash { hash, compact_revision, revision, has_keys: true }
    }

    fn peer(id: u64, revision: i64, hash: KeyValueHash) -> PeerHash {
        PeerHash {
            id: MemberId(id),
            revision,
            hash: hash.hash,
            compact_revision: hash.compact_revision,
        }
    }

    #[test]
    fn a_periodic_check_finds_the_member_that_differs() {
        let ours = hash(7, 5, 10);
        let compare = |after, peers: &[PeerHash]| compare_periodic(LEADER, ours, after, 12, peers);
        assert_eq!(compare(ours, &[peer(2, 10, ours), peer(3, 11, ours)]), None);
        // The data of the leader changed without a write.
        assert_eq!(compare(hash(8, 5, 10), &[]), Some(LEADER));
        // A new revision explains a new hash.
        assert_eq!(compare(hash(8, 5, 12), &[]), None);
        assert_eq!(compare(ours, &[peer(2, 13, ours)]), Some(MemberId(2)));
        assert_eq!(compare(ours, &[peer(2, 10, hash(7, 6, 10))]), Some(MemberId(2)));
        assert_eq!(
            compare(ours, &[peer(2, 10, ours), peer(3, 10, hash(9, 5, 10))]),
            Some(MemberId(3))
        );
        // After different compactions the hashes cannot be compared.
        assert_eq!(compare(ours, &[peer(3, 10, hash(9, 4, 10))]), None);
    }

    #[test]
    fn a_hash_without_keys_is_no_evidence_in_any_check() {
        let ours = KeyValueHash { has_keys: false, ..hash(7, 5, 10) };
        let peers = [peer(2, 10, hash(8, 5, 10)), peer(3, 10, hash(8, 5, 10))];
        assert_eq!(compare_periodic(LEADER, ours, ours, 10, &peers), None);
        assert_eq!(compare_compaction(LEADER, ours, &peers, 3), Compared::Incomplete);
        assert_eq!(compare_at_start(ours, &peers, 3), (vec![], Start::Allowed));
    }

    #[test]
    fn a_peer_that_has_lost_all_keys_differs() {
        let of_refusal = |text: &str, ours| {
            let error =
                rafthttp::Error::Status { url: String::new(), status: 400, body: text.to_owned() };
            PeerHash::of_refusal(MemberId(2), &error.to_string(), ours)
        };
        let ours = hash(7, 5, 10);
        let peers = [of_refusal(NO_KEYS_TO_HASH, ours).expect("a difference"), peer(3, 10, ours)];
        assert_eq!(compare_periodic(LEADER, ours, ours, 10, &peers), Some(MemberId(2)));
        assert_eq!(
            compare_compaction(LEADER, ours, &peers, 3),
            Compared::Differ(vec![MemberId(2)])
        );
        assert_eq!(of_refusal("mvcc: required revision has been compacted", ours), None);
        let never_compacted = KeyValueHash { has_keys: false, ..hash(7, -1, 10) };
        assert_eq!(of_refusal(NO_KEYS_TO_HASH, never_compacted), None);
    }

    #[test]
    fn a_compaction_at_revision_0_that_only_a_follower_has_is_no_evidence() {
        let ours = hash(7, -1, 10);
        let peers = [peer(2, 10, hash(7, 0, 10))];
        assert_eq!(compare_periodic(LEADER, ours, ours, 10, &peers), None);
    }

    #[test]
    fn a_member_of_the_majority_starts_despite_a_corrupt_peer() {
        let ours = hash(7, 5, 10);
        let same = |id| peer(id, 10, ours);
        let other = |id| peer(id, 10, hash(8, 5, 10));
        let compare = |peers: &[PeerHash], members| compare_at_start(ours, peers, members);
        let two = MemberId(2);
        assert_eq!(compare(&[same(2), same(3)], 3), (vec![], Start::Allowed));
        assert_eq!(compare(&[], 3), (vec![], Start::Allowed));
        assert_eq!(compare(&[other(2), same(3)], 3), (vec![two], Start::Allowed));
        // The third member does not respond or cannot be compared, so there is no majority.
        assert_eq!(compare(&[other(2)], 3), (vec![two], Start::Refused));
        let elsewhere = peer(3, 10, hash(7, 6, 10));
        assert_eq!(compare(&[other(2), elsewhere], 3), (vec![two], Start::Refused));
        assert_eq!(compare(&[other(2), other(3)], 3), (vec![two, MemberId(3)], Start::Refused));
        assert_eq!(compare(&[other(2)], 2), (vec![two], Start::Refused));
        // Half of the members are not a majority.
        assert_eq!(compare(&[other(2), same(3)], 4), (vec![two], Start::Refused));
    }

    #[test]
    fn a_compaction_without_all_hashes_is_skipped_after_some_rounds() {
        let mut rounds = IncompleteRounds::default();
        for _ in 0..IncompleteRounds::ROUNDS_MAX {
            assert!(rounds.may_retry(10));
            rounds.count(10);
        }
        assert!(!rounds.may_retry(10));
        assert!(rounds.may_retry(11));
        rounds.retain(&[hash(7, 5, 10)]);
        assert!(!rounds.may_retry(10));
        rounds.retain(&[hash(7, 10, 11)]);
        assert!(rounds.0.is_empty(), "a compaction without a stored hash uses memory");
    }

    #[test]
    fn a_compaction_is_compared_with_the_majority() {
        let ours = hash(7, 5, 10);
        let same = |id| peer(id, 10, ours);
        let other = |id, h| peer(id, 10, hash(h, 5, 10));
        let compare =
            |peers: &[PeerHash], members| compare_compaction(LEADER, ours, peers, members);
        assert_eq!(compare(&[same(2), same(3)], 3), Compared::Equal);
        assert_eq!(compare(&[same(2)], 3), Compared::Incomplete);
        assert_eq!(compare(&[same(2), other(3, 8)], 3), Compared::Differ(vec![MemberId(3)]));
        assert_eq!(compare(&[other(2, 8), other(3, 8)], 3), Compared::Differ(vec![LEADER]));
        assert_eq!(compare(&[other(2, 8), other(3, 9)], 3), Compared::Differ(vec![MemberId(0)]));
        assert_eq!(compare(&[peer(2, 10, hash(8, 4, 10)), same(3)], 3), Compared::Incomplete);
    }
}
