//! Conf changes: decode, validate and apply them.

use backend::Writer;
use raftpb::{ConfChange, ConfChangeType, ConfState};

use crate::{Error, Member, MemberId, Membership, json, store};

/// A conf change, decoded from its entry.
///
/// This includes changes that etcd applies but never proposes, and that [`raftpb::conf::Change`]
/// therefore rejects: an entry must have the same effect on every member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change {
    /// The ID of the request that waits for this change; zero in bootstrap entries.
    pub request_id: u64,
    /// The type of change in raft.
    pub kind: ConfChangeType,
    /// The ID of the affected member.
    pub node: MemberId,
    /// The member in the entry's context, for an add or an update.
    pub member: Member,
    /// For an add: an existing learner becomes a voter.
    pub is_promote: bool,
    /// For an add by a quorate leader: the maximum number of learners that it allowed.
    pub learners_max: Option<usize>,
}

/// The effect of a conf change, for components that keep connections to peers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Applied {
    /// A new member.
    Added(Member),
    /// A learner became a voter.
    Promoted(MemberId),
    /// A member was removed permanently.
    Removed(MemberId),
    /// The new peer URLs of a member; `None` if it was unknown and nothing changed.
    Updated(MemberId, Option<Vec<String>>),
}

impl Change {
    /// Decodes a conf change.
    ///
    /// # Errors
    /// Entries that etcd never writes, and that make it stop: an unknown type, invalid JSON, or two
    /// different IDs.
    pub fn decode(change: &ConfChange) -> Result<Change, Error> {
        let kind = ConfChangeType::try_from(change.change_type)
            .map_err(|_| Error::UnknownChange(change.change_type))?;
        let node = MemberId(change.node_id);
        let json::Context { member, is_promote, learners_max } = match kind {
            ConfChangeType::ConfChangeAddNode | ConfChangeType::ConfChangeAddLearnerNode => {
                json::decode_context(&change.context)?
            }
            ConfChangeType::ConfChangeUpdateNode => json::Context {
                member: json::decode_member(&change.context)?,
                ..json::Context::default()
            },
            ConfChangeType::ConfChangeRemoveNode => json::Context {
                member: Member { id: node, ..Member::default() },
                ..json::Context::default()
            },
        };
        if member.id != node {
            return Err(Error::IdMismatch { entry: node, context: member.id });
        }
        Ok(Change { request_id: change.id, kind, node, member, is_promote, learners_max })
    }
}

impl Membership {
    /// Checks whether a change is allowed for the current members, with etcd's rules in etcd's
    /// order. Only members added by conf changes count, not those from the initial configuration.
    ///
    /// All members must get the same result, so the limit on learners is that of the leader that
    /// proposed the change. If the leader runs etcd, the change contains no limit, and
    /// [`learners_max_of_etcd`](Membership::learners_max_of_etcd) applies, except to a member that
    /// the cluster listed when this one joined.
    ///
    /// # Errors
    /// The first seven variants of [`Error`].
    pub fn validate(&self, change: &Change) -> Result<(), Error> {
        if self.is_removed(change.node) {
            return Err(Error::IdRemoved);
        }
        let existing = self.stored_member(change.node);
        match change.kind {
            ConfChangeType::ConfChangeAddNode | ConfChangeType::ConfChangeAddLearnerNode
                if change.is_promote =>
            {
                if !existing.ok_or(Error::IdNotFound)?.is_learner {
                    return Err(Error::NotLearner);
                }
            }
            ConfChangeType::ConfChangeAddNode | ConfChangeType::ConfChangeAddLearnerNode => {
                if existing.is_some() {
                    return Err(Error::IdExists);
                }
                self.check_peer_urls(change)?;
                let learner = change.member.is_learner;
                if learner && change.kind == ConfChangeType::ConfChangeAddLearnerNode {
                    let learners = self.stored_members().filter(|member| member.is_learner).count();
                    let learners_max = match change.learners_max {
                        Some(learners_max) => learners_max,
                        None if self.member(change.node).is_some() => usize::MAX,
                        None => self.learners_max_of_etcd(),
                    };
                    if learners >= learners_max {
                        return Err(Error::TooManyLearners);
                    }
                }
            }
            ConfChangeType::ConfChangeRemoveNode => {
                existing.ok_or(Error::IdNotFound)?;
                if self.conf_state().voters == [change.node.0] {
                    return Err(Error::LastVoter);
                }
            }
            ConfChangeType::ConfChangeUpdateNode => {
                existing.ok_or(Error::IdNotFound)?;
                self.check_peer_urls(change)?;
            }
        }
        Ok(())
    }

    /// Whether members with a `--max-learners` between `lowest` and `highest` would disagree about
    /// a change that contains no limit. Such a change must not be appended to the log, because
    /// their memberships would differ from then on.
    #[must_use]
    pub fn depends_on_learners_max(&self, change: &Change, lowest: usize, highest: usize) -> bool {
        let validate = |learners_max| {
            self.validate(&Change { learners_max: Some(learners_max), ..change.clone() })
        };
        change.learners_max.is_none() && validate(lowest) != validate(highest)
    }

    fn check_peer_urls(&self, change: &Change) -> Result<(), Error> {
        let taken = self
            .stored_members()
            .filter(|member| member.id != change.node)
            .flat_map(|member| &member.peer_urls)
            .any(|url| change.member.peer_urls.contains(url));
        if taken { Err(Error::PeerUrlExists) } else { Ok(()) }
    }

    /// Applies a change that [`validate`](Membership::validate) allowed, and writes the member and
    /// raft's new conf state to the database.
    pub fn apply(&mut self, change: &Change, writer: &mut Writer) -> Applied {
        let mut conf_state = self.conf_state().clone();
        update_conf_state(&mut conf_state, change.kind, change.node);
        store::save_conf_state(writer, &conf_state);
        self.set_conf_state(conf_state);

        match change.kind {
            ConfChangeType::ConfChangeAddNode | ConfChangeType::ConfChangeAddLearnerNode
                if change.is_promote =>
            {
                self.change_member(change.node, writer, |member| member.is_learner = false);
                Applied::Promoted(change.node)
            }
            ConfChangeType::ConfChangeAddNode | ConfChangeType::ConfChangeAddLearnerNode => {
                // Raft takes the role from the type of the change, whatever the context has.
                let member = Member {
                    is_learner: change.kind == ConfChangeType::ConfChangeAddLearnerNode,
                    ..change.member.clone()
                };
                store::save_member(writer, &member);
                self.insert_stored(member.clone());
                Applied::Added(member)
            }
            ConfChangeType::ConfChangeRemoveNode => {
                store::remove_member(writer, change.node);
                self.remove_stored(change.node);
                Applied::Removed(change.node)
            }
            ConfChangeType::ConfChangeUpdateNode => {
                let urls = change.member.peer_urls.clone();
                let exists = self.change_member(change.node, writer, |member| {
                    member.peer_urls.clone_from(&urls);
                });
                Applied::Updated(change.node, exists.then_some(urls))
            }
        }
    }
}

/// Applies a simple conf change to raft's configuration, like etcd's raft. The ID lists stay in
/// ascending order; node zero changes nothing.
pub fn update_conf_state(state: &mut ConfState, kind: ConfChangeType, node: MemberId) {
    let node = node.0;
    if node == 0 {
        return;
    }
    match kind {
        ConfChangeType::ConfChangeAddNode => {
            remove(&mut state.learners, node);
            insert(&mut state.voters, node);
        }
        ConfChangeType::ConfChangeAddLearnerNode => {
            remove(&mut state.voters, node);
            insert(&mut state.learners, node);
        }
        ConfChangeType::ConfChangeRemoveNode => {
            remove(&mut state.voters, node);
            remove(&mut state.learners, node);
        }
        ConfChangeType::ConfChangeUpdateNode => {}
    }
}

fn insert(ids: &mut Vec<u64>, id: u64) {
    ids.sort_unstable();
    if let Err(position) = ids.binary_search(&id) {
        ids.insert(position, id);
    }
}

fn remove(ids: &mut Vec<u64>, id: u64) {
    ids.retain(|other| *other != id);
    ids.sort_unstable();
}
