//! The comparison of the members' keys, by their hashes, and then of their auth revisions.
//!
//! ```text
//!   round:  status ─▶ status ─▶ wait for ─▶ hash at ─▶ count, if ─▶ Equal, Differ,
//!           (highest  (highest   the index   the         the hashes   or another round
//!           revision)  index)                revision    disagree
//! ```
//!
//! [`Agreement::Differ`] needs a proof, and so does [`Agreement::Equal`]; all else is unknown.
//!
//! - A member that has dropped a write has a lower revision, and up to that revision the same hash.
//!   So the highest revision is compared, and the applied index distinguishes such a member from
//!   one that lags.
//! - A hash depends on the compact revision, which therefore must be equal too.
//! - At the revision of a compaction, a member returns the hash that it stored then, which shows no
//!   later damage. Such a member is asked for revision 0. That hash is computed, but names one
//!   revision only in a quiet cluster, so a write costs another round.
//! - In a compacted store without keys, etcd's hash depends on the progress of the compaction.
//! - Other releases than 3.5.16 to 3.7 may hash the same data differently.
//!
//! The caller provides the requests and the time as [`Members`]; [`requests`] has their
//! messages. Leases without keys are not compared.

mod auth;
pub mod requests;
mod stall;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::Range;
use std::time::Duration;

use quorum::MemberId;

use crate::version::Version;

/// Each round hashes every database, so a cluster that is compacted in all of them is unknown.
const ROUNDS_MAX: usize = 6;
/// The releases whose hash is that of Quorate. Earlier ones treat tombstones differently.
const SAME_HASH: Range<Version> = Version::new(3, 5, 16)..Version::new(3, 8, 0);
/// The first record has revision 2, so a compaction up to this revision removes nothing.
const NOTHING_COMPACTED: i64 = 1;
/// The hash of no record. After a compaction at 0, etcd returns it for revision 0.
const EMPTY_HASH: u32 = 1_084_519_789;

/// The requests of a comparison. Each goes to one member, and must end after a timeout.
pub trait Members {
    /// `Maintenance.Status`. The error is the reason, for a person.
    fn status(&mut self, member: MemberId)
    -> impl Future<Output = Result<Position, String>> + Send;

    /// `Maintenance.Hash`, which makes the member read its database into the page cache. Returns how
    /// long that has taken; an error only means that the next hash may be slow.
    fn read_ahead(&mut self, member: MemberId) -> impl Future<Output = Duration> + Send;

    /// Whether it may be a voter of etcd that leads or has auth enabled, and so renews no lease during a
    /// hash. False if the user accepts that.
    fn may_stall_renewals(&mut self, member: MemberId) -> impl Future<Output = bool> + Send;

    /// The shortest TTL that a current lease was granted. The error is the reason, for a person.
    fn shortest_ttl(
        &mut self,
        member: MemberId,
    ) -> impl Future<Output = Result<Option<Duration>, String>> + Send;

    /// `Maintenance.HashKV`; the revision can be 0.
    fn hash(
        &mut self,
        member: MemberId,
        revision: i64,
    ) -> impl Future<Output = Result<Hash, Refusal>> + Send;

    /// A serializable `KV.Range` over all keys at a revision, with `count_only`.
    fn count(
        &mut self,
        member: MemberId,
        revision: i64,
    ) -> impl Future<Output = Result<Count, Refusal>> + Send;

    /// `Auth.AuthStatus`, which is linearizable. The error is the reason, for a person.
    fn auth(&mut self, member: MemberId) -> impl Future<Output = Result<Auth, String>> + Send;

    /// Waits briefly for a member that lags. Returns `false` if there is no time left for that.
    fn pause(&mut self) -> impl Future<Output = bool> + Send;
}

/// The response to [`Members::status`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Position {
    /// From the header, like `revision`.
    pub member: MemberId,
    pub revision: i64,
    /// `raft_index`.
    pub committed: u64,
    pub applied: u64,
    pub version: String,
}

/// The response to [`Members::hash`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Hash {
    /// From the header, like `current_revision`.
    pub member: MemberId,
    pub current_revision: i64,
    pub compact_revision: i64,
    pub hash: u32,
}

/// The response to [`Members::count`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Count {
    /// From the header.
    pub member: MemberId,
    pub keys: i64,
}

/// The response to [`Members::auth`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Auth {
    /// From the header.
    pub member: MemberId,
    pub is_enabled: bool,
    pub revision: u64,
}

/// Why a request for a revision has failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// The revision is compacted or in the future, so another one may do.
    Revision,
    /// The reason, for a person.
    Other(String),
}

impl Refusal {
    /// Classifies the text of an error, from the client port or the peer port.
    pub fn of(text: String) -> Refusal {
        if text.contains("mvcc: required revision") {
            Refusal::Revision
        } else {
            Refusal::Other(text)
        }
    }
}

/// The result of [`compare`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Comparison {
    pub agreement: Agreement,
    /// The last hash of each member that has returned one.
    pub samples: BTreeMap<MemberId, Sample>,
}

/// Whether the members have the same keys and auth revision.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Agreement {
    /// They do, at a revision that includes every write that was acknowledged before the comparison.
    Equal {
        revision: i64,
    },
    Differ(Difference),
    /// No difference was found, but these members could not be compared.
    Unknown(Vec<(MemberId, Doubt)>),
}

/// The proof that two members differ. It does not show which one is right.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Difference {
    pub members: [MemberId; 2],
    pub evidence: Evidence,
}

/// The values of the two members of a [`Difference`], in their order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Evidence {
    /// The second member has applied all entries that gave the first its revision.
    Revisions([i64; 2]),
    Hashes {
        revision: i64,
        hashes: [u32; 2],
    },
    Counts {
        revision: i64,
        keys: [i64; 2],
    },
    /// The auth revisions after the same entries; `None` where auth is off.
    Auth([Option<u64>; 2]),
}

/// Why a member could not be compared.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Doubt {
    /// A request has failed; contains the reason.
    Unanswered(String),
    /// This other member has answered in its place, as behind a load balancer.
    OtherMember(MemberId),
    Behind {
        applied: u64,
        wanted: u64,
    },
    /// No round has given a hash with the compact revision of the others.
    Compactions,
    /// Its hash differs, but it has this version, whose hash is not known to be the same.
    Algorithm(String),
    /// It was not hashed, because a lease with this TTL could expire meanwhile.
    LeasesAtRisk {
        stall: Duration,
        ttl: Duration,
    },
}

/// The hash of one member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Sample {
    pub revision: i64,
    pub compact_revision: i64,
    pub hash: u32,
    /// The keys at the revision; only counted if the hashes disagree.
    pub keys: Option<i64>,
}

/// Compares the members. It hashes one after the other, in the given order, because etcd applies no
/// write meanwhile.
pub async fn compare(members: &[MemberId], cluster: &mut impl Members) -> Comparison {
    let mut state = State {
        groups: members.iter().map(|member| (*member, *member)).collect(),
        members: members.to_vec(),
        ..State::default()
    };
    let mut first_revision = None;
    for _ in 0..ROUNDS_MAX {
        let revision = match state.round(first_revision, cluster).await {
            Ok(revision) => *first_revision.get_or_insert(revision),
            Err(difference) => {
                let agreement = Agreement::Differ(difference);
                return Comparison { agreement, samples: state.samples };
            }
        };
        if state.outsiders().is_empty() {
            if state.doubts.is_empty() && !members.is_empty() {
                let objection = auth::compare(members, &state.positions, cluster).await.err();
                let agreement = objection.unwrap_or(Agreement::Equal { revision });
                return Comparison { agreement, samples: state.samples };
            }
            break;
        }
    }
    for member in state.outsiders() {
        state.doubts.insert(member, Doubt::Compactions);
    }
    let agreement = Agreement::Unknown(state.doubts.into_iter().collect());
    Comparison { agreement, samples: state.samples }
}

#[derive(Default)]
struct State {
    members: Vec<MemberId>,
    /// Members with the same value are proved to be equal, in this round or an earlier one.
    groups: BTreeMap<MemberId, MemberId>,
    positions: BTreeMap<MemberId, Position>,
    samples: BTreeMap<MemberId, Sample>,
    /// These members have been asked to read their database.
    read_ahead: BTreeSet<MemberId>,
    /// These members get no more requests.
    doubts: BTreeMap<MemberId, Doubt>,
}

impl State {
    /// Returns the revision that the round has compared. `first_revision` is that of the first round.
    async fn round(
        &mut self,
        first_revision: Option<i64>,
        cluster: &mut impl Members,
    ) -> Result<i64, Difference> {
        for member in self.remaining() {
            self.ask_status(member, cluster).await;
        }
        let highest = self.positions.values().max_by_key(|position| position.revision);
        let Some(highest) = highest.cloned() else { return Ok(0) };
        // The fields of one status are read one after the other, so the index that covers the
        // revision comes from a later status.
        self.ask_status(highest.member, cluster).await;
        if self.doubts.contains_key(&highest.member) {
            return Ok(highest.revision);
        }
        let indexes = self.positions.values();
        let index = indexes.map(|position| position.committed.max(position.applied)).max();
        for member in self.remaining() {
            self.catch_up(member, &highest, index.unwrap_or(0), cluster).await?;
        }

        let revision = highest.revision;
        // A hash of a revision that was written during the comparison cannot be older than it.
        let is_new = first_revision.is_some_and(|first| revision > first);
        let mut hashed = Vec::new();
        for member in self.remaining() {
            if self.read_ahead.insert(member)
                && let Err(doubt) = stall::prepare(member, cluster).await
            {
                self.doubt(member, doubt);
                continue;
            }
            let is_fresh = is_new || is_uncompacted(member, revision, cluster).await;
            let asked = if is_fresh { revision } else { 0 };
            if self.ask_hash(member, asked, cluster).await {
                hashed.push(member);
            }
        }
        self.judge(&hashed)?;
        if !self.outsiders().is_empty() {
            for member in &hashed {
                self.ask_count(*member, cluster).await;
            }
            self.judge(&hashed)?;
        }
        Ok(highest.revision)
    }

    /// Waits until the member has the revision of `highest`, which the entries up to `index` give.
    async fn catch_up(
        &mut self,
        member: MemberId,
        highest: &Position,
        index: u64,
        cluster: &mut impl Members,
    ) -> Result<(), Difference> {
        // Whether a status before the present one has shown the index.
        let mut had_applied = false;
        while let Some(position) = self.positions.get(&member) {
            let applied = position.applied;
            if position.revision >= highest.revision {
                break;
            }
            if had_applied && applied >= index {
                return Err(Difference {
                    members: [highest.member, member],
                    evidence: Evidence::Revisions([highest.revision, position.revision]),
                });
            }
            had_applied = applied >= index;
            if had_applied || cluster.pause().await {
                self.ask_status(member, cluster).await;
            } else {
                self.doubt(member, Doubt::Behind { applied, wanted: index });
            }
        }
        Ok(())
    }

    async fn ask_status(&mut self, member: MemberId, cluster: &mut impl Members) {
        match cluster.status(member).await {
            Ok(position) if position.member == member => {
                self.positions.insert(member, position);
            }
            Ok(position) => self.doubt(member, Doubt::OtherMember(position.member)),
            Err(reason) => self.doubt(member, Doubt::Unanswered(reason)),
        }
    }

    /// Returns whether the member has a new sample.
    async fn ask_hash(&mut self, member: MemberId, asked: i64, cluster: &mut impl Members) -> bool {
        match cluster.hash(member, asked).await {
            Ok(hash) if hash.member != member => {
                self.doubt(member, Doubt::OtherMember(hash.member));
            }
            Ok(hash) if asked == 0 && hash.compact_revision < 0 && hash.hash == EMPTY_HASH => {}
            Ok(hash) => {
                let sample = Sample {
                    revision: if asked == 0 { hash.current_revision } else { asked },
                    compact_revision: hash.compact_revision,
                    hash: hash.hash,
                    keys: None,
                };
                self.samples.insert(member, sample);
                return true;
            }
            Err(Refusal::Revision) => {}
            Err(Refusal::Other(reason)) => self.doubt(member, Doubt::Unanswered(reason)),
        }
        false
    }

    async fn ask_count(&mut self, member: MemberId, cluster: &mut impl Members) {
        let Some(sample) = self.samples.get_mut(&member) else { return };
        match cluster.count(member, sample.revision).await {
            Ok(count) if count.member == member => sample.keys = Some(count.keys),
            Ok(count) => self.doubt(member, Doubt::OtherMember(count.member)),
            Err(Refusal::Revision) => {}
            Err(Refusal::Other(reason)) => self.doubt(member, Doubt::Unanswered(reason)),
        }
    }

    /// Compares the samples of these members in pairs.
    fn judge(&mut self, members: &[MemberId]) -> Result<(), Difference> {
        for (index, first) in members.iter().enumerate() {
            for second in &members[index + 1..] {
                self.judge_pair([*first, *second])?;
            }
        }
        Ok(())
    }

    fn judge_pair(&mut self, members: [MemberId; 2]) -> Result<(), Difference> {
        let [Some(first), Some(second)] = members.map(|member| self.samples.get(&member).copied())
        else {
            return Ok(());
        };
        let revision = first.revision;
        if second.revision != revision {
            return Ok(());
        }
        if let (Some(left), Some(right)) = (first.keys, second.keys)
            && left != right
        {
            let evidence = Evidence::Counts { revision, keys: [left, right] };
            return Err(Difference { members, evidence });
        }
        let starts = [first, second].map(|sample| sample.compact_revision.max(NOTHING_COMPACTED));
        let is_whole_history = starts == [NOTHING_COMPACTED; 2];
        let is_empty = first.keys == Some(0) && second.keys == Some(0);
        let has_keys = first.keys.or(second.keys).is_some_and(|keys| keys > 0);
        if (starts[0] == starts[1] && first.hash == second.hash) || (is_empty && !is_whole_history)
        {
            self.join(members);
        } else if starts[0] == starts[1] && (has_keys || is_whole_history) {
            if members.iter().any(|member| self.doubts.contains_key(member)) {
                return Ok(());
            }
            let mut positions = members.iter().filter_map(|member| self.positions.get(member));
            let Some(other) = positions.find(|position| !has_same_hash(position)).cloned() else {
                let evidence = Evidence::Hashes { revision, hashes: [first.hash, second.hash] };
                return Err(Difference { members, evidence });
            };
            self.doubt(other.member, Doubt::Algorithm(other.version));
        }
        Ok(())
    }

    fn join(&mut self, members: [MemberId; 2]) {
        let [kept, merged] = members.map(|member| self.groups[&member]);
        for group in self.groups.values_mut().filter(|group| **group == merged) {
            *group = kept;
        }
    }

    fn doubt(&mut self, member: MemberId, doubt: Doubt) {
        self.positions.remove(&member);
        self.doubts.insert(member, doubt);
    }

    fn remaining(&self) -> Vec<MemberId> {
        let members = self.members.iter().copied();
        members.filter(|member| !self.doubts.contains_key(member)).collect()
    }

    /// The remaining members that are not in the largest group.
    fn outsiders(&self) -> Vec<MemberId> {
        let mut remaining = self.remaining();
        let groups: Vec<MemberId> = remaining.iter().map(|member| self.groups[member]).collect();
        let size = |group: &&MemberId| groups.iter().filter(|other| other == group).count();
        let largest = groups.iter().rev().max_by_key(size);
        remaining.retain(|member| Some(&self.groups[member]) != largest);
        remaining
    }
}

/// Whether the member has provably not compacted at this revision, and so has stored no hash of it.
/// The response to `HashKV` does not show that: a stored hash has the previous compact revision.
async fn is_uncompacted(member: MemberId, revision: i64, cluster: &mut impl Members) -> bool {
    revision <= NOTHING_COMPACTED || cluster.count(member, revision - 1).await.is_ok()
}

fn has_same_hash(position: &Position) -> bool {
    Version::parse(&position.version).is_some_and(|version| SAME_HASH.contains(&version))
}

impl Difference {
    /// What was seen, with the names of the members.
    pub fn message(&self, name: impl Fn(MemberId) -> String) -> String {
        let [first, second] = self.members.map(name);
        match self.evidence {
            Evidence::Revisions([higher, lower]) => format!(
                "after the same entries of the log, {first} has revision {higher} and {second} has {lower}"
            ),
            Evidence::Hashes { revision, hashes: [left, right] } => format!(
                "at revision {revision}, {first} has the hash {left} and {second} has {right}"
            ),
            Evidence::Counts { revision, keys: [left, right] } => {
                format!("at revision {revision}, {first} has {left} keys and {second} has {right}")
            }
            Evidence::Auth(revisions) => {
                let [left, right] = revisions.map(|revision| match revision {
                    Some(revision) => format!("auth revision {revision}"),
                    None => "auth disabled".to_owned(),
                });
                format!(
                    "after the same entries of the log, {first} has {left} and {second} has {right}"
                )
            }
        }
    }
}

/// What was seen; the text follows the name of the member.
impl fmt::Display for Doubt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Doubt::Unanswered(reason) => write!(f, "cannot be asked: {reason}"),
            Doubt::OtherMember(other) => {
                write!(f, "has no endpoint of its own: member {other} has answered there")
            }
            Doubt::Behind { applied, wanted } => {
                write!(f, "lags: it has applied the log up to index {applied}, expected {wanted}")
            }
            Doubt::Compactions => {
                write!(f, "had another compact revision than the others in {ROUNDS_MAX} attempts")
            }
            Doubt::LeasesAtRisk { stall, ttl } => write!(
                f,
                "was not hashed: reading its database takes {stall:.1?}, a lease has a TTL of {ttl:?}, and etcd may renew no lease during a hash"
            ),
            Doubt::Algorithm(version) => write!(
                f,
                "has another hash, but etcd {version} may compute it differently from {} to 3.7",
                SAME_HASH.start
            ),
        }
    }
}
