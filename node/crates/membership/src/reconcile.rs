//! The members of a database, corrected by the snapshot and the log that belong to it.
//!
//! A data directory records the members in five places, and each is wrong after some version of
//! etcd or some tool has written it (`docs/decisions/0026-who-the-voters-are.md`):
//!
//! ```text
//!   conf state of the snapshot ┐
//!   v2 store of the snapshot   ├─ two of three ─▶ conf changes of the log ─▶ members ─▶ raft
//!   bucket `members`           ┘
//!   `meta/confState`: written, never used
//! ```
//!
//! A promotion counts if any of them has it, because a voter never becomes a learner.

use std::collections::{BTreeMap, BTreeSet};

use api::etcdserverpb::InternalRaftRequest;
use backend::{View, Writer};
use prost::Message as _;
use raftpb::conf::decode_conf_change;
use raftpb::{ConfChangeType, ConfState, Entry, EntryType, Snapshot};

use crate::legacy::{self, LegacyRequest};
use crate::{Change, Error, Member, MemberId, Membership, store, v2store};

type Members = BTreeMap<MemberId, Member>;

/// The snapshot and the log that belong to a database.
#[derive(Clone, Copy, Debug)]
pub struct History<'a> {
    /// The last snapshot; its index is zero if there is none, and its data may be missing.
    pub snapshot: &'a Snapshot,
    /// All entries after the snapshot, committed or not.
    pub entries: &'a [Entry],
    /// The consistent index of the database.
    pub applied: u64,
}

/// The result of [`Membership::reconcile`].
#[derive(Debug)]
pub struct Reconciled {
    /// The membership at the consistent index of the database.
    pub membership: Membership,
    /// What was wrong in the database, one sentence each.
    pub corrections: Vec<String>,
}

impl Membership {
    /// Corrects this membership, which was loaded from `view`, by the history of its database.
    ///
    /// # Errors
    /// [`Error::OtherMembers`], [`Error::MemberMissing`], or a read error.
    pub fn reconcile(&self, view: &View, history: &History<'_>) -> Result<Reconciled, Error> {
        let metadata = history.snapshot.metadata.clone().unwrap_or_default();
        let conf_state = metadata.conf_state.unwrap_or_default();
        let v2_store = v2store::decode(&history.snapshot.data);
        let mut replay = Replay {
            database: self,
            members: match metadata.index {
                0 => Members::new(),
                _ => members_at_snapshot(self, &conf_state, v2_store.as_ref())?,
            },
            removed: BTreeSet::new(),
        };
        if let Some(v2_store) = v2_store {
            replay.removed.extend(v2_store.removed);
        }
        let added_later = replay.run(history);
        let Replay { mut members, mut removed, .. } = replay;

        members.retain(|id, _| self.member(*id).is_some() || !self.is_removed(*id));
        // Before version 3.6, etcd may never change a record of the bucket after it has created it.
        let records_are_current = store::storage_version(view)?.is_some();
        for member in members.values_mut() {
            if let Some(record) = self.member(member.id) {
                merge(member, record, records_are_current);
            }
        }
        let is_unrelated = members.keys().all(|id| self.member(*id).is_none());
        if is_unrelated && self.members().next().is_some() && history.applied > 0 {
            return Err(Error::OtherMembers {
                database: list(self.members().map(|member| member.id)),
                log: list(members.keys().copied()),
            });
        }
        let listed = self.members().map(|member| member.id);
        removed.extend(self.removed());
        removed.extend(listed.filter(|id| !added_later.contains(id)));
        removed.retain(|id| !members.contains_key(id));
        let membership = self.with_members(members, removed);
        Ok(Reconciled { corrections: corrections(self, &membership, &conf_state), membership })
    }

    /// Writes the members and raft's configuration where the database differs. Returns whether it
    /// did; the caller then ends the change.
    ///
    /// # Errors
    /// Invalid data in the membership buckets, or a read error.
    pub fn save_differences(&self, writer: &mut Writer) -> Result<bool, Error> {
        let view = writer.view();
        let (members, removed) = store::load_members(&view)?;
        let is_current = store::has_conf_state(&view, self.conf_state())?;
        drop(view);
        let mut changed = false;
        for id in members.keys().filter(|id| self.member(**id).is_none()) {
            store::delete_member(writer, *id);
            changed = true;
        }
        for id in self.removed().filter(|id| !removed.contains(id)) {
            store::remove_member(writer, id);
            changed = true;
        }
        for member in self.members() {
            if members.get(&member.id) != Some(member) || removed.contains(&member.id) {
                store::restore_member(writer, member);
                changed = true;
            }
        }
        if !is_current && self.members().next().is_some() {
            store::save_conf_state(writer, self.conf_state());
            changed = true;
        }
        Ok(changed)
    }
}

/// The members that two of the three records list. Without a v2 store, the database decides.
fn members_at_snapshot(
    database: &Membership,
    conf_state: &ConfState,
    v2_store: Option<&v2store::Contents>,
) -> Result<Members, Error> {
    let is_voter = |id: MemberId| conf_state.voters.contains(&id.0);
    let in_raft = |id: MemberId| is_voter(id) || conf_state.learners.contains(&id.0);
    let mut members = Members::new();
    match v2_store {
        Some(v2_store) => {
            let recorded = v2_store.members.values();
            let recorded = recorded.filter(|member| in_raft(member.id));
            members.extend(recorded.map(|member| (member.id, member.clone())));
        }
        None => {
            let mut voters = conf_state.voters.iter().copied().map(MemberId);
            let missing =
                voters.find(|id| database.member(*id).is_none() && !database.is_removed(*id));
            if let Some(id) = missing {
                return Err(Error::MemberMissing(id));
            }
        }
    }
    for member in database.members() {
        let id = member.id;
        if in_raft(id) || v2_store.is_none_or(|v2_store| v2_store.members.contains_key(&id)) {
            members.entry(id).or_insert_with(|| member.clone());
        }
    }
    for member in members.values_mut().filter(|member| in_raft(member.id)) {
        member.is_learner = !is_voter(member.id);
    }
    Ok(members)
}

/// Completes a member of the log by its record in the database.
fn merge(member: &mut Member, record: &Member, record_is_current: bool) {
    member.is_learner &= record.is_learner;
    if record_is_current {
        member.peer_urls.clone_from(&record.peer_urls);
    }
    if member.name.is_empty() || record_is_current && !record.name.is_empty() {
        member.name.clone_from(&record.name);
        member.client_urls.clone_from(&record.client_urls);
    }
}

/// Applies the log to the members of the snapshot.
struct Replay<'a> {
    database: &'a Membership,
    members: Members,
    /// According to the snapshot and the entries so far.
    removed: BTreeSet<MemberId>,
}

/// An entry that concerns the members.
enum Event {
    Change(Change),
    Published { id: MemberId, name: String, client_urls: Vec<String> },
}

impl Replay<'_> {
    /// Returns the IDs in the conf changes that the database has not applied.
    fn run(&mut self, history: &History<'_>) -> BTreeSet<MemberId> {
        let events: Vec<(u64, Event)> = history
            .entries
            .iter()
            .filter_map(|entry| Some((entry.index, Self::event(entry)?)))
            .collect();
        let published: BTreeSet<MemberId> = events
            .iter()
            .filter_map(|(_, event)| match event {
                Event::Published { id, .. } => Some(*id),
                Event::Change(_) => None,
            })
            .collect();
        let mut later = BTreeSet::new();
        for (index, event) in events {
            match event {
                Event::Change(change) if index > history.applied => {
                    later.insert(change.node);
                }
                Event::Change(change) => self.change(change, &published),
                Event::Published { id, name, client_urls } => {
                    if index <= history.applied
                        && let Some(member) = self.members.get_mut(&id)
                    {
                        member.name = name;
                        member.client_urls = client_urls;
                    }
                }
            }
        }
        later
    }

    fn event(entry: &Entry) -> Option<Event> {
        if entry.entry_type != i32::from(EntryType::EntryNormal) {
            let change = decode_conf_change(entry).ok()?;
            return Change::decode(&change).ok().map(Event::Change);
        }
        let request = match InternalRaftRequest::decode(entry.data.clone()) {
            Ok(request) => match request.cluster_member_attr_set {
                Some(set) => {
                    let attributes = set.member_attributes.unwrap_or_default();
                    return Some(Event::Published {
                        id: MemberId(set.member_id),
                        name: attributes.name,
                        client_urls: attributes.client_urls,
                    });
                }
                None => request.v2?,
            },
            Err(_) => api::etcdserverpb::RequestV2::decode(entry.data.clone()).ok()?,
        };
        match legacy::read(&request).ok()? {
            LegacyRequest::Attributes { id, name, client_urls } => {
                Some(Event::Published { id, name, client_urls })
            }
            LegacyRequest::Version(_) | LegacyRequest::Routine => None,
        }
    }

    /// The log does not record whether an addition was valid, and that may depend on the flags of
    /// an earlier process. It was if the database has the ID, or if the member has started.
    fn change(&mut self, change: Change, published: &BTreeSet<MemberId>) {
        let Change { kind, node: id, member: given, is_promote, .. } = change;
        let shares_url = |other: &Member| {
            let mut urls = other.peer_urls.iter();
            other.id != id && urls.any(|url| given.peer_urls.contains(url))
        };
        match kind {
            ConfChangeType::ConfChangeAddNode | ConfChangeType::ConfChangeAddLearnerNode => {
                if let Some(member) = self.members.get_mut(&id) {
                    member.is_learner &= !is_promote;
                    return;
                }
                let is_stored = self.database.member(id).is_some() || self.database.is_removed(id);
                let was_removed = self.removed.contains(&id) && self.database.member(id).is_none();
                if is_promote || was_removed || !(is_stored || published.contains(&id)) {
                    return;
                }
                if !is_stored {
                    // A learner that only this member has added may have caused the rejection.
                    self.members.retain(|_, other| {
                        !(other.is_learner && other.name.is_empty() && shares_url(other))
                    });
                }
                let member = Member {
                    is_learner: kind == ConfChangeType::ConfChangeAddLearnerNode,
                    ..given
                };
                self.members.insert(id, member);
            }
            ConfChangeType::ConfChangeRemoveNode => {
                let is_other_voter = |other: &Member| other.id != id && !other.is_learner;
                if self.members.values().any(is_other_voter) && self.members.remove(&id).is_some() {
                    self.removed.insert(id);
                }
            }
            ConfChangeType::ConfChangeUpdateNode => {
                if !self.members.values().any(shares_url)
                    && let Some(member) = self.members.get_mut(&id)
                {
                    member.peer_urls = given.peer_urls;
                }
            }
        }
    }
}

fn corrections(database: &Membership, correct: &Membership, snapshot: &ConfState) -> Vec<String> {
    let mut found = Vec::new();
    for member in correct.members() {
        let id = member.id;
        let urls = member.peer_urls.join(",");
        let Some(record) = database.member(id) else {
            found.push(format!("member {id} at {urls} was missing in the database"));
            continue;
        };
        if record.is_learner != member.is_learner {
            found.push(format!("member {id} is a voter, but the database listed it as a learner"));
        }
        if record.peer_urls != member.peer_urls {
            found.push(format!("member {id} is at {urls}, but the database had its previous URLs"));
        }
    }
    for id in database.members().map(|record| record.id) {
        if correct.member(id).is_none() {
            found.push(format!("{id} is no member, but the database listed it"));
        }
    }
    for id in snapshot.voters.iter().copied().map(MemberId) {
        if correct.member(id).is_none() && !correct.is_removed(id) {
            found.push(format!("{id} is no member, but the snapshot listed it"));
        }
    }
    found
}

fn list(ids: impl Iterator<Item = MemberId>) -> String {
    ids.map(|id| id.to_string()).collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests;
