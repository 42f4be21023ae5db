//! The context of a conf change: the JSON of a member, byte for byte as etcd writes it.
//!
//! | change | type | context |
//! |---|---|---|
//! | add | 0 | the member |
//! | add learner | 3 | the member, `isLearner` true |
//! | promote | 0 | the ID, `peerURLs` null, `isPromote` true |
//! | update | 2 | the ID and the new `peerURLs` |
//! | remove | 1 | empty |
//!
//! The fields have the order of etcd's Go structs: id, peerURLs, isLearner, name, clientURLs,
//! isPromote. Empty `isLearner`, `name` and `clientURLs` are omitted; only a promotion has
//! `isPromote`. An empty list of peer URLs is null, as for a nil slice in Go.
//!
//! A leader that runs Quorate adds a key to the context of a new learner, `quorateMaxLearners`: the
//! limit that it applied. Quorate members check the entry against this number and not against their
//! own `--max-learners`, which may differ. etcd ignores unknown keys.
//!
//! An etcd member panics when it applies a context that it cannot decode, or one with another ID
//! than that of the change. So [`check_conf_change`] checks every proposal, also one that a
//! follower forwards. It is stricter than Go's decoder, which ignores the case of keys and takes
//! the last of two equal ones: an accepted context must mean the same to both.

use std::collections::BTreeMap;

use bytes::Bytes;
use prost::Message as _;
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};

use crate::{ConfChange, ConfChangeType, Entry, EntryType, Error, MemberId};

/// A member as etcd writes it in the log, in the `members` bucket and on `/members`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Member {
    pub id: MemberId,
    /// Written as null if empty, as in a promotion.
    #[serde(rename = "peerURLs", serialize_with = "null_if_empty")]
    pub peer_urls: Vec<String>,
    #[serde(rename = "isLearner", skip_serializing_if = "is_false")]
    pub is_learner: bool,
    /// Empty until the member has started and published its name.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub name: String,
    /// Published together with the name.
    #[serde(rename = "clientURLs", skip_serializing_if = "Vec::is_empty")]
    pub client_urls: Vec<String>,
}

impl Member {
    /// Returns the same bytes as Go's `json.Marshal` for etcd's `membership.Member`.
    pub fn to_json(&self) -> String {
        go_json(self)
    }
}

/// The context of a conf change that adds or promotes a member.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct ConfContext {
    #[serde(flatten)]
    pub member: Member,
    /// Distinguishes a promotion from the addition of a voter; both have type 0.
    #[serde(rename = "isPromote")]
    pub is_promote: bool,
}

impl ConfContext {
    /// Returns the same bytes as Go's `json.Marshal` for etcd's `membership.ConfigChangeContext`.
    pub fn to_json(&self) -> String {
        go_json(self)
    }

    /// Decodes the context of an addition, a promotion or an update.
    ///
    /// # Errors
    ///
    /// The reason as text; the caller adds which conf change it was.
    pub fn from_json(json: &[u8]) -> Result<ConfContext, String> {
        let read: ReadContext = serde_json::from_slice(json).map_err(|error| error.to_string())?;
        for key in read.other.keys() {
            let folded = fold(key);
            if let Some(known) = KEYS.iter().find(|known| fold(known) == folded) {
                return Err(format!("key {key:?}, expected {known:?}"));
            }
        }
        Ok(ConfContext {
            member: Member {
                id: read.id,
                peer_urls: read.peer_urls.unwrap_or_default(),
                is_learner: read.is_learner,
                name: read.name,
                client_urls: read.client_urls.unwrap_or_default(),
            },
            is_promote: read.is_promote,
        })
    }
}

/// A membership change, decoded from a valid conf change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// Adds a voter.
    Add(Member),
    AddLearner(Member),
    /// Makes a learner a voter.
    Promote(MemberId),
    /// Replaces the peer URLs of a member.
    Update {
        id: MemberId,
        peer_urls: Vec<String>,
    },
    /// Removes a member; its ID cannot be used again.
    Remove(MemberId),
}

impl Change {
    /// Returns the ID of the member that the change adds, changes or removes.
    pub fn id(&self) -> MemberId {
        match self {
            Change::Add(member) | Change::AddLearner(member) => member.id,
            Change::Promote(id) | Change::Remove(id) | Change::Update { id, .. } => *id,
        }
    }

    /// Returns the conf change that etcd would propose. The proposer waits for the result under
    /// `request_id`.
    pub fn to_conf_change(&self, request_id: u64) -> ConfChange {
        let (change_type, context) = match self {
            Change::Add(member) => (ConfChangeType::ConfChangeAddNode, member.to_json()),
            Change::AddLearner(member) => {
                let member = Member { is_learner: true, ..member.clone() };
                (ConfChangeType::ConfChangeAddLearnerNode, member.to_json())
            }
            Change::Promote(id) => {
                let context = ConfContext {
                    member: Member { id: *id, ..Member::default() },
                    is_promote: true,
                };
                (ConfChangeType::ConfChangeAddNode, context.to_json())
            }
            Change::Update { id, peer_urls } => {
                let member = Member { id: *id, peer_urls: peer_urls.clone(), ..Member::default() };
                (ConfChangeType::ConfChangeUpdateNode, member.to_json())
            }
            Change::Remove(_) => (ConfChangeType::ConfChangeRemoveNode, String::new()),
        };
        ConfChange {
            id: request_id,
            change_type: change_type.into(),
            node_id: self.id().0,
            context: Bytes::from(context),
        }
    }

    /// As [`Change::to_conf_change`], with the leader's limit of learners in the context.
    pub fn to_conf_change_limited(&self, request_id: u64, learners_max: usize) -> ConfChange {
        let mut change = self.to_conf_change(request_id);
        if let Change::AddLearner(member) = self {
            let context = LearnerContext {
                member: Member { is_learner: true, ..member.clone() },
                learners_max,
            };
            change.context = Bytes::from(go_json(&context));
        }
        change
    }

    /// Returns the entry to propose; raft sets its term and index.
    pub fn to_entry(&self, request_id: u64) -> Entry {
        Entry {
            entry_type: EntryType::EntryConfChange.into(),
            data: self.to_conf_change(request_id).encode_to_vec().into(),
            ..Entry::default()
        }
    }

    /// Decodes and checks the type, the node and the context of a conf change.
    ///
    /// # Errors
    ///
    /// If the type is not 0 to 3; if the node is 0; if the context is not etcd's JSON, belongs to
    /// another member, or is not empty in a removal; or if required peer URLs are missing.
    pub fn from_conf_change(change: &ConfChange) -> Result<Change, Error> {
        let change_type = ConfChangeType::try_from(change.change_type)
            .map_err(|_| Error::ConfChangeType(change.change_type))?;
        if change.node_id == 0 {
            return Err(Error::NoNode { id: change.id });
        }
        let wrong = |reason: String| Error::Context {
            node_id: change.node_id,
            length: change.context.len(),
            reason,
        };
        if change_type == ConfChangeType::ConfChangeRemoveNode {
            return if change.context.is_empty() {
                Ok(Change::Remove(MemberId(change.node_id)))
            } else {
                Err(wrong("the context of a removal must be empty".to_owned()))
            };
        }
        let ConfContext { member, is_promote } =
            ConfContext::from_json(&change.context).map_err(wrong)?;
        if member.id.0 != change.node_id {
            return Err(Error::IdsDiffer { node_id: change.node_id, context_id: member.id.0 });
        }
        if is_promote && change_type == ConfChangeType::ConfChangeAddNode {
            return Ok(Change::Promote(member.id));
        }
        if is_promote {
            return Err(wrong("isPromote is true, but the change is not a promotion".to_owned()));
        }
        if member.peer_urls.is_empty() {
            return Err(wrong("peerURLs is empty".to_owned()));
        }
        // Otherwise raft would count a voter that is a learner in the member list, or the reverse.
        let adds_learner = change_type == ConfChangeType::ConfChangeAddLearnerNode;
        let adds = adds_learner || change_type == ConfChangeType::ConfChangeAddNode;
        if adds && member.is_learner != adds_learner {
            return Err(wrong(format!(
                "isLearner is {}, but the type is {}",
                member.is_learner, change.change_type
            )));
        }
        Ok(match change_type {
            ConfChangeType::ConfChangeAddNode => Change::Add(member),
            ConfChangeType::ConfChangeAddLearnerNode => Change::AddLearner(member),
            ConfChangeType::ConfChangeUpdateNode => {
                Change::Update { id: member.id, peer_urls: member.peer_urls }
            }
            ConfChangeType::ConfChangeRemoveNode => Change::Remove(member.id),
        })
    }
}

/// Decodes the conf change of an entry from the log, without checking its context.
///
/// # Errors
///
/// If the entry is not a conf change that etcd writes, or if its data is not a `ConfChange`.
pub fn decode_conf_change(entry: &Entry) -> Result<ConfChange, Error> {
    match EntryType::try_from(entry.entry_type) {
        Ok(EntryType::EntryConfChange) => {}
        Ok(EntryType::EntryConfChangeV2) => {
            return Err(Error::ConfChangeV2 { index: entry.index });
        }
        _ => {
            return Err(Error::EntryType { index: entry.index, entry_type: entry.entry_type });
        }
    }
    let change =
        ConfChange::decode(entry.data.clone()).map_err(|error| Error::ConfChangeBytes {
            index: entry.index,
            length: entry.data.len(),
            reason: error.to_string(),
        })?;
    match ConfChangeType::try_from(change.change_type) {
        Ok(_) => Ok(change),
        Err(_) => Err(Error::ConfChangeType(change.change_type)),
    }
}

/// Checks an entry before it is proposed by this member or for a follower: every etcd member must
/// be able to apply a conf change. Returns `None` for a normal entry.
///
/// # Errors
///
/// See [`Change::from_conf_change`]. Also if the entry is a conf change of version 2 or has an
/// unknown type.
pub fn check_conf_change(entry: &Entry) -> Result<Option<(ConfChange, Change)>, Error> {
    if entry.entry_type == i32::from(EntryType::EntryNormal) {
        return Ok(None);
    }
    let conf_change = decode_conf_change(entry)?;
    let change = Change::from_conf_change(&conf_change)?;
    Ok(Some((conf_change, change)))
}

/// The keys of the context; Go ignores their case.
const KEYS: [&str; 6] = ["id", "peerURLs", "isLearner", "name", "clientURLs", "isPromote"];

/// Key in the context of a new learner: the limit of learners that the leader applied.
pub const LEARNERS_MAX_KEY: &str = "quorateMaxLearners";

#[derive(Serialize)]
struct LearnerContext {
    #[serde(flatten)]
    member: Member,
    #[serde(rename = "quorateMaxLearners")]
    learners_max: usize,
}

#[derive(Deserialize)]
struct ReadContext {
    id: MemberId,
    #[serde(default, rename = "peerURLs")]
    peer_urls: Option<Vec<String>>,
    #[serde(default, rename = "isLearner")]
    is_learner: bool,
    #[serde(default)]
    name: String,
    #[serde(default, rename = "clientURLs")]
    client_urls: Option<Vec<String>>,
    #[serde(default, rename = "isPromote")]
    is_promote: bool,
    /// Unknown keys, which a later release of etcd may add. They are ignored, as in Go.
    #[serde(flatten)]
    other: BTreeMap<String, IgnoredAny>,
}

/// Folds a key, so that two keys that Go's decoder considers equal become equal. Go ignores the
/// case, and also matches the two non-ASCII letters that fold to ASCII ones (the Kelvin sign and
/// the long s).
fn fold(key: &str) -> String {
    key.to_lowercase().to_uppercase()
}

/// Encodes a value as JSON like Go's encoder. The only difference to serde_json is that Go escapes
/// `<`, `>`, `&` and the two line separators. None of them can occur outside of a string.
pub fn go_json<T: Serialize>(value: &T) -> String {
    let json =
        serde_json::to_string(value).expect("structs and maps with string keys always encode");
    if !json.contains(['<', '>', '&', '\u{2028}', '\u{2029}']) {
        return json;
    }
    json.replace('<', "\\u003c")
        .replace('>', "\\u003e")
        .replace('&', "\\u0026")
        .replace('\u{2028}', "\\u2028")
        .replace('\u{2029}', "\\u2029")
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde passes a reference")]
fn is_false(value: &bool) -> bool {
    !value
}

fn null_if_empty<S: serde::Serializer>(
    list: &Vec<String>,
    serializer: S,
) -> Result<S::Ok, S::Error> {
    if list.is_empty() { serializer.serialize_none() } else { list.serialize(serializer) }
}
