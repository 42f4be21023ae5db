//! Compares the hash of a snapshot with those of the members.
//!
//! The sender computes its hash from the bytes that it has sent, so that hash shows only that this
//! program reads them as the sender does. The checksums of the pages show that they are intact. The
//! pages of etcd have none, and then only another voter can confirm them. The same holds for a sender
//! that knows that its hash differs.

use std::time::Duration;

use anyhow::{Result, ensure};
use api::etcdserverpb::{HashKvRequest, HashKvResponse, StatusRequest, StatusResponse};
use replica::database::Database;
use replica::member::Member;

use crate::layout::Verification;
use crate::progress::Progress;

/// A member reads its whole database for a hash.
const HASH_TIMEOUT: Duration = Duration::from_secs(600);

const ADVICE: &str = "compare the members with `etcdctl endpoint hashkv --cluster`";

/// The warning for [`Verification::Disputed`].
pub(crate) const DISPUTED: &str = "the voters have different hashes, so this backup may have damaged values; compare the members with `etcdctl endpoint hashkv --cluster`";

/// The hash of a snapshot, and what confirms it.
pub(crate) struct Verified {
    pub(crate) hash: u32,
    pub(crate) verification: Verification,
}

/// A member's hash at the revision of the snapshot, if it still has one. Another snapshot would not
/// help a database that takes longer to send than from one compaction to the next.
pub(crate) fn hash_of(
    member: &Member,
    snapshot: &Database,
    progress: &Progress,
) -> Option<HashKvResponse> {
    let endpoint = &member.endpoint;
    progress.step(format!("requesting the hash of {endpoint}"));
    let revision = snapshot.mvcc.revision();
    let compacted = snapshot.mvcc.compact_revision();
    // For the revision of a compaction, a member returns the hash from before that compaction.
    let request = HashKvRequest { revision: if revision == compacted { 0 } else { revision } };
    let call = member.unary::<HashKvResponse>("/etcdserverpb.Maintenance/HashKV", &request);
    let cause = match member.while_alive(HASH_TIMEOUT, call) {
        Ok(hash) if hash.hash_revision == revision && hash.compact_revision == compacted => {
            return Some(hash);
        }
        // Without keys, the hash depends on the progress of the compaction.
        Ok(hash)
            if hash.hash_revision == revision
                && (compacted..revision).contains(&hash.compact_revision)
                && snapshot.mvcc.keys() > 0 =>
        {
            return Some(hash);
        }
        Ok(_) => "its hash covers other revisions, as after a compaction".to_owned(),
        Err(error) => format!("{error:#}"),
    };
    eprintln!("{endpoint} has no hash of revision {revision} to compare: {cause}");
    None
}

/// Whether a member reports that its hash differs from that of its peers.
pub(crate) fn reports_divergence(member: &Member) -> bool {
    let call =
        member.unary::<StatusResponse>("/etcdserverpb.Maintenance/Status", &StatusRequest {});
    let status = member.while_alive(HASH_TIMEOUT, call);
    status.is_ok_and(|status| status.errors.iter().any(|error| error.starts_with("Diverged")))
}

/// Fails if the snapshot differs from its sender, or from two voters that agree. It consumes the
/// snapshot, because it follows the members' compactions in memory.
pub(crate) fn compare(
    mut snapshot: Database,
    of_sender: Option<HashKvResponse>,
    is_sender_in_doubt: bool,
    other_voters: impl Iterator<Item = Member>,
    progress: &Progress,
) -> Result<Verified> {
    let (own, revision) = snapshot.mvcc.hash_by_revision(0)?;
    let verified = |verification| Ok(Verified { hash: own.hash, verification });
    let mut found = own.hash;
    let mut hash_like = |snapshot: &mut Database, other: &HashKvResponse| {
        if other.compact_revision > snapshot.mvcc.compact_revision() {
            // The hash does not depend on whether the records are removed yet.
            snapshot.compact(other.compact_revision)?;
            found = snapshot.mvcc.hash_by_revision(0)?.0.hash;
        }
        anyhow::Ok(found)
    };
    if let Some(expected) = &of_sender {
        let found = hash_like(&mut snapshot, expected)?;
        ensure!(
            found == expected.hash,
            "the snapshot has the hash {found} at revision {revision}, expected the member's hash {}; {ADVICE}",
            expected.hash
        );
    }
    if snapshot.is_covered && !is_sender_in_doubt {
        return verified(Verification::PageChecksums);
    }
    let mut differing = Vec::new();
    for voter in other_voters {
        let Some(other) = hash_of(&voter, &snapshot, progress) else { continue };
        let found = hash_like(&mut snapshot, &other)?;
        if found == other.hash {
            return verified(Verification::OtherVoter);
        }
        let difference = format!(
            "the snapshot has the hash {found} at revision {revision}, and {} has {}",
            voter.endpoint, other.hash
        );
        let vote = (other.compact_revision, other.hash);
        ensure!(
            !differing.contains(&vote),
            "{difference}, like a third voter, so the sender's data is damaged; {ADVICE}"
        );
        eprintln!("{difference}");
        differing.push(vote);
    }
    if is_sender_in_doubt || !differing.is_empty() {
        return verified(Verification::Disputed);
    }
    eprintln!(
        "the snapshot has pages without checksums, and no other voter among the endpoints has a hash to compare, so a damaged value would not be noticed"
    );
    verified(if of_sender.is_some() { Verification::HashKv } else { Verification::Checksum })
}
