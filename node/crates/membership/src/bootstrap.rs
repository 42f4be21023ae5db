//! Bootstrapping a new cluster, and joining an existing one.

use std::collections::BTreeMap;

use raftpb::Entry;
use raftpb::conf::Change;

use crate::{Error, Member, MemberId, Membership};

/// The fields `id` and `type` of a conf change, both zero. Protobuf would omit them, but etcd up to 3.6
/// writes them, and the entries must be equal on all members of a mixed cluster.
const ZERO_FIELDS: [u8; 4] = [8, 0, 16, 0];

/// Returns the first entries of a new cluster's log: one conf change for each member, in ascending
/// order of IDs, with the member's JSON. They have term 1, start at index 1, and are committed from
/// the beginning.
#[must_use]
pub fn bootstrap_entries(membership: &Membership) -> Vec<Entry> {
    (1u64..)
        .zip(membership.members())
        .map(|(index, member)| {
            let entry = Change::Add(member.clone()).to_entry(0);
            Entry { term: 1, index, data: [&ZERO_FIELDS, &entry.data[..]].concat().into(), ..entry }
        })
        .collect()
}

/// Gives the members of a joining member's `--initial-cluster` the IDs that they have in the
/// running cluster, and the cluster's ID.
///
/// Members are matched by their peer URLs with `same_urls`. As in etcd, it may resolve host names;
/// it returns whether two lists refer to the same addresses, or the resolver's error.
///
/// # Errors
/// [`Error::CountUnequal`], [`Error::NoMatch`].
pub fn adopt_ids(
    local: &mut Membership,
    running: &Membership,
    mut same_urls: impl FnMut(&[String], &[String]) -> Result<bool, String>,
) -> Result<(), Error> {
    let mut members: Vec<Member> = local.members().cloned().collect();
    let count = running.members().count();
    if members.len() != count {
        return Err(Error::CountUnequal { local: members.len(), remote: count });
    }
    for existing in running.members() {
        let mut reason = "<nil>".to_owned();
        let mut found = false;
        for member in &mut members {
            match same_urls(&existing.peer_urls, &member.peer_urls) {
                Ok(true) => {
                    member.id = existing.id;
                    member.is_learner = existing.is_learner;
                    found = true;
                    break;
                }
                Ok(false) => {}
                Err(error) => reason = error,
            }
        }
        if !found {
            return Err(Error::NoMatch {
                id: existing.id,
                urls: existing.peer_urls.clone(),
                reason,
            });
        }
    }
    let by_id: BTreeMap<MemberId, Member> =
        members.into_iter().map(|member| (member.id, member)).collect();
    local.replace_members(by_id);
    local.set_ids(local.local_id(), running.cluster_id());
    Ok(())
}
