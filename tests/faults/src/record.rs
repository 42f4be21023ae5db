//! What the application has recorded during a run. Times are seconds since its start.

use std::collections::BTreeMap;

use serde::Deserialize;

use crate::ways::Way;

#[derive(Debug, Default, Deserialize)]
pub(crate) struct Record {
    /// The beginning and the end of the fault.
    pub(crate) began: f64,
    pub(crate) ended: f64,
    pub(crate) calls: Vec<Call>,
    pub(crate) watches: Vec<Watch>,
    pub(crate) sessions: Vec<Session>,
    pub(crate) waits: Vec<Wait>,
    #[serde(default)]
    pub(crate) holds: Vec<Hold>,
    /// Whether the compaction during the fault has succeeded.
    pub(crate) has_compacted: bool,
    /// How long the lease that nobody renews has lasted; `None` without one, or if it has not expired.
    pub(crate) abandoned_lease_s: Option<f64>,
    /// The terms that had a leader, and when each was first seen.
    pub(crate) terms: BTreeMap<String, f64>,
    pub(crate) members: Vec<Outcome>,
}

#[derive(Debug, Default, Deserialize)]
pub(crate) struct Call {
    pub(crate) way: Way,
    /// The key of a write, which no other call writes; `None` for a linearizable read.
    pub(crate) key: Option<String>,
    pub(crate) start: f64,
    pub(crate) end: f64,
    pub(crate) error: Option<String>,
    /// That of the response.
    pub(crate) revision: i64,
    /// The highest revision of the responses before the start.
    pub(crate) known: i64,
}

/// A watch of all keys that the calls write.
#[derive(Debug, Default, Deserialize)]
pub(crate) struct Watch {
    pub(crate) way: Way,
    /// The first error that the application has received without asking for it.
    pub(crate) error: Option<String>,
    /// The revisions that a member has reported as compacted: the first, and the one after the last.
    #[serde(default)]
    pub(crate) compacted: Vec<(i64, i64)>,
    #[serde(default)]
    pub(crate) events: Vec<Event>,
}

#[derive(Debug, Deserialize)]
pub(crate) struct Event {
    pub(crate) revision: i64,
    pub(crate) at: f64,
}

#[derive(Debug, Clone, Default, Deserialize, serde::Serialize)]
pub(crate) struct Session {
    pub(crate) way: Way,
    /// The member that received its renewals when the fault began.
    pub(crate) member: usize,
    /// Whether the client has given it up.
    pub(crate) has_ended: bool,
    pub(crate) is_revoked: bool,
}

/// A quiet watch or a request for a lock, which waits until after the fault.
#[derive(Debug, Deserialize)]
pub(crate) struct Wait {
    pub(crate) way: Way,
    pub(crate) name: String,
    /// `None` if it has received its event or the lock.
    pub(crate) error: Option<String>,
}

/// The time from the grant of a lock until its holder begins to release it.
#[derive(Debug, Deserialize)]
pub(crate) struct Hold {
    pub(crate) lock: String,
    pub(crate) start: f64,
    pub(crate) end: f64,
}

/// What an observer of one member has seen.
#[derive(Debug, Default, Deserialize)]
pub(crate) struct Outcome {
    /// When the member ended a watch that it had accepted.
    #[serde(default)]
    pub(crate) stream_ends: Vec<f64>,
    pub(crate) is_removed: bool,
    /// When it first served a write and a read within a second after the fault.
    pub(crate) returned: Option<f64>,
    /// Its keys after the last call; `None` if they could not be read.
    pub(crate) keys: Option<BTreeMap<String, Key>>,
}

#[derive(Debug, Deserialize)]
pub(crate) struct Key {
    pub(crate) revision: i64,
    /// How often it was written.
    pub(crate) version: i64,
}

impl Session {
    pub(crate) fn is_lost(&self) -> bool {
        self.has_ended || self.is_revoked
    }
}
